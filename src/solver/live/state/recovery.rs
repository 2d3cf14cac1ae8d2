//! A live system that has gone astray, because its memory was altered or what was derived from it no longer
//! fits: how far the residual kept was off, and what is done about it.

use crate::cold::Selection;
use crate::live::factor_update::FactorUpdate;
use crate::live::report::SetupKind;
use crate::live::state::LiveState;
use crate::types::correction::{AvailableCorrections, Correction, CorrectionReport};
use crate::types::memory_fault::MemoryFault;
use crate::types::outcome::StopReason;

/// A residual that is off by less, in parts of the threshold, is not looked into.
const MIN_GAP: f64 = 0.05;

/// What two measurements can differ by, in parts of what rounding can have done to one: see
/// [`LiveSystem::probe`](crate::live::LiveSystem::probe).
const SLACK_FACTOR: f64 = 4.0;

impl LiveState {
    /// How far the residual kept was off at most, rounding apart, when it was measured since the last call,
    /// in parts of the threshold. O(1); one pass where it was.
    pub fn take_gap(&mut self) -> f64 {
        let deviation = self.system.take_deviation();
        let scale = self.tolerance.threshold().max(f64::MIN_POSITIVE);
        // Not so where it is no number.
        if deviation <= MIN_GAP * scale {
            return 0.0;
        }
        // Both measurements, that one and the one before, may have rounded.
        let slack = self.system.measure_with_slacks().into_iter().fold(0.0, f64::max);
        let gap = (deviation - SLACK_FACTOR * slack) / scale;
        // What is no number is the largest gap there is.
        if gap.is_nan() { f64::INFINITY } else { gap.max(0.0) }
    }

    /// Brings the state back: rows are mended where they can be, the residual is measured, and beyond that
    /// a [`Correction::Restart`] makes anew all that was derived from the rows, a
    /// [`Correction::Precondition`] what the method in force has set up. A few passes over `A`; set-ups are
    /// left to later work. What is known of a witness stays.
    ///
    /// # Errors
    /// [`StopReason::Corrupted`] where rows do not hold what was accepted and cannot be mended.
    pub fn correct(&mut self, correction: Correction) -> Result<CorrectionReport, StopReason> {
        let tracked_norm = self.system.residual_norm();
        let report = self.system.repair();
        if let Some(first_row) = report.first_unrecoverable {
            return Err(StopReason::Corrupted { rows: report.unrecoverable, first_row });
        }
        match correction {
            Correction::Repair | Correction::Measure | Correction::Damp => {
                self.warm.abandon();
            }
            Correction::Precondition => self.warm.reset(),
            Correction::Restart | Correction::SwitchMethod => self.restart(),
        }
        self.fallback.clear();
        self.update_tolerance.is_refined = false;
        self.system.measure();
        self.system.take_deviation();
        self.record_norm(self.system.residual_norm());
        self.last_settlement = None;
        self.relaxation_failed = false;
        let Selection { method, preconditioner, .. } = *self.warm.selection();
        Ok(CorrectionReport {
            method,
            preconditioner,
            damping: None,
            tracked_norm,
            residual_norm: self.residual_norm_bound,
            repaired_rows: report.repaired,
        })
    }

    fn restart(&mut self) {
        self.warm.reset();
        self.system.rebuild();
        // One that is being set up is new as it is.
        let is_pending = self.is_pending(SetupKind::FactorUpdate);
        if let Some(factor_update) = &mut self.factor_update
            && !is_pending
        {
            let max_bytes = self.warm.options().max_memory_bytes;
            *factor_update = FactorUpdate::new(max_bytes, self.system.matrix().nonzeros());
        }
    }

    /// Which corrections would change anything.
    pub fn available_corrections(&self) -> AvailableCorrections {
        AvailableCorrections {
            can_damp: false,
            can_precondition: !self.warm.is_direct(),
            can_switch_method: false,
        }
    }

    /// Lets a number in memory become another one.
    pub fn inject_fault(&mut self, fault: MemoryFault) {
        self.system.inject_fault(fault);
    }
}

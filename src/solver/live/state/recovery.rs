//! Recovery from memory corruption and from drift: measures how far the tracked residual deviated
//! from the true one, and applies corrections.

use crate::cold::Selection;
use crate::live::factor_update::FactorUpdate;
use crate::live::report::SetupKind;
use crate::live::state::LiveState;
use crate::types::correction::{AvailableCorrections, Correction, CorrectionReport};
use crate::types::memory_fault::MemoryFault;
use crate::types::outcome::StopReason;

/// Differences between the tracked and the recomputed residual are ignored below this fraction of
/// the residual threshold.
const MIN_GAP: f64 = 0.05;

/// The most that two measurements of a residual can differ by, as a multiple of the rounding error
/// bound of one. See [`LiveSystem::probe`](crate::live::system::LiveSystem::probe).
const SLACK_FACTOR: f64 = 4.0;

impl LiveState {
    /// Returns the largest deviation of the tracked residual from a measurement since the last
    /// call, net of rounding, as a fraction of the threshold. O(1), or one pass over `A` if the
    /// deviation is significant.
    pub fn take_gap(&mut self) -> f64 {
        let deviation = self.system.take_deviation();
        let scale = self.tolerance.threshold().max(f64::MIN_POSITIVE);
        // False if `deviation` is NaN.
        if deviation <= MIN_GAP * scale {
            return 0.0;
        }
        // Both this measurement and the previous one have rounding errors.
        let slack = self.system.measure_with_slacks().into_iter().fold(0.0, f64::max);
        let gap = (deviation - SLACK_FACTOR * slack) / scale;
        // Treat NaN as the largest possible gap.
        if gap.is_nan() { f64::INFINITY } else { gap.max(0.0) }
    }

    /// Repairs corrupted rows where possible and measures the residual. In addition,
    /// [`Correction::Restart`] rebuilds everything derived from the rows, and
    /// [`Correction::Precondition`] discards the setup of the current method. The scaling vector is
    /// retained.
    ///
    /// Costs a few passes over `A`. New setups run later.
    ///
    /// # Errors
    /// Returns [`StopReason::Corrupted`] if corrupted rows cannot be repaired.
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
        // A factor that is still being set up needs no reset.
        let is_pending = self.is_pending(SetupKind::FactorUpdate);
        if let Some(factor_update) = &mut self.factor_update
            && !is_pending
        {
            let max_bytes = self.warm.options().max_memory_bytes;
            *factor_update = FactorUpdate::new(max_bytes, self.system.matrix().nonzeros());
        }
    }

    /// Returns which optional remedies for residual drift apply to a live system: only rebuilding
    /// the preconditioner, and only if the method is not direct.
    pub fn available_corrections(&self) -> AvailableCorrections {
        AvailableCorrections {
            can_damp: false,
            can_precondition: !self.warm.is_direct(),
            can_switch_method: false,
        }
    }

    /// Corrupts a value in memory, for fault injection.
    pub fn inject_fault(&mut self, fault: MemoryFault) {
        self.system.inject_fault(fault);
    }
}

//! Verification, and the corrections that a caller applies to a solve that drifts, stagnates or
//! diverges.

use super::Driver;
use super::selection::Candidate;
use crate::types::correction::{
    AvailableCorrections, Correction, CorrectionReport, DAMPING_FACTOR,
};
use crate::types::memory_fault::{FaultTarget, MemoryFault};
use crate::types::options::{MethodName, PreconditionerName};
use crate::types::outcome::{StopReason, Work};
use crate::types::probe::RowProbe;

impl Driver {
    /// Starts to maintain checksums and, in a live solve, the second copy of `A`. O(nnz).
    pub(crate) fn enable_verification(&mut self) {
        self.hide_current();
        self.system.enable_verification();
        if self.is_live() {
            self.system.restore_redundancy();
        }
    }

    /// Returns `‖x‖∞`, and a function that recomputes one row of the current system.
    pub(crate) fn probe(&mut self) -> (f64, impl Fn(usize) -> RowProbe + '_) {
        let system = self.current();
        let x_max = system.measure().x_max;
        let system = &*system;
        (x_max, move |row| system.probe(row))
    }

    /// Returns the driver whose method works on the system.
    fn working(&self) -> &Self {
        self.surrogate.as_ref().map_or(self, |surrogate| surrogate.driver.working())
    }

    /// Returns whether the first solve is running, and no updates are accepted yet.
    pub(super) fn is_cold(&self) -> bool {
        !self.is_live() && self.is_solving()
    }

    /// Returns the iterative method, unless `direct` is in use.
    fn active_candidate(&self) -> Option<&Candidate> {
        self.selector.iterative().filter(|_| !self.selector.is_direct())
    }

    /// Returns whether a growing residual norm indicates divergence. That holds for Jacobi and
    /// Gauss-Seidel without a guarantee, before updates make the norm grow too.
    pub(crate) fn growth_means_divergence(&self) -> bool {
        let working = self.working();
        self.is_cold()
            && working.active_candidate().is_some_and(Candidate::is_relaxation)
            && !working.selector.is_guaranteed(working.options())
    }

    /// Returns which remedies would change anything now.
    pub(crate) fn available_corrections(&self) -> AvailableCorrections {
        let working = self.working();
        let selector = &working.selector;
        let candidate = working.active_candidate();
        let is_hybrid = working.options().method == MethodName::Hybrid;
        let lacks_ilu = selector.class().has_full_diagonal
            && candidate
                .is_some_and(|candidate| candidate.preconditioner != PreconditionerName::Ilu);
        let next = if candidate.is_some() { selector.successor() } else { selector.iterative() };
        let has_alternative = !is_hybrid || selector.is_partial() || next.is_some();
        AvailableCorrections {
            can_damp: self.is_cold()
                && !is_hybrid
                && candidate.is_some_and(Candidate::is_relaxation),
            can_precondition: candidate.is_some()
                && (self.is_live() || self.is_cold() && lacks_ilu),
            can_switch_method: self.is_cold() && has_alternative,
        }
    }

    /// Repairs corrupted rows, applies `correction`, and solves the current version again from the
    /// best known `x`. Returns `None` for a cold solve that has ended. Any setup is left to later
    /// steps.
    ///
    /// # Errors
    /// Returns [`StopReason::Corrupted`] if rows cannot be repaired. The version has then failed.
    pub(crate) fn correct(
        &mut self,
        correction: Correction,
    ) -> Result<Option<CorrectionReport>, StopReason> {
        let has_ended = !self.is_live() && !self.is_solving();
        if has_ended && correction != Correction::Repair {
            return Ok(None);
        }

        self.catch_up();
        if has_ended {
            return self
                .system
                .find_corruption()
                .map_or(Ok(None), |reason| Err(self.revoke(reason)));
        }

        let tracked_norm =
            self.iterative.tracked_norm().unwrap_or(self.system.last_measurement().norm);
        self.finish_run();
        let repaired_rows = self.system.repair().map_err(|reason| self.revoke(reason))?;

        if self.surrogate.is_none() {
            self.apply_correction(correction);
        } else if !self.is_live() {
            // A failure ends the version of the surrogate, which the next step reports.
            let _ = self.surrogate_mut().driver.correct(correction);
            self.mirror_surrogate();
        }

        if repaired_rows > 0 {
            self.direct.invalidate();
            self.iterative.expire_setup();
            self.system.rescan();
        }

        let norm = self.system.measure().norm;
        if norm.is_nan() || norm > self.b_norm() {
            self.system.x_mut().fill(0.0);
        }
        self.restart();
        self.activity.residual_gap = 0.0;

        let working = self.working();
        let is_damped =
            !self.is_live() && working.active_candidate().is_some_and(Candidate::is_relaxation);
        Ok(Some(CorrectionReport {
            method: self.selection().method,
            preconditioner: self.selection().preconditioner,
            damping: is_damped.then(|| working.selector.method_spec(working.options()).damping),
            tracked_norm,
            residual_norm: self.residual_norm(),
            repaired_rows,
        }))
    }

    /// If `Damp` would have no effect, `Precondition` is tried instead.
    fn apply_correction(&mut self, correction: Correction) {
        let available = self.available_corrections();
        match correction {
            Correction::Measure | Correction::Repair => return,
            Correction::Damp if available.can_damp => {
                self.settings.options.damping *= DAMPING_FACTOR
            }
            Correction::Damp | Correction::Precondition
                if available.can_precondition && !self.is_live() =>
            {
                self.selector.switch_to_ilu();
            }
            Correction::SwitchMethod if available.can_switch_method => {
                self.enable_hybrid();
                if self.selector.is_direct() {
                    self.selector.prefer_iteration();
                } else {
                    self.next_method(None);
                }
            }
            Correction::Restart | Correction::SwitchMethod => self.direct.invalidate(),
            Correction::Damp | Correction::Precondition => {}
        }

        self.iterative.discard_setup();
        self.background.cancel_method();
    }

    fn revoke(&mut self, reason: StopReason) -> StopReason {
        self.knowledge.forget_accuracy();
        self.fail(reason.clone(), Work::default());
        reason
    }

    /// Corrupts a value in memory, for fault injection.
    pub(crate) fn inject_fault(&mut self, fault: MemoryFault) {
        self.hide_current();
        let is_in_x = fault.target == FaultTarget::Solution;
        if is_in_x && self.iterative.is_running() && !self.is_live() {
            self.iterative.inject_fault(fault);
        } else if is_in_x && self.is_surrogate_running() {
            self.surrogate_mut().driver.inject_fault(fault);
        } else {
            self.system.inject_fault(fault);
        }
    }
}

//! Verification, and the corrections that a caller applies to a solve that drifts, stagnates or
//! diverges.

use super::{Driver, Engine, Origin, State};
use crate::types::correction::{
    AvailableCorrections, Correction, CorrectionReport, DAMPING_FACTOR,
};
use crate::types::memory_fault::{FaultTarget, MemoryFault};
use crate::types::options::{MethodName, PreconditionerName};
use crate::types::outcome::{StopReason, Work};
use crate::types::probe::RowProbe;

impl Driver {
    /// Starts to maintain checksums and, in a live solve, the second copy of `A`. O(nnz).
    pub fn enable_verification(&mut self) {
        self.hide_current();
        self.system.enable_verification();
        if self.is_live {
            self.system.restore_redundancy();
        }
    }

    /// Returns `‖x‖∞`, and a function that recomputes one row of the current system.
    pub fn probe(&mut self) -> (f64, impl Fn(usize) -> RowProbe + '_) {
        let system = self.current();
        let (x_max, system) = (system.measure().x_max, &*system);
        (x_max, move |row| system.probe(row))
    }

    /// Returns the driver whose method works on the system.
    fn working(&self) -> &Self {
        self.surrogate.as_ref().map_or(self, |surrogate| surrogate.driver.working())
    }

    /// Returns whether a growing residual norm indicates divergence. That holds for Jacobi and
    /// Gauss-Seidel without a guarantee, before updates make the norm grow too.
    pub fn growth_means_divergence(&self) -> bool {
        let Self { choice, options, .. } = self.working();
        let is_running = !self.is_live && matches!(self.state, State::Solving(_));
        is_running && choice.candidate.is_relaxation() && !choice.is_guaranteed(options)
    }

    /// Returns which remedies would change anything now.
    pub fn available_corrections(&self) -> AvailableCorrections {
        let Self { choice, options, .. } = self.working();
        let (is_cold, is_hybrid) = (
            !self.is_live && matches!(self.state, State::Solving(_)),
            options.method == MethodName::Hybrid,
        );
        let lacks_ilu = choice.class.has_full_diagonal
            && choice.candidate.preconditioner != PreconditionerName::Ilu;
        AvailableCorrections {
            can_damp: is_cold && choice.candidate.is_relaxation() && !is_hybrid,
            can_precondition: !choice.is_direct() && (self.is_live || is_cold && lacks_ilu),
            can_switch_method: is_cold
                && (!is_hybrid || choice.fallbacks.as_ref().is_none_or(|it| !it.is_empty())),
        }
    }

    /// Repairs corrupted rows, applies `correction`, and solves the current version again from the
    /// best known `x`. Returns `None` for a cold solve that has ended. Any setup is left to later
    /// steps.
    ///
    /// # Errors
    /// Returns [`StopReason::Corrupted`] if rows cannot be repaired. The version has then failed.
    pub fn correct(
        &mut self,
        correction: Correction,
    ) -> Result<Option<CorrectionReport>, StopReason> {
        let has_ended = !self.is_live && !matches!(self.state, State::Solving(_));
        if has_ended && correction != Correction::Repair {
            return Ok(None);
        }
        self.catch_up();
        let tracked_norm =
            self.run.as_ref().map_or(self.system.last_measurement().norm, |run| run.norm());
        if let Some(reason) = has_ended.then(|| self.system.find_corruption()).flatten() {
            return Err(self.revoke(reason));
        } else if has_ended {
            return Ok(None);
        }
        self.finish_run();
        let repaired_rows = self.system.repair().map_err(|reason| self.revoke(reason))?;
        let available = self.available_corrections();
        match &mut self.surrogate {
            Some(surrogate) if !self.is_live => _ = surrogate.driver.correct(correction),
            Some(_) => {}
            None => self.apply_correction(correction, available),
        }
        if repaired_rows > 0 {
            (self.factor_log, self.costs.staleness) = (None, Some(u64::MAX));
            self.method.take_if(|it| it.as_single().is_some());
            self.system.rescan();
        }
        let norm = self.system.measure().norm;
        if norm.is_nan() || norm > self.b_norm {
            self.system.x_mut().fill(0.0);
        }
        self.restart();
        self.activity.residual_gap = 0.0;
        self.choice = self.working().choice.clone();
        let (candidate, options) = (self.choice.candidate.clone(), &self.working().options);
        let damping = self.choice.method_spec(options).damping;
        Ok(Some(CorrectionReport {
            method: candidate.method,
            preconditioner: candidate.preconditioner,
            damping: (candidate.is_relaxation() && !self.is_live).then_some(damping),
            tracked_norm,
            residual_norm: self.residual_norm(),
            repaired_rows,
        }))
    }

    /// If `Damp` would have no effect, `Precondition` is tried instead.
    fn apply_correction(&mut self, correction: Correction, available: AvailableCorrections) {
        match correction {
            Correction::Measure | Correction::Repair => return,
            Correction::Damp if available.can_damp => self.options.damping *= DAMPING_FACTOR,
            Correction::Damp | Correction::Precondition
                if available.can_precondition && !self.is_live =>
            {
                self.choice.switch_to(self.choice.with_ilu());
            }
            Correction::SwitchMethod if available.can_switch_method => {
                self.enable_hybrid();
                self.fallbacks();
                self.choice.pop_next().into_iter().for_each(|next| self.choice.switch_to(next));
            }
            Correction::Restart | Correction::SwitchMethod => self.factor_log = None,
            Correction::Damp | Correction::Precondition => {}
        }
        self.reset_method();
    }

    /// Solves the version again, without assuming anything about `x`.
    pub(super) fn restart(&mut self) {
        let first_iteration = self.attempt.first_iteration;
        let is_running = matches!(self.state, State::Solving(_));
        self.x_moves(Origin::Unsolved);
        self.begin();
        if is_running && !self.is_live {
            self.attempt.first_iteration = first_iteration;
            self.surrogate.iter_mut().for_each(|surrogate| surrogate.has_old_b = false);
        }
        self.plan();
    }

    fn revoke(&mut self, reason: StopReason) -> StopReason {
        self.accuracy = None;
        self.fail(reason.clone(), Work::default());
        reason
    }

    /// Corrupts a value in memory, for fault injection.
    pub fn inject_fault(&mut self, fault: MemoryFault) {
        self.hide_current();
        match (&mut self.run, &mut self.surrogate, fault.target) {
            (Some(run), _, FaultTarget::Solution) if !self.is_live => {
                run.inject_fault(fault.row, fault.delta)
            }
            (_, Some(surrogate), FaultTarget::Solution)
                if self.state == State::Solving(Engine::Surrogate) =>
            {
                surrogate.driver.inject_fault(fault);
            }
            _ => self.system.inject_fault(fault),
        }
    }
}

//! Handles the end of a method: the solve converges, switches to the next `hybrid` candidate, or
//! stops with a reason.

use crate::cold::ColdSolve;
use crate::cold::false_convergence::FalseConvergence;
use crate::cold::singular::cancelled_step;
use crate::method::hybrid::Candidate;
use crate::sparse::residual;
use crate::types::options::MethodName;
use crate::types::outcome::{MethodSwitch, Outcome, Step, StopReason};

impl ColdSolve {
    /// Handles a method failure. Converges if the best iterate solves the system, otherwise
    /// switches to another method if one is available, and otherwise stops.
    pub(super) fn fail_method(&mut self, reason: StopReason) -> Step {
        self.sync_iterate();
        self.target_factor = 1.0;
        if matches!(reason, StopReason::PrecisionLimit { .. }) {
            // Keep the refined `x` of a factorization, even if an earlier iterate had a smaller
            // residual.
            self.best = None;
        }
        self.restore_best();
        if self.is_solved() {
            return self.finish_converged();
        }
        if let Some(limit) = self.precision_limit(&reason) {
            return match self.may_fall_back() {
                true => self.fall_back(limit.to_string(), Some(limit)),
                false => self.stop(limit),
            };
        }
        if matches!(reason, StopReason::Stagnated { .. }) && self.may_fall_back() {
            return self.fall_back(reason.to_string(), Some(reason));
        }
        if matches!(reason, StopReason::PrecisionLimit { .. }) {
            return self.stop(reason);
        }
        if self.choice.is_direct() {
            // Another factorization would fail in the same way.
            self.choice.candidates.retain(|next| next.method != MethodName::Direct);
            self.factorization_failure = Some(reason.clone());
        }
        self.choice.record_failure(&reason);
        let explanation = format!("{reason}; the solve recovers automatically");
        match self.choice.pop_next() {
            Some(next) => self.switch_method(next, explanation, Some(reason)),
            None if self.may_switch_method(&reason) => {
                self.enable_hybrid();
                match self.choice.pop_next() {
                    Some(next) => self.switch_method(next, explanation, Some(reason)),
                    None => self.stop(reason),
                }
            }
            None => {
                let reason = self.factorization_failure.take().unwrap_or(reason);
                self.stop(reason)
            }
        }
    }

    /// Returns whether auto-correction may replace an explicitly requested method that failed with
    /// `reason`.
    fn may_switch_method(&self, reason: &StopReason) -> bool {
        let is_method_failure = matches!(
            reason,
            StopReason::Stagnated { .. }
                | StopReason::Diverged { .. }
                | StopReason::Breakdown { .. }
        );
        is_method_failure
            && self.choice.options.auto_correction
            && self.choice.options.method != MethodName::Hybrid
    }

    /// Returns [`StopReason::PrecisionLimit`] if rounding errors explain why the method failed with
    /// `reason`.
    pub(super) fn precision_limit(&self, reason: &StopReason) -> Option<StopReason> {
        match reason {
            StopReason::Stagnated { .. }
            | StopReason::Breakdown { .. }
            | StopReason::Indefinite { .. }
            | StopReason::Diverged { .. } => {}
            StopReason::IterationLimit { .. }
            | StopReason::Singular { .. }
            | StopReason::Inconsistent { .. }
            | StopReason::PrecisionLimit { .. }
            | StopReason::Unsuitable { .. }
            | StopReason::OutOfMemoryBudget { .. }
            | StopReason::Corrupted { .. } => return None,
        }
        let limit = residual::attained_rounding_limit(&self.problem(), &self.iterate)?;
        Some(StopReason::PrecisionLimit {
            residual_norm: self.scaling.unscale_norm(self.iterate.norm),
            rounding_limit: self.scaling.unscale_norm(limit),
        })
    }

    pub(super) fn switch_method(
        &mut self,
        next: Candidate,
        reason: String,
        cause: Option<StopReason>,
    ) -> Step {
        let from = self.choice.candidate.method;
        self.measure_all_rows();
        self.invalidate_setup();
        let to = next.method;
        self.choice.switch_to(next);
        self.method = self.fresh_method();
        self.false_convergence = FalseConvergence::default();
        (self.residual_gap, self.monitor.peak_norm) = (0.0, self.iterate.norm);
        self.save_best();
        self.reset_stall_detector();
        Step::Switched(MethodSwitch { from, to, cause, reason })
    }

    /// Restores the best iterate and stops the solve with `reason`, without trying another method.
    /// The solve converges instead if that iterate solves the system, and continues if redundant
    /// pins are dropped or the null-space analysis is cancelled.
    pub(super) fn stop(&mut self, reason: StopReason) -> Step {
        self.sync_iterate();
        self.target_factor = 1.0;
        self.restore_best();
        if self.is_solved() {
            return self.finish_converged();
        }
        if let Some(step) = self.drop_redundant_pins() {
            return step;
        }
        self.measure_all_rows();
        if self.release_pins().is_err() {
            return cancelled_step();
        }
        match (&reason, self.inconsistency()) {
            // `x` is as accurate as possible, so the remaining residual shows the imbalance.
            (StopReason::PrecisionLimit { .. }, Some(inconsistent)) => {
                return self.finish(Outcome::Stopped(inconsistent));
            }
            // An unconverged `x` is no evidence of an imbalance.
            _ => self.undetermined.iter_mut().for_each(|component| component.excess = 0.0),
        }
        self.fit_to_range();
        let final_norm = self.scaling.unscale_norm(self.iterate.norm);
        let reason = match reason {
            // More iterations would not help if a factorization has found the matrix to be
            // singular.
            StopReason::IterationLimit { max_iterations, .. } => (self
                .factorization_failure
                .take())
            .filter(|failure| matches!(failure, StopReason::Singular { .. }))
            .unwrap_or(StopReason::IterationLimit { max_iterations, residual_norm: final_norm }),
            StopReason::PrecisionLimit { rounding_limit, .. } => {
                StopReason::PrecisionLimit { residual_norm: final_norm, rounding_limit }
            }
            other @ (StopReason::Breakdown { .. }
            | StopReason::Indefinite { .. }
            | StopReason::Diverged { .. }
            | StopReason::Stagnated { .. }
            | StopReason::Singular { .. }
            | StopReason::Inconsistent { .. }
            | StopReason::Unsuitable { .. }
            | StopReason::OutOfMemoryBudget { .. }
            | StopReason::Corrupted { .. }) => other,
        };
        self.finish(Outcome::Stopped(reason))
    }

    /// Finishes a solve whose working system has converged. Reports a failure if `x` does not also
    /// solve the original system in the caller's scale, where it may overflow f64. The solve
    /// continues instead if redundant pins are dropped or the null-space analysis is cancelled.
    pub(super) fn finish_converged(&mut self) -> Step {
        if let Some(step) = self.drop_redundant_pins() {
            return step;
        }
        if self.release_pins().is_err() {
            return cancelled_step();
        }
        let overflowed = self.fit_to_range();
        let residual_norm = self.scaling.unscale_norm(self.iterate.norm);
        if overflowed {
            let evidence = "the solution would overflow double precision".to_owned();
            let hint = "rescale b to smaller values, for example by using larger units".to_owned();
            return self.finish(Outcome::Stopped(StopReason::Inconsistent { evidence, hint }));
        }
        if let Some(reason) = self.inconsistency() {
            return self.finish(Outcome::Stopped(reason));
        }
        if self.iterate.norm > self.threshold() {
            let rounding_limit = residual_norm;
            let reason = StopReason::PrecisionLimit { residual_norm, rounding_limit };
            return self.finish(Outcome::Stopped(reason));
        }
        self.finish(Outcome::Converged { residual_norm })
    }

    fn finish(&mut self, outcome: Outcome) -> Step {
        let outcome = match outcome {
            Outcome::Stopped(StopReason::Inconsistent { .. }) if self.is_imbalance_unproven() => {
                (self.undetermined, self.undetermined_omitted) = (vec![], 0);
                let evidence = "and its null space could only be partly determined".to_owned();
                Outcome::Stopped(StopReason::Singular { evidence })
            }
            Outcome::Stopped(StopReason::PrecisionLimit { residual_norm, .. })
                if self.is_at_rounding_floor() =>
            {
                self.attained_norm = residual_norm;
                Outcome::Converged { residual_norm }
            }
            other => other,
        };
        self.best = None;
        self.outcome = Some(outcome.clone());
        Step::Finished(outcome)
    }

    /// Returns whether `x` has the best attainable accuracy: every row is solved, and either
    /// refinement has converged or the residual is no larger than its own rounding error.
    fn is_at_rounding_floor(&self) -> bool {
        let mut rows = self.iterate.r.iter().zip(self.compute_row_limits());
        rows.all(|(r, limit)| r.abs() <= limit)
            && (self.method.is_fully_refined()
                || residual::attained_rounding_limit(&self.problem(), &self.iterate).is_some())
    }

    /// Converts the norms in `reason` from the internal scale to the caller's.
    pub(super) fn unscale_reason(&self, reason: StopReason) -> StopReason {
        let unscale = |norm| self.scaling.unscale_norm(norm);
        match reason {
            StopReason::Diverged { method, iteration, from, to } => {
                StopReason::Diverged { method, iteration, from: unscale(from), to: unscale(to) }
            }
            StopReason::Stagnated { method, residual_norm, window, expected_fall_percent } => {
                let residual_norm = unscale(residual_norm);
                StopReason::Stagnated { method, residual_norm, window, expected_fall_percent }
            }
            StopReason::PrecisionLimit { residual_norm, rounding_limit } => {
                StopReason::PrecisionLimit {
                    residual_norm: unscale(residual_norm),
                    rounding_limit: unscale(rounding_limit),
                }
            }
            other @ (StopReason::IterationLimit { .. }
            | StopReason::Breakdown { .. }
            | StopReason::Indefinite { .. }
            | StopReason::Singular { .. }
            | StopReason::Inconsistent { .. }
            | StopReason::Unsuitable { .. }
            | StopReason::OutOfMemoryBudget { .. }
            | StopReason::Corrupted { .. }) => other,
        }
    }
}

//! How a method, and with it perhaps the solve, ends: with the answer, with the next candidate of
//! `hybrid`, or with the reason why there is none.

use crate::cold::ColdSolve;
use crate::cold::false_convergence::FalseConvergence;
use crate::cold::singular::cancelled_step;
use crate::method::hybrid::Candidate;
use crate::sparse::residual;
use crate::types::options::MethodName;
use crate::types::outcome::{MethodSwitch, Outcome, Step, StopReason};

impl ColdSolve {
    /// Ends a method that failed: with the answer, if it is one; with the next candidate of `hybrid`;
    /// or for good.
    pub(super) fn fail_method(&mut self, reason: StopReason) -> Step {
        self.sync_iterate();
        self.target_factor = 1.0;
        if matches!(reason, StopReason::PrecisionLimit { .. }) {
            // A factorisation has given what it can, however much of a residual that leaves.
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
            // No later factorisation would find anything else.
            self.choice.candidates.retain(|next| next.method != MethodName::Direct);
            self.factorization_failure = Some(reason.clone());
        }
        self.choice.record_failure(&reason);
        match self.choice.pop_next() {
            Some(next) => self.switch_method(next, reason.to_string(), Some(reason)),
            None if self.may_switch_method(&reason) => {
                self.enable_hybrid();
                match self.choice.pop_next() {
                    Some(next) => self.switch_method(next, reason.to_string(), Some(reason)),
                    None => self.stop(reason),
                }
            }
            None => {
                let reason = self.factorization_failure.take().unwrap_or(reason);
                self.stop(reason)
            }
        }
    }

    /// Whether a method that was asked for by name gives way to another one.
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

    /// Whether rounding explains why the residual does not fall.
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

    /// Ends for a reason that no other method can mend. `x` becomes the best state.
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
            // The best x there is tells what does not balance.
            (StopReason::PrecisionLimit { .. }, Some(inconsistent)) => {
                return self.finish(Outcome::Stopped(inconsistent));
            }
            // An x that solves nothing tells nothing of the kind.
            _ => self.undetermined.iter_mut().for_each(|component| component.excess = 0.0),
        }
        self.fit_to_range();
        let final_norm = self.scaling.unscale_norm(self.iterate.norm);
        let reason = match reason {
            // More iterations would not help a matrix that a factorization has found to be singular.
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

    /// Claims the answer, if it is still one where the caller sees it: a scaled solution may lie outside
    /// the range of f64.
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
            let evidence = "it would exceed the largest number of 64 bits".to_owned();
            let hint = "use larger units for b, so that its numbers are smaller".to_owned();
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
                let evidence = "and its null space was only partly found".to_owned();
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

    /// Whether `x` has the best attainable accuracy: every row is solved, and either refinement has converged or the
    /// residual is no larger than its own rounding error.
    fn is_at_rounding_floor(&self) -> bool {
        let mut rows = self.iterate.r.iter().zip(self.compute_row_limits());
        rows.all(|(r, limit)| r.abs() <= limit)
            && (self.method.is_fully_refined()
                || residual::attained_rounding_limit(&self.problem(), &self.iterate).is_some())
    }

    /// A reason found in the engine's scale, in the caller's.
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

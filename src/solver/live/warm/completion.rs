//! The end of an iterative run. Its `x` is adopted if the measured residual is smaller. After a
//! failure, the solver rebuilds the setup, switches to the next method, or stops with a typed
//! error.

use super::{WarmGoal, WarmMethod, problem};
use crate::live::report::{StrategyError, WorkEnd};
use crate::live::system::LiveSystem;
use crate::live::warm::matrix_class::MatrixClass;
use crate::live::warm::run::RunOutcome;
use crate::sparse::iterate::Problem;
use crate::types::options::MethodName;
use crate::types::outcome::{StopReason, Work};

impl WarmMethod {
    /// Ends a run that has reached its target, and measures its `x` against the current system.
    /// Returns `None` if work should continue.
    pub(super) fn complete_run(
        &mut self,
        system: &mut LiveSystem,
        goal: WarmGoal,
        work: &mut Work,
        last_outcome: &mut Option<RunOutcome>,
    ) -> Option<WorkEnd> {
        let outcome = self.end_run(system, goal, work);
        *last_outcome = Some(outcome.combine(*last_outcome));
        if self.has_settled(&outcome, goal) {
            self.staleness.record_run(&outcome);
            self.recent_iterations = 0;
            return Some(WorkEnd::Settled);
        }
        if outcome.has_changed {
            // Updates arrived during the run. Report this run's progress, and leave them to the
            // next run.
            self.staleness.record_run(&outcome);
            return outcome.is_better.then_some(WorkEnd::Paused);
        }
        let reason = StopReason::Stagnated {
            method: self.choice.candidate.method,
            residual_norm: outcome.norm,
            window: outcome.iterations,
            expected_fall_percent: 50,
        };
        match outcome.norm <= 0.5 * outcome.norm_before {
            true => None,
            false => self.fall_back(system, goal, reason),
        }
    }

    /// Returns whether the run has settled the system. With a direct method, this means that
    /// iterative refinement has converged.
    fn has_settled(&self, outcome: &RunOutcome, goal: WarmGoal) -> bool {
        if self.is_direct() { outcome.is_refined } else { outcome.norm <= goal.threshold }
    }

    pub(super) fn end_run(
        &mut self,
        system: &mut LiveSystem,
        goal: WarmGoal,
        work: &mut Work,
    ) -> RunOutcome {
        let mut run = self.run.take().expect("a run is in progress");
        let limits = (&self.choice.options, &self.cancel);
        let (start, run_state) = run.parts(system);
        let problem = problem(system, start.rhs(), goal.target, limits, self.iteration);
        let problem = Problem { corrections: start.corrections(), ..problem };
        self.method.sync_iterate(&problem, &mut run_state.iterate);
        let product = problem.product_work() + problem.vector_work(4);
        let is_refined = self.method.is_fully_refined();
        self.method.restart();
        let outcome = run.finish(system, is_refined);
        *work += product;
        if !outcome.is_better || outcome.settlement.is_some() {
            *work += product;
        }
        outcome
    }

    /// Ends a failed run, retaining any improvement, and falls back unless the system is settled
    /// anyway.
    pub(super) fn fail_run(
        &mut self,
        system: &mut LiveSystem,
        goal: WarmGoal,
        work: &mut Work,
        last_outcome: &mut Option<RunOutcome>,
        reason: StopReason,
    ) -> Option<WorkEnd> {
        let outcome = self.end_run(system, goal, work);
        *last_outcome = Some(outcome.combine(*last_outcome));
        if self.has_settled(&outcome, goal) {
            self.recent_iterations = 0;
            return Some(WorkEnd::Settled);
        }
        self.fall_back(system, goal, reason)
    }

    /// Recovers from a failure: rebuilds a stale setup, or else switches to the next candidate
    /// method, or else reanalyzes a matrix that has changed. Returns `WorkEnd::Failed` if nothing
    /// is left to try.
    pub(super) fn fall_back(
        &mut self,
        system: &LiveSystem,
        goal: WarmGoal,
        reason: StopReason,
    ) -> Option<WorkEnd> {
        let is_limit = matches!(reason, StopReason::IterationLimit { .. });
        if !is_limit && self.staleness.is_stale() {
            self.rebuild();
            return None;
        }
        let limit = self.precision_limit(system, goal);
        self.choice.record_failure(&reason);
        let has_others = self.choice.options.method == MethodName::Hybrid
            || matches!(reason, StopReason::Unsuitable { .. })
                && !self.choice.candidates.is_empty();
        let may_continue = !is_limit && limit.is_none() && has_others;
        if may_continue && let Some(next) = self.choice.pop_next() {
            self.switch_to(next);
            return None;
        }
        if may_continue && self.changed_since_analysis > 0 {
            self.class = MatrixClass::UNSUITABLE;
            return None;
        }
        // The next update starts again from the first method.
        self.class = MatrixClass::UNSUITABLE;
        let stop = StrategyError::Method(limit.unwrap_or(reason));
        self.stop = Some(stop.clone());
        Some(WorkEnd::Failed(stop))
    }

    /// Returns `PrecisionLimit` if rounding errors explain the current residual. Costs one
    /// matrix-vector product.
    fn precision_limit(&self, system: &LiveSystem, goal: WarmGoal) -> Option<StopReason> {
        let limits = (&self.choice.options, &self.cancel);
        let problem = problem(system, system.rhs(), goal.target, limits, self.iteration);
        let x = system.copy_x();
        let residual_norm = system.residual_norm();
        let rounding_limit = crate::sparse::residual::rounding_limit(&problem, &x);
        let is_reached = residual_norm <= rounding_limit
            && rounding_limit <= crate::sparse::kernel::norm2(system.rhs());
        is_reached.then_some(StopReason::PrecisionLimit { residual_norm, rounding_limit })
    }
}

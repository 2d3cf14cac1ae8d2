//! How a run ends: its `x` is taken over where it measures better, and a method that failed gives way
//! to a fresh set-up, to the next method, or to an end by type.

use super::{Aim, Iteration, problem};
use crate::live::report::{LiveEnd, LiveStop};
use crate::live::system::LiveSystem;
use crate::live::warm::iteration_run::RunEnd;
use crate::live::warm::standing::Class;
use crate::sparse::iterate::Problem;
use crate::types::options::MethodName;
use crate::types::outcome::{StopReason, Work};

impl Iteration {
    /// Takes `x` over and measures it against the system as it is now.
    pub(super) fn arrive(
        &mut self,
        live: &mut LiveSystem,
        aim: Aim,
        work: &mut Work,
        ended: &mut Option<RunEnd>,
    ) -> Option<LiveEnd> {
        let run_end = self.end_run(live, aim, work);
        *ended = Some(run_end.after(*ended));
        if self.has_settled(&run_end, aim) {
            self.wear.arrived(&run_end);
            self.iterations_since = 0;
            return Some(LiveEnd::Settled);
        }
        if run_end.has_changed {
            // What came on the way is left: the next run takes it up, when this one has been told of.
            self.wear.arrived(&run_end);
            return run_end.is_better.then_some(LiveEnd::Paused);
        }
        let reason = StopReason::Stagnated {
            method: self.choice.candidate.method,
            residual_norm: run_end.norm,
            window: run_end.iterations,
            expected_fall_percent: 50,
        };
        match run_end.norm <= 0.5 * run_end.norm_before {
            true => None,
            false => self.give_up(live, aim, reason),
        }
    }

    /// Whether the method has done all it can. A factorization has once its refinement has converged.
    fn has_settled(&self, run_end: &RunEnd, aim: Aim) -> bool {
        if self.is_direct() { run_end.is_refined } else { run_end.norm <= aim.threshold }
    }

    pub(super) fn end_run(&mut self, live: &mut LiveSystem, aim: Aim, work: &mut Work) -> RunEnd {
        let mut run = self.run.take().expect("a run that ends has begun");
        let limits = (&self.choice.options, &self.unwanted);
        let (start, course) = run.parts(live);
        let problem = problem(live, start.rhs(), aim.target, limits, self.iteration);
        let problem = Problem { corrections: start.corrections(), ..problem };
        self.method.settle(&problem, &mut course.iterate);
        let product = problem.product_work() + problem.vector_work(4);
        let is_refined = self.method.has_refined_fully();
        self.method.restart();
        let run_end = run.end_run(live, is_refined);
        *work += product;
        if !run_end.is_better || run_end.settles.is_some() {
            *work += product;
        }
        run_end
    }

    /// A method failed: keep what it has reached, and find out who goes on.
    pub(super) fn fail(
        &mut self,
        live: &mut LiveSystem,
        aim: Aim,
        work: &mut Work,
        ended: &mut Option<RunEnd>,
        reason: StopReason,
    ) -> Option<LiveEnd> {
        let run_end = self.end_run(live, aim, work);
        *ended = Some(run_end.after(*ended));
        if self.has_settled(&run_end, aim) {
            self.iterations_since = 0;
            return Some(LiveEnd::Settled);
        }
        self.give_up(live, aim, reason)
    }

    /// A worn preconditioner is renewed, then `hybrid` goes on with the next method; a matrix that has
    /// changed since it was analysed gets another analysis.
    pub(super) fn give_up(
        &mut self,
        live: &LiveSystem,
        aim: Aim,
        reason: StopReason,
    ) -> Option<LiveEnd> {
        let is_limit = matches!(reason, StopReason::IterationLimit { .. });
        if !is_limit && self.wear.is_worn() {
            self.rebuild();
            return None;
        }
        let limit = self.precision_limit(live, aim);
        self.choice.learn(&reason);
        let has_others = self.choice.options.method == MethodName::Hybrid
            || matches!(reason, StopReason::Unsuited { .. }) && !self.choice.candidates.is_empty();
        let may_go_on = !is_limit && limit.is_none() && has_others;
        if may_go_on && let Some(next) = self.choice.next() {
            self.take(next);
            return None;
        }
        if may_go_on && self.changed_since_analysis > 0 {
            self.class = Class::UNSUITED;
            return None;
        }
        // The next change starts from the first method again.
        self.class = Class::UNSUITED;
        let stop = LiveStop::Method(limit.unwrap_or(reason));
        self.stop = Some(stop.clone());
        Some(LiveEnd::Failed(stop))
    }

    /// Whether rounding explains why the state kept is not settled. One product.
    fn precision_limit(&self, live: &LiveSystem, aim: Aim) -> Option<StopReason> {
        let limits = (&self.choice.options, &self.unwanted);
        let problem = problem(live, live.rhs(), aim.target, limits, self.iteration);
        let x = live.copy_x();
        let residual_norm = live.residual_norm();
        let rounding_limit = crate::sparse::residual::rounding_limit(&problem, &x);
        let is_reached = residual_norm <= rounding_limit
            && rounding_limit <= crate::sparse::kernel::norm2(live.rhs());
        is_reached.then_some(StopReason::PrecisionLimit { residual_norm, rounding_limit })
    }
}

//! Carries out what the ladder decides: prepares the next rung, or ends the version.

use super::attempt::{Attempt, IterationCount, Requirements, SwitchReason};
use super::estimate::Origin;
use super::ladder::{Action, Engine, Rung, RungOutcome};
use super::selection::Deviation;
use super::{ConsecutiveIterations, Driver, Failure, Settlement, State, Step};
use crate::types::options::MethodName;
use crate::types::outcome::{MethodSwitch, StopReason, Work};

impl Driver {
    /// Starts to solve the current version, on the lowest rung that applies. O(1).
    pub(super) fn start_attempt(&mut self, requirements: Requirements) {
        let rung = if self.surrogate.is_some() {
            Rung::Surrogate(0)
        } else if self.may_push(&requirements) {
            Rung::Push
        } else {
            Rung::FIRST_GLOBAL
        };
        self.start_attempt_at(rung, requirements);
    }

    pub(super) fn start_attempt_at(&mut self, rung: Rung, requirements: Requirements) {
        let iterations = IterationCount::after(self.iterations());
        self.attempt = Attempt::new(self.version(), requirements, iterations, rung);
        self.state = State::Solving;
        self.begin_rung();
        // No step reports a switch of methods between versions. Callers read the selection.
        self.follow_ladder(None, Step::Idle);
    }

    /// Solves the version again, without assuming anything about `x`. A cold solve keeps its count of
    /// iterations.
    pub(super) fn restart(&mut self) {
        let iterations = self.attempt.iterations;
        let is_cold = self.is_cold();
        self.knowledge.x_moves();
        let requirements = self.begin_version();
        self.start_attempt(requirements);
        if is_cold {
            self.attempt.iterations = iterations;
            if let Some(surrogate) = &mut self.surrogate {
                surrogate.has_old_b = false;
            }
        }
    }

    /// Returns whether the system and the options allow a push. A method that was requested by name does all
    /// the work itself, but a push is a form of Gauss-Seidel.
    pub(super) fn can_push(&self) -> bool {
        matches!(self.settings.options.method, MethodName::Hybrid | MethodName::GaussSeidel)
            && self.system.has_proof()
    }

    fn may_push(&self, requirements: &Requirements) -> bool {
        self.can_push()
            && self.knowledge.origin() >= Origin::Solved
            && !requirements.goal.is_near_floor
            && self.push.is_promising(self.version(), self.system.order())
    }

    /// Ends the current rung if there is an `outcome`, and climbs until a rung has work to do or the
    /// version ends. Returns the report of the `step` that has led here.
    pub(super) fn follow_ladder(&mut self, mut outcome: Option<RungOutcome>, step: Step) -> Step {
        // Every pass raises the rung, or leaves the loop.
        while let Some(ending) = outcome.take().or_else(|| self.immediate_outcome()) {
            let ended = self.attempt.rung();
            self.finish_run();
            match self.attempt.ladder.climb(ending) {
                Action::Settle => return self.settle(step.work()),
                Action::Fail => {
                    let reason = self.failure_reason(ending);
                    return self.fail(reason, step.work());
                }
                Action::Climb(_) => {
                    self.apply_remedy(ended.engine(), ending);
                    self.begin_rung();
                }
            }
        }
        match self.report_selection() {
            Some(switch) => Step::Switched(switch, step.work()),
            None => step,
        }
    }

    /// Returns the outcome of a rung that has nothing to do. That is not known before the selection.
    fn immediate_outcome(&self) -> Option<RungOutcome> {
        if self.needs_selection() { None } else { self.reason_to_leave() }
    }

    fn begin_rung(&mut self) {
        self.attempt.work = 0;
        self.attempt.end = None;
        self.direct.begin_rung();
        self.iterative.begin_rung();
    }

    /// Changes the engines and the selection, so that the next rung does not repeat the `outcome` with
    /// which `engine` has ended.
    fn apply_remedy(&mut self, engine: Engine, outcome: RungOutcome) {
        match (engine, outcome) {
            (Engine::Direct, RungOutcome::InheritedError) if self.direct.is_updated() => {
                self.direct.invalidate();
            }
            (Engine::Direct, RungOutcome::UnstablePivots) => self.direct.require_pivoting(),
            (Engine::Direct, RungOutcome::Failed) => {
                self.attempt.failures.factor_failure = self.attempt.failures.last_failure.clone();
                self.direct.discard_factor();
            }
            (Engine::Direct, RungOutcome::Outdated) => self.selector.degrade(Deviation::Refuted),
            (Engine::Iterative, RungOutcome::Outdated) => {
                self.selector.degrade(Deviation::Refuted);
                self.iterative.expire_setup();
            }
            (Engine::Iterative, RungOutcome::Failed) => self.replace_failed_method(),
            (Engine::Iterative, RungOutcome::Declined) => self.yield_to_factor(),
            _ => {}
        }
    }

    /// Moves on to the next iterative method. With `auto_correction`, those of `hybrid` follow a method
    /// that was requested by name, unless the failure shows that the request does not suit the matrix.
    fn replace_failed_method(&mut self) {
        let cause = self
            .attempt
            .failures
            .latest
            .as_ref()
            .and_then(|switch_reason| switch_reason.cause.clone());
        let is_numerical = matches!(
            cause,
            Some(
                StopReason::Stagnated { .. }
                    | StopReason::Diverged { .. }
                    | StopReason::Breakdown { .. }
            )
        );
        if is_numerical && self.settings.options.auto_correction {
            self.enable_hybrid();
        }
        self.next_method(cause.as_ref());
    }

    /// Records that iterating has not paid. A method that has solved earlier versions keeps its setup, and
    /// the planner compares it with the factor again for the next one.
    fn yield_to_factor(&mut self) {
        if self.iterative.has_solved_a_version() {
            let factor = self.direct.costs(self.system.size(), 0.0).with_factor();
            self.iterative.record_cost((self.attempt.iterative_work as f64 + factor) as u64);
            return;
        }
        let reason = if self.attempt.failures.is_at_floor {
            "the iteration reached the rounding floor, where extra-precise iterative refinement is more \
             accurate"
        } else if self.attempt.failures.last_failure.is_some() {
            "the iterative methods did not succeed"
        } else if self.attempt.iterative_work > 0 {
            "the iterative method converges too slowly"
        } else {
            return;
        };
        self.selector.prefer_factor(reason);
        self.discard_method();
    }

    /// Updates the method that callers see, and returns the switch if it has changed. A factor that only
    /// stands in for a working iterative method is not reported.
    fn report_selection(&mut self) -> Option<MethodSwitch> {
        if self.needs_selection() {
            return None;
        }

        let from = self.selection().method;
        let has_reason = !self.selection().reasons.is_empty();
        let is_news = match self.engine() {
            Engine::Push | Engine::Surrogate => false,
            Engine::Direct => {
                !self.iterative.has_solved_a_version() && self.selector.report_direct()
            }
            Engine::Iterative => {
                // An ordering decides first whether this method runs at all.
                if self.is_method_untried() && self.prefers_factor() && has_reason {
                    return None;
                }
                self.selector.report_iterative()
            }
        };

        let switch_reason = self.attempt.failures.latest.take();
        if !is_news {
            return None;
        }
        let SwitchReason { text, cause } =
            switch_reason.unwrap_or_else(|| SwitchReason::of_cost(from));
        Some(MethodSwitch { from, to: self.selection().method, cause, reason: text })
    }

    /// Ends the version as solved by the current rung.
    fn settle(&mut self, work: Work) -> Step {
        self.attempt.work += work.nonzeros;
        self.record_cost();

        let engine = self.engine();
        let residual_norm = self.system_norm();
        let measured = *self.system.last_measurement();
        let residual_threshold =
            self.attempt.requirements.goal.threshold(&measured).max(residual_norm);
        let origin = match engine {
            Engine::Direct if measured.is_backward_stable() => Origin::Stable,
            Engine::Push | Engine::Direct | Engine::Iterative => Origin::Solved,
            Engine::Surrogate => Origin::Unsolved,
        };
        let version = self.attempt.version;
        let consecutive_iterations = self.count_consecutive_iterations();
        let settlement =
            Settlement { version, residual_norm, residual_threshold, consecutive_iterations };
        self.knowledge.settle(settlement, origin);

        if self.settings.options.method == MethodName::GaussSeidel
            && (engine != Engine::Iterative || self.attempt.requirements.is_first)
        {
            // Its vectors are a fifth of a live system, and take one pass to set up again.
            self.iterative.discard_setup();
        }

        self.end(State::Settled);
        Step::Settled(residual_norm, work)
    }

    /// Returns for how long the rung that has just solved the version has met the tolerance.
    fn count_consecutive_iterations(&self) -> ConsecutiveIterations {
        match self.engine() {
            Engine::Iterative => ConsecutiveIterations {
                required: self.settings.options.consecutive_iterations,
                observed: self.iterative.iterations_below_threshold().max(1),
            },
            Engine::Surrogate => {
                let inner = self.surrogate.as_ref().and_then(|copy| copy.driver.settlement());
                inner.map_or(ConsecutiveIterations::ONE, |inner| inner.consecutive_iterations)
            }
            Engine::Push | Engine::Direct => ConsecutiveIterations::ONE,
        }
    }

    /// Returns the reason that best explains why the version fails with `outcome`.
    fn failure_reason(&mut self, outcome: RungOutcome) -> StopReason {
        let cause = self.attempt.failures.last_failure.take();
        let factor_failure = self.attempt.failures.factor_failure.take();
        // More iterations would not help if a factorization has found the matrix singular.
        let is_limit_misleading = matches!(cause, Some(StopReason::IterationLimit { .. }))
            && matches!(factor_failure, Some(StopReason::Singular { .. }));
        let reason = if self.engine() == Engine::Surrogate {
            cause
        } else if is_limit_misleading {
            factor_failure
        } else if outcome == RungOutcome::Hopeless {
            cause
        } else {
            factor_failure.or(cause)
        };
        let reason = reason.unwrap_or_else(|| self.precision_limit());

        let residual_norm = self.system_norm();
        let measured = self.system.last_measurement();
        let factor = self.direct.ready_factor().filter(|_| self.selector.is_direct());
        let hides_b = measured.rounding > measured.b_norm
            || factor.is_some_and(|factor| factor.condition().is_ill_conditioned());
        match reason {
            StopReason::IterationLimit { max_iterations, .. } => {
                StopReason::IterationLimit { max_iterations, residual_norm }
            }
            StopReason::PrecisionLimit { .. } if hides_b => {
                let evidence = "and x is so large that rounding errors hide b".to_owned();
                StopReason::Singular { evidence }
            }
            other => other,
        }
    }

    /// Ends the version as failed.
    pub(super) fn fail(&mut self, reason: StopReason, work: Work) -> Step {
        self.knowledge.x_moves();
        let failure = Failure::Stopped(reason, self.singularity().undetermined.clone());
        self.end(State::Failed(failure.clone()));
        Step::Failed(failure, work)
    }

    /// Enters the final `state` of a version, and goes on to the next if updates are waiting.
    pub(super) fn end(&mut self, state: State) {
        self.push.clear();
        if self.backlog.is_empty() {
            self.ledger.set_b_norm(self.system.measure().b_norm);
        }
        self.activity.has_run_ended |= !self.backlog.is_empty();
        self.state = state;
        self.catch_up();
    }
}

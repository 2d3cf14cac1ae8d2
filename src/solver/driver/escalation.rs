//! The judgment of an engine's result, and the rungs that follow if it is not enough.

use std::collections::VecDeque;
use std::sync::Arc;

use super::selection::{Candidate, MethodChoice, hybrid};
use super::{Driver, Engine, Failure, Origin, Role, Settlement, SetupKind, State, Step, Validity};
use crate::analysis::Analysis;
use crate::diagnose::{self, Pins};
use crate::sparse::iterate::Halt;
use crate::system::{Scope, Verdict};
use crate::types::options::{MethodName, Options};
use crate::types::outcome::{MethodError, MethodSwitch, StopReason, Work};

/// Number of iterations after which `hybrid` considers a method slow and tries a factorization.
/// Half of `max_iterations` applies if that is fewer, but not below a tenth of this: a caller who
/// sets a low limit wants only that much work.
const SLOW_ITERATIONS: u64 = 1_000;

impl Driver {
    /// Measures the result of `engine`, which has ended, and settles or takes the next rung.
    pub(super) fn judge(&mut self, engine: Engine, work: Work) -> Step {
        if engine == Engine::Surrogate {
            return self.judge_surrogate(work);
        }
        self.finish_run();
        let end = self.attempt.end.take().expect("only an engine that has ended is judged");
        let verdict = match (engine, &end) {
            (Engine::Push, Ok(())) => self.system.judge(&self.attempt.goal, Scope::Local),
            (Engine::Push, Err(_)) => Verdict::Unsolved,
            _ => self.system.judge(&self.attempt.goal, Scope::Global),
        };
        (self.attempt.verdict, self.attempt.rounds) = (verdict, self.attempt.rounds + 1);
        let refinement = self.attempt.refinement;
        let has_stalled = refinement.is_some_and(|it| it.has_stalled());
        let factor = self.factor.as_ref().filter(|_| has_stalled);
        let is_updated = self.factor.as_ref().is_some_and(|it| it.is_updated());
        match (engine, verdict, end) {
            // The corrections of a good factor shrink, whatever the residual says.
            (Engine::Factor, ..) if has_stalled && is_updated => {
                self.factor_log = None;
                self.enter(engine);
            }
            (Engine::Factor, ..) if factor.is_some_and(|factor| !factor.has_best_pivots()) => {
                self.factor.iter_mut().for_each(|it| Arc::make_mut(it).require_pivoting());
                self.enter(engine);
            }
            (_, Verdict::Solved, _) | (Engine::Factor, Verdict::AtFloor, Ok(())) => {
                return self.settle(engine, work);
            }
            (Engine::Factor, Verdict::RowsSolved, Ok(())) if !has_stalled => {
                return self.settle(engine, work);
            }
            (Engine::Push, ..) => {
                self.costs.push_failures += 1;
                self.enter(self.cheapest_engine().0);
            }
            (Engine::Factor, ..) if !self.choice.is_direct() => self.abandon_factor(),
            // An earlier `x` or factor leaves rounding errors in rows of a much smaller scale.
            (Engine::Factor, _, Ok(())) if is_updated || !self.attempt.is_from_zero => {
                self.factor_log.take_if(|_| is_updated);
                self.attempt.refinement = None;
            }
            (Engine::Factor, _, Ok(())) => {
                let reason = self.precision_limit();
                return self.escalate(Halt::Failed(reason), work);
            }
            (_, _, Ok(())) => {}
            (_, _, Err(halt)) => return self.escalate(halt, work),
        }
        Step::Continued(work)
    }

    /// Returns to the iterative method after a factor has failed that it does not need.
    pub(super) fn abandon_factor(&mut self) {
        (self.factor, self.factor_log, self.costs.credit) = (None, None, 0);
        self.attempt.has_tried_factor = true;
        self.enter(self.cheapest_engine().0);
    }

    pub(super) fn precision_limit(&mut self) -> StopReason {
        let measured = self.system.measure();
        StopReason::PrecisionLimit {
            residual_norm: measured.norm,
            rounding_limit: measured.rounding,
        }
    }

    /// Replaces the method that has halted, or fails if there is no other.
    fn escalate(&mut self, halt: Halt, work: Work) -> Step {
        let is_at_floor = self.attempt.verdict == Verdict::AtFloor;
        let (explanation, cause) = match halt {
            Halt::TooExpensive(explanation) => (explanation, None),
            Halt::Failed(StopReason::IterationLimit { .. }) if is_at_floor => {
                return self.settle(self.own_engine(), work);
            }
            Halt::Failed(reason @ StopReason::IterationLimit { .. }) => {
                return self.fail(reason, work);
            }
            Halt::Failed(_) if is_at_floor => {
                let reason = self.precision_limit();
                (reason.to_string(), Some(reason))
            }
            Halt::Failed(_) if self.choice.candidate.is_single => {
                ("the corrections in single precision have stagnated".to_owned(), None)
            }
            Halt::Failed(reason) => {
                (format!("{reason}; the solve recovers automatically"), Some(reason))
            }
        };
        if self.validity > Validity::Current && !is_at_floor {
            // The method was selected, and perhaps set up, for another matrix.
            (self.validity, self.costs.staleness) = (Validity::Unsuitable, Some(u64::MAX));
            self.attempt.needs_selection = true;
            self.enter(self.own_engine());
            return Step::Continued(work);
        }
        let is_stuck =
            matches!(cause, Some(StopReason::Stagnated { .. } | StopReason::PrecisionLimit { .. }));
        let (order, nonzeros) = (self.system.order(), self.system.nonzeros());
        let direct = match is_at_floor {
            // `x` is acceptable already, so only a cheap factorization is worth its extra digits.
            true => Candidate::direct(
                "the iteration reached the rounding floor, where extra-precise iterative refinement is \
                 more accurate",
                hybrid::max_direct_flops(order, nonzeros),
            ),
            false => Candidate::direct(
                "the iterative method converges too slowly",
                hybrid::flops_of_iterations(Options::default().max_iterations as f64, nonzeros),
            ),
        };
        if self.is_slow()
            || is_stuck && self.may_fall_back() && direct.max_flops > self.costs.rejected_flops
        {
            // The method resumes if the factorization is too expensive, unless it has failed for
            // good.
            let resumes =
                cause.is_none() || is_at_floor || self.choice.is_guaranteed(&self.options);
            let current = resumes.then(|| self.choice.candidate.clone());
            current.into_iter().for_each(|current| self.fallbacks().push_front(current));
            self.attempt.has_tried_factor = true;
            return self.switch_to(direct, explanation, cause, work);
        }
        match &cause {
            _ if is_at_floor && !self.choice.is_direct() => {
                return self.settle(Engine::Iteration, work);
            }
            // No other method is more accurate.
            Some(reason @ StopReason::PrecisionLimit { .. }) if !is_at_floor => {
                return self.fail(reason.clone(), work);
            }
            Some(reason) => {
                self.fallbacks();
                self.choice.record_failure(reason, &self.options);
                if self.choice.is_direct() && !is_at_floor {
                    (self.attempt.factor_failure, self.attempt.has_tried_factor) =
                        (Some(reason.clone()), true);
                }
                let is_method_failure = matches!(
                    reason,
                    StopReason::Stagnated { .. }
                        | StopReason::Diverged { .. }
                        | StopReason::Breakdown { .. }
                );
                if is_method_failure && self.options.auto_correction {
                    self.enable_hybrid();
                }
            }
            None => _ = self.fallbacks(),
        }
        match (self.choice.pop_next(), cause) {
            (Some(next), cause) => self.switch_to(next, explanation, cause, work),
            (None, Some(reason)) => {
                let reason = self.attempt.factor_failure.take().unwrap_or(reason);
                self.fail(reason, work)
            }
            // The last candidate left continues, whatever it costs.
            (None, None) => {
                let last = Candidate { max_flops: f64::INFINITY, ..self.choice.candidate.clone() };
                self.switch_to(last, explanation, None, work)
            }
        }
    }

    /// Returns whether a factorization may still replace the iterative method.
    pub(super) fn may_fall_back(&self) -> bool {
        self.options.method == MethodName::Hybrid
            && !self.choice.is_direct()
            && !self.attempt.has_tried_factor
    }

    /// Returns whether the iteration has taken so long that a factorization is due.
    pub(super) fn is_slow(&self) -> bool {
        let limit = SLOW_ITERATIONS.min(self.options.max_iterations / 2);
        let count = self.iterations - self.attempt.first_iteration;
        self.may_fall_back() && limit >= SLOW_ITERATIONS / 10 && count >= limit
    }

    /// Returns the later candidates, and analyzes `A` if the first was selected without that.
    pub(super) fn fallbacks(&mut self) -> &mut VecDeque<Candidate> {
        if self.choice.fallbacks.is_none() {
            let full = self.with_analysis(|analysis, this| {
                MethodChoice::new(analysis, this.compressed_rows(), &this.options)
            });
            self.choice.fallbacks = full.ok().and_then(|full| full.fallbacks);
        }
        self.choice.fallbacks.get_or_insert_default()
    }

    /// Changes a requested method to `hybrid`, and queues its candidates behind the current one.
    pub(super) fn enable_hybrid(&mut self) {
        if self.options.method != MethodName::Hybrid {
            (self.options.method, self.options.preconditioner) = (MethodName::Hybrid, None);
            let list = self.with_analysis(|analysis, this| {
                hybrid::candidates(analysis, this.compressed_rows(), &this.options)
            });
            self.choice.fallbacks = list.ok().map(Into::into);
        }
    }

    /// Calls `use_it` with the analysis of the version that is being solved, whose overlay is
    /// merged.
    pub(super) fn with_analysis<T>(&mut self, use_it: impl FnOnce(&Analysis, &Self) -> T) -> T {
        self.system.merged();
        match self.backlog.has_entries() {
            true => use_it(&Analysis::new(self.system.storage().compressed()), self),
            false => use_it(self.analysis(), self),
        }
    }

    pub(super) fn switch_to(
        &mut self,
        next: Candidate,
        reason: String,
        cause: Option<StopReason>,
        work: Work,
    ) -> Step {
        let (from, to) = (self.choice.candidate.method, next.method);
        self.choice.switch_to(next);
        self.reset_method();
        self.enter(self.own_engine());
        Step::Switched(MethodSwitch { from, to, cause, reason }, work)
    }

    /// Discards the setup of the method.
    pub(super) fn reset_method(&mut self) {
        self.method = None;
        self.job =
            self.job.map(|job| if job == SetupKind::Method { SetupKind::Obsolete } else { job });
    }

    /// Returns whether `A` has changed in a way that `engine` cannot detect or does not tolerate.
    pub(super) fn needs_selection(&self, engine: Engine) -> bool {
        let may_be_singular = self.validity >= Validity::MayBeSingular && !self.system.has_proof();
        match engine {
            Engine::Push | Engine::Surrogate => false,
            _ if self.validity == Validity::Exhausted || self.attempt.needs_selection => true,
            Engine::Iteration => self.validity == Validity::Unsuitable || may_be_singular,
            // A factor with static or reused pivots detects a singular matrix. The structure then
            // explains it best.
            Engine::Factor => {
                may_be_singular
                    && self.factor.as_ref().is_some_and(|factor| factor.has_best_pivots())
                    && self.missing_setup(engine).is_some()
            }
        }
    }

    /// Selects the method again after `A` has changed, unless a cheap test shows that to be
    /// needless.
    pub(super) fn reselect(&mut self, work: Work) -> Step {
        let is_only_suspect = self.validity == Validity::MayBeSingular
            || self.validity == Validity::Unsuitable
                && self.choice.is_direct()
                && !self.attempt.needs_selection;
        self.attempt.needs_selection = false;
        if is_only_suspect && !diagnose::may_be_singular(self.system.rows()) {
            self.validity = Validity::Changed;
            return Step::Continued(self.passes(4));
        }
        self.system.rescan();
        match self.select() {
            Ok(()) => Step::Continued(work),
            Err(error) => self.end(State::Failed(Failure::Rejected(error)), work),
        }
    }

    /// Selects the method for the version to solve, and enters its engine. A matrix that is
    /// singular by its structure gets a surrogate.
    pub(super) fn select(&mut self) -> Result<(), MethodError> {
        let (profile, may_pin) =
            (self.system.profile(), self.role == Role::Main && !self.system.has_proof());
        let choice = match MethodChoice::for_dominant(profile, self.system.rows(), &self.options) {
            Some(choice) => Ok(choice),
            None => self.with_analysis(|analysis, this| {
                let rows = this.compressed_rows();
                match may_pin
                    .then(|| Pins::structural(rows, analysis))
                    .filter(|pins| !pins.is_empty())
                {
                    Some(pins) => Ok(Err(pins)),
                    None => MethodChoice::new(analysis, rows, &this.options).map(Ok),
                }
            })?,
        };
        let mut choice = match choice {
            Ok(choice) => choice,
            Err(pins) => return self.solve_pinned(pins, None),
        };
        let keeps_setup = self.validity != Validity::Exhausted && choice.resume(&self.choice);
        (self.choice, self.validity) = (choice, Validity::Current);
        self.costs.changed_since_selection = 0;
        if !keeps_setup {
            self.reset_method();
        }
        self.enter(self.own_engine());
        Ok(())
    }

    /// Ends the version as solved by `engine`.
    pub(super) fn settle(&mut self, engine: Engine, work: Work) -> Step {
        self.attempt.work += work.nonzeros;
        self.record_cost(engine);
        let (residual_norm, measured) = (self.system_norm(), *self.system.last_measurement());
        let residual_threshold = self.attempt.goal.threshold(&measured).max(residual_norm);
        self.settlement =
            Some(Settlement { version: self.attempt.version, residual_norm, residual_threshold });
        self.origin = match engine {
            Engine::Factor if measured.is_backward_stable() => Origin::Stable,
            Engine::Surrogate => Origin::Unsolved,
            Engine::Push | Engine::Factor | Engine::Iteration => Origin::Solved,
        };
        if self.options.method == MethodName::GaussSeidel
            && (engine != Engine::Iteration || self.attempt.is_first)
        {
            // Its vectors are a fifth of a live system, and take one pass to set up again.
            self.method = None;
        }
        if engine == Engine::Push {
            self.costs.push_failures = 0;
        }
        self.end(State::Settled, work)
    }

    /// Ends the version as failed.
    pub(super) fn fail(&mut self, reason: StopReason, work: Work) -> Step {
        let (residual_norm, measured) = (self.system_norm(), *self.system.last_measurement());
        let factor =
            self.factor.as_ref().filter(|factor| factor.is_ready() && self.choice.is_direct());
        let is_hopeless = measured.rounding > measured.b_norm
            || factor.is_some_and(|factor| factor.condition().is_ill_conditioned());
        let reason = match reason {
            // More iterations would not help if a factorization has found the matrix singular.
            StopReason::IterationLimit { max_iterations, .. } => {
                (self.attempt.factor_failure.take())
                    .filter(|failure| matches!(failure, StopReason::Singular { .. }))
                    .unwrap_or(StopReason::IterationLimit { max_iterations, residual_norm })
            }
            StopReason::PrecisionLimit { .. } if is_hopeless => {
                let evidence = "and x is so large that rounding errors hide b".to_owned();
                StopReason::Singular { evidence }
            }
            other => other,
        };
        self.x_moves(Origin::Unsolved);
        let failure = Failure::Stopped(reason, self.singularity.undetermined.clone());
        self.end(State::Failed(failure), work)
    }

    /// Enters the final `state` of a version, and goes on to the next if updates are waiting.
    fn end(&mut self, state: State, work: Work) -> Step {
        let step = match (&state, self.settlement) {
            (State::Failed(failure), _) => Step::Failed(failure.clone(), work),
            (_, settlement) => Step::Settled(settlement.map_or(0.0, |it| it.residual_norm), work),
        };
        self.push.clear();
        if self.backlog.is_empty() {
            self.b_norm = self.system.last_measurement().b_norm;
        }
        self.activity.has_run_ended |= !self.backlog.is_empty();
        self.state = state;
        self.catch_up();
        step
    }
}

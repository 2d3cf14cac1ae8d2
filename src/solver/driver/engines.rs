//! One step of each engine. An engine only improves `x`, and reports when it has ended. Whether
//! that is enough is decided in `escalation`.

use std::sync::Arc;

use super::costs::PUSH_WEIGHT;
use super::{Driver, Engine, Mode, Origin, Step, Strategy};
use crate::direct::{EntryChange, Refinement, RefinementWorkspace, estimated_error};
use crate::iterative::{Run, RunTarget};
use crate::sparse::iterate::{Halt, Problem};
use crate::sparse::{huge_pages, kernel};
use crate::system::{Scope, System, Verdict};
use crate::types::options::MethodName;
use crate::types::orientation::Orientation;
use crate::types::outcome::{Progress, StopReason, Work};
use crate::types::timer::modeled_time;

/// The work of one step of a live solve, in matrix entries: about 0.2 ms.
const SLICE_ENTRIES: u64 = 1 << 17;

/// The fraction of a limit that an iteration aims for. The rest is left for later pushes.
const TARGET_FRACTION: f64 = 0.5;

/// The fraction of its limit that a row aims for in a further round, and below which it is left
/// out.
const MASK_FRACTION: f64 = 0.02;

/// The result of an update is refined if its estimated relative error is larger than this.
const MAX_UNREFINED_ERROR: f64 = 1e-6;

impl Driver {
    pub(super) fn improve(&mut self, engine: Engine) -> Step {
        let (predicted, strategy) = match engine {
            Engine::Push => (self.costs.push, Strategy::Relaxation),
            Engine::Factor => (self.factor_solve_cost(), Strategy::FactorUpdate),
            Engine::Iteration if self.choice.candidate.method == MethodName::GaussSeidel => {
                (self.costs.iteration, Strategy::Relaxation)
            }
            Engine::Iteration => (self.costs.iteration, Strategy::Iteration),
            Engine::Surrogate => return self.step_surrogate(),
        };
        let step = match engine {
            Engine::Push => self.relax_locally(),
            Engine::Factor => self.solve_directly(),
            Engine::Iteration | Engine::Surrogate => self.iterate(),
        };
        self.attempt.work +=
            step.work().nonzeros * if engine == Engine::Push { PUSH_WEIGHT } else { 1 };
        if self.is_live {
            let stats = &mut self.activity.work;
            stats.strategy = Some(strategy);
            stats.predicted = stats.predicted.max(modeled_time(Work::from_entries(predicted)));
        }
        step
    }

    /// Returns the predicted work of the next step of `engine`, which has its setup.
    pub(super) fn step_work(&self, engine: Engine) -> Work {
        let slice = |cost: u64| if self.is_live { cost.min(SLICE_ENTRIES) } else { 0 };
        match (engine, &self.method) {
            (Engine::Push, _) if self.system.storage().columns().is_none() => self.passes(3),
            (Engine::Push, _) => Work::from_entries(slice(self.costs.push) / PUSH_WEIGHT),
            (Engine::Iteration, Some(method)) => {
                let work = method.next_work(&self.problem());
                Work { nonzeros: work.nonzeros.max(slice(self.costs.iteration)), ..work }
            }
            (Engine::Factor, _) => {
                Work::from_entries(self.factor_solve_cost() + self.factor_setup_cost())
            }
            (Engine::Iteration | Engine::Surrogate, _) => self.passes(6),
        }
    }

    /// Returns the compressed part of the system as the input of a method.
    pub(super) fn problem(&self) -> Problem<'_> {
        let system = self.system.storage().compressed();
        let problem = Problem::new(system.rows(), system.b(), &self.cancel);
        let max_memory_bytes = self.options.max_memory_bytes;
        Problem { iteration: self.iterations, max_memory_bytes, ..problem }
    }

    /// Records that `x` is about to change, and what it will then be.
    pub(super) fn x_moves(&mut self, origin: Origin) {
        (self.settlement, self.origin) = (None, origin);
    }

    fn iterations_left(&self) -> u64 {
        self.options.max_iterations.saturating_sub(self.iterations - self.attempt.first_iteration)
    }

    fn iteration_limit(&self) -> Halt {
        let max_iterations = self.options.max_iterations;
        Halt::Failed(StopReason::IterationLimit { max_iterations, residual_norm: 0.0 })
    }

    fn relax_locally(&mut self) -> Step {
        self.x_moves(Origin::Unsolved);
        let budget = self.push_budget().saturating_sub(self.attempt.work) / PUSH_WEIGHT;
        let max_entries = budget.clamp(1, SLICE_ENTRIES / PUSH_WEIGHT);
        let work = self.push.run(&mut self.system, &self.attempt.goal, self.b_norm, max_entries);
        // A push counts as one iteration, and not against the limit of the method after it.
        self.iterations += u64::from(self.attempt.work == 0);
        self.attempt.first_iteration = self.iterations;
        self.attempt.end = match () {
            () if self.push.waiting().is_empty() => Some(Ok(())),
            () if work >= budget || self.is_push_dense() => {
                Some(Err(Halt::TooExpensive(String::new())))
            }
            () => None,
        };
        Step::Continued(Work::from_entries(work))
    }

    /// Applies the logged changes of `A` to the factor, if that is cheaper than a refactorization.
    /// Returns whether the factor now belongs to `A`.
    pub(super) fn update_factor(&mut self) -> bool {
        let is_cheap =
            self.factor_log.as_ref().is_some_and(|log| self.update_cost(log.len()).is_some());
        let (true, Some(factor), Some(log)) = (is_cheap, &mut self.factor, &mut self.factor_log)
        else {
            return false;
        };
        let rows = self.system.rows();
        let change = |((row, col), old): ((u32, u32), f64)| {
            let difference = rows.value_at(row as usize, col) - old;
            (difference != 0.0).then_some(EntryChange { row, col, difference })
        };
        let changes = Vec::from_iter(std::mem::take(log).into_iter().filter_map(change));
        if !changes.is_empty() {
            Arc::make_mut(factor).update(&changes, rows);
        }
        factor.is_ready()
    }

    /// Solves with the factor, and refines unless the result is accurate already.
    fn solve_directly(&mut self) -> Step {
        let mut work = Work::from_entries(self.factor_setup_cost());
        self.spend_credit(work);
        let Some(factor) = self.update_factor().then(|| self.factor.clone()).flatten() else {
            // The update has failed, and a refactorization may cost more than iterating.
            self.reconsider_factor();
            return Step::Continued(work);
        };
        if !self.attempt.is_first && self.attempt.edited_entries < self.system.order() {
            self.system.build_slices();
        }
        let (goal, n, edited) = (self.attempt.goal, self.system.order(), self.push.waiting());
        let is_sparse = self.origin == Origin::Stable && edited.len() <= 4 + n / 128;
        let is_first = self.attempt.is_first || goal.aim < 1.0;
        let mut refinement = Refinement::INITIAL;
        // A guess that solves the system is only refined.
        let is_solved = |system: &mut System| system.measure().norm <= goal.tolerance * self.b_norm;
        let has_guess =
            is_first && self.attempt.rounds == 0 && kernel::max_abs(self.system.x()) > 0.0;
        let keeps_guess = has_guess && is_solved(&mut self.system);
        self.attempt.is_from_zero = !keeps_guess && !is_sparse;
        if !keeps_guess {
            let mut step = huge_pages::with_capacity(n);
            if is_sparse {
                step.resize(n, 0.0);
                edited.iter().for_each(|&row| step[row as usize] = self.system.r()[row as usize]);
                factor.solve_sparse(edited.iter().copied(), step.as_chunks_mut::<1>().0);
            } else {
                step.extend_from_slice(self.system.storage().b());
                factor.solve(step.as_chunks_mut::<1>().0, Orientation::Normal);
            }
            let size = kernel::max_abs(&step);
            refinement = Refinement::after_solve(size);
            match (size < f64::MAX / 4.0, is_sparse) {
                (true, true) => kernel::add_scaled(self.system.x_mut(), 1.0, &step),
                (true, false) => *self.system.x_mut() = step,
                (false, _) => refinement.record(f64::NAN, 0.0),
            }
        }
        self.x_moves(Origin::Unsolved);
        let is_accurate = !is_first && !goal.is_near_floor && !refinement.is_done && {
            let measured = self.system.measure();
            let skeel = factor.condition().skeel.unwrap_or(f64::INFINITY);
            let error = estimated_error(skeel, measured.scaled_max, measured.x_max);
            measured.is_backward_stable()
                && error <= MAX_UNREFINED_ERROR * measured.x_max
                && self.system.judge(&goal, Scope::Global) == Verdict::Solved
        };
        if !is_accurate && self.system.storage().b().iter().any(|b| *b != 0.0) {
            let max_steps = self.iterations_left().try_into().unwrap_or(u32::MAX);
            let (system, x) = self.system.split_mut();
            let operator = (system.rows().into(), Orientation::Normal);
            let refinements = std::array::from_mut(&mut refinement);
            let workspace = &mut RefinementWorkspace::default();
            let x = x.as_chunks_mut().0;
            factor.refine(operator, [system.b()], x, refinements, max_steps, workspace);
            self.attempt.refinement = Some(refinement);
        }
        work += Work::from_entries(self.factor_solve_cost()) * u64::from(refinement.count);
        self.iterations += u64::from(refinement.count);
        let is_cut_short = self.attempt.refinement.is_some_and(|it| !it.is_done);
        self.attempt.end = Some(if is_cut_short { Err(self.iteration_limit()) } else { Ok(()) });
        let residual_norm = self.system.measure().norm;
        if !residual_norm.is_finite() {
            self.system.x_mut().fill(0.0);
            return Step::Continued(work);
        }
        let iteration = self.iterations;
        Step::Iterated(Progress { iteration, residual_norm, is_true_residual: true, work })
    }

    /// Runs the iterative method for one iteration or, in a live solve, for one slice.
    fn iterate(&mut self) -> Step {
        let mut work = Work::default();
        if self.run.is_none() {
            work += Work::from_entries(self.system.measure_cost().min(self.passes(1).nonzeros));
            if let Err(end) = self.start_run() {
                self.attempt.end = Some(end);
                return Step::Continued(work);
            }
        }
        let (corrections, wants_gain) =
            (self.system.storage().corrections(), !self.system.has_proof());
        let (mut run, mut method) =
            (self.run.take().expect("started"), self.method.take().expect("set up"));
        let mut progress = None;
        while run.end.is_none()
            && (progress.is_none() || self.is_live && work.nonzeros < SLICE_ENTRIES)
        {
            let (problem, left) =
                (Problem { corrections: &corrections, ..self.problem() }, self.iterations_left());
            if left == 0 {
                run.end = Some(Err(self.iteration_limit()));
                break;
            }
            progress = run.step(&mut method, problem, left - 1, wants_gain);
            self.iterations += u64::from(progress.is_some());
            work += progress.map_or(Work::default(), |it| it.work);
            if run.end.is_none() && self.is_slow() {
                let count = self.iterations - self.attempt.first_iteration;
                run.end = Some(Err(Halt::TooExpensive(format!(
                    "no convergence after {count} iterations"
                ))));
            }
        }
        let (costs, spent) = (&mut self.costs, self.attempt.work + work.nonzeros);
        costs.staleness = costs.staleness.map(|it| it.saturating_add(work.nonzeros));
        if run.end.is_none()
            && costs.staleness.is_some()
            && spent > 4 * costs.iteration + costs.setup
        {
            // The preconditioner no longer fits `A`, so the next round rebuilds it.
            (costs.staleness, run.end, self.attempt.start_norm) =
                (Some(u64::MAX), Some(Ok(())), f64::INFINITY);
        }
        self.activity.residual_gap = self.activity.residual_gap.max(std::mem::take(&mut run.gap));
        // A failure after so much progress is one of the rounding floor, which another round
        // lowers.
        let is_floor = |halt: &Halt| {
            !matches!(halt, Halt::TooExpensive(_) | Halt::Failed(StopReason::IterationLimit { .. }))
                && run.norm() <= 1e-6 * self.attempt.start_norm
        };
        self.attempt.end = run
            .end
            .clone()
            .map(|end| end.or_else(|halt| if is_floor(&halt) { Ok(()) } else { Err(halt) }));
        // The residual of a correction is that of `x` only if `x` was zero.
        let is_plain = self.attempt.is_from_zero;
        (self.run, self.method) = (Some(run), Some(method));
        progress.map_or(Step::Continued(work), |it| {
            let is_true_residual = it.is_true_residual && is_plain;
            Step::Iterated(Progress { work, is_true_residual, ..it })
        })
    }

    /// Starts a run on the measured residual. Later rounds leave out the rows that are solved or at
    /// their rounding floor, so that the method can work on rows of a much smaller scale.
    ///
    /// # Errors
    /// Returns the end of the round if there is nothing to run.
    fn start_run(&mut self) -> Result<(), Result<(), Halt>> {
        let (goal, name) = (self.attempt.goal, self.choice.candidate.method);
        let mut measured = self.system.norms();
        let is_useful = measured.norm * f64::EPSILON <= measured.b_norm;
        if self.attempt.rounds == 0 && !is_useful {
            // Removing this `x` would take more digits than a run has.
            self.x_moves(Origin::Unsolved);
            self.system.x_mut().fill(0.0);
            measured = self.system.measure();
        }
        self.attempt.is_from_zero = self.attempt.rounds == 0 && measured.x_max == 0.0;
        let is_once = self.mode != Mode::Live && self.attempt.is_first && self.attempt.rounds == 0;
        let norm =
            goal.aim * goal.threshold(&measured) * if is_once { 1.0 } else { TARGET_FRACTION };
        let is_guaranteed =
            self.choice.is_guaranteed(&self.options) && goal.aim == 1.0 && !self.may_fall_back();
        let mut target =
            RunTarget { norm, max: TARGET_FRACTION * goal.update_limit, is_guaranteed };
        let r = match self.attempt.rounds {
            0 if goal.is_near_floor => Some(self.system.accurate_residual()),
            0 if measured.norm <= norm && measured.r_max <= target.max => return Err(Ok(())),
            0 => None,
            // The estimate on which the last run has stopped was too small.
            _ if measured.rounding < 0.1 * measured.norm
                && (measured.norm > goal.threshold(&measured)
                    || measured.excess > goal.update_limit) =>
            {
                target.norm = norm.min(0.3 * measured.norm);
                None
            }
            _ => Some(self.masked_residual(&mut target)),
        };
        if self.choice.candidate.is_relaxation() {
            self.system.merged();
        }
        let start_norm = r.as_deref().map_or(measured.norm, kernel::norm2);
        let r = r.as_deref().unwrap_or(self.system.r());
        let has_halved =
            start_norm < 0.5 * std::mem::replace(&mut self.attempt.start_norm, start_norm);
        if !has_halved {
            self.attempt.strikes += 1;
            if self.attempt.verdict == Verdict::AtFloor || self.attempt.strikes > 2 {
                return Err(Err(Halt::Failed(self.stagnation(name))));
            }
        }
        let method = self.method.as_mut().expect("the setup comes first");
        if !self.choice.candidate.has_long_setup() && self.costs.staleness.take().is_some() {
            method.refresh_diagonal(self.system.storage().compressed().rows());
        }
        self.run = Some(Run::new((method, name), r, target, self.iterations));
        Ok(())
    }

    /// Returns the residual without the rows that need no work, and lowers `target` to the
    /// strictest limit of the others.
    fn masked_residual(&mut self, target: &mut RunTarget) -> Vec<f64> {
        let (goal, limits) = (self.attempt.goal, self.system.row_limits(&self.attempt.goal));
        let (system, share) = (&self.system, target.norm / (limits.len() as f64).sqrt());
        let mask = |(row, limit): (usize, f64)| {
            let limit =
                limit.max(goal.row_limit(system.storage().b()[row].abs())).min(goal.update_limit);
            let (r, slack) = (system.r()[row], system.storage().residual(row, system.x()).slack);
            // At the floor, the noise is all that is left to work on.
            let floor = if self.attempt.verdict == Verdict::AtFloor { 0.0 } else { slack };
            if r.abs() <= floor.max(MASK_FRACTION * limit.min(share)) {
                return 0.0;
            }
            target.max = target.max.min(MASK_FRACTION * limit);
            r
        };
        limits.into_iter().enumerate().map(mask).collect()
    }

    /// Returns why rounds of `method` make no more progress.
    fn stagnation(&self, method: MethodName) -> StopReason {
        let measured = self.system.last_measurement();
        let (residual_norm, window) =
            (measured.norm, self.iterations - self.attempt.first_iteration);
        match residual_norm <= measured.rounding {
            true => StopReason::PrecisionLimit { residual_norm, rounding_limit: measured.rounding },
            false => {
                StopReason::Stagnated { method, residual_norm, window, expected_fall_percent: 50 }
            }
        }
    }

    /// Ends the run, if there is one, and adds its result to `x`.
    pub(super) fn finish_run(&mut self) {
        if let (Some(run), Some(method)) = (self.run.take(), &mut self.method) {
            self.gain = self.gain.max(run.finish(method, self.system.x_mut()));
            self.activity.has_run_ended |= self.is_live;
            self.x_moves(Origin::Unsolved);
        }
    }
}

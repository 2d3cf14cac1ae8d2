//! [`IterativeEngine`]: an iterative method with its preconditioner, run in rounds.
//!
//! A round measures the residual `r`, solves `A d = r` by one [`Run`], and adds `d` to `x`. Rounds repeat
//! while they halve the residual, so they are iterative refinement that can be suspended at any step.
//!
//! If `x` is solved before it has met the tolerance for `consecutive_iterations`, further rounds confirm
//! it. They end with that count instead of a target.

use super::rounds::{RoundPlan, Rounds, stagnation};
use super::{SLICE_ENTRIES, smoothed};
use crate::accuracy::Measurement;
use crate::driver::attempt::Attempt;
use crate::driver::selection::{Candidate, Selector};
use crate::driver::settings::Settings;
use crate::driver::{Mode, Step};
use crate::iterative::{EntryEdit, Method, Run, RunTarget};
use crate::sparse::iterate::{Halt, Problem};
use crate::sparse::kernel;
use crate::system::{Edits, ResidualVerdict, System};
use crate::types::memory_fault::MemoryFault;
use crate::types::outcome::{Progress, StopReason, Work};
use crate::types::update::EntryIndex;

/// The fraction of a limit that an iteration aims for. The rest is left for later pushes.
const TARGET_FRACTION: f64 = 0.5;

/// A run that halts below this fraction of its first norm has met its rounding floor, which another
/// round lowers.
const FLOOR_FRACTION: f64 = 1e-6;

/// A preconditioner of an earlier matrix is rebuilt once its iterations have cost this many times
/// its setup, which limits the cost of rebuilding to 3%.
const STALENESS_FACTOR: u64 = 32;

/// It is also rebuilt once a version has cost this many times the usual work, and one setup more.
const MAX_SLOWDOWN: u64 = 4;

/// It is rebuilt at once after a change of more than `1 / BULK_DIVISOR` of the entries.
const BULK_DIVISOR: usize = 16;

#[derive(Debug, Clone, Default)]
pub(in crate::driver) struct IterativeEngine {
    /// `None` before its setup.
    method: Option<Box<Method>>,
    setup_work: u64,
    staleness: Staleness,
    /// The mean work per version. `None` until the method has solved one.
    cost: Option<u64>,
    run: Option<Run>,
    rounds: Rounds,
    /// The largest `‖A⁻¹‖` that iterations have revealed, from the 2-norm to the ∞-norm.
    gain: f64,
}

/// How the matrix of the preconditioner relates to `A`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Staleness {
    #[default]
    Current,
    /// `A` has changed, and the iterations since then have taken this work.
    Changed(u64),
    /// The next round needs a new setup.
    Expired,
}

impl IterativeEngine {
    /// Returns the smoothed work of solving one version, once that has been measured.
    pub(crate) fn cost(&self) -> Option<u64> {
        self.cost
    }

    pub(crate) fn has_solved_a_version(&self) -> bool {
        self.cost.is_some()
    }

    pub(crate) fn record_cost(&mut self, work: u64) {
        self.cost = Some(smoothed(self.cost, work));
    }

    pub(crate) fn gain(&self) -> f64 {
        self.gain
    }

    /// Lowers the gain, so that the value for a nearly singular matrix does not outlive it.
    pub(crate) fn limit_gain(&mut self, max_gain: f64) {
        self.gain = self.gain.min(max_gain);
    }

    pub(crate) fn has_method(&self) -> bool {
        self.method.is_some()
    }

    pub(crate) fn is_running(&self) -> bool {
        self.run.is_some()
    }

    /// Returns the residual norm as the running method tracks it.
    pub(crate) fn tracked_norm(&self) -> Option<f64> {
        self.run.as_ref().map(Run::norm)
    }

    /// Returns the work that the current run still needs at its rate so far.
    pub(crate) fn remaining_work(&self) -> f64 {
        match &self.run {
            Some(run) if self.rounds.last.work > 0 && !self.rounds.last.is_confirming => {
                self.rounds.last.work as f64 * (run.progress().recip() - 1.0)
            }
            Some(_) | None => 0.0,
        }
    }

    pub(crate) fn iterations_below_threshold(&self) -> u64 {
        self.rounds.iterations_below_threshold
    }

    /// Returns whether the tolerance has been met for as many iterations as `settings` require.
    pub(crate) fn is_confirmed(&self, settings: &Settings) -> bool {
        self.rounds.is_confirmed(settings)
    }

    /// Returns `false` if the method has broken down in a confirming round before its first iteration.
    pub(crate) fn can_confirm(&self) -> bool {
        !self.rounds.last.is_confirming || self.rounds.last.has_iterated
    }

    /// Returns whether `candidate` must be set up before the next step.
    pub(crate) fn needs_setup(&self, candidate: &Candidate) -> bool {
        let is_stale = match self.staleness {
            Staleness::Current => false,
            Staleness::Changed(work) => work / STALENESS_FACTOR > self.setup_work,
            Staleness::Expired => true,
        };
        !self.has_method() || (is_stale && !self.is_running() && candidate.has_long_setup())
    }

    /// Discards the setup, and tracks the changes of `A` for the next one from now on.
    pub(crate) fn discard_setup(&mut self) {
        self.method = None;
        self.staleness = Staleness::Current;
    }

    /// Discards the setup and the measured cost, because another method takes over.
    pub(crate) fn discard_method(&mut self) {
        self.discard_setup();
        self.cost = None;
    }

    pub(crate) fn install(&mut self, method: Box<Method>, work: Work) {
        self.method = Some(method);
        self.setup_work = work.nonzeros;
    }

    /// Takes over the idle method of `owner`, which belongs to the same matrix.
    pub(crate) fn take_method_of(&mut self, owner: &mut Self) {
        self.method = owner.method.take();
        self.setup_work = owner.setup_work;
        self.staleness = owner.staleness;
        self.cost = owner.cost;
    }

    /// Takes back the setup that `borrower` has taken.
    pub(crate) fn take_back_method(&mut self, borrower: &mut Self) {
        self.method = borrower.method.take();
    }

    /// Requires a new preconditioner, and a new copy of `A` if the method has one.
    pub(crate) fn expire_setup(&mut self) {
        self.staleness = Staleness::Expired;
        self.method.take_if(|method| method.as_single().is_some());
    }

    /// Records the edits of entries of a matrix with `nonzeros` entries. `indices` has the position of
    /// each within its row.
    pub(crate) fn record_edits(&mut self, edits: &Edits, indices: &[usize], nonzeros: usize) {
        let is_bulk = edits.entries.len() > nonzeros / BULK_DIVISOR;
        let staleness = if is_bulk { Staleness::Expired } else { Staleness::Changed(0) };
        self.staleness = self.staleness.max(staleness);
        let edits = edits.entries.iter().zip(indices).map(|(edit, &index)| {
            let EntryIndex { row, col } = edit.position;
            EntryEdit { row, col, index, old: edit.current, value: edit.value }
        });
        if let Some(copy) = self.method.as_mut().and_then(|method| method.as_single())
            && !copy.apply(edits)
        {
            self.method = None;
        }
    }

    /// Forgets the rounds, because another rung or version begins.
    pub(crate) fn begin_rung(&mut self) {
        self.rounds = Rounds::default();
    }

    /// Returns whether the last round has started from `x = 0`, perhaps by discarding another `x`.
    pub(crate) fn is_from_zero(&self) -> bool {
        self.rounds.last.is_from_zero
    }

    /// Returns the work of one iteration.
    pub(crate) fn iteration_work(&self, problem: &Problem) -> Work {
        self.method.as_ref().map_or(Work::default(), |method| method.next_work(problem))
    }

    /// Returns the predicted work of [`improve`](Self::improve).
    pub(crate) fn step_work(&self, problem: &Problem, settings: &Settings) -> Work {
        let work = self.iteration_work(problem);
        let slice = if settings.is_live { self.cost.unwrap_or(0).min(SLICE_ENTRIES) } else { 0 };
        Work { nonzeros: work.nonzeros.max(slice), ..work }
    }

    /// Runs the method for one iteration or, in a live solve, for one slice. It must be set up.
    pub(crate) fn improve(
        &mut self,
        system: &mut System,
        attempt: &mut Attempt,
        settings: &Settings,
        selector: &Selector,
    ) -> Step {
        let mut work = Work::default();
        if !self.is_running() {
            work += Work::from_entries(system.measure_cost().min(system.size().pass() as u64));
            attempt.end = self.start_round(system, attempt, settings, selector);
        }

        let mut progress = None;
        if let (Some(run), Some(method)) = (&mut self.run, &mut self.method) {
            let corrections = system.storage().corrections();
            let wants_gain = !system.has_proof();
            let wants_more = |work: Work| settings.is_live && work.nonzeros < SLICE_ENTRIES;
            while run.end.is_none() && (progress.is_none() || wants_more(work)) {
                let left = attempt.iterations.left(settings.options.max_iterations);
                if left == 0 {
                    run.end = Some(Err(settings.iteration_limit()));
                    break;
                }

                let problem =
                    settings.problem(system.storage().compressed(), attempt.iterations.total());
                let problem = Problem { corrections: &corrections, ..problem };
                progress = run.step(method, problem, left - 1, wants_gain);
                if let Some(progress) = progress {
                    attempt.iterations.add(1);
                    work += progress.work;
                    self.rounds.record_iteration(progress.residual_norm);
                }
                if self.rounds.last.is_confirming && self.rounds.is_confirmed(settings) {
                    run.end = Some(Ok(()));
                }
            }
        }

        attempt.work += work.nonzeros;
        attempt.iterative_work += work.nonzeros;
        self.rounds.last.work += work.nonzeros;
        if self.is_running() {
            attempt.end = self.check_end_of_run(work, attempt.work);
        }

        progress.map_or(Step::Continued(work), |progress| {
            // The residual of a correction is that of `x` only if `x` was zero.
            let is_true_residual = progress.is_true_residual && self.rounds.last.is_from_zero;
            Step::Iterated(Progress { work, is_true_residual, ..progress })
        })
    }

    /// Returns how the run has ended, if it has, after a step of this `work`. The rung has `spent` so much.
    /// A slow run with a stale preconditioner is ended here, and the preconditioner expires.
    fn check_end_of_run(&mut self, work: Work, spent: u64) -> Option<Result<(), Halt>> {
        let run = self.run.as_ref()?;
        if let Staleness::Changed(since) = &mut self.staleness {
            *since = since.saturating_add(work.nonzeros);
        }
        let is_slow = spent > MAX_SLOWDOWN * self.cost.unwrap_or(0) + self.setup_work;
        let is_at_floor =
            self.rounds.start_norm.is_some_and(|norm| run.norm() <= FLOOR_FRACTION * norm);
        match &run.end {
            None if is_slow && self.staleness != Staleness::Current => {
                self.staleness = Staleness::Expired;
                self.rounds.start_norm = None;
                Some(Ok(()))
            }
            Some(Err(Halt::TooExpensive(_) | Halt::Failed(StopReason::IterationLimit { .. }))) => {
                run.end.clone()
            }
            Some(Err(Halt::Failed(_))) if is_at_floor => Some(Ok(())),
            end => end.clone(),
        }
    }

    /// Starts a run on the measured residual, while none is running. Returns the end of the round if
    /// there is nothing to run.
    fn start_round(
        &mut self,
        system: &mut System,
        attempt: &Attempt,
        settings: &Settings,
        selector: &Selector,
    ) -> Option<Result<(), Halt>> {
        let candidate = selector.iterative().expect("the rung has a method");
        let goal = attempt.requirements.goal;
        if attempt.requirements.is_routine(system.order()) && candidate.is_single {
            system.build_slices();
        }

        let measured = self.rounds.begin(system, &goal);
        let usual_target = self.usual_target(&measured, attempt, settings, selector);
        let Some(RoundPlan { target, residual }) =
            self.rounds.plan(system, &goal, &measured, usual_target)
        else {
            return Some(Ok(()));
        };
        if candidate.is_relaxation() {
            system.merged();
        }

        let start_norm = residual.as_deref().map_or(measured.norm, kernel::norm2);
        if !self.rounds.last.is_confirming && self.rounds.check_stagnation(start_norm) {
            let reason = stagnation(system, candidate.method, attempt.iterations.of_version());
            return Some(Err(Halt::Failed(reason)));
        }

        let method = self.method.as_mut().expect("the setup comes first");
        if !candidate.has_long_setup() && self.staleness != Staleness::Current {
            method.refresh_diagonal(system.storage().compressed().rows());
            self.staleness = Staleness::Current;
        }

        let r = residual.as_deref().unwrap_or(system.r());
        // Without a proof, the estimate of the error needs the checkpoint of a whole run.
        if settings.is_live && system.has_proof() {
            self.run = Run::of_one_cycle(method, r, start_norm, target);
        }
        if self.run.is_none() {
            let iterations = attempt.iterations.total();
            self.run = Some(Run::new(method, candidate.method, r, start_norm, target, iterations));
        }
        None
    }

    /// Returns the target of a run that follows from the goal, before [`Rounds::plan`] adapts it.
    fn usual_target(
        &self,
        measured: &Measurement,
        attempt: &Attempt,
        settings: &Settings,
        selector: &Selector,
    ) -> RunTarget {
        let goal = attempt.requirements.goal;
        let is_only_version = settings.mode != Mode::Live && attempt.requirements.is_first;
        let fraction =
            if is_only_version && self.rounds.is_first() { 1.0 } else { TARGET_FRACTION };
        let has_alternative = attempt.may_factorize(settings);
        RunTarget {
            norm: goal.aim * goal.threshold(measured) * fraction,
            max: TARGET_FRACTION * goal.update_limit,
            is_guaranteed: selector.is_guaranteed(&settings.options)
                && goal.aim == 1.0
                && !has_alternative,
        }
    }

    /// Returns the largest unexplained gap between the tracked and the true residual since the last call.
    pub(crate) fn take_residual_gap(&mut self) -> f64 {
        self.run.as_mut().map_or(0.0, Run::take_gap)
    }

    /// Ends the run and adds its result to `x`. Returns whether there was one.
    pub(crate) fn finish_run(&mut self, system: &mut System) -> bool {
        let (Some(run), Some(method)) = (self.run.take(), &mut self.method) else { return false };
        self.gain = self.gain.max(run.finish(method, system.x_mut()));
        true
    }

    /// Records the measured result of a round, which overrules the norm that the method has tracked.
    pub(crate) fn finish_round(&mut self, verdict: ResidualVerdict, is_below_threshold: bool) {
        self.rounds.finish(verdict, is_below_threshold);
    }

    /// Returns `x` with the correction of the current run, which may not be finite.
    pub(crate) fn preview(&mut self, x: &[f64]) -> Option<Vec<f64>> {
        Some(self.run.as_ref()?.preview(self.method.as_mut()?, x))
    }

    /// Returns the work of [`preview`](Self::preview), beyond a pass over the vectors.
    pub(crate) fn preview_work(&self, problem: &Problem) -> Work {
        let method = self.method.as_ref().filter(|_| self.is_running());
        method.map_or(Work::default(), |method| method.form_solution_work(problem))
    }

    /// Corrupts the correction of the current run, for fault injection.
    pub(crate) fn inject_fault(&mut self, fault: MemoryFault) {
        if let Some(run) = &mut self.run {
            run.inject_fault(fault.row, fault.delta);
        }
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        self.method.as_ref().map_or(0, |method| method.memory_bytes())
            + self.run.as_ref().map_or(0, Run::memory_bytes)
    }
}

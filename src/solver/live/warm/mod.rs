//! The iteration strategy: warm-starts the method that the cold solve ended with, reusing its
//! preconditioner or factor.
//!
//! This module predicts the method's cost and drives its runs, each of which improves the current
//! `x`. `completion` handles the end of a run, `rebuild` background setups, and `selection` the
//! choice of method.

mod completion;
pub(crate) mod matrix_class;
mod rebuild;
pub(crate) mod run;
mod selection;
pub(crate) mod staleness;
pub(crate) mod start_snapshot;

use crate::analysis::Analysis;
use crate::cold::{Handover, Selection};
use crate::live::report::{SetupKind, StrategyError, WorkEnd, WorkReport};
use crate::live::system::{EntryChange, LiveSystem};
use crate::live::warm::matrix_class::{ClassTracker, MatrixClass};
use crate::live::warm::run::{IterationRun, RunOutcome};
use crate::live::warm::staleness::Staleness;
use crate::method::Method;
use crate::method::choice::MethodChoice;
use crate::method::snapshot::Snapshot;
use crate::preconditioner::DirtyDiagonal;
use crate::sparse::iterate::{MethodStep, Problem};
use crate::types::cancel::CancelToken;
use crate::types::options::{MethodName, Options};
use crate::types::outcome::{StopReason, Work};

pub(crate) use selection::{AnalysisResult, AnalysisTask};

/// The residual norms that a warm-started solve must reach and should aim for, with the current
/// system version and any pending background setup.
#[derive(Debug, Clone, Copy)]
pub(crate) struct WarmGoal {
    /// The residual norm that settles the system: at most `tolerance · ‖b‖₂`.
    pub threshold: f64,
    /// The norm to aim for. It is below the threshold, so that few rows stay active and small
    /// updates need no work.
    pub target: f64,
    /// The current version of the system.
    pub version: u64,
    /// The kind of setup that is running in the background, if any.
    pub pending: Option<SetupKind>,
}

/// The current method of a live system, with its setup and the fallback candidates.
#[derive(Debug)]
pub(crate) struct WarmMethod {
    choice: MethodChoice,
    /// The symmetry and diagonal signs that `A` had when the candidate methods were chosen. If they
    /// change, `A` is reanalyzed.
    class: MatrixClass,
    /// Entries of `A` changed since the last analysis.
    changed_since_analysis: u64,
    /// Whether the next analysis must run in the foreground, because the last background one was
    /// lost or finished too late.
    analyze_in_foreground: bool,
    method: Method,
    /// A partly built replacement for `method`. Its remaining stages use the same snapshot, because
    /// an ordering is specific to one sparsity pattern.
    partial_setup: Option<(Box<Method>, Box<Snapshot>)>,
    /// Incremented at each method switch, to detect setups that belong to an earlier method.
    generation: u64,
    staleness: Staleness,
    /// The diagonal entries to refresh, for a method whose setup is only a diagonal.
    diagonals: DirtyDiagonal,
    run: Option<IterationRun>,
    /// Total iterations of all methods, including the cold solve.
    iteration: u64,
    /// Iterations since the system was last updated or settled.
    recent_iterations: u64,
    /// The error that makes warm-started iteration unavailable until the next update, such as the
    /// failure of its last candidate method.
    stop: Option<StrategyError>,
    cancel: CancelToken,
}

/// What a live solver takes over from a solve from scratch besides the method: `A` and `b`, the
/// matrix analysis, and `x`.
pub(crate) struct SystemParts {
    pub system: crate::sparse::system::LinearSystem,
    pub analysis: Analysis,
    pub x: Vec<f64>,
}

impl WarmMethod {
    pub fn from_handover(handover: Handover) -> (Self, SystemParts) {
        let Handover {
            system,
            analysis,
            choice,
            method,
            is_awaiting_setup: _,
            generation,
            x,
            iteration,
            cancel,
        } = handover;
        let iteration = Self {
            class: ClassTracker::new(&analysis).class(),
            analyze_in_foreground: false,
            changed_since_analysis: 0,
            staleness: Staleness::after_solve(
                &choice.candidate,
                iteration,
                choice.options.tolerance,
            ),
            diagonals: DirtyDiagonal::empty(),
            partial_setup: None,
            generation,
            run: None,
            recent_iterations: 0,
            stop: None,
            choice,
            method,
            iteration,
            cancel,
        };
        (iteration, SystemParts { system, analysis, x })
    }

    pub fn options(&self) -> &Options {
        &self.choice.options
    }

    pub fn is_direct(&self) -> bool {
        self.choice.is_direct()
    }

    /// Frees the factor of `direct`. Called when the factor update strategy has its own.
    pub fn release_factor(&mut self) {
        if self.is_direct() {
            self.partial_setup = None;
            self.method = self.choice.new_method();
        }
    }

    /// Frees the method's vectors if its setup is only one pass over the rows. They are rebuilt on
    /// the next run.
    pub fn release_vectors(&mut self) {
        if !self.choice.candidate.has_long_setup() {
            self.method = self.choice.new_method();
        }
    }

    /// Permanently frees the method's preconditioner or factor, and any iterative solve in
    /// progress.
    pub fn release_workspace(&mut self) {
        self.abandon();
        self.partial_setup = None;
        self.method = self.choice.new_method();
    }

    pub fn selection(&self) -> &Selection {
        &self.choice.selection
    }

    pub fn iteration(&self) -> u64 {
        self.iteration
    }

    /// Makes warm-started iteration unavailable until the next update, with `stop` as the reason.
    pub fn stop_with(&mut self, stop: StrategyError) {
        self.stop = Some(stop);
    }

    /// Returns the error that has made warm-started iteration unavailable until the next update, if
    /// any.
    pub fn stop(&self) -> Option<&StrategyError> {
        self.stop.as_ref()
    }

    pub fn limit_memory(&mut self, max_bytes: u64) {
        self.choice.limit_memory(max_bytes);
    }

    pub fn set_cancel_token(&mut self, cancel: CancelToken) {
        self.cancel = cancel;
    }

    /// Records that `A` or `b` has changed, so a method that failed may be tried again.
    pub fn system_changed(&mut self) {
        self.stop = None;
        self.recent_iterations = 0;
        if let Some(run) = &mut self.run {
            run.mark_changed();
        }
    }

    pub fn entry_changed(&mut self, change: &EntryChange) {
        self.changed_since_analysis += 1;
        self.staleness.entries_changed(1);
        if change.row == change.col && !self.choice.candidate.has_long_setup() {
            self.diagonals.mark(change.row);
        }
        self.run.iter_mut().for_each(|run| run.entry_changed(change));
        self.method.mark_stale();
        if change.is_new && !self.method.is_ready() {
            // A partial setup's ordering is for the old sparsity pattern.
            self.method = self.choice.new_method();
        }
    }

    /// Records that `count` stored entries of `A` were overwritten. No run may be in progress.
    pub fn values_replaced(&mut self, count: u64, order: usize) {
        self.changed_since_analysis += count;
        self.staleness.entries_changed(count);
        if !self.choice.candidate.has_long_setup() {
            (0..order).for_each(|row| self.diagonals.mark(row));
        }
        self.method.mark_stale();
    }

    /// Records that most values of `A` have changed, so that a factor is rebuilt before its next use.
    pub fn expire_factor(&mut self) {
        self.staleness.expire_factor();
    }

    pub fn is_running(&self) -> bool {
        self.run.is_some()
    }

    /// Returns whether no update has arrived since the current run began, or no run is in progress.
    pub fn has_run_without_changes(&self) -> bool {
        !self.run.as_ref().is_some_and(IterationRun::has_changed)
    }

    /// Returns the residual norm that the current run has reached, or infinity without a run.
    pub fn run_norm(&self) -> f64 {
        self.run.as_ref().map_or(f64::INFINITY, IterationRun::norm)
    }

    /// Drops the iterative solve in progress, if any, without adopting its `x`.
    pub fn abandon(&mut self) {
        if self.run.take().is_some() {
            self.method.restart();
        }
    }

    /// Predicts the work to settle the system from the residual norm `norm`, and separately the
    /// work of any setup that is due. Returns `None` while a required setup runs in the background.
    pub fn predicted_work(
        &self,
        system: &LiveSystem,
        class: MatrixClass,
        norm: f64,
        goal: WarmGoal,
    ) -> Option<(Work, Work)> {
        if self.waits_for_analysis(class, goal) {
            return None;
        }
        let analysis = match self.needs_analysis(class, goal) {
            true => Self::analysis_work(system),
            false => Work::default(),
        };
        let problem =
            problem(system, system.rhs(), goal.target, (&self.choice.options, &self.cancel), 0);
        let norm = self.run.as_ref().map_or(norm, |run| run.norm().min(norm));
        let step = self.method.next_work(&problem);
        let product = problem.product_work();
        let vectors = problem.vector_work(4);
        if !self.is_setup_due(&problem, goal) {
            let iterations = self.staleness.iterations(norm / goal.target);
            let work = scale_work(step, iterations) + product + vectors;
            return self.method.is_ready().then_some((work, analysis));
        }
        let iterations = self.staleness.fresh_iterations(norm / goal.target);
        let work = match self.method.is_ready() {
            true => scale_work(step, iterations),
            // The cost of an iteration is unknown before the first setup.
            false => match self.staleness.step() {
                Work { nonzeros: 0, .. } => scale_work(product, 4 * iterations),
                step => scale_work(step, iterations),
            },
        };
        let work = work + product + vectors;
        let setup = self.setup_work(&problem);
        Some(match self.choice.candidate.has_long_setup() {
            true => (work, setup + analysis),
            // A short setup counts as part of the run.
            false => (work + setup, analysis),
        })
    }

    /// Returns whether a setup should run before the method continues. A stale setup stays in use
    /// while any background setup is pending.
    fn is_setup_due(&self, problem: &Problem, goal: WarmGoal) -> bool {
        let is_long = self.choice.candidate.has_long_setup();
        match goal.pending {
            Some(SetupKind::Method) => false,
            _ if !self.method.is_ready() => true,
            Some(_) if is_long => false,
            Some(_) | None => {
                self.partial_setup.is_some() || is_long && self.should_rebuild(problem, goal)
            }
        }
    }

    /// Copies the changed diagonal entries of `A` into a method that stores only the diagonal, such
    /// as Jacobi. O(changed entries).
    fn refresh_diagonal(&mut self, system: &LiveSystem, work: &mut Work) {
        let changed = std::mem::replace(&mut self.diagonals, DirtyDiagonal::empty());
        if changed.is_empty() || self.choice.candidate.has_long_setup() {
            return;
        }
        self.method.refresh_diagonal(system.matrix().stored_rows(), &changed);
        self.staleness.on_rebuild();
        work.nonzeros += changed.count(system.order()) as u64;
    }

    /// Returns whether a rebuild is cheaper than continuing with the stale setup, given the work
    /// wasted so far and the waste predicted for the current run.
    fn should_rebuild(&self, problem: &Problem, goal: WarmGoal) -> bool {
        let predicted = self.run.as_ref().map_or(0, |run| {
            let (iterations, log_reduction) = run.progress();
            self.staleness.predicted_waste(
                &self.choice.candidate,
                iterations,
                log_reduction,
                run.norm() / goal.target,
            )
        });
        self.staleness.should_rebuild(self.rebuild_work(problem), predicted)
    }

    /// Returns the predicted work of finishing or rebuilding the method's preconditioner or
    /// factorization.
    fn setup_work(&self, problem: &Problem) -> Work {
        match &self.partial_setup {
            Some((method, _)) => method.next_work(problem),
            None if self.method.is_ready() => self.rebuild_work(problem),
            None => self.method.next_work(problem) + self.staleness.setup(),
        }
    }

    /// Returns the predicted work of recomputing the method's preconditioner or factorization for
    /// the current `A`.
    fn rebuild_work(&self, problem: &Problem) -> Work {
        match &self.method {
            Method::Direct(direct) => direct.refactorization_work(problem),
            Method::Jacobi(_)
            | Method::GaussSeidel(_)
            | Method::Cg(_)
            | Method::Bicgstab(_)
            | Method::Gmres(_) => self.choice.new_method().next_work(problem),
        }
    }

    /// Returns the work of the method's next step, normally one iteration.
    pub fn step_work(&self, system: &LiveSystem) -> Work {
        let limits = (&self.choice.options, &self.cancel);
        let problem = problem(system, system.rhs(), 1.0, limits, 0);
        let next = self.method.next_work(&problem);
        match self.method.is_ready() || self.choice.candidate.has_long_setup() {
            true => next,
            // A short setup counts as part of the run.
            false => next + problem.product_work(),
        }
    }

    /// Returns the additional memory that the next stage of building the method's preconditioner or
    /// factorization needs, in bytes.
    pub fn next_step_bytes(&self, system: &LiveSystem) -> u64 {
        let limits = (&self.choice.options, &self.cancel);
        let problem = problem(system, system.rhs(), 1.0, limits, 0);
        let partial_setup = self.partial_setup.as_ref().map(|(method, _)| method);
        partial_setup.map_or(&self.method, |method| method).next_step_bytes(&problem)
    }

    pub fn memory_bytes(&self) -> u64 {
        let run = self.run.as_ref().map_or(0, IterationRun::memory_bytes);
        let partial_setup = self
            .partial_setup
            .as_ref()
            .map_or(0, |(method, snapshot)| method.memory_bytes() + snapshot.memory_bytes());
        self.method.memory_bytes() + partial_setup + run
    }

    /// Iterates until the system is settled, a run ends with updates still unresolved, a setup is
    /// due or has run, no method is left, or `max_entries` entries have been touched. `x` in
    /// `system` changes only when a run ends with a better one.
    pub fn work(
        &mut self,
        system: &mut LiveSystem,
        class_tracker: &mut ClassTracker,
        goal: WarmGoal,
        max_entries: u64,
    ) -> (WorkReport, Option<RunOutcome>) {
        let mut work = Work::default();
        let mut last_outcome = None;
        if self.choice.candidate.method == MethodName::GaussSeidel {
            // Gauss-Seidel sweeps use the current rows, not those from the start of the run.
            self.refresh_diagonal(system, &mut work);
        }
        if self.should_interrupt_for_setup(system, goal) {
            let outcome = self.end_run(system, goal, &mut work);
            last_outcome = Some(outcome);
            if self.partial_setup.is_some() {
                let (result, _) = self.continue_setup(system, goal);
                return (WorkReport { work: result.work + work, ..result }, last_outcome);
            }
            self.rebuild();
        }
        let end = loop {
            if let Some(stop) = &self.stop {
                break WorkEnd::Failed(stop.clone());
            }
            let has_begun = work.nonzeros > 0;
            // A setup may be long, so let the planner decide on it.
            if has_begun && (work.nonzeros >= max_entries || !self.method.is_ready()) {
                break WorkEnd::Paused;
            }
            if self.run.is_none()
                && let Some(end) = self.begin_run(system, class_tracker, goal, &mut work)
            {
                break end;
            }
            if let Some(end) = self.step(system, goal, &mut work, &mut last_outcome) {
                break end;
            }
        };
        (WorkReport { work, end }, last_outcome)
    }

    /// Returns whether the iterative solve in progress should end so that its stale preconditioner
    /// or factor can be rebuilt.
    fn should_interrupt_for_setup(&self, system: &LiveSystem, goal: WarmGoal) -> bool {
        let limits = (&self.choice.options, &self.cancel);
        let problem = problem(system, system.rhs(), goal.target, limits, self.iteration);
        self.run.is_some() && self.method.is_ready() && self.is_setup_due(&problem, goal)
    }

    /// Starts a run, after merging the overlay. If an analysis or a setup stage is needed first,
    /// runs that instead and returns its result.
    fn begin_run(
        &mut self,
        system: &mut LiveSystem,
        class_tracker: &mut ClassTracker,
        goal: WarmGoal,
        work: &mut Work,
    ) -> Option<WorkEnd> {
        if system.matrix().overlay_len() > 0 {
            system.merge();
            work.nonzeros += 4 * system.matrix().nonzeros() as u64;
        }
        let class = class_tracker.class();
        if self.needs_analysis(class, goal) || self.waits_for_analysis(class, goal) {
            return Some(self.reanalyze(system, class_tracker, work));
        }
        let limits = (&self.choice.options, &self.cancel);
        let problem = problem(system, system.rhs(), goal.target, limits, self.iteration);
        let is_setup_due = self.method.is_ready() && self.is_setup_due(&problem, goal);
        if self.partial_setup.is_some() {
            let (result, _) = self.continue_setup(system, goal);
            *work += result.work;
            return Some(result.end);
        }
        if is_setup_due {
            self.rebuild();
        }
        self.refresh_diagonal(system, work);
        self.method.restart();
        let stall_window = self.method.stall_window(system.order());
        self.run =
            Some(IterationRun::begin(system, goal, self.choice.candidate.method, stall_window));
        work.nonzeros += 2 * system.order() as u64;
        None
    }

    /// Discards the method's preconditioner or factor, so that the next step rebuilds it in the
    /// foreground.
    fn rebuild(&mut self) {
        self.partial_setup = None;
        self.method = self.fresh_method();
        self.staleness.on_rebuild();
    }

    /// Returns an instance of the method that is not set up, reusing the ordering if possible.
    fn fresh_method(&self) -> Method {
        self.method.reuse_ordering().unwrap_or_else(|| self.choice.new_method())
    }

    /// Abandons the iterative solve in progress, discards the method's preconditioner or factor,
    /// and clears any failure.
    pub fn reset(&mut self) {
        self.abandon();
        self.rebuild();
        self.stop = None;
        self.recent_iterations = 0;
    }

    /// Advances the warm-started method by one setup stage or one iteration, or ends its run if it
    /// has converged or failed. Returns `None` if work should continue.
    fn step(
        &mut self,
        system: &mut LiveSystem,
        goal: WarmGoal,
        work: &mut Work,
        last_outcome: &mut Option<RunOutcome>,
    ) -> Option<WorkEnd> {
        let run = self.run.as_mut().expect("a run is in progress");
        let target = run.target(goal);
        // A factorization refines to the last digit, so that its result is backward stable.
        let is_refining = matches!(&self.method, Method::Direct(direct) if !direct.has_refined());
        if run.norm() <= target && !is_refining {
            return self.complete_run(system, goal, work, last_outcome);
        }
        if self.recent_iterations >= self.choice.options.max_iterations {
            let max_iterations = self.choice.options.max_iterations;
            let residual_norm = run.norm();
            let reason = StopReason::IterationLimit { max_iterations, residual_norm };
            return self.fail_run(system, goal, work, last_outcome, reason);
        }
        let limits = (&self.choice.options, &self.cancel);
        let (start, run_state) = run.parts(system);
        let problem = problem(system, start.rhs(), target, limits, self.iteration);
        let problem = Problem { corrections: start.corrections(), ..problem };
        let was_ready = self.method.is_ready();
        // Diagnosing a singular matrix is left to a solve from scratch.
        self.method.assume_nonsingular();
        match self.method.step(&problem, &mut run_state.iterate) {
            MethodStep::Prepared(preparation) => {
                *work += preparation.work;
                if !self.choice.candidate.has_long_setup() {
                    return None;
                }
                if was_ready && self.staleness.is_stale() {
                    // An outdated factor failed, which does not mean that a new one would.
                    self.rebuild();
                } else {
                    self.staleness.record_setup(preparation.work);
                }
                Some(WorkEnd::Prepared(preparation))
            }
            MethodStep::Iterated(step) => {
                *work += step;
                self.iteration += 1;
                self.recent_iterations += 1;
                self.staleness.record_iteration(step);
                let remaining =
                    self.choice.options.max_iterations.saturating_sub(self.recent_iterations);
                let measured = run_state.after_iteration(&problem, &mut self.method, remaining);
                match measured {
                    Ok(product) => {
                        *work += product;
                        None
                    }
                    Err(reason) => self.fail_run(system, goal, work, last_outcome, reason),
                }
            }
            MethodStep::Failed(reason) => self.fail_run(system, goal, work, last_outcome, reason),
            MethodStep::TooExpensive(reason) => {
                self.run = None;
                self.switch_to_cheaper(reason);
                None
            }
        }
    }
}

/// Builds the [`Problem`] that a method solves. Overlay entries are omitted.
fn problem<'a>(
    system: &'a LiveSystem,
    rhs: &'a [f64],
    threshold: f64,
    (options, cancel): (&Options, &'a CancelToken),
    iteration: u64,
) -> Problem<'a> {
    let max_memory_bytes = options.max_memory_bytes;
    let rows = system.matrix().stored_rows();
    Problem { threshold, iteration, max_memory_bytes, ..Problem::new(rows, rhs, cancel) }
}

fn scale_work(work: Work, count: u64) -> Work {
    Work { nonzeros: work.nonzeros.saturating_mul(count), flops: work.flops.saturating_mul(count) }
}

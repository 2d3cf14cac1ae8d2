//! The [`SolverExt`] trait: methods of [`Solver`] for callers that schedule, report and verify its
//! work.

use std::time::Duration;

use crate::advanced::change_tracker::{ChangeTracker, ChangedEntries};
use crate::analysis::Analysis;
use crate::cold::Selection;
use crate::entries::{Deadline, EntryOptions};
use crate::error::Error;
use crate::live::report::{Settlement, StrategyError};
use crate::live::solve::{NextStep, StepReport, UpdateStats, WorkStats};
use crate::live::state::{LiveEntrySolver, SetupResult, TrackedBounds};
use crate::phase::{Mode, Phase};
use crate::solver::Solver;
use crate::sparse::kernel;
use crate::sparse::system::{CsrMatrix, LinearSystem};
use crate::types::accuracy::Accuracy;
use crate::types::correction::{AvailableCorrections, Correction, CorrectionReport};
use crate::types::memory_fault::MemoryFault;
use crate::types::options::Options;
use crate::types::outcome::{Outcome, StopReason, Work};
use crate::types::probe::RowProbe;
use crate::types::timer::Timer;

/// Evaluates the same expression on the cold solve or on the live state, depending on the current
/// phase.
macro_rules! either {
    (mut $solver:ident, $phase:ident => $value:expr) => {
        match $solver.phases.get_mut() {
            Phase::Cold($phase) => $value,
            Phase::Live(live) => {
                let $phase = live.state_mut();
                $value
            }
        }
    };
    ($solver:ident, $phase:ident => $value:expr) => {
        match $solver.phases.get() {
            Phase::Cold($phase) => $value,
            Phase::Live(live) => {
                let $phase = live.state();
                $value
            }
        }
    };
}

/// Fine-grained control of a [`Solver`].
///
/// A solver begins with a *cold solve* (a solve from scratch) and becomes *live* with its first
/// update or with [`go_live`](Self::go_live). [`Solver::step`] is a loop over [`next`](Self::next),
/// [`advance`](Self::advance) and [`install_setup`](Self::install_setup). A server runs that loop
/// itself, to report progress and to run *setups* (building a factorization or preconditioner) on
/// other threads.
pub trait SolverExt: Sized {
    /// Creates a solver for a system that the caller has already analyzed.
    ///
    /// # Errors
    /// Same as [`Solver::with_initial_guess`].
    fn with_analysis(
        system: LinearSystem,
        analysis: Analysis,
        initial_guess: Option<Vec<f64>>,
        options: Options,
        mode: Mode,
    ) -> Result<Self, Error>;

    /// Creates a live solver for `system`, of any size and pattern, that continues this one: it has
    /// the next version, goes on counting iterations, and starts from this `x`, truncated or padded
    /// with zeros. This solver is unchanged. Analyzes the system, in O(nnz).
    ///
    /// # Errors
    /// Same as [`Solver::new`].
    fn successor(&mut self, system: LinearSystem, options: Options) -> Result<Self, Error>;

    /// Returns whether the solver was created for a single solve, for a system that will be
    /// updated, or to resume from a stored `x`.
    fn mode(&self) -> Mode;

    /// Numbers the versions of the system from `version` instead of 0. Call it before the first
    /// step or update.
    fn set_initial_version(&mut self, version: u64);

    /// Lowers the memory limit for factorizations to `max_bytes`. Call it before the first step.
    fn limit_memory(&mut self, max_bytes: u64);

    /// Returns the initial guess if the solver discarded it and started from zero instead. Later
    /// calls return `None`.
    fn take_replaced_guess(&mut self) -> Option<Vec<f64>>;

    /// Returns `A` and `b`. Before the solver is live, they are not copied.
    fn into_parts(self) -> (CsrMatrix, Vec<f64>);

    /// Returns the predicted cost of the solver's next step and whether it is a setup, or `None` if
    /// there is nothing to do until the next update or the next
    /// [`install_setup`](Self::install_setup).
    fn next(&self) -> Option<NextStep>;

    /// Recomputes the prediction that [`next`](Self::next) returns. Call it after a batch of
    /// updates or after measuring the residual. Does nothing before the solver is live.
    fn replan(&mut self);

    /// Performs one unit of solver work, such as a setup, an iteration or a slice of relaxation,
    /// and reports it to `timer`. The caller must check the cancel token between calls.
    fn advance(&mut self, timer: &mut dyn Timer) -> StepReport;

    /// Hands the solver the result of a background setup, such as a factorization, that the caller
    /// ran for [`StepReport::Detached`]. If the job was lost, pass `Err` with the reason. `elapsed`
    /// is how long the job ran.
    ///
    /// # Panics
    /// May panic if `setup` is not the result of the outstanding job.
    fn install_setup(
        &mut self,
        setup: Result<SetupResult, &str>,
        elapsed: Duration,
        timer: &mut dyn Timer,
    ) -> StepReport;

    /// Returns whether a cold solve is about to hand a setup to the caller as a background job
    /// ([`StepReport::Detached`]), or is waiting for the result of one.
    fn is_detaching(&self) -> bool;

    /// Converts the cold solve, finished or not, into a live solve, which accepts updates. The
    /// first call takes O(nnz).
    ///
    /// # Errors
    /// Fails only in [`Mode::Once`], for a system that had to be scaled or has too many nonzeros
    /// for a live solve.
    fn go_live(&mut self) -> Result<(), Error>;

    /// Returns whether the solver has left its initial solve from scratch for the live phase, in
    /// which it keeps `x` solved as updates arrive.
    fn is_live(&self) -> bool;

    /// Returns whether the caller should hold back a batch of `edits` pending edits while the
    /// current version is being solved. Otherwise a steady stream of updates could prevent every
    /// solve from finishing. Only large batches are deferred, and only for a limited time.
    fn should_defer(&self, edits: usize) -> bool;

    /// Frees the memory that is needed only for further solving. The solver can still be read, but
    /// must not be stepped.
    fn release_workspace(&mut self);

    /// Returns the error if the solver has given up on the current system. After a cold solve, this
    /// may spend up to about 10 ms trying other methods to produce a hint.
    fn error(&self) -> Option<Error>;

    /// Converts the failure in a [`StepReport::Stuck`] into an [`Error`] with a hint.
    fn error_for(&self, stop: &StrategyError) -> Error;

    /// Returns the error bound and accuracy warnings for `x`, or `None` while the initial solve
    /// from scratch is running.
    fn accuracy(&mut self) -> Option<Accuracy>;

    /// Returns the latest version of the system that `x` is known to solve. Always `None` before
    /// the solver is live.
    fn settlement(&self) -> Option<Settlement>;

    /// Returns whether, since the last call, a live solver has finished running an iterative method
    /// and replaced `x` with the result.
    fn take_run_ended(&mut self) -> bool;

    /// Returns how many updates were applied since the last call, and how many entries of `A` and
    /// `b` they edited.
    fn take_update_stats(&mut self) -> UpdateStats;

    /// Returns the time spent, the matrix entries touched and the last strategy used by a live
    /// solver to solve updates since the last call.
    fn take_work_stats(&mut self) -> WorkStats;

    /// Returns the entries of `x` that changed since `tracker` last saw it: the largest changes
    /// during a cold solve, and all of them in a live solve. Use only one tracker per solver.
    ///
    /// If only local relaxation has run since the last call and the residual was not measured, the
    /// cost follows the number of its steps. Otherwise it is O(n).
    fn take_changes(&mut self, tracker: &mut ChangeTracker) -> ChangedEntries;

    /// Returns bounds on the residual and the error of a settled live `x`, without measuring the
    /// residual. Returns `None` if no tight bound is proven, or if the last measurement is still
    /// current; use [`Solver::residual_norm`] and [`Solver::error_bound`] then.
    fn tracked_bounds(&mut self) -> Option<TrackedBounds>;

    /// Returns the entries of `x` at `indices`, skipping those that are out of range.
    fn select_x(&mut self, indices: &[u32]) -> Vec<f64>;

    /// Returns the predicted work of calling [`Solver::residual_norm`] and [`Solver::error_bound`].
    fn publish_work(&self) -> Work;

    /// Returns the properties found in `A`, such as symmetry and definiteness, or `None` once the
    /// solver is live (accepting updates).
    fn analysis(&self) -> Option<&Analysis>;

    /// Returns the current method and preconditioner, with the reasons for the choice.
    fn selection(&self) -> &Selection;

    /// Returns the total number of iterations so far, over all methods.
    fn iteration(&self) -> u64;

    /// Returns the number of stored entries of `A`.
    fn nonzeros(&self) -> usize;

    /// Returns `A[row, col]`, which is 0 if it is not stored.
    ///
    /// # Panics
    /// May panic if an index is out of range.
    fn matrix_entry(&self, row: usize, col: usize) -> f64;

    /// Returns `‖b‖₂`.
    fn rhs_norm(&self) -> f64;

    /// Returns the largest residual norm at which the system is considered solved.
    fn residual_threshold(&self) -> f64;

    /// Returns the value of `‖x‖∞` that scales the per-row convergence test. Before the solver is
    /// live, it is exact and takes O(n); afterward it is a lower bound and takes O(1).
    fn x_max(&mut self) -> f64;

    /// Returns the solver's memory usage in bytes.
    fn memory_bytes(&self) -> u64;

    /// Returns the additional memory, in bytes, that the next unit of work is predicted to need.
    fn next_step_bytes(&self) -> u64;

    /// Returns a solver that computes single entries of `x` to the accuracy that `options`
    /// requests, starting from the current `x`. Makes this solver live.
    ///
    /// # Errors
    /// Same as [`go_live`](Self::go_live).
    fn entry_solver<'a>(
        &'a mut self,
        options: EntryOptions,
        deadline: Deadline<'a>,
    ) -> Result<LiveEntrySolver<'a>, Error>;

    /// Returns the predicted work of a query for the given number of entries of `x`.
    fn entry_query_work(&self, entries: usize) -> Work;

    /// Returns a function that recomputes the residual of one row from the stored system,
    /// independently of any cached value. The function panics for a row that is out of range.
    fn probe(&mut self) -> Box<dyn Fn(usize) -> RowProbe + '_>;

    /// Returns the largest gap, since the last call, between the incrementally tracked residual and
    /// the residual recomputed from `b − A x`, net of rounding errors. The gap is relative to the
    /// tracked norm in a cold solve, and to the residual threshold in a live solve.
    fn take_gap(&mut self) -> f64;

    /// Returns whether a growing residual norm means that the current method diverges.
    fn growth_means_divergence(&self) -> bool;

    /// Returns which remedies for a stagnating or diverging solve would have an effect now:
    /// damping, preconditioning or switching the method.
    fn available_corrections(&self) -> AvailableCorrections;

    /// Applies a remedy, such as damping or a restart, to a solve that drifts, stagnates or
    /// diverges. Returns `None` if a cold solve has already finished.
    ///
    /// # Errors
    /// Returns [`StopReason::Corrupted`] if the stored system is corrupted and cannot be repaired.
    fn correct(&mut self, correction: Correction) -> Result<Option<CorrectionReport>, StopReason>;

    /// Marks a cold solve that failed verification as stopped with `reason`, and returns the new
    /// outcome. A live solver is left unchanged, and the result is `Outcome::Stopped(reason)`.
    fn revoke(&mut self, reason: StopReason) -> Outcome;

    /// Silently corrupts one stored value of `x`, `A` or `b`, so that a simulation can test whether
    /// the corruption is detected.
    fn inject_fault(&mut self, fault: MemoryFault);
}

// Hidden so that the documentation of `Solver` lists only the high-level API.
#[doc(hidden)]
impl SolverExt for Solver {
    fn with_analysis(
        system: LinearSystem,
        analysis: Analysis,
        initial_guess: Option<Vec<f64>>,
        options: Options,
        mode: Mode,
    ) -> Result<Self, Error> {
        Self::from_analysis(system, analysis, initial_guess, options, mode)
    }

    fn successor(&mut self, system: LinearSystem, options: Options) -> Result<Self, Error> {
        self.succeed(system, options)
    }

    fn mode(&self) -> Mode {
        self.phases.mode
    }

    fn set_initial_version(&mut self, version: u64) {
        self.phases.initial_version = version;
    }

    fn limit_memory(&mut self, max_bytes: u64) {
        either!(mut self, phase => phase.limit_memory(max_bytes));
    }

    fn take_replaced_guess(&mut self) -> Option<Vec<f64>> {
        let Phase::Cold(cold) = self.phases.get_mut() else { return None };
        cold.take_replaced_guess()
    }

    fn into_parts(self) -> (CsrMatrix, Vec<f64>) {
        match self.phases.into_phase() {
            Phase::Cold(cold) => cold.into_system().into_parts(),
            Phase::Live(live) => live.state().system().to_system().into_parts(),
        }
    }

    fn next(&self) -> Option<NextStep> {
        self.phases.next()
    }

    fn replan(&mut self) {
        self.phases.replan();
    }

    fn advance(&mut self, timer: &mut dyn Timer) -> StepReport {
        self.phases.advance(timer)
    }

    fn install_setup(
        &mut self,
        setup: Result<SetupResult, &str>,
        elapsed: Duration,
        timer: &mut dyn Timer,
    ) -> StepReport {
        self.phases.install_setup(setup, elapsed, timer)
    }

    fn is_detaching(&self) -> bool {
        self.phases.will_detach()
            || matches!(self.phases.get(), Phase::Cold(cold) if cold.is_awaiting_setup())
    }

    fn go_live(&mut self) -> Result<(), Error> {
        self.phases.go_live().map(drop)
    }

    fn is_live(&self) -> bool {
        matches!(self.phases.get(), Phase::Live(_))
    }

    fn should_defer(&self, edits: usize) -> bool {
        matches!(self.phases.get(), Phase::Live(live) if live.should_defer(edits))
    }

    fn release_workspace(&mut self) {
        self.inverse = None;
        match self.phases.get_mut() {
            Phase::Cold(cold) => cold.release_workspace(),
            Phase::Live(live) => live.release_workspace(),
        }
    }

    fn error(&self) -> Option<Error> {
        self.phases.error().map(|error| error.with_labels(self.network()))
    }

    fn error_for(&self, stop: &StrategyError) -> Error {
        Error::from_strategy_error(stop, self.options().method)
            .with_undetermined(self.phases.undetermined())
            .with_labels(self.network())
    }

    fn accuracy(&mut self) -> Option<Accuracy> {
        self.phases.accuracy()
    }

    fn settlement(&self) -> Option<Settlement> {
        let Phase::Live(live) = self.phases.get() else { return None };
        live.state().settlement()
    }

    fn take_run_ended(&mut self) -> bool {
        let Phase::Live(live) = self.phases.get_mut() else { return false };
        live.take_run_ended()
    }

    fn take_update_stats(&mut self) -> UpdateStats {
        let Phase::Live(live) = self.phases.get_mut() else { return UpdateStats::default() };
        live.take_update_stats()
    }

    fn take_work_stats(&mut self) -> WorkStats {
        let Phase::Live(live) = self.phases.get_mut() else { return WorkStats::default() };
        live.take_work_stats()
    }

    fn take_changes(&mut self, tracker: &mut ChangeTracker) -> ChangedEntries {
        match self.phases.get_mut() {
            Phase::Cold(cold) => tracker.take_largest(cold.solution().iter().copied()),
            Phase::Live(live) => match live.state_mut().take_moved_rows() {
                Some(rows) => tracker.take_among(rows, |row| live.state().system().x(row)),
                None => tracker.take_all(live.state().solution()),
            },
        }
    }

    fn tracked_bounds(&mut self) -> Option<TrackedBounds> {
        let Phase::Live(live) = self.phases.get_mut() else { return None };
        live.state_mut().tracked_bounds()
    }

    fn select_x(&mut self, indices: &[u32]) -> Vec<f64> {
        let order = self.order();
        let rows = indices.iter().map(|&index| index as usize).filter(|&row| row < order);
        match self.phases.get_mut() {
            Phase::Cold(cold) => {
                let x = cold.solution();
                rows.map(|row| x[row]).collect()
            }
            Phase::Live(live) => rows.map(|row| live.state().system().x(row)).collect(),
        }
    }

    fn publish_work(&self) -> Work {
        either!(self, phase => phase.publish_work())
    }

    fn analysis(&self) -> Option<&Analysis> {
        let Phase::Cold(cold) = self.phases.get() else { return None };
        Some(cold.analysis())
    }

    fn selection(&self) -> &Selection {
        self.phases.selection()
    }

    fn iteration(&self) -> u64 {
        self.phases.iteration()
    }

    fn nonzeros(&self) -> usize {
        match self.phases.get() {
            Phase::Cold(cold) => cold.system().nonzeros(),
            Phase::Live(live) => live.state().nonzeros(),
        }
    }

    fn matrix_entry(&self, row: usize, col: usize) -> f64 {
        match self.phases.get() {
            Phase::Cold(cold) => cold.system().rows().value_at(row, col as u32),
            Phase::Live(live) => live.state().system().matrix().value(row, col),
        }
    }

    fn rhs_norm(&self) -> f64 {
        either!(self, phase => phase.rhs_norm())
    }

    fn residual_threshold(&self) -> f64 {
        either!(self, phase => phase.residual_threshold())
    }

    fn x_max(&mut self) -> f64 {
        match self.phases.get_mut() {
            Phase::Cold(cold) => kernel::max_abs(cold.solution()),
            Phase::Live(live) => live.state().x_max(),
        }
    }

    fn memory_bytes(&self) -> u64 {
        let block_solves = self.factorization.as_ref().map_or(0, |(_, it)| it.memory_bytes());
        let queries = self.inverse.as_ref().map_or(0, |it| it.memory_bytes());
        let network = self.network().map_or(0, crate::Network::memory_bytes);
        either!(self, phase => phase.memory_bytes()) + block_solves + queries + network
    }

    fn next_step_bytes(&self) -> u64 {
        match self.phases.get() {
            Phase::Cold(cold) if self.phases.will_detach() => {
                cold.next_step_bytes() + cold.snapshot_bytes()
            }
            Phase::Cold(cold) => cold.next_step_bytes(),
            Phase::Live(live) => live.state().next_step_bytes(),
        }
    }

    fn entry_solver<'a>(
        &'a mut self,
        options: EntryOptions,
        deadline: Deadline<'a>,
    ) -> Result<LiveEntrySolver<'a>, Error> {
        Ok(self.phases.go_live()?.state_mut().entry_solver(options, deadline))
    }

    fn entry_query_work(&self, entries: usize) -> Work {
        match self.phases.get() {
            // The cost is dominated by the conversion to a live solve.
            Phase::Cold(_) => Work { nonzeros: 4 * self.nonzeros() as u64, flops: 0 },
            Phase::Live(live) => live.state().entry_query_work(entries),
        }
    }

    fn probe(&mut self) -> Box<dyn Fn(usize) -> RowProbe + '_> {
        match self.phases.get_mut() {
            Phase::Cold(cold) => Box::new(cold.probe()),
            Phase::Live(live) => Box::new(|row| live.state().system().probe(row)),
        }
    }

    fn take_gap(&mut self) -> f64 {
        either!(mut self, phase => phase.take_gap())
    }

    fn growth_means_divergence(&self) -> bool {
        // The residual of a live system grows with every update.
        matches!(self.phases.get(), Phase::Cold(cold) if cold.growth_means_divergence())
    }

    fn available_corrections(&self) -> AvailableCorrections {
        either!(self, phase => phase.available_corrections())
    }

    fn correct(&mut self, correction: Correction) -> Result<Option<CorrectionReport>, StopReason> {
        match self.phases.get_mut() {
            Phase::Cold(cold) if cold.outcome().is_some() => Ok(None),
            Phase::Cold(cold) => {
                let report = cold.correct(correction);
                report.map(Some).inspect_err(|reason| drop(cold.revoke(reason.clone())))
            }
            Phase::Live(live) => live.correct(correction).map(Some),
        }
    }

    fn revoke(&mut self, reason: StopReason) -> Outcome {
        match self.phases.get_mut() {
            Phase::Cold(cold) => cold.revoke(reason),
            Phase::Live(_) => Outcome::Stopped(reason),
        }
    }

    fn inject_fault(&mut self, fault: MemoryFault) {
        either!(mut self, phase => phase.inject_fault(fault));
    }
}

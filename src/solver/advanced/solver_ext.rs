//! Methods of [`Solver`] for a caller that schedules, reports and verifies its work.

use std::time::Duration;

use crate::advanced::change_tracker::{ChangeTracker, ChangedEntries};
use crate::analysis::Analysis;
use crate::cold::Selection;
use crate::entries::{Deadline, EntryOptions};
use crate::error::Error;
use crate::live::report::{Settlement, StrategyError};
use crate::live::solve::{NextStep, StepReport, UpdateStats, WorkStats};
use crate::live::state::{LiveEntrySolver, SetupResult};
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

/// Evaluates the same expression for the engine of either phase.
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
/// A solver begins with a cold solve and becomes *live* with its first update or with [`go_live`](Self::go_live).
/// [`Solver::step`] is a loop over [`next`](Self::next), [`advance`](Self::advance) and
/// [`install_setup`](Self::install_setup). A server runs that loop itself, to report progress and to run setups on other
/// threads.
pub trait SolverExt: Sized {
    /// Creates a solver for a system that the caller has already analyzed.
    ///
    /// # Errors
    /// As [`Solver::with_initial_guess`].
    fn with_analysis(
        system: LinearSystem,
        analysis: Analysis,
        initial_guess: Option<Vec<f64>>,
        options: Options,
        mode: Mode,
    ) -> Result<Self, Error>;

    /// Returns what the solver was created for.
    fn mode(&self) -> Mode;

    /// Counts versions from `version` instead of 0. Call it before the first step or update.
    fn set_initial_version(&mut self, version: u64);

    /// Lowers the memory that factors may take. Call it before the first step.
    fn limit_memory(&mut self, max_bytes: u64);

    /// Returns the initial guess if the solver discarded it for zero. Later calls return `None`.
    fn take_replaced_guess(&mut self) -> Option<Vec<f64>>;

    /// Returns `A` and `b`. Before the solver is live, they are not copied.
    fn into_parts(self) -> (CsrMatrix, Vec<f64>);

    /// Returns the predicted next piece of work, or `None` if there is none before the next update or the next
    /// [`install_setup`](Self::install_setup).
    fn next(&self) -> Option<NextStep>;

    /// Refreshes [`next`](Self::next). Call it after a batch of updates or after measuring the residual.
    fn replan(&mut self);

    /// Does one piece of work, and reports it to `timer`. Does not check the cancel token between pieces.
    fn advance(&mut self, timer: &mut dyn Timer) -> StepReport;

    /// Installs the result of the job from [`StepReport::Detached`], or records with a message that the job was lost.
    /// `took` is how long it ran.
    ///
    /// # Panics
    /// May panic if `setup` is not the result of the outstanding job.
    fn install_setup(
        &mut self,
        setup: Result<SetupResult, &str>,
        elapsed: Duration,
        timer: &mut dyn Timer,
    ) -> StepReport;

    /// Returns whether a cold solve is about to detach a setup or is waiting for one.
    fn is_detaching(&self) -> bool;

    /// Hands the cold solve over to a live one, in whatever state it is. O(nnz), once.
    ///
    /// # Errors
    /// Only in [`Mode::Once`], for a system that had to be scaled.
    fn go_live(&mut self) -> Result<(), Error>;

    /// Returns whether the solver is live.
    fn is_live(&self) -> bool;

    /// Returns whether `edits` pending edits should wait until the current run has settled the system. Otherwise a
    /// steady stream of updates could keep every run from finishing.
    fn should_defer(&self, edits: usize) -> bool;

    /// Frees everything that only further work needs. The solver can still be read, but must not be stepped.
    fn release_workspace(&mut self);

    /// Returns why the current system was not solved, once the solver has given up on it. For the hint of a cold solve
    /// it tries other methods, for up to about 10 ms.
    fn error(&self) -> Option<Error>;

    /// Returns the error, with its hint, for a [`StepReport::Stuck`].
    fn error_for(&self, stop: &StrategyError) -> Error;

    /// Returns the accuracy of `x`, or `None` while a cold solve is running.
    fn accuracy(&mut self) -> Option<Accuracy>;

    /// Returns the latest version that the `x` of a live solver is known to solve.
    fn settlement(&self) -> Option<Settlement>;

    /// Returns whether an iterative run of a live solver has replaced `x` since the last call.
    fn take_run_ended(&mut self) -> bool;

    /// Returns the counts of the updates since the last call.
    fn take_update_stats(&mut self) -> UpdateStats;

    /// Returns the work of a live solver since the last call.
    fn take_work_stats(&mut self) -> WorkStats;

    /// Returns the entries of `x` that changed most since `tracker` last saw it. O(n).
    fn take_changes(&mut self, tracker: &mut ChangeTracker) -> ChangedEntries;

    /// Returns the predicted work of [`Solver::residual_norm`] and [`Solver::error_bound`].
    fn publish_work(&self) -> Work;

    /// Returns the analysis of `A`, until the solver is live.
    fn analysis(&self) -> Option<&Analysis>;

    /// Returns the current method and preconditioner, with the reasons for the choice.
    fn selection(&self) -> &Selection;

    /// Returns the iterations of all methods so far.
    fn iteration(&self) -> u64;

    /// Returns the number of stored entries of `A`.
    fn nonzeros(&self) -> usize;

    /// Returns `‖b‖₂`.
    fn rhs_norm(&self) -> f64;

    /// Returns the residual norm at or below which the system counts as solved.
    fn residual_threshold(&self) -> f64;

    /// Returns the `‖x‖∞` by which rows are judged. O(n) before the solver is live, then O(1).
    fn x_max(&mut self) -> f64;

    /// Returns the bytes that the solver holds.
    fn memory_bytes(&self) -> u64;

    /// Returns the bytes that the next piece of work is predicted to need in addition.
    fn next_step_bytes(&self) -> u64;

    /// Starts an inquiry that computes single entries more accurately than `x` has them. Makes the solver live.
    ///
    /// # Errors
    /// As [`go_live`](Self::go_live).
    fn entry_solver<'a>(
        &'a mut self,
        options: EntryOptions,
        deadline: Deadline<'a>,
    ) -> Result<LiveEntrySolver<'a>, Error>;

    /// Returns the predicted work of an inquiry into this many entries.
    fn entry_query_work(&self, entries: usize) -> Work;

    /// Returns a function that recomputes the residual of one row from the stored system, independently of any cached
    /// value. The function panics for a row that is out of range.
    fn probe(&mut self) -> Box<dyn Fn(usize) -> RowProbe + '_>;

    /// Returns the largest relative gap between the tracked and the measured residual since the last call.
    fn take_gap(&mut self) -> f64;

    /// Returns whether a growing residual norm means that the current method diverges.
    fn growth_means_divergence(&self) -> bool;

    /// Returns which corrections would have an effect.
    fn available_corrections(&self) -> AvailableCorrections;

    /// Applies a correction for drift. Returns `None` if a cold solve has already finished.
    ///
    /// # Errors
    /// [`StopReason::Corrupted`] if the stored system was altered and cannot be repaired.
    fn correct(&mut self, correction: Correction) -> Result<Option<CorrectionReport>, StopReason>;

    /// Replaces the outcome of a cold solve whose verification failed, and returns the new one.
    fn revoke(&mut self, reason: StopReason) -> Outcome;

    /// Injects a memory fault, for simulation.
    fn inject_fault(&mut self, fault: MemoryFault);
}

// Hidden, so that the page of `Solver` lists only the everyday API.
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

    fn mode(&self) -> Mode {
        self.phases.mode
    }

    fn set_initial_version(&mut self, version: u64) {
        self.phases.initial_version = version;
    }

    fn limit_memory(&mut self, max_bytes: u64) {
        either!(mut self, engine => engine.limit_memory(max_bytes));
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
        match self.phases.get_mut() {
            Phase::Cold(cold) => cold.release_workspace(),
            Phase::Live(live) => live.release_workspace(),
        }
    }

    fn error(&self) -> Option<Error> {
        self.phases.error()
    }

    fn error_for(&self, stop: &StrategyError) -> Error {
        Error::from_strategy_error(stop, self.options().method)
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
            Phase::Cold(cold) => tracker.take(cold.solution().iter().copied()),
            Phase::Live(live) => tracker.take(live.state().solution()),
        }
    }

    fn publish_work(&self) -> Work {
        either!(self, engine => engine.publish_work())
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

    fn rhs_norm(&self) -> f64 {
        either!(self, engine => engine.rhs_norm())
    }

    fn residual_threshold(&self) -> f64 {
        either!(self, engine => engine.residual_threshold())
    }

    fn x_max(&mut self) -> f64 {
        match self.phases.get_mut() {
            Phase::Cold(cold) => kernel::max_abs(cold.solution()),
            Phase::Live(live) => live.state().x_max(),
        }
    }

    fn memory_bytes(&self) -> u64 {
        either!(self, engine => engine.memory_bytes())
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
            // The handover dominates.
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
        either!(mut self, engine => engine.take_gap())
    }

    fn growth_means_divergence(&self) -> bool {
        // The residual of a live system grows with every update.
        matches!(self.phases.get(), Phase::Cold(cold) if cold.growth_means_divergence())
    }

    fn available_corrections(&self) -> AvailableCorrections {
        either!(self, engine => engine.available())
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
        either!(mut self, engine => engine.inject_fault(fault));
    }
}

//! The [`SolverExt`] trait: methods of [`Solver`] for callers that schedule, report and verify its
//! work.

use std::time::Duration;

use crate::advanced::change_tracker::{ChangeTracker, ChangedEntries};
use crate::advanced::claim::Claim;
use crate::advanced::state::{Activity, SolverState};
use crate::analysis::Analysis;
use crate::entries::{Deadline, EntryOptions};
use crate::error::Error;
use crate::live::solve::{NextStep, StepReport};
use crate::live::state::{LiveEntrySolver, SetupResult, TrackedBounds};
use crate::phase::{Mode, Phase};
use crate::solver::Solver;
use crate::sparse::kernel;
use crate::sparse::system::{CsrMatrix, LinearSystem};
use crate::types::correction::{Correction, CorrectionReport};
use crate::types::memory_fault::MemoryFault;
use crate::types::options::Options;
use crate::types::outcome::{StopReason, Work};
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
    /// Creates a solver for a validated system. A caller that has analyzed the system passes the
    /// `analysis`, so that it is not computed again.
    ///
    /// # Errors
    /// Same as [`Solver::with_initial_guess`].
    fn open(
        system: LinearSystem,
        analysis: Option<Analysis>,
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

    /// Numbers the versions of the system from `version` instead of 0. Call it before the first
    /// step or update.
    fn set_initial_version(&mut self, version: u64);

    /// Lowers the memory limit for factorizations to `max_bytes`. Call it before the first step.
    fn limit_memory(&mut self, max_bytes: u64);

    /// Starts maintaining a checksum of each row of `A` and `b`, so that [`probe`](Self::probe) and
    /// [`correct`](Self::correct) detect corrupted memory. O(nnz).
    fn enable_verification(&mut self);

    /// Returns the initial guess if the solver discarded it and started from zero instead. Later
    /// calls return `None`.
    fn take_replaced_guess(&mut self) -> Option<Vec<f64>>;

    /// Returns `A` and `b`. Before the solver is live, they are not copied.
    fn into_parts(self) -> (CsrMatrix, Vec<f64>);

    /// Returns the predicted cost of the solver's next step and whether it is a setup, or `None` if
    /// there is nothing to do until the next update or the next
    /// [`install_setup`](Self::install_setup).
    fn next(&self) -> Option<NextStep>;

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

    /// Converts the cold solve, finished or not, into a live solve, which accepts updates. The
    /// first call takes O(nnz).
    ///
    /// # Errors
    /// Fails only in [`Mode::Once`], for a system that had to be scaled or has too many nonzeros
    /// for a live solve.
    fn go_live(&mut self) -> Result<(), Error>;

    /// Frees the memory that is needed only for further solving. The solver can still be read, but
    /// must not be stepped.
    fn release_workspace(&mut self);

    /// Returns the error if the solver has given up on the current system. After a cold solve, this
    /// may spend up to about 10 ms trying other methods to produce a hint.
    fn error(&self) -> Option<Error>;

    /// Returns the properties that a caller needs to schedule and report the solver's work. O(1).
    fn state(&self) -> SolverState;

    /// Returns the counters that the solver accumulates. Read and reset one with
    /// [`std::mem::take`].
    fn activity(&mut self) -> &mut Activity;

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

    /// Returns the properties of the current `A`, such as symmetry and definiteness. The first call
    /// after `A` has changed takes O(nnz).
    fn analysis(&self) -> &Analysis;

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

    /// Returns what the solver asserts about its `x`, and a function that recomputes the residual
    /// of one row from the stored system, independently of any cached value. The function panics
    /// for a row that is out of range.
    fn probe(&mut self) -> (Claim, Box<dyn Fn(usize) -> RowProbe + '_>);

    /// Applies a remedy, such as damping or a restart, to a solve that drifts, stagnates or
    /// diverges. Returns `None` if a cold solve has already finished.
    ///
    /// # Errors
    /// Returns [`StopReason::Corrupted`] if the stored system is corrupted and cannot be repaired.
    /// The solver has then failed with that error. [`Correction::Repair`] checks for this even
    /// after a cold solve has finished.
    fn correct(&mut self, correction: Correction) -> Result<Option<CorrectionReport>, StopReason>;

    /// Silently corrupts one stored value of `x`, `A` or `b`, so that a simulation can test whether
    /// the corruption is detected.
    fn inject_fault(&mut self, fault: MemoryFault);
}

// Hidden so that the documentation of `Solver` lists only the high-level API.
#[doc(hidden)]
impl SolverExt for Solver {
    fn open(
        system: LinearSystem,
        analysis: Option<Analysis>,
        initial_guess: Option<Vec<f64>>,
        options: Options,
        mode: Mode,
    ) -> Result<Self, Error> {
        let analysis = analysis.unwrap_or_else(|| Analysis::new(&system));
        Self::from_analysis(system, analysis, initial_guess, options, mode)
    }

    fn successor(&mut self, system: LinearSystem, options: Options) -> Result<Self, Error> {
        self.succeed(system, options)
    }

    fn set_initial_version(&mut self, version: u64) {
        self.phases.initial_version = version;
    }

    fn limit_memory(&mut self, max_bytes: u64) {
        either!(mut self, phase => phase.limit_memory(max_bytes));
        self.phases.replan();
    }

    fn enable_verification(&mut self) {}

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

    fn advance(&mut self, timer: &mut dyn Timer) -> StepReport {
        self.phases.advance(timer).with_labels(self.network())
    }

    fn install_setup(
        &mut self,
        setup: Result<SetupResult, &str>,
        elapsed: Duration,
        timer: &mut dyn Timer,
    ) -> StepReport {
        self.phases.install_setup(setup, elapsed, timer).with_labels(self.network())
    }

    fn go_live(&mut self) -> Result<(), Error> {
        self.phases.go_live().map(drop)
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

    fn state(&self) -> SolverState {
        let (cold, live) = match self.phases.get() {
            Phase::Cold(cold) => (Some(cold), None),
            Phase::Live(live) => (None, Some(live.state())),
        };
        let going_live = Work { nonzeros: 4 * self.nonzeros() as u64, flops: 0 };
        SolverState {
            mode: self.phases.mode,
            is_live: live.is_some(),
            is_detaching: self.phases.will_detach()
                || cold.is_some_and(|it| it.is_awaiting_setup()),
            settlement: live.and_then(|live| live.settlement()),
            rhs_norm: either!(self, phase => phase.rhs_norm()),
            residual_threshold: either!(self, phase => phase.residual_threshold()),
            publish_work: either!(self, phase => phase.publish_work()),
            entry_query_work: live.map_or(going_live, |live| live.entry_query_work(1)),
            // The residual of a live system grows with every update.
            growth_means_divergence: cold.is_some_and(|cold| cold.growth_means_divergence()),
            corrections: either!(self, phase => phase.available_corrections()),
        }
    }

    fn activity(&mut self) -> &mut Activity {
        let mut activity = self.phases.activity;
        let gap = match self.phases.get_mut() {
            Phase::Cold(cold) => cold.take_gap(),
            Phase::Live(live) => live.drain_activity(&mut activity),
        };
        activity.residual_gap = activity.residual_gap.max(gap);
        self.phases.activity = activity;
        &mut self.phases.activity
    }

    fn take_changes(&mut self, tracker: &mut ChangeTracker) -> ChangedEntries {
        let changes = match self.phases.get_mut() {
            Phase::Cold(cold) => tracker.take_largest(cold.solution().iter().copied()),
            Phase::Live(live) => match live.state_mut().take_moved_rows() {
                Some(rows) => tracker.take_among(rows, |row| live.state().system().x(row)),
                None => tracker.take_all(live.state().solution()),
            },
        };
        self.phases.replan();
        changes
    }

    fn tracked_bounds(&mut self) -> Option<TrackedBounds> {
        let Phase::Live(live) = self.phases.get_mut() else { return None };
        live.state_mut().tracked_bounds()
    }

    fn analysis(&self) -> &Analysis {
        match self.phases.get() {
            Phase::Cold(cold) => cold.analysis(),
            Phase::Live(live) => live.analysis(),
        }
    }

    fn entry_solver<'a>(
        &'a mut self,
        options: EntryOptions,
        deadline: Deadline<'a>,
    ) -> Result<LiveEntrySolver<'a>, Error> {
        Ok(self.phases.go_live()?.state_mut().entry_solver(options, deadline))
    }

    fn probe(&mut self) -> (Claim, Box<dyn Fn(usize) -> RowProbe + '_>) {
        let (order, tolerance) = (self.order(), self.options().tolerance);
        let (residual_threshold, is_settled) = (self.state().residual_threshold, self.is_settled());
        let claim = |x_max| Claim { order, residual_threshold, tolerance, x_max, is_settled };
        match self.phases.get_mut() {
            Phase::Cold(cold) => (claim(kernel::max_abs(cold.solution())), Box::new(cold.probe())),
            Phase::Live(live) => {
                (claim(live.state().x_max()), Box::new(|row| live.state().system().probe(row)))
            }
        }
    }

    fn correct(&mut self, correction: Correction) -> Result<Option<CorrectionReport>, StopReason> {
        match self.phases.get_mut() {
            Phase::Cold(cold) if cold.outcome().is_some() => {
                let corruption = (correction == Correction::Repair).then(|| cold.find_corruption());
                let Some(reason) = corruption.flatten() else { return Ok(None) };
                cold.revoke(reason.clone());
                Err(reason)
            }
            Phase::Cold(cold) => {
                let report = cold.correct(correction);
                report.map(Some).inspect_err(|reason| drop(cold.revoke(reason.clone())))
            }
            Phase::Live(live) => live.correct(correction).map(Some),
        }
    }

    fn inject_fault(&mut self, fault: MemoryFault) {
        either!(mut self, phase => phase.inject_fault(fault));
    }
}

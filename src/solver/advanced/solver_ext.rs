//! The [`SolverExt`] trait: methods of [`Solver`] for callers that schedule, report and verify its
//! work.

use std::time::Duration;

use super::{ChangeTracker, ChangedEntries, Claim, SolverState, StepReport};
use crate::analysis::Analysis;
use crate::api::Solver;
use crate::driver::{Activity, Mode, NextStep, SetupResult, TrackedBounds};
use crate::entries::{Deadline, EntryOptions, Estimates, LiveEntrySolver, PushWorkspace, estimate};
use crate::error::Error;
use crate::network::alerts::Alerts;
use crate::network::outputs::{OutputSelection, OutputValue};
use crate::network::{RoundingErrors, resolve_additions};
use crate::sparse::csr::{CsrMatrix, LinearSystem};
use crate::types::correction::{Correction, CorrectionReport};
use crate::types::memory_fault::MemoryFault;
use crate::types::options::Options;
use crate::types::outcome::StopReason;
use crate::types::probe::RowProbe;
use crate::types::timer::Timer;
use crate::types::update::{EntryIndex, Update};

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

    /// Raises the memory limit to `max_bytes`, for later factorizations and for the number of
    /// entries that updates may give `A`. A higher limit stays as it is.
    fn raise_memory_limit(&mut self, max_bytes: u64);

    /// Starts maintaining a checksum of each row of `A` and `b`, so that [`probe`](Self::probe) and
    /// [`correct`](Self::correct) detect corrupted memory. O(nnz).
    fn enable_verification(&mut self);

    /// Returns the initial guess if the solver discarded it and started from zero instead. Later
    /// calls return `None`.
    fn take_replaced_guess(&mut self) -> Option<Vec<f64>>;

    /// Returns the rounding errors of the entries of `A` that updates have added to.
    fn rounding_errors(&self) -> &RoundingErrors;

    /// Restores the [`rounding_errors`](Self::rounding_errors) of an earlier solver with the same `A`.
    fn set_rounding_errors(&mut self, rounding: &RoundingErrors);

    /// Returns the number of entries whose rounding errors would be tracked after `update`, but not before.
    fn count_new_rounding_errors(&self, update: &Update) -> usize;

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
    fn install_setup(&mut self, setup: Result<SetupResult, &str>, elapsed: Duration) -> StepReport;

    /// Converts the cold solve, finished or not, into a live solve, which accepts updates. O(1), or
    /// O(nnz) with verification.
    ///
    /// # Errors
    /// Fails only in [`Mode::Once`], for a system that had to be scaled or has too many nonzeros
    /// for a live solve.
    fn go_live(&mut self) -> Result<(), Error>;

    /// Builds the copies of `A`, and the estimate of its factor, that the first updates would need, if the system is
    /// solved. O(nnz).
    fn prepare_for_updates(&mut self);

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

    /// Makes the progress of a live iteration visible in `x`, with its own residual and bound, until
    /// the next step or update. Otherwise `x` changes only when the iteration ends. Returns whether one
    /// is running. O(nnz).
    fn show_progress(&mut self) -> bool;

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

    /// Estimates the entries `rows` of the current version's solution from their neighborhoods in
    /// `A`, reading at most `max_entries` of it. Returns `None` unless the solver is live, is
    /// iterating, and has proven that `A` is an H-matrix. No later result changes.
    fn estimate(
        &mut self,
        rows: &[u32],
        max_entries: u64,
        workspace: &mut PushWorkspace,
    ) -> Option<Estimates>;

    /// Works like [`Solver::outputs`], but iterates if a new factor would take more than `max_bytes`.
    ///
    /// # Errors
    /// Same as [`Solver::outputs`].
    fn outputs_within(
        &mut self,
        selection: &OutputSelection,
        max_bytes: u64,
    ) -> Result<Vec<OutputValue>, Error>;

    /// Returns the outputs with a limit that are not within it, or that have one of `alerts`.
    /// O(n + edges).
    ///
    /// It reads only the current `x`. For an output that this leaves uncertain, [`Solver::outputs`] may
    /// find a smaller bound.
    fn screen_limits(&mut self, alerts: &Alerts) -> Vec<OutputValue>;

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
        Self::from_analysis(system, analysis, initial_guess, options, mode)
    }

    fn successor(&mut self, system: LinearSystem, options: Options) -> Result<Self, Error> {
        self.succeed(system, options)
    }

    fn set_initial_version(&mut self, version: u64) {
        self.driver.start_at(version, self.iterations());
    }

    fn limit_memory(&mut self, max_bytes: u64) {
        self.driver.limit_memory(max_bytes);
    }

    fn raise_memory_limit(&mut self, max_bytes: u64) {
        self.driver.raise_memory_limit(max_bytes);
    }

    fn enable_verification(&mut self) {
        self.driver.enable_verification();
    }

    fn take_replaced_guess(&mut self) -> Option<Vec<f64>> {
        self.driver.take_replaced_guess()
    }

    fn into_parts(self) -> (CsrMatrix, Vec<f64>) {
        self.driver.into_system().into_parts()
    }

    fn rounding_errors(&self) -> &RoundingErrors {
        &self.rounding
    }

    fn set_rounding_errors(&mut self, rounding: &RoundingErrors) {
        // Even after a log without tracking, the errors are tracked from now on.
        self.rounding = rounding.iter().collect();
    }

    fn count_new_rounding_errors(&self, update: &Update) -> usize {
        let entry = |EntryIndex { row, col }| self.matrix_entry(row, col);
        let resolved =
            resolve_additions(update, self.order(), entry, self.network(), &self.rounding);
        self.rounding.count_added(&resolved.errors)
    }

    fn next(&self) -> Option<NextStep> {
        self.driver.next(true)
    }

    fn advance(&mut self, timer: &mut dyn Timer) -> StepReport {
        let (step, elapsed) = self.timed_step(true, timer);
        StepReport::new(step, elapsed, self)
    }

    fn install_setup(&mut self, setup: Result<SetupResult, &str>, elapsed: Duration) -> StepReport {
        StepReport::new(self.driver.complete(setup), elapsed, self)
    }

    fn go_live(&mut self) -> Result<(), Error> {
        self.live_driver().map(drop)
    }

    fn prepare_for_updates(&mut self) {
        self.driver.prepare_for_updates();
    }

    fn release_workspace(&mut self) {
        self.factorization = None;
        self.inverse = None;
        self.driver.release_workspace();
    }

    fn error(&self) -> Option<Error> {
        self.last_error()
    }

    fn state(&self) -> SolverState {
        let driver = &self.driver;
        let is_live = self.driver.is_live();
        SolverState {
            mode: driver.mode(),
            is_live,
            has_failed: driver.failure().is_some(),
            settlement: driver.settlement().filter(|_| is_live),
            consecutive_iterations: driver.consecutive_iterations(),
            b_norm: driver.b_norm(),
            residual_threshold: driver.residual_threshold(),
            publish_work: driver.publish_work(),
            entry_query_work: LiveEntrySolver::predicted_work(driver),
            growth_means_divergence: driver.growth_means_divergence(),
            corrections: driver.available_corrections(),
        }
    }

    fn activity(&mut self) -> &mut Activity {
        &mut self.driver.activity
    }

    fn take_changes(&mut self, tracker: &mut ChangeTracker) -> ChangedEntries {
        if !self.driver.is_live() {
            return tracker.take_largest(self.driver.x().iter().copied());
        }
        let moved = self.driver.take_moved_rows();
        let x = self.driver.x();
        match moved {
            Some(rows) => tracker.take_among(rows, |row| x[row]),
            None => tracker.take_after_global_solve(x),
        }
    }

    fn outputs_within(
        &mut self,
        selection: &OutputSelection,
        max_bytes: u64,
    ) -> Result<Vec<OutputValue>, Error> {
        self.read_outputs(selection, max_bytes)
    }

    fn screen_limits(&mut self, alerts: &Alerts) -> Vec<OutputValue> {
        self.outputs_of_concern(alerts)
    }

    fn show_progress(&mut self) -> bool {
        self.driver.show_progress()
    }

    fn tracked_bounds(&mut self) -> Option<TrackedBounds> {
        self.driver.tracked_bounds()
    }

    fn analysis(&self) -> &Analysis {
        self.driver.analysis()
    }

    fn entry_solver<'a>(
        &'a mut self,
        options: EntryOptions,
        deadline: Deadline<'a>,
    ) -> Result<LiveEntrySolver<'a>, Error> {
        Ok(LiveEntrySolver::new(self.live_driver()?, options, deadline))
    }

    fn estimate(
        &mut self,
        rows: &[u32],
        max_entries: u64,
        workspace: &mut PushWorkspace,
    ) -> Option<Estimates> {
        estimate(&mut self.driver, rows, max_entries, workspace)
    }

    fn probe(&mut self) -> (Claim, Box<dyn Fn(usize) -> RowProbe + '_>) {
        let order = self.order();
        let residual_threshold = self.driver.residual_threshold();
        let tolerance = self.options().tolerance;
        let is_settled = self.is_settled();
        let (x_max, probe) = self.driver.probe();
        (Claim { order, residual_threshold, tolerance, x_max, is_settled }, Box::new(probe))
    }

    fn correct(&mut self, correction: Correction) -> Result<Option<CorrectionReport>, StopReason> {
        self.driver.correct(correction)
    }

    fn inject_fault(&mut self, fault: MemoryFault) {
        self.driver.inject_fault(fault);
    }
}

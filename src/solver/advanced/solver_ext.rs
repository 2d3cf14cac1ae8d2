//! Methods of [`Solver`] for a caller that schedules, reports and verifies its work.

use std::time::Duration;

use crate::advanced::change_tracker::{ChangeTracker, Changes};
use crate::analysis::Analysis;
use crate::cold::Selection;
use crate::entries::{InquiryOptions, Patience};
use crate::error::Error;
use crate::live::engine::{LiveInquiry, SetUp};
use crate::live::report::{LiveStop, Settlement};
use crate::live::solve::{Accepted, Drain, Next, StepReport};
use crate::phase::{Mode, Phase};
use crate::solver::Solver;
use crate::sparse::kernel;
use crate::sparse::system::{CsrMatrix, LinearSystem};
use crate::types::accuracy::Accuracy;
use crate::types::correction::{Corrected, Correction, Remedies};
use crate::types::memory_fault::MemoryFault;
use crate::types::options::Options;
use crate::types::outcome::{Outcome, StopReason, Work};
use crate::types::probe::Probed;
use crate::types::timer::Timer;

/// Evaluates the same expression for the engine of either phase.
macro_rules! either {
    (mut $solver:ident, $engine:ident => $value:expr) => {
        match $solver.phases.get_mut() {
            Phase::Cold($engine) => $value,
            Phase::Live(live) => {
                let $engine = live.engine_mut();
                $value
            }
        }
    };
    ($solver:ident, $engine:ident => $value:expr) => {
        match $solver.phases.get() {
            Phase::Cold($engine) => $value,
            Phase::Live(live) => {
                let $engine = live.engine();
                $value
            }
        }
    };
}

/// Fine-grained control of a [`Solver`].
///
/// A solver begins with a cold solve and becomes *live* with its first update or with [`go_live`](Self::go_live).
/// [`Solver::step`] is a loop over [`next`](Self::next), [`advance`](Self::advance) and
/// [`take_over`](Self::take_over). A server runs that loop itself, to report progress and to run setups on other
/// threads.
pub trait SolverExt: Sized {
    /// Creates a solver for a system that the caller has already analyzed.
    ///
    /// # Errors
    /// As [`Solver::with_initial_guess`].
    fn open(
        system: LinearSystem,
        analysis: Analysis,
        initial_guess: Option<Vec<f64>>,
        options: Options,
        mode: Mode,
    ) -> Result<Self, Error>;

    /// Returns what the solver was created for.
    fn mode(&self) -> Mode;

    /// Counts versions from `version` instead of 0. Call it before the first step or update.
    fn begin_at(&mut self, version: u64);

    /// Lowers the memory that factors may take. Call it before the first step.
    fn limit_memory(&mut self, bytes_max: u64);

    /// Returns the initial guess if the solver discarded it for zero. Later calls return `None`.
    fn take_replaced_guess(&mut self) -> Option<Vec<f64>>;

    /// Returns `A` and `b`. Before the solver is live, they are not copied.
    fn into_parts(self) -> (CsrMatrix, Vec<f64>);

    /// Returns the predicted next piece of work, or `None` if there is none before the next update or the next
    /// [`take_over`](Self::take_over).
    fn next(&self) -> Option<Next>;

    /// Refreshes [`next`](Self::next). Call it after a batch of updates or after measuring the residual.
    fn replan(&mut self);

    /// Does one piece of work, and reports it to `timer`. Does not check the cancel token between pieces.
    fn advance(&mut self, timer: &mut dyn Timer) -> StepReport;

    /// Installs the result of the job from [`StepReport::Detached`], or records with a message that the job was lost.
    /// `took` is how long it ran.
    ///
    /// # Panics
    /// May panic if `setup` is not the result of the outstanding job.
    fn take_over(
        &mut self,
        set_up: Result<SetUp, &str>,
        took: Duration,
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
    fn retire(&mut self);

    /// Returns why the current system was not solved, once the solver has given up on it. For the hint of a cold solve
    /// it tries other methods, for up to about 10 ms.
    fn error(&self) -> Option<Error>;

    /// Returns the error, with its hint, for a [`StepReport::Stuck`].
    fn error_of(&self, stop: &LiveStop) -> Error;

    /// Returns the accuracy of `x`, or `None` while a cold solve is running.
    fn accuracy(&mut self) -> Option<Accuracy>;

    /// Returns the latest version that the `x` of a live solver is known to solve.
    fn settlement(&self) -> Option<Settlement>;

    /// Returns whether an iterative run of a live solver has replaced `x` since the last call.
    fn take_run_ended(&mut self) -> bool;

    /// Returns the counts of the updates since the last call.
    fn take_accepted(&mut self) -> Accepted;

    /// Returns the work of a live solver since the last call.
    fn take_drain(&mut self) -> Drain;

    /// Returns the entries of `x` that changed most since `tracker` last saw it. O(n).
    fn take_changes(&mut self, tracker: &mut ChangeTracker) -> Changes;

    /// Returns the predicted work of [`Solver::residual_norm`] and [`Solver::error_bound`].
    fn measure_work(&self) -> Work;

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
    fn inquire<'a>(
        &'a mut self,
        options: InquiryOptions,
        patience: Patience<'a>,
    ) -> Result<LiveInquiry<'a>, Error>;

    /// Returns the predicted work of an inquiry into this many entries.
    fn inquiry_work(&self, entries: usize) -> Work;

    /// Returns a function that recomputes the residual of one row from the stored system, independently of any cached
    /// value. The function panics for a row that is out of range.
    fn probe(&mut self) -> Box<dyn Fn(usize) -> Probed + '_>;

    /// Returns the largest relative gap between the tracked and the measured residual since the last call.
    fn take_gap(&mut self) -> f64;

    /// Returns whether a growing residual norm means that the current method diverges.
    fn is_judged_by_trend(&self) -> bool;

    /// Returns which corrections would have an effect.
    fn remedies(&self) -> Remedies;

    /// Applies a correction for drift. Returns `None` if a cold solve has already finished.
    ///
    /// # Errors
    /// [`StopReason::Corrupted`] if the stored system was altered and cannot be repaired.
    fn correct(&mut self, correction: Correction) -> Result<Option<Corrected>, StopReason>;

    /// Replaces the outcome of a cold solve whose verification failed, and returns the new one.
    fn revoke(&mut self, reason: StopReason) -> Outcome;

    /// Injects a memory fault, for simulation.
    fn suffer(&mut self, fault: MemoryFault);
}

// Hidden, so that the page of `Solver` lists only the everyday API.
#[doc(hidden)]
impl SolverExt for Solver {
    fn open(
        system: LinearSystem,
        analysis: Analysis,
        initial_guess: Option<Vec<f64>>,
        options: Options,
        mode: Mode,
    ) -> Result<Self, Error> {
        Self::analyzed(system, analysis, initial_guess, options, mode)
    }

    fn mode(&self) -> Mode {
        self.phases.mode
    }

    fn begin_at(&mut self, version: u64) {
        self.phases.first_version = version;
    }

    fn limit_memory(&mut self, bytes_max: u64) {
        either!(mut self, engine => engine.limit_memory(bytes_max));
    }

    fn take_replaced_guess(&mut self) -> Option<Vec<f64>> {
        let Phase::Cold(cold) = self.phases.get_mut() else { return None };
        cold.take_replaced_guess()
    }

    fn into_parts(self) -> (CsrMatrix, Vec<f64>) {
        match self.phases.into_phase() {
            Phase::Cold(cold) => cold.into_system().into_parts(),
            Phase::Live(live) => live.engine().live().to_system().into_parts(),
        }
    }

    fn next(&self) -> Option<Next> {
        self.phases.next()
    }

    fn replan(&mut self) {
        self.phases.replan();
    }

    fn advance(&mut self, timer: &mut dyn Timer) -> StepReport {
        self.phases.advance(timer)
    }

    fn take_over(
        &mut self,
        set_up: Result<SetUp, &str>,
        took: Duration,
        timer: &mut dyn Timer,
    ) -> StepReport {
        self.phases.take_over(set_up, took, timer)
    }

    fn is_detaching(&self) -> bool {
        self.phases.detaches()
            || matches!(self.phases.get(), Phase::Cold(cold) if cold.waits_for_set_up())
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

    fn retire(&mut self) {
        match self.phases.get_mut() {
            Phase::Cold(cold) => cold.retire(),
            Phase::Live(live) => live.retire(),
        }
    }

    fn error(&self) -> Option<Error> {
        self.phases.error()
    }

    fn error_of(&self, stop: &LiveStop) -> Error {
        Error::of_live_stop(stop, self.options().method)
    }

    fn accuracy(&mut self) -> Option<Accuracy> {
        self.phases.accuracy()
    }

    fn settlement(&self) -> Option<Settlement> {
        let Phase::Live(live) = self.phases.get() else { return None };
        live.engine().settlement()
    }

    fn take_run_ended(&mut self) -> bool {
        let Phase::Live(live) = self.phases.get_mut() else { return false };
        live.take_run_ended()
    }

    fn take_accepted(&mut self) -> Accepted {
        let Phase::Live(live) = self.phases.get_mut() else { return Accepted::default() };
        live.take_accepted()
    }

    fn take_drain(&mut self) -> Drain {
        let Phase::Live(live) = self.phases.get_mut() else { return Drain::default() };
        live.take_drain()
    }

    fn take_changes(&mut self, tracker: &mut ChangeTracker) -> Changes {
        match self.phases.get_mut() {
            Phase::Cold(cold) => tracker.take(cold.solution().iter().copied()),
            Phase::Live(live) => tracker.take(live.engine().solution()),
        }
    }

    fn measure_work(&self) -> Work {
        either!(self, engine => engine.announce_work())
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
            Phase::Live(live) => live.engine().nonzeros(),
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
            Phase::Live(live) => live.engine().x_max(),
        }
    }

    fn memory_bytes(&self) -> u64 {
        either!(self, engine => engine.memory_bytes())
    }

    fn next_step_bytes(&self) -> u64 {
        match self.phases.get() {
            Phase::Cold(cold) if self.phases.detaches() => {
                cold.next_step_bytes() + cold.snapshot_bytes()
            }
            Phase::Cold(cold) => cold.next_step_bytes(),
            Phase::Live(live) => live.engine().next_step_bytes(),
        }
    }

    fn inquire<'a>(
        &'a mut self,
        options: InquiryOptions,
        patience: Patience<'a>,
    ) -> Result<LiveInquiry<'a>, Error> {
        Ok(self.phases.go_live()?.engine_mut().inquire(options, patience))
    }

    fn inquiry_work(&self, entries: usize) -> Work {
        match self.phases.get() {
            // The handover dominates.
            Phase::Cold(_) => Work { nonzeros: 4 * self.nonzeros() as u64, flops: 0 },
            Phase::Live(live) => live.engine().inquiry_work(entries),
        }
    }

    fn probe(&mut self) -> Box<dyn Fn(usize) -> Probed + '_> {
        match self.phases.get_mut() {
            Phase::Cold(cold) => Box::new(cold.probe()),
            Phase::Live(live) => Box::new(|row| live.engine().live().probe(row)),
        }
    }

    fn take_gap(&mut self) -> f64 {
        either!(mut self, engine => engine.take_gap())
    }

    fn is_judged_by_trend(&self) -> bool {
        // The residual of a live system grows with every update.
        matches!(self.phases.get(), Phase::Cold(cold) if cold.is_judged_by_trend())
    }

    fn remedies(&self) -> Remedies {
        either!(self, engine => engine.remedies())
    }

    fn correct(&mut self, correction: Correction) -> Result<Option<Corrected>, StopReason> {
        match self.phases.get_mut() {
            Phase::Cold(cold) if cold.outcome().is_some() => Ok(None),
            Phase::Cold(cold) => {
                let corrected = cold.correct(correction);
                corrected.map(Some).inspect_err(|reason| drop(cold.revoke(reason.clone())))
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

    fn suffer(&mut self, fault: MemoryFault) {
        either!(mut self, engine => engine.suffer(fault));
    }
}

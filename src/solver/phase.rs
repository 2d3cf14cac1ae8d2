//! The two phases of a solver, cold and live, and the transition between them.
//!
//! A solver starts with a cold solve, which solves the initial system from scratch. The first
//! update, or `go_live`, converts it into a live solve, which maintains the solution under updates.
//!
//! A long setup (a factorization or preconditioner) is detached as a background job, so that
//! updates are accepted while it runs. If no update arrives, the cold solve continues exactly as if
//! it had run the setup itself. Otherwise the live solve takes over the result.

use std::time::Duration;

use crate::advanced::Activity;
use crate::analysis::Analysis;
use crate::cold::{ColdSolve, Selection};
use crate::error::{Diagnosis, Error};
use crate::live::planner;
use crate::live::solve::{LiveSolve, NextStep, StepReport};
use crate::live::state::{LiveState, SetupJob, SetupResult};
use crate::sparse::system::LinearSystem;
use crate::types::accuracy::Accuracy;
use crate::types::options::Options;
use crate::types::outcome::{Outcome, Preparation, Step, Work};
use crate::types::timer::{self, Timer};
use crate::types::undetermined::Undetermined;

/// The intended use of a solver: a single solve, or a live system that receives updates.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// A single solve. Values of extreme magnitude are scaled, and setups never run in the
    /// background.
    Once,
    /// A system that will be updated. The initial solve aims for extra accuracy, so that its error
    /// does not outweigh small updates such as time steps.
    Live,
    /// A live system that resumes from a stored `x`. Unlike `Live`, it is not rejected if `A` or
    /// `b` has an extreme magnitude, and the initial solve does not aim for extra accuracy.
    Restored,
}

pub(crate) enum Phase {
    Cold(Box<ColdSolve>),
    Live(Box<LiveSolve>),
}

/// Holds a solver's current phase, either the initial solve from scratch or the live solve that
/// accepts updates, and the settings needed to move from the first to the second.
pub(crate) struct Phases {
    /// The solver's active phase: the initial solve from scratch, or the live solve that accepts
    /// updates. `None` only during the transition between them.
    current: Option<Phase>,
    pub mode: Mode,
    /// The version of the system before its first update.
    pub initial_version: u64,
    /// The iterations that the solvers of earlier, replaced systems completed.
    pub earlier_iterations: u64,
    pub activity: Activity,
}

impl Phases {
    pub fn new(
        system: LinearSystem,
        analysis: Analysis,
        guess: Option<Vec<f64>>,
        options: Options,
        mode: Mode,
    ) -> Result<Self, Error> {
        let cold = match mode {
            Mode::Once | Mode::Live => ColdSolve::new(system, analysis, guess, options),
            Mode::Restored => ColdSolve::for_live(system, analysis, guess, options),
        };
        let mut cold = cold.map_err(Diagnosis::Rejected)?;
        if mode == Mode::Live {
            cold.tighten_for_updates();
        }
        if mode != Mode::Once {
            LiveState::check_supported(&cold).map_err(Diagnosis::NotLive)?;
        }
        Ok(Self::from_cold(cold, mode))
    }

    pub fn from_cold(cold: ColdSolve, mode: Mode) -> Self {
        Self {
            current: Some(Phase::Cold(Box::new(cold))),
            mode,
            initial_version: 0,
            earlier_iterations: 0,
            activity: Activity::default(),
        }
    }

    pub fn get(&self) -> &Phase {
        self.current.as_ref().expect("the phase is only absent inside `go_live`")
    }

    pub fn get_mut(&mut self) -> &mut Phase {
        self.current.as_mut().expect("the phase is only absent inside `go_live`")
    }

    pub fn into_phase(self) -> Phase {
        self.current.expect("the phase is only absent inside `go_live`")
    }

    /// Converts the initial solve from scratch into a live solve, which accepts updates, unless
    /// that is already done, and returns it. The conversion takes O(nnz).
    pub fn go_live(&mut self) -> Result<&mut LiveSolve, Error> {
        if let Phase::Cold(cold) = self.get() {
            LiveState::check_supported(cold).map_err(Diagnosis::NotLive)?;
        }
        if let Some(Phase::Cold(cold)) =
            self.current.take_if(|phase| matches!(phase, Phase::Cold(_)))
        {
            let live = LiveSolve::from_cold(*cold, self.initial_version)
                .expect("`check_supported` succeeded");
            self.current = Some(Phase::Live(Box::new(live)));
        }
        match self.get_mut() {
            Phase::Live(live) => Ok(live),
            Phase::Cold(_) => unreachable!("the solver was just made live"),
        }
    }

    pub fn next(&self) -> Option<NextStep> {
        match self.get() {
            Phase::Cold(cold) if cold.outcome().is_some() || cold.is_awaiting_setup() => None,
            Phase::Cold(cold) if self.will_detach() => {
                let bytes = cold.next_step_bytes() + cold.snapshot_bytes();
                Some(NextStep { work: copy_work(cold), is_setup: false, bytes })
            }
            Phase::Cold(cold) => Some(NextStep {
                work: cold.next_step_work(),
                is_setup: !cold.is_ready(),
                bytes: cold.next_step_bytes(),
            }),
            Phase::Live(live) => live.next(),
        }
    }

    pub fn replan(&mut self) {
        if let Phase::Live(live) = self.get_mut() {
            live.replan();
        }
    }

    /// Returns whether the next step of the initial solve hands a long setup, such as a
    /// factorization, to the caller to run in the background.
    pub fn will_detach(&self) -> bool {
        let Phase::Cold(cold) = self.get() else { return false };
        let is_long = |work| planner::is_background(timer::modeled_time(work), work);
        self.mode != Mode::Once && cold.can_detach() && is_long(cold.next_step_work())
    }

    pub fn advance(&mut self, timer: &mut dyn Timer) -> StepReport {
        let (will_detach, version) = (self.will_detach(), self.initial_version);
        match self.get_mut() {
            Phase::Cold(cold) if cold.is_awaiting_setup() => StepReport::Idle,
            Phase::Cold(cold) if will_detach => {
                let job =
                    SetupJob::for_cold_solve(cold, version).expect("`will_detach` returned true");
                timer.lap(copy_work(cold));
                StepReport::Detached(Box::new(job))
            }
            Phase::Cold(cold) => {
                let predicted = cold.next_step_work();
                time_step(cold.step(), predicted, timer)
            }
            Phase::Live(live) => live.advance(timer),
        }
    }

    pub fn install_setup(
        &mut self,
        setup: Result<SetupResult, &str>,
        elapsed: Duration,
        timer: &mut dyn Timer,
    ) -> StepReport {
        match (self.get_mut(), setup) {
            (Phase::Cold(cold), Ok(setup)) => match setup.install_into(cold) {
                Some(Step::Prepared(preparation)) => StepReport::Prepared { preparation, elapsed },
                Some(step) => time_step(step, Work::default(), timer),
                None => StepReport::Idle,
            },
            (Phase::Cold(cold), Err(failure)) => {
                cold.abandon_setup();
                let description = format!("retrying a failed background setup: {failure}");
                let preparation = Preparation { description, work: Work::default() };
                StepReport::Prepared { preparation, elapsed }
            }
            (Phase::Live(live), setup) => live.install_setup(setup, elapsed),
        }
    }

    pub fn error(&self) -> Option<Error> {
        let error = match self.get() {
            Phase::Cold(cold) => match cold.outcome()? {
                Outcome::Stopped(reason) => {
                    Error::from_stop_reason(reason, cold.find_alternative_method())
                }
                Outcome::Converged { .. } => return None,
            },
            Phase::Live(live) => {
                Error::from_strategy_error(live.stop()?, live.state().options().method)
            }
        };
        Some(error.with_undetermined(self.undetermined()))
    }

    pub fn undetermined(&self) -> &[Undetermined] {
        match self.get() {
            Phase::Cold(cold) => cold.undetermined(),
            Phase::Live(live) => live.state().undetermined(),
        }
    }

    pub fn accuracy(&mut self) -> Option<Accuracy> {
        match self.get_mut() {
            Phase::Cold(cold) => cold.outcome().is_some().then(|| cold.accuracy()),
            Phase::Live(live) => Some(live.state_mut().accuracy()),
        }
    }

    pub fn version(&self) -> u64 {
        match self.get() {
            Phase::Cold(_) => self.initial_version,
            Phase::Live(live) => live.state().version(),
        }
    }

    pub fn selection(&self) -> &Selection {
        match self.get() {
            Phase::Cold(cold) => cold.selection(),
            Phase::Live(live) => live.state().selection(),
        }
    }

    pub fn iteration(&self) -> u64 {
        let own = match self.get() {
            Phase::Cold(cold) => cold.iteration(),
            Phase::Live(live) => live.state().iteration(),
        };
        self.earlier_iterations + own
    }
}

/// Converts a step of a cold solve into a timed report. A step that does not report its own work is
/// charged `predicted`.
fn time_step(step: Step, predicted: Work, timer: &mut dyn Timer) -> StepReport {
    match step {
        Step::Prepared(preparation) => {
            StepReport::Prepared { elapsed: timer.lap(preparation.work), preparation }
        }
        Step::Iterated(progress) => {
            StepReport::Iterated { progress, elapsed: timer.lap(progress.work) }
        }
        Step::Switched(switch) => StepReport::Switched { switch, elapsed: timer.lap(predicted) },
        Step::Finished(outcome) => StepReport::Finished { outcome, elapsed: timer.lap(predicted) },
    }
}

/// Returns the cost of copying `A` and `b`, counted as one unit per stored entry.
fn copy_work(cold: &ColdSolve) -> Work {
    let system = cold.system();
    Work { nonzeros: (system.nonzeros() + system.order()) as u64, flops: 0 }
}

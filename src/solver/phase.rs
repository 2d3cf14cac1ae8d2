//! The two phases of a solver, and the step from one piece of work to the next.
//!
//! A solver starts with a cold solve. The first update, or the caller, hands its state over to a live solve.
//!
//! A long setup leaves as a job, and updates are accepted while it runs. If none arrives, a cold solve continues exactly
//! as if it had run the setup itself. Otherwise the live solve takes the result over.

use std::time::Duration;

use crate::analysis::Analysis;
use crate::cold::{Engine, Selection};
use crate::error::{Diagnosis, Error};
use crate::live::engine::{LiveEngine, SetUp, SetUpJob};
use crate::live::planner;
use crate::live::solve::{LiveSolve, Next, StepReport};
use crate::sparse::system::LinearSystem;
use crate::types::accuracy::Accuracy;
use crate::types::options::Options;
use crate::types::outcome::{Outcome, Preparation, Step, Work};
use crate::types::timer::{self, Timer};

/// What a solver is created for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// One solution. Values of extreme magnitude are scaled, and setups are never detached.
    Once,
    /// A system that will be updated. The first solution is accurate enough for time stepping.
    Live,
    /// A live system that continues from a stored `x`. It is accepted whatever magnitude its values have reached.
    Restored,
}

pub(crate) enum Phase {
    Cold(Box<Engine>),
    Live(Box<LiveSolve>),
}

/// The current phase with what is needed to enter the next.
pub(crate) struct Phases {
    /// `None` only during the handover.
    current: Option<Phase>,
    pub mode: Mode,
    /// The version of the system before its first update.
    pub first_version: u64,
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
            Mode::Once | Mode::Live => Engine::new(system, analysis, guess, options),
            Mode::Restored => Engine::for_live(system, analysis, guess, options),
        };
        let mut cold = cold.map_err(Diagnosis::Refused)?;
        if mode == Mode::Live {
            cold.aim_for_updates();
        }
        if mode != Mode::Once {
            LiveEngine::admits(&cold).map_err(Diagnosis::NotLive)?;
        }
        Ok(Self::of_cold(cold, mode))
    }

    pub fn of_cold(cold: Engine, mode: Mode) -> Self {
        Self { current: Some(Phase::Cold(Box::new(cold))), mode, first_version: 0 }
    }

    pub fn get(&self) -> &Phase {
        self.current.as_ref().expect("a handover always completes")
    }

    pub fn get_mut(&mut self) -> &mut Phase {
        self.current.as_mut().expect("a handover always completes")
    }

    pub fn into_phase(self) -> Phase {
        self.current.expect("a handover always completes")
    }

    /// Enters the live phase, unless it has begun. O(nnz), once.
    pub fn go_live(&mut self) -> Result<&mut LiveSolve, Error> {
        if let Phase::Cold(cold) = self.get() {
            LiveEngine::admits(cold).map_err(Diagnosis::NotLive)?;
        }
        if let Some(Phase::Cold(cold)) = self.current.take_if(|it| matches!(it, Phase::Cold(_))) {
            let live = LiveSolve::of(*cold, self.first_version).expect("it was just admitted");
            self.current = Some(Phase::Live(Box::new(live)));
        }
        match self.get_mut() {
            Phase::Live(live) => Ok(live),
            Phase::Cold(_) => unreachable!("the handover has completed"),
        }
    }

    pub fn next(&self) -> Option<Next> {
        match self.get() {
            Phase::Cold(cold) if cold.outcome().is_some() || cold.waits_for_set_up() => None,
            Phase::Cold(cold) if self.detaches() => {
                Some(Next { work: copy_work(cold), is_set_up: false })
            }
            Phase::Cold(cold) => {
                Some(Next { work: cold.next_step_work(), is_set_up: !cold.is_set_up() })
            }
            Phase::Live(live) => live.next(),
        }
    }

    pub fn replan(&mut self) {
        if let Phase::Live(live) = self.get_mut() {
            live.replan();
        }
    }

    /// Whether the next step of a cold solve detaches a setup.
    pub fn detaches(&self) -> bool {
        let Phase::Cold(cold) = self.get() else { return false };
        let is_long = |work| planner::is_background(timer::modeled_time(work), work);
        self.mode != Mode::Once && cold.can_detach() && is_long(cold.next_step_work())
    }

    pub fn advance(&mut self, timer: &mut dyn Timer) -> StepReport {
        let (detaches, version) = (self.detaches(), self.first_version);
        match self.get_mut() {
            Phase::Cold(cold) if cold.waits_for_set_up() => StepReport::Idle,
            Phase::Cold(cold) if detaches => {
                let job = SetUpJob::of_solve(cold, version).expect("it can be detached");
                timer.lap(copy_work(cold));
                StepReport::Detached(Box::new(job))
            }
            Phase::Cold(cold) => {
                let predicted = cold.next_step_work();
                timed(cold.step(), predicted, timer)
            }
            Phase::Live(live) => live.advance(timer),
        }
    }

    pub fn take_over(
        &mut self,
        set_up: Result<SetUp, &str>,
        took: Duration,
        timer: &mut dyn Timer,
    ) -> StepReport {
        match (self.get_mut(), set_up) {
            (Phase::Cold(cold), Ok(set_up)) => match set_up.bring_home(cold) {
                Some(Step::Prepared(preparation)) => StepReport::Prepared { preparation, took },
                Some(step) => timed(step, Work::default(), timer),
                None => StepReport::Idle,
            },
            (Phase::Cold(cold), Err(failure)) => {
                cold.lose_set_up();
                let description = format!("a set-up is made again: {failure}");
                let preparation = Preparation { description, work: Work::default() };
                StepReport::Prepared { preparation, took }
            }
            (Phase::Live(live), set_up) => live.take_over(set_up, took),
        }
    }

    pub fn error(&self) -> Option<Error> {
        let error = match self.get() {
            Phase::Cold(cold) => match cold.outcome()? {
                Outcome::Stopped(reason) => Error::of_stop(reason, cold.try_other_methods()),
                Outcome::Converged { .. } => return None,
            },
            Phase::Live(live) => Error::of_live_stop(live.stop()?, live.engine().options().method),
        };
        let undetermined = match self.get() {
            Phase::Cold(cold) => cold.undetermined(),
            Phase::Live(live) => live.engine().undetermined(),
        };
        Some(error.with_undetermined(undetermined))
    }

    pub fn accuracy(&mut self) -> Option<Accuracy> {
        match self.get_mut() {
            Phase::Cold(cold) => cold.outcome().is_some().then(|| cold.accuracy()),
            Phase::Live(live) => Some(live.engine_mut().accuracy()),
        }
    }

    pub fn version(&self) -> u64 {
        match self.get() {
            Phase::Cold(_) => self.first_version,
            Phase::Live(live) => live.engine().version(),
        }
    }

    pub fn selection(&self) -> &Selection {
        match self.get() {
            Phase::Cold(cold) => cold.selection(),
            Phase::Live(live) => live.engine().selection(),
        }
    }

    pub fn iteration(&self) -> u64 {
        match self.get() {
            Phase::Cold(cold) => cold.iteration(),
            Phase::Live(live) => live.engine().iteration(),
        }
    }
}

/// Times a step of a cold solve. A step that reports no work of its own is charged what was `predicted`.
fn timed(step: Step, predicted: Work, timer: &mut dyn Timer) -> StepReport {
    match step {
        Step::Prepared(preparation) => {
            StepReport::Prepared { took: timer.lap(preparation.work), preparation }
        }
        Step::Iterated(progress) => {
            StepReport::Iterated { progress, took: timer.lap(progress.work) }
        }
        Step::Switched(switch) => StepReport::Switched { switch, took: timer.lap(predicted) },
        Step::Finished(outcome) => StepReport::Finished { outcome, took: timer.lap(predicted) },
    }
}

/// The work of copying the system.
fn copy_work(cold: &Engine) -> Work {
    let system = cold.system();
    Work { nonzeros: (system.nonzeros() + system.order()) as u64, flops: 0 }
}

//! Mistakes that are made on purpose in simulated worlds, each a filter over what a session is told or wants done. Only
//! a build with the feature `mistakes` makes any.

use std::mem;

use tokio::sync::oneshot;

use crate::ids::FrameSequence;
use crate::policy::verification::Faults;
use crate::protocol::frame::FrameBody;
use crate::runtime::environment::Environment;
use crate::runtime::mistake::Mistake;
use crate::session::effect::{Effect, Input};
use crate::session::messages::{Kept, SolutionState};
use crate::session::question::{Answer, ProbedState};

/// Makes at most one mistake.
pub struct Mistakes {
    mistake: Option<Mistake>,
    /// Whether a worker has the solve.
    is_away: bool,
    /// What waits for the next that comes.
    late: Vec<Input>,
    /// What the store is said to have done.
    early: Vec<Input>,
}

impl Mistakes {
    pub fn of(environment: &Environment) -> Self {
        let mistake = Mistake::ALL.into_iter().find(|mistake| environment.makes(*mistake));
        Self { mistake, is_away: false, late: vec![], early: vec![] }
    }

    /// What the session is told in the place of this.
    pub fn with_input(&mut self, mut input: Input) -> Vec<Input> {
        let Some(mistake) = self.mistake else { return vec![input] };
        match (&mut input, mistake) {
            (Input::QuantumDone(returned), _) => {
                self.is_away = false;
                let answers = returned.iter_mut().flat_map(|(_, report)| &mut report.answers);
                answers.for_each(|answer| see_wrong(answer, mistake));
            }
            (Input::Changes { changes, .. }, Mistake::ForgetsWhatCounted) => {
                changes.iter_mut().for_each(|change| change.source = None);
            }
            (Input::Changes { sender, .. }, Mistake::ForgetsToAnswer) if self.is_away => {
                let (nobody, answer) = oneshot::channel();
                mem::forget((mem::replace(sender, nobody), answer));
            }
            _ => {}
        }
        let waits = matches!(input, Input::Changes { .. } | Input::Question { .. });
        if !waits {
            return vec![input];
        }
        self.late.push(input);
        match self.is_away && mistake == Mistake::ForgetsToWakeUp {
            true => vec![],
            false => mem::take(&mut self.late),
        }
    }

    /// What the session is told beside.
    pub fn early(&mut self) -> Option<Input> {
        self.early.pop()
    }

    /// What is done in the place of this.
    pub fn with_effects(&mut self, mut effects: Vec<Effect>) -> Vec<Effect> {
        let Some(mistake) = self.mistake else { return effects };
        effects.retain_mut(|effect| {
            match (effect, mistake) {
                (Effect::Run(_), _) => self.is_away = true,
                (Effect::Forget, Mistake::LeavesRecords) => return false,
                (Effect::Join { subscribe, .. }, Mistake::ResumesOneTooLate) => {
                    subscribe.from = subscribe.from.map(FrameSequence::next);
                }
                (
                    Effect::Keep { ticket, what: Kept::Updates(..) },
                    Mistake::AcknowledgesTooEarly,
                ) => {
                    self.early.push(Input::KeepDone { ticket: *ticket, kept: Ok(()) });
                }
                (Effect::Announce { bodies, .. }, _) => {
                    bodies.iter_mut().for_each(|body| tell_wrong(body, mistake));
                }
                (Effect::AnswerReader(_, answer), _) => {
                    let states = answer.iter_mut().flat_map(|reading| &mut reading.state);
                    states.for_each(|state| read_wrong(state, mistake));
                }
                _ => {}
            }
            true
        });
        effects
    }
}

/// What rows say is not seen, or not so.
fn see_wrong(answer: &mut Answer, mistake: Mistake) {
    let Answer::Probes(ProbedState { verdict, system_version, .. }) = answer else { return };
    match mistake {
        Mistake::OverlooksAlterations => verdict.faults = Faults::default(),
        Mistake::ComparesWithTheFirst if system_version.0 > 0 => {
            verdict.faults = Faults { corrupted: 1, first_row: Some(0), ..verdict.faults };
        }
        _ => {}
    }
}

fn tell_wrong(body: &mut FrameBody, mistake: Mistake) {
    let (FrameBody::Solution(solution) | FrameBody::Snapshot(solution)) = body else { return };
    match mistake {
        Mistake::TellsRelativeResidual => solution.residual_norm = solution.relative_residual,
        Mistake::TakesSolvedForExact if solution.converged => {
            solution.accuracy.iter_mut().for_each(|known| known.error_bound.absolute = 0.0);
        }
        _ => {}
    }
}

fn read_wrong(state: &mut SolutionState, mistake: Mistake) {
    match mistake {
        Mistake::TellsOldVersion => {
            state.system_version.0 = state.system_version.0.saturating_sub(1);
        }
        Mistake::TellsRelativeResidual => state.residual_norm = state.relative_residual,
        Mistake::TakesSolvedForExact if state.converged => {
            state.accuracy.iter_mut().for_each(|known| known.error_bound.absolute = 0.0);
        }
        _ => {}
    }
}

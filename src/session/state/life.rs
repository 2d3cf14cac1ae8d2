//! What a session is.

use crate::protocol::frame::EndReason;
use crate::session::messages::SolutionState;
use crate::session::solve::Solve;
use crate::session::state::State;

/// What a session is. Its solve travels and is in exactly one place.
pub enum Life {
    /// Its solve is here: it rests, or is about to ask for the next quantum.
    Home(Box<Solve>),
    /// A worker has its solve.
    Away(AwayFor),
    /// A limit fell while a worker has its solve: it ends when that is back.
    Ending(EndReason),
    /// Its solve was lost with a worker, and it is about to end. Also while the solve is handed over.
    Lost,
    Ended {
        reason: EndReason,
        solution: Option<SolutionState>,
        left: Left,
    },
}

/// What a worker does with a solve.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AwayFor {
    /// At most one iteration beyond its quantum: it is back soon.
    Iterations,
    /// A set-up of the heavy lane, which may take long.
    SetUp,
}

/// What is left of the solve of a session that has ended.
pub enum Left {
    /// The solution can be checked against its system.
    Solve(Box<Solve>),
    /// A worker has it still, or has it again for a check.
    Away,
    Nothing,
}

impl Life {
    /// The solve, if it is here.
    pub fn solve(&self) -> Option<&Solve> {
        match self {
            Self::Home(solve) | Self::Ended { left: Left::Solve(solve), .. } => Some(solve),
            Self::Away(_) | Self::Ending(_) | Self::Lost | Self::Ended { .. } => None,
        }
    }

    pub fn solve_mut(&mut self) -> Option<&mut Solve> {
        match self {
            Self::Home(solve) | Self::Ended { left: Left::Solve(solve), .. } => Some(solve),
            Self::Away(_) | Self::Ending(_) | Self::Lost | Self::Ended { .. } => None,
        }
    }

    /// Takes the solve out, if it is here. [`send_out`](Self::send_out) is to follow.
    pub fn take_solve(&mut self) -> Option<Box<Solve>> {
        match self {
            Self::Home(_) => match std::mem::replace(self, Self::Lost) {
                Self::Home(solve) => Some(solve),
                _ => None,
            },
            Self::Ended { left, .. } => match std::mem::replace(left, Left::Nothing) {
                Left::Solve(solve) => Some(solve),
                other => {
                    *left = other;
                    None
                }
            },
            Self::Away(_) | Self::Ending(_) | Self::Lost => None,
        }
    }

    /// A worker has the solve from now on.
    pub fn send_out(&mut self, away_for: AwayFor) {
        match self {
            Self::Ended { left, .. } => *left = Left::Away,
            Self::Home(_) | Self::Away(_) | Self::Ending(_) | Self::Lost => {
                *self = Self::Away(away_for);
            }
        }
    }

    /// Whether a worker has the solve.
    pub fn is_away(&self) -> bool {
        matches!(self, Self::Away(_) | Self::Ending(_) | Self::Ended { left: Left::Away, .. })
    }
}

impl State {
    /// Whether it has neither ended nor is about to.
    pub(super) fn is_running(&self) -> bool {
        !matches!(self.life, Life::Ending(_) | Life::Ended { .. })
    }

    pub(super) fn has_ended(&self) -> bool {
        matches!(self.life, Life::Ended { .. })
    }

    /// Whether it has ended here to go on from the store.
    pub(super) fn has_parked(&self) -> bool {
        let Life::Ended { reason, .. } = &self.life else { return false };
        matches!(reason, EndReason::Evicted | EndReason::Moved)
    }
}

//! What a session is.

use crate::protocol::frame::EndReason;
use crate::session::messages::SolutionState;
use crate::session::solve::Solve;
use crate::session::state::State;

/// What a session is. Its solve travels and is in exactly one place.
pub enum Lifecycle {
    /// Its solve is here: it rests, or is about to ask for the next quantum.
    Local(Box<Solve>),
    /// A worker has its solve.
    OnWorker(WorkerTask),
    /// A limit fell while a worker has its solve: it ends when that is back.
    Ending(EndReason),
    /// Its solve was lost with a worker, and it is about to end. Also while the solve is handed over.
    Lost,
    Ended {
        reason: EndReason,
        solution: Option<SolutionState>,
        solve: EndedSolve,
    },
}

/// What a worker does with a solve.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WorkerTask {
    /// At most one iteration beyond its quantum: it is back soon.
    Iterations,
    /// A set-up of the heavy lane, which may take long.
    Setup,
}

/// What is left of the solve of a session that has ended.
pub enum EndedSolve {
    /// The solution can be checked against its system.
    Retired(Box<Solve>),
    /// A worker has it still, or has it again for a check.
    OnWorker,
    Dropped,
}

impl Lifecycle {
    /// The solve, if it is here.
    pub fn solve(&self) -> Option<&Solve> {
        match self {
            Self::Local(solve) | Self::Ended { solve: EndedSolve::Retired(solve), .. } => {
                Some(solve)
            }
            Self::OnWorker(_) | Self::Ending(_) | Self::Lost | Self::Ended { .. } => None,
        }
    }

    pub fn solve_mut(&mut self) -> Option<&mut Solve> {
        match self {
            Self::Local(solve) | Self::Ended { solve: EndedSolve::Retired(solve), .. } => {
                Some(solve)
            }
            Self::OnWorker(_) | Self::Ending(_) | Self::Lost | Self::Ended { .. } => None,
        }
    }

    /// Takes the solve out, if it is here. [`mark_on_worker`](Self::mark_on_worker) is to follow.
    pub fn take_solve(&mut self) -> Option<Box<Solve>> {
        match self {
            Self::Local(_) => match std::mem::replace(self, Self::Lost) {
                Self::Local(solve) => Some(solve),
                _ => None,
            },
            Self::Ended { solve: ended, .. } => match std::mem::replace(ended, EndedSolve::Dropped)
            {
                EndedSolve::Retired(solve) => Some(solve),
                other => {
                    *ended = other;
                    None
                }
            },
            Self::OnWorker(_) | Self::Ending(_) | Self::Lost => None,
        }
    }

    /// A worker has the solve from now on.
    pub fn mark_on_worker(&mut self, task: WorkerTask) {
        match self {
            Self::Ended { solve: ended, .. } => *ended = EndedSolve::OnWorker,
            Self::Local(_) | Self::OnWorker(_) | Self::Ending(_) | Self::Lost => {
                *self = Self::OnWorker(task);
            }
        }
    }

    /// Whether a worker has the solve.
    pub fn is_on_worker(&self) -> bool {
        matches!(
            self,
            Self::OnWorker(_) | Self::Ending(_) | Self::Ended { solve: EndedSolve::OnWorker, .. }
        )
    }
}

impl State {
    /// Whether it has neither ended nor is about to.
    pub(super) fn is_running(&self) -> bool {
        !matches!(self.lifecycle, Lifecycle::Ending(_) | Lifecycle::Ended { .. })
    }

    pub(super) fn has_ended(&self) -> bool {
        matches!(self.lifecycle, Lifecycle::Ended { .. })
    }

    /// Whether it has ended here to go on from the store.
    pub(super) fn is_evicted(&self) -> bool {
        let Lifecycle::Ended { reason, .. } = &self.lifecycle else { return false };
        matches!(reason, EndReason::Evicted | EndReason::Moved)
    }
}

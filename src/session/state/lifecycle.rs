//! The lifecycle states of a session.

use crate::protocol::frame::EndReason;
use crate::session::messages::SolutionState;
use crate::session::solve::Solve;
use crate::session::state::State;

/// The lifecycle state of a session, which also determines who holds its solve.
pub enum Lifecycle {
    /// The session holds the solve, and is either idle or about to request a quantum.
    Local(Box<Solve>),
    /// A worker holds the solve.
    OnWorker(WorkerTask),
    /// A worker holds the solve, and the session will end when it returns.
    Ending(EndReason),
    /// The solve was lost in a worker panic, and the session is about to end. Also a placeholder
    /// while the solve is being handed to a worker.
    Lost,
    Ended {
        reason: EndReason,
        solution: Option<SolutionState>,
        solve: EndedSolve,
    },
}

/// The kind of work that a worker is doing on a solve.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WorkerTask {
    /// Iterations, which overrun the quantum by at most one iteration.
    Iterations,
    /// A setup in the heavy lane, which may take a long time.
    Setup,
}

/// The solve of an ended session.
pub enum EndedSolve {
    /// The solve is retained so that the solution can be verified against its system.
    Retired(Box<Solve>),
    /// A worker holds the solve, either for its last quantum or for a query.
    OnWorker,
    Dropped,
}

impl Lifecycle {
    /// Returns the solve if the session holds it.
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

    /// Takes the solve if the session holds it. To dispatch it, call
    /// [`mark_on_worker`](Self::mark_on_worker) next.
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

    /// Records that a worker now holds the solve.
    pub fn mark_on_worker(&mut self, task: WorkerTask) {
        match self {
            Self::Ended { solve: ended, .. } => *ended = EndedSolve::OnWorker,
            Self::Local(_) | Self::OnWorker(_) | Self::Ending(_) | Self::Lost => {
                *self = Self::OnWorker(task);
            }
        }
    }

    /// Returns whether a worker holds the solve.
    pub fn is_on_worker(&self) -> bool {
        matches!(
            self,
            Self::OnWorker(_) | Self::Ending(_) | Self::Ended { solve: EndedSolve::OnWorker, .. }
        )
    }
}

impl State {
    /// Returns whether the session is neither ending nor ended.
    pub(super) fn is_running(&self) -> bool {
        !matches!(self.lifecycle, Lifecycle::Ending(_) | Lifecycle::Ended { .. })
    }

    pub(super) fn has_ended(&self) -> bool {
        matches!(self.lifecycle, Lifecycle::Ended { .. })
    }

    /// Returns whether the session ended on this node because it was evicted or taken over.
    pub(super) fn is_evicted(&self) -> bool {
        let Lifecycle::Ended { reason, .. } = &self.lifecycle else { return false };
        matches!(reason, EndReason::Evicted | EndReason::Moved)
    }
}

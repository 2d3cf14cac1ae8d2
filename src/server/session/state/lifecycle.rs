//! The lifecycle states of a session.

use weir_protocol::stream::frame::EndReason;

use crate::query::SolutionState;
use crate::solve::Solve;
use crate::state::State;

/// Whether a session is running, ending or ended, and whether its solver is with the session or out
/// on a worker.
pub(crate) enum Lifecycle {
    /// The session holds the solve, and is either idle or about to request a quantum.
    Local(Box<Solve>),
    /// The session is running, and its solver is out on a worker for a time slice.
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

/// Whether a worker is running a session's iterations, which return soon, or a long setup, which
/// reads and shutdown do not wait for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum WorkerTask {
    /// The worker is running solver iterations, so it overruns its time slice by at most one
    /// iteration.
    Iterations,
    /// The worker is running a setup, such as a factorization, in the setup lane, which may take a
    /// long time.
    Setup,
}

/// What has become of an ended session's solver: retained for verification, still on a worker, or
/// dropped.
pub(crate) enum EndedSolve {
    /// The solve is retained so that the solution can be verified against its system.
    Retired(Box<Solve>),
    /// A worker holds the solve, either for its last quantum or for a query.
    OnWorker,
    Dropped,
}

impl Lifecycle {
    /// Returns the session's solver, or `None` if it is out on a worker or has been lost or
    /// dropped.
    pub(crate) fn solve(&self) -> Option<&Solve> {
        match self {
            Self::Local(solve) | Self::Ended { solve: EndedSolve::Retired(solve), .. } => {
                Some(solve)
            }
            Self::OnWorker(_) | Self::Ending(_) | Self::Lost | Self::Ended { .. } => None,
        }
    }

    pub(crate) fn solve_mut(&mut self) -> Option<&mut Solve> {
        match self {
            Self::Local(solve) | Self::Ended { solve: EndedSolve::Retired(solve), .. } => {
                Some(solve)
            }
            Self::OnWorker(_) | Self::Ending(_) | Self::Lost | Self::Ended { .. } => None,
        }
    }

    /// Takes the solve if the session holds it. To dispatch it, call
    /// [`mark_on_worker`](Self::mark_on_worker) next.
    pub(crate) fn take_solve(&mut self) -> Option<Box<Solve>> {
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

    /// Records that the session's solver has been handed to a worker for `task`.
    pub(crate) fn mark_on_worker(&mut self, task: WorkerTask) {
        match self {
            Self::Ended { solve: ended, .. } => *ended = EndedSolve::OnWorker,
            Self::Local(_) | Self::OnWorker(_) | Self::Ending(_) | Self::Lost => {
                *self = Self::OnWorker(task);
            }
        }
    }

    /// Returns whether the session's solver is currently out on a worker for a time slice.
    pub(crate) fn is_on_worker(&self) -> bool {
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

    /// Returns whether the session ended on this node because it was evicted, taken over or lost.
    pub(super) fn is_evicted(&self) -> bool {
        let Lifecycle::Ended { reason, .. } = &self.lifecycle else { return false };
        matches!(reason, EndReason::Evicted | EndReason::Moved | EndReason::Lost)
    }
}

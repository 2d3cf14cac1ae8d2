//! The `end` frame, and the reasons why a stream ends.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::json::{finite, is_default};
use crate::problem::ProblemKind;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct End {
    /// The reason why the stream ended.
    pub reason: EndReason,
    /// Human-readable explanation of why the session's stream ended.
    pub detail: String,
    /// Number of iterations completed since the session was opened or last restored.
    pub iterations: u64,
    /// The last known residual norm `‖b − A x‖₂` when the stream ended; `null` if there is none.
    #[serde(serialize_with = "finite")]
    pub residual_norm: Option<f64>,
    /// `residual_norm / ‖b‖₂`, or `residual_norm` if `b = 0`; `null` if there is no known state.
    #[serde(serialize_with = "finite")]
    pub relative_residual: Option<f64>,
    /// Present if `residual_norm` and `relative_residual` are upper bounds instead of measurements.
    #[serde(default, skip_serializing_if = "is_default")]
    pub residual_is_bound: bool,
    /// Milliseconds since the session opened; 0 if unknown.
    pub elapsed_ms: f64,
    /// Number of floating-point operations since the session was opened or last restored.
    pub flops: u64,
}

/// Why a session's stream of frames ended: the solve converged or failed, a limit was reached, the
/// session was moved or deleted, or the subscriber or server went away.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum EndReason {
    Converged,
    MaxIterations,
    TimeBudget,
    Breakdown,
    Indefinite,
    Diverged,
    Stagnated,
    Singular,
    PrecisionLimit,
    UnsuitablePreconditioner,
    /// The solve needs more memory than is available. If the session is persisted and no node has
    /// enough memory for it, it remains in the store, and the `end` frame repeats the previous
    /// `sequence`.
    MemoryBudget,
    /// The system's data in memory is corrupted.
    Corrupted,
    /// The session reached its maximum duration.
    Expired,
    /// The session reached its idle timeout.
    Idle,
    /// The session was evicted to the store to free memory. It is restored on the next request.
    Evicted,
    /// Another node has taken over the session.
    Moved,
    /// The store has lost durable updates of the session, or no node has the session any more. In the
    /// second case, the `end` frame repeats the previous `sequence`.
    Lost,
    /// A client deleted the session.
    Deleted,
    /// The last subscriber disconnected.
    SubscriberDisconnected,
    /// The subscriber is no longer authorized to read the session, which keeps running. The `end`
    /// frame repeats the previous `sequence`.
    AccessEnded,
    /// The server is shutting down.
    Draining,
    /// A solver worker failed. This is a bug in weir.
    InternalError,
}

impl EndReason {
    /// Returns whether a session that ends for this reason has reached the end of its lifetime. The
    /// last `x` of such a live session no longer follows the system, and must not pass for a current
    /// one.
    pub fn is_expiry(self) -> bool {
        matches!(self, Self::Expired | Self::Idle | Self::SubscriberDisconnected | Self::TimeBudget)
    }

    /// Returns the kind of problem for a request that needs a solution, if the session has ended
    /// for this reason without one.
    pub fn problem_kind(self) -> ProblemKind {
        match self {
            Self::MaxIterations => ProblemKind::IterationLimit,
            Self::Breakdown => ProblemKind::Breakdown,
            Self::Indefinite => ProblemKind::Indefinite,
            Self::Diverged => ProblemKind::Diverged,
            Self::Stagnated => ProblemKind::Stagnated,
            Self::Singular => ProblemKind::Singular,
            Self::PrecisionLimit => ProblemKind::PrecisionLimit,
            Self::UnsuitablePreconditioner => ProblemKind::UnsuitablePreconditioner,
            Self::MemoryBudget => ProblemKind::MemoryBudget,
            Self::Corrupted => ProblemKind::Corrupted,
            Self::InternalError => ProblemKind::Internal,
            Self::Draining => ProblemKind::Draining,
            Self::Evicted | Self::Moved => ProblemKind::SolutionNotReady,
            Self::Converged
            | Self::TimeBudget
            | Self::Expired
            | Self::Idle
            | Self::Lost
            | Self::Deleted
            | Self::SubscriberDisconnected
            | Self::AccessEnded => ProblemKind::SessionEnded,
        }
    }

    /// Returns a human-readable explanation of why a stream ended. Reasons that come from the
    /// solver get only a generic one.
    pub fn description(self) -> String {
        let text = match self {
            Self::TimeBudget => "the time budget is exhausted; increase `time_budget_ms`",
            Self::Expired => {
                "the solve reached the server's maximum duration; use a live session, or increase \
                 `--max-session-duration`"
            }
            Self::Idle => {
                "the session reached its idle timeout; open a new session, with a name or \
                 `persistent` to keep it until it is deleted"
            }
            Self::Evicted => "the session was evicted to the store; reconnect to restore it",
            Self::Moved => "another node took over the session; reconnect through any node",
            Self::Lost => {
                "the session ended while it was unreachable, or was lost with its node or by the \
                 store; restore it, or open a new session"
            }
            Self::Deleted => "the session was deleted; open a new session to continue",
            Self::SubscriberDisconnected => {
                "the last subscriber disconnected; open a new session, with a larger \
                 `linger_ms` to allow time to reconnect"
            }
            Self::AccessEnded => {
                "the subscriber is no longer authorized to read the session; reconnect with a \
                 valid API key or token"
            }
            Self::MemoryBudget => {
                "the server has insufficient memory for the solve; delete unused sessions, or \
                 increase `--max-memory`"
            }
            Self::Draining => {
                "the server is shutting down; retry after it has restarted, or use another \
                 server"
            }
            Self::InternalError => "a solver worker failed; please report this bug",
            Self::Converged
            | Self::MaxIterations
            | Self::Breakdown
            | Self::Indefinite
            | Self::Diverged
            | Self::Stagnated
            | Self::Singular
            | Self::PrecisionLimit
            | Self::UnsuitablePreconditioner
            | Self::Corrupted => "the solve ended",
        };
        text.to_owned()
    }

    /// Returns the snake-case name of the reason why a stream ended, as it appears in JSON, such as
    /// `time_budget`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Converged => "converged",
            Self::MaxIterations => "max_iterations",
            Self::TimeBudget => "time_budget",
            Self::Breakdown => "breakdown",
            Self::Indefinite => "indefinite",
            Self::Diverged => "diverged",
            Self::Stagnated => "stagnated",
            Self::Singular => "singular",
            Self::PrecisionLimit => "precision_limit",
            Self::UnsuitablePreconditioner => "unsuitable_preconditioner",
            Self::MemoryBudget => "memory_budget",
            Self::Corrupted => "corrupted",
            Self::Expired => "expired",
            Self::Idle => "idle",
            Self::Evicted => "evicted",
            Self::Moved => "moved",
            Self::Lost => "lost",
            Self::Deleted => "deleted",
            Self::SubscriberDisconnected => "subscriber_disconnected",
            Self::AccessEnded => "access_ended",
            Self::Draining => "draining",
            Self::InternalError => "internal_error",
        }
    }
}

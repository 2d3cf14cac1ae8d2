//! The categories of problems, by which a client chooses an error class and decides whether to retry.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// What a client can do about a problem. Only `unavailable`, `rate_limited` and `capacity` can pass
/// without a change of the request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ProblemCategory {
    /// The system, the update or an index is invalid.
    InvalidData,
    /// An option or another field of the request is invalid.
    InvalidOption,
    /// The session has no unknown, edge or output of this name.
    UnknownName,
    /// The system has no solution, or the method cannot find one.
    Unsolvable,
    /// The API key or token is missing or invalid.
    Unauthenticated,
    /// The caller or the agent is not allowed to do this.
    Forbidden,
    /// There is no session with this name or ID.
    SessionNotFound,
    /// The session has ended.
    SessionEnded,
    /// The name belongs to a different session.
    SessionExists,
    /// A failover has lost acknowledged updates. Resend them.
    UpdateLost,
    /// The failure is temporary. Retry, after `retry_after_s` if that is given.
    Unavailable,
    /// The caller has exceeded a rate limit. Retry after `retry_after_s`.
    RateLimited,
    /// A limit of the server or the tenant is reached. Retry only if `retry_after_s` is given.
    Capacity,
    /// An update of a feed was skipped or missed. The session continues to solve its system.
    Feed,
    /// The request is rejected for another reason, and so would a retry be.
    Rejected,
    /// The server has failed.
    Internal,
}

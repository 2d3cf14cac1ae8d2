//! [`HistoryError`]: why a past state cannot be read.

use serde::{Deserialize, Serialize};
use weir_policy::ids::SystemVersion;
use weir_protocol::history::PastPoint;
use weir_protocol::problem::{Problem, ProblemKind};
use weir_protocol::values::timestamp::Timestamp;

use super::SHORT_RETRY;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum HistoryError {
    #[error("the option `history` needs a store, and this server has none")]
    NoStore,
    #[error("the session has no history")]
    Off,
    #[error("a signed link shows only the present")]
    SignedLink,
    #[error("{0} is in the future")]
    Future(PastPoint),
    #[error("{point} is not retained: the history starts with version {} at {time}", version.0)]
    TooOld { point: PastPoint, version: SystemVersion, time: Timestamp },
    /// The version was never durable, or its record is lost.
    #[error("the history lacks {0}")]
    Missing(PastPoint),
    #[error("the latest updates have yet to reach the store")]
    NotStored,
    #[error("a part of the history is damaged: {0}")]
    Damaged(String),
    #[error("the range is reversed: {since} is later than {at}")]
    Reversed { since: PastPoint, at: PastPoint },
    #[error("alarm {0} is from before the session was restored from a backup")]
    ForeignAlarm(u64),
    #[error("the versions that were being read have been removed from the history meanwhile")]
    Overtaken,
}

impl From<HistoryError> for Problem {
    fn from(error: HistoryError) -> Self {
        let problem = |kind| Self::new(kind, error.to_string());
        match error {
            HistoryError::NoStore => problem(ProblemKind::InvalidRequest)
                .with_hint("remove the option, or start the server with a `--store`"),
            HistoryError::Off => problem(ProblemKind::NotInHistory).with_hint(
                "send `{\"history\": \"24h\"}` to `PATCH /api/v1/sessions/{id}/options`; the history \
                 starts then",
            ),
            HistoryError::SignedLink => problem(ProblemKind::InsufficientPermissions)
                .with_hint("use an API key or token with the `read` permission"),
            HistoryError::Future(_) => problem(ProblemKind::NotInHistory).with_hint(
                "a number is a version, and a time without an offset is in UTC; write times like \
                 2027-01-31T14:03:00Z",
            ),
            HistoryError::TooOld { version: SystemVersion(0), .. } => problem(ProblemKind::NotInHistory).with_hint(
                "the session is not that old; times are those at which the server applied the updates, \
                 not their timestamps",
            ),
            HistoryError::TooOld { .. } => problem(ProblemKind::NotInHistory)
                .with_hint("to retain more from now on, raise the options `history` and `history_bytes`"),
            HistoryError::Missing(_) => problem(ProblemKind::NotInHistory).with_hint(
                "versions jump at a restart, eviction or failover; `GET /api/v1/sessions/{id}/history` lists them",
            ),
            HistoryError::NotStored => problem(ProblemKind::SolutionNotReady).with_retry_after(SHORT_RETRY),
            HistoryError::Damaged(_) => problem(ProblemKind::NotInHistory)
                .with_hint("the session itself is not affected, nor are the other parts of its history"),
            HistoryError::Reversed { .. } => problem(ProblemKind::InvalidQuery),
            HistoryError::ForeignAlarm(_) | HistoryError::Overtaken => problem(ProblemKind::NotInHistory),
        }
    }
}

//! [`NodeError`], the error of every request to a node or one of its sessions, and the problem that
//! a client receives for it.

mod history;

use std::time::Duration;

use actix::MailboxError;
pub use history::HistoryError;
use serde::{Deserialize, Serialize};
use weir_policy::access::{Permission, ScopeError};
use weir_policy::admission::Overload;
use weir_policy::epochs::VersionError;
use weir_policy::ids::{SessionId, SessionName};
use weir_policy::names::NameError;
use weir_policy::request_memory::MemoryError;
use weir_policy::roster::RosterError;
use weir_protocol::problem::{Problem, ProblemKind};
use weir_solver::NetworkError;
use weir_solver::advanced::{ByteSize, Diagnosis};
use weir_store::feed_log::FeedError;
use weir_store::{NodeAddress, StorageError};

/// `Retry-After` for a condition that ends when the requests in progress complete.
pub(crate) const SHORT_RETRY: Duration = Duration::from_secs(1);
/// `Retry-After` for an overloaded or unavailable server.
const LONG_RETRY: Duration = Duration::from_secs(2);

/// The reason why a node could not carry out a request from a client or another node.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, thiserror::Error)]
pub enum NodeError {
    // The request.
    #[error("the `{0}` permission is required; use an API key or token that grants it")]
    Forbidden(Permission),
    #[error("the API key or token is limited to given sessions, so {0}")]
    OutOfScope(#[from] ScopeError),
    #[error("session {0} not found; check the session ID, or open a new session")]
    UnknownSession(SessionId),
    #[error(transparent)]
    Name(#[from] NameError),
    #[error(transparent)]
    Version(#[from] VersionError),
    #[error("index out of range: expected an index below {unknowns}, the number of unknowns")]
    OutOfRange { unknowns: usize },
    /// The request names an unknown or an output that the system does not have.
    #[error("{0}")]
    Selection(Box<NetworkError>),

    // The session.
    #[error("this request requires a live session, but the session was not opened with `live`")]
    NotLive,
    #[error("the session has ended; open a new session")]
    Ended,
    #[error("the session is being moved to the store or to another node; retry shortly")]
    Evicted,
    #[error("the session is busy with a long setup; retry later")]
    InSetup,
    #[error(
        "no solution is available; check `GET /api/v1/status/{{id}}`: if the session is still \
         running, retry when its setup has finished; if it has ended, open a new session"
    )]
    NoSolution,
    #[error("there is no alarm {after}: the session has had {last_id}")]
    UnknownAlarm { after: u64, last_id: u64 },
    #[error(transparent)]
    History(#[from] HistoryError),
    /// The solver failed, for example because a factorization does not fit in memory.
    #[error("{detail}")]
    Solver { kind: ProblemKind, detail: String },
    #[error(
        "the session is not certified: it was opened without `swarm_enabled`, or its server has \
         no validator list"
    )]
    NotCertified,
    #[error("timed out before the requested version was solved and submitted to the validators")]
    NotCertifiedYet,

    // Limits.
    #[error(transparent)]
    Overloaded(#[from] Overload),
    #[error(transparent)]
    Memory(#[from] MemoryError),
    #[error("too many requests are waiting for this session's solution ({waiting}); retry later")]
    TooManyReaders { waiting: usize },
    #[error("too many queries are waiting for this session ({waiting}); retry later")]
    TooManyWaiting { waiting: usize },
    #[error(
        "too many edits are pending for this session ({pending}, limit {max_pending}); wait for \
         acknowledgements, then retry"
    )]
    TooManyPending { pending: usize, max_pending: usize },
    #[error("another replacement of this session's system is waiting to be applied; retry later")]
    ReplacementPending,

    // The store.
    #[error(
        "cannot access the store ({0}); retry later, and if this persists, check the server's \
         `--store`"
    )]
    Store(#[from] StorageError),
    #[error("the store that holds the session is unavailable; retry later")]
    StoreUnavailable,
    #[error("the store is full, so nothing was created or applied")]
    StoreFull,
    /// The updates are applied in memory, but the store has failed, so they may or may not survive. Or
    /// the session has left its node after a part of them.
    #[error(
        "the store is unavailable or the session was interrupted, so the outcome of these updates is unknown"
    )]
    InDoubt,
    /// The creation has failed, but the store or another node may have the session.
    #[error("the creation was interrupted, so the session may or may not exist")]
    CreationInDoubt,
    #[error(transparent)]
    Feed(#[from] FeedError),
    #[error("session {session} is damaged in the store ({error})")]
    RestoreFailed { session: SessionId, error: String },
    #[error(
        "session {} is damaged in the store ({error})",
        name.clone().unwrap_or_else(|| session.to_string())
    )]
    ExportFailed {
        session: SessionId,
        /// `TENANT/NAME`, if that part of the records can be read.
        name: Option<String>,
        error: String,
    },
    #[error(
        "the name `{name}` may belong to session {session}, whose name cannot be read from the store"
    )]
    NameUncertain { name: SessionName, session: SessionId },
    #[error("session {session} has ended but could not be deleted from the store: {error}")]
    DeleteFailed { session: SessionId, error: StorageError },

    // The node and its cluster.
    #[error("session {session} is owned by node {owner}; send the request to that node")]
    OwnedElsewhere { session: SessionId, owner: NodeAddress },
    #[error(
        "node {owner} may own the session but is unreachable from this node; retry later or send \
         the request to that node"
    )]
    Unreachable { owner: NodeAddress },
    /// Replaces the two errors above for a caller that may not learn addresses.
    #[error("the node that owns the session is unreachable; retry later")]
    OwnerUnavailable,
    #[error("the server's lease has expired, so another server may have taken over the session")]
    LeaseExpired,
    /// A request forwarded to another node failed because the response exceeds the message size
    /// limit, or because the two nodes disagree about what is a valid request or response.
    #[error(
        "cannot relay the response from another node; send the request directly to the session's \
         owner (`owner` in the session's status), or check that all nodes run the same version \
         of weir"
    )]
    RelayFailed,
    #[error(
        "the feature `{feature}` needs store format {format}, which not every node supports yet"
    )]
    UpgradeIncomplete { feature: String, format: u8 },
    #[error("the server is shutting down; retry later or use another server")]
    Draining,
    #[error(
        "the request was interrupted by a server shutdown or an internal failure; retry later or \
         use another server"
    )]
    Stopped,

    // An import.
    /// The session to import has an agent's key that its new tenant cannot register.
    #[error("cannot register the key of agent `{agent}`: {error}")]
    AgentKey { agent: String, error: RosterError },
}

impl NodeError {
    /// Returns whether the session has left the node, in which case the request had no effect.
    pub fn has_moved(&self) -> bool {
        matches!(self, Self::OwnedElsewhere { .. } | Self::Evicted)
    }

    /// Returns whether the session does not exist. A damaged one still does.
    pub fn is_gone(&self) -> bool {
        matches!(self, Self::UnknownSession(_))
    }

    /// Returns whether the request failed because the session has lost, for example in a failover,
    /// the update that produced the system version that the client requires.
    pub fn is_update_lost(&self) -> bool {
        matches!(self, Self::Version(VersionError::Lost { .. }))
    }

    /// Returns whether the node is shutting down or has stopped, so that another node may take over
    /// the session.
    pub fn is_draining(&self) -> bool {
        matches!(self, Self::Draining | Self::Stopped)
    }

    /// Returns whether a quota of the tenant, and not a limit of the node, rejected the session.
    pub fn is_quota(&self) -> bool {
        matches!(self, Self::Overloaded(Overload::Quota(_)))
    }

    /// Returns the label for metrics and logs, if this error is the rejection of a new session.
    pub fn rejection_reason(&self) -> Option<&'static str> {
        match self {
            Self::Overloaded(Overload::Quota(_)) => Some("quota"),
            Self::Overloaded(_) => Some("overloaded"),
            Self::Draining => Some("draining"),
            _ => None,
        }
    }

    /// Returns the error without the addresses of nodes and the messages of the store.
    #[must_use]
    pub fn redacted(self) -> Self {
        match self {
            Self::OwnedElsewhere { .. } | Self::Unreachable { .. } => Self::OwnerUnavailable,
            Self::Store(StorageError::Full) => Self::StoreFull,
            Self::Store(_) | Self::Feed(_) | Self::DeleteFailed { .. } => Self::StoreUnavailable,
            Self::RestoreFailed { session, .. } | Self::ExportFailed { session, .. } => {
                Self::RestoreFailed { session, error: "its records are unreadable".to_owned() }
            }
            Self::NameUncertain { .. } => Self::StoreUnavailable,
            error => error,
        }
    }
}

impl From<MailboxError> for NodeError {
    fn from(_: MailboxError) -> Self {
        Self::Stopped
    }
}

impl From<NetworkError> for NodeError {
    fn from(error: NetworkError) -> Self {
        Self::Selection(Box::new(error))
    }
}

impl From<weir_solver::Error> for NodeError {
    fn from(error: weir_solver::Error) -> Self {
        match error.diagnosis() {
            Diagnosis::Network(error) => error.clone().into(),
            _ => Self::Solver {
                kind: ProblemKind::from_solver_error(&error),
                detail: error.to_string(),
            },
        }
    }
}

impl From<NodeError> for Problem {
    fn from(error: NodeError) -> Self {
        use NodeError as Error;
        use ProblemKind as Kind;

        let detail = error.to_string();
        let problem = |kind| Self::new(kind, &detail);
        let temporary = |kind, retry_after| problem(kind).with_retry_after(retry_after);

        match error {
            Error::Forbidden(permission) => Self::forbidden(permission),
            Error::OutOfScope(_) => problem(Kind::InsufficientPermissions)
                .with_hint("ask the operator for an API key or token without `sessions`"),
            Error::UnknownSession(_)
            | Error::Name(NameError::Unknown(_)) => problem(Kind::UnknownSession),
            Error::RestoreFailed { session, .. } | Error::ExportFailed { session, .. } => {
                problem(Kind::SessionDamaged).with_hint(format!(
                    "if a node has logged `copy_saved` for the session, that file has all its \
                     updates; otherwise save what is intact with `weir backup --salvage`. Then \
                     delete the session (`DELETE /api/v1/sessions/{session}`), and restore the file"
                ))
            }
            Error::NameUncertain { session, .. } => problem(Kind::SessionDamaged).with_hint(format!(
                "see the server's log for the cause; if that session is damaged, an administrator \
                 must delete it (`DELETE /api/v1/sessions/{session}`), and restore it from a backup"
            )),
            Error::Name(NameError::Taken(name)) => problem(Kind::SessionExists).with_hint(format!(
                "use the existing session, replace its system (`PUT \
                 /api/v1/sessions/{name}/system`, or `Live.replace` in Python), change its options \
                 (`PATCH /api/v1/sessions/{name}/options`), or delete it first"
            )),
            Error::Version(VersionError::Lost { .. } | VersionError::Forgotten { .. }) => {
                problem(Kind::UpdateLost).with_hint(
                    "resend the lost updates in order; those with a `sequence` or `update_id` are \
                     applied only once",
                )
            }
            Error::Version(VersionError::NotReached { .. }) => {
                temporary(Kind::VersionNotReached, SHORT_RETRY).with_hint(
                    "retry shortly; if this persists, check that `at_least` is the \
                     `system_version` of an acknowledged update of this session",
                )
            }
            Error::OutOfRange { .. } => problem(Kind::InvalidRequest),
            Error::Selection(error) => Self::from(&*error),
            Error::AgentKey { error, .. } => {
                let is_full = error == RosterError::Full;
                problem(if is_full { Kind::TooManyAgents } else { Kind::AgentConflict }).with_hint(
                    "remove an agent with `DELETE /api/v1/swarm/agents/{node_id}`, and \
                     repeat the import",
                )
            }
            Error::NotLive => problem(Kind::NotLive).with_hint(
                "create a session with `\"options\": {\"live\": true}`, or with `weir.live` in \
                 Python",
            ),
            Error::Ended => problem(Kind::SessionEnded),
            Error::InSetup | Error::NoSolution | Error::TooManyReaders { .. } => {
                temporary(Kind::SolutionNotReady, LONG_RETRY)
            }
            Error::Solver { kind, .. } => problem(kind),
            Error::History(error) => error.into(),
            Error::UnknownAlarm { .. } => problem(Kind::InvalidRequest).with_hint(
                "the session may have been created again, or restored from a backup; read its \
                 alarms from the start",
            ),
            Error::NotCertified => problem(Kind::NotCertified).with_hint(
                "create the session with `swarm_enabled`, and start every node with \
                 `--validators`, including the `owner` shown in the session's status",
            ),
            Error::NotCertifiedYet => temporary(Kind::SolutionNotReady, LONG_RETRY)
                .with_hint("retry, or increase `wait_ms`"),
            Error::Overloaded(Overload::Sessions { .. }) => {
                temporary(Kind::TooManySessions, LONG_RETRY)
            }
            Error::Overloaded(Overload::Streams { .. }) => {
                temporary(Kind::TooManyStreams, LONG_RETRY)
            }
            Error::Overloaded(overload @ Overload::Memory { needed_bytes, limit_bytes, .. })
                if overload.is_permanent() =>
            {
                let detail = format!(
                    "the session needs {}, but the server's memory limit is {}",
                    ByteSize(needed_bytes),
                    ByteSize(limit_bytes)
                );
                Self::new(Kind::InsufficientMemory, detail)
                    .with_hint("make the session smaller, or start the server with a larger `--max-memory`")
            }
            Error::Overloaded(Overload::Backup { .. }) => problem(Kind::InsufficientMemory).with_hint(
                "make the session smaller, or start the server with a larger `--memory-limit` or \
                 `--max-request-memory`",
            ),
            Error::Overloaded(Overload::Memory { .. }) => {
                temporary(Kind::InsufficientMemory, LONG_RETRY)
            }
            Error::Overloaded(Overload::Quota(error)) => error.into(),
            Error::Overloaded(Overload::Stored { .. }) => problem(Kind::StoredLimitReached).with_hint(
                "delete live sessions that are no longer needed, or start the server with a larger \
                 `--max-stored`",
            ),
            Error::Memory(error) => error.into(),
            Error::TooManyWaiting { .. } => temporary(Kind::Busy, SHORT_RETRY),
            Error::TooManyPending { .. } | Error::ReplacementPending => {
                temporary(Kind::TooManyUpdates, SHORT_RETRY)
            }
            Error::StoreFull => problem(Kind::StoreFull)
                .with_hint("delete sessions or feeds, free disk space, or raise `maxmemory` in Redis"),
            Error::Store(StorageError::Full) | Error::Feed(FeedError::Full) => Error::StoreFull.into(),
            Error::Store(_) => temporary(Kind::StoreUnavailable, LONG_RETRY),
            Error::Evicted | Error::StoreUnavailable => {
                temporary(Kind::StoreUnavailable, SHORT_RETRY)
            }
            Error::InDoubt => temporary(Kind::OutcomeUnknown, SHORT_RETRY).with_hint(
                "retry if the update has a `sequence` or `update_id`; without one, a retry may \
                 apply it twice, so set the affected entries to their intended values instead",
            ),
            Error::CreationInDoubt => temporary(Kind::OutcomeUnknown, LONG_RETRY).with_hint(
                "retry if the request has a `session_id`; without one, a retry may create a second \
                 session, so check `GET /api/v1/sessions` first",
            ),
            Error::Feed(FeedError::TooMany(_)) => {
                problem(Kind::TooManyFeeds).with_hint("use an existing feed, or delete one")
            }
            Error::Feed(FeedError::OverQuota { .. }) => problem(Kind::TooManyFeeds)
                .with_hint("delete a feed, or ask the operator about the `stored_bytes` quota"),
            Error::Feed(FeedError::TooLarge) => {
                problem(Kind::BodyTooLarge).with_hint("split it into several updates")
            }
            Error::Feed(FeedError::Held { .. } | FeedError::FollowerBehind { .. }) => {
                temporary(Kind::FollowerBehind, LONG_RETRY).with_hint(
                    "retry; if this persists, make room for that session on the server, or delete it",
                )
            }
            Error::Feed(FeedError::Exists(_)) => problem(Kind::FeedExists)
                .with_hint("to replace it, first delete it and the sessions that follow it"),
            Error::Feed(FeedError::Damaged { .. }) => problem(Kind::FeedDamaged)
                .with_hint("delete the feed, or save its other updates with `weir backup --salvage`"),
            Error::Feed(FeedError::Overrun(_)) => temporary(Kind::Busy, SHORT_RETRY),
            Error::Feed(FeedError::Store(_)) => temporary(Kind::StoreUnavailable, LONG_RETRY)
                .with_hint("retry later; meanwhile, `settled=0` reads the current iterate"),
            Error::DeleteFailed { .. } => temporary(Kind::StoreUnavailable, LONG_RETRY).with_hint(
                "retry until the response is 204 or 404; until then, the session could reappear \
                 after a server crash",
            ),
            Error::OwnedElsewhere { owner, .. } => {
                problem(Kind::NotSessionOwner).with_owner(owner.to_string())
            }
            Error::Unreachable { owner } => {
                temporary(Kind::OwnerUnreachable, SHORT_RETRY).with_owner(owner.to_string())
            }
            Error::OwnerUnavailable => temporary(Kind::OwnerUnreachable, SHORT_RETRY),
            Error::LeaseExpired => temporary(Kind::LeaseExpired, SHORT_RETRY)
                .with_hint("retry on another node, or when Redis is reachable again"),
            Error::UpgradeIncomplete { .. } => problem(Kind::UpgradeIncomplete)
                .with_hint("upgrade or stop the nodes for which `weir status` shows an earlier format"),
            Error::RelayFailed => problem(Kind::Internal),
            Error::Draining | Error::Stopped => temporary(Kind::Draining, LONG_RETRY),
        }
    }
}

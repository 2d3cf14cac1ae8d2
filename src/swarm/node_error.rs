//! Why a node did not do what it was asked, by a client or by another node.

use actix::MailboxError;
use serde::{Deserialize, Serialize};

use crate::ids::SessionId;
use crate::policy::access::Permission;
use crate::policy::epochs::VersionError;
use crate::runtime::feed_log::FeedError;
use crate::runtime::storage::{NodeAddress, StorageError};
use crate::session::messages::{OpenError, QueryError, SessionError, SolutionError};

/// Why a node did not do what it was asked.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, thiserror::Error)]
pub enum NodeError {
    #[error(transparent)]
    Rejected(#[from] OpenError),
    #[error("there is no session {0}")]
    UnknownSession(SessionId),
    #[error("the caller may not `{0}`")]
    Forbidden(Permission),
    #[error(transparent)]
    SolutionUnavailable(#[from] SolutionError),
    #[error("the store cannot be read: {0}")]
    Store(#[from] StorageError),
    #[error("what is kept of session {session} cannot be gone on with: {error}")]
    RestoreFailed { session: SessionId, error: String },
    #[error("session {session} has ended, but the store still has it: {error}")]
    DeleteFailed { session: SessionId, error: StorageError },
    #[error("session {session} is at the node {owner}")]
    OwnedElsewhere { session: SessionId, owner: NodeAddress },
    #[error("the node {owner} may have the session, and cannot be reached from this one")]
    Unreachable { owner: NodeAddress },
    #[error(transparent)]
    Feed(#[from] FeedError),
    /// The session itself has refused.
    #[error(transparent)]
    Unavailable(#[from] QueryError),
    /// The answer is too long for a message, or the two nodes do not agree on what was asked.
    #[error("the answer of another node cannot be passed on")]
    RelayFailed,
    #[error("the node has stopped")]
    Stopped,
}

impl NodeError {
    /// Whether the session has left the node, which has done nothing.
    pub fn has_moved(&self) -> bool {
        matches!(self, Self::OwnedElsewhere { .. }) || *self == SessionError::Evicted.into()
    }

    /// Whether the node has refused the request because it may no longer own the session.
    pub fn is_lease_expired(&self) -> bool {
        *self == SessionError::LeaseExpired.into()
    }

    /// Whether the version that the request requires is known to be lost.
    pub fn is_update_lost(&self) -> bool {
        use {QueryError::Session, SessionError::Version};
        matches!(self, Self::Unavailable(Session(Version(VersionError::Lost { .. }))))
    }

    /// Whether the node is at its end, so that another one may go on with the session.
    pub fn is_draining(&self) -> bool {
        matches!(self, Self::Rejected(OpenError::Draining) | Self::Stopped)
            || *self == SessionError::Draining.into()
    }
}

impl From<VersionError> for NodeError {
    fn from(error: VersionError) -> Self {
        SessionError::Version(error).into()
    }
}

impl From<MailboxError> for NodeError {
    fn from(_: MailboxError) -> Self {
        Self::Stopped
    }
}

impl From<NodeError> for SessionError {
    fn from(error: NodeError) -> Self {
        match error {
            NodeError::Rejected(error) => Self::Rejected(error),
            NodeError::UnknownSession(session) => Self::UnknownSession(session),
            NodeError::Forbidden(permission) => Self::Forbidden(permission),
            NodeError::RestoreFailed { session, .. } => Self::Unreadable(session),
            NodeError::OwnedElsewhere { session, owner } => Self::OwnedElsewhere(session, owner),
            NodeError::Store(_) | NodeError::Feed(_) | NodeError::DeleteFailed { .. } => {
                Self::StoreUnavailable
            }
            NodeError::Unreachable { owner } => Self::Unreachable(owner),
            NodeError::Unavailable(QueryError::Session(inner)) => inner,
            NodeError::Unavailable(_)
            | NodeError::RelayFailed
            | NodeError::SolutionUnavailable(_)
            | NodeError::Stopped => Self::Stopped,
        }
    }
}

impl From<SessionError> for NodeError {
    fn from(error: SessionError) -> Self {
        if error == SessionError::Stopped { Self::Stopped } else { Self::Unavailable(error.into()) }
    }
}

impl From<NodeError> for QueryError {
    fn from(error: NodeError) -> Self {
        if let NodeError::Unavailable(inner) = error { inner } else { Self::Session(error.into()) }
    }
}

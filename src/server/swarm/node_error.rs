//! The error type of node operations, which is also sent between nodes.

use actix::MailboxError;
use serde::{Deserialize, Serialize};

use crate::ids::SessionId;
use crate::policy::access::Permission;
use crate::policy::epochs::VersionError;
use crate::policy::names::NameError;
use crate::policy::request_memory::MemoryError;
use crate::runtime::feed_log::FeedError;
use crate::runtime::storage::{NodeAddress, StorageError};
use crate::session::messages::{OpenError, QueryError, SessionError, SolutionError};
use crate::session::query::NetworkQueryError;

/// The reason why a node could not carry out a request from a client or another node.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, thiserror::Error)]
pub enum NodeError {
    #[error(transparent)]
    Rejected(#[from] OpenError),
    #[error("session {0} not found; check the session ID, or open a new session")]
    UnknownSession(SessionId),
    #[error("the `{0}` permission is required; use an API key or token that grants it")]
    Forbidden(Permission),
    #[error(transparent)]
    SolutionUnavailable(#[from] SolutionError),
    #[error(
        "cannot read from the store ({0}); retry later, and if this persists, check the server's \
         `--store`"
    )]
    Store(#[from] StorageError),
    #[error("session {session} cannot be restored from the store ({error}); open a new session")]
    RestoreFailed { session: SessionId, error: String },
    #[error(
        "session {} is unreadable in the store ({error}); an administrator can delete it with \
         `DELETE /api/v1/sessions/{session}`, and restore it from an earlier backup",
        name.clone().unwrap_or_else(|| session.to_string())
    )]
    ExportFailed {
        session: SessionId,
        /// `TENANT/NAME`, if that part of the records can be read.
        name: Option<String>,
        error: String,
    },
    #[error(
        "the session was not imported, because it could not be made durable ({0}); check the \
         server's store, and retry"
    )]
    ImportFailed(StorageError),
    #[error("session {session} has ended but could not be deleted from the store: {error}")]
    DeleteFailed { session: SessionId, error: StorageError },
    #[error("session {session} is owned by node {owner}; send the request to that node")]
    OwnedElsewhere { session: SessionId, owner: NodeAddress },
    #[error(
        "node {owner} may own the session but is unreachable from this node; retry later or send \
         the request to that node"
    )]
    Unreachable { owner: NodeAddress },
    #[error(transparent)]
    Feed(#[from] FeedError),
    /// The session itself rejected the request.
    #[error(transparent)]
    Unavailable(#[from] QueryError),
    #[error(transparent)]
    Network(#[from] NetworkQueryError),
    /// A request forwarded to another node failed because the response exceeds the message size
    /// limit, or because the two nodes disagree about what is a valid request or response.
    #[error(
        "cannot relay the response from another node; send the request directly to the session's \
         owner (`owner` in the session's status), or check that all nodes run the same version \
         of weir"
    )]
    RelayFailed,
    #[error(
        "the request was interrupted by a server shutdown or an internal failure; retry later or \
         use another server"
    )]
    Stopped,
}

impl NodeError {
    /// Returns whether the session has left the node, in which case the request had no effect.
    pub fn has_moved(&self) -> bool {
        matches!(self, Self::OwnedElsewhere { .. }) || *self == SessionError::Evicted.into()
    }

    /// Returns whether the node rejected the request because it may no longer own the session.
    pub fn is_lease_expired(&self) -> bool {
        *self == SessionError::LeaseExpired.into()
    }

    /// Returns whether the request failed because the session has lost, for example in a failover,
    /// the update that produced the system version that the client requires.
    pub fn is_update_lost(&self) -> bool {
        use {QueryError::Session, SessionError::Version};
        matches!(self, Self::Unavailable(Session(Version(VersionError::Lost { .. }))))
    }

    /// Returns whether the node is shutting down or has stopped, so that another node may take over
    /// the session.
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

impl From<MemoryError> for NodeError {
    fn from(error: MemoryError) -> Self {
        QueryError::Memory(error).into()
    }
}

impl From<NameError> for NodeError {
    fn from(error: NameError) -> Self {
        SessionError::Name(error).into()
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
            NodeError::RestoreFailed { session, .. } | NodeError::ExportFailed { session, .. } => {
                Self::Unreadable(session)
            }
            NodeError::OwnedElsewhere { session, owner } => Self::OwnedElsewhere(session, owner),
            NodeError::Store(StorageError::Full) | NodeError::ImportFailed(StorageError::Full) => {
                Self::StoreFull
            }
            NodeError::Store(_)
            | NodeError::ImportFailed(_)
            | NodeError::Feed(_)
            | NodeError::DeleteFailed { .. } => Self::StoreUnavailable,
            NodeError::Unreachable { owner } => Self::Unreachable(owner),
            NodeError::Unavailable(QueryError::Session(inner)) => inner,
            NodeError::Unavailable(_)
            | NodeError::Network(_)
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

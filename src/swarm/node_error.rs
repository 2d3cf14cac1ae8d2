//! Why a node did not do what it was asked, by a client or by another node.

use actix::MailboxError;
use serde::{Deserialize, Serialize};

use crate::ids::SessionId;
use crate::policy::access::Right;
use crate::policy::epochs::VersionError;
use crate::runtime::feed_log::FeedFault;
use crate::runtime::storage::{NodeAddress, StorageFault};
use crate::session::messages::{
    CostsUnavailable, OpenRefused, QuestionUnavailable, SolutionUnavailable,
};

/// Why a node did not do what it was asked.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, thiserror::Error)]
pub enum NodeError {
    #[error(transparent)]
    Refused(#[from] OpenRefused),
    #[error("there is no session {0}")]
    UnknownSession(SessionId),
    #[error("the caller may not `{0}`")]
    Forbidden(Right),
    #[error(transparent)]
    SolutionUnavailable(#[from] SolutionUnavailable),
    #[error("the store cannot be read: {0}")]
    Store(#[from] StorageFault),
    #[error("what is kept of session {session} cannot be gone on with: {fault}")]
    NotRestored { session: SessionId, fault: String },
    #[error("session {session} has ended, but the store still has it: {fault}")]
    NotForgotten { session: SessionId, fault: StorageFault },
    #[error("session {session} is at the node {owner}")]
    Elsewhere { session: SessionId, owner: NodeAddress },
    #[error("the node {owner} may have the session, and cannot be reached from this one")]
    Unreachable { owner: NodeAddress },
    #[error(transparent)]
    Feed(#[from] FeedFault),
    /// The session itself has refused.
    #[error(transparent)]
    Unavailable(#[from] QuestionUnavailable),
    /// The answer is too long for a message, or the two nodes do not agree on what was asked.
    #[error("the answer of another node cannot be passed on")]
    NotRelayed,
    #[error("the node has stopped")]
    Stopped,
}

impl NodeError {
    /// Whether the session has left the node, which has done nothing.
    pub fn has_moved(&self) -> bool {
        matches!(self, Self::Elsewhere { .. }) || *self == CostsUnavailable::Parked.into()
    }

    /// Whether the node has refused the request because it may no longer own the session.
    pub fn is_lease_expired(&self) -> bool {
        *self == CostsUnavailable::LeaseExpired.into()
    }

    /// Whether the version that the request requires is known to be lost.
    pub fn is_update_lost(&self) -> bool {
        use {CostsUnavailable::Version, QuestionUnavailable::Session};
        matches!(self, Self::Unavailable(Session(Version(VersionError::Lost { .. }))))
    }

    /// Whether the node is at its end, so that another one may go on with the session.
    pub fn is_draining(&self) -> bool {
        matches!(self, Self::Refused(OpenRefused::Draining) | Self::Stopped)
            || *self == CostsUnavailable::Draining.into()
    }
}

impl From<VersionError> for NodeError {
    fn from(error: VersionError) -> Self {
        CostsUnavailable::Version(error).into()
    }
}

impl From<MailboxError> for NodeError {
    fn from(_: MailboxError) -> Self {
        Self::Stopped
    }
}

impl From<NodeError> for CostsUnavailable {
    fn from(error: NodeError) -> Self {
        match error {
            NodeError::Refused(refused) => Self::Refused(refused),
            NodeError::UnknownSession(session) => Self::UnknownSession(session),
            NodeError::Forbidden(right) => Self::Forbidden(right),
            NodeError::NotRestored { session, .. } => Self::Unreadable(session),
            NodeError::Elsewhere { session, owner } => Self::Elsewhere(session, owner),
            NodeError::Store(_) | NodeError::Feed(_) | NodeError::NotForgotten { .. } => {
                Self::StoreSilent
            }
            NodeError::Unreachable { owner } => Self::Unreachable(owner),
            NodeError::Unavailable(QuestionUnavailable::Session(unavailable)) => unavailable,
            NodeError::Unavailable(_)
            | NodeError::NotRelayed
            | NodeError::SolutionUnavailable(_)
            | NodeError::Stopped => Self::Stopped,
        }
    }
}

impl From<CostsUnavailable> for NodeError {
    fn from(unavailable: CostsUnavailable) -> Self {
        if unavailable == CostsUnavailable::Stopped {
            Self::Stopped
        } else {
            Self::Unavailable(unavailable.into())
        }
    }
}

impl From<NodeError> for QuestionUnavailable {
    fn from(error: NodeError) -> Self {
        if let NodeError::Unavailable(unavailable) = error {
            unavailable
        } else {
            Self::Session(error.into())
        }
    }
}

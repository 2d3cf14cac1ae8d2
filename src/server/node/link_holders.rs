//! Restrictions on the holders of signed links, who may be outside the operator's organization.
//! They get half of each of a session's queues, and never learn an address.

use crate::ids::SessionId;
use crate::node::slots::Slot;
use crate::node::{Node, NodeError};
use crate::protocol::certification::Freshness;
use crate::session::messages::{QueryError, SessionError, SolutionError};
use crate::session::state::{MAX_PENDING_QUERIES, MAX_WAITING_READERS};
use crate::swarm::consensus_coordinator as coordinator;
use crate::swarm::message::Query;

/// A bounded queue in which the requests for one session wait.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum WaitQueue {
    CurrentReads,
    VersionReads,
    Queries,
    Certificates,
    Challenges,
}

impl WaitQueue {
    /// Returns the queue in which `query` can wait, and its capacity.
    fn of(query: &Query) -> Option<(Self, usize)> {
        Some(match query {
            Query::Read { min_version: None, .. } => (Self::CurrentReads, MAX_WAITING_READERS),
            Query::Read { min_version: Some(_), .. } => (Self::VersionReads, MAX_WAITING_READERS),
            Query::Entries(_)
            | Query::Verify(_)
            | Query::Picture
            | Query::System
            | Query::Export
            | Query::Outputs(_) => (Self::Queries, MAX_PENDING_QUERIES),
            Query::Certificate(request) => match request.freshness {
                Freshness::AtLeast(_) => (Self::Certificates, coordinator::MAX_WAITING_READERS),
                Freshness::Fresh(_) => (Self::Challenges, coordinator::MAX_WAITING_CHALLENGERS),
            },
            Query::Status
            | Query::CatchUp
            | Query::Residuals
            | Query::Update(_)
            | Query::Labels(_)
            | Query::BindName
            | Query::ConfirmName(_)
            | Query::Delete => return None,
        })
    }
}

impl Node {
    /// Takes a slot for a link holder's `query` on the session's owner. Other callers need none.
    pub(super) fn link_slot(
        &self,
        session: SessionId,
        query: &Query,
    ) -> Result<Option<Slot>, NodeError> {
        let queue = WaitQueue::of(query).filter(|_| self.caller.session_scope == Some(session));
        let Some((queue, capacity)) = queue else { return Ok(None) };
        let waiting = capacity / 2;
        match self.inner.link_slots.take((session, queue), waiting as u64) {
            Some(slot) => Ok(Some(slot)),
            None if matches!(query, Query::Read { .. }) => {
                Err(SolutionError::TooManyReaders { waiting }.into())
            }
            None => Err(QueryError::TooManyWaiting { waiting }.into()),
        }
    }

    /// Replaces an error that can name a node or the store, if the caller holds a link.
    pub(super) fn redact(&self, error: NodeError) -> NodeError {
        if self.caller.session_scope.is_none() {
            return error;
        }
        match SessionError::from(error.clone()) {
            SessionError::OwnedElsewhere(..) | SessionError::Unreachable(_) => {
                SessionError::OwnerUnavailable.into()
            }
            plain @ (SessionError::StoreUnavailable | SessionError::Unreadable(_)) => plain.into(),
            _ => error,
        }
    }
}

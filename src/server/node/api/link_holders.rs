//! Restrictions on the holders of signed links, who may be outside the operator's organization.
//! They get half of each of a session's queues, and never learn an address.

use weir_policy::ids::SessionId;
use weir_protocol::verification::certification::Freshness;
use weir_session::error::NodeError;
use weir_session::query::Query;
use weir_session::state::{MAX_ALARM_READERS, MAX_PENDING_QUERIES, MAX_WAITING_READERS};
use weir_swarm::consensus_coordinator as coordinator;
use weir_swarm::message::SessionRequest;

use crate::Node;
use crate::api::slots::Slot;

/// A bounded queue in which the requests for one session wait.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum WaitQueue {
    CurrentReads,
    VersionReads,
    Alarms,
    Queries,
    Certificates,
    Challenges,
}

impl WaitQueue {
    /// Returns the queue in which `request` can wait, and its capacity.
    fn of(request: &SessionRequest) -> Option<(Self, usize)> {
        Some(match request {
            SessionRequest::Query(Query::Solution(read)) => match read.min_version {
                None => (Self::CurrentReads, MAX_WAITING_READERS),
                Some(_) => (Self::VersionReads, MAX_WAITING_READERS),
            },
            SessionRequest::Query(Query::Alarms(_)) => (Self::Alarms, MAX_ALARM_READERS),
            SessionRequest::Query(query) if !query.needs_worker() => return None,
            SessionRequest::Query(_)
            | SessionRequest::Verify(_)
            | SessionRequest::Picture
            | SessionRequest::Export => (Self::Queries, MAX_PENDING_QUERIES),
            SessionRequest::Certificate(request) => match request.freshness {
                Freshness::AtLeast(_) => (Self::Certificates, coordinator::MAX_WAITING_READERS),
                Freshness::Fresh(_) => (Self::Challenges, coordinator::MAX_WAITING_CHALLENGERS),
            },
            SessionRequest::CatchUp
            | SessionRequest::PersistCursor { .. }
            | SessionRequest::Residuals
            | SessionRequest::Update(_)
            | SessionRequest::DescribeToAgent
            | SessionRequest::ConfirmName(_)
            | SessionRequest::Delete => return None,
        })
    }
}

impl Node {
    /// Takes a slot for a link holder's `request` on the session's owner. Other callers need none.
    pub(crate) fn link_slot(
        &self,
        session: SessionId,
        request: &SessionRequest,
    ) -> Result<Option<Slot>, NodeError> {
        let queue = WaitQueue::of(request).filter(|_| self.caller.session_scope == Some(session));
        let Some((queue, capacity)) = queue else { return Ok(None) };
        let waiting = capacity / 2;
        match self.inner.link_slots.take((session, queue), waiting as u64) {
            Some(slot) => Ok(Some(slot)),
            None if matches!(queue, WaitQueue::CurrentReads | WaitQueue::VersionReads) => {
                Err(NodeError::TooManyReaders { waiting })
            }
            None => Err(NodeError::TooManyWaiting { waiting }),
        }
    }

    /// Replaces an error that can name a node or the store, if the caller holds a link.
    pub(crate) fn redact(&self, error: NodeError) -> NodeError {
        if self.caller.session_scope.is_some() { error.redacted() } else { error }
    }
}

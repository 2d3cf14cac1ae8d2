//! [`SessionHandle`]: how the rest of a node reaches one session.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use actix::{Addr, Recipient};
use tokio::sync::{oneshot, watch};
use weir_policy::access::Tenant;
use weir_policy::epochs::EpochHistory;
use weir_policy::ids::{SessionId, SessionName};
use weir_protocol::status::ListPosition;
use weir_runtime::origin::{Scope, SpanIds};

use crate::actor::Session;
use crate::error::NodeError;
use crate::messages::{
    ApplyUpdates, Ask, ClearResiduals, FeedProgress, GetResiduals, SessionGauges, StaleSince,
    UpdateVerdicts,
};
use crate::query::TypedQuery;
use crate::solve::SourcedUpdate;

/// The address and fixed properties of one session.
#[derive(Debug)]
pub struct SessionHandle {
    pub session: SessionId,
    /// The `session_id` that clients see.
    pub name: SessionName,
    pub tenant: Tenant,
    /// Whether the session is written to a store, from which another node could take it over.
    pub is_persisted: bool,
    pub epochs: EpochHistory,
    pub address: Addr<Session>,
    pub residuals: Recipient<GetResiduals>,
    pub clear_residuals: Recipient<ClearResiduals>,
    /// How far the session has processed each feed (shared log of updates) that it follows; `None`
    /// if it follows no feed.
    pub feeds: Option<watch::Receiver<FeedProgress>>,
    /// Whether the session is leaving this node because it is evicting itself or was taken over.
    /// Set before the departure becomes visible, so that lookups fall back to the directory.
    pub has_departed: Arc<AtomicBool>,
    pub stale_since: StaleSince,
    pub gauges: Arc<SessionGauges>,
    pub scope: Arc<Scope>,
}

impl SessionHandle {
    pub fn position(&self) -> ListPosition {
        let has_ended = self.gauges.has_ended.load(Ordering::Relaxed);
        ListPosition { has_ended, name: self.name, session: self.session }
    }

    /// Reads the session.
    ///
    /// # Errors
    /// [`NodeError::Evicted`] if the query must be sent again after a restore.
    pub async fn query<Q: TypedQuery>(&self, query: Q) -> Result<Q::Result, NodeError> {
        Ask::send(query, |ask| self.address.do_send(ask)).await
    }

    /// Sends updates to the session and waits for their verdicts.
    ///
    /// # Errors
    /// Fails without applying anything if the session accepts no updates or has too many pending.
    /// After [`NodeError::InDoubt`] the outcome is unknown.
    pub async fn apply_updates(
        &self,
        updates: Vec<SourcedUpdate>,
        span: Option<SpanIds>,
    ) -> Result<UpdateVerdicts, NodeError> {
        let (reply_to, reply) = oneshot::channel();
        // The mailbox stays bounded: each sender awaits its reply, and abandoned requests are
        // skipped.
        self.address.do_send(ApplyUpdates { updates, span, reply_to });
        reply.await.unwrap_or(Err(NodeError::Stopped))
    }
}

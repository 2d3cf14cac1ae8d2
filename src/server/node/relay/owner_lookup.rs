//! Owner discovery and the retry policy for a single request.
//!
//! The store knows the owner of each persisted session. Other sessions (those that are not live,
//! have ended or were just opened) are found by broadcasting to the peers.

use std::collections::{BTreeMap, BTreeSet};
use std::future::pending;
use std::sync::{MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use weir_policy::ids::{PublicKey, SessionId};
use weir_runtime::moment::Moment;
use weir_runtime::tasks::race;
use weir_session::error::NodeError;
use weir_store::{Contact, NodeAddress, Peer};
use weir_swarm::connection::LinkError;
use weir_swarm::message::Operation;

use crate::Node;
use crate::messages::GetEvictedStatus;
use crate::relay::{Relay, RelayError};

/// Maximum number of sessions whose owning node is cached for request forwarding. Each entry takes
/// about 100 bytes.
const MAX_ROUTES: usize = 1 << 16;
/// Time to wait for the store to say which node owns a session before also asking all other nodes.
const BROADCAST_DELAY: Duration = Duration::from_millis(20);
/// Delay before the third attempt to reach the node that owns a session; the second is immediate.
/// The delay then doubles, up to a tenth of the lease duration.
const INITIAL_BACKOFF: Duration = Duration::from_millis(1);

#[derive(Debug, Clone, Copy)]
pub(super) enum Owner {
    ThisNode,
    Peer(Contact),
}

/// The cached owner of a session on another node.
pub(super) struct Route {
    owner: Contact,
    was_used: bool,
}

/// Finds the node that owns a session for one client request, and tracks the backoff and deadline
/// for retrying after failed attempts.
pub(super) struct OwnerLookup<'a> {
    node: &'a Node,
    relay: &'a Relay,
    session: SessionId,
    failing_since: Option<Moment>,
    /// Keys of the presumed owners that the request has been sent to. Each new one resets the retry
    /// deadline and the backoff.
    reached: BTreeSet<PublicKey>,
    backoff: Duration,
    /// Whether the presumed owner has already replied `UnknownSession`, which is retried only once.
    retried_unknown_session: bool,
    has_lost_response: bool,
}

impl Relay {
    fn routes(&self) -> MutexGuard<'_, BTreeMap<SessionId, Route>> {
        self.routes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn has_route(&self, session: SessionId) -> bool {
        self.routes().contains_key(&session)
    }

    pub(super) fn cache_route(&self, session: SessionId, owner: Contact) {
        let mut routes = self.routes();
        if routes.len() >= MAX_ROUTES {
            // Session IDs are random, so evicting the next entry amounts to random eviction.
            let next = routes.range(session..).chain(&*routes).map(|(next, _)| *next).next();
            routes.remove(&next.expect("a full route cache is not empty"));
        }
        routes.insert(session, Route { owner, was_used: true });
    }

    /// Returns the cached owner of `session`, and postpones the expiry of that route.
    pub(super) fn use_route(&self, session: SessionId) -> Option<Contact> {
        let mut routes = self.routes();
        let route = routes.get_mut(&session)?;
        route.was_used = true;
        Some(route.owner)
    }

    /// Forgets the routes that have not been used since the previous call.
    pub(crate) fn expire_routes(&self) {
        self.routes().retain(|_, route| std::mem::take(&mut route.was_used));
    }

    pub(super) fn invalidate_route(&self, session: SessionId) {
        self.routes().remove(&session);
    }
}

impl<'a> OwnerLookup<'a> {
    pub(crate) fn new(node: &'a Node, relay: &'a Relay, session: SessionId) -> Self {
        Self {
            node,
            relay,
            session,
            failing_since: None,
            reached: BTreeSet::new(),
            backoff: Duration::ZERO,
            retried_unknown_session: false,
            has_lost_response: false,
        }
    }

    /// Returns whether an earlier attempt to forward the request to the session's owner got no
    /// response, and may therefore have been carried out.
    pub(crate) fn has_lost_response(&self) -> bool {
        self.has_lost_response
    }

    /// Returns the node to send the request to. If the session's owner has failed, this node takes
    /// the session over.
    pub(crate) async fn owner(&self) -> Result<Owner, RelayError> {
        let Self { node, relay, session, .. } = *self;
        // A draining node's session state is stale, because its sessions move to other nodes.
        if relay.is_draining() {
            return Err(RelayError::Local(NodeError::Draining));
        }
        if node.inner.index.get(session).is_some() {
            return Ok(Owner::ThisNode);
        }
        if let Some(owner) = relay.use_route(session) {
            return Ok(Owner::Peer(owner));
        }
        let owner = Box::pin(race(self.find_in_store(), self.delayed_broadcast_find())).await?;
        if let Owner::Peer(owner) = owner {
            relay.cache_route(session, owner);
        }
        Ok(owner)
    }

    async fn find_in_store(&self) -> Result<Owner, RelayError> {
        let Self { node, session, .. } = *self;
        if let Ok(Some(_)) = node.inner.directory.send(GetEvictedStatus(session)).await {
            return Ok(Owner::ThisNode);
        }

        let mut queried = BTreeSet::new();
        loop {
            let error = match node.find_or_restore(session).await {
                Ok(_) => return Ok(Owner::ThisNode),
                Err(NodeError::OwnedElsewhere { owner, .. }) => return self.peer_at(owner).await,
                Err(error @ NodeError::Store(_)) => {
                    return self.broadcast_find().await?.ok_or(RelayError::Local(error));
                }
                // A node that was cut off may still have the session whose records are damaged.
                Err(error @ (NodeError::UnknownSession(_) | NodeError::RestoreFailed { .. })) => {
                    error
                }
                Err(error) => return Err(RelayError::Local(error)),
            };

            // Check the store again after each broadcast, because another node may have rejoined in
            // the meantime.
            let queried_before = queried.len();
            queried.extend(self.relay.other_nodes().iter().map(|peer| peer.key));
            if queried.len() == queried_before {
                return Err(RelayError::Local(error));
            }
            if let Some(owner) = self.broadcast_find().await? {
                return Ok(owner);
            }
        }
    }

    async fn peer_at(&self, owner: NodeAddress) -> Result<Owner, RelayError> {
        let find = || self.relay.store.health.find_peer(|peer| peer.address == owner);
        // After a failure, the cached key may predate a restart of the peer.
        if find().is_none() || self.failing_since.is_some() {
            self.relay.refresh_peers().await;
        }
        find()
            .map(Owner::Peer)
            .ok_or(RelayError::Local(NodeError::OwnedElsewhere { session: self.session, owner }))
    }

    /// Waits for `BROADCAST_DELAY`, then asks all other nodes whether they have the session.
    /// Resolves with the node that does, and otherwise never.
    async fn delayed_broadcast_find(&self) -> Result<Owner, RelayError> {
        self.relay.clock().sleep(BROADCAST_DELAY).await;
        match self.broadcast_find().await {
            Ok(Some(owner)) => Ok(owner),
            Ok(None) | Err(_) => pending().await,
        }
    }

    /// Asks all peers for the session. Returns the first one that has it, or `None` if all deny
    /// having it. Fails if none has it and at least one was unreachable.
    async fn broadcast_find(&self) -> Result<Option<Owner>, RelayError> {
        let Self { node, relay, session, .. } = *self;
        let find = async |peer| {
            node.request_peer(relay, peer, Operation::Find(session)).await.map(|_| peer)
        };
        let mut requests: FuturesUnordered<_> =
            relay.other_nodes().iter().map(Peer::contact).map(find).collect();
        let mut found = Ok(None);
        while let Some(response) = requests.next().await {
            match response {
                Ok(owner) => return Ok(Some(Owner::Peer(owner))),
                Err(RelayError::Local(_) | RelayError::Remote(..)) => {}
                // Only the lookup was lost. The client's request has not been sent.
                Err(RelayError::NoResponse(peer)) => {
                    found = Err(RelayError::NotSent(peer, LinkError::Closed))
                }
                Err(unreachable @ RelayError::NotSent(..)) => found = Err(unreachable),
            }
        }
        found
    }

    /// Handles a failed attempt and waits until the next one is due. Retries continue for slightly
    /// more than one lease period, by which time a dead owner's lease has expired.
    ///
    /// # Errors
    /// Returns the error to report to the client if the request should not be retried.
    pub(crate) async fn retry_after(&mut self, failure: RelayError) -> Result<(), NodeError> {
        let Self { relay, session, .. } = *self;
        self.has_lost_response |= matches!(failure, RelayError::NoResponse(_));
        if let RelayError::Remote(peer, _) | RelayError::NoResponse(peer) = failure
            && self.reached.insert(peer.key)
        {
            self.failing_since = None;
            self.backoff = Duration::ZERO;
        }

        let error = match failure {
            // The store names an owner that this node does not see, as during a handover. That passes, so
            // the client must not be sent elsewhere.
            RelayError::Local(NodeError::OwnedElsewhere { owner, .. }) => {
                NodeError::Unreachable { owner }
            }
            RelayError::Local(error) if error.has_moved() => error,
            RelayError::Local(error @ NodeError::LeaseExpired) if self.may_recover_soon() => error,
            RelayError::Local(error) => return Err(error),
            // Retry, because this or another node may take over the session.
            RelayError::Remote(_, error @ NodeError::LeaseExpired) => error,
            RelayError::Remote(_, NodeError::UnknownSession(_))
                if !self.retried_unknown_session =>
            {
                self.retried_unknown_session = true;
                relay.invalidate_route(session);
                return Ok(());
            }
            RelayError::Remote(peer, NodeError::RelayFailed)
            | RelayError::NotSent(peer, LinkError::TooLong) => {
                return Err(NodeError::OwnedElsewhere { session, owner: peer.address });
            }
            RelayError::Remote(_, error) if !error.has_moved() && !error.is_draining() => {
                return Err(error);
            }
            RelayError::Remote(peer, _)
            | RelayError::NotSent(peer, _)
            | RelayError::NoResponse(peer) => NodeError::Unreachable { owner: peer.address },
        };

        relay.invalidate_route(session);
        let now = relay.clock().now();
        let lease = relay.link_context.lease;
        let failing_since = *self.failing_since.get_or_insert(now);
        if now.since(failing_since) >= lease + lease / 10 {
            return Err(error);
        }

        if !self.backoff.is_zero() {
            relay.clock().sleep(self.backoff).await;
        }
        self.backoff = (2 * self.backoff).max(INITIAL_BACKOFF).min(lease / 10);
        Ok(())
    }

    /// Returns whether this node's lease expired only recently, as after a pause. During a longer
    /// outage, requests fail immediately.
    fn may_recover_soon(&self) -> bool {
        let outdated = self.node.outdated_ms().unwrap_or_default();
        Duration::from_millis(outdated.into()) < self.relay.link_context.lease
    }
}

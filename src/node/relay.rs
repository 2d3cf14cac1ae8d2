//! Has every node answer for every session: a request goes to the session's owner, and its answer comes back.
//!
//! - `search` finds the owner, and decides what is tried after a failure.
//! - `updates` says which updates may be sent again.
//! - `streams` brings frames to the listeners of this node, from one owner after the other.
//! - `room` has other nodes take the sessions for which this one has no room.
//! - `validators` finds the witnesses of the sessions that are certified.
//! - `serving` answers other nodes. It never relays: a request for a session that is not here goes back to its asker.

mod owner_lookup;
mod server;
mod spillover;
mod streams;
mod updates;
mod validators;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join_all;
use tokio::sync::watch;

use crate::ids::SessionId;
use crate::node::messages::{RefreshPeers, RevokeLease};
use crate::node::{Node, Placement, StoreHandle};
use crate::policy::access::Permission;
use crate::protocol::status::{RejectedLinks, SessionStatus};
use crate::runtime::clock::Clock;
use crate::runtime::config::NodeConfig;
use crate::runtime::environment::Environment;
use crate::runtime::storage::{Contact, NodeAddress, Peer};
use crate::runtime::tasks::{Spawner, TaskHost, race};
use crate::runtime::watched::Watched;
use crate::session::messages::OpenError;
use crate::swarm::connection::{LinkContext, LinkError};
use crate::swarm::message::{Operation, Query, Reply, Request, Response};
use crate::swarm::node_error::NodeError;
use crate::swarm::peers::{Call, Peers};
use owner_lookup::{Owner, OwnerLookup};
use spillover::TransitBudget;

/// What a node of a swarm has to reach the others.
pub struct Relay {
    link_context: Arc<LinkContext>,
    peers: Arc<Peers>,
    spawner: Spawner,
    store: StoreHandle,
    config: NodeConfig,
    transit_budget: TransitBudget,
    validator_registry: Option<validators::ValidatorRegistry>,
    /// Where sessions were found last.
    routes: Mutex<BTreeMap<SessionId, Contact>>,
    /// Begins when the node drains. Each stream to a client holds it up.
    draining: ShutdownPhase,
    /// Begins when the node has drained. Each connection from another node holds it up.
    closing: ShutdownPhase,
}

/// A stage of a node's shutdown.
#[derive(Default)]
struct ShutdownPhase {
    has_started: Watched<bool>,
    guards: watch::Sender<()>,
}

impl ShutdownPhase {
    /// Begins it. Resolves when nobody holds it up.
    async fn start_and_wait(&self) {
        self.has_started.replace(true);
        self.guards.closed().await;
    }

    /// Holds it up until the result is dropped.
    fn guard(&self) -> watch::Receiver<()> {
        self.guards.subscribe()
    }

    fn has_started(&self) -> bool {
        *self.has_started.borrow()
    }

    async fn started(&self) {
        self.has_started.wait_for(|has_started| has_started.then_some(())).await;
    }
}

/// The sessions of a swarm.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct SessionList {
    pub sessions: Vec<SessionStatus>,
    /// The sessions of these are missing.
    pub unreachable_nodes: Vec<NodeAddress>,
}

/// Why a request has no answer.
#[derive(Debug)]
enum RelayError {
    /// This node has refused it, or does not know where to send it.
    Local(NodeError),
    /// Another node has refused it.
    Remote(Contact, NodeError),
    NotSent(Contact, LinkError),
    /// It was sent, and may have been carried out.
    NoResponse(Contact),
}

impl fmt::Debug for Relay {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Relay").finish_non_exhaustive()
    }
}

impl Relay {
    /// None where the node has no links.
    pub(super) fn start(
        config: &NodeConfig,
        environment: &Environment,
        placement: Placement,
        store: StoreHandle,
        lease: Duration,
    ) -> Option<Arc<Self>> {
        let links = environment.links.clone()?;
        let link_context = Arc::new(LinkContext::new(environment.clone(), lease));
        let spawner = Spawner(placement.executor().start(|_| TaskHost));
        let health = Arc::clone(&store.health);
        let has_lease =
            Box::new(move |key| health.find_peer(|peer| peer.key == Some(key)).is_some());
        let peers = Peers::new(Arc::clone(&link_context), links, spawner.clone(), has_lease);
        let (routes, draining, closing) = Default::default();
        let relay = Arc::new(Self {
            link_context,
            peers,
            spawner,
            store,
            config: config.clone(),
            transit_budget: TransitBudget::default(),
            validator_registry: validators::ValidatorRegistry::start(
                config,
                environment,
                placement,
            ),
            routes,
            draining,
            closing,
        });
        let task_relay = Arc::clone(&relay);
        relay.spawn_until_drain(move || async move { task_relay.discover_peers().await });
        Some(relay)
    }

    /// Runs a background task until the node starts to drain.
    pub(super) fn spawn_until_drain<F: Future<Output = ()> + 'static>(
        self: &Arc<Self>,
        operation: impl FnOnce() -> F + Send + 'static,
    ) {
        let relay = Arc::clone(self);
        self.spawner
            .spawn(move || async move { race(relay.draining.started(), operation()).await });
    }

    /// A node that is met reads the leases. So the others know this one at once, and take its links if the store fails.
    async fn discover_peers(&self) {
        self.refresh_peers().await;
        loop {
            let greet = async |peer| {
                self.peers.first_contact(peer).await;
                self.identify_peer(peer).await;
            };
            join_all(self.other_nodes().iter().filter_map(Peer::contact).map(greet)).await;
            self.clock().sleep(self.link_context.lease / 3).await;
        }
    }

    /// Ends the streams of this node's clients. Resolves when they have their ends, or at the drain limit.
    pub async fn drain(&self) {
        self.clock().timeout(self.config.drain_timeout, self.draining.start_and_wait()).await;
    }

    /// Resolves when other nodes have all their answers, so that no outcome is unknown; or after a lease.
    pub async fn close_links(&self) {
        self.clock().timeout(self.link_context.lease, self.closing.start_and_wait()).await;
    }

    fn clock(&self) -> &Clock {
        &self.link_context.environment.clock
    }

    fn is_draining(&self) -> bool {
        self.draining.has_started()
    }

    /// What comes of `work`, unless the node drains before.
    async fn unless_draining<T>(
        &self,
        work: impl Future<Output = Result<T, RelayError>>,
    ) -> Result<T, RelayError> {
        let draining = async {
            self.draining.started().await;
            Err(RelayError::Local(OpenError::Draining.into()))
        };
        race(draining, work).await
    }

    /// The other nodes, as the store has named them last.
    fn other_nodes(&self) -> Vec<Peer> {
        self.store.health.membership().map_or_else(Vec::new, |membership| membership.others)
    }

    /// Has this lease renewed and the others read again: a node may have joined a moment ago.
    pub async fn refresh_peers(&self) {
        let refreshed = self.store.address.send(RefreshPeers { since: self.clock().now() });
        // While the store does not answer, what it has said last has to do.
        self.clock().timeout(self.link_context.lease / 3, refreshed).await;
    }
}

impl Node {
    /// Connections with other nodes that this one has ended; none where it has no links.
    pub fn rejected_links(&self) -> Option<RejectedLinks> {
        self.inner.relay.as_ref().map(|relay| relay.link_context.rejected())
    }

    /// At most `limit` sessions: those of this node, oldest first and parked ones last, then those of the others.
    ///
    /// # Errors
    /// [`NodeError::Forbidden`].
    pub async fn list(&self, limit: usize) -> Result<SessionList, NodeError> {
        let mut listing =
            SessionList { sessions: self.list_local(limit).await?, unreachable_nodes: vec![] };
        let Some(relay) = &self.inner.relay else { return Ok(listing) };
        relay.refresh_peers().await;
        let other_nodes = relay.other_nodes();
        let requests = other_nodes.iter().map(async |peer| {
            self.request_peer(relay, peer.contact()?, Operation::List(limit)).await.ok()
        });
        for (peer, response) in other_nodes.iter().zip(join_all(requests).await) {
            match response {
                Some(Response::Sessions(sessions)) => listing.sessions.extend(sessions),
                _ => listing.unreachable_nodes.push(peer.address),
            }
        }
        listing.sessions.truncate(limit);
        Ok(listing)
    }

    /// The answer of a session, wherever it is.
    pub(super) async fn query(&self, session: SessionId, query: Query) -> Reply {
        self.require(query.required_permission())?;
        // Boxed, so that a node alone does not pay for the size of these futures.
        match (&self.inner.relay, query) {
            (None, query) => self.query_local(session, query).await,
            (Some(relay), Query::Update(updates)) => {
                Box::pin(self.relay_updates(relay, session, updates)).await.map(Response::Verdicts)
            }
            (Some(relay), query) => Box::pin(self.relay_query(relay, session, query)).await,
        }
    }

    /// Has a question answered that may be asked twice.
    async fn relay_query(&self, relay: &Relay, session: SessionId, query: Query) -> Reply {
        let (mut lookup, is_delete) =
            (OwnerLookup::new(self, relay, session), query == Query::Delete);
        let error = loop {
            let result = match lookup.owner().await {
                Ok(owner) => self.query_owner(relay, owner, session, query.clone()).await,
                // What has ended here may still be in the store, and what has no room here can be deleted.
                Err(RelayError::Local(
                    NodeError::UnknownSession(_) | NodeError::Rejected(OpenError::Overloaded(_)),
                )) if is_delete => {
                    self.query_owner(relay, Owner::ThisNode, session, Query::Delete).await
                }
                Err(failure) => Err(failure),
            };
            match result {
                Ok(response) => return Ok(response),
                Err(failure) => {
                    if let Err(error) = lookup.retry_after(failure).await {
                        break error;
                    }
                }
            }
        };
        match error {
            NodeError::UnknownSession(_) if is_delete && lookup.has_lost_response() => {
                Ok(Response::Deleted)
            }
            error => Err(error),
        }
    }

    async fn query_owner(
        &self,
        relay: &Relay,
        owner: Owner,
        session: SessionId,
        query: Query,
    ) -> Result<Response, RelayError> {
        let Owner::Peer(peer) = owner else {
            return self.query_local(session, query).await.map_err(RelayError::Local);
        };
        let is_read_only = query.required_permission() == Permission::Read;
        let request = self.request_peer(relay, peer, Operation::Query(session, query));
        // A reader may wait for minutes.
        if is_read_only { relay.unless_draining(request).await } else { request.await }
    }

    async fn request_peer(
        &self,
        relay: &Relay,
        peer: Contact,
        operation: Operation,
    ) -> Result<Response, RelayError> {
        Ok(self.call(relay, peer, operation).await?.0)
    }

    /// The first answer of a peer, and the call over which more may come.
    async fn call(
        &self,
        relay: &Relay,
        peer: Contact,
        operation: Operation,
    ) -> Result<(Response, Call), RelayError> {
        let request = Request {
            caller: Arc::clone(&self.caller),
            hops: self.hops.saturating_add(1),
            at_least: self.at_least,
            operation,
        };
        let mut call = relay.peers.call(peer, request).await.map_err(|error| {
            if error == LinkError::ConnectionRefused {
                relay.store.address.do_send(RevokeLease(peer));
            }
            RelayError::NotSent(peer, error)
        })?;
        let reply = call.reply().await.map_err(|_| RelayError::NoResponse(peer))?;
        Ok((reply.map_err(|error| RelayError::Remote(peer, error))?, call))
    }
}

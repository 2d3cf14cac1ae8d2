//! Request routing in a cluster. Any node can serve any session by relaying the request to the
//! session's owner.
//!
//! - `owner_lookup` finds the owner and decides whether to retry after a failure.
//! - `updates` decides which updates are safe to resend.
//! - `streams` delivers frames to this node's subscribers, across changes of owner.
//! - `spillover` places sessions on other nodes when this one is full.
//! - `validators` locates the validators for certified sessions.
//! - `server` handles requests from other nodes. It never relays: a request for a session that is
//!   not here is rejected, and the requester retries.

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

use actix::Addr;
use futures_util::future::{join, join_all};
use owner_lookup::{Owner, OwnerLookup, Route};
use spillover::TransitBudget;
use tokio::sync::watch;
use weir_policy::access::Permission;
use weir_policy::ids::SessionId;
use weir_protocol::status::cluster::NodeReport;
use weir_protocol::status::{
    ListPosition, ListedSession, RejectedLinks, SessionPage, SessionStatus,
};
use weir_runtime::clock::Clock;
use weir_runtime::config::NodeConfig;
use weir_runtime::environment::Environment;
use weir_runtime::storage::{Contact, NodeAddress, Peer};
use weir_runtime::tasks::{Spawner, TaskHost, race};
use weir_runtime::watched::Watched;
use weir_session::error::NodeError;
use weir_swarm::connection::{LinkContext, LinkError};
use weir_swarm::message::{Operation, Reply, Request, Response, SessionRequest};
use weir_swarm::peers::{Call, Peers};
use weir_telemetry::LatencyCounts;

use crate::actors::lease::LeaseRenewer;
use crate::messages::{RefreshPeers, RevokeLease};
use crate::{Node, Placement, StoreHandle};

/// A cluster node's connections, route cache and other state for reaching its peers.
pub(crate) struct Relay {
    link_context: Arc<LinkContext>,
    peers: Arc<Peers>,
    spawner: Spawner,
    store: StoreHandle,
    renewer: Addr<LeaseRenewer>,
    config: NodeConfig,
    transit_budget: TransitBudget,
    validator_registry: Option<validators::ValidatorRegistry>,
    /// A cache of which other node last owned each session, so that requests can be forwarded
    /// without asking the store.
    routes: Mutex<BTreeMap<SessionId, Route>>,
    /// Signals client streams to end at shutdown and waits until they have. Each stream holds a
    /// guard.
    draining: ShutdownPhase,
    /// Signals incoming connections from other nodes to close, after client streams have ended at
    /// shutdown, and waits until they have. Each connection holds a guard.
    closing: ShutdownPhase,
}

/// A shutdown signal with a wait group: tasks hold guards and watch for the signal, and the node
/// waits until all guards are dropped.
#[derive(Default)]
struct ShutdownPhase {
    has_started: Watched<bool>,
    guards: watch::Sender<()>,
}

impl ShutdownPhase {
    /// Signals that this stage of the node's shutdown has begun, and waits until every task has
    /// dropped its guard.
    async fn start_and_wait(&self) {
        self.has_started.replace(true);
        self.guards.closed().await;
    }

    /// Returns a guard that a stream or connection holds to make this stage of the node's shutdown
    /// wait for it.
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

/// The statuses of the sessions on all nodes of a cluster, and the nodes that did not respond.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct SessionList {
    pub sessions: Vec<SessionStatus>,
    /// Nodes that did not respond, and whose sessions are therefore missing from the list.
    pub unreachable_nodes: Vec<NodeAddress>,
}

/// Why one attempt to route a request to another node failed: it was rejected here, rejected there,
/// could not be sent, or got no response.
#[derive(Debug)]
enum RelayError {
    /// This node rejected the request itself, or could not determine which node owns the session.
    Local(NodeError),
    /// Another node rejected the request.
    Remote(Contact, NodeError),
    NotSent(Contact, LinkError),
    /// The request was sent but no response arrived, so it may have been carried out.
    NoResponse(Contact),
}

impl fmt::Debug for Relay {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Relay").finish_non_exhaustive()
    }
}

impl Relay {
    /// Sets up request forwarding to other cluster nodes and starts the task that discovers them.
    /// Returns `None` if no transport between nodes is configured.
    pub(crate) fn start(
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
            renewer: store.renewer.clone()?,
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
    pub(crate) fn spawn_until_drain<F: Future<Output = ()> + 'static>(
        self: &Arc<Self>,
        operation: impl FnOnce() -> F + Send + 'static,
    ) {
        let relay = Arc::clone(self);
        self.spawner
            .spawn(move || async move { race(relay.draining.started(), operation()).await });
    }

    /// Periodically contacts new peers. A contacted peer rereads the leases, so it learns of this
    /// node immediately and still accepts its connections if the store fails later.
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

    /// Ends this node's client streams. Resolves when all have received their end frames or the
    /// drain timeout expires.
    pub(crate) async fn drain(&self) {
        self.clock().timeout(self.config.drain_timeout, self.draining.start_and_wait()).await;
    }

    /// Waits up to one lease period for peers' open calls to finish, so that no outcome is left
    /// unknown.
    pub(crate) async fn close_links(&self) {
        self.clock().timeout(self.link_context.lease, self.closing.start_and_wait()).await;
    }

    fn clock(&self) -> &Clock {
        &self.link_context.environment.clock
    }

    pub(crate) fn is_draining(&self) -> bool {
        self.draining.has_started()
    }

    /// Runs `work`, or fails with `Draining` if the node starts to drain first.
    async fn unless_draining<T>(
        &self,
        work: impl Future<Output = Result<T, RelayError>>,
    ) -> Result<T, RelayError> {
        let draining = async {
            self.draining.started().await;
            Err(RelayError::Local(NodeError::Draining))
        };
        race(draining, work).await
    }

    /// Returns the peers listed by the store at the last lease renewal.
    fn other_nodes(&self) -> Vec<Peer> {
        self.store.health.membership().map_or_else(Vec::new, |membership| membership.others)
    }

    /// Renews this node's lease and rereads the peer list, to discover nodes that have just joined.
    pub(crate) async fn refresh_peers(&self) {
        let refreshed = self.renewer.send(RefreshPeers { since: self.clock().now() });
        // If the store does not respond, continue with the last known peers.
        self.clock().timeout(self.link_context.lease / 3, refreshed).await;
    }
}

impl Node {
    /// Returns the counts of rejected peer connections, or `None` if the node is not in a cluster.
    pub fn rejected_links(&self) -> Option<RejectedLinks> {
        self.inner.relay.as_ref().map(|relay| relay.link_context.rejected())
    }

    /// Lists the first `limit` sessions that the nodes of the cluster hold, by [`ListPosition`].
    ///
    /// # Errors
    /// [`NodeError::Forbidden`].
    pub async fn list(&self, limit: usize) -> Result<SessionList, NodeError> {
        self.list_after(None, limit).await
    }

    /// Returns the `limit` sessions that follow the position `after`, including the persistent ones
    /// that no node holds at the moment.
    ///
    /// # Errors
    /// [`NodeError::Forbidden`].
    pub async fn list_page(
        &self,
        after: Option<ListPosition>,
        limit: usize,
    ) -> Result<SessionPage, NodeError> {
        self.require(Permission::Read)?;
        // One more than the limit shows whether there is another page.
        let (bound, loaded) = join(self.list_bound(), self.list_after(after, limit + 1)).await;
        let SessionList { sessions, unreachable_nodes } = loaded?;
        let store_unavailable = bound.is_err();

        // An ended session still has its name, but is listed further down.
        let mut held = self.ended_sessions().await?;
        held.extend(sessions.iter().map(|status| status.internal_id));
        let stored = bound.unwrap_or_default().into_iter();
        let stored = stored.filter(|status| !held.contains(&status.internal_id));

        let stored = stored.map(ListedSession::Stored);
        let loaded = sessions.into_iter().map(|status| ListedSession::Loaded(Box::new(status)));
        let by_position: BTreeMap<_, _> =
            stored.chain(loaded).map(|listed| (listed.position(), listed)).collect();
        let mut rest = by_position.into_values().filter(|listed| Some(listed.position()) > after);
        let sessions: Vec<_> = rest.by_ref().take(limit).collect();
        let next = rest.next().and(sessions.last()).map(ListedSession::position);
        Ok(SessionPage {
            sessions,
            next: next.map(|position| position.to_string()),
            unreachable_nodes: unreachable_nodes.iter().map(ToString::to_string).collect(),
            store_unavailable,
        })
    }

    pub(crate) async fn list_after(
        &self,
        after: Option<ListPosition>,
        limit: usize,
    ) -> Result<SessionList, NodeError> {
        let mut listing = SessionList {
            sessions: self.list_local(after, limit).await?,
            unreachable_nodes: vec![],
        };
        let Some(relay) = &self.inner.relay else { return Ok(listing) };
        relay.refresh_peers().await;
        let other_nodes = relay.other_nodes();
        let requests = other_nodes.iter().map(async |peer| {
            self.request_peer(relay, peer.contact()?, Operation::List { after, limit }).await.ok()
        });
        for (peer, response) in other_nodes.iter().zip(join_all(requests).await) {
            match response {
                Some(Response::Sessions(sessions)) => listing.sessions.extend(sessions),
                _ if self.caller.session_scope.is_some() => {}
                _ => listing.unreachable_nodes.push(peer.address),
            }
        }
        listing.sessions.sort_by_key(SessionStatus::position);
        listing.sessions.truncate(limit);
        Ok(listing)
    }

    /// Returns each other node with its report, unless it does not respond within `REPORT_TIMEOUT`.
    pub(crate) async fn peer_reports(&self) -> Vec<(Peer, Option<(NodeReport, LatencyCounts)>)> {
        const REPORT_TIMEOUT: Duration = Duration::from_secs(1);
        let Some(relay) = &self.inner.relay else { return vec![] };
        let request = async |peer: &Peer| {
            let response = self.request_peer(relay, peer.contact()?, Operation::Report);
            match relay.clock().timeout(REPORT_TIMEOUT, response).await? {
                Ok(Response::Report(report)) => Some(*report),
                _ => None,
            }
        };
        let peers = relay.other_nodes();
        let reports = join_all(peers.iter().map(request)).await;
        peers.into_iter().zip(reports).collect()
    }

    /// Executes a request on the session's owner, which may be this node.
    pub(crate) async fn request(&self, session: SessionId, request: SessionRequest) -> Reply {
        self.require(request.required_permission())?;
        // The relay futures are boxed, so that a standalone server does not pay for their size.
        let reply = match (&self.inner.relay, request) {
            (None, request) => self.request_local(session, request).await,
            (Some(relay), SessionRequest::Update(updates)) => {
                Box::pin(self.relay_updates(relay, session, updates)).await.map(Response::Verdicts)
            }
            (Some(relay), request) => Box::pin(self.relay_request(relay, session, request)).await,
        };
        reply.map_err(|error| self.redact(error))
    }

    /// Routes an idempotent request to the session's owner, retrying after failures.
    async fn relay_request(
        &self,
        relay: &Relay,
        session: SessionId,
        request: SessionRequest,
    ) -> Reply {
        let mut lookup = OwnerLookup::new(self, relay, session);
        let is_delete = request == SessionRequest::Delete;

        let error = loop {
            let result = match lookup.owner().await {
                Ok(owner) => self.request_owner(relay, owner, session, request.clone()).await,
                // Delete anyway: an ended or unreadable session may still be in the store, and
                // deleting needs no capacity.
                Err(RelayError::Local(
                    NodeError::UnknownSession(_)
                    | NodeError::Overloaded(_)
                    | NodeError::RestoreFailed { .. },
                )) if is_delete => {
                    self.request_owner(relay, Owner::ThisNode, session, SessionRequest::Delete)
                        .await
                }
                // An export reads the stored records instead.
                Err(RelayError::Local(NodeError::Overloaded(_)))
                    if request == SessionRequest::Export =>
                {
                    self.request_owner(relay, Owner::ThisNode, session, SessionRequest::Export)
                        .await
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

    async fn request_owner(
        &self,
        relay: &Relay,
        owner: Owner,
        session: SessionId,
        request: SessionRequest,
    ) -> Result<Response, RelayError> {
        let Owner::Peer(peer) = owner else {
            return self.request_local(session, request).await.map_err(RelayError::Local);
        };
        let is_read_only = request.required_permission() == Permission::Read;
        let response = self.request_peer(relay, peer, Operation::Session(session, request));
        // A read can wait for minutes, so it must not delay a drain.
        if is_read_only { relay.unless_draining(response).await } else { response.await }
    }

    async fn request_peer(
        &self,
        relay: &Relay,
        peer: Contact,
        operation: Operation,
    ) -> Result<Response, RelayError> {
        Ok(self.call(relay, peer, operation).await?.0)
    }

    /// Sends `operation` to another node on behalf of the current client. Returns the first
    /// response, and the open call on which stream frames may follow.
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
            origin: self.origin.clone(),
            operation,
        };
        let mut call = relay.peers.call(peer, request).await.map_err(|error| {
            if error == LinkError::ConnectionRefused {
                relay.renewer.do_send(RevokeLease(peer));
            }
            RelayError::NotSent(peer, error)
        })?;
        let reply = call.reply().await.map_err(|_| RelayError::NoResponse(peer))?;
        Ok((reply.map_err(|error| RelayError::Remote(peer, error))?, call))
    }
}

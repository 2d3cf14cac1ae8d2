//! Request routing in a cluster. Any node can serve any session by relaying the request to the
//! session's owner.
//!
//! - `requests` sends a request to the owner, and `listing` sends one to every node.
//! - `owner_lookup` finds the owner and decides whether to retry after a failure.
//! - `updates` decides which updates are safe to resend.
//! - `streams` delivers frames to this node's subscribers, across changes of owner.
//! - `spillover` places sessions on other nodes when this one is full.
//! - `validators` locates the validators for certified sessions.
//! - `server` handles requests from other nodes. It never relays: a request for a session that is
//!   not here is rejected, and the requester retries.

#![expect(
    clippy::result_large_err,
    reason = "copying an error is cheap beside the round trip that it ends"
)]

mod listing;
mod owner_lookup;
mod requests;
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
use futures_util::future::join_all;
pub use listing::SessionList;
use owner_lookup::Route;
use spillover::TransitBudget;
use tokio::sync::watch;
use weir_policy::ids::SessionId;
use weir_policy::ownership::renewal_interval;
use weir_protocol::status::RejectedLinks;
use weir_runtime::clock::Clock;
use weir_runtime::config::NodeConfig;
use weir_runtime::environment::Environment;
use weir_runtime::tasks::{Spawner, TaskHost, race};
use weir_runtime::watched::Watched;
use weir_session::error::NodeError;
use weir_store::{Contact, Peer};
use weir_swarm::connection::{LinkContext, LinkError};
use weir_swarm::peers::Peers;

use crate::actors::lease::LeaseRenewer;
use crate::messages::RefreshPeers;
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
        let link_context = Arc::new(LinkContext::new(environment.clone(), lease, config.formats));
        let spawner = Spawner(placement.executor().start(|_| TaskHost));
        let health = Arc::clone(&store.health);
        let has_lease = Box::new(move |key| health.find_peer(|peer| peer.key == key).is_some());
        let peers = Peers::new(Arc::clone(&link_context), links, spawner.clone(), has_lease);

        let renewer = store.renewer.clone()?;
        let relay = Arc::new(Self {
            link_context,
            peers,
            spawner,
            renewer,
            store,
            config: config.clone(),
            transit_budget: TransitBudget::default(),
            validator_registry: validators::ValidatorRegistry::start(
                config,
                environment,
                placement,
            ),
            routes: Mutex::default(),
            draining: ShutdownPhase::default(),
            closing: ShutdownPhase::default(),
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
            join_all(self.other_nodes().iter().map(Peer::contact).map(greet)).await;
            self.clock().sleep(renewal_interval(self.link_context.lease)).await;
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
        self.clock().timeout(renewal_interval(self.link_context.lease), refreshed).await;
    }
}

impl Node {
    /// Returns the counts of rejected peer connections, or `None` if the node is not in a cluster.
    pub fn rejected_links(&self) -> Option<RejectedLinks> {
        self.inner.relay.as_ref().map(|relay| relay.link_context.rejected())
    }
}

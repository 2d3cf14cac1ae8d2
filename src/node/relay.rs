//! Has every node answer for every session: a request goes to the session's owner, and its answer comes back.
//!
//! - `search` finds the owner, and decides what is tried after a failure.
//! - `updates` says which updates may be sent again.
//! - `streams` brings frames to the listeners of this node, from one owner after the other.
//! - `room` has other nodes take the sessions for which this one has no room.
//! - `validators` finds the witnesses of the sessions that are certified.
//! - `serving` answers other nodes. It never relays: a request for a session that is not here goes back to its asker.

mod room;
mod search;
mod serving;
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
use crate::node::{Node, Placement, Store};
use crate::policy::access::Right;
use crate::protocol::status::{RefusedLinks, SessionStatus};
use crate::runtime::clock::Clock;
use crate::runtime::config::NodeConfig;
use crate::runtime::environment::Environment;
use crate::runtime::storage::{Contact, NodeAddress, Peer};
use crate::runtime::tasks::{Spawner, TaskHost, first_of};
use crate::runtime::watched::Watched;
use crate::session::messages::OpenRefused;
use crate::swarm::connection::{Endpoint, LinkFault};
use crate::swarm::message::{Answer, Question, Reply, Request, Task};
use crate::swarm::node_error::NodeError;
use crate::swarm::peers::{Call, Peers};
use room::Transit;
use search::{Owner, Search};

/// What a node of a swarm has to reach the others.
pub struct Relay {
    endpoint: Arc<Endpoint>,
    peers: Arc<Peers>,
    spawner: Spawner,
    store: Store,
    config: NodeConfig,
    transit: Transit,
    validation: Option<validators::Validation>,
    /// Where sessions were found last.
    routes: Mutex<BTreeMap<SessionId, Contact>>,
    /// Begins when the node drains. Each stream to a client holds it up.
    draining: Stage,
    /// Begins when the node has drained. Each connection from another node holds it up.
    leaving: Stage,
}

/// A stage of a node's shutdown.
#[derive(Default)]
struct Stage {
    has_begun: Watched<bool>,
    holders: watch::Sender<()>,
}

impl Stage {
    /// Begins it. Resolves when nobody holds it up.
    async fn pass(&self) {
        self.has_begun.replace(true);
        self.holders.closed().await;
    }

    /// Holds it up until the result is dropped.
    fn hold(&self) -> watch::Receiver<()> {
        self.holders.subscribe()
    }

    fn has_begun(&self) -> bool {
        *self.has_begun.borrow()
    }

    async fn begun(&self) {
        self.has_begun.find(|is_so| is_so.then_some(())).await;
    }
}

/// The sessions of a swarm.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Listing {
    pub sessions: Vec<SessionStatus>,
    /// The sessions of these are missing.
    pub unreachable_nodes: Vec<NodeAddress>,
}

/// Why a request has no answer.
#[derive(Debug)]
enum Failure {
    /// This node has refused it, or does not know where to send it.
    Here(NodeError),
    /// Another node has refused it.
    There(Contact, NodeError),
    NotSent(Contact, LinkFault),
    /// It was sent, and may have been carried out.
    Unanswered(Contact),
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
        store: Store,
        lease: Duration,
    ) -> Option<Arc<Self>> {
        let links = environment.links.clone()?;
        let endpoint = Arc::new(Endpoint::new(environment.clone(), lease));
        let spawner = Spawner(placement.place().start(|_| TaskHost));
        let health = Arc::clone(&store.health);
        let has_lease =
            Box::new(move |key| health.find_peer(|peer| peer.key == Some(key)).is_some());
        let peers = Peers::new(Arc::clone(&endpoint), links, spawner.clone(), has_lease);
        let (routes, draining, leaving) = Default::default();
        let relay = Arc::new(Self {
            endpoint,
            peers,
            spawner,
            store,
            config: config.clone(),
            transit: Transit::default(),
            validation: validators::Validation::start(config, environment, placement),
            routes,
            draining,
            leaving,
        });
        let own = Arc::clone(&relay);
        relay.spawn_until_drain(move || async move { own.meet_newcomers().await });
        Some(relay)
    }

    /// Runs a background task until the node starts to drain.
    pub(super) fn spawn_until_drain<F: Future<Output = ()> + 'static>(
        self: &Arc<Self>,
        task: impl FnOnce() -> F + Send + 'static,
    ) {
        let relay = Arc::clone(self);
        self.spawner.spawn(move || async move { first_of(relay.draining.begun(), task()).await });
    }

    /// A node that is met reads the leases. So the others know this one at once, and take its links if the store fails.
    async fn meet_newcomers(&self) {
        self.refresh_peers().await;
        loop {
            let meet = async |peer| {
                self.peers.meet(peer).await;
                self.get_to_know(peer).await;
            };
            join_all(self.others().iter().filter_map(Peer::contact).map(meet)).await;
            self.clock().sleep(self.endpoint.lease / 3).await;
        }
    }

    /// Ends the streams of this node's clients. Resolves when they have their ends, or at the drain limit.
    pub async fn drain(&self) {
        self.clock().within(self.config.drain_timeout, self.draining.pass()).await;
    }

    /// Resolves when other nodes have all their answers, so that no outcome is unknown; or after a lease.
    pub async fn leave(&self) {
        self.clock().within(self.endpoint.lease, self.leaving.pass()).await;
    }

    fn clock(&self) -> &Clock {
        &self.endpoint.environment.clock
    }

    fn is_draining(&self) -> bool {
        self.draining.has_begun()
    }

    /// What comes of `work`, unless the node drains before.
    async fn unless_draining<T>(
        &self,
        work: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        let drains = async {
            self.draining.begun().await;
            Err(Failure::Here(OpenRefused::Draining.into()))
        };
        first_of(drains, work).await
    }

    /// The other nodes, as the store has named them last.
    fn others(&self) -> Vec<Peer> {
        self.store.health.swarm().map_or_else(Vec::new, |swarm| swarm.others)
    }

    /// Has this lease renewed and the others read again: a node may have joined a moment ago.
    pub async fn refresh_peers(&self) {
        let refreshed = self.store.address.send(RefreshPeers { since: self.clock().now() });
        // While the store does not answer, what it has said last has to do.
        self.clock().within(self.endpoint.lease / 3, refreshed).await;
    }
}

impl Node {
    /// Connections with other nodes that this one has ended; none where it has no links.
    pub fn rejected_links(&self) -> Option<RefusedLinks> {
        self.parts.relay.as_ref().map(|relay| relay.endpoint.refused())
    }

    /// At most `limit` sessions: those of this node, oldest first and parked ones last, then those of the others.
    ///
    /// # Errors
    /// [`NodeError::Forbidden`].
    pub async fn list(&self, limit: usize) -> Result<Listing, NodeError> {
        let mut listing =
            Listing { sessions: self.list_here(limit).await?, unreachable_nodes: vec![] };
        let Some(relay) = &self.parts.relay else { return Ok(listing) };
        relay.refresh_peers().await;
        let others = relay.others();
        let asked = others
            .iter()
            .map(async |peer| self.ask_peer(relay, peer.contact()?, Task::List(limit)).await.ok());
        for (peer, answer) in others.iter().zip(join_all(asked).await) {
            match answer {
                Some(Answer::Sessions(theirs)) => listing.sessions.extend(theirs),
                _ => listing.unreachable_nodes.push(peer.address),
            }
        }
        listing.sessions.truncate(limit);
        Ok(listing)
    }

    /// The answer of a session, wherever it is.
    pub(super) async fn answer(&self, session: SessionId, question: Question) -> Reply {
        self.require(question.right())?;
        // Boxed, so that a node alone does not pay for the size of these futures.
        match (&self.parts.relay, question) {
            (None, question) => self.answer_here(session, question).await,
            (Some(relay), Question::Costs(updates)) => {
                Box::pin(self.relay_updates(relay, session, updates)).await.map(Answer::Verdicts)
            }
            (Some(relay), question) => {
                Box::pin(self.relay_question(relay, session, question)).await
            }
        }
    }

    /// Has a question answered that may be asked twice.
    async fn relay_question(&self, relay: &Relay, session: SessionId, question: Question) -> Reply {
        let (mut search, deletes) =
            (Search::new(self, relay, session), question == Question::Delete);
        let error = loop {
            let answered = match search.owner().await {
                Ok(owner) => self.ask_owner(relay, owner, session, question.clone()).await,
                // What has ended here may still be in the store, and what has no room here can be deleted.
                Err(Failure::Here(
                    NodeError::UnknownSession(_) | NodeError::Refused(OpenRefused::Overloaded(_)),
                )) if deletes => {
                    self.ask_owner(relay, Owner::ThisNode, session, Question::Delete).await
                }
                Err(failure) => Err(failure),
            };
            match answered {
                Ok(answer) => return Ok(answer),
                Err(failure) => {
                    if let Err(error) = search.go_on_after(failure).await {
                        break error;
                    }
                }
            }
        };
        match error {
            NodeError::UnknownSession(_) if deletes && search.has_lost_an_answer() => {
                Ok(Answer::Deleted)
            }
            error => Err(error),
        }
    }

    async fn ask_owner(
        &self,
        relay: &Relay,
        owner: Owner,
        session: SessionId,
        question: Question,
    ) -> Result<Answer, Failure> {
        let Owner::Peer(peer) = owner else {
            return self.answer_here(session, question).await.map_err(Failure::Here);
        };
        let only_reads = question.right() == Right::Read;
        let asked = self.ask_peer(relay, peer, Task::Answer(session, question));
        // A reader may wait for minutes.
        if only_reads { relay.unless_draining(asked).await } else { asked.await }
    }

    async fn ask_peer(&self, relay: &Relay, peer: Contact, task: Task) -> Result<Answer, Failure> {
        Ok(self.call(relay, peer, task).await?.0)
    }

    /// The first answer of a peer, and the call over which more may come.
    async fn call(
        &self,
        relay: &Relay,
        peer: Contact,
        task: Task,
    ) -> Result<(Answer, Call), Failure> {
        let request = Request {
            caller: Arc::clone(&self.caller),
            hops: self.hops.saturating_add(1),
            at_least: self.at_least,
            task,
        };
        let mut call = relay.peers.call(peer, request).await.map_err(|fault| {
            if fault == LinkFault::Refused {
                relay.store.address.do_send(RevokeLease(peer));
            }
            Failure::NotSent(peer, fault)
        })?;
        let reply = call.reply().await.map_err(|_| Failure::Unanswered(peer))?;
        Ok((reply.map_err(|error| Failure::There(peer, error))?, call))
    }
}

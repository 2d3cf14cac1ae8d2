//! Finds the owner of a session for one request, again and again until it answers.
//!
//! The store knows the owners of the sessions that it keeps. The other nodes are asked for the rest: sessions that are
//! not live, have ended, or have just been opened.

use std::collections::{BTreeMap, BTreeSet};
use std::future::pending;
use std::sync::{MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;

use crate::ids::{PublicKey, SessionId};
use crate::node::Node;
use crate::node::messages::GetParkedStatus;
use crate::node::relay::{Failure, Relay};
use crate::runtime::moment::Moment;
use crate::runtime::storage::{Contact, NodeAddress, Peer};
use crate::runtime::tasks::first_of;
use crate::session::messages::OpenRefused;
use crate::swarm::connection::LinkFault;
use crate::swarm::message::Task;
use crate::swarm::node_error::NodeError;

/// Sessions whose owners are remembered, about 100 bytes each.
const ROUTES_MAX: usize = 1 << 16;
/// The other nodes are asked, too, if the store has not named an owner after this time.
const STORE_ALONE: Duration = Duration::from_millis(20);
/// Before the third try. Pauses double, up to a tenth of a lease.
const FIRST_PAUSE: Duration = Duration::from_millis(1);

#[derive(Debug, Clone, Copy)]
pub(super) enum Owner {
    ThisNode,
    Peer(Contact),
}

/// The tries of one request.
pub(super) struct Search<'a> {
    node: &'a Node,
    relay: &'a Relay,
    session: SessionId,
    failing_since: Option<Moment>,
    /// The owners that have had the request. Each new one is given the whole patience.
    reached: BTreeSet<PublicKey>,
    pause: Duration,
    /// A node that was taken for the owner has not known the session.
    was_denied: bool,
    has_lost_an_answer: bool,
}

impl Relay {
    fn routes(&self) -> MutexGuard<'_, BTreeMap<SessionId, Contact>> {
        self.routes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn remember_owner(&self, session: SessionId, owner: Contact) {
        let mut routes = self.routes();
        if routes.len() >= ROUTES_MAX {
            // Ids are drawn at random, so the next one is any.
            let next = routes.range(session..).chain(&*routes).map(|(next, _)| *next).next();
            routes.remove(&next.expect("the map is full"));
        }
        routes.insert(session, owner);
    }

    pub(super) fn forget_owner(&self, session: SessionId) {
        self.routes().remove(&session);
    }
}

impl<'a> Search<'a> {
    pub fn new(node: &'a Node, relay: &'a Relay, session: SessionId) -> Self {
        let (failing_since, reached, pause, was_denied, has_lost_an_answer) = Default::default();
        Self { node, relay, session, failing_since, reached, pause, was_denied, has_lost_an_answer }
    }

    /// Whether an earlier try may have been carried out.
    pub fn has_lost_an_answer(&self) -> bool {
        self.has_lost_an_answer
    }

    /// Whom to ask. A session whose owner is gone is taken up here.
    pub async fn owner(&self) -> Result<Owner, Failure> {
        let Self { node, relay, session, .. } = *self;
        // What a draining node still has of its sessions is outdated: they go on elsewhere.
        if relay.is_draining() {
            return Err(Failure::Here(OpenRefused::Draining.into()));
        }
        if node.parts.index.get(session).is_some() {
            return Ok(Owner::ThisNode);
        }
        if let Some(owner) = relay.routes().get(&session) {
            return Ok(Owner::Peer(*owner));
        }
        let owner = Box::pin(first_of(self.ask_store(), self.ask_others_later())).await?;
        if let Owner::Peer(owner) = owner {
            relay.remember_owner(session, owner);
        }
        Ok(owner)
    }

    async fn ask_store(&self) -> Result<Owner, Failure> {
        let Self { node, session, .. } = *self;
        if let Ok(Some(_)) = node.parts.directory.send(GetParkedStatus(session)).await {
            return Ok(Owner::ThisNode);
        }
        let mut asked = BTreeSet::new();
        loop {
            let error = match node.fetched(session).await {
                Ok(_) => return Ok(Owner::ThisNode),
                Err(NodeError::Elsewhere { owner, .. }) => return self.peer_at(owner).await,
                Err(error @ NodeError::Store(_)) => {
                    return self.ask_others().await?.ok_or(Failure::Here(error));
                }
                Err(error @ NodeError::UnknownSession(_)) => error,
                Err(error) => return Err(Failure::Here(error)),
            };
            // The store has the last word: while the others were asked, one more node may have come back.
            let asked_before = asked.len();
            asked.extend(self.relay.others().iter().map(|peer| peer.key));
            if asked.len() == asked_before {
                return Err(Failure::Here(error));
            }
            if let Some(owner) = self.ask_others().await? {
                return Ok(owner);
            }
        }
    }

    async fn peer_at(&self, owner: NodeAddress) -> Result<Owner, Failure> {
        let find = || self.relay.store.health.find_peer(|peer| peer.address == owner);
        // After a failure, the key that is known may be that of an earlier run.
        if find().is_none() || self.failing_since.is_some() {
            self.relay.refresh_peers().await;
        }
        find()
            .map(Owner::Peer)
            .ok_or(Failure::Here(NodeError::Elsewhere { session: self.session, owner }))
    }

    /// Resolves only if another node has the session.
    async fn ask_others_later(&self) -> Result<Owner, Failure> {
        self.relay.clock().sleep(STORE_ALONE).await;
        match self.ask_others().await {
            Ok(Some(owner)) => Ok(owner),
            Ok(None) | Err(_) => pending().await,
        }
    }

    /// The first node that says that it has the session; none if all say that they have not.
    async fn ask_others(&self) -> Result<Option<Owner>, Failure> {
        let Self { node, relay, session, .. } = *self;
        let ask = async |peer| node.ask_peer(relay, peer, Task::Find(session)).await.map(|_| peer);
        let mut asked: FuturesUnordered<_> =
            relay.others().iter().filter_map(Peer::contact).map(ask).collect();
        let mut found = Ok(None);
        while let Some(answered) = asked.next().await {
            match answered {
                Ok(owner) => return Ok(Some(Owner::Peer(owner))),
                Err(Failure::Here(_) | Failure::There(..)) => {}
                // The request itself has not gone anywhere.
                Err(Failure::Unanswered(peer)) => {
                    found = Err(Failure::NotSent(peer, LinkFault::Closed))
                }
                Err(silent @ Failure::NotSent(..)) => found = Err(silent),
            }
        }
        found
    }

    /// Resolves when it is time for the next try. Tries go on for a lease, by when a dead owner has lost its own.
    ///
    /// # Errors
    /// There is no next try, and this is what the client is told.
    pub async fn go_on_after(&mut self, failure: Failure) -> Result<(), NodeError> {
        let Self { relay, session, .. } = *self;
        self.has_lost_an_answer |= matches!(failure, Failure::Unanswered(_));
        if let Failure::There(peer, _) | Failure::Unanswered(peer) = failure
            && self.reached.insert(peer.key)
        {
            (self.failing_since, self.pause) = (None, Duration::ZERO);
        }
        let error = match failure {
            Failure::Here(error) if error.has_moved() && !self.is_without_links(&error) => error,
            Failure::Here(error) if error.is_lease_expired() && self.may_recover_soon() => error,
            Failure::Here(error) => return Err(error),
            // Its successor may be this node.
            Failure::There(_, error) if error.is_lease_expired() => error,
            Failure::There(_, NodeError::UnknownSession(_)) if !self.was_denied => {
                self.was_denied = true;
                relay.forget_owner(session);
                return Ok(());
            }
            Failure::There(peer, NodeError::NotRelayed)
            | Failure::NotSent(peer, LinkFault::TooLong) => {
                return Err(NodeError::Elsewhere { session, owner: peer.address });
            }
            Failure::There(_, error) if !error.has_moved() && !error.is_draining() => {
                return Err(error);
            }
            Failure::There(peer, _) | Failure::NotSent(peer, _) | Failure::Unanswered(peer) => {
                NodeError::Unreachable { owner: peer.address }
            }
        };
        relay.forget_owner(session);
        let (now, lease) = (relay.clock().now(), relay.endpoint.lease);
        if now.since(*self.failing_since.get_or_insert(now)) >= lease + lease / 10 {
            return Err(error);
        }
        if !self.pause.is_zero() {
            relay.clock().sleep(self.pause).await;
        }
        self.pause = (2 * self.pause).max(FIRST_PAUSE).min(lease / 10);
        Ok(())
    }

    /// Whether this node's lease expired only recently, as after a pause. During a longer outage requests fail at once.
    fn may_recover_soon(&self) -> bool {
        let outdated = self.node.outdated_ms().unwrap_or_default();
        Duration::from_millis(outdated.into()) < self.relay.endpoint.lease
    }

    /// Whether the owner is of the version before links. Its clients have to go there themselves.
    fn is_without_links(&self, error: &NodeError) -> bool {
        let NodeError::Elsewhere { owner, .. } = error else { return false };
        self.relay.others().iter().any(|peer| peer.address == *owner && peer.key.is_none())
    }
}

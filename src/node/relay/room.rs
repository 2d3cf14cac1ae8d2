//! Has a session for which this node has no room opened, or taken up, by the node that has most.

use std::cmp::Reverse;
use std::sync::Arc;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use serde_bytes::ByteBuf;
use tokio::sync::{Semaphore, SemaphorePermit};
use weir_solver::Solver;
use weir_solver::advanced::analysis::Analysis;
use weir_solver::advanced::{LinearSystem, SolverExt};

use crate::ids::SessionId;
use crate::node::messages::{NoRoom, NotFetched, NotOpened, OpenSession, Release};
use crate::node::relay::streams::Source;
use crate::node::relay::{Failure, Relay};
use crate::node::{NewSession, Node, Opened};
use crate::policy::admission::Overload;
use crate::policy::epochs::EpochHistory;
use crate::protocol::record::{Checkpoint, SessionRecord};
use crate::protocol::warning::Warning;
use crate::runtime::storage::{Contact, NodeAddress, Peer};
use crate::session::messages::OpenRefused;
use crate::session::opening::PreparedSession;
use crate::stream::frame_channel::ClientSocket;
use crate::swarm::message::{Answer, Subscription, Task};
use crate::swarm::node_error::NodeError;

/// Of the new sessions that are on their way to other nodes: 256 MiB. Each is held twice while it is written.
const TRANSIT_KIBIBYTES_MAX: u32 = 256 << 10;

/// Memory for new sessions that wait for another node. They count neither as bodies nor as sessions here.
pub(super) struct Transit(Semaphore);

impl Default for Transit {
    fn default() -> Self {
        Self(Semaphore::new(TRANSIT_KIBIBYTES_MAX as usize))
    }
}

impl Transit {
    /// None if too much is under way. A session that is larger than the limit goes alone.
    fn reserve(&self, bytes: u64) -> Option<SemaphorePermit<'_>> {
        let kibibytes = bytes.div_ceil(1_024).min(TRANSIT_KIBIBYTES_MAX.into());
        self.0.try_acquire_many(kibibytes as u32).ok()
    }
}

impl Node {
    /// Has another node open what this one has refused. What was relayed is not relayed again.
    ///
    /// # Errors
    /// The refusal of this node, if no other one has room or too much is in [`Transit`].
    pub(in crate::node) async fn open_elsewhere(
        &self,
        not_opened: NotOpened,
    ) -> Result<SessionId, NodeError> {
        let NotOpened { refused, open } = not_opened;
        let (Some(relay), OpenRefused::Overloaded(overload), Some(open), 0) =
            (&self.parts.relay, refused, open, self.hops)
        else {
            return Err(refused.into());
        };
        let OpenSession { tenant, solver, stream, warnings, listener, checkpoint, .. } = *open;
        // That copy was for the store of this node.
        drop(checkpoint);
        let _reserved = relay.transit.reserve(solver.memory_bytes()).ok_or(refused)?;
        let peers = self.peers_with_room(relay, overload, solver.memory_bytes()).await;
        if peers.is_empty() {
            return Err(refused.into());
        }
        let (is_attached, opened_at) = (listener.is_some(), relay.clock().wall());
        let include_solution = stream.include_solution;
        let write = move || {
            let (session, options) = (SessionId::from_bits(0), solver.options().clone());
            let (epochs, checkpoint) = (EpochHistory::default(), as_asked(*solver));
            SessionRecord {
                session,
                tenant,
                opened_at,
                is_attached,
                options,
                stream,
                epochs,
                checkpoint,
            }
            .to_bytes()
        };
        let record = self.parts.environment.aside(write).await.map_err(|_| NodeError::Stopped)?;
        let record = Arc::new(ByteBuf::from(record));
        for peer in peers {
            let task = Task::Open { record: Arc::clone(&record), warnings: warnings.clone() };
            match self.call(relay, peer, task).await {
                Ok((Answer::Session(session), call)) => {
                    relay.remember_owner(session, peer);
                    if let Some(listener) = listener {
                        let subscription = Subscription { session, include_solution, from: None };
                        self.attach(Source::Peer(call), subscription, listener).await?;
                    }
                    return Ok(session);
                }
                // It may be open there, and is not to be opened twice without its client knowing.
                Ok(_) | Err(Failure::Unanswered(_)) => {
                    return Err(NodeError::Unreachable { owner: peer.address });
                }
                Err(Failure::Here(_) | Failure::There(..) | Failure::NotSent(..)) => {}
            }
        }
        Err(refused.into())
    }

    /// Opens what another node has no room for.
    pub(super) async fn open_for_peer(
        &self,
        record: Arc<ByteBuf>,
        warnings: Vec<Warning>,
    ) -> Result<Opened, NodeError> {
        let prepared = self.parts.environment.aside(move || prepare(&record, warnings)).await;
        self.admit(prepared.ok().flatten().ok_or(NodeError::NotRelayed)?).await
    }

    /// Lets go of a session that was taken up and has no room here, if another node has. Tells where it is then.
    pub(in crate::node) async fn hand_on(&self, session: SessionId, no_room: NoRoom) -> NotFetched {
        let adopter = self.find_adopter(session, &no_room).await;
        adopter.map_or(NotFetched::NoRoom(no_room), NotFetched::Elsewhere)
    }

    async fn find_adopter(&self, session: SessionId, no_room: &NoRoom) -> Option<NodeAddress> {
        // Full nodes do not pass a session round.
        let relay = self.parts.relay.as_ref().filter(|_| self.hops <= 1)?;
        let peers = self.peers_with_room(relay, no_room.overload, no_room.needed_bytes).await;
        let roomiest = peers.first()?.address;
        relay.store.address.send(Release(session)).await.ok()?;
        for peer in peers {
            let asked = self.ask_peer(relay, peer, Task::Adopt(session));
            // One that cannot reach the store has room all the same.
            match relay.clock().within(relay.endpoint.lease, asked).await {
                Some(Err(Failure::There(_, NodeError::Store(_)) | Failure::NotSent(..))) => {}
                _ => return Some(peer.address),
            }
        }
        // Whoever is asked for the session next takes it up.
        Some(roomiest)
    }

    /// The nodes that have room for a session. The first has most of what this node lacks.
    async fn peers_with_room(
        &self,
        relay: &Relay,
        overload: Overload,
        needed_bytes: u64,
    ) -> Vec<Contact> {
        relay.refresh_peers().await;
        let ask = async |peer| match self.ask_peer(relay, peer, Task::TellRoom).await {
            Ok(Answer::Room(room)) if room.takes(needed_bytes) => Some((room, peer)),
            Ok(_) | Err(_) => None,
        };
        let asked: FuturesUnordered<_> =
            relay.others().iter().filter_map(Peer::contact).map(ask).collect();
        let mut offers = asked.filter_map(std::future::ready);
        let Some(first) = offers.next().await else { return vec![] };
        // Once there is an offer, a silent node is not waited for.
        let mut offers: Vec<_> =
            offers.take_until(relay.clock().sleep(relay.endpoint.lease / 10)).collect().await;
        offers.push(first);
        offers.sort_by_key(|(room, peer)| (Reverse(room.rank(overload)), peer.address.socket));
        offers.into_iter().map(|(_, peer)| peer).collect()
    }
}

/// The system and the guess as the client gave them. The matrix is not copied.
fn as_asked(mut solver: Solver) -> Checkpoint {
    // The owner has to tell the client that its guess was replaced, and to count changes of `x` from it.
    let x = solver.take_replaced_guess().unwrap_or_else(|| solver.x());
    let (matrix, rhs) = solver.into_parts();
    let (version, accepted, reports) = Default::default();
    Checkpoint { matrix, rhs, x, version, accepted, reports }
}

/// None only if the two nodes do not agree on what can be solved: the asker has prepared the same session.
fn prepare(record: &[u8], warnings: Vec<Warning>) -> Option<NewSession> {
    let record = SessionRecord::from_bytes(SessionId::from_bits(0), record).ok()?;
    let SessionRecord { is_attached, options, stream, checkpoint, .. } = record;
    let system = LinearSystem::new(checkpoint.matrix, checkpoint.rhs).ok()?;
    let guess = Some(checkpoint.x).filter(|x| x.iter().any(|value| *value != 0.0));
    let analysis = Analysis::of(&system);
    let PreparedSession { solver, stream, .. } =
        PreparedSession::of(system, analysis, guess, options, stream).ok()?;
    Some(NewSession {
        solver,
        stream,
        warnings,
        listener: is_attached.then(ClientSocket::at_another_node),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sessions_in_transit_share_a_limit_and_a_larger_one_goes_alone() {
        let transit = Transit::default();
        let held = [100 << 20; 3].map(|bytes| transit.reserve(bytes));
        assert!(matches!(held, [Some(_), Some(_), None]));
        drop(held);
        assert!(matches!([1 << 40, 1].map(|bytes| transit.reserve(bytes)), [Some(_), None]));
    }
}

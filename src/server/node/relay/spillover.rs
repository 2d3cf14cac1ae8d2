//! Spillover: when this node is full, a new or restored session is placed on the peer with the most
//! free capacity. The peer applies the tenant's quotas. A session that a quota rejects does not
//! spill over.

use std::cmp::Reverse;
use std::sync::Arc;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use serde_bytes::ByteBuf;
use tokio::sync::{Semaphore, SemaphorePermit};
use weir_policy::admission::Overload;
use weir_policy::epochs::EpochHistory;
use weir_policy::ids::SessionId;
use weir_protocol::problem::warning::Warning;
use weir_protocol::storage::record::{Checkpoint, SessionRecord};
use weir_session::error::NodeError;
use weir_session::messages::ImportedState;
use weir_session::prepared::PreparedSession;
use weir_session::restore;
use weir_solver::Solver;
use weir_solver::advanced::analysis::Analysis;
use weir_solver::advanced::{LinearSystem, SolverExt};
use weir_store::{Contact, NodeAddress, Peer};
use weir_stream::frame_channel::ClientSocket;
use weir_swarm::message::{Operation, Response, Subscription};
use weir_swarm::peers::Call;

use crate::messages::{CapacityShortfall, OpenFailure, OpenSession, ReleaseSession, RestoreError};
use crate::relay::streams::FrameSource;
use crate::relay::{Relay, RelayError};
use crate::{NewSession, Node, OpenedSession};

/// Memory limit for new sessions in transit to other nodes (256 MiB). Each one is held twice while
/// it is encoded.
const MAX_TRANSIT_KIB: u32 = 256 << 10;

/// The memory budget for new sessions in transit to another node, which count as neither request
/// bodies nor local sessions.
pub(super) struct TransitBudget(Semaphore);

impl Default for TransitBudget {
    fn default() -> Self {
        Self(Semaphore::new(MAX_TRANSIT_KIB as usize))
    }
}

impl TransitBudget {
    /// Reserves `bytes` of the memory budget for new sessions being sent to other nodes, or returns
    /// `None` if it is exhausted. A session larger than the limit takes the whole budget.
    fn reserve(&self, bytes: u64) -> Option<SemaphorePermit<'_>> {
        let kib = bytes.div_ceil(1_024).min(MAX_TRANSIT_KIB.into());
        self.0.try_acquire_many(kib as u32).ok()
    }
}

impl Node {
    /// Opens a session on a peer after this node has rejected it as overloaded. A request that was
    /// already relayed is not relayed again.
    ///
    /// # Errors
    /// Returns the quota that rejected the session on a peer, or else the original rejection, if no
    /// peer admits the session or the [`TransitBudget`] is exhausted.
    pub(crate) async fn open_on_peer(&self, failure: OpenFailure) -> Result<SessionId, NodeError> {
        let OpenFailure { error, request } = failure;
        if error.is_quota() || self.hops > 0 {
            return Err(error);
        }
        let (Some(request), Some(relay)) = (request, &self.inner.relay) else { return Err(error) };
        let NodeError::Overloaded(overload) = error else { return Err(error) };

        let memory_bytes = request.memory_bytes();
        let is_import = request.imported.is_some();
        let OpenSession {
            tenant, imported, solver, stream, warnings, subscriber, checkpoint, ..
        } = *request;
        // The checkpoint was only needed for this node's store.
        drop(checkpoint);

        let _reserved = relay.transit_budget.reserve(memory_bytes).ok_or(overload)?;
        let peers = self.peers_with_capacity(relay, overload, memory_bytes).await;
        if peers.is_empty() {
            return Err(error);
        }

        let is_attached = subscriber.is_some();
        let opened_at = relay.clock().wall();
        let follow = stream.follow();
        let encode = move || {
            let session = placeholder_session();
            let options = solver.options().clone();
            let epochs = EpochHistory::default();
            let mut imported = *imported.unwrap_or_default();
            let alarms = std::mem::take(&mut imported.alarms);
            let checkpoint = original_checkpoint(*solver, imported);
            SessionRecord {
                session,
                tenant,
                opened_at,
                last_activity: opened_at,
                is_attached,
                options,
                stream,
                epochs,
                checkpoint,
                alarms,
                history: None,
            }
            .to_bytes()
        };
        let record =
            self.inner.environment.spawn_blocking(encode).await.map_err(|_| NodeError::Stopped)?;
        let record = Arc::new(ByteBuf::from(record));

        let open = || Operation::Open {
            record: Arc::clone(&record),
            warnings: warnings.clone(),
            is_import,
        };
        let (session, call) = self.open_on_first(relay, peers, open, error).await?;
        if let Some(subscriber) = subscriber {
            let subscription = Subscription { session, follow, from: None };
            let attached = self.attach(FrameSource::Peer(call), subscription, subscriber).await;
            attached.map_err(|_| NodeError::CreationInDoubt)?;
        }
        Ok(session)
    }

    /// Sends `open` to each of `peers` in turn, until one admits the session. Returns the session
    /// and the call that carries its frames. If none does, the error is the last quota or
    /// store failure that rejected the session, or else `rejection`.
    async fn open_on_first(
        &self,
        relay: &Relay,
        peers: Vec<Contact>,
        open: impl Fn() -> Operation,
        mut rejection: NodeError,
    ) -> Result<(SessionId, Call), NodeError> {
        for peer in peers {
            match self.call(relay, peer, open()).await {
                Ok((Response::Session(session), call)) => {
                    relay.cache_route(session, peer);
                    return Ok((session, call));
                }
                // The session may have been opened there. Trying another peer could create a
                // duplicate without the client's knowledge.
                Ok(_)
                | Err(
                    RelayError::NoResponse(_) | RelayError::Remote(_, NodeError::CreationInDoubt),
                ) => {
                    return Err(NodeError::CreationInDoubt);
                }
                Err(RelayError::Remote(_, taken @ NodeError::Name(_))) => return Err(taken),
                Err(RelayError::Remote(_, quota)) if quota.is_quota() => rejection = quota,
                Err(RelayError::Remote(
                    _,
                    error @ (NodeError::Store(_) | NodeError::StoreFull),
                )) => {
                    rejection = error;
                }
                Err(RelayError::Local(_) | RelayError::Remote(..) | RelayError::NotSent(..)) => {}
            }
        }
        Err(rejection)
    }

    /// Opens a session that a peer had no capacity for.
    pub(super) async fn open_for_peer(
        &self,
        record: Arc<ByteBuf>,
        warnings: Vec<Warning>,
        is_import: bool,
    ) -> Result<OpenedSession, NodeError> {
        let decode = move || prepare(&record, warnings, is_import);
        let prepared = self.inner.environment.spawn_blocking(decode).await;
        let (request, imported) = prepared.ok().flatten().ok_or(NodeError::RelayFailed)?;
        // As a task, it also completes if the peer disconnects, and leaves no session half created.
        let node = self.clone();
        let task = actix_rt::spawn(async move { node.admit(request, imported).await });
        task.await.map_err(|_| NodeError::CreationInDoubt)?
    }

    /// Hands an acquired session that does not fit here to a peer with capacity. Returns
    /// `OwnedElsewhere` with the presumed new owner, or `NoCapacity` if the session could not be
    /// handed off.
    pub(crate) async fn hand_off(
        &self,
        session: SessionId,
        shortfall: CapacityShortfall,
    ) -> RestoreError {
        let new_owner = self.find_new_owner(session, &shortfall).await;
        new_owner.map_or(RestoreError::NoCapacity(shortfall), RestoreError::OwnedElsewhere)
    }

    async fn find_new_owner(
        &self,
        session: SessionId,
        shortfall: &CapacityShortfall,
    ) -> Option<NodeAddress> {
        if let Overload::Quota(_) = shortfall.overload {
            return None;
        }
        // The hop limit keeps full nodes from passing a session around indefinitely.
        let relay = self.inner.relay.as_ref().filter(|_| self.hops <= 1)?;
        let peers =
            self.peers_with_capacity(relay, shortfall.overload, shortfall.needed_bytes).await;
        let best = peers.first()?.address;

        relay.store.address.send(ReleaseSession(session)).await.ok()?.ok()?;
        for peer in peers {
            let request = self.request_peer(relay, peer, Operation::TakeOver(session));
            // Try the next peer if this one is unreachable, or has capacity but cannot reach the
            // store.
            match relay.clock().timeout(relay.link_context.lease, request).await {
                Some(Err(RelayError::Remote(_, NodeError::Store(_)) | RelayError::NotSent(..))) => {
                }
                _ => return Some(peer.address),
            }
        }
        // The session is released, so the next node that receives a request for it takes it over.
        Some(best)
    }

    /// Returns the peers with capacity for a session, sorted by how much they have of the resource
    /// that this node lacks, most first.
    async fn peers_with_capacity(
        &self,
        relay: &Relay,
        overload: Overload,
        needed_bytes: u64,
    ) -> Vec<Contact> {
        relay.refresh_peers().await;
        let get_capacity =
            async |peer| match self.request_peer(relay, peer, Operation::GetCapacity).await {
                Ok(Response::FreeCapacity(capacity)) if capacity.fits(needed_bytes) => {
                    Some((capacity, peer))
                }
                Ok(_) | Err(_) => None,
            };
        let requests: FuturesUnordered<_> =
            relay.other_nodes().iter().map(Peer::contact).map(get_capacity).collect();

        let mut candidates = requests.filter_map(std::future::ready);
        let Some(first) = candidates.next().await else { return vec![] };
        // Once one peer has capacity, wait only briefly for the others.
        let mut candidates: Vec<_> = candidates
            .take_until(relay.clock().sleep(relay.link_context.lease / 10))
            .collect()
            .await;
        candidates.push(first);

        candidates.sort_by_key(|(capacity, peer)| {
            (Reverse(capacity.rank(overload)), peer.address.socket)
        });
        candidates.into_iter().map(|(_, peer)| peer).collect()
    }
}

/// Returns the ID in the record of a session in transit. The peer that admits it assigns the real one.
fn placeholder_session() -> SessionId {
    SessionId::from_bits(0)
}

/// Returns the system and initial guess as the client submitted them, without copying the matrix.
fn original_checkpoint(mut solver: Solver, imported: ImportedState) -> Checkpoint {
    // Send the original guess: the owner must tell the client that it was replaced, and report
    // changes in `x` relative to it.
    let x = solver.take_replaced_guess().unwrap_or_else(|| solver.iterate());
    let network = solver.network().cloned();
    let rounding = solver.rounding_errors().clone();
    let (matrix, b) = solver.into_parts();
    let version = Default::default();
    let ImportedState { accepted, reports, alarms: _ } = imported;
    Checkpoint { matrix, b, network, rounding, x, version, accepted, reports }
}

/// Decodes and prepares a session sent by a peer. The peer has already prepared the same session,
/// so this returns `None` only if the two nodes disagree about what is valid.
fn prepare(
    record: &[u8],
    warnings: Vec<Warning>,
    is_import: bool,
) -> Option<(NewSession, Option<Box<ImportedState>>)> {
    let record = SessionRecord::from_bytes(placeholder_session(), record).ok()?;
    if is_import {
        let (PreparedSession { solver, stream, .. }, imported) = restore::import(record).ok()?;
        return Some((NewSession { solver, stream, warnings, subscriber: None }, Some(imported)));
    }

    let SessionRecord { is_attached, options, stream, checkpoint, .. } = record;
    let system = LinearSystem::new(checkpoint.matrix, checkpoint.b).ok()?;
    let guess = Some(checkpoint.x).filter(|x| x.iter().any(|value| *value != 0.0));
    let analysis = Analysis::new(&system);
    let PreparedSession { solver, stream, .. } =
        PreparedSession::new(system, analysis, guess, options, stream)
            .ok()?
            .with_network(checkpoint.network)
            .ok()?;
    let subscriber = is_attached.then(ClientSocket::remote);
    Some((NewSession { solver, stream, warnings, subscriber }, None))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transit_budget_is_shared_and_oversized_session_takes_all() {
        let budget = TransitBudget::default();
        let permits = [100 << 20; 3].map(|bytes| budget.reserve(bytes));
        assert!(matches!(permits, [Some(_), Some(_), None]));
        drop(permits);
        assert!(matches!([1 << 40, 1].map(|bytes| budget.reserve(bytes)), [Some(_), None]));
    }
}

//! What a node knows about its store: whether it works, and which nodes share it.

use std::collections::VecDeque;
use std::mem::discriminant;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use weir_policy::ids::SessionId;
use weir_policy::ownership::{LeaseState, StoreView};
use weir_runtime::environment::Environment;
use weir_runtime::event::Event;
use weir_runtime::moment::Moment;
use weir_runtime::recorder::Recorder;
use weir_runtime::seeded_bug::SeededBug;
use weir_session::error::NodeError;
use weir_store::{Contact, LeaseRenewal, NodeAddress, Peer, StorageError, WriteFailures};

use crate::takeovers::RecentTakeovers;

/// Number of nodes that have left the cluster that are remembered for its status.
const MAX_DEPARTED: usize = 32;

/// The store's failure state and the cluster membership. The store actor and the lease
/// write them, and any thread can read them.
#[derive(Debug, Default)]
pub(crate) struct StoreHealth {
    failures: Mutex<Failures>,
    /// The nodes that have recently lost their leases, with the time at which that was noticed.
    departed: Mutex<VecDeque<(Peer, Moment)>>,
    takeovers: Mutex<RecentTakeovers>,
    membership: Mutex<Option<Membership>>,
    /// When the node began to run without a lease, if its first renewal has failed.
    started_without_lease: OnceLock<Duration>,
    /// Whether the last lease renewal found the store full.
    is_full: AtomicBool,
    /// Whether it found settings that can lose acknowledged writes.
    is_unsafe: AtomicBool,
    /// The format that the store was last known to require, or 0.
    required_format: AtomicU8,
    /// The sessions whose last write has failed.
    failed_writes: Mutex<WriteFailures>,
}

/// The current reasons why the store is not working.
#[derive(Debug, Default)]
pub(crate) struct Failures {
    /// The error of a commit, and its description for the log.
    pub commit: Option<(StorageError, String)>,
    pub renewal: Option<StorageError>,
    full: Option<StorageError>,
    /// Set from another thread, because the store's own is blocked.
    pub stall: Option<StorageError>,
}

impl Failures {
    fn first(&self) -> Option<&StorageError> {
        let commit = self.commit.as_ref().map(|(error, _)| error);
        commit.or([&self.renewal, &self.full, &self.stall].into_iter().flatten().next())
    }
}

/// This node's latest view of the nodes that share its storage.
#[derive(Debug, Clone)]
pub struct Membership {
    pub lease_state: LeaseState,
    /// This node's own entry in the cluster's node list: its address, host name, session count,
    /// lease and key.
    pub own: Peer,
    pub others: Vec<Peer>,
    /// Warnings about the store's configuration.
    pub warnings: Vec<String>,
}

impl StoreHealth {
    pub(crate) fn is_failing(&self) -> bool {
        self.failures.lock().unwrap_or_else(PoisonError::into_inner).first().is_some()
    }

    /// Changes the reasons for a failure, and records an event if the store starts or stops failing, or
    /// fails with another kind of error.
    pub(crate) fn update(&self, recorder: &Recorder, change: impl FnOnce(&mut Failures)) {
        let mut failures = self.failures.lock().unwrap_or_else(PoisonError::into_inner);
        let previous_kind = failures.first().map(discriminant);
        change(&mut failures);

        match failures.first() {
            current if current.map(discriminant) == previous_kind => {}
            Some(error) => {
                let description = failures.commit.as_ref().map(|(_, description)| description);
                let error = description.cloned().unwrap_or_else(|| error.to_string());
                recorder.record(Event::StoreFailing { error });
            }
            None => recorder.record(Event::StoreRecovered),
        }
    }

    pub(crate) fn departed(&self) -> MutexGuard<'_, VecDeque<(Peer, Moment)>> {
        self.departed.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn takeovers(&self) -> MutexGuard<'_, RecentTakeovers> {
        self.takeovers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns whether the last lease renewal found the store full.
    pub(crate) fn is_full(&self) -> bool {
        self.is_full.load(Ordering::Relaxed)
    }

    /// Returns whether the last lease renewal found settings that can lose acknowledged writes.
    pub(crate) fn is_unsafe(&self) -> bool {
        self.is_unsafe.load(Ordering::Relaxed)
    }

    pub(crate) fn required_format(&self) -> u8 {
        self.required_format.load(Ordering::Relaxed)
    }

    /// Records what the store requires. It can also fall, because an erased store has forgotten it.
    pub(crate) fn set_required_format(&self, format: u8) {
        self.required_format.store(format, Ordering::Relaxed);
    }

    /// Returns the cluster membership, or `None` if the storage is not shared.
    pub(crate) fn membership(&self) -> Option<Membership> {
        self.lock().clone()
    }

    /// Returns this node's advertised address, if it is in a cluster.
    pub(crate) fn own_address(&self) -> Option<NodeAddress> {
        self.lock().as_ref().map(|membership| membership.own.address)
    }

    /// Returns this node's entry in the cluster's node list, if it is in a cluster.
    pub(crate) fn own_peer(&self) -> Option<Peer> {
        self.lock().as_ref().map(|membership| membership.own.clone())
    }

    /// Returns the first peer that matches `predicate`, if it holds a lease. Costs O(nodes).
    pub(crate) fn find_peer(&self, predicate: impl Fn(&Peer) -> bool) -> Option<Contact> {
        self.lock().as_ref()?.others.iter().find(|peer| predicate(peer)).map(Peer::contact)
    }

    /// Returns the time since this node's lease expired, by the local clock, or `None` if no other
    /// node can have taken over its sessions. See [`LeaseState`].
    pub(crate) fn outdated_for(&self, now: Duration) -> Option<Duration> {
        match &*self.lock() {
            Some(membership) => membership.lease_state.stale_for(now),
            None => self.started_without_lease.get().map(|started| now.saturating_sub(*started)),
        }
    }

    /// Records that the first renewal has failed, so the node starts as if its lease had expired `now`.
    pub(crate) fn start_without_lease(&self, now: Moment) {
        self.started_without_lease.get_or_init(|| now.since(Moment::default()));
    }

    /// Returns whether a seeded bug makes this node disregard its lease because it has no peers.
    pub(crate) fn continues_alone(&self, environment: &Environment) -> bool {
        environment.has_seeded_bug(SeededBug::ContinuesAlone) && self.find_peer(|_| true).is_none()
    }

    /// Fails if the store is known to reject new sessions, or the writes of `session`. An unreachable
    /// shared store does not count: updates wait for it, until the node's lease expires.
    pub(crate) fn check_writable(&self, session: Option<SessionId>) -> Result<(), NodeError> {
        if self.is_full() {
            return Err(NodeError::StoreFull);
        }
        match session.and_then(|session| self.failed_writes().get(&session).cloned()) {
            Some(StorageError::Full) => Err(NodeError::StoreFull),
            Some(error @ StorageError::Failed(_)) => Err(NodeError::Store(error)),
            Some(
                StorageError::Partitioned(_)
                | StorageError::NeedsCheckpoint
                | StorageError::Fenced
                | StorageError::Lost,
            )
            | None => Ok(()),
        }
    }

    pub(crate) fn failed_writes(&self) -> MutexGuard<'_, WriteFailures> {
        self.failed_writes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Applies `action` to the state of the lease. Returns `None` before the first renewal.
    pub(crate) fn with_lease<T>(&self, action: impl FnOnce(&mut LeaseState) -> T) -> Option<T> {
        self.lock().as_mut().map(|membership| action(&mut membership.lease_state))
    }

    /// Records a successful renewal of a lease of the given duration.
    pub(crate) fn record_renewal(
        &self,
        recorder: &Recorder,
        renewal: LeaseRenewal,
        lease: Duration,
        during: Range<Moment>,
    ) {
        let LeaseRenewal {
            local: own,
            peers: others,
            required_format,
            has_store_changed,
            was_held,
            was_erased,
            is_full,
            is_unsafe,
            warnings,
        } = renewal;
        let [sent, received] =
            [during.start, during.end].map(|moment| moment.since(Moment::default()));

        self.set_required_format(required_format);
        self.is_full.store(is_full, Ordering::Relaxed);
        self.update(recorder, |failures| failures.full = is_full.then_some(StorageError::Full));
        if was_erased {
            recorder.record(Event::StoreErased);
        }
        match (self.is_unsafe.swap(is_unsafe, Ordering::Relaxed), is_unsafe) {
            (false, true) => recorder.record(Event::StoreUnsafe { reason: warnings.join("; ") }),
            (true, false) => recorder.record(Event::StoreSafe),
            (false, false) | (true, true) => {}
        }

        let mut membership = self.lock();
        let (lease_state, previous) = match membership.take() {
            Some(Membership { mut lease_state, others, .. }) => {
                let view = StoreView { has_changed: has_store_changed, had_expired: !was_held };
                lease_state.renew(sent..received, view);
                (lease_state, others)
            }
            None => match self.started_without_lease.get() {
                Some(&started) => {
                    (LeaseState::acquired_late(lease, started, sent..received), vec![])
                }
                None => (LeaseState::new(lease, sent), vec![]),
            },
        };
        *membership = Some(Membership { lease_state, own, others: others.clone(), warnings });
        drop(membership);
        self.record_peers(recorder, &previous, &others, during.end);
    }

    /// Records the nodes that have joined or left the cluster since the `previous` renewal.
    fn record_peers(&self, recorder: &Recorder, previous: &[Peer], peers: &[Peer], now: Moment) {
        let is_absent =
            |peer: &Peer, among: &[Peer]| among.iter().all(|other| other.address != peer.address);
        let found = peers.iter().filter(|peer| is_absent(peer, previous));
        let lost = previous.iter().filter(|peer| is_absent(peer, peers));

        let mut departed = self.departed();
        for peer in lost.clone() {
            departed.push_front((peer.clone(), now));
        }
        // A node can return under its name at another address.
        let has_returned = |peer: &Peer| peers.iter().any(|current| current.name == peer.name);
        departed.retain(|(peer, _)| is_absent(peer, peers) && !has_returned(peer));
        departed.truncate(MAX_DEPARTED);

        let found = found.map(|peer| Event::PeerFound { peer: peer.address.socket });
        let lost = lost.map(|peer| Event::PeerLost { peer: peer.address.socket });
        for event in found.chain(lost) {
            recorder.record(event);
        }
    }

    fn lock(&self) -> MutexGuard<'_, Option<Membership>> {
        self.membership.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

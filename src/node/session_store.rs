//! Session persistence. The store actor encodes sessions' writes as records, commits them in groups
//! and acknowledges them. It runs on a dedicated thread because storage I/O blocks.
//!
//! With shared storage, this actor also renews the node's lease, so that a node that cannot write
//! loses ownership of its sessions. `policy::ownership` decides what the lease permits.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use actix::{Actor, AsyncContext, Context, Handler, Message, Recipient, WeakRecipient};

use crate::ids::{PublicKey, SessionId, SessionName};
use crate::node::messages::{
    AcquireSession, CanReportMissing, CloseStore, FlushStore, ListOrphans, ListPersistent,
    ListStored, RefreshPeers, ReleaseAll, ReleaseSession, RevokeLease, StoredSessionChanged,
    SyncName, SyncRoster,
};
use crate::policy::durability::{self, Durability, StoreActivity};
use crate::policy::names::Binding;
use crate::policy::ownership::LeaseState;
use crate::policy::roster::Roster;
use crate::protocol::record::{UpdateRecord, close_marker_to_bytes, with_cursors};
use crate::runtime::environment::Environment;
use crate::runtime::event::Event;
use crate::runtime::measurement::{Measurement, StoreOperation};
use crate::runtime::moment::Moment;
use crate::runtime::recorder::Recorder;
use crate::runtime::seeded_bug::SeededBug;
use crate::runtime::storage::{
    AcquireOutcome, Contact, LeaseRenewal, NodeAddress, Peer, Storage, StorageError, StorageWrite,
    WriteFailures,
};
use crate::session::messages::{DeleteStored, Persist, PersistDone, StoreWrite};
use crate::session::timer::run_later;

/// Number of deleted sessions, and of sessions taken over by other nodes, that are remembered so
/// that their late writes are not stored. It is more than can have writes in flight.
const MAX_TOMBSTONES: usize = 1_000;
const MAX_DEPARTED: usize = 32;
/// Number of revoked leases to remember, more than the number of nodes in any cluster.
const MAX_REVOKED: usize = 1_000;

/// The store's failure state and the cluster membership. The store actor writes them, and any
/// thread can read them.
#[derive(Debug, Default)]
pub struct StoreHealth {
    failures: Mutex<Failures>,
    /// The nodes that have recently lost their leases, with the time at which that was noticed.
    departed: Mutex<VecDeque<(Peer, Moment)>>,
    resets: AtomicU64,
    membership: Mutex<Option<Membership>>,
}

/// The current reasons why the store is not working.
#[derive(Debug, Default)]
pub struct Failures {
    commit: Option<StorageError>,
    renewal: Option<StorageError>,
    /// Set from another thread, because the store's own is blocked.
    pub stall: Option<StorageError>,
}

impl Failures {
    fn first(&self) -> Option<&StorageError> {
        self.commit.as_ref().or(self.renewal.as_ref()).or(self.stall.as_ref())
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
}

impl StoreHealth {
    pub fn is_failing(&self) -> bool {
        self.failures.lock().unwrap_or_else(PoisonError::into_inner).first().is_some()
    }

    /// Changes the reasons for a failure, and records an event if the store starts or stops failing.
    pub fn update(&self, recorder: &Recorder, change: impl FnOnce(&mut Failures)) {
        let mut failures = self.failures.lock().unwrap_or_else(PoisonError::into_inner);
        let was_failing = failures.first().is_some();
        change(&mut failures);
        match (was_failing, failures.first()) {
            (false, Some(error)) => {
                recorder.record(Event::StoreFailing { error: error.to_string() })
            }
            (true, None) => recorder.record(Event::StoreRecovered),
            (false, None) | (true, Some(_)) => {}
        }
    }

    pub fn departed(&self) -> MutexGuard<'_, VecDeque<(Peer, Moment)>> {
        self.departed.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the number of lease renewals that found that the store may have lost data.
    pub fn resets(&self) -> u64 {
        self.resets.load(Ordering::Relaxed)
    }

    /// Returns the cluster membership, or `None` if the storage is not shared.
    pub fn membership(&self) -> Option<Membership> {
        self.lock().clone()
    }

    /// Returns this node's advertised address, if it is in a cluster.
    pub fn own_address(&self) -> Option<NodeAddress> {
        self.lock().as_ref().map(|membership| membership.own.address)
    }

    /// Returns the first peer that matches `predicate`, if it holds a lease and supports links.
    /// Costs O(nodes).
    pub fn find_peer(&self, predicate: impl Fn(&Peer) -> bool) -> Option<Contact> {
        self.lock().as_ref()?.others.iter().find(|peer| predicate(peer))?.contact()
    }

    /// Returns the time since this node's lease expired, by the local clock, or `None` if no other
    /// node can have taken over its sessions. See [`LeaseState`].
    pub fn outdated_for(&self, now: Duration) -> Option<Duration> {
        self.lock().as_ref()?.lease_state.stale_for(now)
    }

    fn lock(&self) -> MutexGuard<'_, Option<Membership>> {
        self.membership.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The actor that writes sessions' checkpoints and updates to the store in group commits,
/// acknowledges them, and renews the node's lease. It has exclusive access to the node's storage.
pub struct SessionStore {
    storage: Box<dyn Storage>,
    durability: Durability,
    environment: Environment,
    /// Notified when a session that is not resident here is taken over or loses data.
    changed: Recipient<StoredSessionChanged>,
    health: Arc<StoreHealth>,
    /// The state of this node's lease. Present if the storage is shared and a renewal has
    /// succeeded.
    lease_state: Option<LeaseState>,
    /// Start time of the last lease renewal, or its end time if it failed.
    last_renewal_attempt: Moment,
    /// Peers whose leases this node has recently revoked. None is revoked twice: a peer that
    /// regains its lease is alive, even though its port refuses connections.
    revoked: VecDeque<PublicKey>,
    /// Whether the owned sessions must be verified against the storage before the next write is
    /// acknowledged as durable.
    is_verify_due: bool,
    /// Sessions that this node owned when its lease expired. Their writes are not acknowledged
    /// until the quarantine ends, the waiting period after which any takeover is visible in the
    /// storage.
    in_doubt: BTreeSet<SessionId>,
    is_quarantine_timer_set: bool,
    /// Tracks the storage call in progress, so that sessions do not promise durability while the
    /// storage is unresponsive.
    store_activity: StoreActivity,
    is_closed: bool,

    pending: Vec<StorageWrite>,
    /// For each session, the sequence number of its latest unacknowledged write and the recipient
    /// of the acknowledgment.
    pending_acks: BTreeMap<SessionId, (u64, Recipient<PersistDone>)>,
    /// For each owned session that has written to the storage, the sequence number of its last
    /// write and its mailbox.
    owned: BTreeMap<SessionId, (u64, WeakRecipient<PersistDone>)>,
    /// Sessions with a failed write. They need a new checkpoint, because appending updates would
    /// leave a gap.
    failed: BTreeMap<SessionId, StorageError>,
    /// Tombstones of recently deleted sessions, whose late writes are discarded.
    deleted: VecDeque<SessionId>,
    /// Sessions recently taken over by other nodes. Writes that they sent before learning of the
    /// takeover are rejected.
    fenced: VecDeque<SessionId>,
    is_commit_due: bool,
    /// Whether a retry of the pending writes is scheduled. New writes do not wait for it.
    is_retry_due: bool,
}

/// SessionStore → SessionStore: commits the pending writes, after the messages that are already
/// queued.
#[derive(Message)]
#[rtype(result = "()")]
struct Commit;

impl SessionStore {
    pub fn new(
        storage: Box<dyn Storage>,
        durability: Durability,
        environment: Environment,
        changed: Recipient<StoredSessionChanged>,
        store_activity: StoreActivity,
    ) -> (Self, Arc<StoreHealth>) {
        let health = Arc::<StoreHealth>::default();
        let store = Self {
            storage,
            durability,
            environment,
            changed,
            health: Arc::clone(&health),
            lease_state: None,
            last_renewal_attempt: Moment::default(),
            revoked: VecDeque::new(),
            is_verify_due: false,
            in_doubt: BTreeSet::new(),
            is_quarantine_timer_set: false,
            store_activity,
            is_closed: false,

            pending: Vec::new(),
            pending_acks: BTreeMap::new(),
            owned: BTreeMap::new(),
            failed: BTreeMap::new(),
            deleted: VecDeque::new(),
            fenced: VecDeque::new(),
            is_commit_due: false,
            is_retry_due: false,
        };
        (store, health)
    }

    /// Returns the monotonic time since the node's clock started, as the `Duration` that
    /// [`LeaseState`] uses to track lease expiry.
    fn now(&self) -> Duration {
        self.environment.clock.now().since(Moment::default())
    }

    fn commit_soon(&mut self, ctx: &mut Context<Self>) {
        match self.durability {
            Durability::Sync => self.commit_after(Duration::ZERO, ctx),
            // Leave half of the interval for the commit itself.
            Durability::Interval(within) => self.commit_after(within / 2, ctx),
        }
    }

    fn commit_after(&mut self, delay: Duration, ctx: &mut Context<Self>) {
        if std::mem::replace(&mut self.is_commit_due, true) {
            return;
        }
        match delay {
            Duration::ZERO => ctx.notify(Commit),
            delay => {
                run_later(ctx, &self.environment.clock, delay, |_, ctx| ctx.notify(Commit));
            }
        }
    }

    /// Commits the pending writes and acknowledges them, except for the updates of `in_doubt`
    /// sessions, which are deferred. Returns the sessions whose writes or deletions failed.
    fn commit(&mut self, ctx: &mut Context<Self>) -> WriteFailures {
        self.is_commit_due = false;
        let quarantine = self.quarantine_remaining();
        let was_in_doubt = match quarantine.is_zero() {
            true => std::mem::take(&mut self.in_doubt),
            false => BTreeSet::new(),
        };
        // The quarantine is over, so any takeover of these sessions is now visible in the storage.
        self.is_verify_due |= !was_in_doubt.is_empty();
        if !quarantine.is_zero() && !std::mem::replace(&mut self.is_quarantine_timer_set, true) {
            run_later(ctx, &self.environment.clock, quarantine, |store, ctx| {
                store.is_quarantine_timer_set = false;
                store.commit(ctx);
            });
        }
        if self.is_verify_due
            && let Err(error) = self.verify_owned()
        {
            // Ownership is unverified, so the waiting writes cannot be acknowledged as durable.
            let was_in_doubt =
                was_in_doubt.into_iter().filter(|it| self.pending_acks.contains_key(it));
            self.failed.extend(was_in_doubt.map(|session| (session, error.clone())));
        }
        let is_update = |write: &StorageWrite| matches!(write, StorageWrite::Updates { .. });
        let writes = std::mem::take(&mut self.pending).into_iter();
        let (deferred, mut writes): (Vec<_>, Vec<_>) =
            writes.partition(|write| is_update(write) && self.in_doubt.contains(&write.session()));
        self.pending = deferred;
        writes.retain(|write| !(is_update(write) && self.failed.contains_key(&write.session())));
        let errors = self.write(writes);
        // A fenced session is no longer in doubt: another node definitely owns it.
        let is_unresolved = |session: &SessionId| {
            self.in_doubt.contains(session)
                && self.failed.get(session) != Some(&StorageError::Fenced)
        };
        let (pending_acks, resolved): (BTreeMap<_, _>, BTreeMap<_, _>) =
            std::mem::take(&mut self.pending_acks)
                .into_iter()
                .partition(|(session, _)| is_unresolved(session));
        self.pending_acks = pending_acks;
        let acks = resolved.into_iter().map(|(session, (ticket, reply_to))| {
            let result = self.failed.get(&session).cloned().map_or(Ok(()), Err);
            (reply_to, PersistDone { ticket, result })
        });
        let acks: Vec<_> = acks.collect();
        self.fence_taken_over();
        let is_failing = !self.failed.is_empty() || self.pending.iter().any(|it| !is_update(it));
        // A retried deletion has its error in `errors` only.
        let error = self.failed.values().chain(errors.values()).next().filter(|_| is_failing);
        self.health.update(&self.environment.recorder, |it| it.commit = error.cloned());
        // One acknowledgement per session and commit. It is dropped if the session has stopped.
        let send_acks = move || acks.into_iter().for_each(|(to, ack)| to.do_send(ack));
        match self.storage.commit_latency() {
            Duration::ZERO => send_acks(),
            after => {
                run_later(ctx, &self.environment.clock, after, |_, _| send_acks());
            }
        }
        errors
    }

    fn measure(&self, operation: StoreOperation, started: Duration, has_failed: bool) {
        let elapsed = self.now() - started;
        self.environment.recorder.measure(Measurement::StoreCall {
            operation,
            elapsed,
            has_failed,
        });
    }

    fn acquire(
        &mut self,
        session: SessionId,
        allow_takeover: bool,
    ) -> Result<AcquireOutcome, StorageError> {
        let started = self.now();
        let acquired = self.storage.acquire(session, allow_takeover);
        self.measure(StoreOperation::Acquire, started, acquired.is_err());
        acquired
    }

    /// Stops writing sessions that other nodes have taken over. The storage would reject their
    /// writes and appear to fail permanently or, if the session returned to this node, append them
    /// to a later epoch.
    fn fence_taken_over(&mut self) {
        let taken_over = self.failed.extract_if(.., |_, error| *error == StorageError::Fenced);
        for (session, _) in taken_over {
            self.owned.remove(&session);
            self.pending.retain(|write| write.session() != session);
            self.fenced.push_front(session);
        }
        self.fenced.truncate(MAX_TOMBSTONES);
    }

    fn write(&mut self, writes: Vec<StorageWrite>) -> WriteFailures {
        if writes.is_empty() {
            return WriteFailures::new();
        }
        let started = self.now();
        self.store_activity.begin(started);
        let mut errors = self.storage.commit(&writes).err().unwrap_or_default();
        self.store_activity.end();
        let has_failed = errors.values().any(|error| *error != StorageError::Fenced);
        self.measure(StoreOperation::Commit, started, has_failed);
        errors.retain(|_, error| !self.is_ignored_by_seeded_bug(error));
        let errors =
            errors.into_iter().map(|(session, error)| (session, self.classify_error(error)));
        let errors: WriteFailures = errors.collect();
        let mut failed = errors.clone();
        // Retry failed deletions, so that a storage outage cannot bring back an ended session.
        for write in writes {
            let StorageWrite::Delete(session) = write else { continue };
            match failed.remove(&session) {
                None => {}
                // The session was not deleted, because another node owns it.
                Some(StorageError::Fenced) => self.deleted.retain(|it| *it != session),
                Some(_) => self.pending.push(write),
            }
        }
        self.failed.extend(failed);
        errors
    }

    /// Returns how much longer this node must wait, after losing its lease, before it may
    /// acknowledge writes as durable again. By then any takeover of its sessions is visible in the
    /// store.
    fn quarantine_remaining(&self) -> Duration {
        match &self.lease_state {
            Some(lease_state)
                if !self.environment.has_seeded_bug(SeededBug::ContinuesWithoutLease) =>
            {
                lease_state.quarantine_remaining(self.now())
            }
            _ => Duration::ZERO,
        }
    }

    /// Verifies the owned sessions against the storage, and notifies those that were taken over or
    /// have lost data. A session with a pending write is notified through its acknowledgement.
    ///
    /// # Errors
    /// Fails if the storage is unavailable. Verification is then retried at the next commit.
    fn verify_owned(&mut self) -> Result<(), StorageError> {
        let found = self.storage.verify_owned();
        let mut found = found.map_err(|error| self.classify_error(error))?;
        self.is_verify_due = false;
        if self.in_doubt.is_empty() {
            self.lease_state.iter_mut().for_each(LeaseState::confirm_ownership);
        }
        found.retain(|_, error| !self.is_ignored_by_seeded_bug(error));
        for (session, error) in found {
            if self.notify_session(session, &error) {
                self.failed.insert(session, error);
            }
        }
        // Repeat recent deletions, because the storage may have rolled them back.
        self.pending.extend(self.deleted.iter().copied().map(StorageWrite::Delete));
        Ok(())
    }

    /// Reclassifies a storage failure as a partition if there are peers that could take over the
    /// session.
    fn classify_error(&self, error: StorageError) -> StorageError {
        match error {
            StorageError::Failed(reason) if self.lease_state.is_some_and(|it| it.has_peers()) => {
                StorageError::Partitioned(reason)
            }
            error => error,
        }
    }

    /// Returns whether a deliberate bug, enabled to test the simulator's invariant checker, makes
    /// the node ignore this storage error.
    fn is_ignored_by_seeded_bug(&self, error: &StorageError) -> bool {
        let environment = &self.environment;
        match error {
            StorageError::Fenced => environment.has_seeded_bug(SeededBug::ContinuesWithoutLease),
            StorageError::DataLost => {
                environment.has_seeded_bug(SeededBug::ContinuesWithoutLease)
                    || environment.has_seeded_bug(SeededBug::IgnoresStoreDataLoss)
            }
            StorageError::Failed(_) | StorageError::Partitioned(_) => false,
        }
    }

    /// Reports a storage error to a session and returns whether the session is resident. A session
    /// with a pending write is notified through its acknowledgment instead.
    fn notify_session(&self, session: SessionId, error: &StorageError) -> bool {
        if self.pending_acks.contains_key(&session) {
            return true;
        }
        let owner = self.owned.get(&session);
        match owner.and_then(|(ticket, owner)| Some((*ticket, owner.upgrade()?))) {
            Some((ticket, owner)) => {
                owner.do_send(PersistDone { ticket, result: Err(error.clone()) });
                true
            }
            None => {
                self.changed.do_send(StoredSessionChanged { session, error: error.clone() });
                false
            }
        }
    }

    /// Renews the lease and schedules the next renewal after a third of the lease duration.
    fn run_lease_renewal(&mut self, ctx: &mut Context<Self>) {
        let Some(lease) = self.storage.lease().filter(|_| !self.is_closed) else { return };
        self.renew_lease(lease, ctx);
        run_later(ctx, &self.environment.clock, lease / 3, Self::run_lease_renewal);
    }

    fn renew_lease(&mut self, lease: Duration, ctx: &mut Context<Self>) {
        // Renewing after the close would keep other nodes from taking over the released sessions.
        if self.is_closed {
            return;
        }
        let sent = self.now();
        self.store_activity.begin(sent);
        let renewal = self.storage.renew_lease();
        self.store_activity.end();
        self.measure(StoreOperation::RenewLease, sent, renewal.is_err());
        let error = renewal.as_ref().err().cloned();
        self.health.update(&self.environment.recorder, |it| it.renewal = error);
        self.last_renewal_attempt =
            Moment::default().after(if renewal.is_ok() { sent } else { self.now() });
        if let Ok(LeaseRenewal { local, peers, store_was_reset }) = renewal {
            self.health.resets.fetch_add(store_was_reset.into(), Ordering::Relaxed);
            let has_peers = !peers.is_empty();
            let initial = || LeaseState::new(lease, sent, has_peers);
            let mut lease_state = self.lease_state.unwrap_or_else(initial);
            self.is_verify_due |= lease_state.renew(sent, store_was_reset, has_peers);
            self.lease_state = Some(lease_state);
            if self.is_verify_due && !self.quarantine_remaining().is_zero() {
                self.in_doubt.extend(self.owned.keys());
            }
            self.update_membership(Membership { lease_state, own: local, others: peers });
            let partitioned = self.failed.iter().filter(|(_, error)| error.is_partitioned());
            let partitioned: Vec<SessionId> = partitioned.map(|(session, _)| *session).collect();
            for session in partitioned {
                self.notify_session(session, &StorageError::DataLost);
            }
            if self.is_verify_due {
                self.commit(ctx);
            }
        }
    }

    fn update_membership(&mut self, membership: Membership) {
        let others = membership.others.clone();
        let previous = self.health.lock().replace(membership);
        let previous = previous.map_or(vec![], |membership| membership.others);
        let is_new =
            |peer: &Peer, among: &[Peer]| among.iter().all(|it| it.address != peer.address);
        let found = others.iter().filter(|peer| is_new(peer, &previous));
        let lost = previous.iter().filter(|peer| is_new(peer, &others));
        let (mut departed, now) = (self.health.departed(), self.environment.clock.now());
        departed.retain(|(peer, _)| is_new(peer, &others));
        lost.clone().for_each(|peer| departed.push_front((peer.clone(), now)));
        departed.truncate(MAX_DEPARTED);
        let found = found.map(|peer| Event::PeerFound { peer: peer.address.socket });
        let lost = lost.map(|peer| Event::PeerLost { peer: peer.address.socket });
        found.chain(lost).for_each(|event| self.environment.recorder.record(event));
    }
}

impl Actor for SessionStore {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        self.run_lease_renewal(ctx);
    }
}

impl Handler<Persist> for SessionStore {
    type Result = ();

    fn handle(&mut self, message: Persist, ctx: &mut Self::Context) {
        let Persist { session, record: contents, ticket, reply_to } = message;
        let write = match contents {
            _ if self.deleted.contains(&session) => {
                return reply_to.do_send(PersistDone { ticket, result: Ok(()) });
            }
            _ if self.fenced.contains(&session) => {
                return reply_to.do_send(PersistDone { ticket, result: Err(StorageError::Fenced) });
            }
            StoreWrite::Checkpoint(record) => {
                self.failed.remove(&session);
                let epoch = durability::epoch_of(record.checkpoint.version.0);
                let is_persistent = record.stream.persistent;
                StorageWrite::Checkpoint {
                    session,
                    epoch,
                    is_persistent,
                    record: record.to_bytes(),
                }
            }
            StoreWrite::Updates(..) | StoreWrite::Close(_)
                if self.failed.contains_key(&session) =>
            {
                let error = self.failed[&session].clone();
                return reply_to.do_send(PersistDone { ticket, result: Err(error) });
            }
            StoreWrite::Close(last) => {
                let record = close_marker_to_bytes(session, last);
                StorageWrite::Updates { session, number: u64::MAX, record }
            }
            StoreWrite::Updates(updates, cursors) => {
                let record = UpdateRecord::to_bytes(session, &updates);
                let record =
                    if cursors.is_empty() { record } else { with_cursors(&record, &cursors) };
                // Number the record by ticket, not by version: a cursor also advances past updates
                // that create no version.
                StorageWrite::Updates { session, number: ticket, record }
            }
        };
        self.pending.push(write);
        self.owned.insert(session, (ticket, reply_to.downgrade()));
        self.pending_acks.insert(session, (ticket, reply_to));
        self.commit_soon(ctx);
    }
}

impl Handler<DeleteStored> for SessionStore {
    type Result = ();

    fn handle(&mut self, message: DeleteStored, ctx: &mut Self::Context) {
        self.failed.remove(&message.0);
        self.owned.remove(&message.0);
        self.deleted.push_front(message.0);
        self.deleted.truncate(MAX_TOMBSTONES);
        self.pending.push(StorageWrite::Delete(message.0));
        self.commit_soon(ctx);
    }
}

impl Handler<Commit> for SessionStore {
    type Result = ();

    fn handle(&mut self, _: Commit, ctx: &mut Self::Context) {
        self.commit(ctx);
        if !self.pending.is_empty() && !std::mem::replace(&mut self.is_retry_due, true) {
            run_later(ctx, &self.environment.clock, durability::retry_backoff(1), |store, ctx| {
                store.is_retry_due = false;
                ctx.notify(Commit);
            });
        }
    }
}

impl Handler<FlushStore> for SessionStore {
    type Result = Result<(), StorageError>;

    fn handle(&mut self, message: FlushStore, ctx: &mut Self::Context) -> Self::Result {
        self.commit(ctx).remove(&message.0).map_or(Ok(()), Err)
    }
}

impl Handler<ReleaseAll> for SessionStore {
    type Result = ();

    fn handle(&mut self, _: ReleaseAll, ctx: &mut Self::Context) {
        if self.storage.lease().is_some() {
            self.commit(ctx);
            self.is_closed = true;
            self.storage.close();
        }
    }
}

impl Handler<CloseStore> for SessionStore {
    type Result = usize;

    fn handle(&mut self, _: CloseStore, ctx: &mut Self::Context) -> usize {
        self.commit(ctx);
        self.is_closed = true;
        self.storage.close();
        self.failed.len() + self.pending.len()
    }
}

impl Handler<RefreshPeers> for SessionStore {
    type Result = ();

    fn handle(&mut self, message: RefreshPeers, ctx: &mut Self::Context) {
        if let Some(lease) =
            self.storage.lease().filter(|_| self.last_renewal_attempt <= message.since)
        {
            self.renew_lease(lease, ctx);
        }
    }
}

impl Handler<RevokeLease> for SessionStore {
    type Result = ();

    fn handle(
        &mut self,
        RevokeLease(Contact { address, key }): RevokeLease,
        _: &mut Self::Context,
    ) {
        if !self.revoked.contains(&key) {
            self.revoked.push_front(key);
            self.revoked.truncate(MAX_REVOKED);
            // If revocation fails, the lease still expires on its own.
            let _ = self.storage.revoke_lease(address.socket, key);
        }
    }
}

impl Handler<SyncRoster> for SessionStore {
    type Result = Result<Roster, StorageError>;

    fn handle(&mut self, message: SyncRoster, _: &mut Self::Context) -> Self::Result {
        self.store_activity.begin(self.now());
        let roster = self.storage.roster(&message.tenant, message.change);
        self.store_activity.end();
        roster
    }
}

impl Handler<SyncName> for SessionStore {
    type Result = Result<Option<Binding>, StorageError>;

    fn handle(
        &mut self,
        SyncName { key, change }: SyncName,
        _: &mut Self::Context,
    ) -> Self::Result {
        self.store_activity.begin(self.now());
        let binding = self.storage.name(&key, change);
        self.store_activity.end();
        binding
    }
}

impl Handler<CanReportMissing> for SessionStore {
    type Result = bool;

    fn handle(&mut self, _: CanReportMissing, ctx: &mut Self::Context) -> bool {
        self.lease_permits(LeaseState::can_report_missing, ctx)
    }
}

impl Handler<ListPersistent> for SessionStore {
    type Result = Result<Vec<(SessionName, Binding)>, StorageError>;

    fn handle(&mut self, message: ListPersistent, _: &mut Self::Context) -> Self::Result {
        self.storage.persistent_names(&message.0)
    }
}

impl Handler<ListStored> for SessionStore {
    type Result = Result<Vec<SessionId>, StorageError>;

    fn handle(&mut self, _: ListStored, _: &mut Self::Context) -> Self::Result {
        self.storage.sessions()
    }
}

impl Handler<ListOrphans> for SessionStore {
    type Result = Result<Vec<SessionId>, StorageError>;

    fn handle(&mut self, message: ListOrphans, ctx: &mut Self::Context) -> Self::Result {
        match self.lease_permits(LeaseState::can_take_over, ctx) {
            true => self.storage.orphans(message.0),
            false => Ok(vec![]),
        }
    }
}

impl Handler<ReleaseSession> for SessionStore {
    type Result = ();

    fn handle(&mut self, message: ReleaseSession, ctx: &mut Self::Context) {
        self.end_epoch(message.0, ctx);
        // If the release fails, other nodes can take over the session once this node is gone.
        let _ = self.storage.release(message.0);
        self.owned.remove(&message.0);
    }
}

impl Handler<AcquireSession> for SessionStore {
    type Result = Result<AcquireOutcome, StorageError>;

    fn handle(&mut self, message: AcquireSession, ctx: &mut Self::Context) -> Self::Result {
        if self.deleted.contains(&message.0) {
            return Ok(AcquireOutcome::Missing);
        }
        self.end_epoch(message.0, ctx);
        let acquired = match self.acquire(message.0, false)? {
            AcquireOutcome::RetryLater if self.lease_permits(LeaseState::can_take_over, ctx) => {
                self.acquire(message.0, true)?
            }
            AcquireOutcome::Missing if !self.lease_permits(LeaseState::can_report_missing, ctx) => {
                AcquireOutcome::RetryLater
            }
            acquired => acquired,
        };
        if matches!(acquired, AcquireOutcome::Acquired(_)) {
            self.fenced.retain(|session| *session != message.0);
        }
        Ok(acquired)
    }
}

impl SessionStore {
    /// Commits a session's remaining writes before its next epoch starts. Writes that are still
    /// deferred after a lease expiry are discarded so that they cannot leak into that epoch, and
    /// are reported to the session as `Fenced`.
    fn end_epoch(&mut self, session: SessionId, ctx: &mut Context<Self>) {
        if self.pending_acks.contains_key(&session) {
            self.commit(ctx);
        }
        if let Some((ticket, reply_to)) = self.pending_acks.remove(&session) {
            self.pending.retain(|write| write.session() != session);
            reply_to.do_send(PersistDone { ticket, result: Err(StorageError::Fenced) });
        }
    }

    /// Renews the lease and evaluates `check` on it. The renewal detects whether the storage has
    /// just lost all leases, which would make live owners look dead. Always `true` if the storage
    /// is not shared.
    fn lease_permits(
        &mut self,
        check: fn(&LeaseState, Duration) -> bool,
        ctx: &mut Context<Self>,
    ) -> bool {
        let Some(lease) = self.storage.lease() else { return true };
        if self.environment.has_seeded_bug(SeededBug::TakesOverFromLiveOwner) {
            return true;
        }
        self.renew_lease(lease, ctx);
        self.lease_state.is_some_and(|lease_state| check(&lease_state, self.now()))
    }
}

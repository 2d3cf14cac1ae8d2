//! Session persistence. The store actor encodes sessions' writes as records, commits them in groups
//! and acknowledges them. It runs on a dedicated thread because storage I/O blocks.
//!
//! With shared storage, it also verifies the node's sessions when a lease renewal calls for that.

mod unwritten;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Weak};
use std::time::Duration;

use actix::{Actor, AsyncContext, Context, Handler, Message, Recipient, WeakRecipient};

use crate::ids::{SessionId, SessionName};
use crate::node::lease::Lease;
use crate::node::messages::{
    AcquireSession, CanReportMissing, CloseStore, FlushStore, LeaseRenewed, ListAllStored,
    ListOrphans, ListPersistent, ListStored, OfferSession, ReleaseAll, ReleaseSession,
    StoredSessionChanged, SyncName, SyncRoster,
};
use crate::node::name_registry::{MaintainNames, Names};
use crate::node::store_health::StoreHealth;
use crate::policy::durability::{self, Durability, StoreActivity};
use crate::policy::names::{Binding, NameChange};
use crate::policy::ownership::{LeaseState, Ownership};
use crate::policy::roster::Roster;
use crate::protocol::record::{UpdateRecord, close_marker_to_bytes, with_cursors};
use crate::runtime::environment::Environment;
use crate::runtime::event::Event;
use crate::runtime::measurement::{Measurement, StoreOperation};
use crate::runtime::moment::Moment;
use crate::runtime::seeded_bug::SeededBug;
use crate::runtime::storage::{
    AcquireOutcome, Orphans, Storage, StorageError, StorageWrite, WriteFailures,
};
use crate::runtime::traced_message::{Label, Role};
use crate::session::messages::{DeleteStored, Persist, PersistDone, StoreWrite, WritesQueued};
use crate::session::timer::run_later;
use crate::session::write_queue::WriteQueue;
use unwritten::UnwrittenCheckpoints;

/// Number of deleted sessions, and of sessions taken over by other nodes, that are remembered so
/// that their late writes are not stored. It is more than can have writes in flight.
const MAX_TOMBSTONES: usize = 1_000;

/// The actor that writes sessions' checkpoints and updates to the store in group commits,
/// and acknowledges them. It has exclusive access to the node's storage.
pub struct SessionStore {
    storage: Box<dyn Storage>,
    durability: Durability,
    environment: Environment,
    /// Notified when a session that is not resident here is taken over or loses data.
    changed: Recipient<StoredSessionChanged>,
    health: Arc<StoreHealth>,
    /// Present if the storage is shared.
    lease: Option<Lease>,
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
    /// Must be collected before anything that depends on the earlier writes of a session.
    pub writes: WriteQueue,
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
    unwritten: UnwrittenCheckpoints,
    /// Tombstones of recently deleted sessions, whose late writes are discarded, with their tokens.
    deleted: VecDeque<(SessionId, Option<u64>)>,
    /// Sessions recently taken over by other nodes. Writes that they sent before learning of the
    /// takeover are rejected.
    fenced: VecDeque<SessionId>,
    /// Sessions that their owners have recently released for this node.
    offered: VecDeque<SessionId>,
    names: Weak<Names>,
    /// Whether the next lease renewal must bind the names again.
    are_names_due: bool,
    /// Longest time between two verifications, which also postpone the expiry of stored names.
    verification_interval: Duration,
    verified_at: Duration,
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
        health: Arc<StoreHealth>,
        lease: Option<Lease>,
    ) -> Self {
        Self {
            storage,
            durability,
            environment,
            changed,
            health,
            lease,
            is_verify_due: false,
            in_doubt: BTreeSet::new(),
            is_quarantine_timer_set: false,
            store_activity,
            writes: WriteQueue::default(),
            pending: Vec::new(),
            pending_acks: BTreeMap::new(),
            owned: BTreeMap::new(),
            failed: BTreeMap::new(),
            unwritten: UnwrittenCheckpoints::default(),
            deleted: VecDeque::new(),
            fenced: VecDeque::new(),
            offered: VecDeque::new(),
            names: Weak::new(),
            are_names_due: false,
            verification_interval: Duration::MAX,
            verified_at: Duration::ZERO,
            is_commit_due: false,
            is_retry_due: false,
        }
    }

    /// Returns the monotonic time since the node's clock started, as the `Duration` that
    /// [`LeaseState`] uses to track lease expiry.
    fn now(&self) -> Duration {
        self.environment.clock.now().since(Moment::default())
    }

    fn is_deleted(&self, session: SessionId) -> bool {
        self.deleted.iter().any(|it| it.0 == session)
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
        self.collect_writes();
        self.is_commit_due = false;
        self.check_verification_due();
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
        // Only success is in doubt. A session must learn of a failure at once, or it would not write
        // a last checkpoint if the node shuts down. That checkpoint replaces the deferred updates.
        self.pending.retain(|it| !(is_update(it) && self.failed.contains_key(&it.session())));
        let is_unresolved = |session: &SessionId| {
            self.in_doubt.contains(session) && !self.failed.contains_key(session)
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
        let oversized = self.failed.iter().filter(|(_, error)| **error == StorageError::Full);
        *self.health.oversized() = oversized.map(|(session, _)| *session).collect();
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
        let request =
            || Label::new("Acquire").detail(if allow_takeover { "take over" } else { "" });
        self.environment.recorder.trace(session, || Some((Role::Node, Role::Store, request())));
        self.environment.recorder.trace(session, || {
            let reply = match &acquired {
                Ok(AcquireOutcome::Acquired(stored)) => {
                    Label::new("Acquired").detail(format!("epoch {}", stored.epoch))
                }
                Ok(outcome) => Label::variant(outcome),
                Err(error) => Label::error(error),
            };
            Some((Role::Store, Role::Node, reply))
        });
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
            self.unwritten.forget(session);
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
        // The names and the other sessions may be lost too.
        self.is_verify_due |= errors.values().any(|error| *error == StorageError::DataLost);
        let mut failed = errors.clone();
        let (deletions, records): (Vec<_>, Vec<_>) =
            writes.into_iter().partition(StorageWrite::is_deletion);
        for write in records.into_iter().filter(|it| matches!(it, StorageWrite::Checkpoint { .. }))
        {
            match self.lease.is_some() && errors.contains_key(&write.session()) {
                true => self.unwritten.retain(write),
                false => self.unwritten.forget(write.session()),
            }
        }
        // Retry failed deletions, so that a storage outage cannot bring back an ended session.
        for write in deletions {
            let session = write.session();
            match failed.remove(&session) {
                // The request that would free the name may have failed before a retry succeeded.
                None => self.names.upgrade().iter().for_each(|names| names.release(session)),
                // The session was not deleted, because another node owns it.
                Some(StorageError::Fenced) => self.deleted.retain(|it| it.0 != session),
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
        if self.environment.has_seeded_bug(SeededBug::ContinuesWithoutLease) {
            return Duration::ZERO;
        }
        self.health.with_lease(|it| it.quarantine_remaining(self.now())).unwrap_or_default()
    }

    /// Verifies the owned sessions against the storage, and notifies those that were taken over or
    /// have lost data. A session with a pending write is notified through its acknowledgement.
    ///
    /// # Errors
    /// Fails if the storage is unavailable. Verification is then retried at the next commit.
    fn verify_owned(&mut self) -> Result<(), StorageError> {
        let has_lease = self.health.with_lease(|it| it.has_expired(self.now())) != Some(true);
        let ownership = match has_lease && self.quarantine_remaining().is_zero() {
            true => Ownership::Confirmed,
            false => Ownership::InDoubt,
        };
        let found = self.storage.verify_owned(ownership);
        let mut found = found.map_err(|error| self.classify_error(error))?;
        (self.is_verify_due, self.verified_at) = (false, self.now());
        // This precedes the rewrites, so that no session is stored without its name.
        self.rebind_names();

        found.retain(|_, error| !self.is_ignored_by_seeded_bug(error));
        for (session, error) in found {
            // A session must learn of a takeover before the node serves requests again.
            if error == StorageError::Fenced {
                self.pending_acks.remove(&session);
            }
            if self.notify_session(session, &error) {
                self.failed.insert(session, error);
            }
        }
        if self.in_doubt.is_empty() {
            self.health.with_lease(LeaseState::confirm_ownership);
        }
        // Repeat recent deletions, because the storage may have rolled them back.
        let repeat = |&(session, token)| StorageWrite::DeleteAgain { session, token };
        self.pending.retain(|write| !matches!(write, StorageWrite::DeleteAgain { .. }));
        self.pending.extend(self.deleted.iter().map(repeat));
        Ok(())
    }

    /// Binds the names of this node's sessions again. The store actor reads them itself, so that none
    /// is bound after its release.
    fn rebind_names(&mut self) {
        let Some(names) = self.names.upgrade() else { return };
        let (resets, changes) = (self.health.resets(), names.to_changes());
        let Ok(bindings) = self.storage.names(&changes) else { return self.are_names_due = true };
        let taken = changes.iter().zip(&bindings).filter_map(|((_, change), found)| match change {
            Some(NameChange::Bind { binding, .. }) if Some(*binding) != *found => {
                Some(binding.session)
            }
            _ => None,
        });
        // Other nodes have one lease period to release the names of the sessions that they deleted.
        let is_final = self.health.with_lease(|it| it.can_take_over(self.now())) == Some(true);
        self.are_names_due = !is_final && taken.clone().count() > 0;
        taken.filter(|_| is_final).for_each(|session| names.disown(session));
        names.refresh(changes.into_iter().map(|(key, _)| key).zip(bindings), resets);
    }

    /// Reclassifies a storage failure as a partition if another node could take over the session.
    fn classify_error(&self, error: StorageError) -> StorageError {
        match error {
            StorageError::Failed(reason)
                if self.lease.is_some() && !self.health.continues_alone(&self.environment) =>
            {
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
            StorageError::Failed(_) | StorageError::Partitioned(_) | StorageError::Full => false,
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

    /// Returns whether the owned sessions must be verified, and notes which of them are in doubt.
    fn check_verification_due(&mut self) -> bool {
        self.is_verify_due |=
            self.health.with_lease(LeaseState::take_verification_due) == Some(true);
        if self.is_verify_due && !self.quarantine_remaining().is_zero() {
            self.in_doubt.extend(self.owned.keys());
        }
        self.is_verify_due
    }

    /// Has the sessions that could not reach the store write again, and verifies all if that is due.
    fn on_lease_renewed(&mut self, ctx: &mut Context<Self>) {
        self.collect_writes();
        let partitioned = self.failed.iter().filter(|(_, error)| error.is_partitioned());
        for (&session, _) in partitioned {
            self.notify_session(session, &StorageError::DataLost);
        }
        self.is_verify_due |= self.now() - self.verified_at > self.verification_interval;
        if self.check_verification_due() {
            self.commit(ctx);
        } else if self.are_names_due {
            self.rebind_names();
        }
        self.retry_unwritten(ctx);
    }

    /// Writes the rejected checkpoints of sessions that have left memory.
    fn retry_unwritten(&mut self, ctx: &mut Context<Self>) {
        self.collect_writes();
        let writes = self.unwritten.take_retries();
        if !writes.is_empty() {
            writes.iter().for_each(|write| _ = self.failed.remove(&write.session()));
            self.pending.extend(writes);
            self.commit(ctx);
        }
    }

    fn close(&mut self) {
        self.storage.close();
        self.lease.iter().for_each(Lease::release);
    }
}

impl Actor for SessionStore {
    type Context = Context<Self>;
}

impl Handler<LeaseRenewed> for SessionStore {
    type Result = ();

    fn handle(&mut self, _: LeaseRenewed, ctx: &mut Self::Context) {
        self.on_lease_renewed(ctx);
    }
}

impl Handler<WritesQueued> for SessionStore {
    type Result = ();

    fn handle(&mut self, _: WritesQueued, ctx: &mut Self::Context) {
        self.commit_soon(ctx);
    }
}

impl SessionStore {
    fn collect_writes(&mut self) {
        self.writes.take().into_iter().for_each(|write| self.stage(write));
    }

    fn stage(&mut self, message: Persist) {
        let Persist { session, record: contents, ticket, reply_to } = message;
        let write = match contents {
            _ if self.is_deleted(session) => {
                return reply_to.do_send(PersistDone { ticket, result: Ok(()) });
            }
            _ if self.fenced.contains(&session) => {
                return reply_to.do_send(PersistDone { ticket, result: Err(StorageError::Fenced) });
            }
            StoreWrite::Checkpoint(record) => {
                self.failed.remove(&session);
                self.unwritten.expect(session);
                let epoch = durability::epoch_of(record.checkpoint.version.0);
                let is_persistent = record.stream.is_long_lived();
                StorageWrite::Checkpoint {
                    session,
                    epoch,
                    is_persistent,
                    record: record.to_bytes(),
                }
            }
            StoreWrite::Close(last) => {
                let record = close_marker_to_bytes(session, last);
                let marker = StorageWrite::Updates { session, number: u64::MAX, record };
                self.unwritten.close(&marker);
                marker
            }
            StoreWrite::Updates(updates, cursors) => {
                self.unwritten.forget(session);
                let record = UpdateRecord::to_bytes(session, &updates);
                let record =
                    if cursors.is_empty() { record } else { with_cursors(&record, &cursors) };
                // Number the record by ticket, not by version: a cursor also advances past updates
                // that create no version.
                StorageWrite::Updates { session, number: ticket, record }
            }
        };
        if let Some(error) = self.failed.get(&session) {
            return reply_to.do_send(PersistDone { ticket, result: Err(error.clone()) });
        }
        self.pending.push(write);
        self.owned.insert(session, (ticket, reply_to.downgrade()));
        self.pending_acks.insert(session, (ticket, reply_to));
    }
}

impl Handler<DeleteStored> for SessionStore {
    type Result = ();

    fn handle(&mut self, message: DeleteStored, ctx: &mut Self::Context) {
        self.collect_writes();
        self.failed.remove(&message.0);
        self.unwritten.forget(message.0);
        self.owned.remove(&message.0);
        self.deleted.push_front((message.0, self.storage.fencing_token(message.0)));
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
        if message.deletes {
            self.handle(DeleteStored(message.session), ctx);
        }
        self.commit(ctx).remove(&message.session).map_or(Ok(()), Err)
    }
}

impl Handler<ReleaseAll> for SessionStore {
    type Result = ();

    fn handle(&mut self, _: ReleaseAll, ctx: &mut Self::Context) {
        if self.storage.lease().is_some() {
            self.retry_unwritten(ctx);
            self.commit(ctx);
            self.close();
        }
    }
}

impl Handler<CloseStore> for SessionStore {
    type Result = usize;

    fn handle(&mut self, _: CloseStore, ctx: &mut Self::Context) -> usize {
        self.commit(ctx);
        self.close();
        self.failed.len() + self.pending.len()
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
        ctx: &mut Self::Context,
    ) -> Self::Result {
        self.store_activity.begin(self.now());
        let bindings = self.storage.names(&[(key, change)]);
        self.store_activity.end();
        let binding = bindings?.pop().flatten();
        // The renewal tells the caller whether the binding may be an outdated one.
        if self.storage.has_reconnected() && self.lease.as_ref().is_some_and(Lease::renew) {
            self.on_lease_renewed(ctx);
        }
        Ok(binding)
    }
}

impl Handler<MaintainNames> for SessionStore {
    type Result = ();

    fn handle(&mut self, message: MaintainNames, _: &mut Self::Context) {
        (self.names, self.verification_interval) = (message.names, message.interval);
    }
}

impl Handler<OfferSession> for SessionStore {
    type Result = ();

    fn handle(&mut self, OfferSession(session): OfferSession, _: &mut Self::Context) {
        self.offered.push_front(session);
        self.offered.truncate(MAX_TOMBSTONES);
    }
}

impl Handler<CanReportMissing> for SessionStore {
    type Result = bool;

    fn handle(&mut self, _: CanReportMissing, ctx: &mut Self::Context) -> bool {
        self.lease_permits(LeaseState::can_take_over, ctx)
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

impl Handler<ListAllStored> for SessionStore {
    type Result = Result<Vec<SessionId>, StorageError>;

    fn handle(&mut self, _: ListAllStored, ctx: &mut Self::Context) -> Self::Result {
        self.commit(ctx);
        self.storage.all_sessions()
    }
}

impl Handler<ListOrphans> for SessionStore {
    type Result = Result<Vec<SessionId>, StorageError>;

    fn handle(&mut self, message: ListOrphans, ctx: &mut Self::Context) -> Self::Result {
        if !self.lease_permits(LeaseState::can_take_over, ctx) {
            return Ok(vec![]);
        }
        let Orphans { stored, lost } = self.storage.orphans(message.0)?;
        for session in lost {
            self.environment.recorder.record(Event::SessionLost { session });
        }
        Ok(stored)
    }
}

impl Handler<ReleaseSession> for SessionStore {
    type Result = Result<(), StorageError>;

    fn handle(&mut self, message: ReleaseSession, ctx: &mut Self::Context) -> Self::Result {
        self.end_epoch(message.0, ctx)?;
        // If the release fails, other nodes can take over the session once this node is gone.
        let _ = self.storage.release(message.0);
        self.owned.remove(&message.0);
        Ok(())
    }
}

impl Handler<AcquireSession> for SessionStore {
    type Result = Result<AcquireOutcome, StorageError>;

    fn handle(&mut self, message: AcquireSession, ctx: &mut Self::Context) -> Self::Result {
        if self.is_deleted(message.0) {
            return Ok(AcquireOutcome::Missing);
        }
        self.end_epoch(message.0, ctx)?;
        let permission = match self.offered.contains(&message.0) {
            true => LeaseState::can_accept_offer,
            false => LeaseState::can_take_over,
        };
        // After an expired lease, an evicted session may be running elsewhere.
        let is_in_doubt = self.health.outdated_for(self.now()).is_some()
            && self.storage.fencing_token(message.0).is_some();
        if is_in_doubt && !self.lease_permits(LeaseState::can_take_over, ctx) {
            return self.health.renewal_error().map_or(Ok(AcquireOutcome::RetryLater), Err);
        }
        let acquired = match self.acquire(message.0, false)? {
            AcquireOutcome::RetryLater if self.lease_permits(permission, ctx) => {
                self.acquire(message.0, true)?
            }
            AcquireOutcome::Missing if !self.lease_permits(LeaseState::can_take_over, ctx) => {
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
    ///
    /// # Errors
    /// Fails while the session's last checkpoint cannot be stored.
    fn end_epoch(
        &mut self,
        session: SessionId,
        ctx: &mut Context<Self>,
    ) -> Result<(), StorageError> {
        self.collect_writes();
        if self.pending_acks.contains_key(&session) {
            self.commit(ctx);
        }
        if let Some(error) =
            self.failed.get(&session).filter(|_| self.unwritten.is_waiting(session))
        {
            return Err(error.clone());
        }
        self.unwritten.forget(session);
        self.pending.retain(|write| write.is_deletion() || write.session() != session);
        if let Some((ticket, reply_to)) = self.pending_acks.remove(&session) {
            reply_to.do_send(PersistDone { ticket, result: Err(StorageError::Fenced) });
        }
        Ok(())
    }

    /// Renews the lease and evaluates `check` on it. The renewal detects whether the storage has
    /// just lost all leases, which would make live owners look dead. Always `true` if the storage
    /// is not shared.
    fn lease_permits(
        &mut self,
        check: fn(&LeaseState, Duration) -> bool,
        ctx: &mut Context<Self>,
    ) -> bool {
        let Some(lease) = &self.lease else { return true };
        if self.environment.has_seeded_bug(SeededBug::TakesOverFromLiveOwner) {
            return true;
        }
        if lease.renew() {
            self.on_lease_renewed(ctx);
        }
        self.health.with_lease(|state| check(state, self.now())) == Some(true)
    }
}

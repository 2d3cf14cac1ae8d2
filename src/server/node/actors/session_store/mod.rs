//! Session persistence. The store actor encodes sessions' writes as records, commits them in groups
//! and acknowledges them. It runs on a dedicated thread because storage I/O blocks.
//!
//! With shared storage, it also repairs what the store has lost (`repair`), and holds the names
//! (`names`).

mod backup;
mod names;
mod repair;
mod tombstone;
mod unwritten;

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Weak};
use std::time::Duration;

use actix::{Actor, AsyncContext, Context, Handler, Message, Recipient, WeakRecipient, WrapFuture};
use tombstone::Tombstone;
use unwritten::UnwrittenCheckpoints;
use weir_policy::durability::{self, Durability, StoreActivity};
use weir_policy::ids::{SessionId, SessionName};
use weir_policy::names::Binding;
use weir_policy::ownership::{LeaseState, Ownership};
use weir_policy::roster::Roster;
use weir_protocol::storage::record::{UpdateRecord, close_marker_to_bytes, with_cursors};
use weir_runtime::environment::Environment;
use weir_runtime::event::Event;
use weir_runtime::measurement::{Measurement, StoreOperation};
use weir_runtime::moment::Moment;
use weir_runtime::seeded_bug::SeededBug;
use weir_runtime::storage::{
    AcquireOutcome, Orphans, Storage, StorageError, StorageWrite, WriteFailures,
};
use weir_runtime::traced_message::{Label, Role};
use weir_session::messages::{DeleteStored, Persist, PersistDone, StoreWrite, WritesQueued};
use weir_session::timer::run_later;
use weir_session::write_queue::WriteQueue;

use crate::actors::lease::Lease;
use crate::messages::{
    AcquireSession, CloseStore, FlushStore, ListAllStored, ListOrphans, ListPersistent, ListStored,
    OfferSession, ReleaseAll, ReleaseSession, StoredSessionChanged, SyncRoster,
};
use crate::name_registry::Names;
use crate::store_health::StoreHealth;

/// Number of deleted sessions, and of sessions taken over by other nodes, that are remembered so
/// that their late writes are not stored. It is more than can have writes in flight.
const MAX_TOMBSTONES: usize = 1_000;

/// The actor that writes sessions' checkpoints and updates to the store in group commits,
/// and acknowledges them. It has exclusive access to the node's storage.
pub(crate) struct SessionStore {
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
    deleted: VecDeque<Tombstone>,
    /// Sessions recently taken over by other nodes. Writes that they sent before learning of the
    /// takeover are rejected.
    fenced: VecDeque<SessionId>,
    /// Sessions that their owners have recently released for this node.
    offered: VecDeque<SessionId>,
    names: Weak<Names>,
    /// Whether the data connection has changed since the last lease renewal by this actor, and so may
    /// lead to a primary whose leases it has not seen.
    is_connection_new: bool,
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
    pub(crate) fn new(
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
            is_connection_new: false,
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
        self.deleted.iter().any(|tombstone| tombstone.session == session)
    }

    fn tombstone(&mut self, session: SessionId) -> Option<&mut Tombstone> {
        self.deleted.iter_mut().find(|tombstone| tombstone.session == session)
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

    /// Commits the pending writes and acknowledges them. While ownership is in doubt, no write
    /// succeeds: it waits for the confirmation if the node holds a lease again, and otherwise fails.
    /// Returns the sessions whose writes or deletions failed.
    fn commit(&mut self, ctx: &mut Context<Self>) -> WriteFailures {
        self.collect_writes();
        self.is_commit_due = false;
        let repaired = if self.check_verification_due() { self.repair() } else { Ok(()) };
        self.set_quarantine_timer(ctx);

        let ownership = self.ownership();
        let is_in_doubt = ownership == Ownership::InDoubt;
        if is_in_doubt && let Err(error) = repaired.and_then(|()| self.require_lease()) {
            for &session in self.pending_acks.keys() {
                self.failed.entry(session).or_insert_with(|| error.clone());
            }
        }

        let is_update = |write: &StorageWrite| matches!(write, StorageWrite::Updates { .. });
        let writes = std::mem::take(&mut self.pending).into_iter();
        let (deferred, mut writes): (Vec<_>, Vec<_>) =
            writes.partition(|write| is_update(write) && is_in_doubt);
        self.pending = deferred;
        writes.retain(|write| !(is_update(write) && self.failed.contains_key(&write.session())));
        let errors = self.write(writes, ownership);

        // Only success is in doubt. A session must learn of a failure at once, or it would not write
        // a last checkpoint if the node shuts down. That checkpoint replaces the deferred updates.
        self.pending
            .retain(|write| !(is_update(write) && self.failed.contains_key(&write.session())));
        let is_unresolved = |session: &SessionId| is_in_doubt && !self.failed.contains_key(session);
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
        self.forget_failures_of_deleted();

        let is_failing =
            !self.failed.is_empty() || self.pending.iter().any(|write| !is_update(write));
        // A retried deletion has its error in `errors` only.
        let error = self.failed.values().chain(errors.values()).next().filter(|_| is_failing);
        self.health.update(&self.environment.recorder, |failures| failures.commit = error.cloned());
        let oversized = self.failed.iter().filter(|(_, error)| **error == StorageError::Full);
        *self.health.oversized() = oversized.map(|(session, _)| *session).collect();

        // One acknowledgement per session and commit. It is dropped if the session has stopped.
        let send_acks = move || {
            for (to, ack) in acks {
                to.do_send(ack);
            }
        };
        match self.storage.commit_latency() {
            Duration::ZERO => send_acks(),
            after => {
                run_later(ctx, &self.environment.clock, after, |_, _| send_acks());
            }
        }
        let hang = self.environment.store_hang();
        if !hang.is_zero() {
            ctx.wait(self.environment.clock.sleep(hang).into_actor(self));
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

    /// Forgets the failed writes of deleted sessions, which no later checkpoint will replace.
    fn forget_failures_of_deleted(&mut self) {
        let is_deleted =
            |session| self.deleted.iter().any(|tombstone| tombstone.session == session);
        self.failed.retain(|session, _| !is_deleted(*session));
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

    fn write(&mut self, writes: Vec<StorageWrite>, ownership: Ownership) -> WriteFailures {
        if writes.is_empty() {
            return WriteFailures::new();
        }

        let started = self.now();
        self.store_activity.begin(started);
        let mut errors = self.storage.commit_as(&writes, ownership).err().unwrap_or_default();
        self.store_activity.end();
        self.report_discarded();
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
        for write in
            records.into_iter().filter(|write| matches!(write, StorageWrite::Checkpoint { .. }))
        {
            let session = write.session();
            let has_failed = errors.contains_key(&session) || self.failed.contains_key(&session);
            if self.lease.is_some() && has_failed {
                self.unwritten.retain(write);
            } else {
                self.unwritten.forget(session);
            }
        }

        // Retry failed deletions, so that a storage outage cannot bring back an ended session.
        for write in deletions {
            let session = write.session();
            match failed.remove(&session) {
                None => {
                    if let Some(tombstone) = self.tombstone(session) {
                        tombstone.is_confirmed |= ownership == Ownership::Confirmed;
                    }
                    // The request that would free the name may have failed before a retry succeeded.
                    if let Some(names) = self.names.upgrade() {
                        names.release(session);
                    }
                }
                // The session was not deleted, because another node owns it. It keeps its name.
                Some(StorageError::Fenced) => {
                    self.failed.entry(session).and_modify(|error| *error = StorageError::Fenced);
                    self.deleted.retain(|tombstone| tombstone.session != session);
                    if let Some(names) = self.names.upgrade() {
                        names.forget_release(session);
                    }
                }
                Some(_) => self.pending.push(write),
            }
        }

        self.failed.extend(failed);
        errors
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

    /// Writes the rejected checkpoints of sessions that have left memory.
    fn retry_unwritten(&mut self, ctx: &mut Context<Self>) {
        self.collect_writes();
        let writes = self.unwritten.take_retries();
        if !writes.is_empty() {
            for write in &writes {
                _ = self.failed.remove(&write.session());
            }
            self.pending.extend(writes);
            self.commit(ctx);
        }
    }

    fn close(&mut self) {
        self.storage.close();
        if let Some(lease) = &self.lease {
            lease.release();
        }
    }
}

impl Actor for SessionStore {
    type Context = Context<Self>;
}

impl Handler<WritesQueued> for SessionStore {
    type Result = ();

    fn handle(&mut self, _: WritesQueued, ctx: &mut Self::Context) {
        self.commit_soon(ctx);
    }
}

impl SessionStore {
    fn collect_writes(&mut self) {
        for write in self.writes.take() {
            self.stage(write);
        }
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
                let version = record.checkpoint.version;
                let is_persistent = record.stream.is_long_lived();
                StorageWrite::Checkpoint {
                    session,
                    epoch: durability::epoch_of(version.0),
                    version,
                    is_persistent,
                    record: record.to_bytes(),
                }
            }
            StoreWrite::Close(last) => {
                let record = close_marker_to_bytes(session, last);
                let marker =
                    StorageWrite::Updates { session, number: u64::MAX, version: None, record };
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
                let version = updates.last().map(|update| update.version);
                StorageWrite::Updates { session, number: ticket, version, record }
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
        // The storage has forgotten the history by now, and the first deletion is retried if it fails.
        if self.is_deleted(message.0) {
            return;
        }
        self.collect_writes();
        self.failed.remove(&message.0);
        self.unwritten.forget(message.0);
        self.owned.remove(&message.0);
        let history = self.storage.history(message.0).cloned();
        self.deleted.push_front(Tombstone::new(message.0, history));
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
            let is_final = !self.environment.has_seeded_bug(SeededBug::DeletionYieldsToTakeover);
            if let Some(tombstone) = self.tombstone(message.session) {
                tombstone.is_requested = is_final;
            }
        }
        self.commit(ctx).remove(&message.session).map_or(Ok(()), Err)
    }
}

impl Handler<ReleaseAll> for SessionStore {
    type Result = ();

    fn handle(&mut self, _: ReleaseAll, ctx: &mut Self::Context) {
        if self.storage.lease().is_some() {
            // No later renewal would notice what the store has lost.
            self.renew_lease(ctx);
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

impl Handler<OfferSession> for SessionStore {
    type Result = ();

    fn handle(&mut self, OfferSession(session): OfferSession, _: &mut Self::Context) {
        self.offered.push_front(session);
        self.offered.truncate(MAX_TOMBSTONES);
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
        if !self.lease_permits(LeaseState::is_store_complete, ctx) {
            return Ok(vec![]);
        }
        let Orphans { stored, lost } = self.storage.orphans(message.0)?;
        for session in lost {
            self.environment.recorder.record(Event::SessionLost { session, discarded: None });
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

        let before = self.complete_period();
        let permission = if self.offered.contains(&message.0) {
            LeaseState::can_accept_offer
        } else {
            LeaseState::is_store_complete
        };
        // After an expired lease, an evicted session may be running elsewhere.
        let is_in_doubt = self.health.outdated_for(self.now()).is_some()
            && self.storage.history(message.0).is_some();
        if is_in_doubt && !self.lease_permits(LeaseState::is_store_complete, ctx) {
            return self.health.renewal_error().map_or(Ok(AcquireOutcome::RetryLater), Err);
        }

        let acquired = match self.acquire(message.0, false)? {
            AcquireOutcome::RetryLater if self.lease_permits(permission, ctx) => {
                self.acquire(message.0, true)?
            }
            acquired => acquired,
        };
        if acquired == AcquireOutcome::Missing && !self.has_been_complete(before, ctx) {
            return Ok(AcquireOutcome::RetryLater);
        }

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
}

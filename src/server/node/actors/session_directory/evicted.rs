//! The directory's bookkeeping for evicted sessions, and for evictions and restores in progress.
//!
//! The first request for an evicted session restores it from the store. Concurrent requests wait
//! for that same restore.

use std::sync::Arc;
use std::time::Duration;

use actix::{AsyncContext, Context, Handler, MessageResult};
use tokio::sync::oneshot;
use weir_policy::admission::Overload;
use weir_policy::durability::{epoch_of, epoch_start};
use weir_policy::ids::SessionId;
use weir_policy::names::NameKey;
use weir_policy::stored_bytes::{StoredBytes, checkpoint_bytes};
use weir_protocol::status::SessionStatus;
use weir_runtime::event::{Event, RemovalReason};
use weir_runtime::moment::Moment;
use weir_runtime::origin::Scope;
use weir_session::messages::{
    DeleteStored, Evict, EvictedSession, EvictionRequested, SessionIdleChanged,
};

use crate::actors::session_directory::{Entry, Pool, SessionDirectory};
use crate::messages::{
    CapacityShortfall, DeleteOutcome, GetEvictedStatus, IsInMemory, ListExpiredFollowers,
    RegisterEvicted, RemoveExpiredFollower, RestoreAbandoned, RestoreClaim, RestoreError,
    RestoreFailed, SessionDeparted, SessionLookup, TransitReceiver,
};

/// What a node remembers about a session that exists only in the store: its last status, its expiry
/// time and the requests waiting for it to be restored.
#[derive(Default)]
pub(crate) struct EvictedEntry {
    /// The session's status when it was evicted to the store; `None` if it has not been in memory
    /// since the node started.
    status: Option<Box<SessionStatus>>,
    /// When the evicted session reaches its time budget or idle timeout and is deleted; `None`
    /// for a placeholder, whose session may belong to another node or not exist.
    expires: Option<Moment>,
    /// Present while a restore is in progress: the requests waiting for it.
    restore_waiters: Option<Waiters>,
    /// The memory that the evicted session needs and the limit that it exceeded, if lack of
    /// capacity caused its eviction or made its last restore fail.
    shortfall: Option<CapacityShortfall>,
    /// The session's part of the stored bytes of its tenant and its node, if its size is known.
    stored: Option<Arc<StoredBytes>>,
}

impl EvictedEntry {
    fn is_expired(&self, now: Moment) -> bool {
        self.restore_waiters.is_none() && self.expires.is_some_and(|expires| now >= expires)
    }

    /// Returns whether the session may have unread updates in a feed. The sweep then leaves it to
    /// `feeds::evicted`.
    fn may_follow_feed(&self) -> bool {
        self.status.as_ref().is_none_or(|status| !status.feeds.is_empty())
    }

    fn scope(&self) -> Scope {
        let (tenant, session) =
            self.status.as_ref().map(|status| (status.tenant.clone(), status.session_id)).unzip();
        Scope { tenant, session, origin: None }
    }
}

/// The requests waiting for a session's eviction or restore to finish.
#[derive(Default)]
pub(crate) struct Waiters(Vec<oneshot::Sender<Result<(), RestoreError>>>);

impl Waiters {
    /// Returns a new receiver that resolves when the session's eviction to the store, or restore
    /// from it, has finished.
    pub(crate) fn add(&mut self) -> TransitReceiver {
        // Drop cancelled waiters to keep the list bounded.
        self.0.retain(|waiter| !waiter.is_closed());
        let (waiter, done) = oneshot::channel();
        self.0.push(waiter);
        done
    }

    fn notify(self, outcome: &Result<(), RestoreError>) {
        for waiter in self.0 {
            let _ = waiter.send(outcome.clone());
        }
    }
}

impl SessionDirectory {
    /// Starts evicting the idle session of `pool` that uses the most memory.
    pub(super) fn evict_largest_idle(&mut self, pool: &Pool) {
        let idle = self.entries_in(pool).filter(|entry| entry.is_evictable());
        let largest = idle.max_by_key(|entry| (entry.memory.bytes(), entry.open_order));
        if let Some(session) = largest.map(|entry| entry.handle.session) {
            self.evict(session);
        }
    }

    /// Starts evicting a session if it is idle.
    fn evict(&mut self, session: SessionId) {
        if let Some(entry) = self.sessions.get_mut(&session).filter(|entry| entry.is_evictable()) {
            entry.eviction_waiters = Some(Waiters::default());
            entry.handle.address.do_send(Evict);
            self.update_index(session);
        }
    }

    /// Records that a session has been evicted, and wakes the requests waiting for the eviction.
    pub(super) fn on_evicted(&mut self, session: SessionId, evicted: EvictedSession) {
        let Some(entry) = self.sessions.get_mut(&session) else { return };
        let waiters = entry.eviction_waiters.take().unwrap_or_default();
        let stored = entry.stored.take();
        let Entry { stopped_at_bytes, is_deleted, .. } = *entry;
        let memory_bytes = (evicted.status.memory_usage_mb * 1e6) as u64;
        self.environment
            .recorder
            .record_in(&entry.handle.scope, Event::SessionEvicted { session, memory_bytes });
        self.remove_entry(session);

        if is_deleted {
            // The session was already evicting itself when the deletion arrived, so its records
            // remain.
            if let Some(store) = &self.store {
                store.delete.do_send(DeleteStored(session));
            }
            return;
        }

        let EvictedSession { status, expires_after } = evicted;
        let expires = self.environment.clock.now().after(expires_after);
        // Remember the size that the session grew to, so that it is not restored until a node has
        // that much capacity. A size beyond the limit locks it out for good. That is wrong if it got
        // there by updates, which were admitted, because a new solver is smaller than one that has
        // grown. Without updates, another restore would only end the same way.
        let limit_bytes = self.capacity.max_memory_bytes;
        let version = status.system_version.0;
        let was_updated = version > epoch_start(epoch_of(version));
        let stopped_at_bytes =
            stopped_at_bytes.filter(|bytes| *bytes <= limit_bytes || !was_updated);
        let shortfall = stopped_at_bytes.map(|needed_bytes| {
            let free_bytes = limit_bytes.saturating_sub(self.memory.bytes());
            let overload = Overload::Memory { needed_bytes, free_bytes, limit_bytes };
            let stored_bytes = checkpoint_bytes(status.unknowns, status.nonzeros);
            let key = NameKey { tenant: status.tenant.clone(), name: status.session_id };
            CapacityShortfall { key: Box::new(key), needed_bytes, stored_bytes, overload }
        });

        let status = Some(Box::new(status));
        self.evicted.insert(
            session,
            EvictedEntry {
                status,
                expires: Some(expires),
                restore_waiters: None,
                shortfall,
                stored,
            },
        );
        waiters.notify(&Ok(()));
    }

    /// Removes a session that another node has taken over. Any memory still held by a worker is
    /// freed shortly.
    pub(super) fn on_moved(&mut self, session: SessionId) {
        let waiters =
            self.sessions.get_mut(&session).and_then(|entry| entry.eviction_waiters.take());
        self.remove_entry(session);
        self.names.disown(session);
        waiters.unwrap_or_default().notify(&Ok(()));
    }

    /// Wakes the waiters of a session that declined its eviction or ended instead.
    pub(super) fn on_eviction_aborted(&mut self, session: SessionId) {
        if let Some(waiters) =
            self.sessions.get_mut(&session).and_then(|entry| entry.eviction_waiters.take())
        {
            self.update_index(session);
            waiters.notify(&Ok(()));
        }
    }

    /// Looks up a session that is not in memory. The first request for it gets the claim to restore it.
    pub(super) fn find_evicted(
        &mut self,
        session: SessionId,
        ctx: &mut Context<Self>,
    ) -> SessionLookup {
        if self.has_shared_store() && !self.is_draining() && !self.unreadable.contains(&session) {
            // A shared store may hold a session that this node has never seen.
            self.evicted.entry(session).or_default();
        }

        let may_be_elsewhere = self.has_shared_store() && self.is_draining();
        let Some(evicted) = self.evicted.get_mut(&session) else {
            return if may_be_elsewhere {
                SessionLookup::Draining
            } else {
                SessionLookup::NotFound
            };
        };

        let is_first_request = evicted.restore_waiters.is_none();
        let claim = is_first_request.then(|| {
            RestoreClaim::new(session, evicted.shortfall.take(), ctx.address().recipient())
        });
        let done = evicted.restore_waiters.get_or_insert_default().add();
        SessionLookup::InTransit { done, claim }
    }

    pub(super) fn delete_evicted(&mut self, session: SessionId) -> DeleteOutcome {
        match self.evicted.get_mut(&session) {
            None => DeleteOutcome::NotFound,
            Some(EvictedEntry { restore_waiters: Some(waiters), .. }) => {
                DeleteOutcome::InTransit(waiters.add())
            }
            Some(EvictedEntry { restore_waiters: None, .. }) => {
                self.remove_evicted(session, RemovalReason::Deleted);
                DeleteOutcome::Deleted
            }
        }
    }

    /// Removes an evicted session and deletes its records from the store.
    fn remove_evicted(&mut self, session: SessionId, cause: RemovalReason) {
        let scope = self.evicted.remove(&session).map(|entry| entry.scope()).unwrap_or_default();
        if let Some(store) = &self.store {
            store.delete.do_send(DeleteStored(session));
        }
        // After a client's deletion, the name is released once that is committed.
        if cause != RemovalReason::Deleted {
            self.names.release(session);
        }

        self.environment.recorder.record_in(&scope, Event::SessionRemoved { session, cause });
    }

    /// Records that this node has read a session that does not fit into memory. The session counts
    /// toward the stored bytes, and the attempt to restore it starts its idle timeout again.
    fn track_unloaded(&mut self, session: SessionId, shortfall: &CapacityShortfall) {
        let is_persistent = self.names.is_persistent(session);
        let timeout = if is_persistent { Duration::MAX } else { self.idle_timeout };
        let Some(evicted) = self.evicted.get_mut(&session) else { return };
        evicted.expires = Some(self.environment.clock.now().after(timeout));
        evicted.stored.get_or_insert_with(|| {
            Arc::new(self.stored_totals.charge(&shortfall.key.tenant, shortfall.stored_bytes))
        });
    }

    /// Starts the idle timeouts of the evicted sessions again if this node has no lease, because no
    /// client can use them then.
    fn postpone_expiries_in_outage(&mut self, now: Moment) {
        let uptime = now.since(Moment::default());
        if self.store.as_ref().is_some_and(|store| store.health.outdated_for(uptime).is_some()) {
            let earliest = now.after(self.idle_timeout);
            for expires in self.evicted.values_mut().flat_map(|evicted| &mut evicted.expires) {
                *expires = earliest.max(*expires);
            }
        }
    }

    pub(super) fn remove_expired_evicted(&mut self, now: Moment) {
        self.postpone_expiries_in_outage(now);
        // Drop the placeholders that no request waits for.
        self.evicted
            .retain(|_, evicted| evicted.restore_waiters.is_some() || evicted.expires.is_some());
        let expired: Vec<SessionId> = self
            .evicted
            .iter()
            .filter(|(_, evicted)| evicted.is_expired(now) && !evicted.may_follow_feed())
            .map(|(&session, _)| session)
            .collect();
        for session in expired {
            self.remove_evicted(session, RemovalReason::Expired);
        }
    }

    /// Returns the last known statuses of the evicted sessions, ordered by session ID.
    pub(super) fn evicted_statuses(&self) -> Vec<SessionStatus> {
        self.evicted.values().filter_map(|evicted| evicted.status.as_deref().cloned()).collect()
    }
}

impl Handler<SessionIdleChanged> for SessionDirectory {
    type Result = ();

    fn handle(&mut self, message: SessionIdleChanged, _: &mut Self::Context) {
        let SessionIdleChanged { session, is_idle } = message;
        let Some(entry) = self.sessions.get_mut(&session) else { return };
        entry.is_idle = is_idle;
        if !is_idle {
            self.on_eviction_aborted(session);
        }
        self.enforce_memory_limit();
        self.admit_queued();
    }
}

impl Handler<EvictionRequested> for SessionDirectory {
    type Result = ();

    fn handle(&mut self, message: EvictionRequested, _: &mut Self::Context) {
        let EvictionRequested(session) = message;
        self.evict(session);
    }
}

impl Handler<SessionDeparted> for SessionDirectory {
    type Result = ();

    fn handle(&mut self, SessionDeparted(session): SessionDeparted, _: &mut Self::Context) {
        // A restore in progress finds out by itself.
        if self.evicted.get(&session).is_some_and(|evicted| evicted.restore_waiters.is_none()) {
            self.evicted.remove(&session);
            self.names.disown(session);
        }
    }
}

impl Handler<GetEvictedStatus> for SessionDirectory {
    type Result = MessageResult<GetEvictedStatus>;

    fn handle(&mut self, message: GetEvictedStatus, _: &mut Self::Context) -> Self::Result {
        let GetEvictedStatus(session) = message;
        MessageResult(self.evicted.get(&session).and_then(|evicted| evicted.status.clone()))
    }
}

impl Handler<ListExpiredFollowers> for SessionDirectory {
    type Result = MessageResult<ListExpiredFollowers>;

    fn handle(&mut self, _: ListExpiredFollowers, _: &mut Self::Context) -> Self::Result {
        let now = self.environment.clock.now();
        let expired = self
            .evicted
            .iter()
            .filter(|(_, evicted)| evicted.is_expired(now) && evicted.may_follow_feed());
        MessageResult(expired.map(|(&session, _)| session).collect())
    }
}

impl Handler<RemoveExpiredFollower> for SessionDirectory {
    type Result = ();

    fn handle(&mut self, message: RemoveExpiredFollower, _: &mut Self::Context) {
        let RemoveExpiredFollower(session) = message;
        let now = self.environment.clock.now();
        self.postpone_expiries_in_outage(now);
        if self.evicted.get(&session).is_some_and(|evicted| evicted.is_expired(now)) {
            self.remove_evicted(session, RemovalReason::Expired);
        }
    }
}

impl Handler<IsInMemory> for SessionDirectory {
    type Result = bool;

    fn handle(&mut self, IsInMemory(session): IsInMemory, _: &mut Self::Context) -> bool {
        self.sessions.get(&session).is_some_and(|entry| entry.eviction_waiters.is_none())
    }
}

impl Handler<RegisterEvicted> for SessionDirectory {
    type Result = ();

    fn handle(&mut self, message: RegisterEvicted, _: &mut Self::Context) {
        let RegisterEvicted { session, error } = message;
        // A session whose records have not been read may be persistent.
        let expires = Some(self.environment.clock.now().after(Duration::MAX));
        self.evicted.insert(session, EvictedEntry { expires, ..EvictedEntry::default() });
        if let RestoreError::NoCapacity(shortfall) = &error {
            self.track_unloaded(session, shortfall);
        }
    }
}

impl Handler<RestoreAbandoned> for SessionDirectory {
    type Result = ();

    fn handle(&mut self, RestoreAbandoned(session): RestoreAbandoned, _: &mut Self::Context) {
        if let Some(evicted) = self.evicted.get_mut(&session) {
            // Dropping the senders wakes the waiters, which repeat their lookup.
            evicted.restore_waiters = None;
        }
    }
}

impl Handler<RestoreFailed> for SessionDirectory {
    type Result = ();

    fn handle(&mut self, message: RestoreFailed, _: &mut Self::Context) {
        let RestoreFailed { session, error } = message;
        let Some(evicted) = self.evicted.get_mut(&session) else { return };
        let waiters = evicted.restore_waiters.take();

        match &error {
            RestoreError::NoCapacity(shortfall) => {
                evicted.shortfall = Some(shortfall.clone());
                self.track_unloaded(session, shortfall);
            }
            // A client has tried to use the session.
            RestoreError::Rejected(_) | RestoreError::Store(_) => {
                let earliest = self.environment.clock.now().after(self.idle_timeout);
                evicted.expires = evicted.expires.map(|expires| expires.max(earliest));
            }
            // Leave the stored records untouched.
            RestoreError::Unreadable(_) => {
                self.evicted.remove(&session);
                if self.has_shared_store() {
                    self.unreadable.insert(session);
                    self.names.disown(session);
                }
            }
            RestoreError::Missing => {
                self.evicted.remove(&session);
                self.names.release(session);
            }
            RestoreError::OwnedElsewhere(_) => {
                self.evicted.remove(&session);
                self.names.disown(session);
            }
        }

        if let Some(waiters) = waiters {
            waiters.notify(&Err(error));
        }
    }
}

//! Restoring sessions from the store, at startup and on demand.

use std::sync::atomic::Ordering;
use std::time::Duration;

use actix::MailboxError;
use weir_policy::ids::SessionId;
use weir_policy::names::NameKey;
use weir_protocol::storage::record::SessionRecord;
use weir_runtime::event::Event;
use weir_runtime::origin::Scope;
use weir_session::error::NodeError;
use weir_session::prepared::PreparedSession;
use weir_session::restore::{self, RecoveryError, RestoredSession};
use weir_store::{AcquireOutcome, StorageError, StoredSession};

use crate::Node;
use crate::messages::{
    AcquireSession, BeginStartup, CapacityShortfall, CheckCapacity, Demand, EndStartup,
    OpenSession, RegisterEvicted, ReleaseSession, RestoreError, RestoreFailed,
};
use crate::store_handle::StoreHandle;
use crate::unreadable::Unreadable;

/// Polling interval while waiting for another node's lease to expire.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Time after which a start tries again to read a session. It doubles without a limit, because a session in
/// an unknown format fails every time.
const FIRST_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Maximum time to wait to take over a session from a failed node. It exceeds the longest lease.
pub(crate) const TAKEOVER_TIMEOUT: Duration = Duration::from_secs(12);

/// How many stored sessions were restored at startup or left in the store, and
/// which were unreadable or lost their last write.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RestoreSummary {
    pub restored: usize,
    /// Sessions left in the store because the node lacked capacity or the store was unavailable.
    /// They are restored on demand.
    pub evicted: usize,
    /// Unreadable sessions, each with its error. Their records are left untouched.
    pub failed: Vec<(SessionId, String)>,
    /// Sessions restored without their last write, which was incomplete.
    pub truncated: Vec<SessionId>,
}

/// Ends the store's startup on drop. A signal can cancel a start, and the shutdown then waits for the
/// writes that the store has been collecting.
struct StartupGuard<'s>(&'s StoreHandle);

impl Drop for StartupGuard<'_> {
    fn drop(&mut self) {
        self.0.address.do_send(EndStartup);
    }
}

impl Node {
    /// Restores the stored sessions one at a time. A session that cannot be restored is reported in
    /// the summary, and its records are left untouched. The node [is restoring](Self::is_restoring)
    /// from this call until it has succeeded.
    ///
    /// # Errors
    /// [`NodeError::Store`] if the stored sessions cannot be listed.
    pub fn restore(&self) -> impl Future<Output = Result<RestoreSummary, NodeError>> {
        self.while_restoring(self.restore_stored())
    }

    /// Runs `startup`. The node [is restoring](Self::is_restoring) from this call until that has
    /// succeeded.
    pub fn while_restoring<T, E>(
        &self,
        startup: impl Future<Output = Result<T, E>>,
    ) -> impl Future<Output = Result<T, E>> {
        self.inner.is_restoring.replace(true);
        async move {
            let output = startup.await?;
            self.inner.is_restoring.replace(false);
            Ok(output)
        }
    }

    /// Returns whether the node is restoring its sessions, and must not be sent requests for them.
    pub fn is_restoring(&self) -> bool {
        *self.inner.is_restoring.borrow()
    }

    /// Waits while the node is restoring its sessions.
    pub async fn restored(&self) {
        self.inner.is_restoring.wait_for(|is_restoring| (!is_restoring).then_some(())).await;
    }

    /// Restores the stored sessions like [`restore`](Self::restore), as one step of
    /// [`while_restoring`](Self::while_restoring).
    ///
    /// # Errors
    /// [`NodeError::Store`] if the stored sessions cannot be listed.
    pub async fn restore_stored(&self) -> Result<RestoreSummary, NodeError> {
        let mut summary = RestoreSummary::default();
        let Some(store) = &self.inner.store else { return Ok(summary) };

        let demand = if store.is_shared { Demand::Requested } else { Demand::Startup };
        let startup = StartupGuard(store);
        let mut postponed = vec![];
        for session in store.address.send(BeginStartup).await?? {
            match self.restore_session(store, session, demand).await {
                Ok(is_truncated) => {
                    summary.restored += 1;
                    if is_truncated {
                        summary.truncated.push(session);
                    }
                }
                Err(
                    error @ (RestoreError::Rejected(_)
                    | RestoreError::NoCapacity(_)
                    | RestoreError::Store(_)),
                ) => {
                    if matches!(error, RestoreError::Store(_)) {
                        postponed.push(session);
                    }
                    self.inner.directory.send(RegisterEvicted { session, error }).await?;
                    summary.evicted += 1;
                }
                // The session was deleted, or another node took it over first.
                Err(RestoreError::Missing | RestoreError::OwnedElsewhere(_)) => {
                    self.inner.names.disown(session)
                }
                Err(RestoreError::Unreadable(Unreadable { error, .. })) => {
                    summary.failed.push((session, error));
                }
            }
        }

        drop(startup);
        if !store.is_shared {
            self.reserve_unreadable_names(store).await;
        }
        self.restore_after_outage(postponed);
        Ok(summary)
    }

    /// Restores in the background the `sessions` that a start could not read from a shared store. No other
    /// node takes them over, so without a request they would neither be solved nor ever expire.
    fn restore_after_outage(&self, mut sessions: Vec<SessionId>) {
        let Some(relay) = self.inner.relay.as_ref().filter(|_| !sessions.is_empty()) else {
            return;
        };
        let node = self.clone();
        relay.spawn_until_drain(move || async move {
            node.restored().await;
            let mut delay = FIRST_RETRY_DELAY;
            while !sessions.is_empty() {
                node.inner.environment.clock.sleep(delay).await;
                delay *= 2;
                for session in std::mem::take(&mut sessions) {
                    if let Err(NodeError::Store(_)) = node.find_or_restore(session).await {
                        sessions.push(session);
                    }
                }
            }
        });
    }

    /// Reports a session whose records cannot be decoded, and returns the error of its restore. One in an
    /// unknown format is not damaged, so it is tried again, and stays with this node.
    fn record_unreadable(
        &self,
        store: &StoreHandle,
        session: SessionId,
        key: Option<NameKey>,
        error: &RecoveryError,
    ) -> RestoreError {
        let is_damaged = !error.is_unsupported_format();
        let unreadable = Unreadable { key, error: error.to_string(), is_damaged };
        let tenant = unreadable.key.as_ref().map(|key| key.tenant.clone());
        let event = Event::RestoreFailed { session, error: error.to_string() };
        self.record(&Scope { tenant, ..self.scope() }, event);

        if !is_damaged {
            if !store.is_shared {
                store.unreadable.insert(session, unreadable);
            }
            return RestoreError::Store(StorageError::new(error));
        }
        store.unreadable.insert(session, unreadable.clone());
        store.address.do_send(ReleaseSession(session));
        RestoreError::Unreadable(unreadable)
    }

    /// Acquires a stored session and reopens it. Returns whether its last write was incomplete.
    async fn restore_session(
        &self,
        store: &StoreHandle,
        session: SessionId,
        demand: Demand,
    ) -> Result<bool, RestoreError> {
        let stored = self.acquire_stored(store, session).await.inspect_err(|error| {
            // Without the checkpoint, the node does not know the session's name.
            if demand == Demand::Startup {
                let unreadable =
                    Unreadable { key: None, error: error.to_string(), is_damaged: false };
                store.unreadable.insert(session, unreadable);
            }
            if matches!(error, RestoreError::Missing | RestoreError::OwnedElsewhere(_)) {
                store.unreadable.remove(session);
            }
        })?;
        let is_truncated = stored.is_truncated;
        let ready = self.replay_stored(store, session, stored).await?;

        let RestoredSession { prepared, restored, checkpoint } = ready;
        let PreparedSession { solver, stream, warnings } = prepared;
        let tenant = restored.tenant.clone();
        let takeover = restored.is_takeover.then(|| restored.previous_owner.clone());
        let name = stream.name.unwrap_or_else(|| session.into());
        self.restore_name(session, &tenant, &stream).await;
        store.unreadable.remove(session);
        let open = OpenSession {
            tenant: tenant.clone(),
            origin: self.origin.clone(),
            solver,
            stream,
            warnings,
            subscriber: None,
            restored: Some(restored),
            imported: None,
            checkpoint: Some(checkpoint),
            demand,
        };

        let needed_bytes = open.memory_bytes();
        let stored_bytes = open.stored_bytes();
        let opened = self.inner.directory.send(open).await.map_err(stopped)?;
        match opened.map_err(|failure| failure.error) {
            Ok(_) => {}
            Err(NodeError::Overloaded(overload)) => {
                let key = Box::new(NameKey { tenant, name });
                let shortfall = CapacityShortfall { key, needed_bytes, stored_bytes, overload };
                return Err(self.hand_off(session, shortfall).await);
            }
            Err(error) => return Err(RestoreError::Rejected(error)),
        }

        store.restored.fetch_add(1, Ordering::Relaxed);
        if let Some(previous_owner) = takeover {
            let clock = &self.inner.environment.clock;
            store.health.takeovers().record(previous_owner, clock.now(), clock.wall());
        }
        Ok(is_truncated)
    }

    /// Takes ownership of a stored session and reads its records. Waits for the lease of a failed
    /// owner to expire, for at most [`TAKEOVER_TIMEOUT`].
    async fn acquire_stored(
        &self,
        store: &StoreHandle,
        session: SessionId,
    ) -> Result<StoredSession, RestoreError> {
        let clock = &self.inner.environment.clock;
        let started = clock.now();
        loop {
            let acquired = store.address.send(AcquireSession(session)).await.map_err(stopped)?;
            let waited = clock.now().since(started);
            match acquired.map_err(RestoreError::Store)? {
                AcquireOutcome::Acquired(stored) => return Ok(stored),
                AcquireOutcome::Missing => return Err(RestoreError::Missing),
                AcquireOutcome::OwnedBy(owner) => return Err(RestoreError::OwnedElsewhere(owner)),
                AcquireOutcome::RetryLater if waited > TAKEOVER_TIMEOUT => {
                    let error = "timed out waiting for the lease needed to take over the session";
                    return Err(RestoreError::Store(StorageError::new(error)));
                }
                AcquireOutcome::RetryLater => clock.sleep(POLL_INTERVAL).await,
            }
        }
    }

    /// Rebuilds a session from its records on the blocking pool.
    async fn replay_stored(
        &self,
        store: &StoreHandle,
        session: SessionId,
        stored: StoredSession,
    ) -> Result<RestoredSession, RestoreError> {
        let environment = &self.inner.environment;
        let now = environment.clock.wall();
        let known_key = || self.inner.names.owned(session).map(|name| name.key);
        let key = SessionRecord::peek_name(session, &stored.checkpoint).or_else(known_key);

        let replay = environment.spawn_blocking(move || restore::restore(session, &stored, now));
        let replayed =
            replay.await.unwrap_or_else(|error| Err(RecoveryError::Panic(error.to_string())));
        replayed.map_err(|error| self.record_unreadable(store, session, key, &error))
    }

    /// Restores an evicted session in the background, even if the caller disconnects.
    pub(crate) fn spawn_restore(&self, session: SessionId, shortfall: Option<CapacityShortfall>) {
        let node = self.clone();
        actix_rt::spawn(async move {
            let shortfall = match shortfall {
                Some(shortfall) => node.recheck(shortfall).await,
                None => None,
            };

            let result = match (&node.inner.store, shortfall) {
                // The session still does not fit. Acquiring it again would waste a full read and an
                // epoch.
                (_, Some(shortfall)) => Err(node.hand_off(session, shortfall).await),
                (Some(store), None) => {
                    node.restore_session(store, session, Demand::Requested).await.map(drop)
                }
                (None, None) => Err(RestoreError::Missing),
            };

            if let Err(error) = result {
                node.inner.directory.do_send(RestoreFailed { session, error });
            }
        });
    }

    /// Returns what a session that did not fit earlier still lacks, or `None` if it fits now.
    async fn recheck(&self, shortfall: CapacityShortfall) -> Option<CapacityShortfall> {
        let tenant = shortfall.key.tenant.clone();
        let needed_bytes = shortfall.needed_bytes;
        match self.inner.directory.send(CheckCapacity { tenant, needed_bytes }).await {
            Ok(checked) => {
                checked.err().map(|overload| CapacityShortfall { overload, ..shortfall })
            }
            Err(_) => Some(shortfall),
        }
    }
}

fn stopped(error: MailboxError) -> RestoreError {
    RestoreError::Rejected(error.into())
}

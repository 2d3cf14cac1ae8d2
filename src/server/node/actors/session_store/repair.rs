//! The repair of a shared store that may have lost data, and the checks of whether all nodes have
//! finished theirs. `policy::ownership` has the rules.

use std::time::Duration;

use actix::{Context, Handler};
use weir_policy::ids::SessionId;
use weir_policy::ownership::{LeaseState, Ownership};
use weir_runtime::event::Event;
use weir_runtime::seeded_bug::SeededBug;
use weir_session::messages::PersistDone;
use weir_session::timer::run_later;
use weir_store::{StorageError, StorageWrite, WriteFailures};

use super::SessionStore;
use super::tombstone::Tombstone;
use crate::actors::lease::Lease;
use crate::messages::{CheckStore, IsStoreComplete, StoredSessionChanged};

/// Identifies a period during which the store is complete, by the number of resets before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct CompletePeriod(u64);

/// When the owned sessions are next verified against the storage, which is what a repair does.
pub(super) struct VerificationSchedule {
    /// Whether that must happen before the next write is acknowledged as durable.
    pub is_due: bool,
    /// Longest time between two verifications, which also postpone the expiry of stored names. It is
    /// unlimited until `MaintainNames` sets it.
    pub interval: Duration,
    finished_at: Duration,
}

impl Default for VerificationSchedule {
    fn default() -> Self {
        Self { is_due: false, interval: Duration::MAX, finished_at: Duration::ZERO }
    }
}

impl SessionStore {
    /// Claims this node's sessions, and repeats its deletions and the bindings of its names. The
    /// sessions then rewrite their own data.
    ///
    /// # Errors
    /// Fails if the storage is unavailable. The repair is then retried at the next commit.
    pub(super) fn repair(&mut self) -> Result<(), StorageError> {
        let run = self.health.with_lease(|state| state.run());
        let can_confirm = self.health.with_lease(|state| state.can_confirm(self.now()));
        let is_confirmed = can_confirm != Some(false)
            || self.environment.has_seeded_bug(SeededBug::ContinuesWithoutLease);
        let ownership = if is_confirmed { Ownership::Confirmed } else { Ownership::InDoubt };
        let changed = self.storage.verify_owned(ownership);
        self.report_discarded();
        let changed = changed.map_err(|error| self.classify_error(error))?;

        // This precedes the rewrites, so that no session is stored without its name.
        let repeated = self.repeat_deletions();
        let repeated = repeated.and_then(|()| self.confirm_deletions(ownership));
        let repeated = repeated.and_then(|()| self.rebind_names(&changed));
        self.report_changes(changed);
        repeated.map_err(|error| self.classify_error(error))?;

        self.verification.is_due = false;
        self.verification.finished_at = self.now();
        if is_confirmed {
            self.health.with_lease(LeaseState::confirm_ownership);
        }

        let is_first_repair_of_run =
            run.and_then(|run| self.health.with_lease(|state| state.record_repair(run)));
        // The other nodes are waiting for this renewal.
        if is_first_repair_of_run == Some(true) && self.lease.as_ref().is_some_and(Lease::renew) {
            self.poll_verification_due();
        }
        Ok(())
    }

    /// Reports the durable versions that this node has given up for another history in the store.
    pub(super) fn report_discarded(&mut self) {
        for (session, versions) in self.storage.take_discarded() {
            let event = Event::SessionLost { session, discarded: Some(versions) };
            self.environment.recorder.record(event);
        }
    }

    /// Notifies the sessions that were taken over or have lost data.
    fn report_changes(&mut self, mut changed: WriteFailures) {
        changed.retain(|_, error| !self.is_ignored_by_seeded_bug(error));
        for (session, error) in changed {
            // Its last checkpoint replaces what was lost. A failure would discard its close marker.
            if error == StorageError::DataLost && self.unwritten.is_waiting(session) {
                continue;
            }
            // A session must learn of a takeover before the node serves requests again.
            if error == StorageError::Fenced {
                self.pending.acks.remove(&session);
            }
            if self.notify_session(session, &error) {
                self.sticky_errors.insert(session, error);
            }
        }
    }

    /// Reports a storage error to a session and returns whether the session is resident. A session
    /// with a pending write is notified through its acknowledgment instead.
    fn notify_session(&self, session: SessionId, error: &StorageError) -> bool {
        if self.pending.awaits_ack(session) {
            return true;
        }
        if let Some(owned) = self.owned.get(&session)
            && let Some(mailbox) = owned.mailbox.upgrade()
        {
            mailbox.do_send(PersistDone { ticket: owned.last_ticket, result: Err(error.clone()) });
            return true;
        }
        self.directory.do_send(StoredSessionChanged { session, error: error.clone() });
        false
    }

    /// Repeats the recent deletions that are not waiting for their first commit.
    fn repeat_deletions(&mut self) -> Result<(), StorageError> {
        self.pending.writes.retain(|write| !matches!(write, StorageWrite::DeleteAgain { .. }));
        let committed = self
            .deleted
            .iter()
            .filter(|tombstone| !self.pending.has_first_deletion(tombstone.session));
        let deletions: Vec<StorageWrite> = committed.map(Tombstone::repetition).collect();
        let failures = self.write_batch(deletions, self.ownership());
        failures.into_values().find(|error| *error != StorageError::Fenced).map_or(Ok(()), Err)
    }

    /// Confirms the deletions that were committed in doubt, which no takeover has fenced. The store
    /// must learn of that, or an owner from a former primary could bring their sessions back.
    fn confirm_deletions(&mut self, ownership: Ownership) -> Result<(), StorageError> {
        if ownership == Ownership::InDoubt {
            return Ok(());
        }

        let mut has_changed = false;
        for tombstone in self.deleted.iter_mut() {
            if !tombstone.is_confirmed && !self.pending.has_first_deletion(tombstone.session) {
                tombstone.is_confirmed = true;
                has_changed = true;
            }
        }
        if has_changed { self.repeat_deletions() } else { Ok(()) }
    }

    /// Takes the lease's request for a verification, if any, and returns whether one is due.
    pub(super) fn poll_verification_due(&mut self) -> bool {
        let is_due = self.health.with_lease(|state| state.take_verification_due(self.now()));
        self.verification.is_due |= is_due == Some(true);
        self.verification.is_due
    }

    /// Returns whether this node knows that no other node serves its sessions.
    pub(super) fn ownership(&self) -> Ownership {
        let is_confirmed = self.health.outdated_for(self.now()).is_none()
            || self.environment.has_seeded_bug(SeededBug::ContinuesWithoutLease)
            || self.health.continues_alone(&self.environment);
        if is_confirmed { Ownership::Confirmed } else { Ownership::InDoubt }
    }

    /// Fails if the lease has expired, and has not been renewed since.
    pub(super) fn require_lease(&self) -> Result<(), StorageError> {
        if self.health.with_lease(|state| state.has_expired(self.now())) != Some(true) {
            return Ok(());
        }

        let error = self.health.renewal_error();
        let error = error.unwrap_or_else(|| StorageError::new("this node's lease has expired"));
        Err(self.classify_error(error))
    }

    /// Schedules a commit for the earliest end of the quarantine. After that, each renewal commits.
    pub(super) fn set_quarantine_timer(&mut self, ctx: &mut Context<Self>) {
        let remaining = self.health.with_lease(|state| state.quarantine_remaining(self.now()));
        let Some(remaining) = remaining.filter(|remaining| !remaining.is_zero()) else { return };
        if !self.timers.is_quarantine_set {
            self.timers.is_quarantine_set = true;
            run_later(ctx, &self.environment.clock, remaining, |store, ctx| {
                store.timers.is_quarantine_set = false;
                store.commit(ctx);
            });
        }
    }

    /// Has the sessions that could not reach the store write again, and repairs it if that is due.
    fn check_store(&mut self, ctx: &mut Context<Self>) {
        self.stage_queued_writes();
        let partitioned = self.sticky_errors.iter().filter(|(_, error)| error.is_partitioned());
        for (&session, _) in partitioned {
            self.notify_session(session, &StorageError::DataLost);
        }

        let unverified_for = self.now() - self.verification.finished_at;
        self.verification.is_due |= unverified_for > self.verification.interval;
        if self.poll_verification_due() {
            self.commit(ctx);
        }
        self.retry_unwritten(ctx);
    }

    /// Renews the lease, which detects whether the store has just lost data. Returns whether that
    /// succeeded.
    pub(super) fn renew_lease(&mut self, ctx: &mut Context<Self>) -> bool {
        self.poll_new_connection();
        let is_renewed = self.lease.as_ref().is_some_and(Lease::renew);
        if is_renewed {
            self.is_connection_new = false;
            self.check_store(ctx);
        }
        is_renewed
    }

    /// Asks the storage whether it has reconnected, and returns whether the data connection has
    /// changed since the last renewal by this actor.
    pub(super) fn poll_new_connection(&mut self) -> bool {
        self.is_connection_new |= self.storage.has_reconnected();
        self.is_connection_new
    }

    /// Renews the lease and evaluates `check` on it. Always `true` if the storage is not shared.
    pub(super) fn renew_and_check(
        &mut self,
        check: fn(&LeaseState, Duration) -> bool,
        ctx: &mut Context<Self>,
    ) -> bool {
        self.ignores_leases() || (self.renew_lease(ctx) && self.lease_satisfies(check))
    }

    fn lease_satisfies(&mut self, check: fn(&LeaseState, Duration) -> bool) -> bool {
        !self.poll_new_connection()
            && self.health.with_lease(|state| check(state, self.now())) == Some(true)
    }

    fn ignores_leases(&self) -> bool {
        self.lease.is_none() || self.environment.has_seeded_bug(SeededBug::TakesOverFromLiveOwner)
    }

    /// Returns the current period if the store is complete, as of the last renewal.
    pub(super) fn complete_period(&mut self) -> Option<CompletePeriod> {
        let period = CompletePeriod(self.health.resets());
        let is_complete =
            self.ignores_leases() || self.lease_satisfies(LeaseState::is_store_complete);
        is_complete.then_some(period)
    }

    /// Renews the lease, and returns whether the store has been complete ever since
    /// `complete_period` returned `before`. Only then is anything really missing that a storage call
    /// in between did not find.
    pub(super) fn confirm_complete_since(
        &mut self,
        before: Option<CompletePeriod>,
        ctx: &mut Context<Self>,
    ) -> bool {
        self.renew_and_check(LeaseState::is_store_complete, ctx)
            && self.complete_period() == before
            && before.is_some()
    }
}

impl Handler<CheckStore> for SessionStore {
    type Result = ();

    fn handle(&mut self, _: CheckStore, ctx: &mut Self::Context) {
        self.check_store(ctx);
    }
}

impl Handler<IsStoreComplete> for SessionStore {
    type Result = bool;

    fn handle(&mut self, _: IsStoreComplete, ctx: &mut Self::Context) -> bool {
        self.renew_and_check(LeaseState::is_store_complete, ctx)
    }
}

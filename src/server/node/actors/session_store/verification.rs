//! What the store actor does after a lease renewal: it compares its sessions with a shared store that may
//! have changed, and has those retry that could not write. `policy::ownership` has the rules.

use std::time::Duration;

use actix::{Context, Handler};
use weir_policy::ids::SessionId;
use weir_policy::ownership::LeaseState;
use weir_runtime::seeded_bug::SeededBug;
use weir_session::messages::PersistDone;
use weir_store::{StorageError, WriteFailures};

use super::SessionStore;
use super::pending::Ack;
use crate::actors::lease::Lease;
use crate::messages::CheckStore;

/// When the owned sessions are next compared with the store.
pub(super) struct VerificationSchedule {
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
    fn check_store(&mut self, ctx: &mut Context<Self>) {
        self.stage_queued_writes();
        self.wake_failed_sessions();

        let now = self.now();
        let is_requested = self.health.with_lease(|state| state.take_verification_due(now));
        let is_overdue = now - self.verification.finished_at > self.verification.interval;
        self.verification.is_due |= is_requested == Some(true) || is_overdue;
        if self.verification.is_due {
            // A last checkpoint that is still pending would be discarded with its session.
            self.commit(ctx);
            // After a failure, the next renewal tries again.
            self.verification.is_due = self.verify().is_err();
        }

        self.retry_unwritten(ctx);
        self.save_copies();
    }

    /// Ends the backoff of the sessions whose write failed, if its cause has passed.
    fn wake_failed_sessions(&mut self) {
        let is_full = self.health.is_full();
        let has_new_room = std::mem::replace(&mut self.was_full, is_full) && !is_full;
        for (&session, error) in &self.sticky_errors {
            if (error.is_partitioned() || (has_new_room && *error == StorageError::Full))
                && let Some(report) = self.error_report(session, StorageError::NeedsCheckpoint)
            {
                report.send();
            }
        }
    }

    /// Gives up the sessions that were taken over or lost, and confirms the ownership of the others.
    fn verify(&mut self) -> Result<(), StorageError> {
        let has_lease = self.health.with_lease(|state| !state.has_expired(self.now()));
        let mut changed = self.cluster()?.verify_owned()?;
        changed.retain(|_, error| !self.is_ignored_by_seeded_bug(error));

        // Each session must have the message before the node serves requests again.
        for (session, error) in changed {
            self.pending.acks.remove(&session);
            let report = self.error_report(session, error.clone());
            // Logging a loss needs the session's name, which the node forgets when the session ends.
            self.give_up(session, error);
            if let Some(report) = report {
                report.send();
            }
        }
        if !self.pending.has_deletions() {
            self.update_health(&WriteFailures::new());
        }
        self.renew_names()?;

        self.verification.finished_at = self.now();
        if has_lease == Some(true) {
            self.health.with_lease(LeaseState::confirm_ownership);
        }
        Ok(())
    }

    /// Returns the report of an error to a resident session, unless a pending write will get one.
    fn error_report(&self, session: SessionId, error: StorageError) -> Option<Ack> {
        let owned = self.owned.get(&session).filter(|_| !self.pending.awaits_ack(session))?;
        let done = PersistDone { ticket: owned.last_ticket, result: Err(error) };
        Some(Ack { reply_to: owned.mailbox.upgrade()?, done })
    }

    /// Renews the lease, and returns whether that succeeded.
    pub(super) fn renew_lease(&mut self, ctx: &mut Context<Self>) -> bool {
        // The renewal shows the leases of the primary to which the data connection now leads.
        self.poll_new_connection();
        let is_renewed = self.lease.as_ref().is_some_and(Lease::renew);
        if is_renewed {
            self.check_store(ctx);
        }
        is_renewed
    }

    /// Returns whether the data connection has changed since the last call.
    fn poll_new_connection(&mut self) -> bool {
        self.storage.cluster().is_some_and(|cluster| cluster.has_reconnected())
    }

    /// Renews the lease, and returns whether the nodes without one count as failed. Always `true` if the
    /// storage is not shared.
    pub(super) fn may_take_over(&mut self, ctx: &mut Context<Self>) -> bool {
        if self.lease.is_none()
            || self.environment.has_seeded_bug(SeededBug::TakesOverFromLiveOwner)
        {
            return true;
        }
        self.renew_lease(ctx)
            && !self.poll_new_connection()
            && self.health.with_lease(|state| state.may_take_over(self.now())) == Some(true)
    }
}

impl Handler<CheckStore> for SessionStore {
    type Result = ();

    fn handle(&mut self, _: CheckStore, ctx: &mut Self::Context) {
        self.check_store(ctx);
    }
}

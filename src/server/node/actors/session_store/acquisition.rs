//! Changes of a session's owner: this node acquires or releases it, or learns of a takeover.

use std::collections::VecDeque;

use actix::{Context, Handler};
use weir_policy::ids::SessionId;
use weir_policy::ownership::LeaseState;
use weir_runtime::event::Event;
use weir_runtime::measurement::StoreOperation;
use weir_runtime::traced_message::{Label, Role};
use weir_store::{AcquireOutcome, Orphans, StorageError};

use super::SessionStore;
use crate::messages::{AcquireSession, ListOrphans, OfferSession, ReleaseSession};

/// A list of sessions, newest first, that forgets the oldest beyond its `limit`.
pub(super) struct RecentSessions {
    sessions: VecDeque<SessionId>,
    limit: usize,
}

impl RecentSessions {
    pub(super) fn new(limit: usize) -> Self {
        Self { sessions: VecDeque::new(), limit }
    }

    pub(super) fn contains(&self, session: SessionId) -> bool {
        self.sessions.contains(&session)
    }

    fn insert(&mut self, session: SessionId) {
        self.sessions.push_front(session);
        self.sessions.truncate(self.limit);
    }

    fn remove(&mut self, session: SessionId) {
        self.sessions.retain(|&other| other != session);
    }
}

/// Whether an acquisition may take a session from an owner that has released it or has no lease.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Takeover {
    Forbidden,
    Allowed,
}

impl SessionStore {
    /// Makes, traces and measures the storage call that acquires `session`.
    fn acquire(
        &mut self,
        session: SessionId,
        takeover: Takeover,
    ) -> Result<AcquireOutcome, StorageError> {
        let allow_takeover = takeover == Takeover::Allowed;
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
        self.stage_queued_writes();
        if self.pending.awaits_ack(session) {
            self.commit(ctx);
        }
        self.check_last_checkpoint(session)?;

        self.unwritten.forget(session);
        self.pending.writes.retain(|write| write.is_deletion() || write.session() != session);
        if let Some(ack) = self.pending.acks.remove(&session) {
            ack.resolve(Err(StorageError::Fenced)).send();
        }
        Ok(())
    }

    /// Stops writing sessions that other nodes have taken over. The storage would reject their
    /// writes and appear to fail permanently or, if the session returned to this node, append them
    /// to a later epoch.
    pub(super) fn fence_taken_over(&mut self) {
        let taken_over =
            self.sticky_errors.extract_if(.., |_, error| *error == StorageError::Fenced);
        for (session, _) in taken_over {
            self.owned.remove(&session);
            self.unwritten.forget(session);
            self.pending.writes.retain(|write| write.session() != session);
            self.fenced.insert(session);
        }
    }
}

impl Handler<AcquireSession> for SessionStore {
    type Result = Result<AcquireOutcome, StorageError>;

    fn handle(&mut self, message: AcquireSession, ctx: &mut Self::Context) -> Self::Result {
        let AcquireSession(session) = message;
        if self.deleted.contains(session) {
            return Ok(AcquireOutcome::Missing);
        }
        self.end_epoch(session, ctx)?;

        let period_before = self.complete_period();
        let takeover_rule = if self.offered.contains(session) {
            LeaseState::can_accept_offer
        } else {
            LeaseState::is_store_complete
        };

        // After an expired lease, an evicted session may be running elsewhere.
        let is_in_doubt = self.health.outdated_for(self.now()).is_some()
            && self.storage.history(session).is_some();
        if is_in_doubt && !self.renew_and_check(LeaseState::is_store_complete, ctx) {
            return match self.health.renewal_error() {
                Some(error) => Err(error),
                None => Ok(AcquireOutcome::RetryLater),
            };
        }

        // A takeover costs a renewal of the lease, so try without one first.
        let mut outcome = self.acquire(session, Takeover::Forbidden)?;
        if outcome == AcquireOutcome::RetryLater && self.renew_and_check(takeover_rule, ctx) {
            outcome = self.acquire(session, Takeover::Allowed)?;
        }
        if outcome == AcquireOutcome::Missing && !self.confirm_complete_since(period_before, ctx) {
            return Ok(AcquireOutcome::RetryLater);
        }

        if matches!(outcome, AcquireOutcome::Acquired(_)) {
            self.fenced.remove(session);
        }
        Ok(outcome)
    }
}

impl Handler<ReleaseSession> for SessionStore {
    type Result = Result<(), StorageError>;

    fn handle(&mut self, message: ReleaseSession, ctx: &mut Self::Context) -> Self::Result {
        let ReleaseSession(session) = message;
        self.end_epoch(session, ctx)?;
        // If the release fails, other nodes can take over the session once this node is gone.
        let _ = self.storage.release(session);
        self.owned.remove(&session);
        Ok(())
    }
}

impl Handler<OfferSession> for SessionStore {
    type Result = ();

    fn handle(&mut self, OfferSession(session): OfferSession, _: &mut Self::Context) {
        self.offered.insert(session);
    }
}

impl Handler<ListOrphans> for SessionStore {
    type Result = Result<Vec<SessionId>, StorageError>;

    fn handle(&mut self, ListOrphans(limit): ListOrphans, ctx: &mut Self::Context) -> Self::Result {
        if !self.renew_and_check(LeaseState::is_store_complete, ctx) {
            return Ok(vec![]);
        }
        let Orphans { stored, lost } = self.storage.orphans(limit)?;
        for session in lost {
            self.environment.recorder.record(Event::SessionLost { session, discarded: None });
        }
        Ok(stored)
    }
}

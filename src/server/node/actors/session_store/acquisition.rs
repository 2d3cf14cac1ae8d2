//! Changes of a session's owner: this node acquires or releases it.

use actix::{Context, Handler};
use weir_policy::ids::SessionId;
use weir_runtime::measurement::StoreOperation;
use weir_runtime::seeded_bug::SeededBug;
use weir_runtime::traced_message::{Label, Role};
use weir_store::{AcquireOutcome, StorageError};

use super::SessionStore;
use crate::messages::{AcquireSession, ListOrphans, ReleaseSession};

/// Whether an acquisition may take a session from an owner that has no lease.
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
        let mut acquired = self.storage.acquire(session, allow_takeover);
        if acquired == Err(StorageError::Lost) {
            self.give_up(session, StorageError::Lost);
            acquired = self.storage.acquire(session, allow_takeover);
        }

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

    /// Commits a session's remaining writes before its next epoch starts.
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
        Ok(())
    }
}

impl Handler<AcquireSession> for SessionStore {
    type Result = Result<AcquireOutcome, StorageError>;

    fn handle(&mut self, message: AcquireSession, ctx: &mut Self::Context) -> Self::Result {
        let AcquireSession(session) = message;
        if self.pending.has_deletion(session) {
            return Ok(AcquireOutcome::Missing);
        }
        self.end_epoch(session, ctx)?;

        // A takeover costs a renewal of the lease, so try without one first.
        let mut outcome = match self.acquire(session, Takeover::Forbidden)? {
            AcquireOutcome::RetryLater if self.may_take_over(ctx) => {
                self.acquire(session, Takeover::Allowed)?
            }
            // The caller asks the peers next, for a session that is not stored. They must all be known.
            AcquireOutcome::Missing if !self.may_take_over(ctx) => AcquireOutcome::RetryLater,
            outcome => outcome,
        };
        if let AcquireOutcome::Acquired(stored) = &mut outcome {
            // Only a store that has lost a deletion still has the session. It does not run, and a client
            // must delete it again.
            stored.is_behind |= self.deleted.contains(session);
            self.deleted.remove(session);
            stored.is_behind &= !self.environment.has_seeded_bug(SeededBug::RestoresOlderRecords);
        }

        // A session that is behind does not run, and the copy of its last owner may still be on its way.
        if matches!(&outcome, AcquireOutcome::Acquired(stored) if !stored.is_behind) {
            self.lost.remove(&session);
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
        // After any other failure, other nodes can take over the session once this node is gone.
        if self.cluster().and_then(|cluster| cluster.release(session)) == Err(StorageError::Lost) {
            self.give_up(session, StorageError::Lost);
        }
        self.owned.remove(&session);
        Ok(())
    }
}

impl Handler<ListOrphans> for SessionStore {
    type Result = Result<Vec<SessionId>, StorageError>;

    fn handle(&mut self, ListOrphans(limit): ListOrphans, ctx: &mut Self::Context) -> Self::Result {
        if self.may_take_over(ctx) { self.cluster()?.orphans(limit) } else { Ok(vec![]) }
    }
}

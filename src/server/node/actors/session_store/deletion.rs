//! The deletion of stored sessions. It is committed like any other write.

use actix::{Context, Handler};
use weir_policy::ids::SessionId;
use weir_session::messages::DeleteStored;
use weir_store::{StorageError, StorageWrite};

use super::SessionStore;

impl SessionStore {
    /// Stages the deletion of `session`.
    pub(super) fn delete(&mut self, session: SessionId, ctx: &mut Context<Self>) {
        // The first deletion is retried if it fails.
        if self.deleted.contains(session) {
            return;
        }
        self.stage_queued_writes();
        self.sticky_errors.remove(&session);
        self.unwritten.forget(session);
        self.owned.remove(&session);

        self.deleted.insert(session);
        self.pending.writes.push(StorageWrite::Delete(session));
        self.commit_soon(ctx);
    }

    /// Handles the result of a deletion. One that has failed is retried, so that a storage outage
    /// cannot bring back an ended session.
    pub(super) fn finish_deletion(&mut self, session: SessionId, error: Option<StorageError>) {
        match error {
            None => {
                // The request that would free the name may have failed before a retry succeeded.
                if let Some(names) = self.names.upgrade() {
                    names.release(session);
                }
            }
            // The session was not deleted, because another node owns it. It keeps its name.
            Some(error) if error.ends_ownership() => {
                self.deleted.remove(session);
                self.sticky_errors.insert(session, error);
            }
            Some(_) => self.pending.writes.push(StorageWrite::Delete(session)),
        }
    }

    /// Forgets the sticky errors of deleted sessions, which no later checkpoint will clear.
    pub(super) fn forget_errors_of_deleted(&mut self) {
        self.sticky_errors.retain(|&session, _| !self.deleted.contains(session));
    }
}

impl Handler<DeleteStored> for SessionStore {
    type Result = ();

    fn handle(&mut self, DeleteStored(session): DeleteStored, ctx: &mut Self::Context) {
        self.delete(session, ctx);
    }
}

//! The deletion of stored sessions. It is committed like any other write, and leaves a tombstone.

use actix::{Context, Handler};
use weir_policy::ids::SessionId;
use weir_policy::ownership::Ownership;
use weir_runtime::seeded_bug::SeededBug;
use weir_session::messages::DeleteStored;
use weir_store::{StorageError, StorageWrite};

use super::SessionStore;
use super::tombstone::Tombstone;

impl SessionStore {
    /// Stages the deletion of `session`.
    pub(super) fn delete(&mut self, session: SessionId, ctx: &mut Context<Self>) {
        // The storage has forgotten the history by now, and the first deletion is retried if it fails.
        if self.deleted.contains(session) {
            return;
        }
        self.stage_queued_writes();
        self.sticky_errors.remove(&session);
        self.unwritten.forget(session);
        self.owned.remove(&session);

        let history = self.storage.history(session).cloned();
        self.deleted.insert(Tombstone::new(session, history));
        self.pending.writes.push(StorageWrite::Delete(session));
        self.commit_soon(ctx);
    }

    /// Stages a deletion that a client has asked for.
    pub(super) fn delete_on_request(&mut self, session: SessionId, ctx: &mut Context<Self>) {
        self.delete(session, ctx);
        let is_requested = !self.environment.has_seeded_bug(SeededBug::DeletionYieldsToTakeover);
        if let Some(tombstone) = self.deleted.get_mut(session) {
            tombstone.is_requested = is_requested;
        }
    }

    /// Commits the deletion of `session` if it is pending. Returns `false` if that fails, or shows that
    /// another node has taken the session over.
    pub(super) fn settle_deletion(&mut self, session: SessionId, ctx: &mut Context<Self>) -> bool {
        !self.pending.has_first_deletion(session) || !self.commit(ctx).contains_key(&session)
    }

    /// Handles the result of a deletion. One that has failed is retried, so that a storage outage
    /// cannot bring back an ended session.
    pub(super) fn finish_deletion(
        &mut self,
        deletion: StorageWrite,
        error: Option<StorageError>,
        ownership: Ownership,
    ) {
        let session = deletion.session();
        match error {
            None => {
                if let Some(tombstone) = self.deleted.get_mut(session) {
                    tombstone.is_confirmed |= ownership == Ownership::Confirmed;
                }
                // The request that would free the name may have failed before a retry succeeded.
                if let Some(names) = self.names.upgrade() {
                    names.release(session);
                }
            }
            // The session was not deleted, because another node owns it. It keeps its name.
            Some(StorageError::Fenced) => {
                self.sticky_errors.entry(session).and_modify(|error| *error = StorageError::Fenced);
                self.deleted.remove(session);
                if let Some(names) = self.names.upgrade() {
                    names.forget_release(session);
                }
            }
            Some(_) => self.pending.writes.push(deletion),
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

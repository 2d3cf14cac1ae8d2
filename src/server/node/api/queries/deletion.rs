//! The deletion of a session on its owner. The directory removes the session from memory, and the
//! store commits the deletion of its records before the client is answered, if that is required.

use weir_policy::access::Permission;
use weir_policy::ids::SessionId;
use weir_policy::names::NameChange;
use weir_protocol::storage::record::SessionRecord;
use weir_runtime::seeded_bug::SeededBug;
use weir_session::error::NodeError;
use weir_session::messages::DeleteStored;
use weir_store::{AcquireOutcome, StorageError};

use crate::messages::{AcquireSession, DeleteOutcome, DeleteSession, FlushStore};
use crate::{Node, StoreHandle};

impl Node {
    /// Deletes a session whose creation has failed with `error`, and returns the error for its creator.
    ///
    /// A write that has failed may still have reached the `store`, for example if only the response
    /// was lost. Until the deletion is stored too, a restart or a takeover can bring the session back.
    pub(crate) async fn undo_creation(
        &self,
        store: Option<&StoreHandle>,
        session: SessionId,
        error: NodeError,
    ) -> NodeError {
        let was_unbound = self.inner.names.unbound().contains(&session);
        let deleted = async {
            self.inner.directory.send(DeleteSession(session)).await?;
            let flush = FlushStore { session, is_deletion: true };
            self.flush_deletion(store, flush).await
        };
        let is_deleted = deleted.await == Ok(true);
        // Nothing is written of a session without its name, and a full store refuses a checkpoint outright.
        let is_certain = is_deleted || was_unbound || error == NodeError::Store(StorageError::Full);
        if is_certain { error } else { NodeError::CreationInDoubt }
    }

    /// Deletes a session. Starts over if the session is in transit, or has changed owners meanwhile.
    pub(super) async fn delete_local(&self, session: SessionId) -> Result<(), NodeError> {
        if !self.caller.can_access_all() {
            self.find_to_delete(session).await?;
        }

        // Another node may own the session, and an acknowledged deletion must be final.
        let is_persisted = self.inner.index.get(session).is_none_or(|handle| handle.is_persisted);
        let check_lease = || {
            if is_persisted && self.outdated_ms().is_some() {
                Err(NodeError::LeaseExpired)
            } else {
                Ok(())
            }
        };
        check_lease()?;

        // A restart must not revive a session that has a name or is persistent.
        let is_named = self.inner.names.is_owned(session);
        let store_to_flush =
            self.inner.store.as_ref().filter(|store| is_named || store.flushes_deletes());

        loop {
            let unreadable =
                self.inner.store.as_ref().filter(|_| self.can_delete_unreadable(session));

            match self.inner.directory.send(DeleteSession(session)).await? {
                DeleteOutcome::NotFound if let Some(store) = unreadable => {
                    if Box::pin(self.delete_unreadable(store, session)).await? {
                        return Ok(());
                    }
                }
                DeleteOutcome::Deleted => {
                    if let Some(store) = unreadable {
                        store.unreadable.remove(session);
                    }
                    // Delete the records now, because the session may take a while to do so itself.
                    let leaks = self.inner.environment.has_seeded_bug(SeededBug::LeaksRecords);
                    let flush = FlushStore { session, is_deletion: !leaks };
                    // The session would not delete them at all if a shutdown overtook its end.
                    let needs_staging = store_to_flush.is_none() && is_persisted && !leaks;
                    if let Some(store) = self.inner.store.as_ref().filter(|_| needs_staging) {
                        store.address.do_send(DeleteStored(session));
                    }
                    // If another node has taken over the session in the meantime, loop to find the
                    // new owner.
                    if self.flush_deletion(store_to_flush, flush).await? {
                        // The lease may have expired while the deletion waited for the store.
                        return check_lease();
                    }
                }
                // With a shared store, the session may be owned by another node or orphaned.
                DeleteOutcome::NotFound
                    if self.inner.store.as_ref().is_some_and(|store| store.is_shared) =>
                {
                    self.flush_deletion(store_to_flush, FlushStore { session, is_deletion: false })
                        .await?;
                    self.find_to_delete(session).await?;
                }
                DeleteOutcome::NotFound => {
                    self.flush_deletion(store_to_flush, FlushStore { session, is_deletion: false })
                        .await?;
                    return Err(NodeError::UnknownSession(session));
                }
                // Retry regardless of how the eviction or restore ends.
                DeleteOutcome::InTransit(done) => drop(done.await),
            }
        }
    }

    /// Checks that the caller can access the session and that this node owns it. Succeeds even if
    /// there is no capacity to restore it, and also if it is unreadable.
    async fn find_to_delete(&self, session: SessionId) -> Result<(), NodeError> {
        match self.find(Permission::Solve, session).await {
            Ok(_) | Err(NodeError::Overloaded(_)) => Ok(()),
            Err(NodeError::RestoreFailed { .. }) if self.can_delete_unreadable(session) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Deletes the records of a session that this node has failed to restore. Returns `false` if
    /// another node has acquired it in the meantime.
    async fn delete_unreadable(
        &self,
        store: &StoreHandle,
        session: SessionId,
    ) -> Result<bool, NodeError> {
        let key = match store.address.send(AcquireSession(session)).await?? {
            AcquireOutcome::Acquired(stored) => {
                SessionRecord::peek_name(session, &stored.checkpoint)
            }
            AcquireOutcome::Missing => {
                store.unreadable.remove(session);
                return Err(NodeError::UnknownSession(session));
            }
            AcquireOutcome::OwnedBy(owner) => {
                return Err(NodeError::OwnedElsewhere { session, owner });
            }
            AcquireOutcome::RetryLater => {
                return Err(StorageError::new("the session cannot be taken over yet").into());
            }
        };

        let flush = FlushStore { session, is_deletion: true };
        if !self.flush_deletion(Some(store), flush).await? {
            return Ok(false);
        }
        store.unreadable.remove(session);
        if let Some(key) = key {
            // If this fails, the next client that creates or deletes the name frees it.
            let _ = self.inner.names.apply(&key, Some(NameChange::Release(session))).await;
        }
        Ok(true)
    }

    /// Makes `store`, if any, commit a session's deletion now, and then frees its name. Returns
    /// `false` if another node owns the session.
    async fn flush_deletion(
        &self,
        store: Option<&StoreHandle>,
        flush: FlushStore,
    ) -> Result<bool, NodeError> {
        let session = flush.session;
        let flushed = match store {
            Some(store) => store.address.send(flush).await?,
            None => Ok(()),
        };
        match &flushed {
            Ok(()) => self.inner.names.release(session),
            Err(StorageError::Fenced) => self.inner.names.disown(session),
            Err(error) => return Err(NodeError::DeleteFailed { session, error: error.clone() }),
        }
        Ok(flushed.is_ok())
    }
}

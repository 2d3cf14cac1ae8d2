//! The store actor's part in exports, and in confirming that a new session is stored.

use actix::{Handler, ResponseFuture};
use weir_policy::ids::SessionId;
use weir_store::{StorageError, StoredSession};

use super::SessionStore;
use crate::messages::{ConfirmStored, DeleteLost, ReadStored};

impl SessionStore {
    /// Fails unless this node owns `session`, and all of its staged writes have succeeded. The error
    /// is [`StorageError::Fenced`] if the session has ended or moved.
    fn check_stored(&self, session: SessionId) -> Result<(), StorageError> {
        if let Some(error) = self.sticky_errors.get(&session) {
            return Err(error.clone());
        }
        if self.pending.awaits_ack(session) {
            return Err(StorageError::Partitioned("the node's lease has expired".to_owned()));
        }
        if self.owned.contains_key(&session) { Ok(()) } else { Err(StorageError::Fenced) }
    }
}

impl Handler<ReadStored> for SessionStore {
    type Result = Result<Option<StoredSession>, StorageError>;

    fn handle(&mut self, ReadStored(session): ReadStored, ctx: &mut Self::Context) -> Self::Result {
        self.commit(ctx);
        if self.deleted.contains(session) {
            return Ok(None);
        }
        self.check_last_checkpoint(session)?;
        self.storage.read(session)
    }
}

impl Handler<DeleteLost> for SessionStore {
    type Result = Result<bool, StorageError>;

    fn handle(&mut self, DeleteLost(session): DeleteLost, _: &mut Self::Context) -> Self::Result {
        self.storage.delete_lost(session)
    }
}

impl Handler<ConfirmStored> for SessionStore {
    type Result = ResponseFuture<Result<(), StorageError>>;

    fn handle(&mut self, message: ConfirmStored, ctx: &mut Self::Context) -> Self::Result {
        let ConfirmStored(session) = message;
        self.commit(ctx);
        let result = self.check_stored(session);

        let latency = self.storage.commit_latency();
        let completion = (!latency.is_zero()).then(|| self.environment.clock.sleep(latency));
        Box::pin(async move {
            if let Some(completion) = completion {
                completion.await;
            }
            result
        })
    }
}

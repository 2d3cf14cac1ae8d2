//! The store actor's part in exports, and in confirming that a new session is stored.

use actix::{Handler, ResponseFuture};
use weir_policy::ids::SessionId;
use weir_store::{StorageError, StoredSession};

use super::SessionStore;
use crate::messages::{ConfirmStored, ReadStored};

impl SessionStore {
    /// Fails if a write of `session` has failed, or this node has given the session up.
    fn check_stored(&self, session: SessionId) -> Result<(), StorageError> {
        let error = self.sticky_errors.get(&session).cloned().or(self.departure(session));
        error.map_or(Ok(()), Err)
    }
}

impl Handler<ReadStored> for SessionStore {
    type Result = Result<Option<StoredSession>, StorageError>;

    fn handle(&mut self, ReadStored(session): ReadStored, ctx: &mut Self::Context) -> Self::Result {
        self.commit(ctx);
        if self.pending.has_deletion(session) {
            return Ok(None);
        }
        self.check_last_checkpoint(session)?;
        self.storage.read(session)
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

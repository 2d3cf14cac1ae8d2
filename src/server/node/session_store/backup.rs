//! The store actor's part in exports and imports.

use std::time::Duration;

use actix::Handler;
use weir_runtime::storage::{StorageError, StoredSession};

use super::SessionStore;
use crate::messages::{ConfirmStored, DeleteLost, ReadStored};

impl Handler<ReadStored> for SessionStore {
    type Result = Result<Option<StoredSession>, StorageError>;

    fn handle(&mut self, ReadStored(session): ReadStored, ctx: &mut Self::Context) -> Self::Result {
        self.commit(ctx);
        if self.is_deleted(session) {
            return Ok(None);
        }
        match self.failed.get(&session).filter(|_| self.unwritten.is_waiting(session)) {
            Some(error) => Err(error.clone()),
            None => self.storage.read(session),
        }
    }
}

impl Handler<DeleteLost> for SessionStore {
    type Result = Result<bool, StorageError>;

    fn handle(&mut self, DeleteLost(session): DeleteLost, _: &mut Self::Context) -> Self::Result {
        self.storage.delete_lost(session)
    }
}

impl Handler<ConfirmStored> for SessionStore {
    type Result = Result<Duration, StorageError>;

    fn handle(&mut self, message: ConfirmStored, ctx: &mut Self::Context) -> Self::Result {
        let ConfirmStored(session) = message;
        self.commit(ctx);
        if let Some(error) = self.failed.get(&session) {
            return Err(error.clone());
        }
        if self.owned.contains_key(&session) && !self.pending_acks.contains_key(&session) {
            Ok(self.storage.commit_latency())
        } else {
            Err(StorageError::new("the session has ended, or this node lost its lease"))
        }
    }
}

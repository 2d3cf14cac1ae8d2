//! The store actor's part in a start. Each restored session needs a new epoch and writes a checkpoint,
//! which would take two syncs per session if they were committed one by one.

use std::time::Duration;

use actix::Handler;
use weir_policy::ids::SessionId;
use weir_runtime::storage::StorageError;

use super::SessionStore;
use crate::messages::{BeginStartup, EndStartup};

/// Time for which writes are collected during a start, when no client waits for them. It bounds the
/// memory that the checkpoints take, and is well below the time for which a session waits for the store.
pub(super) const STARTUP_COMMIT_DELAY: Duration = Duration::from_secs(1);

impl Handler<BeginStartup> for SessionStore {
    type Result = Result<Vec<SessionId>, StorageError>;

    fn handle(&mut self, _: BeginStartup, _: &mut Self::Context) -> Self::Result {
        let sessions = self.storage.acquire_all()?;
        // A node of a cluster may already serve requests that its peers relay.
        self.is_starting = self.lease.is_none();
        Ok(sessions)
    }
}

impl Handler<EndStartup> for SessionStore {
    type Result = ();

    fn handle(&mut self, _: EndStartup, ctx: &mut Self::Context) {
        let was_delaying = std::mem::take(&mut self.is_starting);
        if was_delaying && std::mem::take(&mut self.timers.is_commit_set) {
            self.commit_soon(ctx);
        }
    }
}

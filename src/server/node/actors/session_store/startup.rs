//! The store actor's part in a start. Each restored session needs a new epoch and writes a checkpoint,
//! which would take two syncs per session if they were committed one by one.

use actix::Handler;
use weir_policy::ids::SessionId;
use weir_store::StorageError;

use super::SessionStore;
use crate::messages::{BeginStartup, EndStartup};

/// Size at which the checkpoints of a start are committed before its end, to bound their memory.
const MAX_COLLECTED_BYTES: usize = 64 << 20;

impl SessionStore {
    /// Returns whether the pending writes can wait for the end of a start. No client waits for them.
    pub(super) fn is_collecting_checkpoints(&mut self) -> bool {
        if !self.is_starting {
            return false;
        }
        self.stage_queued_writes();
        self.pending.staged_bytes < MAX_COLLECTED_BYTES
    }
}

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
        let was_starting = std::mem::take(&mut self.is_starting);
        if was_starting && !self.pending.writes.is_empty() {
            self.commit_soon(ctx);
        }
    }
}

//! The record of a recent deletion, which the node repeats if a shared store may have lost it.

use weir_policy::history::History;
use weir_policy::ids::SessionId;
use weir_runtime::storage::{Deletion, StorageWrite};

/// A recently deleted session, whose late writes are discarded.
pub(super) struct Tombstone {
    pub session: SessionId,
    history: Option<History>,
    /// Whether a client has asked for the deletion. A node also deletes sessions that have expired, and
    /// on the wrong side of a partition it cannot see that another node still serves them.
    pub is_requested: bool,
    /// Whether the store has accepted the deletion from this node as a confirmed owner.
    pub is_confirmed: bool,
}

impl Tombstone {
    pub(super) fn new(session: SessionId, history: Option<History>) -> Self {
        Self { session, history, is_requested: false, is_confirmed: false }
    }

    pub(super) fn repetition(&self) -> StorageWrite {
        let is_final = self.is_requested && self.is_confirmed && self.history.is_some();
        let deletion = Deletion { history: self.history.clone(), is_final };
        StorageWrite::DeleteAgain { session: self.session, deletion }
    }
}

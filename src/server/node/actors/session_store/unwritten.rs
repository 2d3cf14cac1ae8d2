//! Checkpoints that a shared store has rejected.
//!
//! A resident session answers a failed write with a new checkpoint. One that has left memory, for lack of
//! room or in a drain, cannot. Its last checkpoint is retried for it.

use std::collections::BTreeMap;

use weir_policy::ids::SessionId;
use weir_store::StorageWrite;

/// No further checkpoint is retained once this many bytes are.
const MAX_BYTES: usize = 256 << 20;

/// Each session's last checkpoint until it is written or outdated, and the close marker that
/// follows it.
#[derive(Default)]
pub(crate) struct UnwrittenCheckpoints {
    latest: BTreeMap<SessionId, Entry>,
}

#[derive(Default)]
struct Entry {
    /// `None` while it waits for a commit.
    checkpoint: Option<StorageWrite>,
    close_marker: Option<StorageWrite>,
}

impl UnwrittenCheckpoints {
    /// Starts to track a checkpoint that is about to be committed.
    pub(crate) fn expect(&mut self, session: SessionId) {
        self.latest.insert(session, Entry::default());
    }

    pub(crate) fn forget(&mut self, session: SessionId) {
        self.latest.remove(&session);
    }

    pub(crate) fn close(&mut self, marker: &StorageWrite) {
        if let Some(entry) = self.latest.get_mut(&marker.session()) {
            entry.close_marker = Some(marker.clone());
        }
    }

    pub(crate) fn retain(&mut self, checkpoint: StorageWrite) {
        let retained = self.latest.values().filter_map(|entry| entry.checkpoint.as_ref());
        if retained.map(|write| write.record().len()).sum::<usize>() >= MAX_BYTES {
            self.forget(checkpoint.session());
        } else if let Some(entry) = self.latest.get_mut(&checkpoint.session()) {
            entry.checkpoint = Some(checkpoint);
        }
    }

    /// Returns whether the session has left memory with a checkpoint that is not stored yet.
    pub(crate) fn is_waiting(&self, session: SessionId) -> bool {
        self.latest.get(&session).is_some_and(|entry| entry.close_marker.is_some())
    }

    /// Returns whether any such checkpoint has failed, and can be retried.
    pub(crate) fn has_waiting(&self) -> bool {
        self.latest.values().any(|entry| entry.checkpoint.is_some() && entry.close_marker.is_some())
    }

    /// Forgets a session, and returns its rejected checkpoint. That may be its last one even without a
    /// close marker, because a commit can come between the two.
    pub(crate) fn take_checkpoint(&mut self, session: SessionId) -> Option<StorageWrite> {
        self.latest.remove(&session)?.checkpoint
    }

    /// Takes the writes of all such sessions, for another attempt.
    pub(crate) fn take_retries(&mut self) -> Vec<StorageWrite> {
        let writes = |entry: &mut Entry| {
            let marker = entry.close_marker.clone()?;
            Some([entry.checkpoint.take()?, marker])
        };
        self.latest.values_mut().filter_map(writes).flatten().collect()
    }
}

//! The records that a node's sessions have written, and that its store has not collected yet.

use std::sync::{Arc, Mutex, PoisonError};

use crate::messages::Persist;

/// Lets sessions append to the next group commit without waking the store's thread for each update.
/// Each session limits its own unacknowledged writes.
#[derive(Clone, Default)]
pub struct WriteQueue(Arc<Mutex<Vec<Persist>>>);

impl WriteQueue {
    /// Appends a write, and returns whether it is the first since the last collection.
    pub fn push(&self, write: Persist) -> bool {
        let mut writes = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        writes.push(write);
        writes.len() == 1
    }

    pub fn take(&self) -> Vec<Persist> {
        std::mem::take(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl std::fmt::Debug for WriteQueue {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("WriteQueue").finish_non_exhaustive()
    }
}

//! The records that a node's sessions have written, and that its store has not collected yet.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::messages::Persist;

/// Lets sessions append to the next group commit without waking the store's thread for each update.
/// Each session limits its own unacknowledged writes.
#[derive(Clone, Default)]
pub struct WriteQueue(Arc<Mutex<Group>>);

/// The writes since the last collection.
#[derive(Default)]
struct Group {
    writes: Vec<Persist>,
    /// The sum of the [weights](Persist::weight) of `writes`.
    weight: usize,
    /// The weight for which the store waits.
    awaited_weight: usize,
}

impl Group {
    fn is_complete(&self) -> bool {
        self.weight >= self.awaited_weight.max(1)
    }
}

impl WriteQueue {
    /// Appends a write, and returns whether it completes the group, so that the store must be woken.
    pub fn push(&self, write: Persist) -> bool {
        let mut group = self.group();
        let was_complete = group.is_complete();
        group.weight += write.weight();
        group.writes.push(write);
        group.is_complete() && !was_complete
    }

    /// Takes all writes. The next group is complete with its first.
    pub fn take(&self) -> Vec<Persist> {
        std::mem::take(&mut *self.group()).writes
    }

    /// Makes the current group incomplete until it has this `weight`. It may never get that, so the
    /// caller needs a timer.
    pub fn await_weight(&self, weight: usize) {
        self.group().awaited_weight = weight;
    }

    /// Returns whether the current group lacks some of the weight that is awaited.
    pub fn is_awaiting(&self) -> bool {
        let group = self.group();
        group.weight < group.awaited_weight
    }

    fn group(&self) -> MutexGuard<'_, Group> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl std::fmt::Debug for WriteQueue {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("WriteQueue").finish_non_exhaustive()
    }
}

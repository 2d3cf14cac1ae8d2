//! The record of a recent deletion, which the node repeats if a shared store may have lost it.

use std::collections::VecDeque;

use weir_policy::history::History;
use weir_policy::ids::SessionId;
use weir_store::{Deletion, StorageWrite};

/// Number of deleted sessions that are remembered so that their late writes are not stored. It is
/// more than can have writes in flight.
const MAX_TOMBSTONES: usize = 1_000;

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

    /// Returns the write that repeats this deletion.
    pub(super) fn repetition(&self) -> StorageWrite {
        let is_final = self.is_requested && self.is_confirmed && self.history.is_some();
        let deletion = Deletion { history: self.history.clone(), is_final };
        StorageWrite::DeleteAgain { session: self.session, deletion }
    }
}

/// The latest tombstones, newest first.
#[derive(Default)]
pub(super) struct Tombstones(VecDeque<Tombstone>);

impl Tombstones {
    pub(super) fn insert(&mut self, tombstone: Tombstone) {
        self.0.push_front(tombstone);
        self.0.truncate(MAX_TOMBSTONES);
    }

    pub(super) fn remove(&mut self, session: SessionId) {
        self.0.retain(|tombstone| tombstone.session != session);
    }

    pub(super) fn contains(&self, session: SessionId) -> bool {
        self.0.iter().any(|tombstone| tombstone.session == session)
    }

    pub(super) fn get_mut(&mut self, session: SessionId) -> Option<&mut Tombstone> {
        self.0.iter_mut().find(|tombstone| tombstone.session == session)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Tombstone> {
        self.0.iter()
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Tombstone> {
        self.0.iter_mut()
    }
}

//! The writes that are staged for the next commit, and the acknowledgments that sessions await.

use std::collections::{BTreeMap, BTreeSet};

use actix::Recipient;
use weir_policy::ids::SessionId;
use weir_session::messages::PersistDone;
use weir_store::{StorageError, StorageWrite, WriteFailures};

/// What the next commit writes and acknowledges.
///
/// A commit normally takes everything. It leaves the deletions that have failed, and the writes and
/// acknowledgments of the new sessions whose names are not bound yet.
#[derive(Default)]
pub(super) struct PendingWrites {
    /// In the order in which they are to be written.
    pub writes: Vec<StorageWrite>,
    /// The acknowledgment for the latest write of each session.
    pub acks: BTreeMap<SessionId, PendingAck>,
    /// The size of the records that were staged since the last commit.
    pub staged_bytes: usize,
}

/// An acknowledgment whose result is not known yet.
pub(super) struct PendingAck {
    pub ticket: u64,
    pub reply_to: Recipient<PersistDone>,
}

/// An acknowledgment that is ready to be sent.
pub(super) struct Ack {
    pub reply_to: Recipient<PersistDone>,
    pub done: PersistDone,
}

impl PendingAck {
    pub(super) fn resolve(self, result: Result<(), StorageError>) -> Ack {
        Ack { reply_to: self.reply_to, done: PersistDone { ticket: self.ticket, result } }
    }
}

impl Ack {
    /// Sends the acknowledgment. It is dropped if the session has stopped.
    pub(super) fn send(self) {
        self.reply_to.do_send(self.done);
    }
}

impl PendingWrites {
    pub(super) fn awaits_ack(&self, session: SessionId) -> bool {
        self.acks.contains_key(&session)
    }

    pub(super) fn has_deletion(&self, session: SessionId) -> bool {
        self.writes.contains(&StorageWrite::Delete(session))
    }

    pub(super) fn has_deletions(&self) -> bool {
        self.writes.iter().any(StorageWrite::is_deletion)
    }

    /// Discards the writes of `session`, except for its deletion.
    pub(super) fn discard_records(&mut self, session: SessionId) {
        self.writes.retain(|write| write.is_deletion() || write.session() != session);
    }

    /// Takes the writes to commit now, which are those of all sessions but the `held` ones.
    pub(super) fn take_batch(&mut self, held: &BTreeSet<SessionId>) -> Vec<StorageWrite> {
        self.staged_bytes = 0;
        self.writes.extract_if(.., |write| !held.contains(&write.session())).collect()
    }

    /// Takes the acknowledgments of the batch that was just committed.
    pub(super) fn take_acks(
        &mut self,
        held: &BTreeSet<SessionId>,
        sticky_errors: &WriteFailures,
    ) -> Vec<Ack> {
        let resolve = |(session, ack): (SessionId, PendingAck)| {
            ack.resolve(sticky_errors.get(&session).cloned().map_or(Ok(()), Err))
        };
        self.acks.extract_if(.., |session, _| !held.contains(session)).map(resolve).collect()
    }
}

/// Removes from `writes` the updates that would follow a failed write of their session.
pub(super) fn discard_updates_after_gap(
    writes: &mut Vec<StorageWrite>,
    sticky_errors: &WriteFailures,
) {
    writes.retain(|write| !(is_update(write) && sticky_errors.contains_key(&write.session())));
}

/// Returns whether `write` appends to a session's log. That includes a close marker.
fn is_update(write: &StorageWrite) -> bool {
    matches!(write, StorageWrite::Updates { .. })
}

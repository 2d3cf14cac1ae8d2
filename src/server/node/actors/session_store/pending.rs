//! The writes that are staged for the next commit, and the acknowledgments that sessions await.

use std::collections::BTreeMap;

use actix::Recipient;
use weir_policy::ids::SessionId;
use weir_policy::ownership::Ownership;
use weir_session::messages::PersistDone;
use weir_store::{StorageError, StorageWrite, WriteFailures};

/// What the next commit writes and acknowledges.
///
/// A commit normally takes everything. It leaves the deletions that have failed and, while
/// ownership is in doubt, the updates and acknowledgments of the sessions without an error.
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
    reply_to: Recipient<PersistDone>,
    done: PersistDone,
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

    /// Returns whether the first deletion of `session`, as opposed to a repetition, is pending.
    pub(super) fn has_first_deletion(&self, session: SessionId) -> bool {
        self.writes.contains(&StorageWrite::Delete(session))
    }

    pub(super) fn has_only_updates(&self) -> bool {
        self.writes.iter().all(is_update)
    }

    /// Takes the writes to commit now. While ownership is in doubt, the updates stay pending.
    pub(super) fn take_batch(&mut self, ownership: Ownership) -> Vec<StorageWrite> {
        let is_in_doubt = ownership == Ownership::InDoubt;
        let writes = std::mem::take(&mut self.writes).into_iter();
        let (deferred, batch): (Vec<_>, Vec<_>) =
            writes.partition(|write| is_update(write) && is_in_doubt);
        self.writes = deferred;
        self.staged_bytes = 0;
        batch
    }

    /// Takes the acknowledgments whose result is known. While ownership is in doubt, those are only
    /// the failures.
    pub(super) fn take_resolved_acks(
        &mut self,
        ownership: Ownership,
        sticky_errors: &WriteFailures,
    ) -> Vec<Ack> {
        let mut resolved = Vec::new();
        for (session, ack) in std::mem::take(&mut self.acks) {
            match (sticky_errors.get(&session), ownership) {
                (Some(error), _) => resolved.push(ack.resolve(Err(error.clone()))),
                (None, Ownership::Confirmed) => resolved.push(ack.resolve(Ok(()))),
                (None, Ownership::InDoubt) => {
                    self.acks.insert(session, ack);
                }
            }
        }
        resolved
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

//! Staging: the queued writes of sessions are encoded and become pending, or are answered at once.

use weir_policy::durability;
use weir_policy::history::{Archive, SegmentEnd};
use weir_policy::ids::SessionId;
use weir_protocol::storage::record::{
    CloseMarker, LoggedUpdates, SessionRecord, close_marker_to_bytes, updates_to_bytes,
};
use weir_session::messages::{Persist, StoreWrite};
use weir_store::{StorageError, StorageWrite};

use super::pending::PendingAck;
use super::{OwnedSession, SessionStore};

/// The record number of a close marker. Numbers must increase within a log, and no record follows
/// the marker.
const CLOSE_MARKER_NUMBER: u64 = u64::MAX;

impl SessionStore {
    pub(super) fn stage_queued_writes(&mut self) {
        for write in self.queue.take() {
            self.stage(write);
        }
    }

    pub(super) fn stage(&mut self, message: Persist) {
        let Persist { session, record: contents, ticket, reply_to } = message;
        let ack = PendingAck { ticket, reply_to };
        if self.deleted.contains(session) {
            ack.resolve(Ok(())).send();
            return;
        }
        if let Some(error) = self.departure(session) {
            if let (StorageError::Lost, StoreWrite::Checkpoint(record)) = (&error, contents) {
                self.save_copy(*record);
            }
            ack.resolve(Err(error)).send();
            return;
        }

        let write = match contents {
            StoreWrite::Checkpoint(record) => {
                self.sticky_errors.remove(&session);
                self.unwritten.expect(session);
                encode_checkpoint(session, ticket, &record)
            }
            StoreWrite::Close(marker) => {
                let marker = encode_close_marker(session, marker);
                self.unwritten.close(&marker);
                marker
            }
            StoreWrite::Updates(logged) => {
                self.unwritten.forget(session);
                encode_updates(session, ticket, &logged)
            }
        };

        if let Some(error) = self.sticky_errors.get(&session) {
            ack.resolve(Err(error.clone())).send();
            return;
        }
        self.pending.staged_bytes += write.record().len();
        self.pending.writes.push(write);
        let mailbox = ack.reply_to.downgrade();
        self.owned.insert(session, OwnedSession { last_ticket: ticket, mailbox });
        self.pending.acks.insert(session, ack);
    }
}

fn encode_checkpoint(session: SessionId, ticket: u64, record: &SessionRecord) -> StorageWrite {
    let version = record.checkpoint.version;
    let archive = record.stream.history.map(|retention| {
        // A history that has been turned off drops all segments, whatever their times.
        let history = record.history.as_ref();
        let time = history.map_or(0, |history| history.provenance.time.unix_microseconds);
        Archive {
            end: SegmentEnd { version, ticket, time: time.max(0).cast_unsigned() },
            retention,
            span: history.map(|history| history.span).unwrap_or_default(),
        }
    });
    StorageWrite::Checkpoint {
        session,
        epoch: durability::epoch_of(version.0),
        version,
        record: record.to_bytes(),
        archive,
    }
}

fn encode_close_marker(session: SessionId, marker: CloseMarker) -> StorageWrite {
    let record = close_marker_to_bytes(session, marker);
    StorageWrite::Updates { session, number: CLOSE_MARKER_NUMBER, version: None, record }
}

fn encode_updates(session: SessionId, ticket: u64, logged: &LoggedUpdates) -> StorageWrite {
    let record = updates_to_bytes(session, logged);
    // Number the record by ticket, not by version: a cursor also advances past updates that create
    // no version.
    let version = logged.updates.last().map(|update| update.version);
    StorageWrite::Updates { session, number: ticket, version, record }
}

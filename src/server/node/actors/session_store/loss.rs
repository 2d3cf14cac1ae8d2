//! The end of this node's ownership of a session, because another node has taken it over or the store has
//! lost it.
//!
//! A lost session is never written to the store again. Its last checkpoint is saved as an export instead,
//! which an operator can restore. A resident session sends that checkpoint when it learns of the loss. An
//! evicted one has none.

use weir_policy::ids::SessionId;
use weir_protocol::storage::backup::{BackupHeader, encode_copy};
use weir_protocol::storage::record::SessionRecord;
use weir_runtime::event::Event;
use weir_runtime::origin::Scope;
use weir_runtime::seeded_bug::SeededBug;
use weir_store::StorageError;

use super::SessionStore;
use crate::messages::SessionDeparted;

/// The export of a lost session, until it is saved.
pub(super) struct UnsavedCopy {
    export: Vec<u8>,
    scope: Scope,
    has_failed: bool,
}

impl SessionStore {
    /// Gives up the sessions whose writes have shown that this node no longer owns them.
    pub(super) fn give_up_failed(&mut self) {
        let ended = self.sticky_errors.extract_if(.., |_, error| error.ends_ownership());
        for (session, error) in Vec::from_iter(ended) {
            self.give_up(session, error);
        }
    }

    /// Stops writing `session`. The storage would reject its writes and appear to fail permanently or, if
    /// the session returned to this node, append them to a later epoch.
    pub(super) fn give_up(&mut self, session: SessionId, error: StorageError) {
        let last_checkpoint = self.unwritten.take_checkpoint(session);
        if error == StorageError::Lost {
            self.report_loss(session);
            self.lost.insert(session);
            // The store may have lost other sessions too.
            self.verification.is_due = true;
            if let Some(checkpoint) = last_checkpoint {
                let record = SessionRecord::from_bytes(session, checkpoint.record());
                self.save_copy(record.expect("this process has encoded the record"));
            }
        } else {
            self.fenced.insert(session);
            if self.environment.has_seeded_bug(SeededBug::ReportsTakeoverAsLoss) {
                self.report_loss(session);
            }
        }

        self.sticky_errors.remove(&session);
        self.owned.remove(&session);
        self.pending.discard_records(session);
        self.directory.do_send(SessionDeparted(session));
    }

    /// Returns the error with which this node has given `session` up, if it has.
    pub(super) fn departure(&self, session: SessionId) -> Option<StorageError> {
        if self.lost.contains(&session) {
            Some(StorageError::Lost)
        } else {
            self.fenced.contains(session).then_some(StorageError::Fenced)
        }
    }

    /// Reports a lost session with its name and tenant, by which an operator finds it in a backup.
    fn report_loss(&self, session: SessionId) {
        if self.environment.has_seeded_bug(SeededBug::HidesLoss) {
            return;
        }
        let owned = self.names.upgrade().and_then(|names| names.owned(session));
        let (tenant, name) = owned.map(|owned| (owned.key.tenant, owned.key.name)).unzip();
        let scope = Scope { tenant, session: name, origin: None };
        self.environment.recorder.record_in(&scope, Event::SessionLost { session });
    }

    pub(super) fn save_copy(&mut self, record: SessionRecord) {
        if self.environment.has_seeded_bug(SeededBug::DiscardsCopy) {
            return;
        }
        let session = record.session;
        let scope = Scope {
            tenant: Some(record.tenant.clone()),
            session: record.stream.name,
            origin: None,
        };
        let export = encode_copy(&BackupHeader::new(self.environment.clock.wall()), record);
        self.unsaved.insert(session, UnsavedCopy { export, scope, has_failed: false });
        self.save_copies();
    }

    /// Saves the copies of lost sessions. One that fails is reported once, and stays for the next attempt.
    pub(super) fn save_copies(&mut self) {
        let Some(cluster) = self.storage.cluster() else { return };
        let recorder = &self.environment.recorder;
        self.unsaved.retain(|&session, copy| match cluster.save_copy(session, &copy.export) {
            Ok(location) => {
                recorder.record_in(&copy.scope, Event::CopySaved { session, location });
                false
            }
            Err(error) => {
                if !std::mem::replace(&mut copy.has_failed, true) {
                    let event = Event::CopyFailed { session, error: error.to_string() };
                    recorder.record_in(&copy.scope, event);
                }
                true
            }
        });
    }
}

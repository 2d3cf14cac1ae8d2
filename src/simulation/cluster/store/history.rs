//! A node's reads of a session's history in the simulated store.

use weir_policy::history::Segment;
use weir_policy::ids::SessionId;
use weir_store::StorageError;
use weir_store::history::History;

use super::connections::Connection;
use super::{SessionEntry, Store, Writer};

pub(super) struct MountedHistory {
    pub store: Store,
    pub writer: Writer,
    pub session: SessionId,
}

impl MountedHistory {
    /// Returns the default of `T` if the session is missing.
    fn read<T: Default>(&self, read: impl FnOnce(&SessionEntry) -> T) -> Result<T, StorageError> {
        let mut store = self.store.contents();
        let contents = store.connect(self.writer, Connection::Data)?;
        Ok(contents.visible(self.session, self.writer.node).map(read).unwrap_or_default())
    }
}

impl History for MountedHistory {
    fn segments(&mut self) -> Result<Vec<Segment>, StorageError> {
        self.read(|entry| entry.segments.keys().copied().collect())
    }

    fn read_segment(&mut self, segment: Segment) -> Result<Vec<Vec<u8>>, StorageError> {
        self.read(|entry| {
            entry
                .segments
                .get(&segment)
                .into_iter()
                .flatten()
                .map(|record| record.to_vec())
                .collect()
        })
    }

    fn current_bytes(&mut self) -> Result<u64, StorageError> {
        self.read(SessionEntry::log_bytes)
    }

    fn read_current(&mut self) -> Result<Vec<Vec<u8>>, StorageError> {
        self.read(|entry| entry.records().map(|record| record.to_vec()).collect())
    }
}

impl Store {
    /// Returns whether an injected fault has corrupted a record that is part of the history of `session`.
    pub(crate) fn has_damaged_history(&self, session: SessionId) -> bool {
        self.contents()
            .sessions
            .get(&session)
            .is_some_and(|entry| entry.is_damaged || entry.has_damaged_segment)
    }
}

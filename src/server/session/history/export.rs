//! [`Export`]: renders a range of a history as NDJSON, one chunk at a time.

use weir_policy::ids::SystemVersion;
use weir_protocol::history::{PastPoint, write_restore_line, write_system_line, write_update_line};

use super::{Entry, EntryKind, HistoryError, HistoryReader, PastState};
use crate::error::NodeError;

/// Size from which a chunk is complete.
const CHUNK_BYTES: usize = 256 << 10;
/// Memory for one edit as a tree of values and as text, with long names.
const BYTES_PER_EDIT: u64 = 2_048;

pub struct Export {
    reader: HistoryReader,
    /// The first entry, until it has been rendered.
    first: Option<Entry>,
    to: PastPoint,
    /// The part of the reader's memory that covers the last chunk.
    chunk_memory: u64,
}

impl Export {
    /// Starts with the state at `from`, or with the oldest one, and ends with the state at `to`.
    ///
    /// # Errors
    /// Fails like [`HistoryReader::state_at`], or if `to` is before the start.
    pub fn new(
        mut reader: HistoryReader,
        from: Option<PastPoint>,
        to: Option<PastPoint>,
    ) -> Result<Self, NodeError> {
        let first = match from.map(|from| reader.state_at(from)) {
            Some(Ok(PastState { record, provenance })) => {
                let version = record.checkpoint.version;
                let kind = EntryKind::System { record: Box::new(record), follows_gap: false };
                Entry { version, provenance, kind }
            }
            // A range that starts before the session lacks nothing.
            None
            | Some(Err(NodeError::History(HistoryError::TooOld {
                version: SystemVersion(0),
                ..
            }))) => reader.next_entry()?.ok_or(HistoryError::NotStored)?,
            Some(Err(error)) => return Err(error),
        };

        // Without an end, an export would follow a busy session forever.
        let to = to.unwrap_or(PastPoint::Version(reader.latest().max(first.version)));
        let Entry { version, provenance, .. } = &first;
        if !to.includes(*version, provenance.time) {
            let too_old =
                HistoryError::TooOld { point: to, version: *version, time: provenance.time };
            return Err(from
                .map_or(too_old, |since| HistoryError::Reversed { since, at: to })
                .into());
        }
        Ok(Self { reader, first: Some(first), to, chunk_memory: 0 })
    }

    /// Returns the next lines, which are covered until the next call. There are none at the end.
    ///
    /// # Errors
    /// Same as [`HistoryReader::peek`].
    pub fn next_chunk(&mut self) -> Result<Vec<u8>, NodeError> {
        let memory = &mut self.reader.memory;
        memory.resize(memory.bytes() - self.chunk_memory + 2 * CHUNK_BYTES as u64)?;
        self.chunk_memory = 2 * CHUNK_BYTES as u64;

        let mut text = vec![];
        while text.len() < CHUNK_BYTES {
            let entry = match self.first.take() {
                Some(first) => Some(first),
                None => self.reader.next_until(self.to)?,
            };
            let Some(entry) = entry else { break };
            self.write(entry, &mut text)?;
        }
        Ok(text)
    }

    fn write(
        &mut self,
        Entry { version, provenance, kind }: Entry,
        text: &mut Vec<u8>,
    ) -> Result<(), NodeError> {
        let memory = &mut self.reader.memory;
        let before = memory.bytes();
        match kind {
            EntryKind::System { record, follows_gap } => {
                write_system_line(text, record.checkpoint, &provenance, follows_gap, memory)?;
            }
            EntryKind::Update(update) => {
                let values = update.report.as_ref().map_or(0, |report| report.value_count());
                memory.grow(BYTES_PER_EDIT * (update.delta.len() + values) as u64)?;
                write_update_line(text, &update, &provenance);
            }
            EntryKind::Restore => write_restore_line(text, version, &provenance),
        }

        // Only the last line can take the chunk beyond its usual size.
        let excess = (text.capacity() as u64).saturating_sub(self.chunk_memory);
        memory.resize(before + excess)?;
        self.chunk_memory += excess;
        Ok(())
    }
}

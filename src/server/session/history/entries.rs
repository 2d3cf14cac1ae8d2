//! [`HistoryReader`]: turns the segments and the current log of a session into one sequence of versions.
//!
//! Logs can overlap, and the last updates before a checkpoint can be in that checkpoint instead. So the
//! reader goes by versions alone. It skips those that it has seen, and returns a checkpoint only if the
//! updates do not lead to it: at the start, for a replacement, and after a gap.

use std::collections::VecDeque;

use weir_policy::durability::{epoch_of, epoch_start};
use weir_policy::history::{Segment, SegmentEnd};
use weir_policy::ids::{SessionId, SystemVersion};
use weir_policy::request_memory::Reservation;
use weir_protocol::history::{PastPoint, Provenance};
use weir_protocol::storage::record::{
    CheckpointHistory, RecordError, SessionRecord, UpdateRecord, close_marker_from_bytes,
    updates_from_bytes,
};
use weir_protocol::values::timestamp::Timestamp;
use weir_solver::CancelToken;
use weir_store::history::History;

use super::HistoryError;
use crate::error::NodeError;

/// Memory for a log as a multiple of its size: its bytes, its records, its decoded checkpoint, and the
/// system that is being replayed.
const LOG_EXPANSION: u64 = 8;

/// One version.
#[derive(Debug)]
pub struct Entry {
    pub version: SystemVersion,
    pub provenance: Provenance,
    pub kind: EntryKind,
}

#[derive(Debug)]
pub enum EntryKind {
    System {
        record: Box<SessionRecord>,
        follows_gap: bool,
    },
    Update(UpdateRecord),
    /// The first version of an epoch, which has the same system as the version before it.
    Restore,
}

/// What the reader reads next.
#[derive(Clone, Copy)]
enum NextLog {
    /// The first segment that ends after this, or else the current log.
    After(Option<SegmentEnd>),
    None,
}

pub struct HistoryReader {
    session: SessionId,
    history: Box<dyn History>,
    /// The session's version when the read began. The log must reach it.
    latest: SystemVersion,
    pub(super) memory: Reservation,
    /// The part of `memory` that covers the largest log so far.
    log_memory: u64,
    pub(super) cancel: CancelToken,

    next_log: NextLog,
    /// The records of the log that is being read, after those that have become `entries`.
    records: VecDeque<Vec<u8>>,
    entries: VecDeque<Entry>,
    /// The version and the time of the last entry that was decoded.
    decoded: Option<(SystemVersion, Timestamp)>,
}

impl HistoryReader {
    /// Creates a reader at the start of a session's history.
    pub fn new(
        session: SessionId,
        history: Box<dyn History>,
        latest: SystemVersion,
        memory: Reservation,
        cancel: CancelToken,
    ) -> Self {
        Self {
            session,
            history,
            latest,
            memory,
            log_memory: 0,
            cancel,
            next_log: NextLog::After(None),
            records: VecDeque::new(),
            entries: VecDeque::new(),
            decoded: None,
        }
    }

    pub fn latest(&self) -> SystemVersion {
        self.latest
    }

    /// Starts again, after the segments that end at or before `point`.
    ///
    /// # Errors
    /// Fails if the store does.
    pub fn seek(&mut self, point: PastPoint) -> Result<(), NodeError> {
        let is_before = |end: &SegmentEnd| {
            point.includes(end.version, Timestamp { unix_microseconds: end.time.cast_signed() })
        };
        let ends = self.history.segments()?.into_iter().map(|segment| segment.end);
        self.next_log = NextLog::After(ends.take_while(is_before).last());
        self.records.clear();
        self.entries.clear();
        self.decoded = None;
        Ok(())
    }

    /// Returns the next entry without consuming it, or `None` at the end of the history.
    ///
    /// # Errors
    /// Fails if the store does, a record is damaged, memory is short or the read is cancelled.
    pub fn peek(&mut self) -> Result<Option<&Entry>, NodeError> {
        while self.entries.is_empty() {
            if self.cancel.is_cancelled() {
                return Err(NodeError::Stopped);
            }
            if let Some(record) = self.records.pop_front() {
                self.decode_updates(&record)?;
            } else if let NextLog::After(previous) = self.next_log {
                self.records = self.read_log(previous)?.into();
                self.decode_checkpoint()?;
                self.check_not_overtaken(previous)?;
            } else if self.decoded.is_none_or(|(version, _)| version < self.latest) {
                return Err(HistoryError::NotStored.into());
            } else {
                break;
            }
        }
        Ok(self.entries.front())
    }

    /// Takes the next entry, if the state at `point` includes it.
    ///
    /// # Errors
    /// Same as [`peek`](Self::peek).
    pub fn next_until(&mut self, point: PastPoint) -> Result<Option<Entry>, NodeError> {
        // What follows a version does not matter, and may not be readable.
        let has_reached =
            self.decoded.is_some_and(|(version, _)| point == PastPoint::Version(version));
        if !(has_reached && self.entries.is_empty()) {
            self.peek()?;
        }
        Ok(self.entries.pop_front_if(|entry| point.includes(entry.version, entry.provenance.time)))
    }

    /// Takes the next entry.
    ///
    /// # Errors
    /// Same as [`peek`](Self::peek).
    pub fn next_entry(&mut self) -> Result<Option<Entry>, NodeError> {
        self.peek()?;
        Ok(self.entries.pop_front())
    }

    /// Returns the records of the log after the segment `previous`.
    fn read_log(&mut self, previous: Option<SegmentEnd>) -> Result<Vec<Vec<u8>>, NodeError> {
        let mut next = self.segment_after(previous)?;
        loop {
            if let Some(segment) = next {
                self.reserve_log(segment.bytes)?;
                self.next_log = NextLog::After(Some(segment.end));
                return Ok(self.history.read_segment(segment)?);
            }

            let bytes = self.history.current_bytes()?;
            self.reserve_log(bytes)?;
            let records = self.history.read_current()?;
            // A checkpoint may have turned the log into a segment meanwhile.
            next = self.segment_after(previous)?;
            if next.is_none() {
                self.next_log = NextLog::None;
                return Ok(records);
            }
        }
    }

    fn segment_after(
        &mut self,
        previous: Option<SegmentEnd>,
    ) -> Result<Option<Segment>, NodeError> {
        Ok(self.history.segments()?.into_iter().find(|segment| Some(segment.end) > previous))
    }

    /// Fails if a gap after the segment `previous` may be due to removals since the read began. The oldest
    /// segments are removed first, so that cannot be while `previous` exists.
    fn check_not_overtaken(&mut self, previous: Option<SegmentEnd>) -> Result<(), NodeError> {
        let is_gap =
            |entry: &Entry| matches!(entry.kind, EntryKind::System { follows_gap: true, .. });
        if self.entries.iter().any(is_gap) {
            let segments = self.history.segments()?;
            segments
                .iter()
                .any(|segment| Some(segment.end) == previous)
                .ok_or(HistoryError::Overtaken)?;
        }
        Ok(())
    }

    fn reserve_log(&mut self, bytes: u64) -> Result<(), NodeError> {
        let growth = (LOG_EXPANSION * bytes).saturating_sub(self.log_memory);
        self.memory.grow(growth)?;
        self.log_memory += growth;
        Ok(())
    }

    /// Adds the entries of the checkpoint with which the `records` begin.
    fn decode_checkpoint(&mut self) -> Result<(), HistoryError> {
        let Some(bytes) = self.records.pop_front() else { return Ok(()) };
        let mut record = SessionRecord::from_bytes(self.session, &bytes).map_err(damaged)?;
        let Some(CheckpointHistory { provenance, restored_from, unlogged, .. }) =
            record.history.take()
        else {
            // This log is from before the history was turned on.
            self.records.clear();
            return Ok(());
        };

        let version = record.checkpoint.version;
        let first = SystemVersion(epoch_start(epoch_of(version.0)));
        if let Some((last, time)) = self.decoded
            && restored_from == Some(last)
        {
            let provenance =
                if version == first { provenance.clone() } else { Provenance::at(time) };
            self.push(Entry { version: first, provenance, kind: EntryKind::Restore });
        }
        for update in unlogged {
            self.push_if_next(update);
        }

        let last = self.decoded.map(|(last, _)| last);
        if last < Some(version) {
            let follows_gap = last.is_some_and(|last| last.0 + 1 != version.0);
            let kind = EntryKind::System { record: Box::new(record), follows_gap };
            self.push(Entry { version, provenance, kind });
        }
        Ok(())
    }

    fn decode_updates(&mut self, record: &[u8]) -> Result<(), HistoryError> {
        if self.records.is_empty() && close_marker_from_bytes(self.session, record).is_ok() {
            return Ok(());
        }
        for update in updates_from_bytes(self.session, record).map_err(damaged)?.updates {
            let version = update.version;
            self.push_if_next(update);
            if self.decoded.is_none_or(|(last, _)| last < version) {
                return Err(HistoryError::Damaged(format!(
                    "updates before version {} are missing",
                    version.0
                )));
            }
        }
        Ok(())
    }

    /// Adds `update` if it produces the version after the last one.
    fn push_if_next(&mut self, mut update: UpdateRecord) {
        let Some((_, time)) = self.decoded.filter(|(last, _)| last.0 + 1 == update.version.0)
        else {
            return;
        };
        let provenance =
            update.provenance.take().map_or_else(|| Provenance::at(time), |known| *known);
        self.push(Entry { version: update.version, provenance, kind: EntryKind::Update(update) });
    }

    fn push(&mut self, entry: Entry) {
        self.decoded = Some((entry.version, entry.provenance.time));
        self.entries.push_back(entry);
    }
}

fn damaged(error: RecordError) -> HistoryError {
    HistoryError::Damaged(error.to_string())
}

//! [`History`]: read access to the current log of one session, and to its retained segments.

use weir_policy::history::Segment;

use crate::StorageError;

/// The logs of one session. It has its own files or connection, so that its blocking calls delay no commit.
///
/// # Errors
/// Every call fails if the store is unavailable.
pub trait History: Send {
    /// Lists the retained segments, oldest first.
    fn segments(&mut self) -> Result<Vec<Segment>, StorageError>;

    /// Returns the records of a segment, starting with its checkpoint. There are none if it was dropped.
    fn read_segment(&mut self, segment: Segment) -> Result<Vec<Vec<u8>>, StorageError>;

    /// Returns the approximate size of the current log, in bytes.
    fn current_bytes(&mut self) -> Result<u64, StorageError>;

    /// Returns the records of the current log, with at least those that were durable when this was opened.
    /// A checkpoint can replace the log meanwhile. The result is then invalid, which the caller sees from a
    /// new segment.
    fn read_current(&mut self) -> Result<Vec<Vec<u8>>, StorageError>;
}

/// Returns the segments among `names`, oldest first.
pub(crate) fn parse_segments(names: Vec<String>) -> Vec<Segment> {
    let mut segments = Vec::from_iter(names.iter().filter_map(|name| name.parse().ok()));
    segments.sort_unstable();
    segments
}

/// Joins `records`, each after its length.
pub(crate) fn join_log(records: &[Vec<u8>]) -> Vec<u8> {
    let mut log = Vec::with_capacity(records.iter().map(|record| 8 + record.len()).sum());
    for record in records {
        log.extend((record.len() as u64).to_le_bytes());
        log.extend(record);
    }
    log
}

/// Reverses [`join_log`]. A damaged length gives a damaged record, which its checksum reveals.
pub(crate) fn split_log(mut log: &[u8]) -> impl Iterator<Item = Vec<u8>> {
    std::iter::from_fn(move || {
        let Some((length, rest)) = log.split_first_chunk() else {
            // A length that is cut off becomes an empty record, which no reader accepts.
            return (!std::mem::take(&mut log).is_empty()).then(Vec::new);
        };
        let length = u64::from_le_bytes(*length).min(rest.len() as u64);
        let (record, rest) = rest.split_at(length as usize);
        log = rest;
        Some(record.to_vec())
    })
}

//! Binary records for feeds: an entry in a feed's log, a batch in its journal, and a session's
//! updates combined with its feed cursors.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_bytes::Bytes;
use weir_policy::ids::{SystemVersion, UpdateSource};
use weir_solver::Update;

use super::envelope::{
    KIND_FEED_UPDATE, KIND_JOURNAL, KIND_OFFSET, KIND_WITH_CURSORS, decode_record, encode_record,
};
use super::updates::EncodedUpdate;
use super::{RecordError, UpdateRecord};
use crate::feeds::FeedCursor;

/// Encodes a batch of a standalone server's feed journal.
pub fn journal_to_bytes(batch: &impl Serialize) -> Vec<u8> {
    encode_record(KIND_JOURNAL, batch, 0)
}

/// Decodes a record written by [`journal_to_bytes`].
///
/// # Errors
/// See [`RecordError`].
pub fn journal_from_bytes<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, RecordError> {
    decode_record(KIND_JOURNAL, bytes)
}

/// Encodes an update as an entry of a feed's log. O(edits).
pub fn feed_update_to_bytes(delta: &Update, source: Option<&UpdateSource>) -> Vec<u8> {
    let update = UpdateRecord {
        delta: Arc::new(delta.clone()),
        translated: None,
        report: None,
        source: source.cloned(),
        version: SystemVersion(0),
    };
    encode_record(KIND_FEED_UPDATE, &EncodedUpdate::encode(&update), 12 * delta.len())
}

/// Decodes a record written by [`feed_update_to_bytes`]. O(edits).
///
/// # Errors
/// See [`RecordError`].
pub fn feed_update_from_bytes(bytes: &[u8]) -> Result<(Update, Option<UpdateSource>), RecordError> {
    let update = decode_record::<EncodedUpdate<'_>>(KIND_FEED_UPDATE, bytes)?.decode();
    Ok((Arc::unwrap_or_clone(update.delta), update.source))
}

/// Wraps a record of updates together with the session's feed cursors as of the last of those
/// updates, so that both are persisted atomically. O(bytes).
pub fn with_cursors(updates: &[u8], cursors: &[FeedCursor]) -> Vec<u8> {
    encode_record(KIND_WITH_CURSORS, &(Bytes::new(updates), cursors), updates.len() + 128)
}

/// Splits a record written by [`with_cursors`] into updates and cursors. Any other record is
/// returned unchanged, without cursors. O(bytes).
///
/// # Errors
/// See [`RecordError`].
pub fn split_cursors(record: &[u8]) -> Result<(&[u8], Option<Vec<FeedCursor>>), RecordError> {
    if record.get(KIND_OFFSET) != Some(&KIND_WITH_CURSORS) {
        return Ok((record, None));
    }
    decode_record(KIND_WITH_CURSORS, record).map(|(updates, cursors)| (updates, Some(cursors)))
}

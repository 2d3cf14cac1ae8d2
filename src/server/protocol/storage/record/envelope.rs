//! The header that precedes the payload of every record.
//!
//! | bytes | content |
//! |---|---|
//! | 0 | the format version |
//! | 1 | the kind of record |
//! | 2 to 17 | the BLAKE3 digest of all other bytes of the record |

use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::{FORMAT_VERSION, RecordError};

pub(super) const KIND_SESSION: u8 = b's';
pub(super) const KIND_UPDATES: u8 = b'u';
pub(super) const KIND_CLOSE: u8 = b'c';
pub(super) const KIND_ROSTER: u8 = b'a';
pub(super) const KIND_FEED_UPDATE: u8 = b'f';
pub(super) const KIND_WITH_CURSORS: u8 = b'p';
pub(super) const KIND_JOURNAL: u8 = b'j';

pub(super) const VERSION_OFFSET: usize = 0;
pub(super) const KIND_OFFSET: usize = 1;
const DIGEST_OFFSET: usize = 2;
const DIGEST_BYTES: usize = 16;
const HEADER_BYTES: usize = DIGEST_OFFSET + DIGEST_BYTES;
pub(super) const DIGEST: Range<usize> = DIGEST_OFFSET..HEADER_BYTES;

/// Encodes a record as its format version, kind, digest and payload. `size_hint` is the expected
/// length of the payload, in bytes.
pub(super) fn encode_record(kind: u8, payload: &impl Serialize, size_hint: usize) -> Vec<u8> {
    let mut record = Vec::with_capacity(HEADER_BYTES + size_hint);
    record.extend([FORMAT_VERSION, kind]);
    record.extend([0; DIGEST_BYTES]);
    let mut record = postcard::to_extend(payload, record).expect("writing to a Vec cannot fail");
    let digest = record_digest(&record);
    record[DIGEST].copy_from_slice(&digest);
    record
}

/// Checks the format, digest and kind of a record, and decodes its payload.
pub(super) fn decode_record<'a, T: Deserialize<'a>>(
    kind: u8,
    record: &'a [u8],
) -> Result<T, RecordError> {
    let decoded = postcard::take_from_bytes(checked_payload(kind, record)?);
    match decoded.map_err(|error| RecordError::Malformed(error.to_string()))? {
        (value, []) => Ok(value),
        (_, rest) => Err(RecordError::Malformed(format!("trailing bytes: {}", rest.len()))),
    }
}

/// Returns the payload of a record of the current format, without checking its digest or kind.
pub(super) fn unchecked_payload(record: &[u8]) -> Option<&[u8]> {
    let payload = record.get(HEADER_BYTES..)?;
    (record[VERSION_OFFSET] == FORMAT_VERSION).then_some(payload)
}

fn checked_payload(kind: u8, record: &[u8]) -> Result<&[u8], RecordError> {
    if record.is_empty() {
        return Err(RecordError::Missing);
    }
    if record.len() < HEADER_BYTES {
        return Err(RecordError::TooShort { bytes: record.len() });
    }
    if record[DIGEST] != record_digest(record) {
        return Err(RecordError::DigestMismatch);
    }
    if record[VERSION_OFFSET] != FORMAT_VERSION {
        return Err(RecordError::UnsupportedFormat { found: record[VERSION_OFFSET] });
    }
    if record[KIND_OFFSET] != kind {
        return Err(RecordError::WrongKindOrSession);
    }
    Ok(&record[HEADER_BYTES..])
}

/// Returns the digest of a record, computed over all bytes except the digest field.
pub(super) fn record_digest(record: &[u8]) -> [u8; DIGEST_BYTES] {
    let mut hasher = blake3::Hasher::new();
    hasher.update(&record[..DIGEST_OFFSET]).update(&record[HEADER_BYTES..]);
    let mut digest = [0; DIGEST_BYTES];
    hasher.finalize_xof().fill(&mut digest);
    digest
}

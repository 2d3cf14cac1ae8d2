//! Records in a format of a later version.

use weir_protocol::storage::record::{RECORD_FORMAT, roster_to_bytes};

/// Recomputes the checksum of an edited record.
fn seal(record: &mut [u8]) {
    let digest = blake3::hash(&[&record[..2], &record[18..]].concat());
    record[2..18].copy_from_slice(&digest.as_bytes()[..16]);
}

/// Returns a record as the next version of the format would write it.
pub(crate) fn future_record() -> Vec<u8> {
    let mut record = roster_to_bytes(&Default::default(), &Default::default());
    record[0] += 1;
    seal(&mut record);
    record
}

#[track_caller]
pub(crate) fn assert_names_both_formats(error: &str) {
    let versions = format!("expected {RECORD_FORMAT}, found {}", RECORD_FORMAT + 1);
    assert!(error.contains(&versions), "{error}");
}

//! The record that holds a tenant's registered agents.

use weir_policy::roster::Roster;

use super::RecordError;
use super::envelope::{KIND_ROSTER, decode_record, encode_record};

/// Encodes a tenant's roster of agents, for stores that hold it as a single record. O(agents).
pub fn roster_to_bytes(roster: &Roster) -> Vec<u8> {
    let size_hint = 64 * roster.0.len();
    encode_record(KIND_ROSTER, roster, size_hint)
}

/// Decodes a record written by [`roster_to_bytes`]. O(agents).
///
/// # Errors
/// See [`RecordError`].
pub fn roster_from_bytes(bytes: &[u8]) -> Result<Roster, RecordError> {
    decode_record(KIND_ROSTER, bytes)
}

//! The record that marks a session as closed cleanly.

use weir_policy::ids::{FrameSequence, SessionId};

use super::RecordError;
use super::envelope::{KIND_CLOSE, decode_record, encode_record};

/// Encodes a marker that the session was closed cleanly after frame `last`, so that no frames of
/// its stream were lost.
pub fn close_marker_to_bytes(session: SessionId, last: FrameSequence) -> Vec<u8> {
    let size_hint = 32;
    encode_record(KIND_CLOSE, &(session.bits(), last.0), size_hint)
}

/// Decodes a close marker and returns the sequence number of the session's last frame.
///
/// # Errors
/// Fails for any other kind of record; see [`RecordError`].
pub fn close_marker_from_bytes(
    session: SessionId,
    bytes: &[u8],
) -> Result<FrameSequence, RecordError> {
    let (bits, last): (u128, u64) = decode_record(KIND_CLOSE, bytes)?;
    if bits == session.bits() {
        Ok(FrameSequence(last))
    } else {
        Err(RecordError::WrongKindOrSession)
    }
}

//! The record that marks a session as closed cleanly.

use serde::{Deserialize, Serialize};
use weir_policy::ids::{FrameSequence, SessionId};

use super::envelope::{Header, KIND_CLOSE, decode_record, encode_record, is_format_16};
use super::{RecordError, format_16};

#[derive(Serialize, Deserialize)]
struct StoredCloseMarker {
    last_frame: u64,
}

/// Encodes a marker that the session was closed cleanly after frame `last`, so that no frames of
/// its stream were lost.
pub fn close_marker_to_bytes(session: SessionId, last: FrameSequence) -> Vec<u8> {
    let marker = StoredCloseMarker { last_frame: last.0 };
    let size_hint = 64;
    encode_record(KIND_CLOSE, &Header::of_session(session), &marker, size_hint)
}

/// Decodes a close marker and returns the sequence number of the session's last frame.
///
/// # Errors
/// Fails for any other kind of record; see [`RecordError`].
pub fn close_marker_from_bytes(
    session: SessionId,
    bytes: &[u8],
) -> Result<FrameSequence, RecordError> {
    if is_format_16(bytes) {
        return format_16::decode_close_marker(session, bytes);
    }
    let (_, StoredCloseMarker { last_frame }) = decode_record(KIND_CLOSE, Some(session), bytes)?;
    Ok(FrameSequence(last_frame))
}

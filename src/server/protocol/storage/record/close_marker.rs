//! The record that marks a session as closed cleanly.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use weir_policy::ids::{FrameSequence, SessionId};

use super::envelope::{Header, KIND_CLOSE, decode_record, encode_record, has_earlier_format};
use super::values::Nanoseconds;
use super::{RecordError, earlier};

/// The last record of a session that was closed cleanly.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CloseMarker {
    /// The last frame of its stream, by which subscribers know that they have missed none.
    pub last_frame: FrameSequence,
    /// The part of its idle timeout that had passed at a shutdown.
    pub unused_time: Option<Duration>,
}

impl CloseMarker {
    /// Returns the marker of a session whose idle timeout starts again when it is restored.
    pub fn after(last_frame: FrameSequence) -> Self {
        Self { last_frame, unused_time: None }
    }
}

#[derive(Serialize, Deserialize)]
struct StoredCloseMarker {
    last_frame: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    unused_time: Option<Nanoseconds>,
}

/// Encodes a close marker.
pub fn close_marker_to_bytes(session: SessionId, marker: CloseMarker) -> Vec<u8> {
    let marker = StoredCloseMarker {
        last_frame: marker.last_frame.0,
        unused_time: marker.unused_time.map(Into::into),
    };
    let size_hint = 64;
    encode_record(KIND_CLOSE, &Header::of_session(session), &marker, size_hint)
}

/// Decodes a close marker.
///
/// # Errors
/// Fails for any other kind of record; see [`RecordError`].
pub fn close_marker_from_bytes(
    session: SessionId,
    bytes: &[u8],
) -> Result<CloseMarker, RecordError> {
    if has_earlier_format(bytes) {
        return earlier::decode_close_marker(session, bytes).map(CloseMarker::after);
    }
    let (_, StoredCloseMarker { last_frame, unused_time }) =
        decode_record(KIND_CLOSE, Some(session), bytes)?;
    Ok(CloseMarker {
        last_frame: FrameSequence(last_frame),
        unused_time: unused_time.map(Into::into),
    })
}

//! Framing of JSON frames as server-sent events (WHATWG HTML §9.2).

use schemars::JsonSchema;
use weir_policy::ids::{FrameSequence, SessionId};

use crate::json::schema::reference;
use crate::stream::frame::Frame;

/// The first bytes of an event stream, which set the browser's reconnection delay.
pub const STREAM_START: &[u8] = b"retry: 2000\n\n";

/// A server-sent event. To resume a stream, send the last `id` as `Last-Event-ID`.
#[derive(JsonSchema)]
#[schemars(extend("required" = []))]
pub struct FrameEvent {
    /// The `type` of the frame.
    pub event: String,
    pub id: String,
    #[schemars(with = "String", extend("contentMediaType" = "application/json"))]
    #[schemars(extend("contentSchema" = reference("Frame")))]
    pub data: Frame,
    /// Reconnection delay for browsers, in milliseconds. Sent only in the first event, which has no
    /// other fields.
    pub retry: u32,
}

/// Returns the sequence number in a `Last-Event-ID`, or `None` if the ID is malformed or belongs to
/// another session.
pub fn parse_last_event_id(last_event_id: &str, session: SessionId) -> Option<FrameSequence> {
    let (id, sequence) = last_event_id.split_once(':')?;
    (id.parse() == Ok(session)).then(|| sequence.parse().ok().map(FrameSequence))?
}

/// Appends the part of an event that precedes the frame's JSON. The event ID includes the session
/// ID, so that it cannot be used to resume a different session.
pub(crate) fn write_event_head(out: &mut Vec<u8>, frame: &Frame) {
    out.extend_from_slice(b"event: ");
    out.extend_from_slice(frame.body.type_name().as_bytes());
    out.extend_from_slice(b"\nid: ");
    let mut id = [0; 36];
    out.extend_from_slice(frame.session_id.hyphenated(&mut id));
    out.push(b':');
    out.extend_from_slice(itoa::Buffer::new().format(frame.sequence.0).as_bytes());
    out.extend_from_slice(b"\ndata: ");
}

/// The blank line that ends an event, after the newline of its data line.
pub(crate) const EVENT_END: &[u8] = b"\n";

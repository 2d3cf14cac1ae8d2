//! The wire formats of a frame stream.

/// How a session's JSON frames are delimited on the wire: as NDJSON lines, server-sent events or
/// WebSocket messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StreamFormat {
    Ndjson,
    Sse,
    /// One frame per WebSocket message, without delimiters.
    Messages,
}

impl StreamFormat {
    pub const COUNT: usize = 3;
}

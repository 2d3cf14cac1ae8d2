//! The wire formats of a frame stream.

/// How the frames of a stream are delimited.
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

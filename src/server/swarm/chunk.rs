//! Message framing for links between nodes. A long message is split into chunks so that short
//! messages can be interleaved with it.
//!
//! Each chunk has a four-byte header: its [`ChunkKind`], then its length as a 24-bit big-endian
//! integer. At most one long message is in flight at a time.

use bytes::{Buf, BytesMut};

/// Maximum payload of one chunk, the unit of framing on a connection between nodes. A larger
/// message is called long and is split into several chunks.
pub const MAX_CHUNK_BYTES: usize = 64 << 10;
/// Maximum size of one message between cluster nodes, enough for a solution with 100 million
/// unknowns.
pub const MAX_MESSAGE_BYTES: usize = 1 << 30;
const HEADER_BYTES: usize = 4;

/// The header byte that says what a chunk on a connection between nodes contains: a whole message,
/// a part or the last part of a split message, or a ping.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChunkKind {
    /// A chunk that holds an entire message between nodes, one small enough not to be split.
    Whole = 0,
    /// A chunk that holds a piece, other than the last, of a message between nodes that is too
    /// large for one chunk.
    Part = 1,
    LastPart = 2,
    /// A keepalive with no payload.
    Ping = 3,
}

/// A framing, decoding or protocol error in the data received from a peer.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MessageError {
    #[error("size of {bytes} bytes exceeds the limit of {max_bytes} bytes")]
    TooLong { bytes: usize, max_bytes: usize },
    #[error("unknown chunk kind {0}")]
    UnknownKind(u8),
    #[error("decoding failed: {0}")]
    Decode(String),
    #[error("unexpected in the current protocol state")]
    Unexpected,
}

/// Appends one chunk to `out`. Panics if the payload exceeds [`MAX_CHUNK_BYTES`].
pub fn write_chunk(out: &mut Vec<u8>, kind: ChunkKind, bytes: &[u8]) {
    assert!(bytes.len() <= MAX_CHUNK_BYTES);
    out.extend(((kind as u32) << 24 | bytes.len() as u32).to_be_bytes());
    out.extend_from_slice(bytes);
}

/// Reassembles messages from chunks. It allocates only for bytes received, never for the length
/// that a header claims.
#[derive(Debug)]
pub struct ChunkReader {
    partial: BytesMut,
    max_message_bytes: usize,
}

impl ChunkReader {
    pub fn new(max_message_bytes: usize) -> Self {
        Self { partial: BytesMut::new(), max_message_bytes }
    }

    /// Consumes chunks from `buffer` and returns the next complete message, or `None` if more input
    /// is needed.
    ///
    /// # Errors
    /// Fails if a chunk or message is too long, or if a chunk kind is unknown. The stream is
    /// unusable afterward.
    pub fn next_message(
        &mut self,
        buffer: &mut BytesMut,
    ) -> Result<Option<BytesMut>, MessageError> {
        while let Some(&[kind, high, middle, low]) = buffer.first_chunk() {
            let kinds = [ChunkKind::Whole, ChunkKind::Part, ChunkKind::LastPart, ChunkKind::Ping];
            let kind = *kinds.get(usize::from(kind)).ok_or(MessageError::UnknownKind(kind))?;
            let bytes = u32::from_be_bytes([0, high, middle, low]) as usize;
            check_length(bytes, MAX_CHUNK_BYTES)?;
            if buffer.len() < HEADER_BYTES + bytes {
                break;
            }
            buffer.advance(HEADER_BYTES);
            let chunk = buffer.split_to(bytes);
            match kind {
                ChunkKind::Ping => {}
                ChunkKind::Whole => return Ok(Some(chunk)),
                ChunkKind::Part => self.append(&chunk)?,
                ChunkKind::LastPart => {
                    self.append(&chunk)?;
                    return Ok(Some(std::mem::take(&mut self.partial)));
                }
            }
        }
        Ok(None)
    }

    fn append(&mut self, chunk: &[u8]) -> Result<(), MessageError> {
        check_length(self.partial.len() + chunk.len(), self.max_message_bytes)?;
        self.partial.extend_from_slice(chunk);
        Ok(())
    }
}

fn check_length(bytes: usize, max_bytes: usize) -> Result<(), MessageError> {
    if bytes <= max_bytes { Ok(()) } else { Err(MessageError::TooLong { bytes, max_bytes }) }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Encodes `chunks`, feeds them to a reader `read_size` bytes at a time, and returns the
    /// decoded messages.
    fn read(chunks: &[(ChunkKind, &str)], read_size: usize) -> Result<Vec<BytesMut>, MessageError> {
        let mut bytes = vec![];
        for (kind, text) in chunks {
            write_chunk(&mut bytes, *kind, text.as_bytes());
        }
        let mut reader = ChunkReader::new(6);
        let mut buffer = BytesMut::new();
        let mut read = vec![];
        for input in bytes.chunks(read_size) {
            buffer.extend_from_slice(input);
            while let Some(message) = reader.next_message(&mut buffer)? {
                read.push(message);
            }
        }
        Ok(read)
    }

    #[test]
    fn short_message_overtakes_long_one_at_any_read_size() {
        let chunks = [
            (ChunkKind::Part, "lon"),
            (ChunkKind::Whole, "short"),
            (ChunkKind::Ping, ""),
            (ChunkKind::LastPart, "ger"),
        ];
        for read_size in 1..30 {
            assert_eq!(read(&chunks, read_size).unwrap(), ["short", "longer"]);
        }
    }

    #[test]
    fn oversized_message_is_rejected_early() {
        let result = read(&[(ChunkKind::Part, "long"), (ChunkKind::Part, "est")], 1);
        assert_eq!(result, Err(MessageError::TooLong { bytes: 7, max_bytes: 6 }));
    }
}

//! Messages in a stream of bytes. A long message goes in pieces, so that short ones can pass between them.
//!
//! Each piece has a head of four bytes: its [`ChunkKind`], then its length, most significant byte first. At most one long
//! message is under way at a time.

use bytes::{Buf, BytesMut};

/// A message of more bytes is a long one.
pub const MAX_CHUNK_BYTES: usize = 64 << 10;
/// Enough for a solution of a hundred million unknowns.
pub const MAX_MESSAGE_BYTES: usize = 1 << 30;
const HEADER_BYTES: usize = 4;

/// What a piece is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChunkKind {
    /// A short message.
    Whole = 0,
    /// A part of a long message, but not its last.
    Part = 1,
    LastPart = 2,
    /// A sign of life, which says nothing else.
    Ping = 3,
}

/// Why the bytes from a peer are no message.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MessageError {
    #[error("{bytes} bytes are more than the {max_bytes} that are allowed")]
    TooLong { bytes: usize, max_bytes: usize },
    #[error("there is no piece of kind {0}")]
    UnknownKind(u8),
    #[error("it cannot be read: {0}")]
    Decode(String),
    #[error("it is not expected now")]
    Unexpected,
}

/// Appends one piece of at most [`MAX_CHUNK_BYTES`].
pub fn write_chunk(out: &mut Vec<u8>, kind: ChunkKind, bytes: &[u8]) {
    assert!(bytes.len() <= MAX_CHUNK_BYTES);
    out.extend(((kind as u32) << 24 | bytes.len() as u32).to_be_bytes());
    out.extend_from_slice(bytes);
}

/// Joins pieces. It holds only what has arrived, whatever a head claims.
#[derive(Debug)]
pub struct ChunkReader {
    partial: BytesMut,
    max_message_bytes: usize,
}

impl ChunkReader {
    pub fn new(max_message_bytes: usize) -> Self {
        Self { partial: BytesMut::new(), max_message_bytes }
    }

    /// Takes pieces off `arrived` until a message is whole; none if more has to arrive first.
    ///
    /// # Errors
    /// A piece or a message is too long, or of no known kind. Nothing can be read after that.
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

    /// The messages in these pieces, which arrive `read_size` bytes at a time.
    fn read(chunks: &[(ChunkKind, &str)], read_size: usize) -> Result<Vec<BytesMut>, MessageError> {
        let mut bytes = vec![];
        chunks.iter().for_each(|(kind, text)| write_chunk(&mut bytes, *kind, text.as_bytes()));
        let (mut reader, mut buffer, mut read) = (ChunkReader::new(6), BytesMut::new(), vec![]);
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

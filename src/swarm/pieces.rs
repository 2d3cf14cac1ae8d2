//! Messages in a stream of bytes. A long message goes in pieces, so that short ones can pass between them.
//!
//! Each piece has a head of four bytes: its [`Kind`], then its length, most significant byte first. At most one long
//! message is under way at a time.

use bytes::{Buf, BytesMut};

/// A message of more bytes is a long one.
pub const PIECE_BYTES_MAX: usize = 64 << 10;
/// Enough for a solution of a hundred million unknowns.
pub const MESSAGE_BYTES_MAX: usize = 1 << 30;
const HEAD_BYTES: usize = 4;

/// What a piece is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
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
pub enum BrokenMessage {
    #[error("{bytes} bytes are more than the {bytes_max} that are allowed")]
    TooLong { bytes: usize, bytes_max: usize },
    #[error("there is no piece of kind {0}")]
    UnknownKind(u8),
    #[error("it cannot be read: {0}")]
    Unreadable(String),
    #[error("it is not expected now")]
    OutOfTurn,
}

/// Appends one piece of at most [`PIECE_BYTES_MAX`].
pub fn write_piece(out: &mut Vec<u8>, kind: Kind, bytes: &[u8]) {
    assert!(bytes.len() <= PIECE_BYTES_MAX);
    out.extend(((kind as u32) << 24 | bytes.len() as u32).to_be_bytes());
    out.extend_from_slice(bytes);
}

/// Joins pieces. It holds only what has arrived, whatever a head claims.
#[derive(Debug)]
pub struct PieceReader {
    long: BytesMut,
    message_bytes_max: usize,
}

impl PieceReader {
    pub fn new(message_bytes_max: usize) -> Self {
        Self { long: BytesMut::new(), message_bytes_max }
    }

    /// Takes pieces off `arrived` until a message is whole; none if more has to arrive first.
    ///
    /// # Errors
    /// A piece or a message is too long, or of no known kind. Nothing can be read after that.
    pub fn next(&mut self, arrived: &mut BytesMut) -> Result<Option<BytesMut>, BrokenMessage> {
        while let Some(&[kind, high, middle, low]) = arrived.first_chunk() {
            let kinds = [Kind::Whole, Kind::Part, Kind::LastPart, Kind::Ping];
            let kind = *kinds.get(usize::from(kind)).ok_or(BrokenMessage::UnknownKind(kind))?;
            let bytes = u32::from_be_bytes([0, high, middle, low]) as usize;
            at_most(bytes, PIECE_BYTES_MAX)?;
            if arrived.len() < HEAD_BYTES + bytes {
                break;
            }
            arrived.advance(HEAD_BYTES);
            let piece = arrived.split_to(bytes);
            match kind {
                Kind::Ping => {}
                Kind::Whole => return Ok(Some(piece)),
                Kind::Part => self.append(&piece)?,
                Kind::LastPart => {
                    self.append(&piece)?;
                    return Ok(Some(std::mem::take(&mut self.long)));
                }
            }
        }
        Ok(None)
    }

    fn append(&mut self, piece: &[u8]) -> Result<(), BrokenMessage> {
        at_most(self.long.len() + piece.len(), self.message_bytes_max)?;
        self.long.extend_from_slice(piece);
        Ok(())
    }
}

fn at_most(bytes: usize, bytes_max: usize) -> Result<(), BrokenMessage> {
    if bytes <= bytes_max { Ok(()) } else { Err(BrokenMessage::TooLong { bytes, bytes_max }) }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The messages in these pieces, which arrive `at_a_time` bytes at a time.
    fn read(pieces: &[(Kind, &str)], at_a_time: usize) -> Result<Vec<BytesMut>, BrokenMessage> {
        let mut bytes = vec![];
        pieces.iter().for_each(|(kind, text)| write_piece(&mut bytes, *kind, text.as_bytes()));
        let (mut reader, mut arrived, mut read) = (PieceReader::new(6), BytesMut::new(), vec![]);
        for more in bytes.chunks(at_a_time) {
            arrived.extend_from_slice(more);
            while let Some(message) = reader.next(&mut arrived)? {
                read.push(message);
            }
        }
        Ok(read)
    }

    #[test]
    fn a_short_message_passes_a_long_one_however_the_bytes_arrive() {
        let pieces = [
            (Kind::Part, "lon"),
            (Kind::Whole, "short"),
            (Kind::Ping, ""),
            (Kind::LastPart, "ger"),
        ];
        for at_a_time in 1..30 {
            assert_eq!(read(&pieces, at_a_time).unwrap(), ["short", "longer"]);
        }
    }

    #[test]
    fn a_message_is_refused_as_soon_as_it_is_too_long() {
        let refused = read(&[(Kind::Part, "long"), (Kind::Part, "est")], 1);
        assert_eq!(refused, Err(BrokenMessage::TooLong { bytes: 7, bytes_max: 6 }));
    }
}

//! Decoding of the bytes on a simulated connection.

use bytes::BytesMut;
use weir_swarm::chunk::{ChunkReader, MAX_MESSAGE_BYTES};
use weir_swarm::message::Message;

/// Length of the handshake (formats and lease duration) that precedes the first chunk.
const HANDSHAKE_BYTES: usize = 8;

/// Reassembles node-to-node messages from the bytes that flow in one direction of a connection,
/// skipping the initial handshake.
pub(crate) struct Decoder {
    handshake_bytes_left: usize,
    buffer: BytesMut,
    chunks: ChunkReader,
}

impl Decoder {
    pub(crate) fn new() -> Self {
        let chunks = ChunkReader::new(MAX_MESSAGE_BYTES);
        Self { handshake_bytes_left: HANDSHAKE_BYTES, buffer: BytesMut::new(), chunks }
    }

    /// Buffers a connection's `bytes` for decoding into messages, except for any prefix that still
    /// belongs to the initial handshake, which it returns.
    pub(crate) fn feed<'b>(&mut self, bytes: &'b [u8]) -> &'b [u8] {
        let (handshake, rest) = bytes.split_at(self.handshake_bytes_left.min(bytes.len()));
        self.handshake_bytes_left -= handshake.len();
        self.buffer.extend_from_slice(rest);
        handshake
    }

    pub(crate) fn next_message(&mut self) -> Option<Message> {
        let bytes =
            self.chunks.next_message(&mut self.buffer).expect("nodes write well-formed chunks")?;
        Some(Message::from_bytes(&bytes).expect("nodes write well-formed messages"))
    }
}

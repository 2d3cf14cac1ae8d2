//! A connection of a liar: turns bytes into messages for it, and what it says back into bytes.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::BytesMut;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::runtime::links::ByteStream;
use crate::swarm::message::Message;
use crate::swarm::pieces::{Kind, MESSAGE_BYTES_MAX, PIECE_BYTES_MAX, PieceReader, write_piece};

use super::Liar;

/// A version and a lease come before the first piece.
const GREETING_BYTES: usize = 8;

/// What is written leaves with the next flush.
pub struct LyingStream {
    inner: Box<dyn ByteStream>,
    liar: Liar,
    incoming: Decoder,
    outgoing: Decoder,
    unsent: Vec<u8>,
}

/// Reads one direction.
struct Decoder {
    greeting_bytes_left: usize,
    arrived: BytesMut,
    pieces: PieceReader,
}

impl LyingStream {
    pub(super) fn new(inner: Box<dyn ByteStream>, liar: Liar) -> Self {
        Self { inner, liar, incoming: Decoder::new(), outgoing: Decoder::new(), unsent: vec![] }
    }

    fn queue(&mut self, message: &Message) {
        let bytes = message.to_bytes(MESSAGE_BYTES_MAX).expect("worlds are small");
        let mut pieces = bytes.chunks(PIECE_BYTES_MAX);
        while let Some(piece) = pieces.next() {
            let kind = if pieces.len() == 0 { Kind::LastPart } else { Kind::Part };
            write_piece(&mut self.unsent, kind, piece);
        }
    }
}

impl Decoder {
    fn new() -> Self {
        let pieces = PieceReader::new(MESSAGE_BYTES_MAX);
        Self { greeting_bytes_left: GREETING_BYTES, arrived: BytesMut::new(), pieces }
    }

    /// Gives back those of the bytes that belong to the greeting.
    fn feed<'b>(&mut self, bytes: &'b [u8]) -> &'b [u8] {
        let (greeting, rest) = bytes.split_at(self.greeting_bytes_left.min(bytes.len()));
        self.greeting_bytes_left -= greeting.len();
        self.arrived.extend_from_slice(rest);
        greeting
    }

    fn next(&mut self) -> Option<Message> {
        let bytes = self.pieces.next(&mut self.arrived).expect("a node has written it")?;
        Some(Message::from_bytes(&bytes).expect("a node has written it"))
    }
}

impl AsyncRead for LyingStream {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let (stream, before) = (self.get_mut(), buffer.filled().len());
        ready!(Pin::new(&mut stream.inner).poll_read(context, buffer))?;
        stream.incoming.feed(&buffer.filled()[before..]);
        while let Some(message) = stream.incoming.next() {
            stream.liar.hear(message);
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for LyingStream {
    fn poll_write(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let stream = self.get_mut();
        stream.unsent.extend(stream.outgoing.feed(bytes));
        while let Some(message) = stream.outgoing.next() {
            stream.liar.say(message).iter().for_each(|message| stream.queue(message));
        }
        if stream.unsent.is_empty() {
            // The decoder drops signs of life. A silent liar, too, keeps its connection.
            write_piece(&mut stream.unsent, Kind::Ping, &[]);
        }
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Self { inner, unsent, .. } = self.get_mut();
        while !unsent.is_empty() {
            let sent = ready!(Pin::new(&mut *inner).poll_write(context, unsent))?;
            unsent.drain(..sent);
        }
        Pin::new(inner).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.as_mut().poll_flush(context))?;
        Pin::new(&mut self.inner).poll_shutdown(context)
    }
}

//! The byte stream of a Byzantine node: decodes messages for the interceptor and encodes the
//! rewritten ones.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use weir_runtime::links::ByteStream;
use weir_swarm::chunk::{ChunkKind, MAX_CHUNK_BYTES, MAX_MESSAGE_BYTES, write_chunk};
use weir_swarm::message::Message;

use super::Interceptor;
use crate::cluster::network::Decoder;

/// A simulated Byzantine node's connection to another node, which decodes the messages so that an
/// interceptor can observe incoming ones and falsify outgoing ones. Writes are buffered until the
/// next flush.
pub(crate) struct ByzantineStream {
    inner: Box<dyn ByteStream>,
    interceptor: Interceptor,
    incoming: Decoder,
    outgoing: Decoder,
    unsent: Vec<u8>,
}

impl ByzantineStream {
    pub(super) fn new(inner: Box<dyn ByteStream>, interceptor: Interceptor) -> Self {
        Self {
            inner,
            interceptor,
            incoming: Decoder::new(),
            outgoing: Decoder::new(),
            unsent: vec![],
        }
    }

    fn enqueue(&mut self, message: &Message) {
        let bytes = message
            .to_bytes(MAX_MESSAGE_BYTES)
            .expect("simulated messages are below the size limit");
        let mut chunks = bytes.chunks(MAX_CHUNK_BYTES);
        while let Some(chunk) = chunks.next() {
            let kind = if chunks.len() == 0 { ChunkKind::LastPart } else { ChunkKind::Part };
            write_chunk(&mut self.unsent, kind, chunk);
        }
    }
}

impl AsyncRead for ByzantineStream {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let stream = self.get_mut();
        let before = buffer.filled().len();
        ready!(Pin::new(&mut stream.inner).poll_read(context, buffer))?;
        stream.incoming.feed(&buffer.filled()[before..]);
        while let Some(message) = stream.incoming.next_message() {
            stream.interceptor.on_incoming(message);
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for ByzantineStream {
    fn poll_write(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let stream = self.get_mut();
        stream.unsent.extend(stream.outgoing.feed(bytes));
        while let Some(message) = stream.outgoing.next_message() {
            for message in &stream.interceptor.rewrite_outgoing(message) {
                stream.enqueue(message);
            }
        }
        if stream.unsent.is_empty() {
            // The decoder drops pings, so send one to keep the connection alive even while votes
            // are withheld.
            write_chunk(&mut stream.unsent, ChunkKind::Ping, &[]);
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

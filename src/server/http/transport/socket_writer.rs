//! Writes a stream's chunks directly to its socket. The HTTP dispatcher would copy each chunk into
//! the connection's buffer and wake the whole connection task for it.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::io::{self, IoSlice, Write};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use actix_web::web::{Buf, Bytes};
use weir_stream::frame_channel::ClientSocket;

use crate::transport::chunk_source::{ChunkSource, SHARED_CHUNK_DISCOUNT, YIELD_AFTER_BYTES};
use crate::transport::connection::Connection;

/// Maximum total size of chunks that are copied into one buffer, which is cheaper than a vectored
/// write.
const MAX_COALESCED_BYTES: usize = 4 << 10;
/// Number of bytes after which no more ready chunks are added to one write.
const MAX_WRITE_BYTES: usize = SHARED_CHUNK_DISCOUNT * YIELD_AFTER_BYTES;
/// Maximum number of buffers per vectored write.
const MAX_IO_SLICES: usize = 64;

thread_local! {
    /// The buffer for small writes, which all streams of a thread reuse.
    static BUFFER: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

/// How a response body is framed on the connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Framing {
    /// Chunked transfer coding (RFC 9112 §7.1). The dispatcher writes the terminating chunk.
    Chunked,
    /// No framing, as after a WebSocket upgrade.
    Raw,
}

/// A future that writes a [`ChunkSource`] to a socket. It resolves when the source has ended and
/// all data is written, or when the client has disconnected.
///
/// # Errors
/// Fails if the source fails.
pub(crate) struct SocketWriter<P> {
    source: P,
    connection: Connection,
    /// Records write progress, so that a slow client is not mistaken for a stalled one.
    client: ClientSocket,
    framing: Framing,
    /// Data that the socket has not accepted yet.
    unsent: VecDeque<Bytes>,
    has_ended: bool,
}

impl<P: ChunkSource> SocketWriter<P> {
    /// Creates a future that writes a response body from `source` directly to the connection's
    /// socket. Actix's dispatcher must have flushed all earlier output.
    pub(crate) fn new(
        source: P,
        connection: Connection,
        client: ClientSocket,
        framing: Framing,
    ) -> Self {
        Self { source, connection, client, framing, unsent: VecDeque::new(), has_ended: false }
    }

    /// Collects the chunks that are ready, up to about `MAX_WRITE_BYTES`. The returned flag is true
    /// if the source returned `Pending` and will wake this task.
    fn collect_chunks(&mut self, context: &mut Context<'_>) -> io::Result<(Vec<Bytes>, bool)> {
        let mut chunks = vec![];
        let mut bytes = 0;
        while bytes < MAX_WRITE_BYTES {
            match self.source.poll_chunk(context) {
                Poll::Ready(Some(chunk)) => chunks.push(chunk?),
                Poll::Ready(None) => {
                    self.has_ended = true;
                    break;
                }
                Poll::Pending => return Ok((chunks, true)),
            }
            bytes += chunks.last().map_or(0, Bytes::len);
        }
        Ok((chunks, false))
    }

    /// Writes `chunks` together, as one HTTP chunk if the framing is chunked, and queues whatever
    /// is not written immediately.
    fn write(&mut self, chunks: Vec<Bytes>, buffer: &mut Vec<u8>) -> io::Result<()> {
        let bytes: usize = chunks.iter().map(Bytes::len).sum();
        // An empty chunk would terminate the body.
        if bytes == 0 {
            return Ok(());
        }

        buffer.clear();
        if let Framing::Chunked = self.framing {
            write!(buffer, "{bytes:x}\r\n")?;
        }
        let end = match self.framing {
            Framing::Chunked => &b"\r\n"[..],
            Framing::Raw => b"",
        };

        if bytes > MAX_COALESCED_BYTES {
            self.unsent.push_back(Bytes::copy_from_slice(buffer));
            self.unsent.extend(chunks);
            self.unsent.push_back(Bytes::from_static(end));
            return Ok(());
        }

        for chunk in &chunks {
            buffer.extend_from_slice(chunk);
        }
        buffer.extend_from_slice(end);

        let written = match self.connection.socket().try_write(buffer) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => 0,
            written => written?,
        };
        if written < buffer.len() {
            self.unsent.push_back(Bytes::copy_from_slice(&buffer[written..]));
        }
        Ok(())
    }

    fn poll_unsent(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let socket = self.connection.socket();
        while !self.unsent.is_empty() {
            ready!(socket.poll_write_ready(context))?;
            let buffers = self.unsent.iter().take(MAX_IO_SLICES);
            let slices: Vec<IoSlice<'_>> = buffers.map(|buffer| IoSlice::new(buffer)).collect();
            match socket.try_write_vectored(&slices) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                written => {
                    advance(&mut self.unsent, written?);
                    self.client.record_write();
                }
            }
        }
        Poll::Ready(Ok(()))
    }
}

/// Removes the first `bytes` bytes from `buffers`.
fn advance(buffers: &mut VecDeque<Bytes>, mut bytes: usize) {
    while let Some(first) = buffers.front_mut() {
        if bytes < first.len() {
            first.advance(bytes);
            return;
        }
        bytes -= first.len();
        buffers.pop_front();
    }
}

impl<P: ChunkSource + Unpin> Future for SocketWriter<P> {
    type Output = io::Result<()>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let mut will_wake = false;
        loop {
            if ready!(self.poll_unsent(context)).is_err() {
                break;
            }
            if self.has_ended {
                return Poll::Ready(Ok(()));
            }
            if will_wake {
                // The source has no more data, or is yielding to other tasks.
                return Poll::Pending;
            }
            let (chunks, wakes) = self.collect_chunks(context)?;
            if BUFFER.with_borrow_mut(|buffer| self.write(chunks, buffer)).is_err() {
                break;
            }
            will_wake = wakes;
        }
        // Close the connection, so that a truncated body cannot be mistaken for a complete one.
        self.connection.shut_down();
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use actix_web::rt::net::TcpStream;
    use futures_util::future::join;
    use rustix::net::sockopt::set_socket_send_buffer_size;
    use tokio::io::AsyncReadExt;
    use tokio::net::{TcpListener, TcpSocket};
    use weir_stream::frame_channel::frame_channel;

    use super::*;
    use crate::transport::connection::ConnectionIo;

    /// Yields chunks of the given sizes, each filled with its index, and returns `Pending` between
    /// them.
    struct TestChunks {
        sizes: Vec<usize>,
        next_index: usize,
        is_paused: bool,
    }

    impl ChunkSource for TestChunks {
        fn poll_chunk(&mut self, context: &mut Context<'_>) -> Poll<Option<io::Result<Bytes>>> {
            self.is_paused = !self.is_paused;
            if self.is_paused {
                context.waker().wake_by_ref();
                return Poll::Pending;
            }
            let chunk =
                self.sizes.get(self.next_index).map(|size| vec![self.next_index as u8; *size]);
            self.next_index += 1;
            Poll::Ready(chunk.map(|chunk| Ok(chunk.into())))
        }
    }

    /// Decodes a chunked body that has no terminating chunk.
    fn decode_chunked(mut body: &[u8]) -> Vec<u8> {
        let mut payload = vec![];
        while !body.is_empty() {
            let line = body.windows(2).position(|end| end == b"\r\n").unwrap();
            let size = std::str::from_utf8(&body[..line]).unwrap();
            let size = usize::from_str_radix(size, 16).unwrap();
            assert!(size > 0, "unexpected terminating chunk");
            let (chunk, rest) = body[line + 2..].split_at(size);
            payload.extend_from_slice(chunk);
            body = rest.strip_prefix(b"\r\n").unwrap();
        }
        payload
    }

    /// Returns the client and server ends of a connection with very small socket buffers.
    async fn socket_pair() -> (TcpStream, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = TcpSocket::new_v4().unwrap();
        // Shrinking the buffer after the handshake would make the kernel drop and retransmit
        // segments.
        client.set_recv_buffer_size(4 << 10).unwrap();
        let client = client.connect(listener.local_addr().unwrap());
        let (client, accepted) = join(client, listener.accept()).await;
        let client = client.unwrap();
        let (socket, _) = accepted.unwrap();
        set_socket_send_buffer_size(&socket, 4 << 10).unwrap();
        (client, socket)
    }

    #[actix_rt::test]
    async fn partial_write_counts_as_progress() {
        let (mut client, socket) = socket_pair().await;
        let client_socket = ClientSocket::default();
        let (sender, _receiver) = frame_channel(&client_socket);
        let watch = sender.monitor();
        let source = TestChunks { sizes: vec![1 << 20], next_index: 0, is_paused: false };
        let connection = ConnectionIo::new(socket).connection();
        let writer = SocketWriter::new(source, connection, client_socket, Framing::Raw);
        let reading = async {
            let mut half = vec![0; 1 << 19];
            let mut rest = vec![];
            client.read_exact(&mut half[..1 << 18]).await.unwrap();
            let early = watch.write_count();
            client.read_exact(&mut half[1 << 18..]).await.unwrap();
            let later = watch.write_count();
            client.read_to_end(&mut rest).await.unwrap();
            (early, later)
        };
        let (written, (early, later)) = join(writer, reading).await;
        written.unwrap();
        assert!(0 < early && early < later, "{early}, then {later}");
    }

    #[actix_rt::test]
    async fn chunks_arrive_in_order_under_backpressure() {
        let sizes = vec![1, 0, 3_000, 4_096, 4_097, 200_000, 5, 3_999, 70_000, 1_000, 1_000, 2];
        let chunks = sizes.iter().enumerate();
        let expected: Vec<u8> = chunks.flat_map(|(index, size)| vec![index as u8; *size]).collect();
        for framing in [Framing::Raw, Framing::Chunked] {
            let (mut client, socket) = socket_pair().await;
            let chunks = TestChunks { sizes: sizes.clone(), next_index: 0, is_paused: false };
            let writer = SocketWriter::new(
                chunks,
                ConnectionIo::new(socket).connection(),
                ClientSocket::default(),
                framing,
            );
            let mut received = vec![];
            let (written, read) = join(writer, client.read_to_end(&mut received)).await;
            written.unwrap();
            read.unwrap();
            let payload =
                if framing == Framing::Raw { received } else { decode_chunked(&received) };
            assert!(payload == expected, "{framing:?}: {} bytes", payload.len());
        }
    }
}

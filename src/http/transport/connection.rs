//! The connection under its requests. The HTTP dispatcher reads from it and writes to it; a stream may write
//! to it, too, and whoever gives a client up can end it, which a response body cannot: it is polled only while
//! its socket takes data.

use std::cell::Cell;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use actix_web::body::{BodySize, BoxBody, MessageBody};
use actix_web::rt::net::TcpStream;
use actix_web::web::Bytes;
use rustix::net::{RecvFlags, Shutdown, recv, shutdown};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::oneshot;

/// Requests that may be open over one connection.
const MAX_OPEN_REQUESTS: usize = 1_000;

/// Times 16 kB that are taken off a connection when it is ended: more than its buffers hold.
const MAX_DRAIN_READS: usize = 1_024;

/// A connection, and how many streams go over it: several in HTTP/2.
#[derive(Clone)]
pub struct Connection(Rc<ConnectionInner>);

struct ConnectionInner {
    socket: TcpStream,
    is_encrypted: bool,
    streams: Cell<usize>,
    requests: Cell<usize>,
    /// Told when the dispatcher has nothing left to write.
    flushed: Cell<Option<oneshot::Sender<()>>>,
}

/// The dispatcher's end of a connection.
pub struct ConnectionIo(Rc<ConnectionInner>);

/// A request that has not all of its answer yet.
pub struct RequestGuard(Connection);

/// One stream's share in a connection, for as long as it is served.
pub struct StreamGuard(Connection);

impl Connection {
    /// The socket. Only one may write to it at a time: see [`flushed`](Self::flushed). Nobody but the dispatcher may
    /// where the connection is encrypted.
    pub fn socket(&self) -> &TcpStream {
        &self.0.socket
    }

    pub fn is_encrypted(&self) -> bool {
        self.0.is_encrypted
    }

    /// Resolves when the system has taken all that the dispatcher had to write. It writes nothing more until
    /// the body that it polls has given it something.
    pub fn flushed(&self) -> oneshot::Receiver<()> {
        let (sender, flushed) = oneshot::channel();
        self.0.flushed.set(Some(sender));
        flushed
    }

    /// Counts one more request until it is dropped. A client that has too many open is cut off: HTTP/2 would let it have
    /// any number.
    pub fn track_request(&self) -> RequestGuard {
        self.0.requests.set(self.0.requests.get() + 1);
        if self.0.requests.get() > MAX_OPEN_REQUESTS {
            self.shut_down();
        }
        RequestGuard(self.clone())
    }

    /// Counts one more stream until its share is dropped.
    pub fn track_stream(&self) -> StreamGuard {
        self.0.streams.set(self.0.streams.get() + 1);
        StreamGuard(self.clone())
    }

    /// Ends the connection in both directions; what is still queued is lost.
    pub fn shut_down(&self) {
        // A peer that waits for room goes on, and learns that nobody reads any more.
        let mut unread = [0; 1 << 14];
        let mut read = || recv(&self.0.socket, &mut unread[..], RecvFlags::DONTWAIT);
        let _ = (0..MAX_DRAIN_READS).find(|_| !read().is_ok_and(|(len, _)| len > 0));
        // It fails only when the peer has ended the connection first, which is what we want.
        let _ = shutdown(&self.0.socket, Shutdown::Both);
    }

    /// Ends the connection in both directions, unless other streams are served over it; what is still
    /// queued is lost.
    pub fn shut_down_if_unused(&self) {
        if self.0.streams.get() == 0 {
            self.shut_down();
        }
    }
}

impl StreamGuard {
    /// Takes nothing more from the client, which ends the connection as soon as what is queued is out.
    pub fn stop_reading(&self) {
        // It fails only when the peer has ended the connection first.
        let _ = shutdown(self.0.socket(), Shutdown::Read);
    }
}

/// An answer whose request is open until all of it is out.
pub struct CountedBody {
    pub body: BoxBody,
    pub _request: Option<RequestGuard>,
}

impl MessageBody for CountedBody {
    type Error = <BoxBody as MessageBody>::Error;

    fn size(&self) -> BodySize {
        self.body.size()
    }

    fn poll_next(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Bytes, Self::Error>>> {
        Pin::new(&mut self.body).poll_next(context)
    }
}

impl Drop for RequestGuard {
    fn drop(&mut self) {
        let requests = &self.0.0.requests;
        requests.set(requests.get() - 1);
    }
}

impl Drop for StreamGuard {
    fn drop(&mut self) {
        let streams = &self.0.0.streams;
        streams.set(streams.get() - 1);
    }
}

impl ConnectionIo {
    pub fn new(socket: TcpStream) -> Self {
        Self::with_encryption(socket, false)
    }

    /// One that carries TLS.
    pub fn encrypted(socket: TcpStream) -> Self {
        Self::with_encryption(socket, true)
    }

    fn with_encryption(socket: TcpStream, is_encrypted: bool) -> Self {
        let (streams, requests, flushed) = Default::default();
        Self(Rc::new(ConnectionInner { socket, is_encrypted, streams, requests, flushed }))
    }

    pub fn connection(&self) -> Connection {
        Connection(Rc::clone(&self.0))
    }

    /// Calls `write` as soon as the socket takes something.
    fn poll_write_with(
        &self,
        context: &mut Context<'_>,
        write: impl Fn(&TcpStream) -> io::Result<usize>,
    ) -> Poll<io::Result<usize>> {
        loop {
            ready!(self.0.socket.poll_write_ready(context))?;
            match write(&self.0.socket) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                written => return Poll::Ready(written),
            }
        }
    }
}

impl AsyncRead for ConnectionIo {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        loop {
            ready!(self.0.socket.poll_read_ready(context))?;
            match self.0.socket.try_read_buf(buffer) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                read => return Poll::Ready(read.map(drop)),
            }
        }
    }
}

impl AsyncWrite for ConnectionIo {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_with(context, |socket| socket.try_write(bytes))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_with(context, |socket| socket.try_write_vectored(slices))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        if let Some(flushed) = self.0.flushed.take() {
            // The stream may have ended meanwhile.
            let _ = flushed.send(());
        }
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(shutdown(&self.0.socket, Shutdown::Write).map_err(io::Error::from))
    }
}

#[cfg(test)]
mod tests {
    use std::io::{ErrorKind, Write};
    use std::net::TcpStream as Client;

    use actix_web::rt::net::TcpListener;

    use super::*;

    #[actix_web::test]
    async fn shutdown_fails_a_blocked_peer_write() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = Client::connect(listener.local_addr().unwrap()).unwrap();
        client.set_nonblocking(true).unwrap();
        let io = ConnectionIo::new(listener.accept().await.unwrap().0);
        let mut send = || client.write(&[0; 1 << 16]).map_err(|error| error.kind());
        // Until the buffers of both ends are full.
        let mut failures = 0;
        while failures < 10_000 {
            failures = if send().is_ok() { 0 } else { failures + 1 };
        }
        io.connection().shut_down();
        let is_open = |sent| matches!(sent, Ok(_) | Err(ErrorKind::WouldBlock));
        while is_open(send()) {}
    }
}

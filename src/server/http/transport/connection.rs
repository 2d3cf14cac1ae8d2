//! A TCP connection shared between the HTTP dispatcher and response streams. Sharing lets a watchdog
//! close the connection of a stalled client. A response body cannot do that, because it is polled only
//! while the socket is writable.

use std::cell::{Cell, RefCell};
use std::io;
use std::pin::{Pin, pin};
use std::rc::{Rc, Weak};
use std::task::{Context, Poll, ready};

use actix_web::body::{BodySize, BoxBody, MessageBody};
use actix_web::http::Version;
use actix_web::rt::net::TcpStream;
use actix_web::rt::task::JoinHandle;
use actix_web::web::Bytes;
use futures_util::future::select;
use rustix::net::{RecvFlags, Shutdown, recv, shutdown};
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::sync::oneshot;
use weir_runtime::clock::Clock;

use crate::transport::connection_limits::ConnectionSlot;
use crate::transport::request_timer::{RequestTimer, Timeouts};

/// Maximum number of open requests per connection.
const MAX_OPEN_REQUESTS: usize = 1_000;

/// Maximum number of reads to drain a connection on shutdown. The total exceeds the socket
/// buffers.
const MAX_DRAIN_READS: usize = 1_024;
const DRAIN_READ_BYTES: usize = 16 << 10;

/// A shared handle to a client connection, which counts its open requests and streams.
#[derive(Clone)]
pub struct Connection {
    inner: Rc<ConnectionInner>,
}

struct ConnectionInner {
    socket: TcpStream,
    is_encrypted: Cell<bool>,
    streams: Cell<usize>,
    /// `None` for a link between nodes, which has its own timeouts.
    supervision: RefCell<Option<Supervision>>,
    /// Notified when actix's HTTP dispatcher has flushed its buffered response bytes to the socket,
    /// so that the next chunk of a stream can be written.
    flushed: Cell<Option<oneshot::Sender<()>>>,
}

/// The limits and timeouts of a connection, and the task that enforces them.
struct Supervision {
    slot: ConnectionSlot,
    timer: RequestTimer,
    watchdog: JoinHandle<()>,
}

/// The handle through which actix's HTTP dispatcher reads from and writes to a connection.
pub struct ConnectionIo {
    inner: Rc<ConnectionInner>,
}

/// Counts an HTTP request as open until the guard is dropped.
pub(crate) struct RequestGuard {
    connection: Connection,
}

/// Marks a connection as in use by a streaming request or WebSocket until the guard is dropped, so
/// that it is not shut down as unused.
pub(crate) struct StreamGuard {
    connection: Connection,
}

impl Connection {
    /// Returns the socket. Only the dispatcher may write to it.
    pub fn socket(&self) -> &TcpStream {
        &self.inner.socket
    }

    pub fn is_encrypted(&self) -> bool {
        self.inner.is_encrypted.get()
    }

    /// Marks the connection as carrying TLS.
    pub(crate) fn mark_encrypted(&self) {
        self.inner.is_encrypted.set(true);
    }

    /// Shuts down the connection when `slot` is evicted, or when the next request is overdue.
    pub fn supervise(&self, slot: ConnectionSlot, timeouts: Timeouts, clock: &Clock) {
        let watchdog = watch(Rc::downgrade(&self.inner), slot.evicted(), clock.clone());
        let timer = RequestTimer::new(clock.clone(), timeouts);
        let watchdog = actix_web::rt::spawn(watchdog);
        self.inner.supervision.replace(Some(Supervision { slot, timer, watchdog }));
    }

    /// Exempts the connection from the limits and timeouts of HTTP clients.
    pub(crate) fn end_supervision(&self) {
        self.inner.supervision.take();
    }

    /// Protects the connection from eviction while it has a request in progress.
    pub(crate) fn mark_authenticated(&self) {
        if let Some(supervision) = &mut *self.inner.supervision.borrow_mut() {
            supervision.slot.mark_authenticated();
        }
    }

    /// Returns a receiver that resolves when the dispatcher has flushed its output to the kernel.
    /// The dispatcher then writes nothing until the response body yields a chunk.
    pub(crate) fn flushed(&self) -> oneshot::Receiver<()> {
        let (sender, flushed) = oneshot::channel();
        self.inner.flushed.set(Some(sender));
        flushed
    }

    /// Counts an open request until the guard is dropped. Shuts down the connection if too many are
    /// open, since HTTP/2 sets no limit of its own.
    pub(crate) fn track_request(&self, version: Version) -> RequestGuard {
        if version >= Version::HTTP_2 {
            self.inner.with_timer(RequestTimer::mark_multiplexed);
        }
        let open_requests = self.inner.count_requests(RequestTimer::begin_request);
        if open_requests.is_some_and(|count| count > MAX_OPEN_REQUESTS) {
            self.shut_down();
        }
        RequestGuard { connection: self.clone() }
    }

    /// Marks the connection as in use by a streaming request or WebSocket until the guard is
    /// dropped, so that it is not shut down as unused.
    pub(crate) fn track_stream(&self) -> StreamGuard {
        self.inner.streams.set(self.inner.streams.get() + 1);
        StreamGuard { connection: self.clone() }
    }

    /// Shuts down the connection in both directions. Queued data is lost.
    pub fn shut_down(&self) {
        // Drain the receive buffer, so that a peer blocked in a write resumes and sees the
        // shutdown.
        let mut unread = [0; DRAIN_READ_BYTES];
        for _ in 0..MAX_DRAIN_READS {
            let received = recv(&self.inner.socket, &mut unread[..], RecvFlags::DONTWAIT);
            if !received.is_ok_and(|(len, _)| len > 0) {
                break;
            }
        }

        // Fails only if the peer has already closed the connection.
        let _ = shutdown(&self.inner.socket, Shutdown::Both);
    }

    /// Shuts down the connection in both directions, unless a stream still uses it. Queued data is
    /// lost.
    pub(crate) fn shut_down_if_unused(&self) {
        if self.inner.streams.get() == 0 {
            self.shut_down();
        }
    }
}

impl ConnectionInner {
    /// Begins or ends a request with `change`, and returns the number of open requests.
    fn count_requests(&self, change: fn(&mut RequestTimer)) -> Option<usize> {
        let mut supervision = self.supervision.borrow_mut();
        let Supervision { slot, timer, .. } = supervision.as_mut()?;
        change(timer);
        slot.set_open_requests(timer.open_requests());
        Some(timer.open_requests())
    }

    fn with_timer<T>(&self, action: impl FnOnce(&mut RequestTimer) -> T) -> Option<T> {
        self.supervision.borrow_mut().as_mut().map(|supervision| action(&mut supervision.timer))
    }
}

/// Shuts down `connection` when it is evicted or times out.
async fn watch(connection: Weak<ConnectionInner>, evicted: impl Future<Output = ()>, clock: Clock) {
    let next_check = || connection.upgrade()?.with_timer(|timer| timer.next_check())?;
    let timed_out = async {
        while let Some(delay) = next_check() {
            clock.sleep(delay).await;
        }
    };
    select(pin!(evicted), pin!(timed_out)).await;
    if let Some(inner) = connection.upgrade() {
        let connection = Connection { inner };
        connection.shut_down();
    }
}

impl Drop for Supervision {
    fn drop(&mut self) {
        self.watchdog.abort();
    }
}

impl StreamGuard {
    /// Shuts down the read side, which closes the connection once the queued output is sent.
    pub(crate) fn stop_reading(&self) {
        // Fails only if the peer has already closed the connection.
        let _ = shutdown(self.connection.socket(), Shutdown::Read);
    }
}

/// A response body that counts its request as open until the body is dropped.
pub(crate) struct CountedBody {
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
        self.connection.inner.count_requests(RequestTimer::end_request);
    }
}

impl Drop for StreamGuard {
    fn drop(&mut self) {
        let streams = &self.connection.inner.streams;
        streams.set(streams.get() - 1);
    }
}

impl ConnectionIo {
    pub fn new(socket: TcpStream) -> Self {
        let inner = Rc::new(ConnectionInner {
            socket,
            is_encrypted: Cell::new(false),
            streams: Cell::new(0),
            supervision: RefCell::new(None),
            flushed: Cell::new(None),
        });
        Self { inner }
    }

    pub fn connection(&self) -> Connection {
        Connection { inner: Rc::clone(&self.inner) }
    }

    /// Calls `write` when the socket is writable, and retries on `WouldBlock`.
    fn poll_write_with(
        &self,
        context: &mut Context<'_>,
        write: impl Fn(&TcpStream) -> io::Result<usize>,
    ) -> Poll<io::Result<usize>> {
        loop {
            ready!(self.inner.socket.poll_write_ready(context))?;
            match write(&self.inner.socket) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                written => {
                    self.inner.with_timer(RequestTimer::record_write);
                    return Poll::Ready(written);
                }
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
            ready!(self.inner.socket.poll_read_ready(context))?;
            let mut read = Err(io::ErrorKind::WouldBlock.into());
            // A short read has drained the socket. Clearing the readiness, as `TcpStream::poll_read`
            // does, saves the system call that would find that out.
            let _ = self.inner.socket.try_io(Interest::READABLE, || {
                read = self.inner.socket.try_read_buf(buffer);
                let is_short = matches!(read, Ok(1..)) && buffer.remaining() > 0;
                if is_short { Err(io::ErrorKind::WouldBlock.into()) } else { Ok(()) }
            });
            match read {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                read => {
                    self.inner.with_timer(RequestTimer::record_read);
                    return Poll::Ready(read.map(drop));
                }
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
        if let Some(flushed) = self.inner.flushed.take() {
            // The stream may already have ended.
            let _ = flushed.send(());
        }
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(shutdown(&self.inner.socket, Shutdown::Write).map_err(io::Error::from))
    }
}

#[cfg(test)]
mod tests {
    use std::io::{ErrorKind, Write};
    use std::net::TcpStream as Client;

    use actix_web::rt::net::TcpListener;

    use super::*;

    #[actix_rt::test]
    async fn shutdown_fails_a_blocked_peer_write() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = Client::connect(listener.local_addr().unwrap()).unwrap();
        client.set_nonblocking(true).unwrap();
        let io = ConnectionIo::new(listener.accept().await.unwrap().0);
        let mut send = || client.write(&[0; 1 << 16]).map_err(|error| error.kind());
        // Write until the send and receive buffers are full.
        let mut failures = 0;
        while failures < 10_000 {
            failures = if send().is_ok() { 0 } else { failures + 1 };
        }
        io.connection().shut_down();
        let is_open = |sent| matches!(sent, Ok(_) | Err(ErrorKind::WouldBlock));
        while is_open(send()) {}
    }
}

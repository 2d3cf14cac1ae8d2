//! A response body that can be aborted when its client stalls. actix polls a body only while the
//! socket is writable, so the body shares its state with a watchdog task.
//!
//! Over plain HTTP/1.1, the body writes directly to the socket (`socket_writer`). It goes through
//! actix's dispatcher over HTTP/2, which multiplexes streams on one socket, and over TLS, where all
//! bytes pass through one cipher.
//!
//! Aborting frees the stream's resources immediately, and shuts down the connection unless other
//! streams use it. In that case the stream is reset when the client resumes reading, because actix
//! does not poll the body until then.

use std::cell::RefCell;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use actix_web::HttpRequest;
use actix_web::http::Version;
use actix_web::rt::task::JoinHandle;
use actix_web::web::Bytes;
use futures_util::{FutureExt, Stream};
use tokio::sync::oneshot;
use weir_stream::frame_channel::ClientSocket;

use crate::transport::chunk_source::ChunkSource;
use crate::transport::connection::Connection;
use crate::transport::socket_writer::{Framing, SocketWriter};

/// A shared handle to the [`ChunkSource`] of a streamed response, through which a watchdog task can
/// drop the source and free its memory when a stalled client is disconnected.
#[derive(Debug)]
pub(crate) struct Abortable<P>(Rc<RefCell<Option<P>>>);

/// A response body that frees its resources when its client stalls.
pub(crate) struct AbortableBody<P> {
    source: Abortable<P>,
    mode: WriteMode,
    _watchdog: Option<AbortOnDrop<()>>,
}

/// How the chunks of a streamed response reach the socket: through actix's dispatcher, either on
/// demand or one at a time, or directly from a separate task.
enum WriteMode {
    /// Through actix's dispatcher, which polls for a chunk only when the client has consumed the
    /// previous ones (HTTP/2).
    Dispatcher(ClientSocket),
    /// Through actix's dispatcher, one chunk at a time (HTTP/1.1 over TLS, and HTTP/1.0). Each
    /// chunk is withheld until the kernel has accepted the previous one, because the dispatcher
    /// would otherwise buffer chunks ahead.
    Lockstep(Connection, ClientSocket, Option<oneshot::Receiver<()>>),
    /// Directly to the socket, from a task that has not started yet. Becomes `Direct` when actix's
    /// dispatcher first polls the body.
    DirectPending(Connection, ClientSocket, Framing),
    Direct(AbortOnDrop<io::Result<()>>),
}

/// A task handle that aborts the task when dropped.
pub(crate) struct AbortOnDrop<T>(pub JoinHandle<T>);

impl<T> Drop for AbortOnDrop<T> {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// The error that ends a body whose client has stopped reading for too long.
#[derive(Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "the client stopped reading for too long; make it read continuously, or increase \
     `--stall-timeout`"
)]
pub(crate) struct ClientStalled;

// actix logs body errors in their `Debug` form.
impl std::fmt::Debug for ClientStalled {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        std::fmt::Display::fmt(self, f)
    }
}

impl<P: ChunkSource + 'static> AbortableBody<P> {
    /// Creates a body that streams `source` in response to `request`. When a session aborts
    /// `socket`, the source is dropped and the connection is shut down. If other HTTP/2 streams
    /// share the connection, they continue, and this stream is reset once the client resumes
    /// reading.
    pub(crate) fn new(
        source: P,
        socket: ClientSocket,
        request: &HttpRequest,
        framing: Framing,
    ) -> Self {
        let source = Abortable(Rc::new(RefCell::new(Some(source))));
        let connection = request.conn_data::<Connection>();
        let watchdog = connection.map(|connection| {
            let connection = connection.clone();
            let source = source.clone();
            let socket = socket.clone();
            AbortOnDrop(actix_web::rt::spawn(async move {
                socket.aborted().await;
                drop(source.0.take());
                connection.shut_down_if_unused();
            }))
        });
        let mode = match (request.version(), connection.cloned()) {
            (Version::HTTP_11, Some(connection)) if !connection.is_encrypted() => {
                WriteMode::DirectPending(connection, socket, framing)
            }
            (Version::HTTP_2, _) | (_, None) => WriteMode::Dispatcher(socket),
            (_, Some(connection)) => WriteMode::Lockstep(connection, socket, None),
        };
        Self { source, mode, _watchdog: watchdog }
    }
}

impl<P> Drop for AbortableBody<P> {
    fn drop(&mut self) {
        // Drop the source now, so that the session notices at once. The aborted tasks hold their
        // references a little longer.
        drop(self.source.0.take());
    }
}

impl<P> Clone for Abortable<P> {
    fn clone(&self) -> Self {
        Self(Rc::clone(&self.0))
    }
}

impl<P: ChunkSource> ChunkSource for Abortable<P> {
    fn poll_chunk(&mut self, context: &mut Context<'_>) -> Poll<Option<io::Result<Bytes>>> {
        match &mut *self.0.borrow_mut() {
            Some(source) => source.poll_chunk(context),
            None => Poll::Ready(Some(Err(io::Error::other(ClientStalled)))),
        }
    }
}

impl<P: ChunkSource + 'static> Stream for AbortableBody<P> {
    type Item = io::Result<Bytes>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let Self { source, mode, .. } = &mut *self;
        if let WriteMode::DirectPending(connection, socket, framing) = mode {
            let head_flushed = connection.flushed();
            let connection = connection.clone();
            let writer = SocketWriter::new(source.clone(), connection, socket.clone(), *framing);
            *mode = WriteMode::Direct(AbortOnDrop(actix_web::rt::spawn(async move {
                match head_flushed.await {
                    Ok(()) => writer.await,
                    // The connection has closed, so this task is about to be aborted.
                    Err(_) => Ok(()),
                }
            })));
        }
        match mode {
            WriteMode::Direct(task) => match ready!(task.0.poll_unpin(context)) {
                Ok(Ok(())) => Poll::Ready(None),
                Ok(Err(error)) => Poll::Ready(Some(Err(error))),
                Err(failure) => Poll::Ready(Some(Err(io::Error::other(failure)))),
            },
            WriteMode::Dispatcher(socket) => {
                socket.record_write();
                source.poll_chunk(context)
            }
            WriteMode::Lockstep(connection, socket, pending_flush) => {
                if let Some(flushed) = pending_flush {
                    // Fails only if the connection has closed, in which case this body is about to
                    // be dropped.
                    let _ = ready!(flushed.poll_unpin(context));
                    *pending_flush = None;
                    socket.record_write();
                }
                let chunk = ready!(source.poll_chunk(context));
                *pending_flush = Some(connection.flushed());
                Poll::Ready(chunk)
            }
            WriteMode::DirectPending(..) => {
                unreachable!("`DirectPending` was replaced by `Direct` above")
            }
        }
    }
}

//! A response body that can be aborted when its client stalls. actix polls a body only while the
//! socket is writable, so the body shares its state with a watchdog task.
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

/// A response body that frees its resources when its client stalls.
pub(crate) struct AbortableBody<P> {
    /// Shared with the watchdog, which takes it if the client stalls.
    source: Rc<RefCell<Option<P>>>,
    /// Records write progress, so that a slow client is not mistaken for a stalled one.
    socket: ClientSocket,
    /// Present over HTTP/1, where actix's dispatcher would otherwise buffer chunks ahead. Over HTTP/2,
    /// it polls for a chunk only when the client has consumed the previous ones.
    lockstep: Option<Lockstep>,
    _watchdog: Option<AbortOnDrop<()>>,
}

/// Withholds each chunk until the kernel has accepted the previous one.
struct Lockstep {
    connection: Connection,
    pending_flush: Option<oneshot::Receiver<()>>,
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
    pub(crate) fn new(source: P, socket: ClientSocket, request: &HttpRequest) -> Self {
        let source = Rc::new(RefCell::new(Some(source)));
        let connection = request.conn_data::<Connection>();
        let watchdog = connection.map(|connection| {
            let connection = connection.clone();
            let source = Rc::clone(&source);
            let socket = socket.clone();
            AbortOnDrop(actix_web::rt::spawn(async move {
                socket.aborted().await;
                drop(source.take());
                connection.shut_down_if_unused();
            }))
        });

        let lockstep = connection
            .filter(|_| request.version() != Version::HTTP_2)
            .map(|connection| Lockstep { connection: connection.clone(), pending_flush: None });
        Self { source, socket, lockstep, _watchdog: watchdog }
    }
}

impl<P> Drop for AbortableBody<P> {
    fn drop(&mut self) {
        // Drop the source now, so that the session notices at once. The aborted watchdog holds its
        // reference a little longer.
        drop(self.source.take());
    }
}

impl<P: ChunkSource + 'static> Stream for AbortableBody<P> {
    type Item = io::Result<Bytes>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let Self { source, socket, lockstep, .. } = &mut *self;
        match lockstep {
            Some(lockstep) => ready!(lockstep.poll_flush(context, socket)),
            None => socket.record_write(),
        }

        let chunk = match &mut *source.borrow_mut() {
            Some(source) => ready!(source.poll_chunk(context)),
            None => Some(Err(io::Error::other(ClientStalled))),
        };
        if let Some(lockstep) = lockstep {
            lockstep.pending_flush = Some(lockstep.connection.flushed());
        }
        Poll::Ready(chunk)
    }
}

impl Lockstep {
    /// Waits until the previous chunk is flushed, and records that as progress of `socket`.
    fn poll_flush(&mut self, context: &mut Context<'_>, socket: &ClientSocket) -> Poll<()> {
        if let Some(flushed) = &mut self.pending_flush {
            // Fails only if the connection has closed, in which case the body is about to be dropped.
            let _ = ready!(flushed.poll_unpin(context));
            self.pending_flush = None;
            socket.record_write();
        }
        Poll::Ready(())
    }
}

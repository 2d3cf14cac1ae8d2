//! A response body whose client may stop taking data. Such a body is polled only while its socket takes
//! something, so what it holds is shared with the task that gives a stalled client up.
//!
//! Over HTTP/1.1 it writes to its socket itself (`socket_writer`). The dispatcher does so over HTTP/2, where several
//! streams go over one socket, and under TLS, where all bytes go through one cipher.
//!
//! When a client is given up, what its stream holds is freed at once. If no other stream uses the connection, the
//! connection is shut down, too. Otherwise the stream is reset when the client takes data again, because actix
//! polls a body only then.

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

use crate::http::transport::chunk_source::ChunkSource;
use crate::http::transport::connection::Connection;
use crate::http::transport::socket_writer::{Framing, SocketWriter};
use crate::stream::frame_channel::ClientSocket;

/// A pump, until the client is given up.
#[derive(Debug)]
pub struct Abortable<P>(Rc<RefCell<Option<P>>>);

/// A body that lets go of what it holds when its client is given up.
pub struct AbortableBody<P> {
    source: Abortable<P>,
    mode: WriteMode,
    _watchdog: Option<AbortOnDrop<()>>,
}

/// How the chunks reach the socket.
enum WriteMode {
    /// Through the dispatcher, which asks for a chunk when the client has taken those before.
    Dispatcher(ClientSocket),
    /// Through the dispatcher, which would ask for chunks while earlier ones wait: each is given when the system has
    /// taken the one before, as by a task of its own.
    Lockstep(Connection, ClientSocket, Option<oneshot::Receiver<()>>),
    /// By a task of their own, from when the dispatcher first asks for the body.
    DirectPending(Connection, ClientSocket, Framing),
    Direct(AbortOnDrop<io::Result<()>>),
}

/// A task that ends with its holder.
pub struct AbortOnDrop<T>(pub JoinHandle<T>);

impl<T> Drop for AbortOnDrop<T> {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// The client was given up, because it took nothing for too long.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the client took nothing for too long")]
pub struct ClientStalled;

impl<P: ChunkSource + 'static> AbortableBody<P> {
    /// A body for the client of `socket`, which made `request`. When a session gives that up, what the pump
    /// holds is dropped and the connection is shut down. HTTP/2 carries several streams: there the others go
    /// on, and this one is reset as soon as its client takes data again.
    pub fn new(source: P, socket: ClientSocket, request: &HttpRequest, framing: Framing) -> Self {
        let source = Abortable(Rc::new(RefCell::new(Some(source))));
        let connection = request.conn_data::<Connection>();
        let watchdog = connection.map(|connection| {
            let (connection, source, socket) = (connection.clone(), source.clone(), socket.clone());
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
        // The tasks hold it for a moment longer, and the session is to know at once.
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
            let (head_flushed, connection) = (connection.flushed(), connection.clone());
            let writer = SocketWriter::new(source.clone(), connection, socket.clone(), *framing);
            *mode = WriteMode::Direct(AbortOnDrop(actix_web::rt::spawn(async move {
                match head_flushed.await {
                    Ok(()) => writer.await,
                    // The connection has ended, and this task is about to.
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
                    // It fails when the connection has ended, and this body is about to.
                    let _ = ready!(flushed.poll_unpin(context));
                    *pending_flush = None;
                    socket.record_write();
                }
                let chunk = ready!(source.poll_chunk(context));
                *pending_flush = Some(connection.flushed());
                Poll::Ready(chunk)
            }
            WriteMode::DirectPending(..) => unreachable!("it writes from the first poll on"),
        }
    }
}

//! The [`ChunkSource`] trait and the chunk sizes of streamed responses.

use std::io;
use std::task::{Context, Poll};

use actix_web::web::Bytes;

/// Target chunk size when frames arrive faster than they can be written.
pub(crate) const CHUNK_BYTES: usize = 16 << 10;
/// Minimum size at which an encoding shared between subscribers is sent as its own chunk. From this
/// size on, copying costs more than the chunk header.
pub(crate) const MIN_SHARED_CHUNK_BYTES: usize = 256;
/// Number of bytes after which a stream yields to the thread's other connections. Small, because a
/// short request needs several polls and waits for every other connection before each.
pub(crate) const YIELD_AFTER_BYTES: usize = CHUNK_BYTES;
/// Divisor for the size of a chunk that is shared between subscribers when it is counted toward
/// `YIELD_AFTER_BYTES`. Such a chunk is cheaper to send, because it is already encoded.
pub(crate) const SHARED_CHUNK_DISCOUNT: usize = 4;

/// A producer of response body chunks.
pub(crate) trait ChunkSource {
    /// Polls for the next chunk. Returns `None` at the end of the body.
    ///
    /// # Errors
    /// An error ends the body: no chunks follow it.
    fn poll_chunk(&mut self, context: &mut Context<'_>) -> Poll<Option<io::Result<Bytes>>>;
}

/// Wakes the task once the event loop has polled its sockets. After a plain wakeup, it would run
/// dozens of times before that.
pub(crate) fn wake_after_io(context: &mut Context<'_>) {
    let _ = std::pin::pin!(tokio::task::yield_now()).poll(context);
}

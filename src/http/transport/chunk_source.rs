//! Where the chunks of a stream come from, and how large they are.

use std::io;
use std::task::{Context, Poll};

use actix_web::web::Bytes;

/// Frames are gathered into chunks of about this size where they come faster than they are written.
pub const CHUNK_BYTES: usize = 16 << 10;
/// A shared text of at least this size is a chunk by itself: copying it would cost more than its head.
pub const MIN_SHARED_CHUNK_BYTES: usize = 256;
/// After so many bytes without a pause the other connections of the thread get their turn. A short request takes several
/// turns, and waits for all others in each.
pub const YIELD_AFTER_BYTES: usize = CHUNK_BYTES;
/// A shared text counts this much less among them, because nothing is made for it.
pub const SHARED_CHUNK_DISCOUNT: usize = 4;

/// Where a body's chunks come from.
pub trait ChunkSource {
    /// The next chunk; `None` at the end.
    ///
    /// # Errors
    /// The chunk cannot be made, and nothing comes after it.
    fn poll_chunk(&mut self, context: &mut Context<'_>) -> Poll<Option<io::Result<Bytes>>>;
}

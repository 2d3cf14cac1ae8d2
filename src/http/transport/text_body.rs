//! Long texts that are the same for everybody, as bodies.

use std::convert::Infallible;

use actix_web::body::SizedStream;
use actix_web::web::Bytes;
use futures_util::{Stream, stream};

const CHUNK_BYTES: usize = 16 << 10;

/// A body of which no more is copied for a client than it takes. Thousands of clients that take nothing then cost little
/// memory.
pub fn static_text_body(
    text: &'static str,
) -> SizedStream<impl Stream<Item = Result<Bytes, Infallible>>> {
    let chunks = text.as_bytes().chunks(CHUNK_BYTES).map(|chunk| Ok(Bytes::from_static(chunk)));
    SizedStream::new(text.len() as u64, stream::iter(chunks))
}

//! Response bodies for large static texts.

use std::convert::Infallible;

use actix_web::body::SizedStream;
use actix_web::web::Bytes;
use futures_util::{Stream, stream};

const CHUNK_BYTES: usize = 16 << 10;

/// Returns a body that streams `text` in small chunks, so that only what the client reads is
/// copied. Thousands of stalled clients then use little memory.
pub(crate) fn static_text_body(
    text: &'static str,
) -> SizedStream<impl Stream<Item = Result<Bytes, Infallible>>> {
    let chunks = text.as_bytes().chunks(CHUNK_BYTES).map(|chunk| Ok(Bytes::from_static(chunk)));
    SizedStream::new(text.len() as u64, stream::iter(chunks))
}

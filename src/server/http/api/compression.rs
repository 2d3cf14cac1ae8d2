//! Gzip compression of streams (RFC 9110 §8.4). The encoder is flushed after every chunk, so that a
//! frame never waits for the next one.

use std::io::Write;

use actix_web::HttpRequest;
use actix_web::http::header::ACCEPT_ENCODING;
use flate2::Compression;
use flate2::write::GzEncoder;

use crate::request::negotiation::{header_list, preferred};

const INFALLIBLE: &str = "writing to a Vec cannot fail";

/// A streaming gzip encoder. Uses less than 1 MB of memory.
pub(crate) struct GzipEncoder(GzEncoder<Vec<u8>>);

impl GzipEncoder {
    /// The value of `Content-Encoding`.
    pub(crate) const CONTENT_CODING: &str = "gzip";

    /// Returns an encoder if the client asks for gzip and does not prefer an uncompressed stream.
    pub(crate) fn negotiate(request: &HttpRequest) -> Option<Self> {
        let accepted = header_list(request.headers(), ACCEPT_ENCODING)
            .filter(|accepted| !accepted.trim().is_empty())?;
        let coding = preferred(Some(&accepted), &[Self::CONTENT_CODING, "identity"])?;
        (coding == Self::CONTENT_CODING).then(Self::new)
    }

    fn new() -> Self {
        // Use the fastest level, because compression time adds to the stream's latency.
        Self(GzEncoder::new(Vec::new(), Compression::fast()))
    }

    /// Compresses and flushes `chunk`. The output can be decoded without the bytes that follow it.
    pub(crate) fn encode(&mut self, chunk: &[u8]) -> Vec<u8> {
        self.0.write_all(chunk).and_then(|()| self.0.flush()).expect(INFALLIBLE);
        std::mem::take(self.0.get_mut())
    }

    /// Returns the gzip trailer.
    pub(crate) fn finish(self) -> Vec<u8> {
        self.0.finish().expect(INFALLIBLE)
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use proptest::prelude::*;

    use super::*;

    /// Decodes as much as possible of a stream that may be incomplete.
    fn decode_partial(stream: &[u8]) -> Vec<u8> {
        let mut decoder = flate2::read::GzDecoder::new(stream);
        let mut text = Vec::new();
        let mut byte = [0];
        while let Ok(1) = decoder.read(&mut byte) {
            text.push(byte[0]);
        }
        text
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(30))]

        #[test]
        fn each_chunk_is_decodable_immediately(
            chunks in prop::collection::vec(prop::collection::vec(0_u8..40, 1..3_000), 1..6),
        ) {
            let mut encoder = GzipEncoder::new();
            let mut text = Vec::new();
            let mut stream = Vec::new();
            for chunk in &chunks {
                text.extend_from_slice(chunk);
                stream.extend(encoder.encode(chunk));
                prop_assert_eq!(decode_partial(&stream), text.clone());
            }
            stream.extend(encoder.finish());
            prop_assert_eq!(decode_partial(&stream), text);
        }
    }

    #[test]
    fn similar_frames_compress_well() {
        let frame = br#"{"type":"heartbeat","session_id":"018f","sequence":17,"iteration":3}"#;
        let mut encoder = GzipEncoder::new();
        let length: usize = (0..100).map(|_| encoder.encode(frame).len()).sum();
        assert!(3 * length < 100 * frame.len(), "{length}");
    }
}

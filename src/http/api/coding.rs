//! Streams under a content coding (RFC 9110 §8.4), written out with every chunk, so that no frame waits in
//! an encoder for the next.

use std::io::{self, Write};

use actix_web::HttpRequest;
use actix_web::http::header::ACCEPT_ENCODING;
use brotli::CompressorWriter;
use brotli::enc::BrotliEncoderParams;
use flate2::write::GzEncoder;

use crate::http::request::negotiation::{header_list, preferred};

/// Windows of 128 KiB hold several frames, whose likeness is what there is to gain; larger ones cost each
/// of a thousand streams megabytes.
const WINDOW_BITS: u8 = 17;
/// Fast levels: a stream is made while its client waits.
const ZSTD_LEVEL: i32 = 1;
const BROTLI_QUALITY: i32 = 3;
const BROTLI_BUFFER: usize = 4 << 10;

/// The codings that are offered, the best first.
const OFFERS: [&str; 4] = ["zstd", "br", "gzip", "identity"];

/// Turns a stream into a coding, piece by piece. Holds less than a megabyte.
pub enum StreamCoder {
    Zstd(zstd::stream::write::Encoder<'static, Vec<u8>>),
    Brotli(Box<CompressorWriter<Vec<u8>>>),
    Gzip(GzEncoder<Vec<u8>>),
}

impl StreamCoder {
    /// The coding that the client likes best; `None` where that is none, or none that there is.
    ///
    /// # Errors
    /// There is no memory for the encoder.
    pub fn for_client(request: &HttpRequest) -> io::Result<Option<Self>> {
        // A client that says nothing may not know any.
        let accepted = header_list(request.headers(), ACCEPT_ENCODING)
            .filter(|accepted| !accepted.trim().is_empty());
        let Some(accepted) = accepted else { return Ok(None) };
        Self::new(preferred(Some(&accepted), &OFFERS).unwrap_or("identity"))
    }

    fn new(name: &str) -> io::Result<Option<Self>> {
        Ok(match name {
            "zstd" => {
                let mut encoder = zstd::stream::write::Encoder::new(Vec::new(), ZSTD_LEVEL)?;
                encoder.window_log(u32::from(WINDOW_BITS))?;
                Some(Self::Zstd(encoder))
            }
            "br" => {
                let parameters = BrotliEncoderParams {
                    quality: BROTLI_QUALITY,
                    lgwin: i32::from(WINDOW_BITS),
                    ..BrotliEncoderParams::default()
                };
                let encoder = CompressorWriter::with_params(Vec::new(), BROTLI_BUFFER, &parameters);
                Some(Self::Brotli(Box::new(encoder)))
            }
            "gzip" => Some(Self::Gzip(GzEncoder::new(Vec::new(), flate2::Compression::fast()))),
            _ => None,
        })
    }

    /// As it stands in `Content-Encoding`.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Zstd(_) => "zstd",
            Self::Brotli(_) => "br",
            Self::Gzip(_) => "gzip",
        }
    }

    /// The coding of `piece`, which is readable without what comes after it.
    ///
    /// # Errors
    /// There is no memory for it.
    pub fn encode(&mut self, piece: &[u8]) -> io::Result<Vec<u8>> {
        Ok(match self {
            Self::Zstd(encoder) => {
                encoder.write_all(piece)?;
                encoder.flush()?;
                std::mem::take(encoder.get_mut())
            }
            Self::Brotli(encoder) => {
                encoder.write_all(piece)?;
                encoder.flush()?;
                std::mem::take(encoder.get_mut())
            }
            Self::Gzip(encoder) => {
                encoder.write_all(piece)?;
                encoder.flush()?;
                std::mem::take(encoder.get_mut())
            }
        })
    }

    /// What ends the stream.
    ///
    /// # Errors
    /// There is no memory for it.
    pub fn finish(self) -> io::Result<Vec<u8>> {
        match self {
            Self::Zstd(encoder) => encoder.finish(),
            Self::Brotli(encoder) => Ok(encoder.into_inner()),
            Self::Gzip(encoder) => encoder.finish(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use proptest::prelude::*;

    use super::*;

    /// What can be read of a stream that may not have ended yet.
    fn decoded(name: &str, stream: &[u8]) -> Vec<u8> {
        let mut decoder: Box<dyn Read> = match name {
            "zstd" => Box::new(zstd::stream::read::Decoder::new(stream).unwrap()),
            "br" => Box::new(brotli::Decompressor::new(stream, 4_096)),
            _ => Box::new(flate2::read::GzDecoder::new(stream)),
        };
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
        fn every_piece_is_readable_as_soon_as_it_is_written(
            pieces in prop::collection::vec(prop::collection::vec(0_u8..40, 1..3_000), 1..6),
        ) {
            for name in ["zstd", "br", "gzip"] {
                let mut coder = StreamCoder::new(name).unwrap().unwrap();
                prop_assert_eq!(coder.name(), name);
                let (mut text, mut stream) = (Vec::new(), Vec::new());
                for piece in &pieces {
                    text.extend_from_slice(piece);
                    stream.extend(coder.encode(piece).unwrap());
                    prop_assert_eq!(decoded(name, &stream), text.clone());
                }
                stream.extend(coder.finish().unwrap());
                prop_assert_eq!(decoded(name, &stream), text);
            }
        }
    }

    #[test]
    fn frames_that_are_alike_become_much_shorter() {
        let frame = br#"{"type":"heartbeat","session_id":"018f","sequence":17,"iteration":3}"#;
        for name in ["zstd", "br", "gzip"] {
            let mut coder = StreamCoder::new(name).unwrap().unwrap();
            let length: usize = (0..100).map(|_| coder.encode(frame).unwrap().len()).sum();
            assert!(3 * length < 100 * frame.len(), "{name}: {length}");
        }
    }
}

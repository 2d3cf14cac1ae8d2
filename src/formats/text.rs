//! Turns the bytes of a file that a person saved into text.

use std::borrow::Cow;
use std::io::{BufReader, Read};
use std::path::Path;
use std::{fs, io};

use chardetng::{EncodingDetector, Iso2022JpDetection, Utf8Detection};
use encoding_rs_io::{DecodeReaderBytes, DecodeReaderBytesBuilder};

/// A Western European domain, which makes the detector prefer Windows-1252 to other legacy encodings.
const WESTERN_DOMAIN: &[u8] = b"fr";

/// How much the detector reads after the ASCII at the start. It is slower than the parsers.
const SAMPLE_BYTES: usize = 64 << 10;

/// Decodes UTF-8, UTF-16 with a byte order mark, or a legacy encoding such as Windows-1252, as a
/// browser does. The text has no byte order mark, and at most three bytes per byte. O(bytes).
pub fn decode(bytes: &[u8]) -> Cow<'_, str> {
    let mut detector = EncodingDetector::new(Iso2022JpDetection::Deny);
    let ascii_bytes = bytes.iter().take_while(|byte| byte.is_ascii()).count();
    let sample = &bytes[..bytes.len().min(ascii_bytes + SAMPLE_BYTES)];
    detector.feed(sample, sample.len() == bytes.len());
    detector.guess(Some(WESTERN_DOMAIN), Utf8Detection::Allow).decode(bytes).0
}

/// Reads a file, and [decodes](decode) it.
///
/// # Errors
/// Fails if the file cannot be read.
pub fn read_file(path: impl AsRef<Path>) -> io::Result<String> {
    Ok(decode(&fs::read(path)?).into_owned())
}

pub(crate) type Reader<R> = BufReader<DecodeReaderBytes<R, Vec<u8>>>;

/// Streams a file whose data is ASCII, and may be too large to [decode] at once. A byte order mark
/// selects the encoding, and without one the bytes stay as they are.
pub(crate) fn reader<R: Read>(input: R) -> Reader<R> {
    BufReader::new(DecodeReaderBytesBuilder::new().build(input))
}

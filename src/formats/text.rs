//! Turns the bytes of a file that a person saved into text: a table, a YAML file or a key.

use std::borrow::Cow;
use std::path::Path;
use std::{fs, io};

use chardetng::{EncodingDetector, Iso2022JpDetection, Utf8Detection};

/// A Western European domain, which makes the detector prefer Windows-1252 to other legacy encodings.
const WESTERN_DOMAIN: &[u8] = b"fr";

/// Decodes UTF-8, UTF-16 with a byte order mark, or a legacy encoding such as Windows-1252, as a
/// browser does. The text has no byte order mark, and at most three bytes per byte. O(bytes).
pub fn decode(bytes: &[u8]) -> Cow<'_, str> {
    let mut detector = EncodingDetector::new(Iso2022JpDetection::Deny);
    detector.feed(bytes, true);
    detector.guess(Some(WESTERN_DOMAIN), Utf8Detection::Allow).decode(bytes).0
}

/// Reads a file, and [decodes](decode) it.
///
/// # Errors
/// Fails if the file cannot be read.
pub fn read_file(path: impl AsRef<Path>) -> io::Result<String> {
    Ok(decode(&fs::read(path)?).into_owned())
}

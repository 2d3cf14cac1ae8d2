//! The size of JSON text, so that its memory can be reserved before it is written.

use std::io;

use serde::Serialize;
use weir_policy::request_memory::{MemoryError, Reservation, UNCHARGED_BYTES};

/// Returns an upper bound on the length of `text` as an item of a JSON array.
pub fn string_bytes(text: &str) -> u64 {
    let escaped = |byte| match byte {
        ..0x20 => 6,
        b'"' | b'\\' => 2,
        _ => 1,
    };
    3 + text.bytes().map(escaped).sum::<u64>()
}

/// Encodes `value`, after adding the length of its text to `memory`. A large value is serialized
/// twice, because escapes make any estimate of names six times too large.
///
/// # Errors
/// Fails if the text does not fit into the budget.
pub fn to_reserved_vec(
    value: &impl Serialize,
    memory: &mut Reservation,
) -> Result<Vec<u8>, MemoryError> {
    let mut counter = Counter { text: Vec::with_capacity(512), length: 0 };
    serde_json::to_writer(&mut counter, value).expect("a response has only string keys");
    let Counter { mut text, length } = counter;
    memory.grow(length as u64)?;
    if text.len() < length {
        text = Vec::with_capacity(length);
        serde_json::to_writer(&mut text, value).expect("a response has only string keys");
    }
    Ok(text)
}

/// Measures a text, and stores only its beginning.
struct Counter {
    text: Vec<u8>,
    length: usize,
}

impl io::Write for Counter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_all(bytes).map(|()| bytes.len())
    }

    fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.length += bytes.len();
        if self.length as u64 <= UNCHARGED_BYTES {
            self.text.extend_from_slice(bytes);
        }
        Ok(())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

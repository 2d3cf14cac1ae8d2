//! Writes JSON directly into a byte buffer, without an intermediate tree.

use serde::Serialize;

use crate::json::field::Floats;

/// Serializes an API message to JSON bytes with serde.
pub fn to_vec(value: &impl Serialize) -> Vec<u8> {
    let mut out = Vec::with_capacity(512);
    write_value(&mut out, value);
    out
}

fn write_value(out: &mut Vec<u8>, value: &impl Serialize) {
    serde_json::to_writer(out, value)
        .expect("wire types have string keys, and writing to a Vec cannot fail");
}

/// Appends the shortest text that parses back to `value`. JSON has no infinity or NaN, so these are
/// clamped.
pub fn write_f64(out: &mut Vec<u8>, value: f64) {
    out.extend_from_slice(zmij::Buffer::new().format_finite(value.clamped()).as_bytes());
}

/// Appends `value` in decimal.
pub fn write_u64(out: &mut Vec<u8>, value: u64) {
    out.extend_from_slice(itoa::Buffer::new().format(value).as_bytes());
}

/// Appends `text` as a quoted and escaped JSON string (RFC 8259 §7).
pub(crate) fn write_string(out: &mut Vec<u8>, text: &str) {
    out.push(b'"');
    let mut plain_from = 0;
    for (index, byte) in text.bytes().enumerate() {
        if byte >= 0x20 && byte != b'"' && byte != b'\\' {
            continue;
        }
        out.extend_from_slice(&text.as_bytes()[plain_from..index]);
        plain_from = index + 1;
        match byte {
            b'"' | b'\\' => out.extend_from_slice(&[b'\\', byte]),
            b'\n' => out.extend_from_slice(b"\\n"),
            b'\t' => out.extend_from_slice(b"\\t"),
            _ => out.extend_from_slice(format!("\\u{byte:04x}").as_bytes()),
        }
    }
    out.extend_from_slice(&text.as_bytes()[plain_from..]);
    out.push(b'"');
}

/// Writes a JSON object field by field, in call order.
pub struct JsonObject<'a> {
    out: &'a mut Vec<u8>,
    empty: bool,
}

impl<'a> JsonObject<'a> {
    /// Starts a JSON object by appending `{` to the output buffer.
    pub fn open(out: &'a mut Vec<u8>) -> Self {
        out.push(b'{');
        Self { out, empty: true }
    }

    /// Continues an open object in `out` that already has at least one field.
    pub fn resume(out: &'a mut Vec<u8>) -> Self {
        Self { out, empty: false }
    }

    /// Writes a field name and returns the buffer for its value. `name` must not need escaping.
    #[inline]
    pub fn key(&mut self, name: &str) -> &mut Vec<u8> {
        self.out.extend_from_slice(if self.empty { b"\"" } else { b",\"" });
        self.empty = false;
        self.out.extend_from_slice(name.as_bytes());
        self.out.extend_from_slice(b"\":");
        self.out
    }

    pub fn text(&mut self, name: &str, value: &str) -> &mut Self {
        write_string(self.key(name), value);
        self
    }

    /// Writes a string that is known to need no escaping, such as a name, an ID or a timestamp.
    pub(crate) fn plain_text(&mut self, name: &str, value: &[u8]) -> &mut Self {
        let out = self.key(name);
        out.push(b'"');
        out.extend_from_slice(value);
        out.push(b'"');
        self
    }

    pub fn number(&mut self, name: &str, value: f64) -> &mut Self {
        write_f64(self.key(name), value);
        self
    }

    /// Writes a field whose value is a number, or `null` for `None`.
    pub(crate) fn optional_number(&mut self, name: &str, value: Option<f64>) -> &mut Self {
        match value {
            Some(value) => self.number(name, value),
            None => self.value(name, &()),
        }
    }

    pub fn integer(&mut self, name: &str, value: u64) -> &mut Self {
        write_u64(self.key(name), value);
        self
    }

    pub fn boolean(&mut self, name: &str, value: bool) -> &mut Self {
        self.key(name).extend_from_slice(if value { b"true" } else { b"false" });
        self
    }

    /// Writes a field of the JSON object, encoding its value with its derived serde serializer.
    pub fn value(&mut self, name: &str, value: &impl Serialize) -> &mut Self {
        write_value(self.key(name), value);
        self
    }

    /// Writes all fields of a struct with its derived serializer, like `#[serde(flatten)]`.
    pub fn fields(&mut self, fields: &impl Serialize) -> &mut Self {
        assert!(!self.empty, "`fields` must follow at least one other field");
        let start = self.out.len();
        write_value(self.out, fields);
        self.out.pop();
        // The struct's opening brace becomes the separator.
        match &mut self.out[start..] {
            [b'{'] => self.out.truncate(start),
            [brace @ b'{', ..] => *brace = b',',
            _ => panic!("`fields` must serialize as a JSON object"),
        }
        self
    }

    /// Removes the last field written. `field` must be its exact text, including the leading comma.
    pub(crate) fn remove_last(&mut self, field: &str) {
        assert!(self.out.ends_with(field.as_bytes()), "expected the last field to be {field}");
        self.out.truncate(self.out.len() - field.len());
    }

    /// Writes a nested object whose fields are written by `write`.
    pub fn object(&mut self, name: &str, write: impl FnOnce(&mut JsonObject<'_>)) -> &mut Self {
        let mut inner = JsonObject::open(self.key(name));
        write(&mut inner);
        inner.close();
        self
    }

    /// Writes an array, calling `write` for each item.
    pub fn array<T>(
        &mut self,
        name: &str,
        items: impl IntoIterator<Item = T>,
        mut write: impl FnMut(&mut Vec<u8>, T),
    ) -> &mut Self {
        let out = self.key(name);
        out.push(b'[');
        for (position, item) in items.into_iter().enumerate() {
            if position > 0 {
                out.push(b',');
            }
            write(out, item);
        }
        out.push(b']');
        self
    }

    /// Ends the JSON object by appending `}` to the output buffer.
    pub fn close(self) {
        self.out.push(b'}');
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn strings_round_trip(text in any::<String>()) {
            let mut out = Vec::new();
            write_string(&mut out, &text);
            prop_assert_eq!(serde_json::from_slice::<String>(&out).unwrap(), text);
        }

        #[test]
        fn finite_numbers_round_trip_exactly(bits in any::<u64>()) {
            let value = f64::from_bits(bits);
            prop_assume!(value.is_finite());
            let mut out = Vec::new();
            write_f64(&mut out, value);
            let parsed = serde_json::from_slice::<f64>(&out).unwrap();
            prop_assert_eq!(parsed.to_bits(), bits);
        }
    }

    #[test]
    fn non_finite_numbers_are_clamped() {
        for (value, expected) in
            [(f64::NAN, f64::MAX), (f64::INFINITY, f64::MAX), (f64::NEG_INFINITY, f64::MIN)]
        {
            let mut text = vec![];
            write_f64(&mut text, value);
            assert_eq!(std::str::from_utf8(&text).unwrap().parse(), Ok(expected));
        }
    }
}

//! Upper bounds on the memory for decoding a request, derived from its schema.
//!
//! Every array and string that the schema accepts is charged at a rate that follows from its rules,
//! so a new field is covered without a change here. `tests/allocations/` checks the rates against
//! the allocations of hostile requests, which it generates from the same schemas.
//!
//! The scanner looks only at brackets, quotation marks and commas. Unlike a tokenizer, it is fast on
//! long arrays of numbers, and it cannot stop at an error that the parser would tolerate.

use std::collections::BTreeMap;

use super::rules::{ArrayRules, ObjectRules, Rules};
use super::{Json, Request};

/// Memory per item of an array that holds only numbers: a value and a CSR index (8 + 4 bytes), and
/// an index in the transposed pattern (4 bytes).
pub const BYTES_PER_NUMBER: u64 = 16;
/// Memory per item of any other array. An ID becomes an edit or a term, in a vector that grows by
/// doubling.
const BYTES_PER_ITEM: u64 = 128;
/// Memory per ID that may be `null`. Two of them make an edge. Measured: 390 bytes per added edge.
const BYTES_PER_EDGE_END: u64 = 200;
/// Memory per field of an array item that is an object. An absent field takes space too.
const BYTES_PER_FIELD: u64 = 64;
/// Memory per array apart from its items.
const BYTES_PER_ARRAY: u64 = 64;
/// Memory per string apart from its text: up to three copies, and an entry in an index.
const BYTES_PER_STRING: u64 = 192;
const COPIES_OF_TEXT: u64 = 3;

/// Returns an upper bound on the memory for decoding `text` as a `T`, in bytes. Linear in the length
/// of `text`, which may be malformed.
pub fn decoded_bytes<T: Request>(text: &[u8]) -> u64 {
    let mut scanner = Scanner { rest: Json::new(text).text };
    match scanner.advance() {
        (_, Some(opening)) => scanner.value(opening, Rules::of::<T>()),
        (_, None) => 0,
    }
}

/// Returns [`decoded_bytes`] for each top-level field of `T` that holds an array, an object or a
/// string.
pub fn decoded_field_bytes<T: Request>(text: &[u8]) -> BTreeMap<&'static str, u64> {
    let mut scanner = Scanner { rest: Json::new(text).text };
    let mut fields = BTreeMap::new();
    if let (_, Some(Opening::Object)) = scanner.advance()
        && let Some(rules) = &Rules::of::<T>().object
    {
        scanner.fields(rules, |name, bytes| *fields.entry(name).or_default() += bytes);
    }
    fields
}

/// The first byte of a value that is not a number, a Boolean or `null`.
#[derive(Clone, Copy)]
enum Opening {
    String,
    Array,
    Object,
}

struct Scanner<'a> {
    rest: &'a [u8],
}

impl<'a> Scanner<'a> {
    /// Moves past the next bracket or quotation mark. Returns the text before it, and what it opens,
    /// which is `None` at the end of an array, an object or the text.
    fn advance(&mut self) -> (&'a [u8], Option<Opening>) {
        let (before, rest) = self.rest.split_at(find_delimiter(self.rest));
        self.rest = rest.get(1..).unwrap_or_default();

        let opening = match rest.first() {
            Some(b'"') => Some(Opening::String),
            Some(b'[') => Some(Opening::Array),
            Some(b'{') => Some(Opening::Object),
            _ => None,
        };
        (before, opening)
    }

    /// Moves past the value that has just been opened, and returns its memory.
    fn value(&mut self, opening: Opening, rules: &'static Rules) -> u64 {
        match (opening, rules) {
            (Opening::String, Rules { string: Some(_), .. }) => string_bytes(self.string()),
            (Opening::Array, Rules { array: Some(array), .. }) => self.items(array),
            (Opening::Object, Rules { object: Some(ObjectRules { values: Some(_), .. }), .. }) => {
                self.entries()
            }
            (Opening::Object, Rules { object: Some(object), .. }) => self.object(object),
            // The parser builds nothing from a value of the wrong type.
            _ => {
                self.skip(opening);
                0
            }
        }
    }

    /// Moves to the end of an array, and returns its memory. The parser skips excess items.
    fn items(&mut self, rules: &'static ArrayRules) -> u64 {
        let max_count = *rules.length.end() as u64;
        let mut count = 1;
        let mut nested_bytes = 0;
        loop {
            let (before, opening) = self.advance();
            count += count_byte(before, b',');
            match opening {
                Some(opening) if count > max_count => self.skip(opening),
                Some(opening) => nested_bytes += self.value(opening, &rules.items),
                None => break,
            }
        }
        BYTES_PER_ARRAY + count.min(max_count) * item_bytes(&rules.items) + nested_bytes
    }

    /// Moves to the end of a map from names to numbers, and returns its memory.
    fn entries(&mut self) -> u64 {
        let mut total = BYTES_PER_ARRAY;
        while let (_, Some(opening)) = self.advance() {
            match opening {
                Opening::String => total += BYTES_PER_ITEM + string_bytes(self.string()),
                Opening::Array | Opening::Object => self.skip(opening),
            }
        }
        total
    }

    /// Moves to the end of an object, and returns its memory.
    fn object(&mut self, rules: &'static ObjectRules) -> u64 {
        let start = self.rest;
        let mut total = 0;
        self.fields(rules, |_, bytes| total += bytes);
        if rules.bytes_per_value > 0 {
            let text = &start[..start.len() - self.rest.len()];
            total += rules.bytes_per_value * (1 + count_byte(text, b','));
        }
        total
    }

    /// Moves to the end of an object, and passes the name and the memory of its fields to `visit`.
    fn fields(&mut self, rules: &'static ObjectRules, mut visit: impl FnMut(&'static str, u64)) {
        let mut field: Option<&(String, Rules)> = None;
        while let (before, Some(opening)) = self.advance() {
            let is_value = before.trim_ascii_end().ends_with(b":");
            match (opening, field) {
                (Opening::String, _) if !is_value => field = find_field(rules, self.string()),
                (_, Some((name, field_rules))) => visit(name, self.value(opening, field_rules)),
                (_, None) => self.skip(opening),
            }
        }
    }

    /// Moves past the value that has just been opened. It does not recurse, so any depth is safe.
    fn skip(&mut self, opening: Opening) {
        let mut depth = 0_usize;
        let mut next = Some(opening);
        loop {
            match next {
                Some(Opening::String) => _ = self.string(),
                Some(Opening::Array | Opening::Object) => depth += 1,
                None => depth -= 1,
            }
            if depth == 0 {
                return;
            }
            (_, next) = self.advance();
        }
    }

    /// Moves to the end of a string, and returns its text with the escapes in it.
    fn string(&mut self) -> &'a [u8] {
        let text = self.rest;
        while let Some(position) = memchr::memchr2(b'"', b'\\', self.rest) {
            let rest = &self.rest[position..];
            if rest[0] == b'"' {
                self.rest = &rest[1..];
                return &text[..text.len() - rest.len()];
            }
            self.rest = rest.get(2..).unwrap_or_default();
        }
        self.rest = &[];
        text
    }
}

/// Returns the memory per item of an array, apart from the strings and arrays in that item.
fn item_bytes(rules: &Rules) -> u64 {
    if holds_only_numbers(rules) {
        return BYTES_PER_NUMBER;
    }
    if rules.accepts_null && rules.string.is_some() {
        return BYTES_PER_EDGE_END;
    }

    let fields = rules.object.as_ref().map_or(0, |object| object.fields.len());
    BYTES_PER_ITEM.max(BYTES_PER_FIELD * fields as u64)
}

/// Returns whether `rules` accept nothing but numbers and arrays of them.
fn holds_only_numbers(rules: &Rules) -> bool {
    let accepts_other = rules.accepts_null || rules.string.is_some() || rules.object.is_some();
    !accepts_other && rules.array.as_ref().is_none_or(|array| holds_only_numbers(&array.items))
}

/// Returns the memory for a string, which may be a comma-separated list of names.
fn string_bytes(text: &[u8]) -> u64 {
    BYTES_PER_STRING * (1 + count_byte(text, b',')) + COPIES_OF_TEXT * text.len() as u64
}

/// Returns the field with this name, which may be spelled with escapes.
fn find_field(rules: &'static ObjectRules, name: &[u8]) -> Option<&'static (String, Rules)> {
    let position = if name.contains(&b'\\') {
        let quoted = [b"\"", name, b"\""].concat();
        rules.position(&serde_json::from_slice::<String>(&quoted).ok()?)
    } else {
        rules.position(str::from_utf8(name).ok()?)
    };
    Some(&rules.fields[position?])
}

/// Returns the position of the first bracket or quotation mark, or else the length of `text`.
fn find_delimiter(text: &[u8]) -> usize {
    // `memchr` finds at most three different bytes. Short windows keep the two searches linear.
    const WINDOW_BYTES: usize = 256;

    for (index, window) in text.chunks(WINDOW_BYTES).enumerate() {
        let bracket = memchr::memchr3(b'"', b'[', b']', window);
        let before = &window[..bracket.unwrap_or(window.len())];
        if let Some(position) = memchr::memchr2(b'{', b'}', before).or(bracket) {
            return index * WINDOW_BYTES + position;
        }
    }
    text.len()
}

/// Returns how often `byte` occurs in `text`.
pub fn count_byte(text: &[u8], byte: u8) -> u64 {
    memchr::memchr_iter(byte, text).count() as u64
}

//! A pull reader over one JSON text: values one by one, objects and arrays member by member. Keeps a JSON
//! pointer to where it stands, and goes on after a value of the wrong type so that one answer can
//! name several faults. Syntax errors end the reading. Strings and arrays of numbers are read in `string`
//! and `list`.

use std::borrow::Cow;
use std::collections::BTreeSet;

use super::error::{FieldError, FieldErrors, SyntaxError};
use super::number::NumberToken;

/// Deepest nesting accepted; a system needs four levels.
const MAX_DEPTH: usize = 64;
/// Most members accepted in an object that is read.
const MAX_FIELDS: usize = 256;
/// Longest piece of a faulty value that is quoted back, in characters.
const MAX_QUOTED_CHARS: usize = 40;

/// What kind of value comes next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ValueKind {
    Object,
    Array,
    String,
    Number,
    Boolean,
    Null,
}

/// Reads one JSON text from front to back.
pub struct JsonReader<'a> {
    pub(super) text: &'a str,
    pub(super) pos: usize,
    depth: usize,
    pointer: String,
    pub errors: FieldErrors,
}

impl<'a> JsonReader<'a> {
    /// A reader at the start of `text`, whose pointers begin with `pointer`.
    pub fn new(text: &'a str, pointer: &str) -> Self {
        let pos = if text.starts_with('\u{feff}') { '\u{feff}'.len_utf8() } else { 0 };
        Self { text, pos, depth: 0, pointer: pointer.to_owned(), errors: FieldErrors::default() }
    }

    /// Checks that nothing follows the value that was read.
    pub fn finish(&mut self) -> Result<(), SyntaxError> {
        self.skip_whitespace();
        if self.pos == self.text.len() {
            return Ok(());
        }
        Err(self.syntax_error("expected the end of the text after the first value"))
    }

    /// Bytes of the text that are not read yet.
    pub fn bytes_left(&self) -> usize {
        self.text.len() - self.pos.min(self.text.len())
    }

    /// JSON pointer to the value being read.
    pub fn pointer(&self) -> &str {
        &self.pointer
    }

    /// Records a fault of the value being read.
    pub fn push_error(&mut self, expected: impl Into<String>, found: impl Into<String>) {
        let pointer = self.pointer.clone();
        self.errors.push(FieldError { pointer, expected: expected.into(), found: found.into() });
    }

    /// Tells the kind of the next value without reading it.
    pub fn peek(&mut self) -> Result<ValueKind, SyntaxError> {
        self.skip_whitespace();
        match self.peek_byte() {
            Some(b'{') => Ok(ValueKind::Object),
            Some(b'[') => Ok(ValueKind::Array),
            Some(b'"') => Ok(ValueKind::String),
            Some(b'-' | b'0'..=b'9') if self.number_token().is_some() => Ok(ValueKind::Number),
            Some(b't') if self.rest().starts_with("true") => Ok(ValueKind::Boolean),
            Some(b'f') if self.rest().starts_with("false") => Ok(ValueKind::Boolean),
            Some(b'n') if self.rest().starts_with("null") => Ok(ValueKind::Null),
            _ => Err(self.invalid_value_error()),
        }
    }

    /// Tells the kind of the first item of the array that is next; `None` where there is no array, or
    /// an empty one.
    pub fn peek_first_item(&mut self) -> Result<Option<ValueKind>, SyntaxError> {
        if self.peek()? != ValueKind::Array {
            return Ok(None);
        }
        let start = self.pos;
        self.pos += 1;
        self.skip_whitespace();
        let kind = if self.peek_byte() == Some(b']') { Ok(None) } else { self.peek().map(Some) };
        self.pos = start;
        kind
    }

    /// Reads an object, calling `member` with the reader at each member's value; it must read or
    /// [`skip`](Self::skip) that value. Anything else is a fault and is skipped; then the answer is
    /// `false`.
    pub fn object(
        &mut self,
        expected: &str,
        mut on_field: impl FnMut(&mut Self, &str) -> Result<(), SyntaxError>,
    ) -> Result<bool, SyntaxError> {
        if self.peek()? != ValueKind::Object {
            self.type_mismatch(expected)?;
            return Ok(false);
        }
        let mut seen = BTreeSet::new();
        self.for_each_field(|reader, name| {
            if seen.len() == MAX_FIELDS {
                return Err(reader.syntax_error("more than 256 members in one object"));
            }
            if !seen.insert(name.clone()) {
                reader.push_error("each member once", "a second value for it");
                return reader.skip();
            }
            on_field(reader, &name)
        })?;
        Ok(true)
    }

    /// Reads an array, calling `item` with the reader at each item. Anything else is a fault and is
    /// skipped; then the answer is `false`.
    pub fn array(
        &mut self,
        expected: &str,
        on_item: impl FnMut(&mut Self, usize) -> Result<(), SyntaxError>,
    ) -> Result<bool, SyntaxError> {
        if self.peek()? != ValueKind::Array {
            self.type_mismatch(expected)?;
            return Ok(false);
        }
        self.for_each_item(on_item)?;
        Ok(true)
    }

    /// Goes back to the beginning of the value just read, where [`bytes_left`](Self::bytes_left) was this.
    pub fn rewind(&mut self, bytes_left: usize) {
        self.pos = self.text.len() - bytes_left;
    }

    /// Reads one finite number.
    pub fn number(&mut self) -> Result<Option<f64>, SyntaxError> {
        if self.peek()? != ValueKind::Number {
            return self.type_mismatch("a number").map(|()| None);
        }
        let token = self.take_number();
        let value = token.to_f64();
        if value.is_infinite() {
            self.push_error("a number that a 64-bit float can hold", token.text());
            return Ok(None);
        }
        Ok(Some(value))
    }

    /// Reads one whole number within `range`.
    pub fn integer(
        &mut self,
        range: std::ops::RangeInclusive<u64>,
    ) -> Result<Option<u64>, SyntaxError> {
        let expected = || match *range.end() {
            u64::MAX => format!("an integer of at least {}", range.start()),
            end => format!("an integer from {} to {end}", range.start()),
        };
        if self.peek()? != ValueKind::Number {
            return self.type_mismatch(&expected()).map(|()| None);
        }
        let token = self.take_number();
        let value = token.to_u64().filter(|value| range.contains(value));
        if value.is_none() {
            self.push_error(expected(), token.text());
        }
        Ok(value)
    }

    /// Reads one string.
    pub fn string(&mut self, expected: &str) -> Result<Option<Cow<'a, str>>, SyntaxError> {
        if self.peek()? != ValueKind::String {
            return self.type_mismatch(expected).map(|()| None);
        }
        self.take_string().map(Some)
    }

    /// Reads one boolean.
    pub fn boolean(&mut self) -> Result<Option<bool>, SyntaxError> {
        if self.peek()? != ValueKind::Boolean {
            return self.type_mismatch("true or false").map(|()| None);
        }
        let value = self.peek_byte() == Some(b't');
        self.pos += if value { 4 } else { 5 };
        Ok(Some(value))
    }

    /// Reads `null` if it is next, and tells whether it was.
    pub fn null(&mut self) -> Result<bool, SyntaxError> {
        let is_null = self.peek()? == ValueKind::Null;
        self.pos += if is_null { 4 } else { 0 };
        Ok(is_null)
    }

    /// Records that the next value is not what its place needs, and skips it.
    pub fn type_mismatch(&mut self, expected: &str) -> Result<(), SyntaxError> {
        let found = self.describe()?;
        self.push_error(expected, found);
        self.skip()
    }

    /// Skips the next value, checking its syntax.
    pub fn skip(&mut self) -> Result<(), SyntaxError> {
        match self.peek()? {
            ValueKind::Object => self.for_each_field(|reader, _| reader.skip()),
            ValueKind::Array => self.for_each_item(|reader, _| reader.skip()),
            ValueKind::String => self.take_string().map(drop),
            ValueKind::Number => {
                self.take_number();
                Ok(())
            }
            ValueKind::Boolean => self.boolean().map(drop),
            ValueKind::Null => self.null().map(drop),
        }
    }

    /// The next value in words, for a fault; long ones are cut.
    pub fn describe(&mut self) -> Result<String, SyntaxError> {
        let kind = self.peek()?;
        let start = self.pos;
        Ok(match kind {
            ValueKind::Object => "an object".to_owned(),
            ValueKind::Array => "an array".to_owned(),
            ValueKind::Boolean | ValueKind::Null => {
                self.rest().chars().take_while(char::is_ascii_alphabetic).collect()
            }
            ValueKind::Number => truncate(self.take_number().text()),
            ValueKind::String => format!("the string \"{}\"", truncate(&self.take_string()?)),
        })
        .inspect(|_| self.pos = start)
    }

    pub(super) fn with_segment<T>(
        &mut self,
        segment: impl std::fmt::Display,
        read: impl FnOnce(&mut Self) -> T,
    ) -> T {
        use std::fmt::Write;
        let mark = self.pointer.len();
        write!(self.pointer, "/{segment}").expect("a string takes all that fits in memory");
        let result = read(self);
        self.pointer.truncate(mark);
        result
    }

    fn for_each_field(
        &mut self,
        mut on_field: impl FnMut(&mut Self, Cow<'a, str>) -> Result<(), SyntaxError>,
    ) -> Result<(), SyntaxError> {
        self.read_container(b'}', |reader, _| {
            if reader.peek_byte() != Some(b'"') {
                return Err(reader.syntax_error("expected a member name in double quotes"));
            }
            let name = reader.take_string()?;
            reader.skip_whitespace();
            if reader.peek_byte() != Some(b':') {
                return Err(reader.syntax_error("expected `:` after a member name"));
            }
            reader.pos += 1;
            let key = name.clone();
            reader.with_segment(escape_segment(&key), |reader| on_field(reader, name))
        })
    }

    fn for_each_item(
        &mut self,
        mut on_item: impl FnMut(&mut Self, usize) -> Result<(), SyntaxError>,
    ) -> Result<(), SyntaxError> {
        self.read_container(b']', |reader, index| {
            reader.with_segment(index, |reader| on_item(reader, index))
        })
    }

    /// Reads what stands between brackets, separated by commas; stands at the opening one.
    fn read_container(
        &mut self,
        closing: u8,
        mut on_element: impl FnMut(&mut Self, usize) -> Result<(), SyntaxError>,
    ) -> Result<(), SyntaxError> {
        if self.depth == MAX_DEPTH {
            return Err(self.syntax_error("nested more than 64 deep"));
        }
        self.depth += 1;
        self.pos += 1;
        self.skip_whitespace();
        let mut index = 0;
        while index > 0 || self.peek_byte() != Some(closing) {
            self.skip_whitespace();
            on_element(self, index)?;
            index += 1;
            self.skip_whitespace();
            match self.peek_byte() {
                Some(b',') => self.pos += 1,
                Some(byte) if byte == closing => break,
                _ => {
                    let closing = char::from(closing);
                    return Err(self.syntax_error(format!("expected `,` or `{closing}`")));
                }
            }
        }
        self.pos += 1;
        self.depth -= 1;
        Ok(())
    }

    pub(super) fn rest(&self) -> &'a str {
        &self.text[self.pos..]
    }

    pub(super) fn peek_byte(&self) -> Option<u8> {
        self.text.as_bytes().get(self.pos).copied()
    }

    pub(super) fn skip_whitespace(&mut self) {
        while matches!(self.peek_byte(), Some(b' ' | b'\t' | b'\n' | b'\r')) {
            self.pos += 1;
        }
    }

    pub(super) fn number_token(&self) -> Option<NumberToken<'a>> {
        NumberToken::parse_prefix(self.rest())
    }

    fn take_number(&mut self) -> NumberToken<'a> {
        let token = self.number_token().expect("a number was seen here");
        self.pos += token.text().len();
        token
    }

    fn invalid_value_error(&self) -> SyntaxError {
        let token: String = self
            .rest()
            .chars()
            .take_while(|c| c.is_alphanumeric() || matches!(c, '-' | '+' | '.'))
            .take(MAX_QUOTED_CHARS)
            .collect();
        match token.trim_start_matches(['-', '+']).to_ascii_lowercase().as_str() {
            "nan" | "infinity" | "inf" => self.syntax_error(format!(
                "`{token}` is not JSON and cannot be an entry of a system: numbers must be finite"
            )),
            "" if self.pos == self.text.len() => {
                self.syntax_error("the text ends where a value must be")
            }
            "" => self.syntax_error(match self.rest().chars().next() {
                Some('\'') => "strings stand in double quotes".to_owned(),
                Some(found @ (']' | '}' | ',')) => format!("expected a value, found `{found}`"),
                found => format!("expected a value, found {found:?}"),
            }),
            _ => self.syntax_error(format!("`{token}` is no JSON value")),
        }
    }

    pub(super) fn syntax_error(&self, detail: impl Into<String>) -> SyntaxError {
        let consumed = &self.text.as_bytes()[..self.pos.min(self.text.len())];
        let line_start = consumed.iter().rposition(|&byte| byte == b'\n').map_or(0, |pos| pos + 1);
        SyntaxError {
            pointer: self.pointer.clone(),
            line: 1 + consumed.iter().filter(|&&byte| byte == b'\n').count(),
            column: 1 + consumed.len() - line_start,
            detail: detail.into(),
        }
    }
}

/// A member's name as a segment of a JSON pointer; long ones are cut.
fn escape_segment(name: &str) -> Cow<'_, str> {
    if name.len() <= MAX_QUOTED_CHARS && !name.contains(['~', '/']) {
        return Cow::Borrowed(name);
    }
    Cow::Owned(truncate(&name.replace('~', "~0").replace('/', "~1")))
}

/// The beginning of a piece of the text, short enough to be quoted back.
pub(super) fn truncate(text: &str) -> String {
    match text.char_indices().nth(MAX_QUOTED_CHARS) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn syntax_error(text: &str) -> Option<SyntaxError> {
        let mut reader = JsonReader::new(text, "");
        reader.skip().and_then(|()| reader.finish()).err()
    }

    #[test]
    fn syntax_errors_report_line_and_column() {
        for (text, expected) in [
            ("", "the text ends where a value must be at line 1, column 1"),
            ("{\"a\": 1,}", "expected a member name in double quotes at line 1, column 9"),
            ("[1,\n 2,]", "expected a value, found `]` at line 2, column 4"),
            ("[1 2]", "expected `,` or `]` at line 1, column 4"),
            ("{'a': 1}", "expected a member name in double quotes at line 1, column 2"),
            ("[1] 2", "expected the end of the text after the first value at line 1, column 5"),
            ("\"abc", "the text ends inside a string at line 1, column 2"),
            ("[\"\\x\"]", "unknown escape in a string at line 1, column 4"),
            ("\"\\ud800\"", "half a surrogate pair at line 1, column 8"),
            ("[01]", "`01` is no JSON value at line 1, column 2"),
            ("[True]", "`True` is no JSON value at line 1, column 2"),
        ] {
            assert_eq!(
                syntax_error(text).map(|error| error.to_string()).as_deref(),
                Some(expected)
            );
        }
    }

    #[test]
    fn nan_is_reported_with_its_pointer() {
        let mut reader = JsonReader::new("[1, NaN]", "/vector");
        let error = reader.numbers().unwrap_err();
        assert_eq!(error.pointer, "/vector/1");
        assert!(error.detail.contains("numbers must be finite"), "{error}");
    }

    #[test]
    fn reading_continues_after_invalid_entries() {
        let mut reader = JsonReader::new(r#"{"a": [0, -1, 1.5, "x", 4294967296], "b": 7}"#, "");
        let mut last = None;
        reader
            .object("an object", |reader, name| {
                match name {
                    "a" => assert_eq!(reader.indices()?.map(|list| list.len()), Some(5)),
                    _ => last = reader.integer(0..=9)?,
                }
                Ok(())
            })
            .unwrap();
        assert_eq!(last, Some(7));
        let located: Vec<_> =
            reader.errors.list().iter().map(|f| (f.pointer.as_str(), f.found.as_str())).collect();
        let expected =
            [("/a/1", "-1"), ("/a/2", "1.5"), ("/a/3", "the string \"x\""), ("/a/4", "4294967296")];
        assert_eq!(located, expected);
    }

    #[test]
    fn nesting_depth_and_error_count_are_bounded() {
        assert!(syntax_error(&"[".repeat(100_000)).unwrap().detail.contains("64 deep"));
        let mut reader = JsonReader::new(
            "[-1,-1,-1,-1,-1,-1,-1,-1,-1,-1,-1,-1,-1,-1,-1,-1,-1,-1,-1,-1,-1,-1,-1,-1,-1,-1,-1,-1,-1,-1,-1,-1,-1,-1]",
            "",
        );
        reader.indices().unwrap();
        assert_eq!((reader.errors.list().len(), reader.errors.omitted()), (32, 2));
    }

    #[test]
    fn duplicate_field_is_an_error() {
        let mut reader = JsonReader::new(r#"{"a": 1, "a": 2}"#, "");
        let mut values = vec![];
        reader
            .object("an object", |reader, _| {
                values.extend(reader.number()?);
                Ok(())
            })
            .unwrap();
        assert_eq!(values, [1.0]);
        assert_eq!(reader.errors.list()[0].pointer, "/a");
    }

    fn json_like() -> impl Strategy<Value = String> {
        let token = prop_oneof![
            prop::sample::select(vec![
                "{",
                "}",
                "[",
                "]",
                ",",
                ":",
                "\"a\"",
                "\"\\n\"",
                "\"\\u00e9\"",
                "\"\\ud83d\\ude00\"",
                "null",
                "true",
                "false",
                " ",
                "\n",
                "1",
                "-0",
                "2.5e3",
                "01",
                "1.",
                "\"",
                "\\",
                "tru",
            ])
            .prop_map(str::to_owned),
            "\\PC",
        ];
        prop::collection::vec(token, 0..14).prop_map(|tokens| tokens.concat())
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(4_000))]

        #[test]
        fn accepts_same_inputs_as_serde_json(text in json_like()) {
            let expected = match serde_json::from_str::<serde_json::Value>(&text) {
                Ok(_) => true,
                // A number beyond the range of f64 is well formed: whether it fits is for who asks for one. What comes
                // after it is read again without its value, which passes over escapes of half a character.
                Err(error) if error.to_string().starts_with("number out of range") => {
                    prop_assume!(!text.contains("\\u"));
                    serde_json::from_str::<serde::de::IgnoredAny>(&text).is_ok()
                }
                Err(_) => false,
            };
            prop_assert_eq!(syntax_error(&text).is_none(), expected, "{}", text);
        }

        #[test]
        fn strings_match_serde_json(text in any::<String>()) {
            let quoted = serde_json::to_string(&text).unwrap();
            let mut reader = JsonReader::new(&quoted, "");
            prop_assert_eq!(reader.string("a string").unwrap().unwrap(), text);
        }

        #[test]
        fn number_arrays_round_trip(values in prop::collection::vec(any::<f64>(), 0..50)) {
            let values: Vec<f64> = values.into_iter().filter(|value| value.is_finite()).collect();
            let text = serde_json::to_string(&values).unwrap();
            let mut reader = JsonReader::new(&text, "");
            prop_assert_eq!(reader.numbers().unwrap().unwrap(), values);
            prop_assert!(reader.errors.is_empty());
        }
    }
}

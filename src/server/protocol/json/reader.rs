//! A pull parser for one JSON document.
//!
//! The reader tracks the JSON pointer of the current value. After a type error it records a field
//! error and continues, so that one response can report several. Syntax errors are fatal. Strings
//! and numeric arrays are parsed in `string` and `array`.

use std::borrow::Cow;
use std::collections::BTreeSet;

use super::error::{FieldError, FieldErrors, SyntaxError};
use super::number::NumberToken;

/// Maximum nesting depth of arrays and objects in a JSON request. A linear system needs four
/// levels.
const MAX_DEPTH: usize = 64;
/// Maximum number of fields in one JSON object of a request, unless the parser skips that object.
const MAX_FIELDS: usize = 256;
/// Maximum length of an invalid value quoted in an error, in characters.
const MAX_QUOTED_CHARS: usize = 40;

/// The type of a JSON value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ValueKind {
    Object,
    Array,
    String,
    Number,
    Boolean,
    Null,
}

/// A pull parser that collects field errors in `errors`. Its typed methods return `None` for a
/// value that they recorded as invalid.
pub struct JsonReader<'a> {
    pub(super) text: &'a str,
    pub(super) pos: usize,
    depth: usize,
    pointer: String,
    pub errors: FieldErrors,
}

impl<'a> JsonReader<'a> {
    /// Creates a reader at the start of `text`. `pointer` is the prefix of all JSON pointers that
    /// it reports.
    pub fn new(text: &'a str, pointer: &str) -> Self {
        let pos = if text.starts_with('\u{feff}') { '\u{feff}'.len_utf8() } else { 0 };
        Self { text, pos, depth: 0, pointer: pointer.to_owned(), errors: FieldErrors::default() }
    }

    /// Checks that only whitespace follows the parsed JSON document.
    pub fn finish(&mut self) -> Result<(), SyntaxError> {
        self.skip_whitespace();
        if self.pos == self.text.len() {
            return Ok(());
        }
        Err(self.unexpected("end of input after the first value"))
    }

    /// Returns the number of unread bytes.
    pub fn bytes_left(&self) -> usize {
        self.text.len() - self.pos.min(self.text.len())
    }

    /// Returns the JSON pointer to the current value.
    pub fn pointer(&self) -> &str {
        &self.pointer
    }

    /// Records an "expected …, found …" validation error at the JSON pointer of the value being
    /// read.
    pub fn push_error(&mut self, expected: impl Into<String>, found: impl Into<String>) {
        let pointer = self.pointer.clone();
        self.errors.push(FieldError { pointer, expected: expected.into(), found: found.into() });
    }

    /// Returns the type of the next value without consuming it.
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

    /// Returns the type of the first item of the next array without consuming anything, or `None`
    /// if the next value is not an array or is empty.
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

    /// Reads an object, calling `on_field` with the reader positioned at each field's value. The
    /// callback must read or [`skip`](Self::skip) that value. If the next value is not an object,
    /// records a field error, skips the value and returns `false`.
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
                let detail = "expected at most 256 fields in an object, found more";
                return Err(reader.syntax_error(detail));
            }
            if !seen.insert(name.clone()) {
                reader.push_error("a unique field name", "a duplicate field");
                return reader.skip();
            }
            on_field(reader, &name)
        })?;
        Ok(true)
    }

    /// Reads an array, calling `on_item` with the reader positioned at each item. If the next value
    /// is not an array, records a field error, skips the value and returns `false`.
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

    /// Rewinds to the start of the value just read, given the result of
    /// [`bytes_left`](Self::bytes_left) at that point.
    pub fn rewind(&mut self, bytes_left: usize) {
        self.pos = self.text.len() - bytes_left;
    }

    /// Reads the next JSON value as a finite number, or records a field error and returns `None`.
    pub fn number(&mut self) -> Result<Option<f64>, SyntaxError> {
        if self.peek()? != ValueKind::Number {
            return self.type_mismatch("a number").map(|()| None);
        }
        let token = self.take_number();
        let value = token.to_f64();
        if value.is_infinite() {
            self.push_error("a number within the range of a 64-bit float", token.text());
            return Ok(None);
        }
        Ok(Some(value))
    }

    /// Reads the next JSON value as an integer within `range`, or records a field error and returns
    /// `None`.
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

    /// Reads the next JSON value as a string, or records a field error and returns `None`.
    pub fn string(&mut self, expected: &str) -> Result<Option<Cow<'a, str>>, SyntaxError> {
        if self.peek()? != ValueKind::String {
            return self.type_mismatch(expected).map(|()| None);
        }
        self.take_string().map(Some)
    }

    /// Reads the next JSON value as a boolean, or records a field error and returns `None`.
    pub fn boolean(&mut self) -> Result<Option<bool>, SyntaxError> {
        if self.peek()? != ValueKind::Boolean {
            return self.type_mismatch("true or false").map(|()| None);
        }
        let value = self.peek_byte() == Some(b't');
        self.pos += if value { 4 } else { 5 };
        Ok(Some(value))
    }

    /// Consumes the next value if it is `null`, and returns whether it was.
    pub fn null(&mut self) -> Result<bool, SyntaxError> {
        let is_null = self.peek()? == ValueKind::Null;
        self.pos += if is_null { 4 } else { 0 };
        Ok(is_null)
    }

    /// Records a field error saying that the next JSON value is not what was expected, and skips
    /// that value.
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

    /// Describes the next value for an error message, without consuming it. Long values are
    /// truncated.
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
        write!(self.pointer, "/{segment}").expect("writing to a String cannot fail");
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
                return Err(reader.unexpected("a field name in double quotes"));
            }
            let name = reader.take_string()?;
            reader.skip_whitespace();
            if reader.peek_byte() != Some(b':') {
                return Err(reader.unexpected("`:` after a field name"));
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

    /// Reads the comma-separated elements of an object or array. The reader must be at the opening
    /// bracket.
    fn read_container(
        &mut self,
        closing: u8,
        mut on_element: impl FnMut(&mut Self, usize) -> Result<(), SyntaxError>,
    ) -> Result<(), SyntaxError> {
        if self.depth == MAX_DEPTH {
            return Err(self.syntax_error("expected at most 64 levels of nesting, found more"));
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
                    return Err(self.unexpected(&format!("`,` or `{closing}`")));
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
        let token = self.number_token().expect("the caller peeked a number");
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
            "nan" | "infinity" | "inf" => {
                self.syntax_error(format!("expected a finite number, found `{token}`"))
            }
            "" if self.pos == self.text.len() => {
                self.syntax_error("expected a value, found end of input")
            }
            "" => self.syntax_error(match self.rest().chars().next() {
                Some('\'') => "expected a double quote, found a single quote".to_owned(),
                Some(found @ (']' | '}' | ',')) => format!("expected a value, found `{found}`"),
                found => format!("expected a value, found {:?}", found.unwrap_or_default()),
            }),
            _ => self.syntax_error(format!(
                "expected a JSON value (such as `1.5`, `\"text\"` or `true`), found `{token}`"
            )),
        }
    }

    /// Returns an "expected …, found …" syntax error that quotes the next character.
    pub(super) fn unexpected(&self, expected: &str) -> SyntaxError {
        let found = match self.text.get(self.pos..).and_then(|rest| rest.chars().next()) {
            None => "end of input".to_owned(),
            Some(next) if next.is_ascii_graphic() => format!("`{next}`"),
            Some(next) => format!("{next:?}"),
        };
        self.syntax_error(format!("expected {expected}, found {found}"))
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

/// Escapes a field name as a JSON pointer segment, truncating long names.
fn escape_segment(name: &str) -> Cow<'_, str> {
    if name.len() <= MAX_QUOTED_CHARS && !name.contains(['~', '/']) {
        return Cow::Borrowed(name);
    }
    Cow::Owned(truncate(&name.replace('~', "~0").replace('/', "~1")))
}

/// Truncates `text` to `MAX_QUOTED_CHARS` characters for use in an error message.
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
            ("", "expected a value, found end of input at line 1, column 1"),
            (
                "{\"a\": 1,}",
                "expected a field name in double quotes, found `}` at line 1, column 9",
            ),
            ("[1,\n 2,]", "expected a value, found `]` at line 2, column 4"),
            ("[1 2]", "expected `,` or `]`, found `2` at line 1, column 4"),
            ("{'a': 1}", "expected a field name in double quotes, found `'` at line 1, column 2"),
            ("[1] 2", "expected end of input after the first value, found `2` at line 1, column 5"),
            ("\"abc", "unterminated string (add a closing `\"`) at line 1, column 2"),
            (
                "[\"\\x\"]",
                "invalid escape sequence (write `\\\\` for a backslash) at line 1, column 4",
            ),
            (
                "\"\\ud800\"",
                "unpaired UTF-16 surrogate in a `\\u` escape (write both halves of the pair, or \
                 the character itself) at line 1, column 8",
            ),
            (
                "[01]",
                "expected a JSON value (such as `1.5`, `\"text\"` or `true`), found `01` at \
                 line 1, column 2",
            ),
            (
                "[True]",
                "expected a JSON value (such as `1.5`, `\"text\"` or `true`), found `True` at \
                 line 1, column 2",
            ),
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
        assert!(error.detail.contains("expected a finite number"), "{error}");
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
        assert!(syntax_error(&"[".repeat(100_000)).unwrap().detail.contains("64 levels"));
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
                // A number that overflows `f64` is still valid syntax; this reader checks the range
                // only when the number is read. Parse again with `IgnoredAny`, but discard inputs
                // with `\u`, because `IgnoredAny` does not check surrogate pairs.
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

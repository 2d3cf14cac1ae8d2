//! A serde deserializer over the tokens of `jiter`, which checks each value against its [`Rules`].
//!
//! `serde_json` cannot continue after an invalid value, describes types by their names in Rust,
//! accepts an array in place of an object, and quotes strings of any length in its errors.
//!
//! [`Reader`] owns the tokenizer and the findings. For each value, it gives serde a [`Value`], which
//! hands the contents of an array to [`Items`] and those of an object to [`Fields`]. A value that is
//! only out of range is recorded, and parsing continues. Any other error unwinds as a [`Stop`].

use std::fmt;

use jiter::{Jiter, JiterError, NumberInt, Peek};
use serde::de::value::{BorrowedStrDeserializer, StrDeserializer};
use serde::de::{self, DeserializeOwned, DeserializeSeed, MapAccess, SeqAccess, Visitor};

use super::rules::{ArrayRules, NumberRules, ObjectRules, Rules, StringRules, UnknownFields};
use super::syntax::syntax_problem;
use super::{Findings, Json, describe_string, pointer_token, take_text, truncate};
use crate::json::MAX_ERRORS;
use crate::problem::Problem;

/// Above this number, rounding could hide a fractional part.
const MAX_EXACT_INTEGER: f64 = (1_u64 << 53) as f64;

/// The state of the parsing of one text.
pub(crate) struct Reader<'de> {
    json: Json<'de>,
    tokens: Jiter<'de>,
    pub findings: Findings,
}

/// Why parsing stops. The innermost value turns the first two into `Invalid`.
#[derive(Debug, thiserror::Error)]
#[error("invalid JSON request")]
pub(crate) enum Stop {
    WrongType,
    /// A type has rejected the value, and describes what it expected.
    Expected(Box<str>),
    Syntax(Box<JiterError>),
    /// The error is among the findings.
    Invalid,
}

impl de::Error for Stop {
    fn custom<T: fmt::Display>(expected: T) -> Self {
        Self::Expected(expected.to_string().into())
    }

    fn invalid_type(_: de::Unexpected<'_>, _: &dyn de::Expected) -> Self {
        Self::WrongType
    }
}

impl From<JiterError> for Stop {
    #[cold]
    fn from(error: JiterError) -> Self {
        Self::Syntax(Box::new(error))
    }
}

/// The location of a value. It is displayed as a JSON pointer.
#[derive(Clone, Copy)]
enum Path<'p> {
    Root,
    Field(&'p Path<'p>, &'p str),
    Item(&'p Path<'p>, usize),
}

impl fmt::Display for Path<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Root => Ok(()),
            Self::Field(parent, name) => write!(f, "{parent}/{}", pointer_token(name)),
            Self::Item(parent, index) => write!(f, "{parent}/{index}"),
        }
    }
}

impl<'de> Reader<'de> {
    pub(crate) fn new(json: Json<'de>) -> Self {
        let findings = Findings { prefix: json.pointer.to_owned(), ..Findings::default() };
        Self { json, tokens: Jiter::new(json.text), findings }
    }

    /// Parses the whole text. Returns `None` if an error among the findings has stopped it.
    pub(crate) fn read_document<T: DeserializeOwned>(
        &mut self,
        rules: &'static Rules,
    ) -> Result<Option<T>, Problem> {
        let seed = std::marker::PhantomData;
        let mut read = || {
            let first = self.tokens.peek()?;
            let value = self.read(seed, rules, &Path::Root, first)?;
            self.tokens.finish()?;
            Ok(value)
        };
        match read() {
            Err(Stop::Syntax(error)) => Err(syntax_problem(self.json, &error)),
            parsed => Ok(parsed.ok()),
        }
    }

    /// Parses the next value, whose first byte is `first`.
    #[inline]
    fn read<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
        rules: &'static Rules,
        path: &Path<'_>,
        first: Peek,
    ) -> Result<S::Value, Stop> {
        let start = self.tokens.current_index();
        let earlier_errors = self.findings.errors.count();
        let value = Value { reader: self, rules, path, first };
        seed.deserialize(value).map_err(|stop| match stop {
            Stop::WrongType | Stop::Expected(_) => {
                self.report(stop, rules, path, start, earlier_errors)
            }
            Stop::Syntax(_) | Stop::Invalid => stop,
        })
    }

    /// Records why the value at `start` was rejected, unless that follows from an error within it.
    #[cold]
    fn report(
        &mut self,
        stop: Stop,
        rules: &Rules,
        path: &Path<'_>,
        start: usize,
        earlier_errors: u64,
    ) -> Stop {
        // A syntax error within the value takes precedence.
        if let Err(error) = Jiter::new(&self.json.text[start..]).next_skip() {
            return JiterError { index: start + error.index, ..error }.into();
        }
        match stop {
            Stop::Expected(_) if self.findings.errors.count() > earlier_errors => {}
            Stop::Expected(expected) => self.reject(path, start, || expected.into()),
            _ => self.reject(path, start, || rules.describe()),
        }
        Stop::Invalid
    }

    /// Records an error for the well-formed value at `start`.
    #[cold]
    fn reject(&mut self, path: &Path<'_>, start: usize, expected: impl FnOnce() -> String) {
        let text = &self.json.text[start..];
        self.record(path, || (expected(), describe_value(text)));
    }

    /// Records an error. `describe` returns what was expected and what was found.
    #[cold]
    fn record(&mut self, path: &Path<'_>, describe: impl FnOnce() -> (String, String)) {
        if self.findings.errors.count() >= MAX_ERRORS as u64 {
            self.findings.errors.omit();
            return;
        }
        let (expected, found) = describe();
        self.findings.reject(&path.to_string(), expected, found);
    }

    /// Reads an integer, also in forms such as `2.0` and `1e3`. An invalid one is recorded and
    /// replaced, so that further errors are found.
    #[inline(always)]
    fn integer(&mut self, rules: &NumberRules, path: &Path<'_>, first: Peek) -> Result<u64, Stop> {
        let start = self.tokens.current_index();
        let value = match self.tokens.known_int(first) {
            Ok(NumberInt::Int(value)) => u64::try_from(value).ok(),
            _ => parse_integer(self.tokens.known_number_bytes(first)?),
        };
        if let Some(value) = value
            && rules.accepts(value as f64)
        {
            return Ok(value);
        }
        self.reject(path, start, || rules.describe());
        Ok(rules.least_integer())
    }

    #[inline]
    fn float(&mut self, rules: &NumberRules, path: &Path<'_>, first: Peek) -> Result<f64, Stop> {
        let start = self.tokens.current_index();
        let value = self.tokens.known_float(first)?;
        if !rules.accepts(value) {
            self.reject(path, start, || rules.describe());
        }
        Ok(value)
    }
}

/// The next value of a reader.
struct Value<'a, 'de> {
    reader: &'a mut Reader<'de>,
    rules: &'static Rules,
    path: &'a Path<'a>,
    first: Peek,
}

impl Value<'_, '_> {
    /// Passes a string to `visit`. An invalid one is recorded and replaced, like an integer.
    fn string<T>(self, visit: impl FnOnce(&str) -> Result<T, Stop>) -> Result<T, Stop> {
        let Self { reader, rules, path, first } = self;
        let string = rules.string.as_ref().filter(|_| first == Peek::String);
        let StringRules { names, bytes } = string.ok_or(Stop::WrongType)?;
        let text = reader.tokens.known_str()?;
        let is_known = names.is_empty() || names.iter().any(|name| name == text);
        if is_known && bytes.contains(&text.len()) {
            return visit(text);
        }

        let found = if is_known { format!("{} bytes", text.len()) } else { describe_string(text) };
        let text = truncate(text);
        reader.record(path, || (rules.suggest(&text), found));
        visit(names.first().map_or("invalid", String::as_str))
    }
}

impl<'de> de::Deserializer<'de> for Value<'_, 'de> {
    type Error = Stop;

    #[inline]
    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Stop> {
        match self.first {
            Peek::String => self.deserialize_str(visitor),
            Peek::Array => self.deserialize_seq(visitor),
            Peek::Object => self.deserialize_map(visitor),
            Peek::True | Peek::False => self.deserialize_bool(visitor),
            Peek::Null if self.rules.accepts_null => self.deserialize_option(visitor),
            _ => self.deserialize_f64(visitor),
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Stop> {
        if self.first != Peek::Null || !self.rules.accepts_null {
            return visitor.visit_some(self);
        }
        self.reader.tokens.known_null()?;
        visitor.visit_none()
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Stop> {
        if !self.rules.accepts_boolean || !matches!(self.first, Peek::True | Peek::False) {
            return Err(Stop::WrongType);
        }
        visitor.visit_bool(self.reader.tokens.known_bool(self.first)?)
    }

    #[inline]
    fn deserialize_f64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Stop> {
        let Self { reader, rules, path, first } = self;
        match rules.number.as_ref().filter(|_| first.is_num()) {
            Some(rules) if rules.is_integer => {
                visitor.visit_u64(reader.integer(rules, path, first)?)
            }
            Some(rules) => visitor.visit_f64(reader.float(rules, path, first)?),
            None => Err(Stop::WrongType),
        }
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Stop> {
        self.string(|text| visitor.visit_str(text))
    }

    /// Passes on the unparsed text of the value, because JSON has no byte strings.
    fn deserialize_byte_buf<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Stop> {
        visitor.visit_bytes(take_text(&mut self.reader.tokens)?)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Stop> {
        let Self { reader, rules, path, first } = self;
        let rules = rules.array.as_ref().filter(|_| first == Peek::Array);
        let rules = rules.ok_or(Stop::WrongType)?;
        let next = reader.tokens.known_array()?;
        let mut items = Items { reader, rules, path, next, count: 0 };
        let value = visitor.visit_seq(&mut items);
        if matches!(value, Ok(_) | Err(Stop::Expected(_))) {
            items.finish()?;
        }
        value
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Stop> {
        let Self { reader, rules, path, first } = self;
        let rules = rules.object.as_ref().filter(|_| first == Peek::Object);
        let rules = rules.ok_or(Stop::WrongType)?;
        if let Some(rules) = &rules.values {
            return visitor.visit_map(Entries::new(reader, rules, path));
        }
        visitor.visit_map(Fields {
            reader,
            rules,
            path,
            current: None,
            seen: 0,
            non_null: 0,
            has_unknown_field: false,
        })
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Stop> {
        self.string(|name| visitor.visit_enum(StrDeserializer::new(name)))
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Stop> {
        self.deserialize_map(visitor)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Stop> {
        visitor.visit_newtype_struct(self)
    }

    #[inline]
    fn deserialize_u32<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Stop> {
        self.deserialize_f64(visitor)
    }

    fn deserialize_u64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Stop> {
        self.deserialize_f64(visitor)
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Stop> {
        self.deserialize_str(visitor)
    }

    serde::forward_to_deserialize_any! {
        i8 i16 i32 i64 u8 u16 f32 char bytes unit unit_struct tuple tuple_struct identifier ignored_any
    }
}

/// The items of an array.
struct Items<'a, 'de> {
    reader: &'a mut Reader<'de>,
    rules: &'static ArrayRules,
    path: &'a Path<'a>,
    /// The first byte of the next item.
    next: Option<Peek>,
    count: usize,
}

impl Items<'_, '_> {
    /// Skips the items beyond the limit, and checks the length.
    fn finish(&mut self) -> Result<(), Stop> {
        while let Some(first) = self.next {
            self.reader.tokens.known_skip(first)?;
            self.next = self.reader.tokens.array_step()?;
            self.count += 1;
        }
        if !self.rules.length.contains(&self.count) {
            let describe = || (self.rules.describe(), format!("length {}", self.count));
            self.reader.record(self.path, describe);
        }
        Ok(())
    }
}

impl<'de> SeqAccess<'de> for Items<'_, 'de> {
    type Error = Stop;

    #[inline]
    fn next_element_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Stop> {
        let Some(first) = self.next.filter(|_| self.count < *self.rules.length.end()) else {
            return Ok(None);
        };
        let path = Path::Item(self.path, self.count);
        let item = self.reader.read(seed, &self.rules.items, &path, first)?;
        self.count += 1;
        self.next = self.reader.tokens.array_step()?;
        Ok(Some(item))
    }

    /// Returns the length of an array of numbers. For an unlimited array of arrays, which is a dense
    /// matrix, returns an upper bound on the numbers in all of them.
    fn size_hint(&self) -> Option<usize> {
        let rest = &self.reader.json.text[self.reader.tokens.current_index()..];
        // A number and its comma take at least two bytes.
        match self.next? {
            Peek::Array if *self.rules.length.end() == usize::MAX => Some(rest.len() / 2),
            first if first.is_num() => {
                let list = &rest[..memchr::memchr(b']', rest)?];
                let commas = memchr::memchr_iter(b',', list).count();
                Some((commas.min(list.len() / 2) + 1).min(*self.rules.length.end()))
            }
            _ => None,
        }
    }
}

/// The known fields of an object. The others are handled here.
struct Fields<'a, 'de> {
    reader: &'a mut Reader<'de>,
    rules: &'static ObjectRules,
    path: &'a Path<'a>,
    /// The position in the rules of the latest known field.
    current: Option<usize>,
    /// The known fields that have occurred, as a bit mask of their positions in the rules.
    seen: u64,
    /// Those among them whose value is not `null`.
    non_null: u64,
    /// Whether an unknown field has been recorded as an error.
    has_unknown_field: bool,
}

impl Fields<'_, '_> {
    /// Advances to the value of the next known field, and returns its name.
    fn next_name(&mut self) -> Result<Option<&'static str>, Stop> {
        let mut is_first = self.current.is_none();
        loop {
            let tokens = &mut self.reader.tokens;
            let name = if is_first { tokens.known_object()? } else { tokens.next_key()? };
            let Some(name) = name else {
                self.check_required()?;
                return Ok(None);
            };

            let position = self.rules.position(name);
            if let Some(position) = position
                && self.seen & (1 << position) == 0
            {
                self.seen |= 1 << position;
                self.current = Some(position);
                return Ok(Some(&self.rules.fields[position].0));
            }

            let is_duplicate = position.is_some();
            if is_duplicate || self.rules.unknown_fields != UnknownFields::Ignore {
                let name = truncate(name);
                self.report_unexpected(&name);
            }
            self.reader.tokens.next_skip()?;
            is_first = false;
        }
    }

    /// Records an error for a duplicate or unknown field.
    fn report_unexpected(&mut self, name: &str) {
        let Self { reader, rules, .. } = self;
        let path = Path::Field(self.path, name);
        if matches!(self.path, Path::Root) && reader.json.skipped.contains(&name) {
            return;
        }
        if rules.position(name).is_some() {
            reader.record(&path, || ("a unique field name".into(), "a duplicate field".into()));
        } else {
            self.has_unknown_field = true;
            reader.record(&path, || (rules.suggest(name, "field"), "an unknown field".into()));
        }
    }

    fn check_required(&mut self) -> Result<(), Stop> {
        let Self { reader, rules, path, .. } = self;
        let missing = rules.required & !self.seen;
        let lacks_alternative = rules.alternatives != 0 && rules.alternatives & self.non_null == 0;
        if missing == 0 && !lacks_alternative {
            return Ok(());
        }

        // A misspelled alternative is one error, not two.
        let is_unexplained = lacks_alternative && !self.has_unknown_field;
        if is_unexplained && let Some((name, _)) = rules.select(rules.alternatives).next() {
            let describe = || (rules.list(rules.alternatives, "or"), "nothing".into());
            reader.record(&Path::Field(path, name), describe);
        }
        for (name, field) in rules.select(missing) {
            reader.record(&Path::Field(path, name), || (field.describe(), "nothing".into()));
        }
        Err(Stop::Invalid)
    }
}

impl<'de> MapAccess<'de> for Fields<'_, 'de> {
    type Error = Stop;

    fn next_key_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Stop> {
        let name = self.next_name()?;
        name.map(|name| seed.deserialize(BorrowedStrDeserializer::new(name))).transpose()
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Stop> {
        let position = self.current.expect("serde reads a key before its value");
        let (name, rules) = &self.rules.fields[position];
        let first = self.reader.tokens.peek()?;
        self.non_null |= u64::from(first != Peek::Null) << position;
        self.reader.read(seed, rules, &Path::Field(self.path, name), first)
    }
}

/// The entries of a map from names to values.
struct Entries<'a, 'de> {
    reader: &'a mut Reader<'de>,
    rules: &'static Rules,
    path: &'a Path<'a>,
    /// The start of the latest name, for the location of an error.
    current: Option<String>,
}

impl<'a, 'de> Entries<'a, 'de> {
    fn new(reader: &'a mut Reader<'de>, rules: &'static Rules, path: &'a Path<'a>) -> Self {
        Self { reader, rules, path, current: None }
    }
}

impl<'de> MapAccess<'de> for Entries<'_, 'de> {
    type Error = Stop;

    fn next_key_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Stop> {
        let tokens = &mut self.reader.tokens;
        let name =
            if self.current.is_none() { tokens.known_object()? } else { tokens.next_key()? };
        let Some(name) = name else { return Ok(None) };
        self.current = Some(truncate(name));
        seed.deserialize(StrDeserializer::new(name)).map(Some)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Stop> {
        let name = self.current.as_deref().expect("serde reads a key before its value");
        let first = self.reader.tokens.peek()?;
        self.reader.read(seed, self.rules, &Path::Field(self.path, name), first)
    }
}

/// Parses a number that the tokenizer did not accept as an integer, such as `2.0` or `1e3`.
#[cold]
fn parse_integer(token: &[u8]) -> Option<u64> {
    let text = std::str::from_utf8(token).ok()?;
    let is_integer =
        |value: &f64| (0.0..=MAX_EXACT_INTEGER).contains(value) && value.fract() == 0.0;
    text.parse().ok().or_else(|| text.parse().ok().filter(is_integer).map(|value| value as u64))
}

/// Describes the well-formed value at the start of `text`, as in "found …".
fn describe_value(text: &[u8]) -> String {
    let mut tokens = Jiter::new(text);
    match tokens.peek() {
        Ok(Peek::Object) => "an object".to_owned(),
        Ok(Peek::Array) => "an array".to_owned(),
        Ok(Peek::String) => describe_string(tokens.known_str().unwrap_or_default()),
        _ => truncate(&String::from_utf8_lossy(take_text(&mut tokens).unwrap_or_default())),
    }
}

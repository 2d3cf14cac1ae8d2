//! Parses requests into types that derive `Deserialize` and `JsonSchema`.
//!
//! The type is the only definition of a request. Its schema is published in the API reference, and
//! is enforced here while the text is parsed, so a limit such as `#[schemars(range(min = 1))]` is
//! written once. A request's `validate` function checks what involves several fields.
//!
//! Values that are out of range, unknown fields and the errors of `validate` are listed together.
//! Parsing stops at the first error of syntax or type, and after an object that lacks a field.

mod deserializer;
mod estimate;
pub(crate) mod limits;
mod numbers;
mod query;
mod rules;
mod syntax;

use deserializer::Reader;
pub use estimate::{BYTES_PER_NUMBER, count_byte, decoded_bytes, decoded_field_bytes};
use jiter::{Jiter, JiterResult, Peek};
pub use numbers::Numbers;
pub use query::Query;
use rules::Rules;
use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use syntax::syntax_problem;
pub use weir_formats::spelling;

use crate::json::{FieldError, FieldErrors};
use crate::problem::warning::Warning;
use crate::problem::{Problem, ProblemKind};

/// Maximum number of warnings that are returned for one request.
const MAX_WARNINGS: usize = 32;
const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

/// A type that defines a request, or a part of one.
///
/// An unknown field is an error, unless the type has `#[schemars(extend("additionalProperties" =
/// true))]`. Lengths of strings are counted in bytes.
///
/// serde buffers the contents of flattened fields and untagged enums. Those must therefore be
/// small, and must accept whatever their schema does.
pub trait Request: DeserializeOwned + JsonSchema + 'static {}

impl<T: DeserializeOwned + JsonSchema + 'static> Request for T {}

/// A JSON text that is to be parsed.
#[derive(Debug, Clone, Copy)]
pub struct Json<'a> {
    text: &'a [u8],
    pointer: &'a str,
    skipped: &'a [&'a str],
}

impl<'a> Json<'a> {
    /// Wraps `text`, without the byte order mark that some Windows programs add.
    pub fn new(text: &'a [u8]) -> Self {
        Self { text: text.strip_prefix(BYTE_ORDER_MARK).unwrap_or(text), pointer: "", skipped: &[] }
    }

    /// Sets the location of the text in the request, which prefixes the pointers of its errors.
    pub fn at(self, pointer: &'a str) -> Self {
        Self { pointer, ..self }
    }

    /// Ignores these top-level fields, which belong to the transport.
    pub(crate) fn skipping(self, skipped: &'a [&'a str]) -> Self {
        Self { skipped, ..self }
    }

    /// Parses the text as a `T`, and converts that with `validate`. Linear in the length of the text.
    ///
    /// `validate` returns `None` only after an error. It is also called for a value that is out of
    /// range.
    ///
    /// # Errors
    /// Returns a problem that lists the invalid fields by JSON pointer.
    pub fn read<T: Request, Valid>(
        self,
        validate: impl FnOnce(T, &mut Findings) -> Option<Valid>,
    ) -> Result<Valid, Problem> {
        // The tokenizer would not check the values that it skips.
        if let Err(error) = std::str::from_utf8(self.text) {
            let detail =
                format!("invalid UTF-8 at byte {}; encode the body as UTF-8", error.valid_up_to());
            return Err(Problem::new(ProblemKind::MalformedBody, detail));
        }
        let mut reader = Reader::new(self);
        let parsed = reader.read_document(Rules::of::<T>())?;
        let mut findings = reader.findings;
        let valid = parsed.and_then(|request| validate(request, &mut findings));
        findings.finish(valid)
    }

    /// Returns the top-level field `name` of an otherwise invalid request, if it is a valid `T`.
    pub fn field<T: Request>(self, name: &str) -> Option<T> {
        let mut found: Option<&'a [u8]> = None;
        self.for_each_field(|field, value| {
            if found.is_none() && field == name {
                found = Some(value);
            }
        });
        Json::new(found?).read(|value, _| Some(value)).ok()
    }

    /// Passes the name and the text of each top-level field to `visit`, up to the first syntax error.
    pub(crate) fn for_each_field(self, visit: impl FnMut(&str, &'a [u8])) {
        let _ = self.split_fields(visit);
    }

    /// Works like [`for_each_field`](Self::for_each_field).
    ///
    /// # Errors
    /// Fails if the text is not a well-formed object.
    pub(crate) fn split_fields(self, mut visit: impl FnMut(&str, &'a [u8])) -> Result<(), Problem> {
        let mut tokens = Jiter::new(self.text);
        let mut scan = || {
            let mut next = tokens.next_object()?.map(str::to_owned);
            while let Some(name) = next {
                visit(&name, take_text(&mut tokens)?);
                next = tokens.next_key()?.map(str::to_owned);
            }
            tokens.finish()
        };
        scan().map_err(|error| syntax_problem(self, &error))
    }

    pub fn is_array(self) -> bool {
        Jiter::new(self.text).peek() == Ok(Peek::Array)
    }

    /// Passes the text of each item of an array to `visit`.
    ///
    /// # Errors
    /// Fails if the text is not a well-formed array.
    pub(crate) fn for_each_item(self, mut visit: impl FnMut(&'a [u8])) -> Result<(), Problem> {
        let mut tokens = Jiter::new(self.text);
        let mut scan = || {
            let mut next = tokens.next_array()?;
            while next.is_some() {
                visit(take_text(&mut tokens)?);
                next = tokens.array_step()?;
            }
            tokens.finish()
        };
        scan().map_err(|error| syntax_problem(self, &error))
    }
}

/// Skips the next value, and returns its text.
fn take_text<'a>(tokens: &mut Jiter<'a>) -> JiterResult<&'a [u8]> {
    let first = tokens.peek()?;
    let start = tokens.current_index();
    tokens.known_skip(first)?;
    Ok(tokens.slice_to_current(start))
}

/// The errors and warnings of a request. Their pointers are relative to the text that is parsed.
#[derive(Debug, Default)]
pub struct Findings {
    prefix: String,
    errors: FieldErrors,
    warnings: Vec<Warning>,
}

impl Findings {
    /// Records the error "expected …, found …".
    pub fn reject(&mut self, pointer: &str, expected: impl Into<String>, found: impl Into<String>) {
        let pointer = self.locate(pointer);
        self.errors.push(FieldError { pointer, expected: expected.into(), found: found.into() });
    }

    /// Records an error unless the array at `pointer` has `expected` elements, one per `item`.
    pub fn check_length(
        &mut self,
        pointer: std::fmt::Arguments<'_>,
        found: usize,
        expected: usize,
        item: &str,
    ) {
        if found != expected {
            let expected = format!("length {expected} (one per {item})");
            self.reject(&pointer.to_string(), expected, format!("length {found}"));
        }
    }

    pub fn warn(&mut self, pointer: &str, detail: impl Into<String>) {
        if self.warnings.len() < MAX_WARNINGS {
            self.warnings.push(Warning { pointer: self.locate(pointer), detail: detail.into() });
        }
    }

    /// Warns about a field that is accepted for compatibility, if it is present.
    pub(crate) fn warn_if_present<T>(&mut self, pointer: &str, field: &Option<T>) {
        if field.is_some() {
            self.warn(pointer, "accepted for compatibility, but has no effect");
        }
    }

    pub(crate) fn take_warnings(&mut self) -> Vec<Warning> {
        std::mem::take(&mut self.warnings)
    }

    /// Returns the pointer into the whole request.
    pub fn locate(&self, pointer: &str) -> String {
        format!("{}{pointer}", self.prefix)
    }

    fn finish<Valid>(self, valid: Option<Valid>) -> Result<Valid, Problem> {
        if let Some(valid) = valid
            && self.errors.is_empty()
        {
            return Ok(valid);
        }
        Err(Problem::from_field_errors(ProblemKind::InvalidRequest, &self.errors))
    }
}

/// Describes a string for an error message.
pub fn describe_string(text: &str) -> String {
    format!("the string \"{}\"", truncate(text))
}

/// Escapes the name of a field for a JSON pointer.
fn pointer_token(name: &str) -> String {
    truncate(name).replace('~', "~0").replace('/', "~1")
}

fn truncate(text: &str) -> String {
    const MAX_QUOTED_CHARS: usize = 40;
    match text.char_indices().nth(MAX_QUOTED_CHARS) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

#[cfg(test)]
mod tests;

//! JSON errors: syntax errors, and well-formed values that fail validation.

/// Maximum number of field errors that are stored. Further errors are only counted.
pub const MAX_ERRORS: usize = 32;

/// An error in the JSON syntax (RFC 8259).
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{detail} at line {line}, column {column}")]
pub struct SyntaxError {
    /// JSON pointer to the value that was being read.
    pub pointer: String,
    /// Line of the JSON text on which the syntax error is, starting at 1.
    pub line: usize,
    /// Column of the JSON syntax error within its line, in bytes, starting at 1.
    pub column: usize,
    pub detail: String,
}

/// A well-formed value that is invalid for its field. It is reported as "expected …, found …".
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FieldError {
    /// Location of the invalid value: a JSON pointer (RFC 6901) into the document, empty for the
    /// whole document, or `?name` for a query parameter.
    pub pointer: String,
    pub expected: String,
    pub found: String,
}

impl FieldError {
    /// Returns the error for an invalid query parameter. `found` is the raw value, which is
    /// truncated to 40 characters.
    pub fn invalid_parameter(name: &str, expected: &str, found: &str) -> Self {
        Self {
            pointer: format!("?{name}"),
            expected: expected.to_owned(),
            found: format!("`{}`", found.chars().take(40).collect::<String>()),
        }
    }

    /// Returns the error for a required query parameter that is absent.
    pub fn missing_parameter(name: &str, expected: &str) -> Self {
        Self { found: "nothing".to_owned(), ..Self::invalid_parameter(name, expected, "") }
    }

    /// Returns the error for an unknown query parameter. Its value is not echoed, because it may be
    /// a misplaced API key.
    pub fn unknown_parameter(name: &str, expected: &str) -> Self {
        Self {
            pointer: format!("?{name}"),
            expected: expected.to_owned(),
            found: "an unknown parameter".to_owned(),
        }
    }
}

/// The validation errors found in a request's fields. The first 32 are stored, and the rest are
/// only counted.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FieldErrors {
    list: Vec<FieldError>,
    omitted: u64,
}

impl FieldErrors {
    pub fn push(&mut self, error: FieldError) {
        self.push_with(|| error);
    }

    /// Counts an error, and builds it only if it is stored.
    pub fn push_with(&mut self, error: impl FnOnce() -> FieldError) {
        if self.list.len() < MAX_ERRORS {
            self.list.push(error());
        } else {
            self.omitted += 1;
        }
    }

    pub fn is_empty(&self) -> bool {
        self.list.is_empty()
    }

    /// Returns the stored validation errors of a request's fields, in the order in which they were
    /// found.
    pub fn list(&self) -> &[FieldError] {
        &self.list
    }

    /// Returns the number of errors that were counted but not stored.
    pub fn omitted(&self) -> u64 {
        self.omitted
    }
}

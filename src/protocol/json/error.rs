//! What can be wrong with a JSON text: that it is none, or that values are not what their places need.
//! Knows nothing of reading.

/// Most faults that are kept; further ones are counted.
const MAX_ERRORS: usize = 32;

/// A text that is not JSON (RFC 8259).
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{detail} at line {line}, column {column}")]
pub struct SyntaxError {
    /// JSON pointer to the value that was being read.
    pub pointer: String,
    /// Counts from 1.
    pub line: usize,
    /// In bytes, counts from 1.
    pub column: usize,
    pub detail: String,
}

/// A value that is JSON, but not what its place needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FieldError {
    /// JSON pointer (RFC 6901) to the value; empty for the whole text.
    pub pointer: String,
    pub expected: String,
    pub found: String,
}

impl FieldError {
    /// A parameter of an address, `found` as it was sent.
    pub fn invalid_parameter(name: &str, expected: &str, found: &str) -> Self {
        Self {
            pointer: format!("?{name}"),
            expected: expected.to_owned(),
            found: format!("`{}`", found.chars().take(40).collect::<String>()),
        }
    }

    /// A parameter that there is not. What it holds is not repeated: it may be a key that was put there by mistake.
    pub fn unknown_parameter(name: &str, expected: &str) -> Self {
        Self {
            pointer: format!("?{name}"),
            expected: expected.to_owned(),
            found: "another parameter".to_owned(),
        }
    }
}

/// The faults found so far, bounded.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FieldErrors {
    list: Vec<FieldError>,
    omitted: u64,
}

impl FieldErrors {
    pub fn push(&mut self, error: FieldError) {
        if self.list.len() < MAX_ERRORS {
            self.list.push(error);
        } else {
            self.omitted += 1;
        }
    }

    pub fn is_empty(&self) -> bool {
        self.list.is_empty()
    }

    /// The first faults, in the order in which they were found.
    pub fn list(&self) -> &[FieldError] {
        &self.list
    }

    /// How many more there were.
    pub fn omitted(&self) -> u64 {
        self.omitted
    }
}

//! The errors in the fields of a request.

/// Maximum number of field errors that are stored. Further errors are only counted.
pub const MAX_ERRORS: usize = 32;

/// A well-formed value that is invalid for its field. It is reported as "expected …, found …".
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FieldError {
    /// Location of the invalid value: a JSON pointer (RFC 6901) into the document, empty for the
    /// whole document, or `?name` for a query parameter.
    pub pointer: String,
    pub expected: String,
    pub found: String,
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
        if self.list.len() < MAX_ERRORS {
            self.list.push(error);
        } else {
            self.omit();
        }
    }

    /// Counts an error without storing it.
    pub fn omit(&mut self) {
        self.omitted += 1;
    }

    /// Returns the number of errors, stored or not.
    pub fn count(&self) -> u64 {
        self.list.len() as u64 + self.omitted
    }

    /// Turns the pointers into an object into those of query parameters.
    pub(crate) fn point_into_query(&mut self) {
        for error in &mut self.list {
            error.pointer = error.pointer.replacen('/', "?", 1);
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

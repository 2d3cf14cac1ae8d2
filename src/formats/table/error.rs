//! The errors of all tables.

/// An error from reading a table of edges, injections or values. Line numbers are 1-based.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum TableError {
    /// The file has another recognized format, such as a workbook.
    #[error("unsupported file format: {found}; {hint}")]
    WrongFormat {
        /// A description of the format.
        found: &'static str,
        /// Advice on how to get a file that can be read.
        hint: &'static str,
    },
    /// A header, a row or a cell is not valid at its position.
    #[error("line {line}: expected {expected}, found {found}")]
    Unexpected {
        /// The line at which the row starts.
        line: usize,
        /// A description of what is valid there.
        expected: String,
        /// What was found instead, and perhaps what to do.
        found: String,
    },
    /// A number, a name or a column can be read in two ways.
    #[error("line {line}: {readings}; {hint}")]
    Ambiguous {
        /// The line at which the row starts.
        line: usize,
        /// A description of both readings.
        readings: String,
        /// Advice on how to make the meaning clear.
        hint: &'static str,
    },
    /// A column changes the flows in a way that the table alone does not determine.
    #[error("line {line}: cannot apply the column `{column}`: {reason}")]
    Unsupported {
        /// The line at which the row starts.
        line: usize,
        /// The name in the header.
        column: String,
        /// Why, and what to do instead.
        reason: &'static str,
    },
    /// A column would be ignored, although its name resembles that of a missing optional one.
    #[error(
        "line {line}: unknown column `{found}`; did you mean `{intended}`? That is {meaning}. \
         Rename the column, or remove it"
    )]
    MisnamedColumn {
        /// The line of the header.
        line: usize,
        /// The name in the header.
        found: String,
        /// The optional column that it resembles.
        intended: &'static str,
        /// What that column holds.
        meaning: &'static str,
    },
}

impl TableError {
    pub(crate) fn unexpected(
        line: usize,
        expected: impl Into<String>,
        found: impl Into<String>,
    ) -> Self {
        Self::Unexpected { line, expected: expected.into(), found: found.into() }
    }
}

/// Quotes the start of a cell for a message.
pub(crate) fn quoted(cell: &str) -> String {
    if cell.is_empty() { "an empty cell".to_owned() } else { format!("`{cell:.40}`") }
}

/// Describes a cell that should be a number. It is quoted only if it has no letters, because a
/// file that is no table at all may hold secrets.
pub(crate) fn concealed(cell: &str) -> String {
    if cell.contains(char::is_alphabetic) { "other text".to_owned() } else { quoted(cell) }
}

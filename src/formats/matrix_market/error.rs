//! The errors of the Matrix Market and Harwell-Boeing readers.

/// An error from reading a Matrix Market or Harwell-Boeing file. Lines and columns are 1-based, and
/// columns count bytes.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum MatrixMarketError {
    /// A token is missing or is not valid at its position.
    #[error("line {line}, column {column}: expected {expected}, found {found}")]
    Syntax {
        /// The line at which the error was detected.
        line: usize,
        /// The column at which the invalid token starts.
        column: usize,
        /// A description of what is valid at this position.
        expected: String,
        /// The invalid token, or a description of what is there instead.
        found: String,
    },
    /// The matrix file is valid but uses a feature of its format that the reader does not support,
    /// such as complex values.
    #[error("line {line}: {feature} is not supported; {hint}")]
    Unsupported {
        /// The line at which the error was detected.
        line: usize,
        /// The unsupported feature, as a noun phrase.
        feature: &'static str,
        /// Advice on how to get a file that can be read.
        hint: &'static str,
    },
    /// A size or count exceeds what the reader supports.
    #[error("line {line}: found {found} {quantity}, expected at most {limit}; {hint}")]
    TooLarge {
        /// The line at which the error was detected.
        line: usize,
        /// What is counted, as a plural noun such as "entries".
        quantity: &'static str,
        /// The size or count that exceeds `limit`.
        found: u64,
        /// The largest supported value.
        limit: usize,
        /// Advice on how to get a file that can be read.
        hint: &'static str,
    },
    /// The file ends before all the data that it declares.
    #[error(
        "too few {quantity}: expected {expected}, found {found}; check whether the file was \
         truncated after line {line}"
    )]
    Truncated {
        /// The last line that was read.
        line: usize,
        /// What is counted, as a plural noun such as "entries".
        quantity: &'static str,
        /// The declared count.
        expected: usize,
        /// The number that was read before the end of the file.
        found: usize,
    },
    /// The file has more data than it declares.
    #[error(
        "line {line}: too many {quantity}: expected {expected}; remove the extra lines or correct \
         the matrix size"
    )]
    TrailingData {
        /// The first line with excess data.
        line: usize,
        /// What is counted, as a plural noun such as "entries".
        quantity: &'static str,
        /// The declared count.
        expected: usize,
    },
    /// The shape of the right-hand side does not match the matrix.
    #[error(
        "line {line}: expected a vector of {expected} by 1 (one value per matrix row), found \
         {rows} by {cols}"
    )]
    BShape {
        /// The line at which the error was detected.
        line: usize,
        /// The number of rows of the matrix.
        expected: usize,
        /// The number of rows of the right-hand side in the file.
        rows: usize,
        /// The number of columns of the right-hand side in the file.
        cols: usize,
    },
    /// A data line of the matrix file does not match the format that the file's header declares.
    #[error("line {line}: expected {declared}, found {found}; {hint}")]
    HeaderMismatch {
        /// The line at which the error was detected.
        line: usize,
        /// What the header requires of a data line.
        declared: &'static str,
        /// What the line contains instead.
        found: String,
        /// Advice on how to make the header and the data agree.
        hint: &'static str,
    },
    /// A symmetric or skew-symmetric matrix stores both triangles, and they disagree.
    #[error(
        "entry ({row}, {col}) is {below} and entry ({col}, {row}) is {above}, but the matrix is \
         declared {declared}; correct one of them or declare the matrix `general`"
    )]
    AsymmetricEntries {
        /// The 1-based row of the entry below the diagonal.
        row: usize,
        /// The 1-based column of the entry below the diagonal.
        col: usize,
        /// The value at `(row, col)`, with duplicates summed.
        below: f64,
        /// The value at `(col, row)`, with duplicates summed.
        above: f64,
        /// The kind of symmetry that the header declares.
        declared: &'static str,
    },
    /// The input is not a matrix text file but has another recognized format, such as a MATLAB
    /// file.
    #[error("unsupported file format: {found}; {hint}")]
    WrongFormat {
        /// A description of the format that was recognized.
        found: &'static str,
        /// Advice on how to get a file that can be read.
        hint: &'static str,
    },
    /// Reading or decompressing the input failed.
    #[error(
        "cannot read line {line}: {message}; check that the file is readable and not corrupted"
    )]
    Io {
        /// The line that could not be read.
        line: usize,
        /// The message of the underlying I/O error.
        message: String,
    },
}

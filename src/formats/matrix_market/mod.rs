//! Reads and writes matrices and right-hand sides in the Matrix Market format (Boisvert, Pozo,
//! Remington 1996). Also reads Harwell-Boeing matrices (`harwell_boeing`).
//!
//! The readers guarantee that indices are in range and values are finite. Assembly checks whether
//! they form a valid system, and sums duplicate entries.
//!
//! Supported layouts are `coordinate` and `array`; fields are `real`, `integer` and `pattern` (all
//! ones); symmetries are `general`, `symmetric` and `skew-symmetric`. The header is
//! case-insensitive, comments and blank lines may appear anywhere after it, and lines may end in LF
//! or CRLF.

mod blocks;
mod harwell_boeing;
mod lines;
mod signatures;
mod symmetry;
mod write;

pub use harwell_boeing::declared_entries;

pub use write::{write_matrix, write_vector};

use std::io::BufRead;

use weir_solver::advanced::MatrixArrays;

use blocks::read_records;
use lines::LineReader;

/// Size limits for a matrix file. Allocations grow with the data actually read, never with the
/// declared size.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReadLimits {
    /// Maximum number of rows, and of columns.
    pub max_order: usize,
    /// Maximum number of entries after a symmetric matrix is expanded. The zeros of a dense matrix
    /// count.
    pub max_entries: usize,
}

impl Default for ReadLimits {
    fn default() -> Self {
        Self { max_order: u32::MAX as usize, max_entries: 500_000_000 }
    }
}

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

/// A matrix as read from a file. Symmetric storage is expanded, but entries are not sorted and
/// duplicates are not summed.
#[derive(Debug, Clone, PartialEq)]
pub struct RawMatrix {
    /// The number of rows, which may differ from `cols`.
    pub rows: usize,
    /// The number of columns.
    pub cols: usize,
    /// The entries, with zero-based indices.
    pub arrays: MatrixArrays,
    /// The right-hand side, if a Harwell-Boeing file includes one.
    pub b: Option<Vec<f64>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Layout {
    Coordinate,
    Array,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Field {
    Real,
    Integer,
    Pattern,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Symmetry {
    General,
    Symmetric,
    Skew,
}

impl Symmetry {
    /// Returns the maximum number of matrix entries that one stored entry expands to.
    fn entries_per_line(self) -> usize {
        if self == Self::General { 1 } else { 2 }
    }
}

const COMPLEX_HINT: &str =
    "use the equivalent real system [Re A, -Im A; Im A, Re A] of twice the size";

#[derive(Debug, Clone, Copy)]
struct Header {
    layout: Layout,
    field: Field,
    symmetry: Symmetry,
}

/// Reads a Matrix Market or Harwell-Boeing matrix, in time linear in the input. Allocates 16 bytes
/// per entry read.
///
/// # Errors
/// Returns the first error in the input, with its line number.
pub fn read_matrix(
    input: impl BufRead,
    limits: ReadLimits,
) -> Result<RawMatrix, MatrixMarketError> {
    let mut lines = LineReader::new(input);
    if !lines.starts_with_banner()? {
        return harwell_boeing::read(&mut lines, limits);
    }
    let header = read_header(&mut lines)?;
    match header.layout {
        Layout::Coordinate => read_coordinates(&mut lines, header, limits),
        Layout::Array => read_array(&mut lines, header, limits),
    }
}

/// Reads the right-hand side of a system with `order` unknowns.
///
/// The input is either an `order` by 1 Matrix Market matrix, or plain text with one number per line
/// and comments that start with `%` or `#`. `order` may be untrusted, because allocations grow with
/// the data actually read.
///
/// # Errors
/// Returns the first error in the input, with its line number. Returns
/// [`MatrixMarketError::BShape`] if the declared size is not `order` by 1.
pub fn read_b(input: impl BufRead, order: usize) -> Result<Vec<f64>, MatrixMarketError> {
    let mut lines = LineReader::new(input);
    if !lines.starts_with_banner()? {
        return read_plain(&mut lines, order);
    }

    let header = read_header(&mut lines)?;
    if header.symmetry != Symmetry::General {
        return Err(lines.unsupported(
            "a vector declared symmetric",
            "write it as an n by 1 `array real general` matrix",
        ));
    }

    // No entry limit is needed: the size is compared with `order` before anything is allocated.
    let limits = ReadLimits { max_entries: usize::MAX, ..ReadLimits::default() };
    let size_line = read_size_line(&mut lines, header, limits)?;
    if (size_line.rows, size_line.cols) != (order, 1) {
        let SizeLine { rows, cols, .. } = size_line;
        return Err(MatrixMarketError::BShape {
            line: lines.line_number(),
            expected: order,
            rows,
            cols,
        });
    }

    match header.layout {
        Layout::Array => read_values(&mut lines, header, order),
        Layout::Coordinate => {
            let entries = read_coordinate_lines(&mut lines, header, size_line)?;
            sum_entries(&lines, entries, order)
        }
    }
}

/// Maximum number of implicit zeros in a sparse right-hand side. Each takes 8 bytes once the vector
/// is dense, so an untrusted declared size could otherwise exhaust memory.
const MAX_SPARSE_B_ZEROS: usize = 1 << 24;

/// Converts a sparse vector to a dense one, summing duplicate entries.
fn sum_entries<R: BufRead>(
    lines: &LineReader<R>,
    entries: Triplets,
    order: usize,
) -> Result<Vec<f64>, MatrixMarketError> {
    if order > entries.values.len().saturating_add(MAX_SPARSE_B_ZEROS) {
        return Err(lines.unsupported(
            "a sparse vector with more than 2^24 empty rows",
            "write it as an n by 1 `array real general` matrix",
        ));
    }
    let mut b = vec![0.0; order];
    for (&row, value) in entries.rows.iter().zip(entries.values) {
        b[row as usize] += value;
        if !b[row as usize].is_finite() {
            let expected = format!("a finite sum of the entries in row {}", row + 1);
            return Err(lines.eof_error(expected, "infinity"));
        }
    }
    Ok(b)
}

/// Parses the `%%MatrixMarket` header line, which must have been peeked.
fn read_header<R: BufRead>(lines: &mut LineReader<R>) -> Result<Header, MatrixMarketError> {
    let mut line = lines.next_raw()?.expect("the header line has been peeked");
    line.next_token();
    line.keyword(&["matrix"])?;

    let layout = match line.keyword(&["coordinate", "array"])? {
        0 => Layout::Coordinate,
        _ => Layout::Array,
    };
    let fields = ["real", "integer", "pattern", "double", "unsigned-integer", "complex"];
    let field = match line.keyword(&fields)? {
        0 | 3 => Field::Real,
        1 | 4 => Field::Integer,
        2 => Field::Pattern,
        _ => return Err(line.unsupported("a complex matrix", COMPLEX_HINT)),
    };
    let symmetry = match line.keyword(&["general", "symmetric", "skew-symmetric", "hermitian"])? {
        0 => Symmetry::General,
        2 => Symmetry::Skew,
        // A real Hermitian matrix is symmetric.
        _ => Symmetry::Symmetric,
    };

    line.expect_end()?;
    if (layout, field) == (Layout::Array, Field::Pattern) {
        return Err(line.unsupported("`array pattern`", "change the header to `array real`"));
    }
    Ok(Header { layout, field, symmetry })
}

/// The line after a Matrix Market header that declares the numbers of rows and columns and how many
/// data lines follow.
#[derive(Debug, Clone, Copy)]
struct SizeLine {
    rows: usize,
    cols: usize,
    /// Number of data lines, one per stored entry, that follow the size line of a Matrix Market
    /// file.
    lines: usize,
}

fn read_size_line<R: BufRead>(
    lines: &mut LineReader<R>,
    header: Header,
    limits: ReadLimits,
) -> Result<SizeLine, MatrixMarketError> {
    let expected = match header.layout {
        Layout::Coordinate => "a size line (rows, columns, entries)",
        Layout::Array => "a size line (rows, columns)",
    };
    let Some(mut line) = lines.next_line()? else {
        return Err(lines.eof_error(expected.to_owned(), "the end of the file"));
    };

    let (sizes, declared, hint) = match header.layout {
        Layout::Coordinate => (
            3,
            "three sizes (rows, columns, entries) in a `coordinate` file",
            "add the number of entries if it is missing, and remove anything else",
        ),
        Layout::Array => {
            let hint =
                "change the header to `coordinate` if each line has a row, a column and a value";
            (2, "two sizes (rows, columns) in an `array` file", hint)
        }
    };

    if line.tokens().any(|word| word.contains(&b',')) {
        let expected = "sizes separated by spaces instead of commas";
        return Err(line.whole_line().syntax_error(expected.to_owned()));
    }
    if line.tokens().count() != sizes {
        return Err(line.whole_line().header_mismatch(declared, hint));
    }

    let rows = line.size("rows", limits.max_order)?;
    let cols = line.size("columns", limits.max_order)?;
    if header.symmetry != Symmetry::General && rows != cols {
        let expected = format!("as many columns as rows ({rows}) in a symmetric matrix");
        return Err(line.syntax_error(expected));
    }

    let count = match header.layout {
        Layout::Coordinate => {
            line.size("entries", limits.max_entries / header.symmetry.entries_per_line())?
        }
        Layout::Array => {
            let total = rows as u128 * cols as u128;
            if total > limits.max_entries as u128 {
                let found = u64::try_from(total).unwrap_or(u64::MAX);
                return Err(line.too_large("entries", found, limits.max_entries));
            }
            match header.symmetry {
                Symmetry::General => rows * cols,
                Symmetry::Symmetric => rows * (rows + 1) / 2,
                Symmetry::Skew => rows * rows.saturating_sub(1) / 2,
            }
        }
    };

    line.expect_end()?;
    Ok(SizeLine { rows, cols, lines: count })
}

/// Matrix entries in file order, with 0-based indices.
#[derive(Default)]
struct Triplets {
    rows: Vec<u32>,
    cols: Vec<u32>,
    values: Vec<f64>,
    /// The upper-triangle entries of a symmetric matrix, set aside until `merge_triangles`.
    above: Vec<(u32, u32, f64)>,
}

impl Triplets {
    fn push(&mut self, row: u32, col: u32, value: f64) {
        self.rows.push(row);
        self.cols.push(col);
        self.values.push(value);
    }

    fn into_arrays(self) -> MatrixArrays {
        let Self { rows, cols, values, above } = self;
        assert!(above.is_empty(), "`merge_triangles` must be called first");
        MatrixArrays::Coordinates { row_indices: rows, col_indices: cols, values }
    }
}

fn read_coordinates<R: BufRead>(
    lines: &mut LineReader<R>,
    header: Header,
    limits: ReadLimits,
) -> Result<RawMatrix, MatrixMarketError> {
    let size_line = read_size_line(lines, header, limits)?;
    let entries =
        read_coordinate_lines(lines, header, size_line)?.merge_triangles(header.symmetry)?;
    let arrays = entries.into_arrays();
    Ok(RawMatrix { rows: size_line.rows, cols: size_line.cols, arrays, b: None })
}

fn read_coordinate_lines<R: BufRead>(
    lines: &mut LineReader<R>,
    header: Header,
    size_line: SizeLine,
) -> Result<Triplets, MatrixMarketError> {
    read_records(lines, "entries", size_line.lines, |line, entries: &mut Triplets| {
        let row = line.index("row", size_line.rows)?;
        let col = line.index("column", size_line.cols)?;
        let value = match header.field {
            Field::Real => line.real(),
            Field::Integer => line.integer(),
            Field::Pattern => Ok(1.0),
        };
        let value = value.map_err(|error| {
            if line.is_token_missing() {
                line.header_mismatch(
                    "a value after the indices",
                    "change the header to `pattern` if all values are 1",
                )
            } else {
                error
            }
        })?;
        entries.add_entry(header.symmetry, (row, col, value), line)?;
        line.expect_end().map_err(|error| match header.field {
            Field::Pattern => {
                let hint = "change the header to `real` to use the values";
                line.header_mismatch("no value in a `pattern` file", hint)
            }
            Field::Real | Field::Integer => error,
        })
    })
}

fn read_array<R: BufRead>(
    lines: &mut LineReader<R>,
    header: Header,
    limits: ReadLimits,
) -> Result<RawMatrix, MatrixMarketError> {
    let SizeLine { rows, cols, lines: count } = read_size_line(lines, header, limits)?;
    let column_major = read_values(lines, header, count)?;
    let mut values = vec![0.0; rows * cols];
    match header.symmetry {
        Symmetry::General => {
            for (index, value) in column_major.into_iter().enumerate() {
                values[index % rows * cols + index / rows] = value;
            }
        }
        Symmetry::Symmetric | Symmetry::Skew => {
            let skew = header.symmetry == Symmetry::Skew;
            let positions = (0..cols)
                .flat_map(|col| (col + usize::from(skew)..rows).map(move |row| (row, col)));
            for ((row, col), value) in positions.zip(column_major) {
                values[row * cols + col] = value;
                if row != col {
                    values[col * cols + row] = if skew { -value } else { value };
                }
            }
        }
    }
    Ok(RawMatrix { rows, cols, arrays: MatrixArrays::Dense { values }, b: None })
}

fn read_values<R: BufRead>(
    lines: &mut LineReader<R>,
    header: Header,
    count: usize,
) -> Result<Vec<f64>, MatrixMarketError> {
    let quantity = match header.symmetry {
        Symmetry::General => "values",
        Symmetry::Symmetric => "values on and below the diagonal",
        Symmetry::Skew => "values below the diagonal",
    };
    read_records(lines, quantity, count, |line, values: &mut Vec<f64>| {
        values.push(match header.field {
            Field::Integer => line.integer()?,
            Field::Real | Field::Pattern => line.real()?,
        });
        line.expect_end().map_err(|_| {
            let hint = "put each value on its own line, in column-major order";
            line.header_mismatch("one value per line in an `array` file", hint)
        })
    })
}

/// Maximum number of values to preallocate. Longer vectors grow as they are read.
const MAX_RESERVED_ENTRIES: usize = 1 << 16;

fn read_plain<R: BufRead>(
    lines: &mut LineReader<R>,
    order: usize,
) -> Result<Vec<f64>, MatrixMarketError> {
    let mut values = Vec::with_capacity(order.min(MAX_RESERVED_ENTRIES));
    while let Some(mut line) = lines.next_plain_line()? {
        if values.len() == order {
            return Err(lines.trailing_data("numbers (one per matrix row)", order));
        }
        values.push(line.real().map_err(|_| line.unquoted_error("a finite number"))?);
        line.expect_end().map_err(|_| line.unquoted_error("one number per line"))?;
    }
    if values.len() < order {
        return Err(lines.truncated("numbers (one per matrix row)", order, values.len()));
    }
    Ok(values)
}

//! Matrix Market text (Boisvert, Pozo, Remington 1996): matrices and right-hand sides, from any reader,
//! to any writer. Knows no files. What is read is in range and finite; whether it makes a system is for
//! `assembly` to say. Matrices in Harwell-Boeing form are read, too (`harwell_boeing`).
//!
//! Read: `coordinate` and `array`; `real`, `integer`, `pattern` (ones); `general`, `symmetric`,
//! `skew-symmetric`. The header in any case, comments and blank lines anywhere after it, LF or CRLF.
//! Duplicates stay in the arrays and are summed by assembly.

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

/// What a file may claim and hold. Memory follows what was read, never what was claimed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReadLimits {
    /// Largest number of rows, and of columns.
    pub max_order: usize,
    /// Largest number of entries after mirroring; dense ones count all.
    pub max_entries: usize,
}

impl Default for ReadLimits {
    fn default() -> Self {
        Self { max_order: u32::MAX as usize, max_entries: 500_000_000 }
    }
}

/// Why a text is not taken. Lines and columns count from 1, columns in bytes.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum MatrixMarketError {
    #[error("line {line}, column {column}: expected {expected}, found {found}")]
    Syntax { line: usize, column: usize, expected: String, found: String },
    /// Legal Matrix Market that no real system can be made of.
    #[error("line {line}: `{feature}` is not supported; {hint}")]
    Unsupported { line: usize, feature: &'static str, hint: &'static str },
    #[error("line {line}: {found} {quantity}, the limit is {limit}")]
    TooLarge { line: usize, quantity: &'static str, found: u64, limit: usize },
    #[error("the text ends after line {line} with {found} {quantity}, expected {expected}")]
    Truncated { line: usize, quantity: &'static str, expected: usize, found: usize },
    #[error("line {line}: expected {expected} {quantity}, found more")]
    TrailingData { line: usize, quantity: &'static str, expected: usize },
    /// The right-hand side does not fit the matrix.
    #[error("line {line}: expected a right-hand side of {expected} by 1, found {rows} by {cols}")]
    RhsShape { line: usize, expected: usize, rows: usize, cols: usize },
    /// The lines are not what the header says.
    #[error("line {line}: the header promises {declared}, found {found}; {hint}")]
    HeaderMismatch { line: usize, declared: &'static str, found: String, hint: &'static str },
    /// A symmetric matrix of which both triangles are stored, and not the same.
    #[error(
        "({row}, {col}) is {below} and ({col}, {row}) is {above}, but the matrix is declared {declared}; \
         declare it general if both count"
    )]
    AsymmetricEntries { row: usize, col: usize, below: f64, above: f64, declared: &'static str },
    /// Another kind of file.
    #[error("this is {found}; {hint}")]
    WrongFormat { found: &'static str, hint: &'static str },
    #[error("line {line}: {message}")]
    Io { line: usize, message: String },
}

/// A matrix as it was written: mirrored, but neither sorted nor summed.
#[derive(Debug, Clone, PartialEq)]
pub struct RawMatrix {
    pub rows: usize,
    pub cols: usize,
    pub arrays: MatrixArrays,
    /// Harwell-Boeing files may hold one.
    pub rhs: Option<Vec<f64>>,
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
    /// Entries that one line may become.
    fn entries_per_line(self) -> usize {
        if self == Self::General { 1 } else { 2 }
    }
}

const COMPLEX_HINT: &str =
    "write it as the real system [Re A, -Im A; Im A, Re A] of twice the size";

#[derive(Debug, Clone, Copy)]
struct Header {
    layout: Layout,
    field: Field,
    symmetry: Symmetry,
}

/// Reads one matrix. O(text); 16 bytes an entry, growing with what is read.
///
/// # Errors
/// The first thing wrong, with its line.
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

/// Reads the right-hand side of a system of `order` unknowns: Matrix Market, `order` by 1, or one number
/// a line with comments after `%` or `#`. `order` may be a mere claim: what is allocated follows what is
/// read.
///
/// # Errors
/// The first thing wrong, with its line; [`MatrixMarketError::RhsShape`] when the sizes differ.
pub fn read_rhs(input: impl BufRead, order: usize) -> Result<Vec<f64>, MatrixMarketError> {
    let mut lines = LineReader::new(input);
    if !lines.starts_with_banner()? {
        return read_plain(&mut lines, order);
    }
    let header = read_header(&mut lines)?;
    if header.symmetry != Symmetry::General {
        return Err(lines.unsupported(
            "a symmetric right-hand side",
            "write it as `array real general`, n by 1",
        ));
    }
    // Compared with `order` before anything is made of it.
    let limits = ReadLimits { max_entries: usize::MAX, ..ReadLimits::default() };
    let size_line = read_size_line(&mut lines, header, limits)?;
    if (size_line.rows, size_line.cols) != (order, 1) {
        let SizeLine { rows, cols, .. } = size_line;
        return Err(MatrixMarketError::RhsShape {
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

/// Rows of a sparse right-hand side that may have no entry: nothing but the claim bounds their number,
/// and each takes 8 bytes.
const MAX_SPARSE_RHS_ZEROS: usize = 1 << 24;

/// Adds up a sparse vector; what is not stored is 0.
fn sum_entries<R: BufRead>(
    lines: &LineReader<R>,
    entries: Triplets,
    order: usize,
) -> Result<Vec<f64>, MatrixMarketError> {
    if order > entries.values.len().saturating_add(MAX_SPARSE_RHS_ZEROS) {
        return Err(lines.unsupported(
            "a sparse right-hand side of so many rows with so few entries",
            "write it as `array real general`, n by 1",
        ));
    }
    let mut rhs = vec![0.0; order];
    for (&row, value) in entries.rows.iter().zip(entries.values) {
        rhs[row as usize] += value;
        if !rhs[row as usize].is_finite() {
            let expected = format!("a finite sum of the entries of row {}", row + 1);
            return Err(lines.eof_error(expected, "infinity"));
        }
    }
    Ok(rhs)
}

/// Reads the line with the banner, which was looked at.
fn read_header<R: BufRead>(lines: &mut LineReader<R>) -> Result<Header, MatrixMarketError> {
    let mut line = lines.next_raw()?.expect("the line with the banner is held back");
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
        _ => return Err(line.unsupported("complex", COMPLEX_HINT)),
    };
    let symmetry = match line.keyword(&["general", "symmetric", "skew-symmetric", "hermitian"])? {
        0 => Symmetry::General,
        2 => Symmetry::Skew,
        // A real Hermitian matrix is symmetric.
        _ => Symmetry::Symmetric,
    };
    line.expect_end()?;
    if (layout, field) == (Layout::Array, Field::Pattern) {
        return Err(line.unsupported("array pattern", "an array has values: write `array real`"));
    }
    Ok(Header { layout, field, symmetry })
}

/// The line of sizes.
#[derive(Debug, Clone, Copy)]
struct SizeLine {
    rows: usize,
    cols: usize,
    /// Lines that follow.
    lines: usize,
}

fn read_size_line<R: BufRead>(
    lines: &mut LineReader<R>,
    header: Header,
    limits: ReadLimits,
) -> Result<SizeLine, MatrixMarketError> {
    let expected = match header.layout {
        Layout::Coordinate => "the line of sizes: rows, columns, entries",
        Layout::Array => "the line of sizes: rows, columns",
    };
    let Some(mut line) = lines.next_line()? else {
        return Err(lines.eof_error(expected.to_owned(), "the end of the text"));
    };
    let (sizes, declared, hint) = match header.layout {
        Layout::Coordinate => {
            (3, "`coordinate`, three sizes (rows, columns, entries)", "add the number of entries")
        }
        Layout::Array => {
            let hint = "write `coordinate` if the lines hold a row, a column and a value";
            (2, "`array`, two sizes (rows, columns)", hint)
        }
    };
    if line.tokens().any(|word| word.contains(&b',')) {
        let expected = "sizes with blanks between them, not commas";
        return Err(line.whole_line().syntax_error(expected.to_owned()));
    }
    if line.tokens().count() != sizes {
        return Err(line.whole_line().header_mismatch(declared, hint));
    }
    let rows = line.size("rows", limits.max_order)?;
    let cols = line.size("columns", limits.max_order)?;
    if header.symmetry != Symmetry::General && rows != cols {
        return Err(line.syntax_error("as many columns as rows in a symmetric matrix".to_owned()));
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

/// Entries as written, indices from 0.
#[derive(Default)]
struct Triplets {
    rows: Vec<u32>,
    cols: Vec<u32>,
    values: Vec<f64>,
    /// Of a symmetric matrix, what stands above the diagonal, until `joined`.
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
        assert!(above.is_empty(), "triangles were joined");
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
    Ok(RawMatrix { rows: size_line.rows, cols: size_line.cols, arrays, rhs: None })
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
        let value = value.map_err(|error| match line.is_token_missing() {
            true => line.header_mismatch("a value on each line", "write `pattern` if all are 1"),
            false => error,
        })?;
        entries.add_entry(header.symmetry, (row, col, value), line)?;
        line.expect_end().map_err(|error| match header.field {
            Field::Pattern => {
                let hint = "write `real` if the values count";
                line.header_mismatch("`pattern`, no values", hint)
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
    Ok(RawMatrix { rows, cols, arrays: MatrixArrays::Dense { values }, rhs: None })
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
            let hint = "write the values one below the other, column by column";
            line.header_mismatch("`array`, one value a line", hint)
        })
    })
}

/// Reserved in advance at most; a longer text grows as it is read.
const MAX_RESERVED_ENTRIES: usize = 1 << 16;

fn read_plain<R: BufRead>(
    lines: &mut LineReader<R>,
    order: usize,
) -> Result<Vec<f64>, MatrixMarketError> {
    let mut values = Vec::with_capacity(order.min(MAX_RESERVED_ENTRIES));
    while let Some(mut line) = lines.next_plain_line()? {
        if values.len() == order {
            return Err(lines.trailing_data("numbers", order));
        }
        values.push(line.real()?);
        line.expect_end()?;
    }
    if values.len() < order {
        return Err(lines.truncated("numbers", order, values.len()));
    }
    Ok(values)
}

//! Matrix Market text (Boisvert, Pozo, Remington 1996): matrices and right-hand sides, from any reader,
//! to any writer. Knows no files. What is read is in range and finite; whether it makes a system is for
//! `assembly` to say. Matrices in Harwell-Boeing form are read, too (`harwell_boeing`).
//!
//! Read: `coordinate` and `array`; `real`, `integer`, `pattern` (ones); `general`, `symmetric`,
//! `skew-symmetric`. The header in any case, comments and blank lines anywhere after it, LF or CRLF.
//! Duplicates stay in the arrays and are summed by assembly.

mod blocks;
mod foreign;
mod harwell_boeing;
mod lines;
mod triangles;
mod write;

pub use harwell_boeing::entries_announced;

pub use write::{write_matrix, write_vector};

use std::io::BufRead;

use weir_solver::advanced::MatrixArrays;

use blocks::read_records;
use lines::LineReader;

/// What a file may claim and hold. Memory follows what was read, never what was claimed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReadLimits {
    /// Largest number of rows, and of columns.
    pub order_max: usize,
    /// Largest number of entries after mirroring; dense ones count all.
    pub entries_max: usize,
}

impl Default for ReadLimits {
    fn default() -> Self {
        Self { order_max: u32::MAX as usize, entries_max: 500_000_000 }
    }
}

/// Why a text is not taken. Lines and columns count from 1, columns in bytes.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum MatrixMarketError {
    #[error("line {line}, column {column}: expected {expected}, found {found}")]
    Syntax { line: usize, column: usize, expected: String, found: String },
    /// Legal Matrix Market that no real system can be made of.
    #[error("line {line}: `{feature}` is not supported; {instead}")]
    Unsupported { line: usize, feature: &'static str, instead: &'static str },
    #[error("line {line}: {found} {quantity}, the limit is {limit}")]
    TooLarge { line: usize, quantity: &'static str, found: u64, limit: usize },
    #[error("the text ends after line {line} with {found} {quantity}, expected {expected}")]
    Truncated { line: usize, quantity: &'static str, expected: usize, found: usize },
    #[error("line {line}: expected {expected} {quantity}, found more")]
    Surplus { line: usize, quantity: &'static str, expected: usize },
    /// The right-hand side does not fit the matrix.
    #[error("line {line}: expected a right-hand side of {expected} by 1, found {rows} by {cols}")]
    RhsShape { line: usize, expected: usize, rows: usize, cols: usize },
    /// The lines are not what the header says.
    #[error("line {line}: the header promises {promised}, found {found}; {instead}")]
    Contradiction { line: usize, promised: &'static str, found: String, instead: &'static str },
    /// A symmetric matrix of which both triangles are stored, and not the same.
    #[error(
        "({row}, {col}) is {below} and ({col}, {row}) is {above}, but the matrix is declared {declared}; \
         declare it general if both count"
    )]
    Triangles { row: usize, col: usize, below: f64, above: f64, declared: &'static str },
    /// Another kind of file.
    #[error("this is {found}; {instead}")]
    Foreign { found: &'static str, instead: &'static str },
    #[error("line {line}: {message}")]
    Io { line: usize, message: String },
}

/// A matrix as it was written: mirrored, but neither sorted nor summed.
#[derive(Debug, Clone, PartialEq)]
pub struct MarketMatrix {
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
enum Mirror {
    General,
    Symmetric,
    Skew,
}

impl Mirror {
    /// Entries that one line may become.
    fn copies(self) -> usize {
        if self == Self::General { 1 } else { 2 }
    }
}

const COMPLEX_INSTEAD: &str =
    "write it as the real system [Re A, -Im A; Im A, Re A] of twice the size";

#[derive(Debug, Clone, Copy)]
struct Header {
    layout: Layout,
    field: Field,
    mirror: Mirror,
}

/// Reads one matrix. O(text); 16 bytes an entry, growing with what is read.
///
/// # Errors
/// The first thing wrong, with its line.
pub fn read_matrix(
    input: impl BufRead,
    limits: ReadLimits,
) -> Result<MarketMatrix, MatrixMarketError> {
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
    if header.mirror != Mirror::General {
        return Err(lines.unsupported(
            "a symmetric right-hand side",
            "write it as `array real general`, n by 1",
        ));
    }
    // Compared with `order` before anything is made of it.
    let limits = ReadLimits { entries_max: usize::MAX, ..ReadLimits::default() };
    let shape = read_shape(&mut lines, header, limits)?;
    if (shape.rows, shape.cols) != (order, 1) {
        let Shape { rows, cols, .. } = shape;
        return Err(MatrixMarketError::RhsShape {
            line: lines.number(),
            expected: order,
            rows,
            cols,
        });
    }
    match header.layout {
        Layout::Array => read_values(&mut lines, header, order),
        Layout::Coordinate => {
            let read = read_coordinate_lines(&mut lines, header, shape)?;
            sum_of_entries(&lines, read, order)
        }
    }
}

/// Rows of a sparse right-hand side that may have no entry: nothing but the claim bounds their number,
/// and each takes 8 bytes.
const SPARSE_RHS_ZEROS_MAX: usize = 1 << 24;

/// Adds up a sparse vector; what is not stored is 0.
fn sum_of_entries<R: BufRead>(
    lines: &LineReader<R>,
    entries: Entries,
    order: usize,
) -> Result<Vec<f64>, MatrixMarketError> {
    if order > entries.values.len().saturating_add(SPARSE_RHS_ZEROS_MAX) {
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
            return Err(lines.at_end(expected, "infinity"));
        }
    }
    Ok(rhs)
}

/// Reads the line with the banner, which was looked at.
fn read_header<R: BufRead>(lines: &mut LineReader<R>) -> Result<Header, MatrixMarketError> {
    let mut line = lines.next_raw()?.expect("the line with the banner is held back");
    line.next_word();
    line.word(&["matrix"])?;
    let layout = match line.word(&["coordinate", "array"])? {
        0 => Layout::Coordinate,
        _ => Layout::Array,
    };
    let fields = ["real", "integer", "pattern", "double", "unsigned-integer", "complex"];
    let field = match line.word(&fields)? {
        0 | 3 => Field::Real,
        1 | 4 => Field::Integer,
        2 => Field::Pattern,
        _ => return Err(line.unsupported("complex", COMPLEX_INSTEAD)),
    };
    let mirror = match line.word(&["general", "symmetric", "skew-symmetric", "hermitian"])? {
        0 => Mirror::General,
        2 => Mirror::Skew,
        // A real Hermitian matrix is symmetric.
        _ => Mirror::Symmetric,
    };
    line.end()?;
    if (layout, field) == (Layout::Array, Field::Pattern) {
        return Err(line.unsupported("array pattern", "an array has values: write `array real`"));
    }
    Ok(Header { layout, field, mirror })
}

/// The line of sizes.
#[derive(Debug, Clone, Copy)]
struct Shape {
    rows: usize,
    cols: usize,
    /// Lines that follow.
    lines: usize,
}

fn read_shape<R: BufRead>(
    lines: &mut LineReader<R>,
    header: Header,
    limits: ReadLimits,
) -> Result<Shape, MatrixMarketError> {
    let expected = match header.layout {
        Layout::Coordinate => "the line of sizes: rows, columns, entries",
        Layout::Array => "the line of sizes: rows, columns",
    };
    let Some(mut line) = lines.next_line()? else {
        return Err(lines.at_end(expected.to_owned(), "the end of the text"));
    };
    let (sizes, promised, instead) = match header.layout {
        Layout::Coordinate => {
            (3, "`coordinate`, three sizes (rows, columns, entries)", "add the number of entries")
        }
        Layout::Array => {
            let instead = "write `coordinate` if the lines hold a row, a column and a value";
            (2, "`array`, two sizes (rows, columns)", instead)
        }
    };
    if line.words().any(|word| word.contains(&b',')) {
        let expected = "sizes with blanks between them, not commas";
        return Err(line.whole_line().syntax_here(expected.to_owned()));
    }
    if line.words().count() != sizes {
        return Err(line.whole_line().contradiction(promised, instead));
    }
    let rows = line.size("rows", limits.order_max)?;
    let cols = line.size("columns", limits.order_max)?;
    if header.mirror != Mirror::General && rows != cols {
        return Err(line.syntax_here("as many columns as rows in a symmetric matrix".to_owned()));
    }
    let count = match header.layout {
        Layout::Coordinate => line.size("entries", limits.entries_max / header.mirror.copies())?,
        Layout::Array => {
            let whole = rows as u128 * cols as u128;
            if whole > limits.entries_max as u128 {
                let found = u64::try_from(whole).unwrap_or(u64::MAX);
                return Err(line.too_large("entries", found, limits.entries_max));
            }
            match header.mirror {
                Mirror::General => rows * cols,
                Mirror::Symmetric => rows * (rows + 1) / 2,
                Mirror::Skew => rows * rows.saturating_sub(1) / 2,
            }
        }
    };
    line.end()?;
    Ok(Shape { rows, cols, lines: count })
}

/// Entries as written, indices from 0.
#[derive(Default)]
struct Entries {
    rows: Vec<u32>,
    cols: Vec<u32>,
    values: Vec<f64>,
    /// Of a symmetric matrix, what stands above the diagonal, until `joined`.
    above: Vec<(u32, u32, f64)>,
}

impl Entries {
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
) -> Result<MarketMatrix, MatrixMarketError> {
    let shape = read_shape(lines, header, limits)?;
    let entries = read_coordinate_lines(lines, header, shape)?.joined(header.mirror)?;
    let arrays = entries.into_arrays();
    Ok(MarketMatrix { rows: shape.rows, cols: shape.cols, arrays, rhs: None })
}

fn read_coordinate_lines<R: BufRead>(
    lines: &mut LineReader<R>,
    header: Header,
    shape: Shape,
) -> Result<Entries, MatrixMarketError> {
    read_records(lines, "entries", shape.lines, |line, entries: &mut Entries| {
        let row = line.index("row", shape.rows)?;
        let col = line.index("column", shape.cols)?;
        let value = match header.field {
            Field::Real => line.real(),
            Field::Integer => line.integer(),
            Field::Pattern => Ok(1.0),
        };
        let value = value.map_err(|error| match line.found_nothing() {
            true => line.contradiction("a value on each line", "write `pattern` if all are 1"),
            false => error,
        })?;
        entries.take(header.mirror, (row, col, value), line)?;
        line.end().map_err(|error| match header.field {
            Field::Pattern => {
                let instead = "write `real` if the values count";
                line.contradiction("`pattern`, no values", instead)
            }
            Field::Real | Field::Integer => error,
        })
    })
}

fn read_array<R: BufRead>(
    lines: &mut LineReader<R>,
    header: Header,
    limits: ReadLimits,
) -> Result<MarketMatrix, MatrixMarketError> {
    let Shape { rows, cols, lines: count } = read_shape(lines, header, limits)?;
    let by_columns = read_values(lines, header, count)?;
    let mut values = vec![0.0; rows * cols];
    match header.mirror {
        Mirror::General => {
            for (at, value) in by_columns.into_iter().enumerate() {
                values[at % rows * cols + at / rows] = value;
            }
        }
        Mirror::Symmetric | Mirror::Skew => {
            let skew = header.mirror == Mirror::Skew;
            let places = (0..cols)
                .flat_map(|col| (col + usize::from(skew)..rows).map(move |row| (row, col)));
            for ((row, col), value) in places.zip(by_columns) {
                values[row * cols + col] = value;
                if row != col {
                    values[col * cols + row] = if skew { -value } else { value };
                }
            }
        }
    }
    Ok(MarketMatrix { rows, cols, arrays: MatrixArrays::Dense { values }, rhs: None })
}

fn read_values<R: BufRead>(
    lines: &mut LineReader<R>,
    header: Header,
    count: usize,
) -> Result<Vec<f64>, MatrixMarketError> {
    let quantity = match header.mirror {
        Mirror::General => "values",
        Mirror::Symmetric => "values on and below the diagonal",
        Mirror::Skew => "values below the diagonal",
    };
    read_records(lines, quantity, count, |line, values: &mut Vec<f64>| {
        values.push(match header.field {
            Field::Integer => line.integer()?,
            Field::Real | Field::Pattern => line.real()?,
        });
        line.end().map_err(|_| {
            let instead = "write the values one below the other, column by column";
            line.contradiction("`array`, one value a line", instead)
        })
    })
}

/// Reserved in advance at most; a longer text grows as it is read.
const RESERVED_ENTRIES_MAX: usize = 1 << 16;

fn read_plain<R: BufRead>(
    lines: &mut LineReader<R>,
    order: usize,
) -> Result<Vec<f64>, MatrixMarketError> {
    let mut values = Vec::with_capacity(order.min(RESERVED_ENTRIES_MAX));
    while let Some(mut line) = lines.next_plain_line()? {
        if values.len() == order {
            return Err(lines.surplus("numbers", order));
        }
        values.push(line.real()?);
        line.end()?;
    }
    if values.len() < order {
        return Err(lines.truncated("numbers", order, values.len()));
    }
    Ok(values)
}

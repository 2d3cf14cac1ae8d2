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
mod error;
mod harwell_boeing;
mod header;
mod lines;
mod symmetry;
mod vector;
mod write;

use std::io::BufRead;

use blocks::read_records;
pub use error::MatrixMarketError;
pub use harwell_boeing::declared_entries;
use header::{Field, Header, Layout, SizeLine, Symmetry, read_header, read_size_line};
use lines::LineReader;
pub(crate) use lines::parse_fortran_real;
pub use vector::read_b;
use weir_solver::advanced::MatrixArrays;
pub use write::{write_matrix, write_vector};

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
    read_records(lines, "entries", size_line.data_lines, |line, entries: &mut Triplets| {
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

/// Reads a dense matrix, and converts it from column-major to row-major order.
fn read_array<R: BufRead>(
    lines: &mut LineReader<R>,
    header: Header,
    limits: ReadLimits,
) -> Result<RawMatrix, MatrixMarketError> {
    let SizeLine { rows, cols, data_lines } = read_size_line(lines, header, limits)?;
    let column_major = read_values(lines, header, data_lines)?;

    let mut values = vec![0.0; rows * cols];
    match header.symmetry {
        Symmetry::General => {
            for (index, value) in column_major.into_iter().enumerate() {
                let row = index % rows;
                let col = index / rows;
                values[row * cols + col] = value;
            }
        }
        Symmetry::Symmetric | Symmetry::Skew => {
            // The file has the lower triangle, without the diagonal if the matrix is skew-symmetric.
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

//! Reads a right-hand side from a Matrix Market file.

use std::io::BufRead;

use super::header::{Layout, SizeLine, Symmetry, read_header, read_size_line};
use super::lines::LineReader;
use super::{MatrixMarketError, ReadLimits, Triplets, read_coordinate_lines, read_values};

/// Reads the right-hand side of a system with `order` unknowns.
///
/// The input is an `order` by 1 matrix. `order` may be untrusted, because allocations grow with the
/// data actually read.
///
/// # Errors
/// Returns the first error in the input, with its line number. Returns
/// [`MatrixMarketError::BShape`] if the declared size is not `order` by 1.
pub fn read_b(input: impl BufRead, order: usize) -> Result<Vec<f64>, MatrixMarketError> {
    let mut lines = LineReader::new(input);
    if !lines.starts_with_banner()? {
        return Err(lines.line().unquoted_error("`%%MatrixMarket`"));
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

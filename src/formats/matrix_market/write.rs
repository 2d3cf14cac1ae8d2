//! Matrix Market writers whose output round-trips bit for bit.

use std::io::{self, Write};

use weir_solver::CsrMatrix;
use weir_solver::advanced::Rows;

/// Writes `matrix` row by row as `coordinate real`. If `A` equals `Aᵀ` bit for bit, it is written
/// as `symmetric`, which halves the size; otherwise as `general`.
///
/// # Errors
/// Returns any error from `output`.
pub fn write_matrix(
    output: &mut impl Write,
    matrix: &CsrMatrix,
    comments: &[String],
) -> io::Result<()> {
    let rows = Rows::from_matrix(matrix);
    let symmetric = matrix.rows() == matrix.cols() && is_symmetric(rows);
    let is_written = |row: usize, col: u32| !symmetric || col as usize <= row;
    let count = match symmetric {
        true => (0..rows.count())
            .map(|row| rows.cols(row).iter().filter(|&&col| is_written(row, col)).count())
            .sum(),
        false => matrix.nnz(),
    };
    let symmetry = if symmetric { "symmetric" } else { "general" };
    writeln!(output, "%%MatrixMarket matrix coordinate real {symmetry}")?;
    write_comments(output, comments)?;
    writeln!(output, "{} {} {count}", matrix.rows(), matrix.cols())?;
    let mut formatter = NumberFormatter::default();
    for row in 0..rows.count() {
        let (cols, values) = rows.row(row);
        for (&col, &value) in cols.iter().zip(values).filter(|&(&col, _)| is_written(row, col)) {
            output.write_all(formatter.index(row + 1))?;
            output.write_all(b" ")?;
            output.write_all(formatter.index(col as usize + 1))?;
            output.write_all(b" ")?;
            output.write_all(formatter.real(value))?;
            output.write_all(b"\n")?;
        }
    }
    Ok(())
}

/// Writes `values` as an n by 1 `array real general` matrix.
///
/// # Errors
/// Returns any error from `output`.
pub fn write_vector(
    output: &mut impl Write,
    values: &[f64],
    comments: &[String],
) -> io::Result<()> {
    writeln!(output, "%%MatrixMarket matrix array real general")?;
    write_comments(output, comments)?;
    writeln!(output, "{} 1", values.len())?;
    let mut formatter = NumberFormatter::default();
    for &value in values {
        output.write_all(formatter.real(value))?;
        output.write_all(b"\n")?;
    }
    Ok(())
}

fn write_comments(output: &mut impl Write, comments: &[String]) -> io::Result<()> {
    comments
        .iter()
        .flat_map(|comment| comment.lines())
        .try_for_each(|line| writeln!(output, "% {line}"))
}

fn is_symmetric(rows: Rows<'_>) -> bool {
    let has_mirror = |row: usize, col: u32, value: f64| {
        let (cols, values) = rows.row(col as usize);
        cols.binary_search(&(row as u32))
            .is_ok_and(|index| values[index].to_bits() == value.to_bits())
    };
    (0..rows.count()).all(|row| rows.entries(row).all(|(col, value)| has_mirror(row, col, value)))
}

#[derive(Default)]
struct NumberFormatter {
    integer: itoa::Buffer,
    real: zmij::Buffer,
}

impl NumberFormatter {
    fn index(&mut self, index: usize) -> &[u8] {
        self.integer.format(index).as_bytes()
    }

    /// Formats `value` with the fewest digits that round-trip, omitting a trailing `.0`.
    fn real(&mut self, value: f64) -> &[u8] {
        let text = self.real.format(value);
        text.strip_suffix(".0").unwrap_or(text).as_bytes()
    }
}

//! Matrix Market writers whose output round-trips bit for bit.

use std::io::{self, Write};

use weir_solver::CsrMatrix;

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
    let symmetric = matrix.rows() == matrix.cols() && is_symmetric(matrix);
    let written = || matrix.iter().filter(|(_, (row, col))| !symmetric || col <= row);
    let count = written().count();
    let symmetry = if symmetric { "symmetric" } else { "general" };
    writeln!(output, "%%MatrixMarket matrix coordinate real {symmetry}")?;
    write_comments(output, comments)?;
    writeln!(output, "{} {} {count}", matrix.rows(), matrix.cols())?;
    let mut formatter = NumberFormatter::default();
    for (&value, (row, col)) in written() {
        output.write_all(formatter.index(row as usize + 1))?;
        output.write_all(b" ")?;
        output.write_all(formatter.index(col as usize + 1))?;
        output.write_all(b" ")?;
        output.write_all(formatter.real(value))?;
        output.write_all(b"\n")?;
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

fn is_symmetric(matrix: &CsrMatrix) -> bool {
    matrix.iter().all(|(value, (row, col))| {
        let mirror = matrix.get(col as usize, row as usize);
        mirror.is_some_and(|mirror| mirror.to_bits() == value.to_bits())
    })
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

//! Writes vectors in `.npy` format, for `numpy.load`.

use std::io::{self, Write};

use super::ARRAY_MAGIC;

/// The header of an `.npy` file is padded so that the array data starts at a multiple of this many
/// bytes.
const ALIGNMENT: usize = 64;

/// Writes `x` as a 1-dimensional `float64` array.
///
/// # Errors
/// Returns any error from `output`.
pub fn write_vector(output: &mut impl Write, x: &[f64]) -> io::Result<()> {
    let mut header =
        format!("{{'descr': '<f8', 'fortran_order': False, 'shape': ({},), }}", x.len());
    let unaligned = ARRAY_MAGIC.len() + 4 + header.len() + 1;
    header.extend(std::iter::repeat_n(' ', unaligned.next_multiple_of(ALIGNMENT) - unaligned));
    header.push('\n');
    output.write_all(ARRAY_MAGIC)?;
    output.write_all(&[1, 0])?;
    output.write_all(&(header.len() as u16).to_le_bytes())?;
    output.write_all(header.as_bytes())?;
    x.iter().try_for_each(|value| output.write_all(&value.to_le_bytes()))
}

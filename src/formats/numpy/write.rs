//! Writes vectors as `.npy` files, for `numpy.load`, and linear systems as `.npz` archives, for
//! `scipy.sparse.load_npz`.

use std::io::{self, BufWriter, Write};

use rawzip::ZipArchiveWriter;
use weir_solver::advanced::Rows;

use super::ARRAY_MAGIC;

/// The header of an `.npy` file is padded so that the array data starts at a multiple of this many
/// bytes.
const ALIGNMENT: usize = 64;

/// Writes `x` as a 1-dimensional `float64` array.
///
/// # Errors
/// Returns any error from `output`.
pub fn write_vector(output: &mut impl Write, x: &[f64]) -> io::Result<()> {
    write_header(output, "<f8", &format!("({},)", x.len()))?;
    x.iter().try_for_each(|value| output.write_all(&value.to_le_bytes()))
}

/// Writes an uncompressed archive with the square `matrix` in SciPy's CSR layout, `rhs` as the
/// array `b`, and `version` as the scalar `system_version`.
///
/// # Errors
/// Returns any error from `output`.
pub fn write_system(
    output: impl Write,
    matrix: Rows<'_>,
    rhs: &[f64],
    version: u64,
) -> io::Result<()> {
    let mut archive = ZipArchiveWriter::new(output);
    let mut add = |name: &str, write: &dyn Fn(&mut dyn Write) -> io::Result<()>| {
        let name = format!("{name}.npy");
        let (mut entry, config) =
            archive.new_file(name.as_str()).start().map_err(io::Error::other)?;
        let mut member = BufWriter::new(config.wrap(&mut entry));
        write(&mut member)?;
        let member = member.into_inner().map_err(io::IntoInnerError::into_error)?;
        let (_, descriptor) = member.finish().map_err(io::Error::other)?;
        entry.finish(descriptor).map(drop).map_err(io::Error::other)
    };
    add("format", &|output| write_scalar(output, "|S3", b"csr"))?;
    add("shape", &|output| write_indices(output, &[matrix.count() as u32; 2]))?;
    add("indptr", &|output| write_indices(output, matrix.pointers))?;
    add("indices", &|output| write_indices(output, matrix.indices))?;
    add("data", &|mut output| write_vector(&mut output, matrix.values))?;
    add("b", &|mut output| write_vector(&mut output, rhs))?;
    add("system_version", &|output| write_scalar(output, "<u8", &version.to_le_bytes()))?;
    archive.finish().map(drop).map_err(io::Error::other)
}

fn write_indices(output: &mut dyn Write, indices: &[u32]) -> io::Result<()> {
    write_header(output, "<u4", &format!("({},)", indices.len()))?;
    indices.iter().try_for_each(|index| output.write_all(&index.to_le_bytes()))
}

fn write_scalar(output: &mut dyn Write, dtype: &str, bytes: &[u8]) -> io::Result<()> {
    write_header(output, dtype, "()")?;
    output.write_all(bytes)
}

/// Writes the header of an array. `shape` is a Python tuple.
fn write_header(output: &mut dyn Write, dtype: &str, shape: &str) -> io::Result<()> {
    let mut header = format!("{{'descr': '{dtype}', 'fortran_order': False, 'shape': {shape}, }}");
    let unaligned = ARRAY_MAGIC.len() + 4 + header.len() + 1;
    header.extend(std::iter::repeat_n(' ', unaligned.next_multiple_of(ALIGNMENT) - unaligned));
    header.push('\n');
    output.write_all(ARRAY_MAGIC)?;
    output.write_all(&[1, 0])?;
    output.write_all(&(header.len() as u16).to_le_bytes())?;
    output.write_all(header.as_bytes())
}

//! Writes vectors as `.npy` files, for `numpy.load`, and linear systems and their solutions as
//! `.npz` archives.

use std::io::{self, BufWriter, Write};

use rawzip::ZipArchiveWriter;
use weir_solver::BlockSolution;
use weir_solver::advanced::Rows;

use super::ARRAY_MAGIC;

/// The header of an `.npy` file is padded so that the array data starts at a multiple of this many
/// bytes.
const ALIGNMENT: usize = 64;

/// The major and minor version of the format. Version 1 stores the length of the header as a `u16`.
const VERSION: [u8; 2] = [1, 0];

/// The order in which an array stores its elements: by rows or by columns.
#[derive(Clone, Copy)]
enum Order {
    C,
    Fortran,
}

/// Writes `x` as a 1-dimensional `float64` array.
///
/// # Errors
/// Returns any error from `output`.
pub fn write_vector(output: &mut impl Write, x: &[f64]) -> io::Result<()> {
    write_header(output, "<f8", Order::C, &format!("({},)", x.len()))?;
    x.iter().try_for_each(|value| output.write_all(&value.to_le_bytes()))
}

/// Writes an uncompressed archive with the square `matrix` in SciPy's CSR layout, the array `b`,
/// and `version` as the scalar `system_version`.
///
/// # Errors
/// Returns any error from `output`.
pub fn write_system(
    output: impl Write,
    matrix: Rows<'_>,
    b: &[f64],
    version: u64,
) -> io::Result<()> {
    write_archive(
        output,
        &[
            ("format", &|output| write_scalar(output, "|S3", b"csr")),
            ("shape", &|output| write_indices(output, &[matrix.count() as u32; 2])),
            ("indptr", &|output| write_indices(output, matrix.pointers())),
            ("indices", &|output| write_indices(output, matrix.indices())),
            ("data", &|mut output| write_vector(&mut output, matrix.values())),
            ("b", &|mut output| write_vector(&mut output, b)),
            ("system_version", &|output| write_scalar(output, "<u8", &version.to_le_bytes())),
        ],
    )
}

/// Writes an uncompressed archive with the solutions as the columns of the `order` × k array `x`;
/// `residual_norms`, `error_bounds` and `error_bound_kinds` of length k; and the scalars `iterative`
/// and `system_version`.
///
/// # Errors
/// Returns any error from `output`.
pub fn write_block_solution(
    output: impl Write,
    solution: &BlockSolution,
    order: usize,
    version: u64,
) -> io::Result<()> {
    let BlockSolution { x, residual_norms, error_bounds, is_iterative, .. } = solution;
    let columns = residual_norms.len();
    let bounds: Vec<f64> = error_bounds.iter().map(|bound| bound.absolute).collect();

    let write_x = |output: &mut dyn Write| {
        write_header(output, "<f8", Order::Fortran, &format!("({order}, {columns})"))?;
        x.iter().try_for_each(|value| output.write_all(&value.to_le_bytes()))
    };
    let write_kinds = |output: &mut dyn Write| {
        let mut kinds = error_bounds.iter().map(|bound| bound.kind.as_str());
        let width = kinds.clone().map(str::len).max().unwrap_or(1);
        write_header(output, &format!("|S{width}"), Order::C, &format!("({columns},)"))?;
        kinds.try_for_each(|kind| write!(output, "{kind:\0<width$}"))
    };

    write_archive(
        output,
        &[
            ("x", &write_x),
            ("residual_norms", &|mut output| write_vector(&mut output, residual_norms)),
            ("error_bounds", &|mut output| write_vector(&mut output, &bounds)),
            ("error_bound_kinds", &write_kinds),
            ("iterative", &|output| write_scalar(output, "|b1", &[u8::from(*is_iterative)])),
            ("system_version", &|output| write_scalar(output, "<u8", &version.to_le_bytes())),
        ],
    )
}

/// The name of an array in an archive, and the function that writes it.
type Member<'a> = (&'a str, &'a dyn Fn(&mut dyn Write) -> io::Result<()>);

fn write_archive(output: impl Write, members: &[Member<'_>]) -> io::Result<()> {
    let mut archive = ZipArchiveWriter::new(output);
    for (name, write) in members {
        let name = format!("{name}.npy");
        let (mut entry, config) =
            archive.new_file(name.as_str()).start().map_err(io::Error::other)?;
        let mut member = BufWriter::new(config.wrap(&mut entry));
        write(&mut member)?;
        let member = member.into_inner().map_err(io::IntoInnerError::into_error)?;
        let (_, descriptor) = member.finish().map_err(io::Error::other)?;
        entry.finish(descriptor).map_err(io::Error::other)?;
    }
    archive.finish().map(drop).map_err(io::Error::other)
}

fn write_indices(output: &mut dyn Write, indices: &[u32]) -> io::Result<()> {
    write_header(output, "<u4", Order::C, &format!("({},)", indices.len()))?;
    indices.iter().try_for_each(|index| output.write_all(&index.to_le_bytes()))
}

fn write_scalar(output: &mut dyn Write, dtype: &str, bytes: &[u8]) -> io::Result<()> {
    write_header(output, dtype, Order::C, "()")?;
    output.write_all(bytes)
}

/// Writes the header of an array. `shape` is a Python tuple.
fn write_header(output: &mut dyn Write, dtype: &str, order: Order, shape: &str) -> io::Result<()> {
    let is_fortran = match order {
        Order::C => "False",
        Order::Fortran => "True",
    };
    let mut header =
        format!("{{'descr': '{dtype}', 'fortran_order': {is_fortran}, 'shape': {shape}, }}");

    let unaligned =
        ARRAY_MAGIC.len() + VERSION.len() + size_of::<u16>() + header.len() + "\n".len();
    header.extend(std::iter::repeat_n(' ', unaligned.next_multiple_of(ALIGNMENT) - unaligned));
    header.push('\n');

    output.write_all(ARRAY_MAGIC)?;
    output.write_all(&VERSION)?;
    output.write_all(&(header.len() as u16).to_le_bytes())?;
    output.write_all(header.as_bytes())
}

//! Reads NumPy files: arrays written by `numpy.save` (`.npy`), and sparse matrices written by
//! `scipy.sparse.save_npz` (`.npz`, a zip archive of such arrays). Assembly checks whether the
//! result forms a valid system.
//!
//! Sizes in a file are untrusted. Allocations grow with the data actually read, and an archive is
//! never decompressed beyond its declared size.
//!
//! Source: NEP 1 (*A simple file format for NumPy arrays*). The array names in a sparse matrix
//! follow SciPy 1.17.

mod archive;
mod array;
mod header;
mod size;
mod sparse;
mod write;

use weir_solver::advanced::MatrixArrays;

use crate::matrix_market::{RawMatrix, ReadLimits};
pub use archive::Archive;
pub use array::{Array, to_columns, to_indices, to_values};
pub use size::DeclaredSize;
pub use write::{write_block_solution, write_system, write_vector};

/// The magic bytes of an `.npy` file.
pub const ARRAY_MAGIC: &[u8] = b"\x93NUMPY";
/// The magic bytes of an `.npz` (zip) archive.
pub const ARCHIVE_MAGIC: &[u8] = b"PK\x03\x04";

/// An error from reading a NumPy file. `array` is the name of the archive member, or empty for an
/// `.npy` file.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum NumpyError {
    /// The zip container of an `.npz` file is invalid, unsupported or has too many members.
    #[error(
        "cannot read the `.npz` archive: {message}; save it again with `scipy.sparse.save_npz` \
         for a matrix, or `numpy.savez` for an update"
    )]
    Archive {
        /// Why the archive cannot be read.
        message: String,
    },
    /// The header or the data of an array is invalid.
    #[error("{}: {message}; save the file again with NumPy or SciPy", describe_array(array))]
    Malformed {
        /// The name of the archive member, or empty for an `.npy` file.
        array: String,
        /// What is wrong with the array.
        message: String,
    },
    /// The NumPy file is valid but uses a feature that the reader does not support, such as complex
    /// values.
    #[error("{}: {found} is not supported; {hint}", describe_array(array))]
    Unsupported {
        /// The name of the archive member, or empty for an `.npy` file.
        array: String,
        /// The unsupported feature, as a noun phrase.
        found: String,
        /// Advice on how to save a file that can be read.
        hint: &'static str,
    },
    /// An array has the wrong shape or element type for its purpose.
    #[error("{}: expected {expected}, found {found}", describe_array(array))]
    Shape {
        /// The name of the archive member, or empty for an `.npy` file.
        array: String,
        /// A description of the arrays that are valid here.
        expected: String,
        /// A description of the array in the file.
        found: String,
    },
    /// The archive lacks a required array.
    #[error("the archive has no array `{array}`; {hint}")]
    Missing {
        /// The name of the required array, without the extension `.npy`.
        array: &'static str,
        /// Advice on how to save an archive that contains it.
        hint: String,
    },
    /// A size or count exceeds what the reader supports.
    #[error("found {found} {quantity}, expected at most {limit}; use a smaller matrix")]
    TooLarge {
        /// What is counted, as a plural noun such as "rows or columns".
        quantity: &'static str,
        /// The size or count that exceeds `limit`.
        found: u64,
        /// The largest supported value.
        limit: u64,
    },
}

fn describe_array(array: &str) -> String {
    if array.is_empty() { "NumPy file".to_owned() } else { format!("array `{array}`") }
}

/// Returns whether `file` starts with the magic bytes of an `.npy` or `.npz` file.
pub fn is_numpy(file: &[u8]) -> bool {
    file.starts_with(ARRAY_MAGIC) || file.starts_with(ARCHIVE_MAGIC)
}

/// Reads a sparse matrix from an `.npz` archive, or a dense matrix from an `.npy` file, in linear
/// time. An array `b` in the archive is the right-hand side.
///
/// # Errors
/// Fails if the file is malformed or unsupported, does not contain a matrix, or exceeds `limits`.
pub fn read_matrix(file: &[u8], limits: ReadLimits) -> Result<RawMatrix, NumpyError> {
    if file.starts_with(ARCHIVE_MAGIC) {
        return sparse::read(&Archive::open(file)?, limits);
    }
    let array = Array::read("", file)?;
    let &[rows, cols] = array.shape() else {
        return Err(array.shape_error("a 2-dimensional array"));
    };
    limits.check(rows, cols, array.len())?;
    let values = to_values(array)?;
    Ok(RawMatrix { rows, cols, arrays: MatrixArrays::Dense { values }, b: None })
}

/// Reads a row or column vector of length `order` from an `.npy` file.
///
/// # Errors
/// Fails if the file is malformed or unsupported, or has a different shape.
pub fn read_b(file: &[u8], order: usize) -> Result<Vec<f64>, NumpyError> {
    if file.starts_with(ARCHIVE_MAGIC) {
        return Err(NumpyError::Unsupported {
            array: String::new(),
            found: "an `.npz` archive as a vector".to_owned(),
            hint: "save the vector with `numpy.save(\"b.npy\", b)`, using `b.toarray()` if it is \
                 sparse",
        });
    }
    to_vector(Array::read("", file)?, order)
}

/// Converts a row or column vector of length `order`.
fn to_vector(array: Array<'_>, order: usize) -> Result<Vec<f64>, NumpyError> {
    let is_vector = array.shape().iter().filter(|&&length| length != 1).count() <= 1;
    if !is_vector || array.len() != order {
        return Err(array.shape_error(&format!("a vector of length {order}")));
    }
    to_values(array)
}

/// Returns the number of matrix entries that `file` declares: 0 if it is malformed, or `None` if it
/// is not a NumPy file.
pub fn declared_entries(file: &[u8]) -> Option<u64> {
    let declared = if file.starts_with(ARCHIVE_MAGIC) {
        Archive::open(file).and_then(|archive| archive.array_len("data"))
    } else if file.starts_with(ARRAY_MAGIC) {
        Array::read("", file).map(|array| array.len() as u64)
    } else {
        return None;
    };
    // An unreadable file needs no memory.
    Some(declared.unwrap_or(0))
}

/// Returns the declared size of `file` once loaded, or `None` if it is not a NumPy file.
///
/// This is the larger of its decompressed size and 8 bytes per entry, because narrow types are
/// widened to `f64`.
pub fn inflated_bytes(file: &[u8]) -> Option<u64> {
    let entries = declared_entries(file)?;
    // An unreadable archive counts as empty here; the error is reported when it is read.
    let (declared, b_len) = Archive::open(file)
        .map_or((0, 0), |archive| (archive.declared_bytes(), archive.array_len("b").unwrap_or(0)));
    Some(entries.saturating_add(b_len).saturating_mul(8).max(declared))
}

impl ReadLimits {
    fn check(&self, rows: usize, cols: usize, entries: usize) -> Result<(), NumpyError> {
        for (quantity, found, limit) in [
            ("rows", rows, self.max_order),
            ("columns", cols, self.max_order),
            ("entries", entries, self.max_entries),
        ] {
            if found > limit {
                return Err(NumpyError::TooLarge {
                    quantity,
                    found: found as u64,
                    limit: limit as u64,
                });
            }
        }
        Ok(())
    }
}

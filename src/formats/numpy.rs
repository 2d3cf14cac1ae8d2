//! NumPy's files: arrays as `numpy.save` writes them (`.npy`), and sparse matrices as
//! `scipy.sparse.save_npz` does (`.npz`, a zip archive of such arrays). What is read is in range; whether it
//! makes a system is for `assembly` to say.
//!
//! Sizes in a file are claims: memory follows what was read, and an archive never inflates to more than it
//! claims.
//!
//! Source: NEP 1 (*A simple file format for NumPy arrays*); the members of a matrix are those of SciPy 1.17.

mod archive;
mod array;
mod header;
mod sparse;
mod write;

use weir_solver::advanced::MatrixArrays;

use crate::matrix_market::{RawMatrix, ReadLimits};
pub use archive::Archive;
pub use array::{Array, to_indices, to_values};
pub use write::write_vector;

/// How a file begins that this module reads.
pub const ARRAY_MAGIC: &[u8] = b"\x93NUMPY";
pub const ARCHIVE_MAGIC: &[u8] = b"PK\x03\x04";

/// Why a file is not taken. `array` is the member of an archive, or empty.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum NumpyError {
    #[error("the archive cannot be read: {message}")]
    Archive { message: String },
    #[error("{}: {message}", describe_array(array))]
    Malformed { array: String, message: String },
    /// Legal, and nothing that a system can be made of.
    #[error("{}: {found} cannot be used; {hint}", describe_array(array))]
    Unsupported { array: String, found: String, hint: &'static str },
    #[error("{}: expected {expected}, found {found}", describe_array(array))]
    Shape { array: String, expected: String, found: String },
    #[error("the archive has no array `{array}`; {hint}")]
    Missing { array: &'static str, hint: String },
    #[error("{found} {quantity}, the limit is {limit}")]
    TooLarge { quantity: &'static str, found: u64, limit: u64 },
}

fn describe_array(array: &str) -> String {
    if array.is_empty() { "the array".to_owned() } else { format!("array `{array}`") }
}

/// Whether a file is one of NumPy's, told by its first bytes.
pub fn is_numpy(file: &[u8]) -> bool {
    file.starts_with(ARRAY_MAGIC) || file.starts_with(ARCHIVE_MAGIC)
}

/// Reads a matrix: a sparse one from an archive, a dense one from an array. O(file).
///
/// # Errors
/// The first thing wrong.
pub fn read_matrix(file: &[u8], limits: ReadLimits) -> Result<RawMatrix, NumpyError> {
    if file.starts_with(ARCHIVE_MAGIC) {
        return sparse::read(&Archive::open(file)?, limits);
    }
    let array = Array::read("", file)?;
    let &[rows, cols] = array.shape() else {
        return Err(array.shape_error("a matrix, rows by columns"));
    };
    limits.check(rows, cols, array.len())?;
    let values = to_values(array)?;
    Ok(RawMatrix { rows, cols, arrays: MatrixArrays::Dense { values }, rhs: None })
}

/// Reads a vector of `order` numbers, which may stand in a row or in a column.
///
/// # Errors
/// The first thing wrong.
pub fn read_rhs(file: &[u8], order: usize) -> Result<Vec<f64>, NumpyError> {
    if file.starts_with(ARCHIVE_MAGIC) {
        return Err(NumpyError::Unsupported {
            array: String::new(),
            found: "an archive".to_owned(),
            hint: "save the vector alone: `numpy.save(\"b.npy\", b)`, of a sparse one `b.toarray()`",
        });
    }
    let array = Array::read("", file)?;
    let is_vector = array.shape().iter().filter(|&&length| length != 1).count() <= 1;
    if !is_vector || array.len() != order {
        return Err(array.shape_error(&format!("{order} numbers")));
    }
    to_values(array)
}

/// How many entries the matrix of a file claims to have; `None` for what is no such file.
pub fn declared_entries(file: &[u8]) -> Option<u64> {
    let declared = match file.starts_with(ARCHIVE_MAGIC) {
        true => Archive::open(file).and_then(|archive| archive.array_len("data")),
        false if file.starts_with(ARRAY_MAGIC) => {
            Array::read("", file).map(|array| array.len() as u64)
        }
        false => return None,
    };
    // What cannot be read takes nothing.
    Some(declared.unwrap_or(0))
}

/// To how many bytes a file claims to inflate, as it stands or as numbers of 64 bits, whichever is more: small types
/// grow when they are read. `None` for what is no such file.
pub fn inflated_bytes(file: &[u8]) -> Option<u64> {
    let value_bytes = declared_entries(file)?.saturating_mul(8);
    // What cannot be read inflates to nothing; reading it says why.
    let declared = Archive::open(file).map_or(0, |archive| archive.declared_bytes());
    Some(value_bytes.max(declared))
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

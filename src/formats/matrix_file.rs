//! Reads matrices and vectors in any supported format (Matrix Market, Harwell-Boeing or NumPy),
//! detected from the first bytes. Works on readers and byte slices, and never opens files.

use std::io::{BufRead, Cursor, Read};

use crate::matrix_market::{self, MatrixMarketError, RawMatrix, ReadLimits};
use crate::numpy::{self, NumpyError};
use crate::table::TableError;
use crate::{signatures, text, vector_table};

/// Number of bytes in which the Matrix Market banner is looked for.
const BANNER_BYTES: u64 = 128;

/// An error from reading a matrix or vector in any supported format.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum MatrixFileError {
    /// The file was read as Matrix Market or Harwell-Boeing text, and that failed.
    #[error(transparent)]
    Text(#[from] MatrixMarketError),
    /// The file was read as a NumPy `.npy` array or `.npz` archive, and that failed.
    #[error(transparent)]
    Numpy(#[from] Box<NumpyError>),
    /// The file was read as a table or as plain numbers, and that failed.
    #[error(transparent)]
    Table(#[from] TableError),
}

/// Reads a matrix. Text formats are streamed, whereas NumPy files are first loaded into memory.
///
/// # Errors
/// Fails if the input is unreadable, malformed or unsupported, or exceeds `limits`.
pub fn read_matrix(input: impl BufRead, limits: ReadLimits) -> Result<RawMatrix, MatrixFileError> {
    match DetectedFormat::detect(input)? {
        DetectedFormat::Numpy(file) => Ok(numpy::read_matrix(&file, limits).map_err(Box::new)?),
        DetectedFormat::Text(text) => Ok(matrix_market::read_matrix(text, limits)?),
    }
}

/// Reads the right-hand side of a system with `order` unknowns. Text without the Matrix Market
/// banner is loaded into memory, and read as a [table](vector_table::read).
///
/// # Errors
/// Fails if the input is unreadable, malformed or unsupported, or is not a vector of length
/// `order`.
pub fn read_b(input: impl BufRead, order: usize) -> Result<Vec<f64>, MatrixFileError> {
    match DetectedFormat::detect(input)? {
        DetectedFormat::Numpy(file) => Ok(numpy::read_b(&file, order).map_err(Box::new)?),
        DetectedFormat::Text(mut rest) => {
            let mut file = vec![];
            rest.by_ref().take(BANNER_BYTES).read_to_end(&mut file).map_err(io_error)?;
            if has_banner(&file) {
                return Ok(matrix_market::read_b(Cursor::new(file).chain(rest), order)?);
            }
            rest.read_to_end(&mut file).map_err(io_error)?;
            Ok(vector_table::read(&file, order)?)
        }
    }
}

/// Returns whether `file` starts like a Matrix Market file.
pub fn has_banner(file: &[u8]) -> bool {
    let start = text::decode(&file[..file.len().min(BANNER_BYTES as usize)]).to_lowercase();
    start
        .trim_start()
        .strip_prefix('%')
        .is_some_and(|rest| rest.strip_prefix('%').unwrap_or(rest).starts_with("matrixmarket"))
}

fn io_error(error: std::io::Error) -> MatrixMarketError {
    MatrixMarketError::Io { line: 1, message: error.to_string() }
}

/// Returns the number of entries that a NumPy or Harwell-Boeing file declares, for estimating
/// memory. For Harwell-Boeing, the number of columns is added and the sum is capped at the file
/// length. Returns `None` for other formats, whose line count bounds the number of entries.
pub fn declared_entries(file: &[u8]) -> Option<u64> {
    numpy::declared_entries(file)
        .or_else(|| Some(matrix_market::declared_entries(file)?.min(file.len()) as u64))
}

enum DetectedFormat<R> {
    Numpy(Vec<u8>),
    Text(R),
}

impl<R: BufRead> DetectedFormat<R> {
    /// Detects from its first bytes whether `input` is a NumPy file, which is then loaded into
    /// memory, or a matrix in a text format, which is left to be streamed.
    fn detect(mut input: R) -> Result<DetectedFormat<impl BufRead>, MatrixMarketError> {
        let mut prefix = vec![];
        input
            .by_ref()
            .take(numpy::ARRAY_MAGIC.len() as u64)
            .read_to_end(&mut prefix)
            .map_err(io_error)?;
        if numpy::is_numpy(&prefix) {
            input.read_to_end(&mut prefix).map_err(io_error)?;
            if signatures::is_zipped_workbook(&prefix) {
                let (found, hint) = signatures::WORKBOOK;
                return Err(MatrixMarketError::WrongFormat { found, hint });
            }
            return Ok(DetectedFormat::Numpy(prefix));
        }
        Ok(DetectedFormat::Text(Cursor::new(prefix).chain(input)))
    }
}

//! Matrices and vectors from files of any kind that is read, told by how they begin: Matrix Market,
//! Harwell-Boeing, NumPy's. Knows no files, only what is in them.

use std::io::{BufRead, Cursor, Read};

use crate::matrix_market::{self, MatrixMarketError, RawMatrix, ReadLimits};
use crate::numpy::{self, NumpyError};

/// Why a file is not taken.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum MatrixFileError {
    #[error(transparent)]
    Text(#[from] MatrixMarketError),
    #[error(transparent)]
    Numpy(#[from] Box<NumpyError>),
}

/// Reads one matrix. Text is read as it comes; NumPy's files are held in memory while they are read.
///
/// # Errors
/// The first thing wrong.
pub fn read_matrix(input: impl BufRead, limits: ReadLimits) -> Result<RawMatrix, MatrixFileError> {
    match DetectedFormat::detect(input)? {
        DetectedFormat::Numpy(file) => Ok(numpy::read_matrix(&file, limits).map_err(Box::new)?),
        DetectedFormat::Text(text) => Ok(matrix_market::read_matrix(text, limits)?),
    }
}

/// Reads the right-hand side of a system of `order` unknowns.
///
/// # Errors
/// The first thing wrong.
pub fn read_rhs(input: impl BufRead, order: usize) -> Result<Vec<f64>, MatrixFileError> {
    match DetectedFormat::detect(input)? {
        DetectedFormat::Numpy(file) => Ok(numpy::read_rhs(&file, order).map_err(Box::new)?),
        DetectedFormat::Text(text) => Ok(matrix_market::read_rhs(text, order)?),
    }
}

/// How many entries the matrix of a file announces, where it does so other than by its lines.
pub fn declared_entries(file: &[u8]) -> Option<u64> {
    numpy::declared_entries(file)
        .or_else(|| Some(matrix_market::declared_entries(file)?.min(file.len()) as u64))
}

enum DetectedFormat<R> {
    Numpy(Vec<u8>),
    Text(R),
}

impl<R: BufRead> DetectedFormat<R> {
    /// Looks at the first bytes.
    fn detect(mut input: R) -> Result<DetectedFormat<impl BufRead>, MatrixMarketError> {
        let io_error =
            |error: std::io::Error| MatrixMarketError::Io { line: 1, message: error.to_string() };
        let mut prefix = vec![];
        input
            .by_ref()
            .take(numpy::ARRAY_MAGIC.len() as u64)
            .read_to_end(&mut prefix)
            .map_err(io_error)?;
        if numpy::is_numpy(&prefix) {
            input.read_to_end(&mut prefix).map_err(io_error)?;
            return Ok(DetectedFormat::Numpy(prefix));
        }
        Ok(DetectedFormat::Text(Cursor::new(prefix).chain(input)))
    }
}

//! Matrices and vectors from files of any kind that is read, told by how they begin: Matrix Market,
//! Harwell-Boeing, NumPy's. Knows no files, only what is in them.

use std::io::{BufRead, Cursor, Read};

use crate::matrix_market::{self, MarketMatrix, MatrixMarketError, ReadLimits};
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
pub fn read_matrix(
    input: impl BufRead,
    limits: ReadLimits,
) -> Result<MarketMatrix, MatrixFileError> {
    match Opened::of(input)? {
        Opened::Numpy(file) => Ok(numpy::read_matrix(&file, limits).map_err(Box::new)?),
        Opened::Text(text) => Ok(matrix_market::read_matrix(text, limits)?),
    }
}

/// Reads the right-hand side of a system of `order` unknowns.
///
/// # Errors
/// The first thing wrong.
pub fn read_rhs(input: impl BufRead, order: usize) -> Result<Vec<f64>, MatrixFileError> {
    match Opened::of(input)? {
        Opened::Numpy(file) => Ok(numpy::read_rhs(&file, order).map_err(Box::new)?),
        Opened::Text(text) => Ok(matrix_market::read_rhs(text, order)?),
    }
}

/// How many entries the matrix of a file announces, where it does so other than by its lines.
pub fn entries_announced(file: &[u8]) -> Option<u64> {
    numpy::entries_announced(file)
        .or_else(|| Some(matrix_market::entries_announced(file)?.min(file.len()) as u64))
}

enum Opened<R> {
    Numpy(Vec<u8>),
    Text(R),
}

impl<R: BufRead> Opened<R> {
    /// Looks at the first bytes.
    fn of(mut input: R) -> Result<Opened<impl BufRead>, MatrixMarketError> {
        let broken =
            |error: std::io::Error| MatrixMarketError::Io { line: 1, message: error.to_string() };
        let mut start = vec![];
        input
            .by_ref()
            .take(numpy::ARRAY_MAGIC.len() as u64)
            .read_to_end(&mut start)
            .map_err(broken)?;
        if numpy::is_numpy(&start) {
            input.read_to_end(&mut start).map_err(broken)?;
            return Ok(Opened::Numpy(start));
        }
        Ok(Opened::Text(Cursor::new(start).chain(input)))
    }
}

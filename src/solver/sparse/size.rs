//! [`MatrixSize`]: the size of a sparse matrix, on which predictions of work are based.

use crate::sparse::csr::Rows;
use crate::sparse::view::MatrixView;

#[derive(Debug, Clone, Copy)]
pub(crate) struct MatrixSize {
    pub order: usize,
    pub nonzeros: usize,
}

impl MatrixSize {
    /// Returns the work of one pass over the matrix and a vector.
    pub(crate) fn pass(self) -> f64 {
        (self.nonzeros + self.order) as f64
    }
}

impl From<MatrixView<'_>> for MatrixSize {
    fn from(matrix: MatrixView) -> Self {
        Self { order: matrix.order(), nonzeros: matrix.nonzeros() }
    }
}

impl From<Rows<'_>> for MatrixSize {
    fn from(rows: Rows) -> Self {
        Self { order: rows.count(), nonzeros: rows.values().len() }
    }
}

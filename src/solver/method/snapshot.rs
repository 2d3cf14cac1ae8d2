//! A system as it was, for work that is done apart from whoever goes on with it.

use crate::sparse::system::{CsrMatrix, Rows};

/// `A` and `b` as they were at a version: 12 bytes for each entry, 12 for each row.
#[derive(Debug)]
pub(crate) struct Snapshot {
    matrix: CsrMatrix,
    rhs: Vec<f64>,
    version: u64,
}

impl Snapshot {
    /// Of `A`, n by n, and `b`, length n, after so many deltas.
    pub fn new(matrix: CsrMatrix, rhs: Vec<f64>, version: u64) -> Self {
        Self { matrix, rhs, version }
    }

    /// Deltas that had been accepted.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// Bytes that a snapshot takes.
    pub fn predicted_bytes(order: usize, nonzeros: usize) -> u64 {
        12 * (nonzeros + order + 1) as u64
    }

    pub fn rows(&self) -> Rows<'_> {
        Rows::from_matrix(&self.matrix)
    }

    /// Length n.
    pub fn rhs(&self) -> &[f64] {
        &self.rhs
    }

    /// Bytes held.
    pub fn memory_bytes(&self) -> u64 {
        Self::predicted_bytes(self.rhs.len(), self.matrix.nnz())
    }
}

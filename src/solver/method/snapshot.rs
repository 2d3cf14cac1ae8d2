//! An immutable copy of a system, for work that runs in the background.

use crate::sparse::system::{CsrMatrix, Rows};

/// A copy of `A` and `b` at one version. Uses 12 bytes per entry and 12 per row.
#[derive(Debug)]
pub(crate) struct Snapshot {
    matrix: CsrMatrix,
    rhs: Vec<f64>,
    version: u64,
}

impl Snapshot {
    /// Creates a snapshot of `A` (n × n) and `b` (length n) at `version`.
    pub fn new(matrix: CsrMatrix, rhs: Vec<f64>, version: u64) -> Self {
        Self { matrix, rhs, version }
    }

    /// Returns the number of updates that had been applied when the snapshot was taken.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// Returns the size in bytes of a copy of `A` and `b` with `order` rows and `nonzeros` matrix
    /// entries.
    pub fn predicted_bytes(order: usize, nonzeros: usize) -> u64 {
        12 * (nonzeros + order + 1) as u64
    }

    pub fn rows(&self) -> Rows<'_> {
        Rows::from_matrix(&self.matrix)
    }

    /// Returns `b` (length n).
    pub fn rhs(&self) -> &[f64] {
        &self.rhs
    }

    pub fn memory_bytes(&self) -> u64 {
        Self::predicted_bytes(self.rhs.len(), self.matrix.nnz())
    }
}

//! Predicts the fill, operation count and memory of a factorization from its symbolic phase.

use crate::sparse::pattern::Adjacency;
use crate::types::outcome::Work;

/// The predicted cost of a factorization.
///
/// Exact for static pivots. With partial pivoting, it is an upper bound until the factor is computed.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct FillEstimate {
    /// Number of entries in one triangular factor. A float because the bound for LU can overflow any integer
    /// type.
    pub entries: f64,
    /// Predicted number of floating-point operations to compute the values of the matrix factors.
    pub flops: f64,
    pub symbolic_bytes: u64,
    pub factor_bytes: u64,
    /// Total bytes of the factor, the symbolic structure and the workspace.
    pub peak_bytes: u64,
}

impl FillEstimate {
    /// Returns the work of one forward and one back substitution.
    pub fn solve_work(&self) -> Work {
        let entries = self.entries as u64;
        Work { nonzeros: 2 * entries, flops: 4 * entries }
    }
}

/// Returns whether eliminating a symmetric pattern in its natural order creates no fill, as for
/// chains, dense blocks and full bands. No other ordering is better in that case.
///
/// O(nnz); stops at the first fill entry.
pub(crate) fn has_no_fill(rows: Adjacency) -> bool {
    let above = |row: usize| {
        let cols = rows.cols(row);
        &cols[cols.partition_point(|&col| col as usize <= row)..]
    };
    (0..rows.count()).all(|row| match above(row) {
        [] => true,
        [next, others @ ..] => {
            let mut next_cols = above(*next as usize).iter();
            others.iter().all(|other| next_cols.any(|col| col == other))
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gallery;

    #[test]
    fn chain_has_no_fill_but_grid_does() {
        assert!(has_no_fill(gallery::resistor_graph(100, 100, 1).unwrap().rows().lists()));
        assert!(!has_no_fill(gallery::poisson_2d(3, 1).unwrap().rows().lists()));
    }
}

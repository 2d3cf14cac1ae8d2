//! Predicts the fill, operation count and memory of a factorization from its symbolic phase.

use crate::sparse::pattern::Adjacency;
use crate::sparse::size::MatrixSize;
use crate::types::outcome::Work;

/// The passes over `A` that take as long as an ordering, with the layout of its factor. They range from 30
/// for a tree to 170 for a 3D mesh.
const ORDERING_PASSES: f64 = 100.0;

/// The passes over `A` that a numeric factorization takes in addition to its kernel, to load and test it.
const TEST_PASSES: f64 = 6.0;

/// The passes of the kernel for a factor with almost no fill.
const MIN_KERNEL_PASSES: f64 = 24.0;

/// The speed of a kernel, in the units of [`Work::nonzeros`]. `benches/solver/costs.rs` measures them.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Weights {
    /// The operations that take as long as one entry of a product.
    flops_per_unit: f64,
    /// The work of a factorization for each entry of the factor, beyond its operations.
    per_entry: f64,
    /// The work of a substitution for each entry that it reads.
    pub per_solved_entry: f64,
}

impl Weights {
    pub(crate) const SIMPLICIAL: Self =
        Self { flops_per_unit: 3.0, per_entry: 6.0, per_solved_entry: 1.0 };
    pub(crate) const MULTIFRONTAL: Self =
        Self { flops_per_unit: 24.0, per_entry: 6.0, per_solved_entry: 0.5 };
    pub(crate) const PIVOTED: Self =
        Self { flops_per_unit: 6.0, per_entry: 12.0, per_solved_entry: 1.0 };

    pub(crate) fn of_flops(self, flops: f64) -> f64 {
        flops / self.flops_per_unit
    }
}

/// The predicted work of a factor that may not exist yet. Its unit is the time of one entry in a
/// matrix-vector product, as for [`Work::nonzeros`].
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct FactorCost {
    /// The work until the factor is ready. It is infinite if the factor does not fit in memory.
    pub setup: f64,
    /// The work of one solve, with the pass over `A` that checks it.
    pub solve: f64,
}

impl FactorCost {
    pub(crate) const UNAVAILABLE: Self = Self { setup: f64::INFINITY, solve: f64::INFINITY };

    /// Returns an optimistic prediction for a matrix that has not been ordered. Its solve is that of a
    /// planar graph.
    pub fn least_for(order: usize, nonzeros: usize) -> Self {
        Self::least(MatrixSize { order, nonzeros })
    }

    pub(crate) fn least(size: MatrixSize) -> Self {
        let solve = 2.0 * size.order as f64 * f64::from(size.order.max(1).ilog2());
        let passes = ORDERING_PASSES + MIN_KERNEL_PASSES + TEST_PASSES;
        Self { setup: passes * size.pass(), solve: solve + size.pass() }
    }
}

/// Returns the work of ordering a matrix of this `size`, if its graph has small separators.
pub(crate) fn ordering_work(size: MatrixSize) -> f64 {
    ORDERING_PASSES * size.pass()
}

/// Returns the work of loading and testing the factor of a matrix of this `size`.
pub(crate) fn test_work(size: MatrixSize) -> f64 {
    TEST_PASSES * size.pass()
}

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
    pub weights: Weights,
    pub symbolic_bytes: u64,
    pub factor_bytes: u64,
    /// Total bytes of the factor, the symbolic structure and the workspace.
    pub peak_bytes: u64,
}

impl FillEstimate {
    /// Returns the work of the numeric kernel.
    pub(crate) fn kernel_work(&self) -> f64 {
        self.weights.of_flops(self.flops) + self.weights.per_entry * self.entries
    }

    /// Returns the cost of the factor once a matrix of this `size` is ordered.
    pub(crate) fn cost(&self, size: MatrixSize) -> FactorCost {
        let substitution = self.solve_work().nonzeros as f64 * self.weights.per_solved_entry;
        FactorCost {
            setup: self.kernel_work() + test_work(size),
            solve: substitution + size.pass(),
        }
    }

    /// Returns the work of one forward and one back substitution.
    pub(crate) fn solve_work(&self) -> Work {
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

//! Predicts the fill, operation count and memory of a factorization from its symbolic phase.

use faer::dyn_stack::{MemBuffer, MemStack, StackReq};
use faer::perm::PermRef;
use faer::sparse::SymbolicSparseColMatRef;
use faer::sparse::linalg::qr;

use crate::sparse::system::Rows;
use crate::types::outcome::Work;

/// Bytes that an LU factor retains per entry of the fill bound: 8 for the value, the rest for
/// indices, explicit zeros in dense blocks and spare capacity. Measured: 7.2 to 10.3.
const LU_FACTOR_BYTES: f64 = 11.0;

/// Peak bytes of an LU factorization per entry of the fill bound.
///
/// Includes pending update blocks, vector reallocations and freed pages that the allocator retains.
/// Measured as resident memory beyond the fixed overhead, on grids, cubes, random graphs and rings
/// with 1,000 to 490,000 unknowns: 9 to 15.7, and far less if no dense blocks form.
const LU_PEAK_BYTES: f64 = 16.0;

/// Fixed overhead of an LU factorization, for dense blocks and the allocator.
const LU_SCRATCH_BYTES: u64 = 16 << 20;

/// Overhead of an LU factorization, in bytes per predicted factor entry. Used instead of
/// [`LU_SCRATCH_BYTES`] if it gives a smaller total.
const LU_SCRATCH_ENTRY_BYTES: f64 = 32.0;

/// The predicted cost of a factorization.
///
/// Exact for static pivots. For LU, entries and operations are upper bounds over all pivot choices, and
/// byte counts extrapolate measurements, rounded up.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct FillEstimate {
    /// Number of entries in the factors. A float because the bound for LU can overflow any integer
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
    /// Bounds the cost of LU with partial pivoting using the Cholesky factor of `AᵀA`, whose
    /// pattern contains that of `U` (George and Ng 1985).
    ///
    /// `rows` and `columns` are the CSC patterns of `Aᵀ` and `A`; `order` is the column
    /// permutation.
    pub fn for_lu(
        rows: SymbolicSparseColMatRef<'_, u32>,
        columns: SymbolicSparseColMatRef<'_, u32>,
        order: PermRef<'_, u32>,
        n: usize,
    ) -> Self {
        let (upper, lower) = lu_column_counts(rows, columns, order, n);
        let (mut entries, mut flops) = (0.0, 0.0);
        for (upper, lower) in upper.iter().zip(&lower) {
            let (upper, lower) = (f64::from(*upper), f64::from(*lower));
            entries += upper + lower;
            flops += lower + 2.0 * upper * lower;
        }
        let symbolic_bytes = 4 * (9 * n + rows.row_idx().len()) as u64;
        let factor_bytes = (LU_FACTOR_BYTES * entries) as u64;
        let transposed_bytes = 12 * rows.row_idx().len() as u64;
        let peak_bytes = ((LU_PEAK_BYTES * entries) as u64)
            .saturating_add(transposed_bytes)
            .saturating_add(symbolic_bytes)
            .saturating_add(LU_SCRATCH_BYTES.min((LU_SCRATCH_ENTRY_BYTES * entries) as u64));
        Self { entries, flops, symbolic_bytes, factor_bytes, peak_bytes }
    }

    /// Returns the predicted cost, in entries accessed and flops, of computing the values of the
    /// matrix factors once the ordering is known.
    pub fn numeric_work(&self) -> Work {
        // Dense blocks reuse each entry about ten times while it is in cache.
        Work { nonzeros: (self.flops / 10.0 + self.entries) as u64, flops: self.flops as u64 }
    }

    /// Returns the work of one forward and one back substitution.
    pub fn solve_work(&self) -> Work {
        let entries = self.entries as u64;
        Work { nonzeros: 2 * entries, flops: 4 * entries }
    }
}

/// Returns upper bounds on the number of entries that each elimination step adds to `U` and to `L`,
/// in that order.
fn lu_column_counts(
    rows: SymbolicSparseColMatRef<'_, u32>,
    columns: SymbolicSparseColMatRef<'_, u32>,
    order: PermRef<'_, u32>,
    n: usize,
) -> (Vec<u32>, Vec<u32>) {
    let request = StackReq::any_of(&[
        qr::col_etree_scratch::<u32>(n, n),
        qr::postorder_scratch::<u32>(n),
        qr::column_counts_aat_scratch::<u32>(n, n),
    ]);
    let mut memory = MemBuffer::new(request);
    let stack = MemStack::new(&mut memory);
    let mut tree = vec![0_u32; n];
    let mut postorder = vec![0_u32; n];
    let mut upper = vec![0_u32; n];
    let mut first_col = vec![0_u32; n];
    let tree = qr::col_etree(columns, Some(order), &mut tree, stack);
    qr::postorder(&mut postorder, tree, stack);
    qr::column_counts_ata(&mut upper, &mut first_col, rows, Some(order), tree, &postorder, stack);
    let mut lower = vec![0_u32; n];
    for &col in first_col.iter().filter(|&&col| (col as usize) < n) {
        lower[col as usize] += 1;
    }
    for (col, &parent) in tree.into_inner().iter().enumerate() {
        if let Ok(parent) = usize::try_from(parent) {
            lower[parent] = lower[parent].saturating_add(lower[col].saturating_sub(1));
        }
    }
    (upper, lower)
}

/// Returns whether eliminating a symmetric pattern in its natural order creates no fill, as for
/// chains, dense blocks and full bands. No other ordering is better in that case.
///
/// O(nnz); stops at the first fill entry.
pub(crate) fn has_no_fill(rows: Rows) -> bool {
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
        assert!(has_no_fill(gallery::resistor_graph(100, 100, 1).unwrap().rows()));
        assert!(!has_no_fill(gallery::poisson_2d(3, 1).unwrap().rows()));
    }
}

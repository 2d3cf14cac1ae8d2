//! A read-only factor `P A Pᵀ = L D Mᵀ` that solves for several right-hand sides at once.
//!
//! The values of one unknown are stored side by side, so that each entry of the factor is read once
//! for all of them. `L` and `M` have the same pattern, so a transposed solve only swaps them.

use super::error::FactorizationError;
use super::numeric::NumericFactor;
use super::placement::Placement;
use super::plan::FactorUpdatePlan;
use crate::sparse::system::Rows;
use crate::types::cancel::CancelToken;
use crate::types::orientation::Orientation;

/// A factorization without pivoting. The caller must check that it is accurate.
#[derive(Debug)]
pub struct BlockFactor {
    plan: FactorUpdatePlan,
    factor: NumericFactor,
}

impl BlockFactor {
    /// Factorizes `A` according to `plan`.
    ///
    /// # Errors
    /// Fails if a pivot vanishes, `A` has an entry outside the plan, or `cancel` is triggered.
    pub fn new(
        plan: FactorUpdatePlan,
        rows: Rows,
        cancel: &CancelToken,
    ) -> Result<Self, FactorizationError> {
        let factor =
            NumericFactor::compute(&plan.structure, &mut Placement::default(), rows, cancel)?;
        Ok(Self { plan, factor })
    }

    /// Returns the symbolic analysis, for another matrix with the same pattern.
    pub fn into_plan(self) -> FactorUpdatePlan {
        self.plan
    }

    /// Overwrites the n × `K` `block` with `A⁻¹ block` or `A⁻ᵀ block`.
    pub fn solve<const K: usize>(&self, block: &mut [[f64; K]], orientation: Orientation) {
        let NumericFactor { lower, inverse_pivots, .. } = &self.factor;
        let (lower, upper) = (lower.as_slice(), self.factor.upper_values());
        let (lower, upper) = match orientation {
            Orientation::Normal => (lower, upper),
            Orientation::Transposed => (upper, lower),
        };
        let structure = &self.plan.structure;
        let mut y: Vec<[f64; K]> = structure.order.iter().map(|&row| block[row as usize]).collect();
        for (col, column) in structure.columns.iter().enumerate() {
            let solved = y[col];
            let values = &lower[column.start as usize..];
            for (&row, value) in structure.row_indices(col).iter().zip(values) {
                subtract_scaled(&mut y[row as usize], *value, &solved);
            }
        }
        for (col, column) in structure.columns.iter().enumerate().rev() {
            let mut x = y[col].map(|y| y * inverse_pivots[col]);
            let values = &upper[column.start as usize..];
            for (&row, value) in structure.row_indices(col).iter().zip(values).rev() {
                subtract_scaled(&mut x, *value, &y[row as usize]);
            }
            y[col] = x;
            block[structure.order[col] as usize] = x;
        }
    }

    pub fn memory_bytes(&self) -> u64 {
        self.plan.forecast().memory_bytes
    }
}

/// Computes `target −= factor · values`.
#[inline(always)]
pub(crate) fn subtract_scaled<const K: usize>(
    target: &mut [f64; K],
    factor: f64,
    values: &[f64; K],
) {
    for lane in 0..K {
        target[lane] -= factor * values[lane];
    }
}

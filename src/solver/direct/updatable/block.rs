//! A read-only factor `P A Pᵀ = L D Mᵀ` that solves for several right-hand sides at once.
//!
//! The values of one unknown are stored side by side, so that each entry of the factor is read once
//! for all of them. `L` and `M` have the same pattern, so a transposed solve only swaps them.
//!
//! Most columns of a sparse factor have a few entries, so a solve mostly waits for mispredicted
//! loop ends and for the previous column. The columns are therefore copied, without explicit zeros,
//! in the order of their height in the elimination tree, which makes neighbors independent, and
//! then of their length.

use super::error::FactorizationError;
use super::numeric::NumericFactor;
use super::placement::Placement;
use super::plan::FactorUpdatePlan;
use super::symbolic::SymbolicFactor;
use crate::sparse::huge_pages;
use crate::sparse::kernel::{PREFETCH_DISTANCE, prefetch, vectorized};
use crate::sparse::system::Rows;
use crate::types::cancel::CancelToken;
use crate::types::orientation::Orientation;

/// Number of consecutive columns that are reordered together. Their data stays in the cache.
const WINDOW: usize = 2_048;

/// A factorization without pivoting. The caller must check that it is accurate.
#[derive(Debug)]
pub struct BlockFactor {
    plan: FactorUpdatePlan,
    /// The columns in the order of the forward substitution.
    columns: Vec<Column>,
    /// The row of each entry, in the numbering of `A`, so that a solve permutes nothing.
    rows: Vec<u32>,
    lower: Vec<f64>,
    /// The values of `M`, unless they are those of `L`.
    upper: Option<Vec<f64>>,
}

#[derive(Debug)]
struct Column {
    unknown: u32,
    len: u32,
    inverse_pivot: f64,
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
        let structure = &plan.structure;
        let factor = NumericFactor::compute(structure, &mut Placement::default(), rows, cancel)?;
        let mut columns = Vec::with_capacity(structure.count());
        let mut rows = huge_pages::with_capacity(structure.entries());
        let mut lower = huge_pages::with_capacity(structure.entries());
        let mut upper =
            (!factor.is_symmetric).then(|| huge_pages::with_capacity(structure.entries()));
        for col in schedule(structure, &factor) {
            let start = rows.len();
            for (row, [l, m]) in entries(structure, &factor, col).filter(is_nonzero) {
                rows.push(structure.order[row as usize]);
                lower.push(l);
                upper.iter_mut().for_each(|upper| upper.push(m));
            }
            let (unknown, len) = (structure.order[col], (rows.len() - start) as u32);
            columns.push(Column { unknown, len, inverse_pivot: factor.inverse_pivots[col] });
        }
        Ok(Self { plan, columns, rows, lower, upper })
    }

    /// Returns the symbolic analysis, for another matrix with the same pattern.
    pub fn into_plan(self) -> FactorUpdatePlan {
        self.plan
    }

    /// Overwrites the n × `K` `block` with `A⁻¹ block` or `A⁻ᵀ block`.
    pub fn solve<const K: usize>(&self, block: &mut [[f64; K]], orientation: Orientation) {
        let (lower, upper) = (&self.lower, self.upper.as_ref().unwrap_or(&self.lower));
        let (lower, upper) = match orientation {
            Orientation::Normal => (lower, upper),
            Orientation::Transposed => (upper, lower),
        };
        vectorized(
            #[inline(always)]
            || {
                forward(&self.columns, &self.rows, lower, block);
                backward(&self.columns, &self.rows, upper, block);
            },
        );
    }

    pub fn memory_bytes(&self) -> u64 {
        let entry_bytes = if self.upper.is_some() { 20 } else { 12 };
        let own_bytes = size_of_val(&self.columns[..]) + entry_bytes * self.rows.capacity();
        self.plan.structure.memory_bytes() + own_bytes as u64
    }
}

/// Iterates over the rows of a column, with their values in `L` and `M`.
fn entries<'a>(
    structure: &'a SymbolicFactor,
    factor: &'a NumericFactor,
    col: usize,
) -> impl Iterator<Item = (u32, [f64; 2])> + 'a {
    let start = structure.columns[col].start as usize;
    let values = factor.lower[start..].iter().zip(&factor.upper_values()[start..]);
    structure.row_indices(col).iter().zip(values).map(|(&row, (&l, &m))| (row, [l, m]))
}

fn is_nonzero(&(_, [l, m]): &(u32, [f64; 2])) -> bool {
    (l != 0.0) | (m != 0.0)
}

/// Returns the columns in an order in which each precedes those that depend on it.
fn schedule(structure: &SymbolicFactor, factor: &NumericFactor) -> impl Iterator<Item = usize> {
    let n = structure.count();
    let mut heights = vec![0_u16; n];
    let mut keys = Vec::with_capacity(n);
    for col in 0..n {
        let (height, window_end, mut len) = (heights[col], (col / WINDOW + 1) * WINDOW, 0_u64);
        for (row, _) in entries(structure, factor, col).filter(is_nonzero) {
            len += 1;
            if (row as usize) < window_end {
                heights[row as usize] = heights[row as usize].max(height + 1);
            }
        }
        keys.push(u64::from(height) << 48 | len.min(0xFFFF) << 32 | col as u64);
    }
    keys.chunks_mut(WINDOW).for_each(<[u64]>::sort_unstable);
    keys.into_iter().map(|key| key as u32 as usize)
}

#[inline(always)]
fn forward<const K: usize>(
    columns: &[Column],
    mut rows: &[u32],
    values: &[f64],
    block: &mut [[f64; K]],
) {
    let mut values = &values[..rows.len()];
    for column in columns {
        let (own_rows, own_values);
        (own_rows, rows) = rows.split_at(column.len as usize);
        (own_values, values) = values.split_at(column.len as usize);
        prefetch(rows, PREFETCH_DISTANCE);
        prefetch(values, PREFETCH_DISTANCE);
        let solved = block[column.unknown as usize];
        for (&row, &value) in own_rows.iter().zip(own_values) {
            let mut target = block[row as usize];
            subtract_scaled(&mut target, value, &solved);
            block[row as usize] = target;
        }
    }
}

#[inline(always)]
fn backward<const K: usize>(
    columns: &[Column],
    mut rows: &[u32],
    values: &[f64],
    block: &mut [[f64; K]],
) {
    let mut values = &values[..rows.len()];
    for column in columns.iter().rev() {
        let start = rows.len() - column.len as usize;
        let (own_rows, own_values);
        (rows, own_rows) = rows.split_at(start);
        (values, own_values) = values.split_at(start);
        prefetch(rows, start.wrapping_sub(PREFETCH_DISTANCE));
        prefetch(values, start.wrapping_sub(PREFETCH_DISTANCE));
        let mut x = block[column.unknown as usize];
        x.iter_mut().for_each(|x| *x *= column.inverse_pivot);
        for (&row, &value) in own_rows.iter().zip(own_values).rev() {
            subtract_scaled(&mut x, value, &block[row as usize]);
        }
        block[column.unknown as usize] = x;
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::direct::updatable::FactorUpdateLimits;
    use crate::gallery;

    #[test]
    fn factor_of_several_windows_inverts_the_matrix() {
        let system = gallery::convection_diffusion(70, 0.5, 1).unwrap();
        let (rows, n) = (system.rows(), system.rhs().len());
        assert!(n > 2 * WINDOW);
        let exact = Vec::from_iter((0..n).map(|row| (row % 7) as f64));
        let mut x = vec![0.0; n];
        rows.product(&exact, &mut x);
        let limits = FactorUpdateLimits { max_memory_bytes: u64::MAX, max_flops: f64::INFINITY };
        let plan = FactorUpdatePlan::new(rows, limits).unwrap();
        let factor = BlockFactor::new(plan, rows, &CancelToken::new()).unwrap();
        factor.solve::<1>(x.as_chunks_mut().0, Orientation::Normal);
        assert!(x.iter().zip(&exact).all(|(x, exact)| (x - exact).abs() < 1e-10));
    }
}

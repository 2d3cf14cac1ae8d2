//! A read-only factor `P A Pᵀ = L D Mᵀ` that solves for several right-hand sides at once.
//!
//! The values of one unknown are stored side by side, so that each entry of the factor is read once
//! for all of them. `L` and `M` have the same pattern, so a transposed solve only swaps them.
//!
//! Most columns of a sparse factor have a few entries, so a solve mostly waits for mispredicted
//! loop ends and for the previous column. The columns are therefore copied, without explicit zeros,
//! in the order of their height in the elimination tree, which makes neighbors independent, and
//! then of their length.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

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
    /// The columns in the order of elimination, for solves with sparse vectors.
    steps: Vec<Step>,
}

#[derive(Debug, Clone, Copy, Default)]
struct Step {
    /// The index into `columns`, and that of the column's first entry.
    column: u32,
    start: u32,
    /// The parent in the elimination tree, or `u32::MAX` for a root.
    parent: u32,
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
        let mut steps = vec![Step::default(); structure.count()];
        for col in schedule(structure, &factor) {
            let start = rows.len();
            let parent = structure.row_indices(col).first().copied().unwrap_or(u32::MAX);
            steps[col] = Step { column: columns.len() as u32, start: start as u32, parent };
            for (row, [l, m]) in entries(structure, &factor, col).filter(is_nonzero) {
                rows.push(structure.order[row as usize]);
                lower.push(l);
                upper.iter_mut().for_each(|upper| upper.push(m));
            }
            let (unknown, len) = (structure.order[col], (rows.len() - start) as u32);
            columns.push(Column { unknown, len, inverse_pivot: factor.inverse_pivots[col] });
        }
        Ok(Self { plan, columns, rows, lower, upper, steps })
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

    /// Returns the elimination steps on the paths from `unknowns` to the roots, ascending. Only
    /// they take part in the forward substitution of a vector that is 0 elsewhere.
    ///
    /// Source: Tinney, Brandwajn and Chan, *Sparse vector methods*, IEEE Trans. Power Apparatus and
    /// Systems 104 (1985).
    fn paths(&self, unknowns: impl Iterator<Item = u32>) -> Vec<u32> {
        let position = |unknown: u32| Reverse(self.plan.structure.position[unknown as usize]);
        let (mut heads, mut steps) =
            (BinaryHeap::from_iter(unknowns.map(position)), Vec::with_capacity(256));
        while let Some(Reverse(mut step)) = heads.pop() {
            let next = heads.peek().map_or(u32::MAX, |head| head.0);
            while step < next {
                steps.push(step);
                step = self.steps[step as usize].parent;
            }
            if step != next {
                heads.push(Reverse(step));
            }
        }
        steps
    }

    /// Returns the arguments of a substitution with one column.
    #[inline(always)]
    fn step<'a>(&'a self, step: u32, values: &'a [f64]) -> (&'a [Column], &'a [u32], &'a [f64]) {
        let Step { column, start, .. } = self.steps[step as usize];
        let column = &self.columns[column as usize..][..1];
        let range = start as usize..(start + column[0].len) as usize;
        (column, &self.rows[range.clone()], &values[range])
    }

    #[inline(always)]
    fn forward_along<const K: usize>(&self, steps: &[u32], block: &mut [[f64; K]]) {
        for &step in steps {
            let (column, rows, values) = self.step(step, &self.lower);
            forward(column, rows, values, block);
        }
    }

    /// Overwrites the n × `K` `block`, which is 0 outside the rows `support`, with `A⁻¹ block`.
    pub fn solve_sparse<const K: usize>(
        &self,
        support: impl Iterator<Item = u32>,
        block: &mut [[f64; K]],
    ) {
        let (steps, upper) = (self.paths(support), self.upper.as_ref().unwrap_or(&self.lower));
        vectorized(
            #[inline(always)]
            || {
                self.forward_along(&steps, block);
                backward(&self.columns, &self.rows, upper, block);
            },
        );
    }

    /// Returns `A⁻¹[unknowns, unknowns]` by rows. The n rows of `scratch` are 0 before and after.
    pub fn inverse_entries<const K: usize>(
        &self,
        unknowns: &[u32],
        scratch: &mut [[f64; K]],
    ) -> Vec<f64> {
        let (size, steps) = (unknowns.len(), self.paths(unknowns.iter().copied()));
        let (upper, mut entries) =
            (self.upper.as_ref().unwrap_or(&self.lower), vec![0.0; size * size]);
        for (first, cols) in (0..).step_by(K).zip(unknowns.chunks(K)) {
            cols.iter().enumerate().for_each(|(lane, &col)| scratch[col as usize][lane] = 1.0);
            vectorized(
                #[inline(always)]
                || {
                    self.forward_along(&steps, scratch);
                    for &step in steps.iter().rev() {
                        let (column, rows, values) = self.step(step, upper);
                        backward(column, rows, values, scratch);
                    }
                },
            );
            for (row, &unknown) in entries.chunks_mut(size).zip(unknowns) {
                row[first..][..cols.len()]
                    .copy_from_slice(&scratch[unknown as usize][..cols.len()]);
            }
            let order = &self.plan.structure.order;
            steps.iter().for_each(|&step| scratch[order[step as usize] as usize] = [0.0; K]);
        }
        entries
    }

    pub fn memory_bytes(&self) -> u64 {
        let entry_bytes = if self.upper.is_some() { 20 } else { 12 };
        let own_bytes = size_of_val(&self.columns[..])
            + size_of_val(&self.steps[..])
            + entry_bytes * self.rows.capacity();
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

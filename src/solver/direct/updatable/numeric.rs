//! The numeric factorization `P A Pᵀ = L D Mᵀ`, without pivoting. `L` and `M` are unit lower
//! triangular with the same pattern, and `D` is diagonal. If `A` is symmetric, `M` is bit-identical
//! to `L`.
//!
//! The algorithm is supernodal and left-looking. For each supernode, it accumulates the
//! contributions of earlier supernodes in a contiguous buffer, scatters them once, and then
//! eliminates within the supernode.
//!
//! Source: Ng and Peyton, *Block sparse Cholesky algorithms on advanced uniprocessor computers*,
//! SIAM J. Sci. Comput. 14 (1993), extended to two factors.

use super::elimination_tree::NONE;
use super::error::FactorizationError;
use super::placement::Placement;
use super::symbolic::{Column, SymbolicFactor};
use crate::sparse::huge_pages;
use crate::sparse::system::Rows;
use crate::types::cancel::CancelToken;

/// Minimum magnitude of a pivot relative to the terms that it was summed from. A smaller pivot is
/// rounding noise.
const MIN_RELATIVE_PIVOT: f64 = 1e-14;

/// The values of `L`, `D` and `M`, laid out as described by the [`Column`]s of a
/// [`SymbolicFactor`].
#[derive(Debug)]
pub(super) struct NumericFactor {
    pub lower: Vec<f64>,
    /// The off-diagonal values of `M` in the factorization `L D Mᵀ`. Its column `c` is row `c` of
    /// the unit upper triangular factor.
    pub upper: Vec<f64>,
    pub pivots: Vec<f64>,
    pub inverse_pivots: Vec<f64>,
    /// Worst cancellation in any pivot: the maximum of `Σ|terms| / |pivot|`.
    pub cancellation: f64,
    /// Whether `M` equals `L`. Back substitution then reads `L` too, which is already in the cache.
    pub is_symmetric: bool,
}

/// Returns the workspace size of a factorization of order `n`, excluding the factor.
pub(super) fn scratch_bytes(n: usize) -> u64 {
    48 * n as u64
}

/// Temporary arrays for computing `L D Mᵀ`: sums of column contributions, pivot magnitudes, and
/// lists of which supernodes (groups of columns) still have to update which.
struct Scratch {
    /// For each pivot, the sum of the magnitudes of the terms that were added up to compute it.
    magnitudes: Vec<f64>,
    /// For each matrix row, its position among the row indices of the supernode (group of columns)
    /// being factorized.
    relative_indices: Vec<u32>,
    /// For each supernode, the head of a linked list of earlier supernodes that update it next. A
    /// supernode is identified by its last column.
    heads: Vec<u32>,
    next: Vec<u32>,
    /// For each supernode, the number of rows below it whose contributions have been applied.
    rows_done: Vec<u32>,
    lower_sums: Vec<f64>,
    upper_sums: Vec<f64>,
}

impl NumericFactor {
    /// Computes the values of the factorization `P A Pᵀ = L D Mᵀ` on the pattern `structure`,
    /// without pivoting and with about the predicted operation count.
    ///
    /// # Errors
    /// Returns [`FactorizationError::VanishingPivot`],
    /// [`OutsideFill`](FactorizationError::OutsideFill),
    /// [`DimensionMismatch`](FactorizationError::DimensionMismatch) or
    /// [`Cancelled`](FactorizationError::Cancelled).
    pub fn compute(
        structure: &SymbolicFactor,
        placement: &mut Placement,
        rows: Rows,
        cancel: &CancelToken,
    ) -> Result<Self, FactorizationError> {
        let (n, places) = (structure.count(), placement.places(structure, rows)?);
        let mut factor = Self {
            lower: huge_pages::zeros(structure.entries()),
            upper: huge_pages::zeros(structure.entries()),
            pivots: vec![0.0; n],
            inverse_pivots: vec![0.0; n],
            cancellation: 1.0,
            is_symmetric: false,
        };
        let arrays = [&mut factor.lower[..], &mut factor.upper[..], &mut factor.pivots[..]];
        for (&[array, index], &value) in places.iter().zip(rows.values) {
            arrays[array as usize][index as usize] = value;
        }
        let mut scratch = Scratch {
            magnitudes: factor.pivots.iter().map(|pivot| pivot.abs()).collect(),
            relative_indices: vec![0; n],
            heads: vec![NONE; n],
            next: vec![NONE; n],
            rows_done: vec![0; n],
            lower_sums: vec![0.0; n],
            upper_sums: vec![0.0; n],
        };
        let mut first = 0;
        while first < n {
            if cancel.is_cancelled() {
                return Err(FactorizationError::Cancelled);
            }
            let last = structure.columns[first].last as usize;
            factor.apply_descendants(structure, first, &mut scratch);
            for column in first..=last {
                factor.eliminate(structure, first, column, &mut scratch)?;
            }
            scratch.enqueue(structure, last, 0);
            first = last + 1;
        }
        factor.is_symmetric = factor.lower == factor.upper;
        Ok(factor)
    }

    /// Returns the values of `M` for reading.
    pub fn upper_values(&self) -> &[f64] {
        if self.is_symmetric { &self.lower } else { &self.upper }
    }

    /// Subtracts the contributions of earlier supernodes from the supernode that starts at column
    /// `first`.
    fn apply_descendants(
        &mut self,
        structure: &SymbolicFactor,
        first: usize,
        scratch: &mut Scratch,
    ) {
        let last = structure.columns[first].last as usize;
        let list =
            (first..=last).chain(rows_below(structure, last).iter().map(|&row| row as usize));
        for (index, row) in (0..).zip(list) {
            scratch.relative_indices[row] = index;
        }
        let mut source = std::mem::replace(&mut scratch.heads[last], NONE);
        while source != NONE {
            let next_source = scratch.next[source as usize];
            let source_rows = rows_below(structure, source as usize);
            let from = scratch.rows_done[source as usize] as usize;
            let reached = source_rows[from..].iter().take_while(|&&row| row as usize <= last);
            let to = from + reached.count();
            for index in from..to {
                self.subtract_supernode(structure, first, source as usize, index, scratch);
            }
            scratch.enqueue(structure, source as usize, to);
            source = next_source;
        }
    }

    /// Subtracts the contribution of the supernode that ends at column `source` from one target
    /// column. The target's index is entry `index` of the list of rows below that supernode.
    fn subtract_supernode(
        &mut self,
        structure: &SymbolicFactor,
        first: usize,
        source: usize,
        index: usize,
        scratch: &mut Scratch,
    ) {
        let source_rows = rows_below(structure, source);
        let target = source_rows[index] as usize;
        let rest = source_rows.len() - index - 1;
        let (lower_sums, upper_sums) =
            (&mut scratch.lower_sums[..rest], &mut scratch.upper_sums[..rest]);
        lower_sums.fill(0.0);
        upper_sums.fill(0.0);
        for column in structure.supernode_start(source)..=source {
            let Column { start, last, .. } = structure.columns[column];
            let entry = (start + last) as usize - column + index;
            let (col_lower, col_upper) = (self.lower[entry], self.upper[entry]);
            let pivot = self.pivots[column];
            let term = col_lower * (pivot * col_upper);
            self.pivots[target] -= term;
            scratch.magnitudes[target] += term.abs();
            add_scaled(lower_sums, pivot * col_upper, &self.lower[entry + 1..][..rest]);
            add_scaled(upper_sums, pivot * col_lower, &self.upper[entry + 1..][..rest]);
        }
        let start = structure.columns[target].start as usize;
        // Position `target − first` in the row list is the diagonal of the target column.
        let offset = target - first + 1;
        for ((row, lower), upper) in source_rows[index + 1..].iter().zip(lower_sums).zip(upper_sums)
        {
            let slot = start + scratch.relative_indices[*row as usize] as usize - offset;
            self.lower[slot] -= *lower;
            self.upper[slot] -= *upper;
        }
    }

    /// Subtracts the earlier columns of the same supernode from `column`, then checks its pivot and
    /// divides by it.
    fn eliminate(
        &mut self,
        structure: &SymbolicFactor,
        first: usize,
        column: usize,
        scratch: &mut Scratch,
    ) -> Result<(), FactorizationError> {
        let Column { start, len, .. } = structure.columns[column];
        let (start, len) = (start as usize, len as usize);
        let (done_lower, col_lower) = self.lower.split_at_mut(start);
        let (done_upper, col_upper) = self.upper.split_at_mut(start);
        let (col_lower, col_upper) = (&mut col_lower[..len], &mut col_upper[..len]);
        for earlier in first..column {
            let entry = structure.columns[earlier].start as usize + column - earlier - 1;
            let (lower, upper) = (done_lower[entry], done_upper[entry]);
            let pivot = self.pivots[earlier];
            let term = lower * (pivot * upper);
            self.pivots[column] -= term;
            scratch.magnitudes[column] += term.abs();
            add_scaled(col_lower, -(pivot * upper), &done_lower[entry + 1..][..len]);
            add_scaled(col_upper, -(pivot * lower), &done_upper[entry + 1..][..len]);
        }
        let (pivot, magnitude) = (self.pivots[column], scratch.magnitudes[column]);
        let inverse = 1.0 / pivot;
        if !(pivot.abs() > MIN_RELATIVE_PIVOT * magnitude
            && magnitude.is_finite()
            && inverse.is_finite())
        {
            let row = structure.order[column] as usize;
            return Err(FactorizationError::VanishingPivot { row, pivot, magnitude });
        }
        self.cancellation = self.cancellation.max(magnitude / pivot.abs());
        self.inverse_pivots[column] = inverse;
        col_lower.iter_mut().for_each(|value| *value *= inverse);
        col_upper.iter_mut().for_each(|value| *value *= inverse);
        Ok(())
    }
}

impl Scratch {
    /// Queues `supernode` on the next supernode that it updates: the one that contains entry
    /// `rows_done` of the list of rows below it. Does nothing if no rows remain.
    fn enqueue(&mut self, structure: &SymbolicFactor, supernode: usize, rows_done: usize) {
        if let Some(&row) = rows_below(structure, supernode).get(rows_done) {
            let target = structure.columns[row as usize].last as usize;
            self.rows_done[supernode] = rows_done as u32;
            self.next[supernode] = std::mem::replace(&mut self.heads[target], supernode as u32);
        }
    }
}

/// Returns the row indices below the supernode that ends at column `last`.
fn rows_below(structure: &SymbolicFactor, last: usize) -> &[u32] {
    structure.row_indices(last)
}

/// Computes `sums += factor · values`.
fn add_scaled(sums: &mut [f64], factor: f64, values: &[f64]) {
    for (sum, value) in sums.iter_mut().zip(values) {
        *sum += factor * value;
    }
}

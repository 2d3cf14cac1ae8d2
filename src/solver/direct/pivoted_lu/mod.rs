//! `P A Q = L U` with threshold partial pivoting, in real or complex arithmetic.
//!
//! The order `Q` of the columns is computed once. New values are first factorized with the previous
//! pivots, whose factor has a known pattern. Rows keep their numbers in `L` and `U`. Dense rows are
//! [stretched](stretching), so the factor can have a larger order than `A`.
//!
//! Source: Gilbert and Peierls, *Sparse partial pivoting in time proportional to arithmetic
//! operations*, SIAM J. Sci. Stat. Comput. 9 (1988); Davis and Palamadai Natarajan, *Algorithm 907:
//! KLU*, ACM TOMS 37 (2010).

mod columns;
mod elimination;
mod replay;
mod solve;
mod stretching;

use std::ops::Range;
use std::sync::Arc;

use num_complex::Complex64;

use super::fill::{FillEstimate, Weights};
use super::static_lu::PivotOrder;
use super::{FactorError, KernelError};
use crate::sparse::kernel::lanes;
use crate::sparse::kernel::simd::array;
use crate::sparse::view::{Field, MatrixView};
use crate::types::cancel::CancelToken;

use columns::{Columns, Prediction};
pub(super) use elimination::PanelWorkspace;
use stretching::Positions;

/// The most operations per entry of the factor for which pivots are replayed. Above that, choosing
/// them again is faster, because it eliminates eight columns in one pass.
const MAX_REPLAY_OPERATIONS: f64 = 40.0;

/// How much larger than a static factor one may become that follows its order. That order does not
/// bound the fill of other pivots.
const MAX_GROWTH: f64 = 3.0;

#[derive(Debug, Clone)]
pub(super) struct PivotedLu {
    columns: Arc<Columns>,
    field: Field,
    /// The number of entries of `L` and `U` for which the first factorization reserves memory.
    predicted_entries: [usize; 2],
    /// The number of entries above which the order of the columns is rejected.
    max_entries: usize,
    factors: Factors,
    /// Whether the pivots were chosen for earlier values.
    is_replayed: bool,
    /// Whether the scaling of the rows starts from that of a weighted matching.
    scales_by_matching: bool,
}

/// Empty before the first factorization and after a failed one.
#[derive(Debug, Clone, Default)]
struct Factors {
    /// The entries below and above the diagonal. Those of `upper` are in the order of elimination.
    lower: Triangle,
    upper: Triangle,
    /// The row and the parts of the inverse pivot of each step.
    pivot_rows: Vec<u32>,
    inverse_pivots: Vec<f64>,
    /// The step at which each row is the pivot.
    steps: Vec<u32>,
    /// The factor by which each row is scaled when pivots are compared.
    row_scales: Vec<f64>,
    /// The number of multiplications of the factorization.
    multiplications: f64,
}

/// A sparse matrix that is built column by column.
#[derive(Debug, Clone, Default)]
struct Triangle {
    starts: Vec<usize>,
    rows: Vec<u32>,
    /// The parts of each entry.
    values: Vec<f64>,
}

impl Triangle {
    /// Removes all columns, and retains the memory.
    fn clear(&mut self) {
        self.starts.clear();
        self.starts.push(0);
        self.rows.clear();
        self.values.clear();
    }

    #[inline(always)]
    fn push<const P: usize>(&mut self, row: u32, value: [f64; P]) {
        self.rows.push(row);
        self.values.extend(value);
    }

    fn end_column(&mut self) {
        self.starts.push(self.rows.len());
    }

    #[inline(always)]
    fn range(&self, step: usize) -> Range<usize> {
        self.starts[step]..self.starts[step + 1]
    }

    /// Iterates over the rows and the values of a column.
    #[inline(always)]
    fn column<const P: usize>(&self, step: usize) -> impl Iterator<Item = (usize, [f64; P])> {
        let values = &self.values.as_chunks::<P>().0[self.range(step)];
        self.rows[self.range(step)].iter().zip(values).map(|(&row, &value)| (row as usize, value))
    }

    /// Iterates over all columns, each as its rows and its values. A column has only a few entries in
    /// a very sparse factor, where this takes far fewer instructions than [`column`](Self::column).
    #[inline(always)]
    fn columns<const P: usize>(
        &self,
    ) -> impl DoubleEndedIterator<Item = impl Iterator<Item = (usize, [f64; P])>> + ExactSizeIterator
    {
        let rows = &self.rows[..];
        let values = &self.values.as_chunks::<P>().0[..rows.len()];
        let entry = move |index: usize| (rows[index] as usize, values[index]);
        self.starts.windows(2).map(move |ends| (ends[0]..ends[1]).map(entry))
    }
}

impl Factors {
    fn entries(&self) -> usize {
        self.lower.rows.len() + self.upper.rows.len() + self.pivot_rows.len()
    }
}

impl PivotedLu {
    /// Orders the columns, and predicts the cost of the factorization.
    ///
    /// # Errors
    /// Fails if the ordering cannot be allocated.
    pub(crate) fn analyze(matrix: MatrixView) -> Result<(Self, FillEstimate), FactorError> {
        let (columns, prediction) = Columns::order(matrix.lists())?;
        Ok(Self::new(columns, matrix.field(), prediction, usize::MAX))
    }

    /// Follows a static factor, which costs `fill`, except where its pivots are too small. That saves
    /// an ordering, and usually has less fill.
    pub(crate) fn following(
        matrix: MatrixView,
        PivotOrder { cols, rows }: PivotOrder,
        fill: FillEstimate,
    ) -> (Self, FillEstimate) {
        let parts = matrix.field().parts() as f64;
        let entries = MAX_GROWTH * (2.0 * fill.entries / parts.powi(2) + matrix.nonzeros() as f64);
        let prediction = Prediction {
            lower_entries: entries / 2.0,
            upper_entries: entries / 2.0,
            flops: fill.flops / parts.powi(3),
        };
        let columns = Columns::new(matrix.lists(), Positions::new(matrix.lists()), cols, rows);
        Self::new(columns, matrix.field(), prediction, entries as usize)
    }

    /// Factorizes `matrix` in the order of its columns. Nothing predicts that fill, so it gives up at
    /// `max_entries` or `max_bytes`, and also at a zero pivot or on cancellation.
    pub(crate) fn in_natural_order(
        matrix: MatrixView,
        max_entries: usize,
        max_bytes: u64,
        cancel: &CancelToken,
    ) -> Option<Self> {
        let identity = Vec::from_iter(0..matrix.order() as u32);
        let positions = Positions::new(matrix.lists());
        let columns = Columns::new(matrix.lists(), positions, identity.clone(), identity);

        let entries = matrix.nonzeros() as f64;
        let prediction = Prediction { lower_entries: entries, upper_entries: entries, flops: 0.0 };
        let (mut lu, _) = Self::new(columns, matrix.field(), prediction, max_entries);
        lu.factorize(matrix, max_bytes, &mut PanelWorkspace::default(), cancel).ok()?;
        Some(lu)
    }

    fn new(
        columns: Columns,
        field: Field,
        prediction: Prediction,
        max_entries: usize,
    ) -> (Self, FillEstimate) {
        let Prediction { lower_entries, upper_entries, flops } = prediction;
        let lu = Self {
            columns: Arc::new(columns),
            field,
            predicted_entries: [lower_entries as usize, upper_entries as usize],
            max_entries,
            factors: Factors::default(),
            is_replayed: false,
            scales_by_matching: false,
        };
        let fill = lu.cost(lower_entries + upper_entries, flops);
        (lu, fill)
    }

    /// Returns the cost of a factor with `entries` entries, which takes `flops` operations if it is
    /// real.
    fn cost(&self, entries: f64, flops: f64) -> FillEstimate {
        let parts = self.field.parts() as f64;
        let n = self.columns.count() as f64;
        let symbolic_bytes = self.columns.memory_bytes();
        // An entry has a row index of 4 bytes, and 8 bytes per part.
        let factor_bytes = ((4.0 + 8.0 * parts) * entries + 64.0 * n) as u64;
        // Releasing the unused capacity may copy the values of one triangle.
        let workspace_bytes = (PanelWorkspace::ROW_BYTES * n + 4.0 * parts * entries) as u64;
        FillEstimate {
            weights: Weights::PIVOTED,
            // A static factor counts the entries of one triangle.
            entries: parts * entries / 2.0,
            flops: parts * parts * flops,
            symbolic_bytes,
            factor_bytes,
            peak_bytes: factor_bytes.saturating_add(symbolic_bytes).saturating_add(workspace_bytes),
        }
    }

    /// Returns the cost of the factor that was computed last.
    pub(crate) fn actual_cost(&self) -> FillEstimate {
        self.cost(self.factors.entries() as f64, 2.0 * self.factors.multiplications)
    }

    pub(crate) fn field(&self) -> Field {
        self.field
    }

    pub(crate) fn has_values(&self) -> bool {
        !self.factors.pivot_rows.is_empty()
    }

    pub(crate) fn is_replayed(&self) -> bool {
        self.is_replayed
    }

    /// Returns whether every pivot is in its preferred row, where a static one would have been.
    pub(crate) fn has_preferred_pivots(&self) -> bool {
        let mut pivots = self.factors.pivot_rows.iter().enumerate();
        pivots.all(|(step, &row)| row == self.columns.preferred_row(step))
    }

    /// Returns whether new values are factorized with the pivots of the current ones.
    fn is_very_sparse(&self) -> bool {
        self.has_values()
            && self.factors.multiplications <= MAX_REPLAY_OPERATIONS * self.factors.entries() as f64
    }

    /// Returns a copy of the analysis.
    pub(crate) fn without_values(&self) -> Self {
        let columns = Arc::clone(&self.columns);
        Self { columns, factors: Factors::default(), is_replayed: false, ..*self }
    }

    /// Returns the analysis with a better scaling for an inaccurate factor, unless it has that already.
    /// Equilibration is cheaper than a matching, but may not converge if the units differ widely.
    pub(crate) fn with_better_scaling(&self) -> Option<Self> {
        (self.has_values() && !self.scales_by_matching)
            .then(|| Self { scales_by_matching: true, ..self.without_values() })
    }

    /// Frees the factor, so that the next one gets new pivots.
    pub(crate) fn release(&mut self) {
        *self = self.without_values();
    }

    /// Computes the factor, which may use at most `max_bytes`. Frees it on failure.
    pub(crate) fn factorize(
        &mut self,
        matrix: MatrixView,
        max_bytes: u64,
        workspace: &mut PanelWorkspace,
        cancel: &CancelToken,
    ) -> Result<(), KernelError> {
        if matrix.field() != self.field || !self.columns.is_pattern_of(matrix.lists()) {
            return Err(KernelError::Mismatch);
        }
        let result = match self.field {
            Field::Real => self.factorize_in::<1, 8>(matrix, max_bytes, workspace, cancel),
            Field::Complex => self.factorize_in::<2, 4>(matrix, max_bytes, workspace, cancel),
        };
        result.inspect_err(|_| self.release())
    }

    /// Replays the pivots if possible, and otherwise chooses new ones. A number has `P` parts, and
    /// `W` columns are eliminated together.
    fn factorize_in<const P: usize, const W: usize>(
        &mut self,
        matrix: MatrixView,
        max_bytes: u64,
        workspace: &mut PanelWorkspace,
        cancel: &CancelToken,
    ) -> Result<(), KernelError> {
        self.is_replayed =
            self.is_very_sparse() && self.replay::<P>(matrix, workspace.column(), cancel);
        if self.is_replayed {
            return Ok(());
        }

        let overhead = self.cost(0.0, 0.0).peak_bytes;
        let entry_bytes = (size_of::<u32>() + size_of::<[f64; P]>()) as u64;
        let affordable = max_bytes.saturating_sub(overhead) / entry_bytes;
        let affordable = affordable.try_into().unwrap_or(usize::MAX);

        let is_first = !self.has_values();
        if is_first {
            let Factors { lower, upper, .. } = &mut self.factors;
            for (triangle, entries) in [lower, upper].into_iter().zip(self.predicted_entries) {
                // The prediction is an upper bound, so the factor may fit even if this does not.
                let _ = triangle.rows.try_reserve_exact(entries);
                let _ = triangle.values.try_reserve_exact(P * entries);
            }
        }

        self.eliminate::<P, W>(matrix, affordable, workspace, cancel)?;
        if is_first {
            for triangle in [&mut self.factors.lower, &mut self.factors.upper] {
                triangle.rows.shrink_to_fit();
                triangle.values.shrink_to_fit();
            }
        }
        Ok(())
    }

    /// Calls `visit` with the inverse of each pivot.
    pub(crate) fn for_each_inverse_pivot(&self, visit: impl FnMut(Complex64)) {
        let parts = &self.factors.inverse_pivots;
        match self.field {
            Field::Real => parts.iter().map(Complex64::from).for_each(visit),
            Field::Complex => {
                parts.as_chunks().0.iter().map(|&[p, q]| Complex64::new(p, q)).for_each(visit);
            }
        }
    }

    /// Returns the row of the pivot of each column.
    pub(crate) fn matching(&self) -> Vec<u32> {
        let mut matching = vec![0; self.columns.count()];
        for (&col, &row) in self.columns.cols().iter().zip(&self.factors.pivot_rows) {
            matching[col as usize] = row;
        }
        matching
    }
}

/// Returns the inverse of a pivot, or `None` if one of them is not a finite nonzero number.
#[inline(always)]
fn invert<const P: usize>(pivot: [f64; P]) -> Option<[f64; P]> {
    let scale = lanes::magnitude(pivot).recip();
    if P == 1 {
        return (scale.is_finite() && scale > 0.0).then_some([scale.copysign(pivot[0]); P]);
    }
    // Scaling keeps the squared modulus from overflowing.
    let unit = array!(part < P => scale * lanes::conjugate(pivot)[part]);
    let factor = scale / (unit[0] * unit[0] + unit[1] * unit[1]);
    factor.is_finite().then(|| array!(part < P => factor * unit[part]))
}

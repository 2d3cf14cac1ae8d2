//! The refactorization with the previous pivots, which needs no search.
//!
//! It is left-looking: each step scatters one column of `A` into a dense vector, applies the earlier
//! columns of `L` to it, and gathers one column of `U` and one of `L`. A value has `P` parts: 1 if it is
//! real, and 2 if it is complex.

use super::{Factors, PivotedLu, invert};
use crate::sparse::kernel::lanes::{self, aligned_block};
use crate::sparse::kernel::larger;
use crate::sparse::view::MatrixView;
use crate::types::cancel::CancelToken;

/// An earlier pivot must be at least this fraction of the largest candidate. This is KLU's default
/// threshold.
const REPLAY_THRESHOLD: f64 = 1e-3;

impl PivotedLu {
    /// Computes the values of the factor in place. Returns `false`, and leaves them unusable, if a
    /// pivot has become too small or `cancel` is triggered.
    pub(super) fn replay<const P: usize>(
        &mut self,
        matrix: MatrixView,
        scratch: &mut Vec<f64>,
        cancel: &CancelToken,
    ) -> bool {
        let Factors { lower, upper, pivot_rows, inverse_pivots, steps, row_scales, .. } =
            &mut self.factors;
        // Each entry is reset to 0 when it is gathered.
        let column = aligned_block::<P>(scratch, self.columns.count());
        column.fill([0.0; P]);

        for (step, &pivot_row) in pivot_rows.iter().enumerate() {
            for (row, value) in self.columns.entries(step, matrix.values().as_chunks().0) {
                column[row] = value;
            }

            // The column of `U`, by forward substitution.
            let range = upper.range(step);
            let values = &mut upper.values.as_chunks_mut::<P>().0[range.clone()];
            for (&row, value) in upper.rows[range].iter().zip(values) {
                let known = std::mem::replace(&mut column[row as usize], [0.0; P]);
                *value = known;
                for (row, multiplier) in lower.column::<P>(steps[row as usize] as usize) {
                    let product = lanes::product(multiplier, known);
                    (0..P).for_each(|part| column[row][part] -= product[part]);
                }
            }

            let pivot = std::mem::replace(&mut column[pivot_row as usize], [0.0; P]);
            let Some(inverse) = invert(pivot) else { return false };
            inverse_pivots.as_chunks_mut().0[step] = inverse;

            // The column of `L`.
            let range = lower.range(step);
            let values = &mut lower.values.as_chunks_mut::<P>().0[range.clone()];
            let mut largest_multiplier = 0.0;
            for (&row, value) in lower.rows[range].iter().zip(values) {
                let entry = std::mem::replace(&mut column[row as usize], [0.0; P]);
                *value = lanes::product(inverse, entry);
                let scaled = lanes::magnitude(*value) * row_scales[row as usize];
                largest_multiplier = larger(largest_multiplier, scaled);
            }

            let is_pivot_small =
                REPLAY_THRESHOLD * largest_multiplier > row_scales[pivot_row as usize];
            if is_pivot_small || cancel.is_cancelled() {
                return false;
            }
        }
        true
    }
}

//! Forward and back substitution for `K` right-hand sides.

use super::{Factors, PivotedLu};
use crate::sparse::kernel;
use crate::sparse::kernel::lanes::{self, Row, aligned_block};
use crate::sparse::view::Field;
use crate::types::orientation::Orientation;

impl PivotedLu {
    /// Overwrites `block` with `A⁻¹ block` or `A⁻ᴴ block`.
    pub(crate) fn solve<const K: usize>(
        &self,
        block: &mut [[f64; K]],
        orientation: Orientation,
        scratch: &mut Vec<f64>,
    ) {
        let len = self.field.parts() * self.columns.count();
        let (b, x) = aligned_block::<K>(scratch, 2 * len).split_at_mut(len);
        b[..block.len()].copy_from_slice(block);
        b[block.len()..].fill([0.0; K]);
        kernel::vectorized(
            #[inline(always)]
            || match (orientation, self.field) {
                (Orientation::Normal, Field::Real) => self.substitute::<1, K>(b, x),
                (Orientation::Normal, Field::Complex) => self.substitute::<2, K>(b, x),
                (Orientation::Transposed, Field::Real) => self.substitute_adjoint::<1, K>(b, x),
                (Orientation::Transposed, Field::Complex) => {
                    self.substitute_adjoint::<2, K>(b, x);
                }
            },
        );
        block.copy_from_slice(&x[..block.len()]);
    }

    #[inline(always)]
    fn substitute<const P: usize, const K: usize>(&self, b: &mut [[f64; K]], x: &mut [[f64; K]]) {
        let Factors { lower, upper, pivot_rows, inverse_pivots, .. } = &self.factors;
        let b = b.as_chunks_mut::<P>().0;
        let x = x.as_chunks_mut::<P>().0;
        for (column, &row) in lower.columns().zip(pivot_rows) {
            subtract_column(column, b[row as usize], b);
        }
        let pivots = pivot_rows.iter().zip(inverse_pivots.as_chunks().0).zip(self.columns.cols());
        for (column, ((&row, &inverse), &col)) in upper.columns().rev().zip(pivots.rev()) {
            let known = lanes::scaled(inverse, b[row as usize]);
            x[col as usize] = known;
            subtract_column(column, known, b);
        }
    }

    #[inline(always)]
    fn substitute_adjoint<const P: usize, const K: usize>(
        &self,
        b: &[[f64; K]],
        x: &mut [[f64; K]],
    ) {
        let Factors { lower, upper, pivot_rows, inverse_pivots, .. } = &self.factors;
        let b = b.as_chunks::<P>().0;
        let x = x.as_chunks_mut::<P>().0;
        let pivots = pivot_rows.iter().zip(inverse_pivots.as_chunks().0).zip(self.columns.cols());
        for (column, ((&row, &inverse), &col)) in upper.columns().zip(pivots) {
            let sum = subtract_dot(column, b[col as usize], x);
            x[row as usize] = lanes::scaled(lanes::conjugate(inverse), sum);
        }
        for (column, &row) in lower.columns().rev().zip(pivot_rows.iter().rev()) {
            x[row as usize] = subtract_dot(column, x[row as usize], x);
        }
    }
}

/// Subtracts a column, times `known`, from `x`.
#[inline(always)]
fn subtract_column<const P: usize, const K: usize>(
    column: impl Iterator<Item = (usize, [f64; P])>,
    known: Row<P, K>,
    x: &mut [Row<P, K>],
) {
    for (row, value) in column {
        x[row] = lanes::difference(x[row], lanes::scaled(value, known));
    }
}

/// Returns `sum` less the inner product of a column with `x`.
#[inline(always)]
fn subtract_dot<const P: usize, const K: usize>(
    column: impl Iterator<Item = (usize, [f64; P])>,
    mut sum: Row<P, K>,
    x: &[Row<P, K>],
) -> Row<P, K> {
    for (row, value) in column {
        sum = lanes::difference(sum, lanes::scaled(lanes::conjugate(value), x[row]));
    }
    sum
}

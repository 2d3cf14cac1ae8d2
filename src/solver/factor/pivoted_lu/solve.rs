//! Forward and back substitution for `K` right-hand sides.

use super::{Factors, PivotedLu, Triangle};
use crate::sparse::kernel;
use crate::sparse::kernel::lanes::{self, Row, aligned_block};
use crate::sparse::view::Field;
use crate::types::orientation::Orientation;

impl PivotedLu {
    /// Overwrites `block` with `A⁻¹ block` or `A⁻ᴴ block`.
    pub fn solve<const K: usize>(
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
        for (step, &row) in pivot_rows.iter().enumerate() {
            lower.subtract_column(step, b[row as usize], b);
        }
        for (step, &row) in pivot_rows.iter().enumerate().rev() {
            let known = lanes::scaled(inverse_pivots.as_chunks().0[step], b[row as usize]);
            x[self.columns.col(step)] = known;
            upper.subtract_column(step, known, b);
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
        for (step, &row) in pivot_rows.iter().enumerate() {
            let inverse = lanes::conjugate(inverse_pivots.as_chunks().0[step]);
            let sum = upper.subtract_dot(step, b[self.columns.col(step)], x);
            x[row as usize] = lanes::scaled(inverse, sum);
        }
        for (step, &row) in pivot_rows.iter().enumerate().rev() {
            x[row as usize] = lower.subtract_dot(step, x[row as usize], x);
        }
    }
}

impl Triangle {
    /// Subtracts a column, times `known`, from `x`.
    #[inline(always)]
    fn subtract_column<const P: usize, const K: usize>(
        &self,
        step: usize,
        known: Row<P, K>,
        x: &mut [Row<P, K>],
    ) {
        for (row, value) in self.column(step) {
            x[row] = lanes::difference(x[row], lanes::scaled(value, known));
        }
    }

    /// Returns `sum` less the inner product of a column with `x`.
    #[inline(always)]
    fn subtract_dot<const P: usize, const K: usize>(
        &self,
        step: usize,
        mut sum: Row<P, K>,
        x: &[Row<P, K>],
    ) -> Row<P, K> {
        for (row, value) in self.column(step) {
            sum = lanes::difference(sum, lanes::scaled(lanes::conjugate(value), x[row]));
        }
        sum
    }
}

//! Error bounds for solves with a factor.
//!
//! With `s = maxᵢ |rᵢ| / ‖aᵢ‖₁`, the error of `x` is at most `s` times Skeel's condition number
//! `‖ |A⁻¹| |A| ‖∞`. Neither depends on the scaling of the rows.
//!
//! Source: Higham, *Accuracy and Stability of Numerical Algorithms*, 2nd ed., sections 7.2 and
//! 12.2.

use super::check::{Solved, column_maxima};
use crate::direct::{Factor, InverseNorm, estimated_error};
use crate::sparse::kernel::{self, larger};
use crate::sparse::view::MatrixView;
use crate::types::error_bound::{BoundKind, ErrorBound};
use crate::types::orientation::Orientation;

/// The number of steps of Hager's method if the factor does not know the condition number.
const ESTIMATE_STEPS: usize = 1;

/// The solutions for k right-hand sides, with their error bounds.
#[derive(Debug, Clone, Default, PartialEq)]
#[non_exhaustive]
pub struct BlockSolution<T = f64> {
    /// The k solutions of length n, one after another. All entries are finite.
    pub x: Vec<T>,
    /// The computed `‖b − A x‖₂` of each solution.
    pub residual_norms: Vec<f64>,
    /// The bound on the error of each entry, for each solution.
    pub error_bounds: Vec<ErrorBound>,
    /// Whether an iterative method was used because a factor would be too large.
    pub is_iterative: bool,
}

/// The row norms and the condition number of `A` or `Aᴴ`.
#[derive(Debug)]
pub(super) struct Bounds {
    inverse_norms: Vec<f64>,
    pub skeel: f64,
}

impl Bounds {
    /// Costs a pass over `A`, and two solves unless `factor` knows the condition number.
    pub(crate) fn new(matrix: MatrixView, factor: &Factor, orientation: Orientation) -> Self {
        let mut norms = vec![0.0; matrix.real_order()];
        matrix.row_norms(orientation, &mut norms);

        let is_normal = orientation == Orientation::Normal;
        let solve = |x: &mut [f64], side: Orientation| {
            factor.solve(x.as_chunks_mut::<1>().0, if is_normal { side } else { side.flipped() });
        };
        let known = factor.condition().skeel.filter(|_| is_normal);
        let skeel =
            known.unwrap_or_else(|| InverseNorm::estimate(&norms, ESTIMATE_STEPS, solve).value);

        for norm in &mut norms {
            *norm = norm.recip().min(f64::MAX);
        }
        Self { inverse_norms: norms, skeel }
    }

    /// Returns the norm of each residual, and the estimated error bound of its solution.
    pub(crate) fn measure<const K: usize>(&self, solved: &Solved<K>) -> [(f64, ErrorBound); K] {
        kernel::vectorized(
            #[inline(always)]
            || {
                let x_max = column_maxima(solved.x);

                // For each solution, `s` and `‖r‖₂²`.
                let mut scaled_max = [0.0; K];
                let mut squares = [0.0; K];
                for (residual, inverse_norm) in solved.residual.iter().zip(&self.inverse_norms) {
                    for (lane, residual) in residual.iter().enumerate() {
                        scaled_max[lane] = larger(scaled_max[lane], residual.abs() * inverse_norm);
                        squares[lane] += residual * residual;
                    }
                }

                std::array::from_fn(|lane| {
                    let norm = column_norm(solved.residual, lane, squares[lane]);
                    (norm, self.error_bound(scaled_max[lane], x_max[lane]))
                })
            },
        )
    }

    /// Returns the bound for a solution with `s = scaled_residual` and `‖x‖∞ = x_max`.
    #[inline(always)]
    fn error_bound(&self, scaled_residual: f64, x_max: f64) -> ErrorBound {
        let error = estimated_error(self.skeel, scaled_residual, x_max);
        if error.is_finite() {
            ErrorBound::new(BoundKind::Estimated, error, x_max)
        } else {
            ErrorBound::NONE
        }
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        size_of_val(&self.inverse_norms[..]) as u64
    }
}

/// Returns the 2-norm of the column `lane` of `block`, given its computed `sum_of_squares`.
#[inline(always)]
fn column_norm<const K: usize>(block: &[[f64; K]], lane: usize, sum_of_squares: f64) -> f64 {
    if sum_of_squares.is_normal() {
        return sum_of_squares.sqrt();
    }

    // The sum may have overflowed or underflowed, which `norm2` avoids by rescaling.
    let column = Vec::from_iter(block.iter().map(|row| row[lane]));
    kernel::norm2(&column)
}

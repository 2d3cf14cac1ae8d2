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
                let mut scaled = [0.0; K];
                let mut squares = [0.0; K];
                for (residual, inverse_norm) in solved.residual.iter().zip(&self.inverse_norms) {
                    for (lane, residual) in residual.iter().enumerate() {
                        scaled[lane] = larger(scaled[lane], residual.abs() * inverse_norm);
                        squares[lane] += residual * residual;
                    }
                }
                std::array::from_fn(|lane| {
                    // `norm2` rescales to avoid overflow and underflow.
                    let column = || Vec::from_iter(solved.residual.iter().map(|row| row[lane]));
                    let norm = if squares[lane].is_normal() {
                        squares[lane].sqrt()
                    } else {
                        kernel::norm2(&column())
                    };
                    let error = estimated_error(self.skeel, scaled[lane], x_max[lane]);
                    if error.is_finite() {
                        (norm, ErrorBound::new(BoundKind::Estimated, error, x_max[lane]))
                    } else {
                        (norm, ErrorBound::NONE)
                    }
                })
            },
        )
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        size_of_val(&self.inverse_norms[..]) as u64
    }
}

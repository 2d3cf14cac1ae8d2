//! Regularization of a saddle point matrix `[K Bᵀ; B 0]`.
//!
//! A matching would move the zeros off the diagonal, but it destroys the symmetry of the pattern, and
//! multiplies the fill of a mesh. Instead, a zero that is still tiny when it becomes a pivot is replaced by a
//! small multiple of the diagonal of the Schur complement `−B K⁻¹ Bᵀ`. If `K` is definite, the result is
//! quasidefinite, and has a factor in any order. Iterative refinement removes the perturbation.
//!
//! Source: Gill, Saunders and Shinnerl, *On the stability of Cholesky factorization for symmetric
//! quasidefinite systems*, SIAM J. Matrix Anal. Appl. 17 (1996).

use super::MIN_RELATIVE_PIVOT;
use crate::sparse::csr::Rows;

#[derive(Debug, Clone, Default)]
pub(super) struct Regularization {
    /// The size of each unknown in the units in which the pivots are about 1.
    units: Vec<f64>,
}

impl Regularization {
    /// Returns whether each of the `zeros` on the diagonal has a neighbor whose elimination fills it.
    pub(super) fn is_possible(rows: Rows, zeros: &[usize]) -> bool {
        !zeros.is_empty() && zeros.iter().all(|&row| schur_diagonal(rows, row).is_normal())
    }

    /// Adapts to the values of `rows`, and appends the least pivot of each unknown to `floors`.
    pub(super) fn assign(&mut self, rows: Rows, floors: &mut Vec<f64>) {
        self.units.clear();
        for row in 0..rows.count() {
            let diagonal = rows.diagonal(row).unwrap_or(0.0);
            let is_zero = diagonal == 0.0;
            let pivot = if is_zero { schur_diagonal(rows, row) } else { diagonal };

            self.units.push(pivot.abs().sqrt().recip());
            floors.push(if is_zero { MIN_RELATIVE_PIVOT * pivot } else { 0.0 });
        }
    }

    pub(super) fn units(&self) -> &[f64] {
        &self.units
    }
}

/// Estimates the diagonal entry of the Schur complement in `row`, as if `K` were diagonal. Terms with
/// different signs do not cancel.
fn schur_diagonal(rows: Rows, row: usize) -> f64 {
    let mut sum = 0.0;
    let mut magnitude = 0.0_f64;
    for (col, value) in rows.entries(row) {
        let pivot = rows.diagonal(col as usize).unwrap_or(0.0);
        if pivot != 0.0 {
            let term = value / pivot * rows.value_at(col as usize, row as u32);
            sum -= term;
            magnitude += term.abs();
        }
    }
    magnitude.copysign(sum)
}

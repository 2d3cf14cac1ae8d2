//! Residual measurement and iterative refinement for an [`UpdatableFactor`].

use super::error::{FactorUpdateError, FactorizationError};
use super::substitution;
use super::updatable_factor::UpdatableFactor;
use crate::sparse::system::Rows;

/// Largest acceptable backward error of a new factor. Below it, each step of iterative refinement
/// gains about as many digits as the factor has.
const MAX_BACKWARD_ERROR: f64 = 1e-8;

/// Norms of the residual `b − A x` of a factor's solution.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct ResidualNorms {
    /// Absolute residual, `‖b − A x‖∞`.
    pub max_residual: f64,
    /// Relative residual, `‖b − A x‖∞ / ‖b‖∞`, or 0 if the residual is 0.
    pub relative_residual: f64,
    /// Componentwise backward error, `maxᵢ |b − A x|ᵢ / (|b| + |A| |x|)ᵢ`: the relative change in
    /// the entries of `A` and `b` that would make `x` exact (Oettli and Prager 1964). About 1e-16
    /// is optimal.
    pub backward_error: f64,
}

impl UpdatableFactor {
    /// Computes the residual norms of the current solution for the system `rows`, `rhs`. Costs one
    /// back substitution and one pass over `A`.
    ///
    /// # Errors
    /// Returns [`FactorUpdateError::Overflow`] if `x` or its residual is not finite.
    ///
    /// # Panics
    /// Panics unless `rows` has n rows and `rhs` has length n.
    pub fn measure(&mut self, rows: Rows, rhs: &[f64]) -> Result<ResidualNorms, FactorUpdateError> {
        self.residual(rows, rhs, |_, _| {})
    }

    /// Applies one step of iterative refinement to `y` and returns the residual norms from before
    /// the step.
    ///
    /// The residual is applied as an update of `b`, so every read returns `x + A⁻¹ (b − A x)` and
    /// later updates preserve the correction. This compensates for errors accumulated in the
    /// factor, but not for rounding in a single substitution; for that, see
    /// [`solve_correction`](Self::solve_correction). Costs one pass over `A` and two over the
    /// factor.
    ///
    /// # Errors
    /// Fails like [`measure`](Self::measure), without applying a correction.
    ///
    /// # Panics
    /// Panics like [`measure`](Self::measure).
    #[cfg(test)]
    pub fn refine(&mut self, rows: Rows, rhs: &[f64]) -> Result<ResidualNorms, FactorUpdateError> {
        let mut correction = std::mem::take(&mut self.u);
        let measured = self.residual(rows, rhs, |column, residual| correction[column] = residual);
        self.u = correction;
        if measured.is_ok() {
            substitution::forward_all(&self.structure, &self.factor.lower, &mut self.u);
            for (y, correction) in self.y.iter_mut().zip(&self.u) {
                *y += correction;
            }
            self.invalidate_solution();
        }
        self.u.fill(0.0);
        measured
    }

    /// Overwrites `residual` with `A⁻¹ residual`, the correction for iterative refinement of an `x`
    /// that the caller stores.
    ///
    /// Such refinement also compensates for element growth. The factor's own `b` and `x` are
    /// unchanged. Costs two passes over the factor.
    ///
    /// # Errors
    /// Returns [`FactorUpdateError::Overflow`] if the result is not finite. The contents of
    /// `residual` are then unspecified.
    ///
    /// # Panics
    /// Panics unless `residual` has length n.
    pub fn solve_correction(&mut self, residual: &mut [f64]) -> Result<(), FactorUpdateError> {
        assert!(residual.len() == self.order());
        for (u, &row) in self.u.iter_mut().zip(&self.structure.order) {
            *u = residual[row as usize];
        }
        substitution::forward_all(&self.structure, &self.factor.lower, &mut self.u);
        std::mem::swap(&mut self.y, &mut self.u);
        self.invalidate_solution();
        let outcome = self.solution(residual);
        std::mem::swap(&mut self.y, &mut self.u);
        self.u.fill(0.0);
        self.invalidate_solution();
        outcome
    }

    /// Computes the residual norms, calling `visit` with each row's position in the elimination
    /// order and its entry of `b − A x`.
    fn residual(
        &mut self,
        rows: Rows,
        rhs: &[f64],
        mut visit: impl FnMut(usize, f64),
    ) -> Result<ResidualNorms, FactorUpdateError> {
        assert!(rows.count() == self.order() && rhs.len() == self.order());
        self.solve_all();
        let mut norms =
            ResidualNorms { max_residual: 0.0, relative_residual: 0.0, backward_error: 0.0 };
        for (row, b) in rhs.iter().enumerate() {
            let (mut residual, mut magnitude) = (*b, b.abs());
            let (cols, values) = rows.row(row);
            for (&col, value) in cols.iter().zip(values) {
                let term = value * self.x[self.structure.position[col as usize] as usize];
                residual -= term;
                magnitude += term.abs();
            }
            if !(residual.is_finite() && magnitude.is_finite()) {
                return Err(FactorUpdateError::Overflow { row });
            }
            visit(self.structure.position[row] as usize, residual);
            norms.max_residual = norms.max_residual.max(residual.abs());
            if residual != 0.0 {
                norms.backward_error = norms.backward_error.max(residual.abs() / magnitude);
            }
        }
        let rhs_norm = rhs.iter().fold(0.0_f64, |max, b| max.max(b.abs()));
        if norms.max_residual > 0.0 {
            norms.relative_residual = norms.max_residual / rhs_norm;
        }
        Ok(norms)
    }

    /// Checks the backward error of the factor on a system with a known pseudorandom solution,
    /// independent of `b`. The stored right-hand side is unchanged.
    pub(super) fn check_on_known_solution(&mut self, rows: Rows) -> Result<(), FactorizationError> {
        let rhs: Vec<f64> = (0..rows.count())
            .map(|row| {
                let (cols, values) = rows.row(row);
                cols.iter().zip(values).map(|(&col, value)| value * known_entry(col)).sum()
            })
            .collect();
        let saved = self.y.clone();
        self.replace_rhs(&rhs)?;
        let measured = self.measure(rows, &rhs);
        self.y = saved;
        self.invalidate_solution();
        let backward_error = measured.map_or(f64::INFINITY, |norms| norms.backward_error);
        // Testing with `>` would accept a NaN.
        if backward_error <= MAX_BACKWARD_ERROR {
            return Ok(());
        }
        Err(FactorizationError::Inaccurate { backward_error, limit: MAX_BACKWARD_ERROR })
    }
}

/// Returns entry `col` of the test solution on which a new factorization's accuracy is checked: a
/// pseudorandom value of either sign with a magnitude between 1 and 2.
fn known_entry(col: u32) -> f64 {
    let hash = col.wrapping_add(1).wrapping_mul(0x9E37_79B9);
    let magnitude = 1.0 + f64::from(hash >> 8) / f64::from(1 << 24);
    if hash & 1 == 0 { magnitude } else { -magnitude }
}

//! The limits against which a solution is verified.

use crate::sparse::convergence::row_limit;
use crate::types::probe::RowProbe;

/// Generous bound on the relative rounding error of a sum of n squares.
const ROUNDING_SLACK: f64 = 1e-6;

/// What the solver asserts about its `x` (whether it solves `A x = b`, and to what tolerance),
/// against which sampled rows are checked.
#[derive(Debug, Clone, Copy, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Claim {
    /// Number of unknowns.
    pub order: usize,
    /// Threshold for the residual norm: `tolerance · ‖b‖₂`.
    pub residual_threshold: f64,
    /// Relative tolerance, which also applies to each row, scaled by its norm.
    pub tolerance: f64,
    /// Largest magnitude in the solution: `‖x‖∞`.
    pub x_max: f64,
    /// Whether the state is claimed to solve the system: the residual norm is within
    /// `residual_threshold`, and each row is within its own limit.
    pub is_settled: bool,
}

impl Claim {
    /// Returns whether a settled system can have this row residual. False for NaN.
    pub fn allows_row(&self, probed: &RowProbe) -> bool {
        let row_tolerance = row_limit(probed.norm, probed.b, self.x_max, self.tolerance);
        let allowed = self.residual_threshold.min(row_tolerance) * (1.0 + ROUNDING_SLACK);
        probed.residual.abs() <= allowed + probed.rounding_bound()
    }

    /// Returns whether the residuals of some rows of a settled system can have this norm, if the
    /// rounding errors of their recomputation have the norm `rounding`. False for NaN.
    pub fn allows_norm(&self, norm: f64, rounding: f64) -> bool {
        norm <= self.residual_threshold * (1.0 + ROUNDING_SLACK) + rounding
    }
}

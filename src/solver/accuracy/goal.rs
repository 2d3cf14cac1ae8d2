//! What a version of the system has to reach.
//!
//! `x` always meets the tolerance (see [`convergence`]). In addition, every update is resolved to
//! `update_tolerance` times its own size, in every row that it reaches. The size of an update is the
//! mean absolute change that it makes to the residuals of the rows it edits. Using the mean keeps
//! `‖r‖₁` small relative to the 1-norm of the update, which is what conserves mass or energy in time
//! stepping.

use super::Measurement;
use crate::sparse::convergence::ROW_ROUNDING;

#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Goal {
    pub tolerance: f64,
    /// The fraction of the tolerance that iterations aim for. Missing it is no failure.
    pub aim: f64,
    /// The largest `|rᵢ|` that resolves the updates, apart from rounding. Infinite without any.
    pub update_limit: f64,
    /// Whether `update_limit` is lost in the rounding errors of the edited rows, so that the
    /// residual must be computed in twice the working precision.
    pub is_near_floor: bool,
    /// The fraction of the tolerance that the previous version has left unused.
    pub headroom: f64,
}

impl Goal {
    pub(crate) fn new(tolerance: f64, aim: f64) -> Self {
        let aim = aim.max(ROW_ROUNDING / tolerance).min(1.0);
        Self { tolerance, aim, update_limit: f64::INFINITY, ..Self::default() }
    }

    /// Returns the largest acceptable `‖r‖₂`.
    pub(crate) fn threshold(&self, measurement: &Measurement) -> f64 {
        self.tolerance * measurement.b_norm
    }

    /// Returns the largest acceptable `|rᵢ| / ‖aᵢ‖₁` where the unknowns have the magnitude `x_max`.
    pub(crate) fn row_limit(&self, x_max: f64) -> f64 {
        (self.tolerance.max(ROW_ROUNDING) * x_max).max(f64::MIN_POSITIVE)
    }
}

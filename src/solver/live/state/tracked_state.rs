//! What is known about a settled `x` without a pass over the system.

use crate::live::state::LiveState;
use crate::types::accuracy::{BoundKind, ErrorBound};

/// Bounds for a settled `x` that follow from the incrementally tracked residual.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct TrackedBounds {
    /// An upper bound on `‖b − A x‖₂`.
    pub residual_norm: f64,
    /// A proven bound that guarantees at least three digits.
    pub error_bound: ErrorBound,
}

impl LiveState {
    /// See [`SolverExt::tracked_bounds`](crate::advanced::SolverExt::tracked_bounds).
    pub fn tracked_bounds(&mut self) -> Option<TrackedBounds> {
        if self.system.is_fresh() || !self.is_settled() || self.is_settled_by_cold_solve().is_some()
        {
            return None;
        }
        let max_row_residual = self.max_row_residual();
        let quotient = self.proof.quotient(&mut self.system, max_row_residual)?;
        let absolute = (quotient * self.proof.scaling()?.v_max()).next_up();
        let error_bound = ErrorBound::new(BoundKind::Proven, absolute, self.x_max());
        let residual_norm = self.settlement()?.residual_norm;
        // Computing the quotient may have required a measurement.
        (error_bound.is_tight() && !self.system.is_fresh())
            .then_some(TrackedBounds { residual_norm, error_bound })
    }

    /// See [`LiveSystem::take_moved_rows`](crate::live::system::LiveSystem::take_moved_rows).
    pub fn take_moved_rows(&mut self) -> Option<Vec<u32>> {
        self.system.take_moved_rows()
    }
}

//! Error estimates for an iterative solution. A checkpoint is saved midway through the solve; the
//! distance that `x` has moved since then, divided by the checkpoint's residual norm, estimates
//! `‖A⁻¹‖`.

use crate::cold::ColdSolve;
use crate::method::Method;
use crate::sparse::iterate::{Iterate, Problem};
use crate::sparse::{convergence, kernel, residual};

/// Factor by which error estimates are inflated, because `A⁻¹` may amplify the final residual more
/// than the checkpoint's.
const SAFETY_FACTOR: f64 = 10.0;

/// A copy of `x` and its residual norm from midway through a solve, in the internal scale. How far
/// `x` moves afterward gives an estimate of `‖A⁻¹‖`, and thus of the error.
#[derive(Debug)]
pub(super) struct Checkpoint {
    x: Vec<f64>,
    norm: f64,
    /// Whether this checkpoint was taken when solved rows were masked. It is then replaced once the
    /// residual norm is halfway to the convergence threshold on a logarithmic scale.
    is_start: bool,
}

impl Checkpoint {
    pub fn len(&self) -> usize {
        self.x.len()
    }
}

impl ColdSolve {
    /// Saves the first `x` whose residual norm is halfway to the convergence threshold on a
    /// logarithmic scale, as the reference point for estimating the final error.
    pub(super) fn update_checkpoint(&mut self) {
        let (norm, threshold) = (self.iterate.norm, self.threshold());
        let start_norm = match &self.checkpoint {
            Some(Checkpoint { is_start: false, .. }) => return,
            Some(start) => start.norm,
            None => threshold / self.choice.options.tolerance,
        };
        if norm > threshold && norm * norm <= threshold * start_norm {
            let x = self.method.form_solution(&self.iterate);
            self.checkpoint = Some(Checkpoint { x, norm, is_start: false });
        }
    }

    /// Makes the current `x` the reference point for error estimates. Called after solved rows were
    /// masked out of the residual.
    pub(super) fn reset_checkpoint(&mut self) {
        let (x, norm) = (self.iterate.x.clone(), self.iterate.norm);
        self.checkpoint = Some(Checkpoint { x, norm, is_start: true });
    }

    /// Returns how far `x` has moved since the checkpoint (infinity norm), and the checkpoint's
    /// residual norm.
    fn distance_from_checkpoint(&self) -> (f64, f64) {
        let x = &self.iterate.x;
        match &self.checkpoint {
            Some(Checkpoint { x: start, norm, .. }) => {
                let distance = x.iter().zip(start).map(|(x, start)| (x - start).abs());
                (distance.fold(0.0, f64::max), *norm)
            }
            // The solve ended too quickly for a checkpoint, so measure from `x = 0`.
            None => (kernel::max_abs(x), kernel::norm2(self.problem().rhs)),
        }
    }

    /// Estimates the norm of `A⁻¹` as an operator from the 2-norm to the infinity norm, or returns
    /// 0 if nothing is known. Costs one solve if a factorization exists.
    pub(crate) fn inverse_norm_estimate(&self) -> f64 {
        let (distance, norm) = self.distance_from_checkpoint();
        let from_history = if norm > 0.0 { distance / norm } else { 0.0 };
        match &self.method {
            _ if !self.is_unscaled() => from_history,
            Method::Direct(direct) => from_history.max(direct.inverse_norm(self.iterate.x.len())),
            _ => from_history.max(self.inverse_norm),
        }
    }

    /// Estimates an upper bound on `‖x* − x‖∞` from the iteration history. Returns `None` if `x`
    /// has not moved despite a nonzero residual.
    pub(super) fn error_from_history(&self) -> Option<f64> {
        let x = &self.iterate.x;
        let (distance, norm) = self.distance_from_checkpoint();
        if distance == 0.0 && self.iterate.norm > 0.0 {
            return None;
        }
        // Masked rows contribute a relative error of at most the tolerance.
        let (residual_norm, masked_error) = match self.active_rows_threshold {
            // With large entries, the computed residual is dominated by rounding error.
            0.0 => (self.iterate.norm + residual::rounding_limit(&self.problem(), x), f64::EPSILON),
            threshold => {
                (threshold * (x.len() as f64).sqrt(), SAFETY_FACTOR * self.choice.options.tolerance)
            }
        };
        // The history does not reveal errors in directions that barely affect the residual.
        let unobserved_error = masked_error.max(self.choice.options.tolerance);
        let error =
            SAFETY_FACTOR * distance / norm * residual_norm + unobserved_error * kernel::max_abs(x);
        Some(self.scaling.unscale_x(error))
    }
}

/// Estimates the part of `‖x* − x‖∞` that the iteration history cannot reveal. One pass over `A`.
///
/// Unknowns coupled by large entries move as a rigid group that only small entries hold in place. A
/// residual that is tiny relative to the large entries can therefore displace the group far.
pub(super) fn hidden_error(problem: &Problem, iterate: &Iterate) -> f64 {
    let rows = problem.rows;
    let norms = convergence::row_norms(rows);
    let weakest = (0..rows.count()).flat_map(|row| {
        let noise = convergence::ROW_ROUNDING * norms[row];
        rows.row(row).1.iter().map(|value| value.abs()).filter(move |value| *value > noise)
    });
    let weakest = weakest.fold(f64::INFINITY, f64::min);
    let errors = (0..rows.count()).map(|row| {
        let diagonal = rows.diagonal(row).unwrap_or(0.0).abs();
        let dominance_margin = 2.0 * diagonal - norms[row];
        iterate.r[row].abs() / dominance_margin.max(weakest)
    });
    SAFETY_FACTOR * errors.fold(0.0, f64::max)
}

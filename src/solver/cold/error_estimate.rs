//! Estimates the error of an iterated `x`. A state from the middle of the solve is kept: how far `x` moved since,
//! divided by the residual there, estimates `‖A⁻¹‖`.

use crate::cold::ColdSolve;
use crate::method::Method;
use crate::sparse::iterate::{Iterate, Problem};
use crate::sparse::{convergence, kernel, residual};

/// Errors are stated this many times larger than the course tells: the last residual may hold more of what `A⁻¹`
/// enlarges than the one midway did.
const SAFETY_FACTOR: f64 = 10.0;

/// A state on the way, in the engine's scale.
#[derive(Debug)]
pub(super) struct Checkpoint {
    x: Vec<f64>,
    norm: f64,
    /// Whether this is the first state since rows were set aside. It is replaced once the residual is half of the way
    /// down.
    is_start: bool,
}

impl Checkpoint {
    pub fn len(&self) -> usize {
        self.x.len()
    }
}

impl ColdSolve {
    /// Remembers the first state whose residual is half of the way down, by its logarithm.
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

    /// The rows that are left are solved from here on.
    pub(super) fn reset_checkpoint(&mut self) {
        let (x, norm) = (self.iterate.x.clone(), self.iterate.norm);
        self.checkpoint = Some(Checkpoint { x, norm, is_start: true });
    }

    /// How far `x` went since the middle of the solve, and the residual norm there.
    fn distance_from_checkpoint(&self) -> (f64, f64) {
        let x = &self.iterate.x;
        match &self.checkpoint {
            Some(Checkpoint { x: start, norm, .. }) => {
                let distance = x.iter().zip(start).map(|(x, start)| (x - start).abs());
                (distance.fold(0.0, f64::max), *norm)
            }
            // Done in few steps: from zero.
            None => (kernel::max_abs(x), kernel::norm2(self.problem().rhs)),
        }
    }

    /// Estimates `‖A⁻¹‖` from the 2-norm to the infinity norm; 0 if nothing is known. One solve if there is a factor.
    pub(crate) fn inverse_norm_estimate(&self) -> f64 {
        let (distance, norm) = self.distance_from_checkpoint();
        let from_history = if norm > 0.0 { distance / norm } else { 0.0 };
        match &self.method {
            _ if !self.is_unscaled() => from_history,
            Method::Direct(direct) => from_history.max(direct.inverse_norm(self.iterate.x.len())),
            _ => from_history.max(self.inverse_norm),
        }
    }

    /// What `‖x* − x‖∞` is estimated to be at most; none where nothing moved.
    pub(super) fn error_from_history(&self) -> Option<f64> {
        let x = &self.iterate.x;
        let (distance, norm) = self.distance_from_checkpoint();
        if distance == 0.0 && self.iterate.norm > 0.0 {
            return None;
        }
        // What was set aside is off by the tolerance at most, in parts of x.
        let (residual_norm, masked_error) = match self.active_rows_threshold {
            // Beside large entries a measured residual is rounding.
            0.0 => (self.iterate.norm + residual::rounding_limit(&self.problem(), x), f64::EPSILON),
            threshold => {
                (threshold * (x.len() as f64).sqrt(), SAFETY_FACTOR * self.choice.options.tolerance)
            }
        };
        // An error along what the residual hardly shows is not seen on the way.
        let unobserved_error = masked_error.max(self.choice.options.tolerance);
        let error =
            SAFETY_FACTOR * distance / norm * residual_norm + unobserved_error * kernel::max_abs(x);
        Some(self.scaling.unscale_x(error))
    }
}

/// What `‖x* − x‖∞` may be that no course shows. Unknowns that large entries tie together move as one, held by small
/// entries alone: what is left of their loads is little beside the large ones, and moves them far. One pass over `A`.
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

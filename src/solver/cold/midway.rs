//! Estimates the error of an iterated `x`. A state from the middle of the solve is kept: how far `x` moved since,
//! divided by the residual there, estimates `‖A⁻¹‖`.

use crate::cold::Engine;
use crate::method::Method;
use crate::sparse::iterate::{Iterate, Problem};
use crate::sparse::{kernel, residual, solved};

/// Errors are stated this many times larger than the course tells: the last residual may hold more of what `A⁻¹`
/// enlarges than the one midway did.
const SAFETY: f64 = 10.0;

/// A state on the way, in the engine's scale.
#[derive(Debug)]
pub(super) struct Midway {
    x: Vec<f64>,
    norm: f64,
    /// Whether this is the first state since rows were set aside. It is replaced once the residual is half of the way
    /// down.
    is_start: bool,
}

impl Midway {
    pub fn len(&self) -> usize {
        self.x.len()
    }
}

impl Engine {
    /// Remembers the first state whose residual is half of the way down, by its logarithm.
    pub(super) fn note_midway(&mut self) {
        let (norm, threshold) = (self.iterate.norm, self.threshold());
        let from = match &self.midway {
            Some(Midway { is_start: false, .. }) => return,
            Some(start) => start.norm,
            None => threshold / self.choice.options.tolerance,
        };
        if norm > threshold && norm * norm <= threshold * from {
            let x = self.method.form_solution(&self.iterate);
            self.midway = Some(Midway { x, norm, is_start: false });
        }
    }

    /// The rows that are left are solved from here on.
    pub(super) fn begin_course(&mut self) {
        let (x, norm) = (self.iterate.x.clone(), self.iterate.norm);
        self.midway = Some(Midway { x, norm, is_start: true });
    }

    /// How far `x` went since the middle of the solve, and the residual norm there.
    fn course(&self) -> (f64, f64) {
        let x = &self.iterate.x;
        match &self.midway {
            Some(Midway { x: from, norm, .. }) => {
                let way = x.iter().zip(from).map(|(x, from)| (x - from).abs());
                (way.fold(0.0, f64::max), *norm)
            }
            // Done in few steps: from zero.
            None => (kernel::max_abs(x), kernel::norm2(self.problem().rhs)),
        }
    }

    /// Estimates `‖A⁻¹‖` from the 2-norm to the infinity norm; 0 if nothing is known. One solve if there is a factor.
    pub(crate) fn stretch(&self) -> f64 {
        let (way, norm) = self.course();
        let by_course = if norm > 0.0 { way / norm } else { 0.0 };
        match &self.method {
            _ if !self.is_unscaled() => by_course,
            Method::Direct(direct) => by_course.max(direct.inverse_norm(self.iterate.x.len())),
            _ => by_course.max(self.inverse_norm),
        }
    }

    /// What `‖x* − x‖∞` is estimated to be at most; none where nothing moved.
    pub(super) fn error_by_course(&self) -> Option<f64> {
        let x = &self.iterate.x;
        let (way, norm) = self.course();
        if way == 0.0 && self.iterate.norm > 0.0 {
            return None;
        }
        // What was set aside is off by the tolerance at most, in parts of x.
        let (left, aside) = match self.rows_threshold {
            // Beside large entries a measured residual is rounding.
            0.0 => (self.iterate.norm + residual::rounding_limit(&self.problem(), x), f64::EPSILON),
            threshold => {
                (threshold * (x.len() as f64).sqrt(), SAFETY * self.choice.options.tolerance)
            }
        };
        // An error along what the residual hardly shows is not seen on the way.
        let unseen = aside.max(self.choice.options.tolerance);
        let error = SAFETY * way / norm * left + unseen * kernel::max_abs(x);
        Some(self.scaling.unscale_x(error))
    }
}

/// What `‖x* − x‖∞` may be that no course shows. Unknowns that large entries tie together move as one, held by small
/// entries alone: what is left of their loads is little beside the large ones, and moves them far. One pass over `A`.
pub(super) fn hidden_error(problem: &Problem, iterate: &Iterate) -> f64 {
    let rows = problem.rows;
    let norms = solved::row_norms(rows);
    let weakest = (0..rows.count()).flat_map(|row| {
        let noise = solved::NOISE * norms[row];
        rows.row(row).1.iter().map(|value| value.abs()).filter(move |value| *value > noise)
    });
    let weakest = weakest.fold(f64::INFINITY, f64::min);
    let moved = (0..rows.count()).map(|row| {
        let diagonal = rows.diagonal(row).unwrap_or(0.0).abs();
        let held = 2.0 * diagonal - norms[row];
        iterate.r[row].abs() / held.max(weakest)
    });
    SAFETY * moved.fold(0.0, f64::max)
}

//! The estimate that stands where nothing is proven: `‖A⁻¹‖` by how far each `x` went to change its residual.
//! It costs a pass over `x`, whoever works.

use crate::live::system::EntryChange;

/// Errors are stated this many times larger than the estimate tells: the last residual may hold more of what
/// `A⁻¹` enlarges than those before it did.
const SAFETY_FACTOR: f64 = 30.0;

/// Changes of `A` that may have moved the norm by this part make it another matrix.
const MAX_PERTURBATION: f64 = 0.1;

/// What was known of one matrix counts by so much for the next: it may lie behind a singular one.
const DECAY: f64 = 0.3;

/// `‖A⁻¹‖` from the 2-norm to the infinity norm, under change: at least `‖x₁ − x₀‖∞ / ‖r₁ − r₀‖₂`.
///
/// The answer to a change of `A` shows by how much the norm has grown: `‖A⁻¹‖` grows along `A⁻¹ eᵢ` for a changed
/// row `i` (Sherman and Morrison 1950), and the residual that the change leaves is in that row.
#[derive(Debug)]
pub(super) struct InverseNormEstimate {
    observed: f64,
    /// `Σ |δ|` of the entries changed since.
    perturbation: f64,
    /// Entries changed since the last solve from scratch.
    changes: usize,
    /// The version of the matrix that was last probed with a factorization, and the result.
    probed: Option<(u64, f64)>,
}

impl InverseNormEstimate {
    /// After a solve that went so far; 0 where it tells nothing.
    pub fn new(estimate: f64) -> Self {
        Self { observed: estimate, perturbation: 0.0, changes: 0, probed: None }
    }

    pub fn entry_changed(&mut self, change: &EntryChange) {
        self.perturbation += (change.new - change.old).abs();
        self.changes += 1;
    }

    /// Whether `A` has changed by so much that it may now be singular, and `x` has not moved since.
    pub fn is_outdated(&self) -> bool {
        self.inverse_norm() * self.perturbation >= 0.5
    }

    fn inverse_norm(&self) -> f64 {
        self.observed.max(self.probed.map_or(0.0, |(_, norm)| norm))
    }

    pub fn changes(&self) -> usize {
        self.changes
    }

    /// Takes in how far `x` went since the last call; 0 if it has not moved.
    pub fn observe(&mut self, estimate: f64) {
        if estimate > 0.0 && self.observed * self.perturbation >= MAX_PERTURBATION {
            (self.observed, self.perturbation) = (DECAY * self.observed, 0.0);
        }
        self.observed = self.observed.max(estimate);
    }

    /// Calls `inverse_norm` once for each version of the matrix. The updates alone may never excite its weakest mode.
    pub fn probe(&mut self, matrix_version: u64, inverse_norm: impl FnOnce() -> f64) {
        if self.probed.is_none_or(|(version, _)| version != matrix_version) {
            self.probed = Some((matrix_version, inverse_norm()));
        }
    }

    /// What the error of `x` is estimated to be at most, where the norm of the true residual is at most this.
    pub fn error(&self, residual_norm: f64) -> Option<f64> {
        let inverse_norm = self.inverse_norm();
        let error = SAFETY_FACTOR * inverse_norm * residual_norm;
        (inverse_norm > 0.0 && error.is_finite()).then_some(error)
    }
}

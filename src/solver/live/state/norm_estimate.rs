//! An estimate of `‖A⁻¹‖`, for error bounds when none can be proven. It compares each change of `x`
//! with the resulting change of the residual, and costs one pass over `x` with any strategy.

/// The factor by which estimated errors are inflated. The latest residual may lie more in the
/// directions that `A⁻¹` amplifies than the earlier ones did.
const SAFETY_FACTOR: f64 = 30.0;

/// Once updates may have changed `‖A⁻¹‖` by this fraction, `A` is treated as a different matrix.
const MAX_PERTURBATION: f64 = 0.1;

/// The factor by which the estimate of `‖A⁻¹‖` is multiplied once updates have changed `A`
/// substantially. It decays because the earlier matrix may have been singular.
const DECAY: f64 = 0.3;

/// An estimate of `‖A⁻¹‖`, as an operator from the 2-norm to the ∞-norm, maintained under updates.
/// That norm is at least `‖x₁ − x₀‖∞ / ‖r₁ − r₀‖₂`.
///
/// The response to an update of `A` reveals how much the norm has grown: for a changed row `i`,
/// `‖A⁻¹‖` grows along `A⁻¹ eᵢ` (Sherman and Morrison 1950), and the residual that the update
/// causes is in that row.
#[derive(Debug)]
pub(super) struct InverseNormEstimate {
    observed: f64,
    /// The sum of the absolute changes to entries of `A` since the estimate was created or last
    /// decayed.
    perturbation: f64,
    /// The number of changes to entries of `A` since the last solve from scratch.
    changes: usize,
    /// The latest estimate of `‖A⁻¹‖` computed with a factorization, or 0.
    probed: f64,
}

impl InverseNormEstimate {
    /// Starts tracking `‖A⁻¹‖` from the `estimate` of a solve from scratch, which is 0 if unknown.
    pub fn new(estimate: f64) -> Self {
        Self { observed: estimate, perturbation: 0.0, changes: 0, probed: 0.0 }
    }

    /// Records that `count` entries of `A` have changed, by `perturbation` in total.
    pub fn entries_changed(&mut self, count: usize, perturbation: f64) {
        self.perturbation += perturbation;
        self.changes += count;
    }

    /// Returns whether `A` has changed enough to have become singular since the estimate was
    /// created or last decayed.
    pub fn is_outdated(&self) -> bool {
        self.inverse_norm() * self.perturbation >= 0.5
    }

    fn inverse_norm(&self) -> f64 {
        self.observed.max(self.probed)
    }

    pub fn changes(&self) -> usize {
        self.changes
    }

    /// Records an observed lower bound on `‖A⁻¹‖`. `estimate` is 0 if `x` has not changed since the
    /// last call.
    pub fn observe(&mut self, estimate: f64) {
        if estimate > 0.0 && self.observed * self.perturbation >= MAX_PERTURBATION {
            (self.observed, self.perturbation) = (DECAY * self.observed, 0.0);
        }
        self.observed = self.observed.max(estimate);
    }

    /// Records an estimate of `‖A⁻¹‖` from a factorization. Needed because the updates alone may
    /// never excite the direction that `A⁻¹` amplifies most.
    pub fn record_probe(&mut self, inverse_norm: f64) {
        self.probed = inverse_norm;
    }

    /// Estimates the maximum error of `x` from an upper bound on the true residual norm. Returns
    /// `None` if there is no finite estimate.
    pub fn error(&self, residual_norm: f64) -> Option<f64> {
        let inverse_norm = self.inverse_norm();
        let error = SAFETY_FACTOR * inverse_norm * residual_norm;
        (inverse_norm > 0.0 && error.is_finite()).then_some(error)
    }
}

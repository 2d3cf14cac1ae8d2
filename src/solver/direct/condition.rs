//! The condition of a factorized matrix, and the estimator of `‖A⁻¹‖`.

use super::Factor;
use crate::accuracy::reduce;
use crate::sparse::kernel;
use crate::sparse::view::MatrixView;
use crate::types::orientation::Orientation;

/// A matrix is clearly nonsingular if the errors of its factor change `x` by less than this
/// fraction.
pub(super) const WELL_CONDITIONED: f64 = 1e-5;

/// The condition number above which rounding the entries of `A` may leave a solution fewer than three
/// correct digits.
pub(super) const NEARLY_SINGULAR: f64 = 1e-3 / f64::EPSILON;

/// The largest drift after which the condition is scaled instead of estimated again. The second
/// applies to an exact factor of a symmetric matrix that stays well conditioned, and covers most outages of a line.
const MAX_DRIFT: f64 = 0.5;
const MAX_SYMMETRIC_DRIFT: f64 = 4.0;

/// The factor by which an error estimate allows the estimated condition number to be too small.
const CONDITION_SAFETY_FACTOR: f64 = 3.0;

/// The number of steps of inverse iteration that give a null vector.
const INVERSE_ITERATIONS: usize = 2;

/// The number of steps of Hager's method in an estimate with refined solves.
const REFINED_ESTIMATE_STEPS: usize = 3;

/// An estimate of `‖ |A⁻¹| w ‖∞` from below, for weights `w ≥ 0`.
#[derive(Debug, Clone)]
pub(crate) struct InverseNorm {
    /// Infinite if a solve overflowed.
    pub value: f64,
    /// The row of `A⁻¹` that attains it.
    pub row: Vec<f64>,
}

impl InverseNorm {
    /// Estimates the norm with `steps` steps of Hager's method, starting from the row that a random
    /// right-hand side excites most. Each step calls `solve` once with `A` and once with `Aᵀ`.
    ///
    /// Source: Hager 1984; Higham, *Accuracy and Stability of Numerical Algorithms*, 2nd ed.,
    /// Algorithm 15.1.
    pub(crate) fn estimate(
        weights: &[f64],
        steps: usize,
        mut solve: impl FnMut(&mut [f64], Orientation),
    ) -> Self {
        let mut best = Self { value: 0.0, row: vec![] };
        for _ in 0..steps {
            let mut x: Vec<f64> = if best.row.is_empty() {
                random_probe(weights)
            } else {
                weights.iter().zip(&best.row).map(|(w, entry)| w.copysign(*entry)).collect()
            };
            solve(&mut x, Orientation::Normal);
            let largest = kernel::max_abs(&x);
            replace_by_unit_vector(&mut x);
            solve(&mut x, Orientation::Transposed);
            let value = reduce([&x, weights], |sum, term| sum + term, |[x, w]| x.abs() * w);
            if !(value + largest).is_finite() {
                return Self { value: f64::INFINITY, row: x };
            }
            if value >= best.value {
                best = Self { value, row: x };
            }
        }
        best
    }
}

/// Overwrites `x` with the unit vector of its largest entry, and returns the index of that.
pub(super) fn replace_by_unit_vector(x: &mut [f64]) -> usize {
    let largest = kernel::max_abs(x);
    let index = x.iter().position(|x| x.abs() == largest).unwrap_or(0);
    x.fill(0.0);
    x[index] = 1.0;
    index
}

/// What is known about the condition of a factorized matrix.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Condition {
    /// Skeel's condition number `‖ |A⁻¹| |A| ‖∞`, which does not depend on the scaling of the rows.
    /// `None` if its estimate was [deferred](super::FactorOptions::defers_condition).
    pub skeel: Option<f64>,
    /// The condition number of a typical solution. Unlike Skeel's, it is small if the unknowns merely
    /// differ in scale.
    pub(super) typical: f64,
    /// The relative change of `x` that rounding the entries of `A` typically causes.
    pub(super) sensitivity: f64,
    /// Whether the test has shown that a substitution alone has a small backward error.
    pub is_factor_accurate: bool,
}

impl Condition {
    /// Returns whether a typical solution may have fewer than three correct digits.
    pub(crate) fn is_nearly_singular(&self) -> bool {
        self.typical > NEARLY_SINGULAR
    }

    pub(crate) fn is_ill_conditioned(&self) -> bool {
        self.sensitivity >= WELL_CONDITIONED
    }
}

/// Estimates the error of `x` from Skeel's condition number and `maxᵢ |rᵢ| / ‖aᵢ‖₁`. It allows for
/// the rounding of the residual, and for an estimate of the condition that is 3 times too small.
pub(crate) fn estimated_error(skeel: f64, scaled_residual: f64, x_max: f64) -> f64 {
    CONDITION_SAFETY_FACTOR
        * skeel
        * (scaled_residual + f64::EPSILON * x_max.max(f64::MIN_POSITIVE))
}

impl Factor {
    /// Adjusts the condition to updates that may have multiplied it by `exp(drift)` since it was
    /// estimated. Returns `false` if it must be estimated again.
    pub(super) fn scale_condition(&mut self, drift: f64) -> bool {
        let previous_drift = self.drift.replace(drift).unwrap_or(0.0);
        let growth = (drift - previous_drift).exp();
        let is_symmetric = self.is_symmetric() && !self.is_regularized();
        let condition = self.condition.as_mut().expect("the factor is ready");
        condition.skeel = condition.skeel.map(|skeel| skeel * growth);
        condition.typical *= growth;
        condition.sensitivity *= growth;
        let max_drift = if is_symmetric && !condition.is_ill_conditioned() {
            MAX_SYMMETRIC_DRIFT
        } else {
            MAX_DRIFT
        };
        drift < max_drift
    }

    /// Returns the result of inverse iteration with a factor that has turned out to be singular, or
    /// `None` if it has no values. Its largest entry is 1, and its rounding noise is 0.
    pub(crate) fn null_vector(&self, matrix: MatrixView) -> Option<Vec<f64>> {
        if !self.kernel.as_ref().is_some_and(|(kernel, _)| kernel.has_values()) {
            return None;
        }

        let mut norms = vec![0.0; matrix.real_order()];
        matrix.row_norms(Orientation::Normal, &mut norms);
        let mut z = random_probe(&vec![1.0; norms.len()]);
        for _ in 0..INVERSE_ITERATIONS {
            z.iter_mut().zip(&norms).for_each(|(entry, norm)| *entry *= norm);
            self.solve(z.as_chunks_mut::<1>().0, Orientation::Normal);
            let largest = kernel::max_abs(&z);
            if !largest.is_normal() {
                return None;
            }
            for entry in &mut z {
                *entry /= largest;
            }
        }
        z.iter_mut().filter(|entry| entry.abs() < f64::EPSILON).for_each(|entry| *entry = 0.0);
        Some(z)
    }

    /// Estimates `‖ |A⁻¹| (|A| |x| + |b|) ‖∞ / ‖x‖∞`, the condition number for one solution, as
    /// LAPACK's `xGERFS` does.
    pub(crate) fn condition_for(&self, matrix: MatrixView, b: &[f64], x: &[f64]) -> f64 {
        let mut sizes = vec![0.0; x.len()];
        matrix.for_each_residual(Orientation::Normal, [b], x.as_chunks().0, &mut vec![], |row| {
            sizes[row.row] = row.size[0];
        });
        self.refined_inverse_norm(matrix, &sizes) / kernel::max_abs(x).max(f64::MIN_POSITIVE)
    }

    /// Estimates `‖ |A⁻¹| weights ‖∞`. The solves are refined, so the pivot order does not change it.
    pub(super) fn refined_inverse_norm(&self, matrix: MatrixView, weights: &[f64]) -> f64 {
        let solve = |x: &mut [f64], orientation| {
            x.copy_from_slice(&self.solve_refined(matrix, orientation, x));
        };
        InverseNorm::estimate(weights, REFINED_ESTIMATE_STEPS, solve).value
    }
}

/// Returns `weights` times fixed pseudorandom numbers with magnitudes from 0.5 to 1 and random signs.
/// With equal magnitudes, it could be orthogonal to an integer null vector.
pub(crate) fn random_probe(weights: &[f64]) -> Vec<f64> {
    let mut probe = weights.to_vec();
    randomize(&mut probe);
    probe
}

/// Works like [`random_probe`], in place.
pub(super) fn randomize(weights: &mut [f64]) {
    for (weight, random) in weights.iter_mut().zip(random_values()) {
        *weight *= (0.5 + 0.5 * random.abs()).copysign(random);
    }
}

/// Returns a fixed pseudorandom sequence in `[-1, 1)`. Source: Xorshift, Marsaglia 2003.
pub(super) fn random_values() -> impl Iterator<Item = f64> {
    let mut state = 0x9E37_79B9_7F4A_7C15_u64;
    std::iter::repeat_with(move || {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        // The leading 53 bits give a number in `[0, 2)`.
        (state >> 11) as f64 / (1_u64 << 52) as f64 - 1.0
    })
}

//! The estimator of `‖A⁻¹‖`, and the test that decides whether a factor can be trusted.
//!
//! The test measures how much a solve amplifies a random probe, so it does not depend on how the
//! last pivot happens to round.

use super::determinant::Scaling;
use super::{Factor, Level};
use crate::accuracy::reduce;
use crate::sparse::kernel;
use crate::sparse::kernel::lanes::aligned_block;
use crate::sparse::view::MatrixView;
use crate::types::cancel::CancelToken;
use crate::types::orientation::Orientation;

/// Largest backward error of a factor without pivoting. A tiny pivot can wipe out entries of `A`,
/// which refinement does not always detect: its corrections can be tiny although `x` is wrong.
const MAX_BACKWARD_ERROR: f64 = 1e-8;

/// The same after tiny pivots were replaced, each of which changes `A` by 1e-8, or if every solution is
/// checked by its componentwise backward error.
const MAX_REFINABLE_ERROR: f64 = 1e-6;

/// The largest backward error of a factor that may be used without refinement. Another right-hand side can have
/// hundreds of times the error of the test.
const MAX_UNREFINED_ERROR: f64 = 1e-10;

/// A matrix is clearly nonsingular if the errors of its factor change `x` by less than this
/// fraction.
const WELL_CONDITIONED: f64 = 1e-5;

/// A matrix is nonsingular if refinement contracts by this factor, and ε times its condition number
/// is no larger. Its entries would have to change by more than four ulps to make it singular.
const RESOLUTION_LIMIT: f64 = 0.25;

/// The condition number above which rounding the entries of `A` may leave a solution fewer than three
/// correct digits.
pub(super) const NEARLY_SINGULAR: f64 = 1e-3 / f64::EPSILON;

/// The largest drift after which the condition is scaled instead of estimated again. The second
/// applies to an exact factor of a symmetric matrix that stays well conditioned, and covers most outages of a line.
const MAX_DRIFT: f64 = 0.5;
const MAX_SYMMETRIC_DRIFT: f64 = 4.0;

/// The largest backward error at which a failed test is blamed on `A` instead of on its factor.
const MAX_ACCURATE_ERROR: f64 = 16.0 * f64::EPSILON;

/// The largest error of a solve that counts as accurate in units that equilibrate `A`.
const MAX_SCALED_ERROR: f64 = 1e-8;

/// The factor by which an error estimate allows the estimated condition number to be too small.
const CONDITION_SAFETY_FACTOR: f64 = 3.0;

/// A deferred estimate is computed if the probe suggests a condition number within this factor of
/// [`NEARLY_SINGULAR`].
const PROBE_SAFETY_FACTOR: f64 = 16.0;

/// Refinement with a regularized factor must reduce a random error to this size within so many steps. A null
/// vector of `A`, which it never reduces, would have to be nearly orthogonal to that error.
const REFINED_ERROR: f64 = 1e-9;
const REGULARIZED_STEPS: usize = 4;

/// The factors that take its place get as many steps as [`RESOLUTION_LIMIT`] needs.
const FALLBACK_STEPS: usize = 16;

/// The slowest contraction with which a regularized factor passes, in a direction that has 1e-5 of the random error.
const REGULARIZED_CONTRACTION: f64 = 0.1;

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
fn replace_by_unit_vector(x: &mut [f64]) -> usize {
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

/// The buffers of the test of a factor, which a later one can reuse.
#[derive(Debug, Default)]
pub(super) struct TestWorkspace {
    vectors: Vec<f64>,
    scratch: Vec<f64>,
}

impl TestWorkspace {
    /// Returns the right-hand side, of length `n`, of the last test.
    pub(crate) fn probe(&mut self, n: usize) -> &[f64] {
        aligned_block::<1>(&mut self.vectors, n).as_flattened()
    }

    /// Returns the largest absolute value in the solution of `factor` for `b`.
    pub(crate) fn largest_entry(&mut self, factor: &Factor, b: &[f64]) -> f64 {
        let x = aligned_block::<1>(&mut self.vectors, b.len());
        x.as_flattened_mut().copy_from_slice(b);
        factor.solve_with(x, Orientation::Normal, &mut self.scratch);
        kernel::max_abs(x.as_flattened())
    }
}

/// The largest entry of a vector in absolute value.
struct Peak {
    index: usize,
    size: f64,
}

/// Whether a factor can be used, according to its test solves.
pub(super) enum FactorVerdict {
    Trusted(Condition),
    /// The factor has a zero pivot or a large backward error.
    Unstable,
    /// The factor is accurate, and `A` may be singular.
    Singular,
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

    /// Tests the factor of `matrix` by one solve and two passes over `A`. Estimating the condition
    /// number costs a second solve. If that is deferred, it happens only if the first solution is large.
    pub(super) fn assess(
        &self,
        matrix: MatrixView,
        workspace: &mut TestWorkspace,
    ) -> FactorVerdict {
        if !self.passes_saddle_point_test(matrix, workspace) {
            return if self.has_best_pivots() {
                FactorVerdict::Singular
            } else {
                FactorVerdict::Unstable
            };
        }

        let n = matrix.real_order();
        let scratch = &mut workspace.scratch;
        let (vectors, spare) =
            aligned_block::<1>(&mut workspace.vectors, 5 * n).split_at_mut(3 * n);
        let mut vectors = vectors.chunks_mut(n);
        let mut next_vector = || vectors.next().expect("there are three vectors");
        let probe = next_vector().as_flattened_mut();
        let norms = next_vector().as_flattened_mut();
        let z = next_vector();

        matrix.row_norms(Orientation::Normal, norms);
        probe.copy_from_slice(norms);
        randomize(probe);
        z.as_flattened_mut().copy_from_slice(probe);
        let peak = if self.options.defers_condition {
            self.solve_with(z, Orientation::Normal, scratch);
            None
        } else {
            Some(self.solve_with_norms(z, norms, spare.as_flattened_mut(), scratch))
        };
        let (work, sizes) = spare.split_at_mut(n);
        let sizes = sizes.as_flattened_mut();
        matrix.for_each_residual(Orientation::Normal, [probe], z, scratch, |row| {
            work[row.row] = [row.residual[0] / norms[row.row]];
            sizes[row.row] = row.size[0];
        });
        let z_max = kernel::max_abs(z.as_flattened());
        let backward_error = kernel::max_abs(work.as_flattened()) / z_max;
        let is_perturbed = self.is_perturbed();
        let limit = if is_perturbed || self.options.defers_condition {
            MAX_REFINABLE_ERROR
        } else {
            MAX_BACKWARD_ERROR
        };
        if !z_max.is_finite() || !(self.has_best_pivots() || backward_error <= limit) {
            return FactorVerdict::Unstable;
        }

        let sensitivity = f64::EPSILON * z_max;
        let is_clear = z_max * backward_error.max(f64::EPSILON) < WELL_CONDITIONED;
        // A replaced pivot can hide a null vector among the small entries of `z`, unless the test of the
        // regularization has ruled that out.
        if is_perturbed && !is_clear && !self.is_regularized() {
            return FactorVerdict::Unstable;
        }
        if !is_clear && !self.options.is_nonsingular && self.level != Level::Regular {
            // `A` is nonsingular if refinement with its factor `F` contracts: `‖I − F⁻¹ A‖ < 1`. `z`
            // is close to a null vector if one exists, so it gives the worst case.
            matrix.accurate_residual(Orientation::Normal, [probe], z, work, scratch);
            self.solve_with(work, Orientation::Normal, scratch);
            let is_resolved = kernel::max_abs(work.as_flattened()) <= RESOLUTION_LIMIT * z_max
                && (sensitivity <= RESOLUTION_LIMIT.powi(3)
                    || f64::EPSILON * self.refined_inverse_norm(matrix, sizes)
                        <= RESOLUTION_LIMIT * z_max);
            if !is_resolved && let Some(verdict) = self.confirm_failure(matrix, backward_error) {
                return verdict;
            }
        }

        // If `z` is nearly a null vector, it shows the errors of the factor in only that direction.
        let is_factor_accurate = is_clear && !is_perturbed && backward_error <= MAX_UNREFINED_ERROR;

        // A random probe reaches about 1 / √n of the condition number.
        let is_suspicious = PROBE_SAFETY_FACTOR * (n as f64).sqrt() * z_max > NEARLY_SINGULAR;
        if self.options.defers_condition && !is_suspicious {
            return FactorVerdict::Trusted(Condition {
                skeel: None,
                typical: z_max,
                sensitivity,
                is_factor_accurate,
            });
        }
        // One step of Hager's method gives the row of `A⁻¹` that either right-hand side has excited most.
        let row = z;
        if let Some(peak) = peak.filter(|peak| peak.size > z_max) {
            row[peak.index] = [peak.size];
        }
        let index = replace_by_unit_vector(row.as_flattened_mut());
        if self.is_symmetric() && !self.options.defers_condition {
            self.solve_sparse([index as u32].into_iter(), row);
        } else {
            self.solve_with(row, Orientation::Transposed, scratch);
        }
        let weighted_sum = |weights: &[f64]| {
            let vectors = [row.as_flattened(), weights];
            let sum =
                reduce(vectors, |sum, term| sum + term, |[entry, weight]| entry.abs() * weight);
            if sum.is_nan() { f64::INFINITY } else { sum }
        };
        let skeel = weighted_sum(norms);
        let typical = skeel.min(weighted_sum(sizes) / z_max);
        FactorVerdict::Trusted(Condition {
            skeel: Some(skeel),
            typical,
            sensitivity,
            is_factor_accurate,
        })
    }

    /// Returns the verdict after a failed test with this `backward_error`, unless only the units of the
    /// unknowns have caused the failure. They can also hide an inaccurate pivot.
    fn confirm_failure(&self, matrix: MatrixView, backward_error: f64) -> Option<FactorVerdict> {
        let mut is_accurate = backward_error <= MAX_ACCURATE_ERROR;
        // A live system needs the condition in its own units, so it solves a scaled copy instead.
        if self.options.defers_condition {
            let errors = self.scaled_errors(matrix, &Scaling::new(matrix, &CancelToken::new()));
            if errors.forward <= MAX_SCALED_ERROR {
                return None;
            }
            is_accurate &= errors.backward <= MAX_SCALED_ERROR;
        }
        Some(if is_accurate { FactorVerdict::Singular } else { FactorVerdict::Unstable })
    }

    /// Overwrites `z` with `A⁻¹ z`, and returns the largest entry of `A⁻¹ norms`, from the same pass over the
    /// factor. `buffer` has length 2 n.
    ///
    /// Random signs can cancel on a small group of tightly coupled unknowns, and miss how weakly it is held.
    /// If `A` is an M-matrix, such as a network, the entry is exactly Skeel's condition number.
    fn solve_with_norms(
        &self,
        z: &mut [[f64; 1]],
        norms: &[f64],
        buffer: &mut [f64],
        scratch: &mut Vec<f64>,
    ) -> Peak {
        let block = buffer.as_chunks_mut::<2>().0;
        for ((pair, [z]), norm) in block.iter_mut().zip(&*z).zip(norms) {
            *pair = [*z, *norm];
        }
        self.solve_with(block, Orientation::Normal, scratch);
        let mut peak = Peak { index: 0, size: 0.0 };
        for (index, (&[solution, response], z)) in block.iter().zip(z).enumerate() {
            *z = [solution];
            if response.abs() > peak.size {
                peak = Peak { index, size: response.abs() };
            }
        }
        peak
    }

    /// Returns whether a tiny pivot was replaced, so that every solve needs refinement.
    pub(super) fn is_perturbed(&self) -> bool {
        self.static_lu().is_some_and(|lu| lu.is_perturbed)
    }

    /// Returns whether a zero pivot of a saddle point matrix was replaced.
    pub(crate) fn is_regularized(&self) -> bool {
        self.regularized_units().is_some()
    }

    pub(super) fn regularized_units(&self) -> Option<&[f64]> {
        self.static_lu()?.regularized_units()
    }

    /// Returns the fraction of the error of a solution that may remain after a step of refinement.
    pub(super) fn expected_contraction(&self) -> f64 {
        let rounding = self.condition.map_or(0.0, |condition| condition.sensitivity);
        if self.is_regularized() { rounding.max(REGULARIZED_CONTRACTION) } else { rounding }
    }

    /// Returns whether refinement converges in the natural units of a saddle point matrix, or they are not
    /// known. In the caller's units, a free pressure can hide among the small entries of a solution.
    fn passes_saddle_point_test(&self, matrix: MatrixView, workspace: &mut TestWorkspace) -> bool {
        let may_be_singular = !self.options.is_nonsingular && self.level != Level::Regular;
        let (units, steps) = match (self.regularized_units(), &self.saddle_point_units) {
            (Some(units), _) => (units, REGULARIZED_STEPS),
            (None, Some(units)) if may_be_singular && units.len() == matrix.real_order() => {
                (&**units, FALLBACK_STEPS)
            }
            (None, _) => return true,
        };
        self.refinement_errors(matrix, units, workspace)
            .take(steps)
            .any(|error| error <= REFINED_ERROR)
    }

    /// Refines a random error, whose entries have the sizes `units`, toward the solution of `A x = 0`. Yields
    /// its largest entry, in those units, after each step.
    pub(super) fn refinement_errors(
        &self,
        matrix: MatrixView,
        units: &[f64],
        workspace: &mut TestWorkspace,
    ) -> impl Iterator<Item = f64> {
        let n = units.len();
        let TestWorkspace { vectors, scratch } = workspace;
        let (error, rest) = aligned_block::<1>(vectors, 3 * n).split_at_mut(n);
        let (zeros, step) = rest.split_at_mut(n);
        zeros.fill([0.0]);
        error.as_flattened_mut().copy_from_slice(units);
        randomize(error.as_flattened_mut());

        std::iter::repeat_with(move || {
            matrix.accurate_residual(
                Orientation::Normal,
                [zeros.as_flattened()],
                error,
                step,
                scratch,
            );
            self.solve_with(step, Orientation::Normal, scratch);
            kernel::add_scaled(error.as_flattened_mut(), 1.0, step.as_flattened());

            for (([scaled], [entry]), unit) in step.iter_mut().zip(&*error).zip(units) {
                *scaled = entry / unit;
            }
            kernel::max_abs(step.as_flattened())
        })
    }

    /// Returns the result of inverse iteration with a factor that has turned out to be singular, or
    /// `None` if it has no values. Its largest entry is 1, and its rounding noise is 0.
    pub(crate) fn null_vector(&self, matrix: MatrixView) -> Option<Vec<f64>> {
        self.kernel.as_ref().filter(|(kernel, _)| kernel.has_values())?;
        let mut norms = vec![0.0; matrix.real_order()];
        matrix.row_norms(Orientation::Normal, &mut norms);
        let mut z = random_probe(&vec![1.0; norms.len()]);
        for _ in 0..INVERSE_ITERATIONS {
            z.iter_mut().zip(&norms).for_each(|(entry, norm)| *entry *= norm);
            self.solve(z.as_chunks_mut::<1>().0, Orientation::Normal);
            let largest = Some(kernel::max_abs(&z)).filter(|largest| largest.is_normal())?;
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
    fn refined_inverse_norm(&self, matrix: MatrixView, weights: &[f64]) -> f64 {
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

fn randomize(weights: &mut [f64]) {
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
        (state >> 11) as f64 / (1_u64 << 52) as f64 - 1.0
    })
}

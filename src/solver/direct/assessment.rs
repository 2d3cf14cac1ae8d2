//! The test that decides whether a factor can be trusted.
//!
//! It solves `A z = probe`, where the *probe* has the 1-norms of the rows of `A` times random
//! numbers with magnitudes from 0.5 to 1. The residual gives the backward error of the factor, and
//! `‖z‖∞` shows how much a solve amplifies errors. The test therefore does not depend on how the
//! last pivot happens to round.

use super::condition::{
    Condition, NEARLY_SINGULAR, WELL_CONDITIONED, randomize, replace_by_unit_vector,
};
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

/// A matrix is nonsingular if refinement contracts by this factor, and ε times its condition number
/// is no larger. Its entries would have to change by more than four ulps to make it singular.
const RESOLUTION_LIMIT: f64 = 0.25;

/// The largest backward error at which a failed test is blamed on `A` instead of on its factor.
const MAX_ACCURATE_ERROR: f64 = 16.0 * f64::EPSILON;

/// The largest error of a solve that counts as accurate in units that equilibrate `A`.
const MAX_SCALED_ERROR: f64 = 1e-8;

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

/// The solve of `A z = probe`. Its vectors have length n, and are in a [`TestWorkspace`].
struct TestSolve<'a> {
    probe: &'a [f64],
    /// The 1-norm of each row of `A`.
    norms: &'a [f64],
    z: &'a mut [[f64; 1]],
    /// `|A| |z| + |probe|`.
    sizes: &'a [f64],
    /// `‖z‖∞`.
    z_max: f64,
    /// The largest residual relative to the norm of its row, divided by `z_max`.
    backward_error: f64,
    /// The largest entry of `A⁻¹ norms`, unless the condition is deferred.
    peak: Option<Peak>,
    /// Buffers for further solves.
    work: &'a mut [[f64; 1]],
    scratch: &'a mut Vec<f64>,
}

impl TestSolve<'_> {
    /// Returns the relative change of `x` that rounding the entries of `A` typically causes.
    fn sensitivity(&self) -> f64 {
        f64::EPSILON * self.z_max
    }

    fn is_clearly_nonsingular(&self) -> bool {
        self.z_max * self.backward_error.max(f64::EPSILON) < WELL_CONDITIONED
    }

    /// Returns whether the condition number may exceed [`NEARLY_SINGULAR`].
    fn is_suspicious(&self) -> bool {
        // A random probe reaches about 1 / √n of the condition number.
        let n = self.probe.len() as f64;
        PROBE_SAFETY_FACTOR * n.sqrt() * self.z_max > NEARLY_SINGULAR
    }
}

impl Factor {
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

        let mut test = self.solve_probe(matrix, workspace);
        if !self.is_stable(&test) {
            return FactorVerdict::Unstable;
        }

        if !test.is_clearly_nonsingular() {
            // A replaced pivot can hide a null vector among the small entries of `z`, unless the test of the
            // regularization has ruled that out.
            if self.is_perturbed() && !self.is_regularized() {
                return FactorVerdict::Unstable;
            }
            if self.may_be_singular()
                && !self.passes_contraction_test(matrix, &mut test)
                && let Some(verdict) = self.confirm_failure(matrix, test.backward_error)
            {
                return verdict;
            }
        }

        FactorVerdict::Trusted(self.estimate_condition(test))
    }

    /// Solves for the probe, and measures the residual.
    fn solve_probe<'a>(
        &self,
        matrix: MatrixView,
        workspace: &'a mut TestWorkspace,
    ) -> TestSolve<'a> {
        let n = matrix.real_order();
        let TestWorkspace { vectors, scratch } = workspace;
        // The probe comes first, where `TestWorkspace::probe` finds it.
        let (probe, rest) = aligned_block::<1>(vectors, 5 * n).split_at_mut(n);
        let (norms, rest) = rest.split_at_mut(n);
        let (z, spare) = rest.split_at_mut(n);
        let probe = probe.as_flattened_mut();
        let norms = norms.as_flattened_mut();

        matrix.row_norms(Orientation::Normal, norms);
        probe.copy_from_slice(norms);
        randomize(probe);
        let probe = &*probe;
        let norms = &*norms;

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
        TestSolve { probe, norms, z, sizes, z_max, backward_error, peak, work, scratch }
    }

    /// Returns whether the solution is finite, and its backward error is small or other pivots
    /// would not reduce it.
    fn is_stable(&self, test: &TestSolve) -> bool {
        let limit = if self.is_perturbed() || self.options.defers_condition {
            MAX_REFINABLE_ERROR
        } else {
            MAX_BACKWARD_ERROR
        };
        test.z_max.is_finite() && (self.has_best_pivots() || test.backward_error <= limit)
    }

    /// Returns `false` if the caller or a search for the null space has ruled out a singular `A`.
    fn may_be_singular(&self) -> bool {
        !self.options.is_nonsingular && self.level != Level::Regular
    }

    /// Returns whether `A` is nonsingular by the two criteria of [`RESOLUTION_LIMIT`].
    fn passes_contraction_test(&self, matrix: MatrixView, test: &mut TestSolve) -> bool {
        // `A` is nonsingular if refinement with its factor `F` contracts: `‖I − F⁻¹ A‖ < 1`. `z`
        // is close to a null vector if one exists, so it gives the worst case.
        matrix.accurate_residual(
            Orientation::Normal,
            [test.probe],
            test.z,
            test.work,
            test.scratch,
        );
        self.solve_with(test.work, Orientation::Normal, test.scratch);
        let limit = RESOLUTION_LIMIT * test.z_max;
        let contracts = kernel::max_abs(test.work.as_flattened()) <= limit;

        // The condition number for `z` costs several solves, which a small sensitivity makes
        // needless.
        contracts
            && (test.sensitivity() <= RESOLUTION_LIMIT.powi(3)
                || f64::EPSILON * self.refined_inverse_norm(matrix, test.sizes) <= limit)
    }

    /// Returns the condition of a matrix that has passed the `test`.
    fn estimate_condition(&self, test: TestSolve) -> Condition {
        let sensitivity = test.sensitivity();
        // If `z` is nearly a null vector, it shows the errors of the factor in only that direction.
        let is_factor_accurate = test.is_clearly_nonsingular()
            && !self.is_perturbed()
            && test.backward_error <= MAX_UNREFINED_ERROR;
        if self.options.defers_condition && !test.is_suspicious() {
            return Condition { skeel: None, typical: test.z_max, sensitivity, is_factor_accurate };
        }

        // One step of Hager's method gives the row of `A⁻¹` that either right-hand side has excited most.
        let TestSolve { z: row, norms, sizes, z_max, peak, scratch, .. } = test;
        if let Some(peak) = peak.filter(|peak| peak.size > z_max) {
            row[peak.index] = [peak.size];
        }
        let index = replace_by_unit_vector(row.as_flattened_mut());
        if self.is_symmetric() && !self.options.defers_condition {
            self.solve_sparse([index as u32].into_iter(), row);
        } else {
            self.solve_with(row, Orientation::Transposed, scratch);
        }

        let skeel = weighted_norm(row.as_flattened(), norms);
        let typical = skeel.min(weighted_norm(row.as_flattened(), sizes) / z_max);
        Condition { skeel: Some(skeel), typical, sensitivity, is_factor_accurate }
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
        let (units, steps) = match (self.regularized_units(), &self.saddle_point_units) {
            (Some(units), _) => (units, REGULARIZED_STEPS),
            (None, Some(units)) if self.may_be_singular() && units.len() == matrix.real_order() => {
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
}

/// Returns `Σ |rowᵢ| weightsᵢ`, or infinity in place of NaN.
fn weighted_norm(row: &[f64], weights: &[f64]) -> f64 {
    let sum =
        reduce([row, weights], |sum, term| sum + term, |[entry, weight]| entry.abs() * weight);
    if sum.is_nan() { f64::INFINITY } else { sum }
}

//! The estimator of `‖A⁻¹‖`, and the test that decides whether a factor can be trusted.
//!
//! The test measures how much a solve amplifies a random probe, so it does not depend on how the
//! last pivot happens to round.

use std::sync::Arc;

use super::{Factor, Level};
use crate::accuracy::reduce;
use crate::sparse::system::Rows;
use crate::sparse::{convergence, kernel, residual};
use crate::types::orientation::Orientation;

/// Largest backward error of a factor without pivoting. A tiny pivot can wipe out entries of `A`,
/// which refinement does not always detect: its corrections can be tiny although `x` is wrong.
const MAX_BACKWARD_ERROR: f64 = 1e-8;

/// The same after tiny pivots were replaced, each of which changes `A` by 1e-8.
const MAX_PERTURBED_BACKWARD_ERROR: f64 = 1e-6;

/// A matrix is clearly nonsingular if the errors of its factor change `x` by less than this
/// fraction.
const WELL_CONDITIONED: f64 = 1e-5;

/// A matrix is nonsingular if refinement contracts by this factor, and ε times its condition number
/// is no larger. Its entries would have to change by more than four ulps to make it singular.
const RESOLUTION_LIMIT: f64 = 0.25;

/// The largest drift after which the condition is scaled instead of estimated again. The second
/// applies to a symmetric matrix that stays well conditioned, and covers most outages of a line.
const MAX_DRIFT: f64 = 0.5;
const MAX_SYMMETRIC_DRIFT: f64 = 4.0;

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
    pub fn estimate(
        weights: &[f64],
        steps: usize,
        mut solve: impl FnMut(&mut [f64], Orientation),
    ) -> Self {
        let mut best = Self { value: 0.0, row: vec![] };
        for _ in 0..steps {
            let mut x: Vec<f64> = match best.row.is_empty() {
                true => random_probe(weights),
                false => weights.iter().zip(&best.row).map(|(w, it)| w.copysign(*it)).collect(),
            };
            solve(&mut x, Orientation::Normal);
            let largest = kernel::max_abs(&x);
            let index = x.iter().position(|x| x.abs() == largest).unwrap_or(0);
            x.fill(0.0);
            x[index] = 1.0;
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

/// The condition of a factorized matrix.
#[derive(Debug, Clone)]
pub(crate) struct Condition {
    /// Skeel's condition number `‖ |A⁻¹| |A| ‖∞`, which does not depend on the scaling of the rows.
    pub skeel: InverseNorm,
    /// The relative change of `x` that rounding the entries of `A` typically causes.
    pub(super) sensitivity: f64,
}

impl Condition {
    pub fn is_ill_conditioned(&self) -> bool {
        self.sensitivity >= WELL_CONDITIONED
    }
}

impl InverseNorm {
    /// Estimates the error of `x` from `maxᵢ |rᵢ| / ‖aᵢ‖₁`, if this is Skeel's condition number. It
    /// allows for the rounding of the residual, and for a norm that is 3 times too small.
    pub fn error(&self, scaled_residual: f64, x_max: f64) -> f64 {
        3.0 * self.value * (scaled_residual + f64::EPSILON * x_max.max(f64::MIN_POSITIVE))
    }
}

pub(super) enum Verdict {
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
        let growth = (drift - self.drift.replace(drift).unwrap_or(0.0)).exp();
        let is_symmetric = self.is_symmetric();
        let condition = Arc::make_mut(self.condition.as_mut().expect("the factor is ready"));
        condition.skeel.value *= growth;
        condition.sensitivity *= growth;
        drift
            < if is_symmetric && !condition.is_ill_conditioned() {
                MAX_SYMMETRIC_DRIFT
            } else {
                MAX_DRIFT
            }
    }

    /// Tests the factor of `rows`. Costs two solves and two passes over `A` if `A` is well
    /// conditioned.
    pub(super) fn assess(&self, rows: Rows) -> Verdict {
        let norms = convergence::row_norms(rows);
        let is_symmetric = self.is_symmetric();
        let [mut probe, mut z]: [Vec<f64>; 2] = Default::default();
        let skeel = InverseNorm::estimate(&norms, 1, |x, orientation| {
            let is_probe = orientation == Orientation::Normal;
            probe.extend(if is_probe { &x[..] } else { &[] });
            match x.iter().position(|it| *it != 0.0).filter(|_| is_symmetric && !is_probe) {
                Some(unit) => {
                    self.solve_sparse([unit as u32].into_iter(), x.as_chunks_mut::<1>().0)
                }
                None => self.solve(x.as_chunks_mut::<1>().0, orientation),
            }
            z.extend(if is_probe { &x[..] } else { &[] });
        });
        let (z_max, mut r) = (kernel::max_abs(&z), vec![0.0; z.len()]);
        rows.for_each_row(0..z.len(), |row, cols, values| {
            // SAFETY: every column is less than n, the length of `z`.
            let term =
                |(&col, value): (&u32, &f64)| value * unsafe { z.get_unchecked(col as usize) };
            r[row] = cols.iter().zip(values).map(term).sum();
        });
        r.iter_mut().zip(&probe).zip(&norms).for_each(|((r, b), norm)| *r = (b - *r) / norm);
        let backward_error = kernel::max_abs(&r) / z_max;
        let is_perturbed = self.static_lu().is_some_and(|it| it.is_perturbed);
        let limit = if is_perturbed { MAX_PERTURBED_BACKWARD_ERROR } else { MAX_BACKWARD_ERROR };
        if !z_max.is_finite() || !(self.is_pivoted() || backward_error <= limit) {
            return Verdict::Unstable;
        }
        let sensitivity = f64::EPSILON * z_max;
        let is_clear = z_max * backward_error.max(f64::EPSILON) < WELL_CONDITIONED;
        let is_assumed =
            self.options.is_nonsingular && !is_perturbed || self.level == Level::Regular;
        // A replaced pivot can hide a null vector among the small entries of `z`.
        if is_perturbed && !is_clear {
            return Verdict::Unstable;
        }
        let is_resolved = || {
            // `A` is nonsingular if refinement with its factor `F` contracts: `‖I − F⁻¹ A‖ < 1`.
            let r = r.as_chunks_mut::<1>().0;
            residual::accurate_residual(rows, [&probe], z.as_chunks().0, r);
            self.solve(r, Orientation::Normal);
            // `z` is close to a null vector if one exists, so it gives the worst case.
            kernel::max_abs(r.as_flattened()) <= RESOLUTION_LIMIT * z_max
                && (sensitivity <= RESOLUTION_LIMIT.powi(3)
                    || f64::EPSILON * self.condition_for(rows, &probe, &z) <= RESOLUTION_LIMIT)
        };
        match is_clear || is_assumed || { is_resolved }() {
            true => Verdict::Trusted(Condition { skeel, sensitivity }),
            false if backward_error > 16.0 * f64::EPSILON => Verdict::Unstable,
            false => Verdict::Singular,
        }
    }

    /// Returns the componentwise backward error of a solve in which all columns of `A` contribute
    /// equally to `b`. It does not depend on their scaling.
    pub(super) fn componentwise_error(&self, rows: Rows) -> f64 {
        let (mut norms, mut b) = (vec![0.0; rows.count()], vec![0.0; rows.count()]);
        rows.indices.iter().zip(rows.values).for_each(|(&col, a)| norms[col as usize] += a.abs());
        norms.iter_mut().for_each(|it: &mut f64| *it = it.recip());
        rows.product(&random_probe(&norms), &mut b);
        let mut x = b.clone();
        self.solve(x.as_chunks_mut::<1>().0, Orientation::Normal);
        residual::componentwise_error(rows, &b, &x)
    }

    pub fn is_well_conditioned(&self) -> bool {
        self.condition.as_ref().is_some_and(|it| !it.is_ill_conditioned())
    }

    /// Returns whether a typical solution may have fewer than three correct digits. Skeel's condition
    /// number is also large if the unknowns merely differ in scale, which one solve rules out.
    pub fn is_nearly_singular(&self, rows: Rows) -> bool {
        let (skeel, limit) = (&self.condition().skeel, 1e-3 / f64::EPSILON);
        skeel.value > limit && {
            let probe = random_probe(&convergence::row_norms(rows));
            let mut z = probe.clone();
            self.solve(z.as_chunks_mut::<1>().0, Orientation::Normal);
            let terms = residual::row_sizes(rows, &probe, &z).zip(&skeel.row);
            terms.map(|(size, it)| size * it.abs()).sum::<f64>() > limit * kernel::max_abs(&z)
        }
    }

    /// Estimates `‖ |A⁻¹| (|A| |x| + |b|) ‖∞ / ‖x‖∞`, the condition number for one solution, as
    /// LAPACK's `xGERFS` does. The solves are refined, so the pivot order does not change it.
    pub fn condition_for(&self, rows: Rows, b: &[f64], x: &[f64]) -> f64 {
        let (weights, transposed) =
            (Vec::from_iter(residual::row_sizes(rows, b, x)), rows.transposed());
        let norm = InverseNorm::estimate(&weights, 3, |x, orientation| {
            let rows = match orientation {
                Orientation::Normal => rows,
                Orientation::Transposed => Rows::from_matrix(&transposed),
            };
            x.copy_from_slice(&self.solve_refined(rows, orientation, x));
        });
        norm.value / kernel::max_abs(x).max(f64::MIN_POSITIVE)
    }
}

/// Returns `weights` times fixed pseudorandom numbers with magnitudes from 0.5 to 1 and random signs.
/// With equal magnitudes, it could be orthogonal to an integer null vector.
pub(crate) fn random_probe(weights: &[f64]) -> Vec<f64> {
    let mut probe = weights.to_vec();
    probe
        .iter_mut()
        .zip(random_values())
        .for_each(|(w, it)| *w *= (0.5 + 0.5 * it.abs()).copysign(it));
    probe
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

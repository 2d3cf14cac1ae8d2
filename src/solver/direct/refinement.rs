//! Iterative refinement, `x ← x + A⁻¹ r`, with residuals computed in twice the working precision.
//!
//! Refinement stops when `x` is accurate to double precision or the corrections stop shrinking.
//! Their rate of contraction yields an error estimate.
//!
//! Source: Demmel, Hida, Kahan, Li, Mukherjee and Riedy, *Error bounds from extra-precise iterative
//! refinement*, ACM TOMS 2006.

use crate::sparse::iterate::{Iterate, Problem};
use crate::sparse::{kernel, residual};

/// Ratio of successive corrections at which refinement has stalled and the corrections are rounding
/// noise.
const MAX_CONTRACTION: f64 = 0.5;

/// Best attainable accuracy of `x`, relative to its largest entry.
const PRECISION: f64 = f64::EPSILON;

/// Multiple of [`PRECISION`] added to error estimates, because the corrections are also rounded.
const SAFETY_FACTOR: f64 = 32.0;

/// The convergence state of iterative refinement.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Refinement {
    /// Infinity norm of the last correction that iterative refinement added to `x`, or `None`
    /// before the first.
    correction: Option<f64>,
    /// Largest ratio of successive corrections so far, which estimates the fraction of the error
    /// that remains after a solve.
    contraction: f64,
    /// Number of corrections that iterative refinement has added to `x` so far.
    count: u32,
    /// Whether refinement has converged or stalled.
    pub is_done: bool,
}

impl Refinement {
    pub const INITIAL: Self = Self { correction: None, contraction: 0.0, count: 0, is_done: false };

    /// Returns whether iterative refinement has not yet corrected `x`.
    pub fn is_at_start(&self) -> bool {
        self.correction.is_none()
    }

    /// Records one step of iterative refinement and decides whether refinement has converged or
    /// stalled. `correction` and `x_norm` are the infinity norms of the correction and of the
    /// corrected `x`.
    pub fn record(&mut self, correction: f64, x_norm: f64) {
        self.count += 1;
        // If the unknowns are scaled very differently, the second correction may undo most of the
        // first. Only the third shows whether they shrink.
        let is_restart = self.count == 2
            && correction.is_finite()
            && correction > PRECISION * x_norm
            && self.correction.is_some_and(|first| correction >= MAX_CONTRACTION * first);
        if let Some(last) = self.correction.filter(|_| !is_restart) {
            let contraction = match correction / last {
                // A correction below working precision only reflects the rounding of `x`.
                _ if correction <= PRECISION * x_norm => 0.0,
                ratio if ratio.is_nan() => f64::INFINITY,
                ratio => ratio,
            };
            self.contraction = self.contraction.max(contraction);
            let remaining_error = correction * self.contraction;
            // Negated so that a NaN ends the refinement.
            self.is_done =
                !(self.contraction < MAX_CONTRACTION && remaining_error > PRECISION * x_norm);
        }
        self.correction = Some(correction);
    }

    /// Resumes a converged refinement if `contraction`, the rate implied by the condition number of
    /// `A`, leaves an error above working precision.
    ///
    /// The first corrections can shrink faster than later ones: a `b` that is small relative to the
    /// matrix entries is solved for more accurately than the rounding errors that remain.
    pub fn assume_contraction(&mut self, contraction: f64, x_norm: f64) {
        let can_improve = self.has_converged() && contraction < MAX_CONTRACTION;
        if let Some(correction) = self.correction.filter(|_| can_improve) {
            self.contraction = self.contraction.max(contraction);
            self.is_done = correction * self.contraction <= PRECISION * x_norm;
        }
    }

    /// Returns whether refinement ended with shrinking corrections. If they do not shrink, the
    /// factor does not approximate this matrix.
    pub fn has_converged(&self) -> bool {
        self.is_done && self.contraction < MAX_CONTRACTION
    }

    /// Returns whether refinement ended because the corrections grew or barely shrank.
    pub fn has_stalled(&self) -> bool {
        self.is_done && !self.has_converged()
    }

    /// Returns an estimated bound on `‖x* − x‖∞`, given `x_norm = ‖x‖∞`, or `None` unless
    /// refinement has converged.
    pub fn error_estimate(&self, x_norm: f64) -> Option<f64> {
        let correction = self.correction.filter(|_| self.has_converged())?;
        Some(
            correction * self.contraction / (1.0 - self.contraction)
                + SAFETY_FACTOR * PRECISION * x_norm,
        )
    }
}

/// Adds `A⁻¹ r` to `x` and recomputes the residual in twice the working precision. Returns
/// `‖A⁻¹ r‖∞`.
pub(super) fn correct(solve: impl Fn(&mut [f64]), problem: &Problem, iterate: &mut Iterate) -> f64 {
    let norm = iterate.norm;
    if norm == 0.0 {
        return 0.0;
    }
    // Normalizing prevents overflow and underflow in the solve.
    let mut correction: Vec<f64> = iterate.r.iter().map(|r| r / norm).collect();
    solve(&mut correction);
    kernel::add_scaled(&mut iterate.x, norm, &correction);
    residual::measure_accurately(problem, iterate);
    norm * kernel::max_abs(&correction)
}

/// Solves `A x = rhs` by iterative refinement, where `solve` applies an approximation of `A⁻¹`.
/// Ignores the right-hand side of `problem`.
pub(super) fn solve_refined(
    solve: impl Fn(&mut [f64]),
    problem: &Problem,
    rhs: &[f64],
) -> Vec<f64> {
    let problem = Problem { rhs, ..*problem };
    let (x, r) = (vec![0.0; rhs.len()], rhs.to_vec());
    let mut iterate = Iterate { x, norm: kernel::norm2(&r), r, is_true_residual: true };
    let mut refinement = Refinement::INITIAL;
    while !refinement.is_done {
        let correction = correct(&solve, &problem, &mut iterate);
        refinement.record(correction, kernel::max_abs(&iterate.x));
    }
    iterate.x
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refinement_after(corrections: &[f64]) -> Refinement {
        let mut refinement = Refinement::INITIAL;
        for &correction in corrections {
            assert!(!refinement.is_done);
            refinement.record(correction, 1.0);
        }
        refinement
    }

    #[test]
    fn accurate_factor_converges_in_two_solves() {
        assert!(refinement_after(&[1.0, 1e-12]).has_converged());
        assert!(!refinement_after(&[1.0, 1e-4]).is_done);
        assert!(refinement_after(&[1.0, 1e-4, 1e-8, 1e-12]).has_converged());
        assert!(refinement_after(&[1.0, 1e-12]).error_estimate(1.0).unwrap() < 1e-14);
    }

    #[test]
    fn correctly_rounded_solution_has_converged() {
        assert!(refinement_after(&[1e-16, 1e-16]).error_estimate(1.0).unwrap() < 1e-14);
    }

    #[test]
    fn large_second_correction_gets_one_more_step() {
        assert!(refinement_after(&[1e5, 1e5, 1e-12]).has_converged());
    }

    #[test]
    fn assumed_contraction_resumes_refinement_unless_stalled() {
        let mut premature = refinement_after(&[1.0, 1e-9]);
        premature.assume_contraction(1e-4, 1.0);
        assert!(!premature.is_done);
        premature.record(1e-13, 1.0);
        assert!(premature.has_converged());
        let mut stalled = refinement_after(&[1.0, 0.7, 0.6]);
        stalled.assume_contraction(0.1, 1.0);
        assert!(stalled.is_done && !stalled.has_converged());
    }

    #[test]
    fn stalled_or_non_finite_corrections_give_no_error_estimate() {
        for last in [0.7, f64::NAN, f64::INFINITY] {
            let refinement = refinement_after(&[1.0, 0.1, last]);
            assert!(refinement.is_done && !refinement.has_converged(), "{last}");
            assert_eq!(refinement.error_estimate(1.0), None);
        }
    }
}

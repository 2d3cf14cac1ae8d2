//! Iterative refinement, `x ← x + A⁻¹ r`. [`refine`] is the loop, for any residual and any inverse.
//!
//! [`Factor::refine`] runs it with residuals in twice the working precision. It stops when `x` is
//! accurate to double precision or the corrections stop shrinking. Their rate of contraction yields an
//! error estimate.
//!
//! Source: Demmel, Hida, Kahan, Li, Mukherjee and Riedy, *Error bounds from extra-precise iterative
//! refinement*, ACM TOMS 2006.

use super::{Factor, cancellable};
use crate::sparse::kernel::lanes::aligned_block;
use crate::sparse::kernel::{self, larger};
use crate::sparse::view::MatrixView;
use crate::types::orientation::Orientation;

/// Ratio of successive corrections at which refinement has stalled and the corrections are rounding
/// noise.
const MAX_CONTRACTION: f64 = 0.5;

/// Best attainable accuracy of `x`, relative to its largest entry.
const PRECISION: f64 = f64::EPSILON;

/// Multiple of [`PRECISION`] added to error estimates, because the corrections are also rounded.
const SAFETY_FACTOR: f64 = 32.0;

/// What a step of refinement has shown about one solution.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Convergence {
    Converged,
    Improving,
    /// Further steps would not help.
    Stalled,
}

impl Convergence {
    /// Judges a step that has changed some measure of the error from `previous` to `error`.
    pub(crate) fn of(error: f64, previous: f64, target: f64) -> Self {
        if error <= target {
            Self::Converged
        } else if error < MAX_CONTRACTION * previous {
            Self::Improving
        } else {
            Self::Stalled
        }
    }
}

/// Refines `K` solutions from these `states`, until none is improving or `max_steps` steps are taken.
/// Returns their last states. `step` corrects the solutions for which it receives `true`, and judges the
/// results. Each solution ends independently of the others.
pub(crate) fn refine<const K: usize>(
    mut states: [Convergence; K],
    max_steps: u32,
    mut step: impl FnMut([bool; K]) -> [Convergence; K],
) -> [Convergence; K] {
    for _ in 0..max_steps {
        let is_active = states.map(|state| state == Convergence::Improving);
        if !is_active.contains(&true) {
            break;
        }
        let results = step(is_active);
        for lane in (0..K).filter(|&lane| is_active[lane]) {
            states[lane] = results[lane];
        }
    }
    states
}

/// The history of the corrections of one solution in extended precision.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Refinement {
    /// Infinity norm of the last correction that iterative refinement added to `x`, or `None`
    /// before the first.
    correction: Option<f64>,
    /// Largest ratio of successive corrections so far, which estimates the fraction of the error
    /// that remains after a solve.
    contraction: f64,
    /// Number of corrections that iterative refinement has added to `x` so far.
    pub count: u32,
    /// Whether refinement has converged or stalled.
    pub is_done: bool,
}

impl Refinement {
    pub(crate) const INITIAL: Self =
        Self { correction: None, contraction: 0.0, count: 0, is_done: false };

    /// Returns the state after a solve that has changed `x` by `step`, in the maximum norm.
    pub(crate) fn after_solve(step: f64) -> Self {
        Self { correction: Some(step), count: 1, ..Self::INITIAL }
    }

    /// Records one step of iterative refinement and decides whether refinement has converged or
    /// stalled. `correction` and `x_norm` are the infinity norms of the correction and of the
    /// corrected `x`.
    pub(crate) fn record(&mut self, correction: f64, x_norm: f64) {
        self.count += 1;
        // If the unknowns are scaled very differently, the second correction may undo most of the
        // first. Only the third shows whether they shrink.
        let is_restart = self.count == 2
            && correction.is_finite()
            && correction > PRECISION * x_norm
            && self.correction.is_some_and(|first| correction >= MAX_CONTRACTION * first);
        if let Some(last) = self.correction.filter(|_| !is_restart) {
            let ratio = correction / last;
            let contraction = if correction <= PRECISION * x_norm {
                // A correction below working precision only reflects the rounding of `x`.
                0.0
            } else if ratio.is_nan() {
                f64::INFINITY
            } else {
                ratio
            };
            self.contraction = self.contraction.max(contraction);
            let remaining_error = correction * self.contraction;
            // Negated so that a NaN ends the refinement.
            self.is_done =
                !(self.contraction < MAX_CONTRACTION && remaining_error > PRECISION * x_norm);
        }
        self.is_done |= correction.is_nan();
        self.correction = Some(correction);
    }

    /// Resumes a converged refinement if `contraction`, the rate implied by the condition number of
    /// `A`, leaves an error above working precision.
    ///
    /// The first corrections can shrink faster than later ones: a `b` that is small relative to the
    /// matrix entries is solved for more accurately than the rounding errors that remain.
    pub(crate) fn assume_contraction(&mut self, contraction: f64, x_norm: f64) {
        let can_improve = self.has_converged() && contraction < MAX_CONTRACTION;
        if let Some(correction) = self.correction.filter(|_| can_improve) {
            self.contraction = self.contraction.max(contraction);
            self.is_done = correction * self.contraction <= PRECISION * x_norm;
        }
    }

    fn convergence(&self) -> Convergence {
        if !self.is_done {
            Convergence::Improving
        } else if self.has_converged() {
            Convergence::Converged
        } else {
            Convergence::Stalled
        }
    }

    /// Returns whether refinement ended with shrinking corrections. If they do not shrink, the
    /// factor does not approximate this matrix.
    pub(crate) fn has_converged(&self) -> bool {
        self.is_done
            && self.contraction < MAX_CONTRACTION
            && self.correction.is_some_and(f64::is_finite)
    }

    /// Returns whether refinement ended because the corrections grew or barely shrank.
    pub(crate) fn has_stalled(&self) -> bool {
        self.is_done && !self.has_converged()
    }

    /// Returns an estimated bound on `‖x* − x‖∞`, given `x_norm = ‖x‖∞`, or `None` unless
    /// refinement has converged.
    pub(crate) fn error_estimate(&self, x_norm: f64) -> Option<f64> {
        let correction = self.correction.filter(|_| self.has_converged())?;
        Some(
            correction * self.contraction / (1.0 - self.contraction)
                + SAFETY_FACTOR * PRECISION * x_norm,
        )
    }
}

/// `K` right-hand sides of `A x = b` or `Aᴴ x = b`.
#[derive(Clone, Copy)]
pub(crate) struct Block<'a, const K: usize> {
    pub matrix: MatrixView<'a>,
    pub orientation: Orientation,
    pub b: [&'a [f64]; K],
}

/// The buffers of a refinement, which a later one can reuse.
#[derive(Debug, Default)]
pub(crate) struct RefinementWorkspace {
    /// A residual, which a solve turns into a correction.
    pub correction: Vec<f64>,
    pub scratch: Vec<f64>,
}

impl Factor {
    /// Refines the n × `K` block `x` toward the solutions of `system`, until every column's
    /// `refinements` is done, or for `max_steps` steps. A correction that does not shrink is not applied.
    pub(crate) fn refine<const K: usize>(
        &self,
        system: Block<K>,
        x: &mut [[f64; K]],
        refinements: &mut [Refinement; K],
        max_steps: u32,
        workspace: &mut RefinementWorkspace,
    ) {
        let Block { matrix, orientation, b } = system;
        let contraction = self.expected_contraction();
        let correction = aligned_block::<K>(&mut workspace.correction, x.len());

        refine(refinements.each_ref().map(Refinement::convergence), max_steps, |is_active| {
            cancellable::check_cancelled();
            matrix.accurate_residual(orientation, b, x, correction, &mut workspace.scratch);
            self.solve_with(correction, orientation, &mut workspace.scratch);

            let mut x_max = [0.0; K];
            let mut step_max = [0.0; K];
            // This stays 0 unless an entry is not finite. It makes a NaN visible, which `larger`
            // ignores.
            let mut nan_flag = [0.0; K];
            for (x, step) in x.iter().zip(&*correction) {
                for lane in 0..K {
                    x_max[lane] = larger(x_max[lane], (x[lane] + step[lane]).abs());
                    step_max[lane] = larger(step_max[lane], step[lane].abs());
                    nan_flag[lane] += 0.0 * (x[lane] + step[lane]);
                }
            }

            let mut is_applied = [false; K];
            for lane in (0..K).filter(|&lane| is_active[lane]) {
                let refinement = &mut refinements[lane];
                refinement.record(step_max[lane] + nan_flag[lane], x_max[lane]);
                refinement.assume_contraction(contraction, x_max[lane]);
                is_applied[lane] = !refinement.has_stalled() && nan_flag[lane] == 0.0;
            }

            for (x, step) in x.iter_mut().zip(&*correction) {
                (0..K).for_each(|lane| x[lane] += if is_applied[lane] { step[lane] } else { 0.0 });
            }
            refinements.each_ref().map(Refinement::convergence)
        });
    }

    /// Solves with `matrix` or its transpose for `b`, to full precision.
    pub(crate) fn solve_refined(
        &self,
        matrix: MatrixView,
        orientation: Orientation,
        b: &[f64],
    ) -> Vec<f64> {
        let mut x = b.to_vec();
        self.solve(x.as_chunks_mut::<1>().0, orientation);
        let refinement = &mut [Refinement::after_solve(kernel::max_abs(&x))];
        let workspace = &mut RefinementWorkspace::default();
        self.refine(
            Block { matrix, orientation, b: [b] },
            x.as_chunks_mut().0,
            refinement,
            u32::MAX,
            workspace,
        );
        x
    }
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

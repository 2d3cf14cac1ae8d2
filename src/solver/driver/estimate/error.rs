//! Estimates of the error of `x` where no proof is tight. Each returns `None` if it cannot be trusted.
//!
//! An estimate from iterations needs the support of a factor or of a [`Probe`]. One that is still doubtful
//! is replaced by a solve for the error.

use super::probe::{Probe, SideSolution};
use crate::direct::{Block, Factor, FactorError, Refinement, RefinementWorkspace, estimated_error};
use crate::driver::Driver;
use crate::driver::selection::prediction;
use crate::sparse::{convergence, kernel};
use crate::types::orientation::Orientation;

/// The factor by which an estimate from iterations is inflated. The final residual may lie more in
/// the directions that `A⁻¹` amplifies than the earlier ones did.
const SAFETY_FACTOR: f64 = 30.0;

/// The tolerance of an iterative solve for the error of `x`, and the factor by which its result is
/// inflated.
const ERROR_TOLERANCE: f64 = 1e-5;
const SOLVED_ERROR_FACTOR: f64 = 3.0;

/// A random probe has found a direction that the iterations have missed, if it allows an error that is
/// this many times their estimate. It may have barely excited that direction, so the error is solved for.
const MAX_UNSURPRISING_RATIO: f64 = 100.0;

/// Largest order for which every iterative solution is checked by a factorization, which takes a
/// few milliseconds.
const MAX_CHECKED_ORDER: usize = 500;

/// What a factor shows about the error of `x`.
enum Check {
    /// The error, or `None` if no digit is certain.
    Done(Option<f64>),
    Unaffordable,
}

impl Driver {
    /// Estimates the error of `x` for a version that has ended. `has_loose_proof` says that there is a
    /// proven bound, which guarantees fewer than three digits.
    pub(super) fn estimate_error(&mut self, has_loose_proof: bool) -> Option<f64> {
        let measured = self.system.measure();
        if measured.b_norm == 0.0 && measured.x_max == 0.0 {
            return Some(0.0);
        }
        let error = if let Some(refinement) = self.direct.refinement() {
            refinement.error_estimate(measured.x_max)?
        } else if self.is_settled() {
            self.settled_error(has_loose_proof)?
        } else if self.system.order() <= MAX_CHECKED_ORDER && !self.is_live() {
            let Check::Done(error) = self.check_by_factor(prediction::NEGLIGIBLE_WORK) else {
                return None;
            };
            error?
        } else {
            return None;
        };
        Some(error + if self.settings.is_assembled { self.assembly_error() } else { 0.0 })
    }

    /// Estimates how far the rounding of the sums in `A` and `b` has moved the exact solution.
    fn assembly_error(&mut self) -> f64 {
        let measured = self.system.measure();
        if let Some(condition) = self.direct.condition(&self.system) {
            return estimated_error(condition, 0.0, measured.x_max);
        }
        let noise = Vec::from_iter((0..self.system.order()).map(|row| self.system.noise(row)));
        self.probe_inverse().max_error(self.system.rows(), &noise)
    }

    /// Estimates the error of a settled `x` that was not refined.
    fn settled_error(&mut self, has_loose_proof: bool) -> Option<f64> {
        if self.knowledge.is_singular {
            return None;
        }
        let revealed = self.error_from_norm();
        let is_tight = self.estimated(revealed).is_tight();
        if is_tight && self.direct.current_factor().is_some() {
            return revealed;
        }

        // A factor gives the best estimate, and costs less than a probe if it is small.
        let is_doubtful = !is_tight || has_loose_proof;
        let worth_if_doubtful = prediction::general_krylov(self.system.size());
        let worth = if is_doubtful {
            worth_if_doubtful
        } else if !self.selector.class().is_dominant || self.system.order() <= MAX_CHECKED_ORDER {
            prediction::NEGLIGIBLE_WORK
        } else {
            0.0
        };
        if let Check::Done(error) = self.check_by_factor(worth) {
            return error;
        }

        let probe = self.probe_inverse();
        let possible = self.possible_error(probe);
        let is_surprising = matches!(probe, Probe::Random(_))
            && revealed.is_some_and(|revealed| possible > MAX_UNSURPRISING_RATIO * revealed);
        if !is_doubtful && !is_surprising && self.estimated(Some(possible)).is_tight() {
            return Some(revealed?.max(possible));
        }

        // An iterative solve for the error shrinks the possible error with the residual.
        let possible_after_solve = SAFETY_FACTOR * ERROR_TOLERANCE * possible;
        if worth < worth_if_doubtful
            && !self.estimated(Some(possible_after_solve)).is_tight()
            && let Check::Done(error) = self.check_by_factor(worth_if_doubtful)
        {
            return error;
        }
        if possible.is_finite() { self.error_from_iteration(probe) } else { None }
    }

    /// Returns the largest error that the residual can hide, according to `probe`.
    pub(super) fn possible_error(&mut self, probe: Probe) -> f64 {
        self.system.merged();
        self.system.measure();
        let with_noise = |(row, r): (usize, &f64)| r.abs() + self.system.noise(row);
        let r = Vec::from_iter(self.system.r().iter().enumerate().map(with_noise));
        probe.max_error(self.system.rows(), &r)
    }

    /// Estimates the error of an `x` that is being solved for new values of `b`, without further work.
    pub(super) fn unsettled_error(&mut self) -> Option<f64> {
        if self.direct.current_factor().is_some() {
            return self.error_from_condition();
        }
        let probe = self.knowledge.probe?;
        Some(self.error_from_norm()?.max(self.possible_error(probe)))
    }

    /// Estimates the error of any `x` by one solve for its residual, if the factor can follow the changes of `A`.
    pub(crate) fn error_from_updated_factor(&mut self) -> Option<f64> {
        if !self.backlog.is_empty() {
            return None;
        }
        self.updated_factor()?;
        self.system.merged();
        self.system.measure();
        let mut error = self.system.r().to_vec();
        self.direct.current_factor()?.solve(error.as_chunks_mut::<1>().0, Orientation::Normal);
        Some(kernel::max_abs(&error))
    }

    /// Estimates the error from the residual and what is known of `‖A⁻¹‖`.
    fn error_from_norm(&mut self) -> Option<f64> {
        if self.direct.current_factor().is_some() {
            return self.error_from_condition();
        }
        let measured = self.system.measure();
        // Iterations do not reveal errors in directions that barely affect the residual.
        let unobserved = self.options().tolerance * measured.x_max;
        let gain = self.gain();
        (gain > 0.0)
            .then_some(SAFETY_FACTOR * gain * (measured.norm + measured.rounding) + unobserved)
    }

    /// Returns the largest `‖A⁻¹‖` that iterations or `x` itself have revealed.
    fn gain(&mut self) -> f64 {
        let measured = self.system.measure();
        self.iterative.gain().max(measured.x_max / (measured.b_norm + measured.norm))
    }

    /// Estimates the error from the residual and the condition of the factor.
    pub(super) fn error_from_condition(&mut self) -> Option<f64> {
        let measured = self.system.measure();
        let condition = self.direct.condition(&self.system)?;
        Some(estimated_error(condition, measured.scaled_max, measured.x_max))
    }

    /// Checks `x` by a factor, if that costs no more than the check is `worth`.
    fn check_by_factor(&mut self, worth: f64) -> Check {
        if worth == 0.0 {
            return Check::Unaffordable;
        }
        // The bound must be available even after cancellation. `worth` limits the time instead.
        let cancel = std::mem::take(&mut self.settings.cancel);
        let factor = self.factorize(worth);
        self.settings.cancel = cancel;
        match factor {
            Ok(factor) => Check::Done(self.distance_to_refined(&factor)),
            Err(FactorError::Singular(_)) => {
                self.knowledge.record_singular_factor();
                Check::Done(None)
            }
            Err(
                FactorError::TooExpensive(_)
                | FactorError::OutOfMemory { .. }
                | FactorError::Cancelled,
            ) => Check::Unaffordable,
        }
    }

    /// Refines a copy of `x`, and returns how far it moves, with the error that remains.
    fn distance_to_refined(&self, factor: &Factor) -> Option<f64> {
        let system = self.system.storage().compressed();
        let block = Block {
            matrix: system.rows().into(),
            orientation: Orientation::Normal,
            b: [system.b()],
        };
        let mut x = self.system.x().to_vec();
        let refinement = &mut [Refinement::INITIAL];
        factor.refine(
            block,
            x.as_chunks_mut().0,
            refinement,
            u32::MAX,
            &mut RefinementWorkspace::default(),
        );
        let remaining = refinement[0].error_estimate(kernel::max_abs(&x))?;
        kernel::add_scaled(&mut x, -1.0, self.system.x());
        Some(remaining + kernel::max_abs(&x))
    }

    /// Solves for the error of `x` to a few digits, which costs about half a solve. `probe` bounds what that
    /// solve leaves.
    fn error_from_iteration(&mut self, probe: Probe) -> Option<f64> {
        let r = self.system.accurate_residual();
        let mut unlimited = u64::MAX;
        let SideSolution { y, residual } =
            self.solve_aside(r, None, ERROR_TOLERANCE, &mut unlimited)?;
        let error = kernel::max_abs(&y);
        let remaining = probe.max_error(self.system.rows(), &residual);

        let measured = self.system.measure();
        if error > 0.0 {
            self.iterative.limit_gain(SAFETY_FACTOR * error / measured.norm);
        }
        Some(SOLVED_ERROR_FACTOR * error + remaining + convergence::ROW_ROUNDING * measured.x_max)
    }
}

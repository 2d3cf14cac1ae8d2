//! The direct fallback of `hybrid`: when an iterative method stalls, is slow or reaches the
//! rounding floor, a factorization is tried once. If it is too expensive, the iterative methods
//! continue.

use crate::cold::ColdSolve;
use crate::method::hybrid;
use crate::types::options::{MethodName, PreconditionerName};
use crate::types::outcome::{Step, StopReason};

/// Number of iterations after which `hybrid` considers an iterative method slow and tries a
/// factorization. Half of `max_iterations` applies if that is fewer.
const SLOW_ITERATIONS: u64 = 1_000;

/// Slowness never triggers a switch to a factorization before this many iterations: a caller who
/// sets a low iteration limit wants only that much work.
const MIN_SLOW_ITERATIONS: u64 = 100;

impl ColdSolve {
    /// Returns whether a factorization may still replace the current method.
    pub(super) fn may_fall_back(&self) -> bool {
        self.choice.options.method == MethodName::Hybrid
            && !self.choice.is_direct()
            && !self.has_tried_fallback
            && self.factorization_failure.is_none()
    }

    /// Switches to a factorization if the iteration has taken too long.
    pub(super) fn fall_back_if_slow(&mut self) -> Option<Step> {
        let slow_after = SLOW_ITERATIONS.min(self.choice.options.max_iterations / 2);
        if slow_after < MIN_SLOW_ITERATIONS || self.iteration < slow_after || !self.may_fall_back()
        {
            return None;
        }
        if self.target_factor < 1.0 {
            // Only the tightened target was missed; the tolerance itself may already be met.
            self.target_factor = 1.0;
            return None;
        }
        self.sync_iterate();
        self.restore_best();
        let evidence = format!("no convergence after {} iterations", self.iteration);
        Some(self.fall_back(evidence, None))
    }

    /// Switches to a factorization. The current method is queued to resume if the factorization
    /// does not finish the solve, provided that it was only slow (`cause` is `None`), reached the
    /// rounding floor, or is guaranteed to converge.
    pub(super) fn fall_back(&mut self, evidence: String, cause: Option<StopReason>) -> Step {
        self.has_tried_fallback = true;
        let Self { choice, analysis, .. } = self;
        let is_at_floor = matches!(cause, Some(StopReason::PrecisionLimit { .. }));
        if cause.is_none()
            || is_at_floor
            || hybrid::is_convergence_guaranteed(analysis, &choice.candidate, &choice.options)
        {
            choice.candidates.push_front(choice.candidate.clone());
        }
        let (reason, max_flops) = match is_at_floor {
            // The iterate is already acceptable, so only a cheap factorization is worth its extra
            // digits.
            true => (
                "the iteration reached the rounding floor, where extra-precise iterative \
                 refinement is more accurate",
                hybrid::max_direct_flops(analysis),
            ),
            false => {
                ("the iterative method converges too slowly", hybrid::max_fallback_flops(analysis))
            }
        };
        let none = PreconditionerName::None;
        let direct = hybrid::candidate(analysis, MethodName::Direct, none, reason, max_flops);
        self.switch_method(direct, evidence, cause)
    }
}

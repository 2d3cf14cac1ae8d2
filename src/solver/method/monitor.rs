//! The checks that follow every iteration of a cold or live solve: periodically recompute the true
//! residual, and detect stagnation and divergence.

use crate::method::Method;
use crate::method::stall::{IterationContext, StallDetector};
use crate::sparse::iterate::{Iterate, Problem};
use crate::types::outcome::{StopReason, Work};

/// Number of iterations between recomputations of the true residual `b − A x`. The interval is a
/// fifth as long if the problem has per-row limits.
const MEASURE_INTERVAL: u64 = 50;

/// The true residual is recomputed early when the norm tracked by the method's recurrence falls
/// below this fraction of the last true norm.
const MEASURE_REDUCTION: f64 = 1e-10;

/// Tracks an iterative method's residual norm, to decide when to recompute `b − A x` and whether
/// the method has stagnated or diverged.
#[derive(Debug)]
pub(crate) struct ConvergenceMonitor {
    /// Watches the residual norm for stagnation and divergence. `None` before the method's first
    /// step.
    pub stall_detector: Option<StallDetector>,
    /// The iteration at which the true residual was last computed.
    pub measured_at: u64,
    pub measured_norm: f64,
    /// The largest tracked residual norm, which bounds the rounding error of the recurrence.
    pub peak_norm: f64,
}

/// What [`ConvergenceMonitor::after_iteration`] did and found: whether it recomputed the residual
/// `b − A x`, and whether the method has stagnated or diverged.
pub(crate) struct MonitorReport {
    /// The cost of recomputing the residual `b − A x` after this iteration, or `None` if that was
    /// not due.
    pub measurement_work: Option<Work>,
    /// Set if the residual that the method updates incrementally was replaced by a recomputed
    /// `b − A x`: the norm before, and the iterations since the previous replacement.
    pub replaced: Option<(f64, u64)>,
    /// Set if the residual norm has stagnated or diverged, so that the iterative method should be
    /// abandoned.
    pub stop_reason: Option<StopReason>,
}

impl ConvergenceMonitor {
    /// Creates a convergence monitor for an iterative method, given the norm of `b − A x` before
    /// its first iteration.
    pub fn new(stall_detector: Option<StallDetector>, norm: f64) -> Self {
        Self { stall_detector, measured_at: 0, measured_norm: norm, peak_norm: 0.0 }
    }

    /// Recomputes the residual `b − A x` if that is due after iteration `context.iteration`, and
    /// checks its norm for stagnation and divergence.
    pub fn after_iteration(
        &mut self,
        problem: &Problem,
        method: &mut Method,
        iterate: &mut Iterate,
        context: IterationContext,
    ) -> MonitorReport {
        self.peak_norm = self.peak_norm.max(iterate.norm);
        let elapsed = context.iteration - self.measured_at;
        // The tracked residual includes masked rows, whose true residual is treated as 0, so the
        // two drift apart faster.
        let has_limits = !problem.row_limits.is_empty();
        let interval = if has_limits { MEASURE_INTERVAL / 5 } else { MEASURE_INTERVAL };
        let has_dropped =
            !iterate.is_true_residual && iterate.norm < MEASURE_REDUCTION * self.measured_norm;
        let is_due = (elapsed >= interval || has_dropped)
            && iterate.norm.is_finite()
            && !method.has_deferred_solution();
        let replaced = (is_due && (!iterate.is_true_residual || has_limits)).then(|| {
            let tracked = iterate.norm;
            iterate.measure(problem);
            method.on_residual_replaced();
            (tracked, elapsed)
        });
        if is_due {
            (self.measured_at, self.measured_norm) = (context.iteration, iterate.norm);
        }
        let stop_reason = self
            .stall_detector
            .as_mut()
            .and_then(|stall_detector| stall_detector.observe(iterate.norm, context));
        MonitorReport {
            measurement_work: is_due.then(|| problem.product_work()),
            replaced,
            stop_reason,
        }
    }
}

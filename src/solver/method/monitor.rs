//! What follows every iteration, in cold and live solves alike: measure the residual when that is due, and watch its norm
//! for stagnation and divergence.

use crate::method::Method;
use crate::method::watch::{Outlook, Watch};
use crate::sparse::iterate::{Iterate, Problem};
use crate::types::outcome::{StopReason, Work};

/// Iterations between two measurements of the residual.
const MEASURE_INTERVAL: u64 = 50;

/// The residual is measured early when its tracked norm has fallen to this fraction of the last measured one.
const MEASURE_FALL: f64 = 1e-10;

/// The convergence history of the current method.
#[derive(Debug)]
pub(crate) struct Monitor {
    /// `None` before the first step.
    pub watch: Option<Watch>,
    /// The iteration of the last measurement.
    pub measured_at: u64,
    pub measured_norm: f64,
    /// The largest tracked norm, which bounds the rounding error of the recurrence.
    pub peak: f64,
}

/// The result of [`Monitor::after_iteration`].
pub(crate) struct Check {
    /// The work of a measurement, if one was due.
    pub measurement: Option<Work>,
    /// The tracked norm, if the measurement replaced it, and the iterations since the previous measurement.
    pub replaced: Option<(f64, u64)>,
    /// Why the method should be given up.
    pub alarm: Option<StopReason>,
}

impl Monitor {
    /// Creates a monitor for a residual that was measured as `norm` before the first iteration.
    pub fn new(watch: Option<Watch>, norm: f64) -> Self {
        Self { watch, measured_at: 0, measured_norm: norm, peak: 0.0 }
    }

    /// Checks the state after the iteration that is numbered `outlook.iteration`.
    pub fn after_iteration(
        &mut self,
        problem: &Problem,
        method: &mut Method,
        iterate: &mut Iterate,
        outlook: Outlook,
    ) -> Check {
        self.peak = self.peak.max(iterate.norm);
        let since = outlook.iteration - self.measured_at;
        // A method that sweeps over rows also tracks those whose residual counts as 0, so its norm drifts faster.
        let has_limits = !problem.row_limits.is_empty();
        let interval = if has_limits { MEASURE_INTERVAL / 5 } else { MEASURE_INTERVAL };
        let has_fallen = !iterate.is_true && iterate.norm < MEASURE_FALL * self.measured_norm;
        let is_due =
            (since >= interval || has_fallen) && iterate.norm.is_finite() && !method.holds_back();
        let replaced = (is_due && (!iterate.is_true || has_limits)).then(|| {
            let tracked = iterate.norm;
            iterate.measure(problem);
            method.residual_replaced();
            (tracked, since)
        });
        if is_due {
            (self.measured_at, self.measured_norm) = (outlook.iteration, iterate.norm);
        }
        let alarm = self.watch.as_mut().and_then(|watch| watch.observe(iterate.norm, outlook));
        Check { measurement: is_due.then(|| problem.product_work()), replaced, alarm }
    }
}

//! Detects stagnation and divergence from the history of a method's residual norm. The caller
//! decides how to react.

use crate::types::options::MethodName;
use crate::types::outcome::StopReason;

/// Ratio of the residual norm to the best one so far above which the method has diverged. Checked
/// at the end of each window of iterations, unless the method is on track to converge.
const MAX_WINDOW_GROWTH: f64 = 1e3;

/// A method has diverged as soon as its residual norm exceeds this multiple of the initial norm.
const MAX_TOTAL_GROWTH: f64 = 1e12;

/// The best residual norm must decrease by at least this percentage per window of iterations. Less
/// is stagnation, unless that rate reaches the threshold within the remaining iterations or the
/// norm is recovering from a peak.
const MIN_REDUCTION_PERCENT: u32 = 1;

/// A residual norm is falling back from a peak if it ends a window below this fraction of the peak.
const DESCENT_FRACTION: f64 = 0.5;

/// Maximum number of consecutive windows of iterations in which a residual norm that is merely
/// falling back from a peak counts as progress rather than stagnation.
const MAX_DESCENTS: u32 = 3;

/// Number of consecutive windows without a new best residual after which even a method with a
/// convergence guarantee is considered stuck.
const MAX_STALLED_WINDOWS: u32 = 20;

/// A stagnation and divergence detector for one method's residual norm.
#[derive(Debug, Clone)]
pub(crate) struct StallDetector {
    method: MethodName,
    window_len: u64,
    initial: f64,
    best: f64,
    /// The iteration at which the current window has started.
    window_start: u64,
    /// The smallest residual norm until then.
    best_before_window: f64,
    /// Largest residual norm in the current window of iterations over which progress is judged.
    peak: f64,
    /// Number of consecutive windows of iterations that barely improved the best residual norm, but
    /// were tolerated because the norm ended below half its peak.
    descents: u32,
    /// Number of consecutive windows of iterations in which the residual norm did not reach a new
    /// minimum.
    stalled_windows: u32,
}

/// The current iteration, the remaining iterations and the convergence threshold of a solve.
#[derive(Debug, Clone, Copy)]
pub(crate) struct IterationContext {
    pub iteration: u64,
    pub iterations_left: u64,
    pub threshold: f64,
}

impl StallDetector {
    /// Creates a stagnation and divergence detector for a method that starts at `iteration` with
    /// residual norm `norm`. Progress is judged every `window_len` iterations.
    pub(crate) fn new(method: MethodName, window_len: u64, iteration: u64, norm: f64) -> Self {
        Self {
            method,
            window_len,
            initial: norm,
            best: norm,
            window_start: iteration,
            best_before_window: norm,
            peak: norm,
            descents: 0,
            stalled_windows: 0,
        }
    }

    /// Returns whether the best residual norm has not improved for [`MAX_STALLED_WINDOWS`]
    /// consecutive windows.
    pub(crate) fn is_stuck(&self) -> bool {
        self.stalled_windows >= MAX_STALLED_WINDOWS
    }

    /// Records the residual norm after an iteration. Returns a stop reason if the method has
    /// stagnated or diverged.
    pub(crate) fn observe(&mut self, norm: f64, context: IterationContext) -> Option<StopReason> {
        let diverged = |from| {
            let to = if norm.is_finite() { norm } else { f64::MAX };
            StopReason::Diverged { method: self.method, iteration: context.iteration, from, to }
        };

        // The comparison alone would miss NaN.
        if !norm.is_finite() || norm > MAX_TOTAL_GROWTH * self.initial {
            return Some(diverged(self.initial));
        }

        self.best = self.best.min(norm);
        self.peak = self.peak.max(norm);
        let window = context.iteration - self.window_start;
        if window < self.window_len {
            return None;
        }

        let peak = std::mem::replace(&mut self.peak, norm);
        let ratio = self.best / self.best_before_window;
        self.window_start = context.iteration;
        self.best_before_window = self.best;
        self.stalled_windows = if ratio < 1.0 { 0 } else { self.stalled_windows + 1 };
        if converges_in_time(ratio, self.best, window, context) {
            self.descents = 0;
            return None;
        }

        if norm > MAX_WINDOW_GROWTH * self.best {
            return Some(diverged(self.best));
        }

        let stalled = ratio > 1.0 - f64::from(MIN_REDUCTION_PERCENT) / 100.0;
        if !stalled {
            self.descents = 0;
        }
        if stalled && norm < DESCENT_FRACTION * peak && self.descents < MAX_DESCENTS {
            self.descents += 1;
            return None;
        }
        stalled.then_some(StopReason::Stagnated {
            method: self.method,
            residual_norm: norm,
            window,
            expected_fall_percent: MIN_REDUCTION_PERCENT,
        })
    }
}

/// Returns whether the residual norm `best`, shrinking by the factor `ratio` every `window`
/// iterations, reaches the convergence threshold within the remaining iterations.
fn converges_in_time(ratio: f64, best: f64, window: u64, context: IterationContext) -> bool {
    let windows_left = context.iterations_left as f64 / window as f64;
    ratio < 1.0 && best.ln() + windows_left * ratio.ln() <= context.threshold.ln()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(norms: impl Iterator<Item = f64>, max_iterations: u64, code: Option<&str>) {
        let mut detector = StallDetector::new(MethodName::Jacobi, 50, 0, 1.0);
        let found = norms.enumerate().find_map(|(index, norm)| {
            let iteration = index as u64 + 1;
            let iterations_left = max_iterations.saturating_sub(iteration);
            let context = IterationContext { iteration, iterations_left, threshold: 1e-8 };
            detector.observe(norm, context)
        });
        let name = |reason: &StopReason| match reason {
            StopReason::Stagnated { .. } => "stagnated",
            StopReason::Diverged { .. } => "diverged",
            _ => "other",
        };
        assert_eq!(found.as_ref().map(name), code, "{found:?}");
    }

    #[test]
    fn constant_residual_is_stagnation() {
        check(std::iter::repeat_n(1.0, 200), 10_000, Some("stagnated"));
    }

    #[test]
    fn small_constant_residual_is_stagnation() {
        check(
            std::iter::once(1e-7).chain(std::iter::repeat_n(1e-7, 200)),
            10_000,
            Some("stagnated"),
        );
    }

    #[test]
    fn slow_convergence_within_the_limit_is_not_stagnation() {
        check((0..5_000).map(|k| 0.9999_f64.powi(k)), 1_000_000, None);
    }

    #[test]
    fn slow_convergence_beyond_the_limit_is_stagnation() {
        check((0..5_000).map(|k| 0.9999_f64.powi(k)), 10_000, Some("stagnated"));
    }

    #[test]
    fn steady_growth_is_divergence() {
        check((0..5_000).map(|k| 1.2_f64.powi(k)), 10_000, Some("diverged"));
    }

    #[test]
    fn transient_growth_is_tolerated() {
        let spike =
            (0..40).map(|k| 1.0 + f64::from(k)).chain((0..400).map(|k| 40.0 * 0.9_f64.powi(k)));
        check(spike, 10_000, None);
    }

    #[test]
    fn repeated_transient_growth_with_progress_is_tolerated() {
        // Alternates a window of progress with one that rises and falls again without a new best.
        let norm = |k: u32| {
            let cycle = k / 100;
            let offset = k % 100;
            let best = 0.5_f64.powi(cycle as i32 + 1);
            match offset {
                0..50 => best,
                50..80 => 100.0 * best,
                _ => 2.0 * best,
            }
        };
        check((0..900).map(norm), 1_000, None);
    }

    #[test]
    fn nan_norm_is_divergence() {
        check([1.0, f64::NAN].into_iter(), 10_000, Some("diverged"));
    }
}

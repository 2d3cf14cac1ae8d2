//! Analysis of a session's residual norms: a bounded history, its trend, and drift from the
//! baseline. `correction` decides how to respond.

use std::collections::VecDeque;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Maximum number of residual norms in a session's history, one per published state.
pub(crate) const HISTORY_LEN: usize = 1_000;

/// Maximum number of recent residual norms used to fit whether the residual is falling, flat or
/// rising.
const TREND_WINDOW: usize = 50;

/// Relative change of the residual norm across the fitted states below which the trend is flat.
const FLAT_THRESHOLD: f64 = 0.01;

/// Weight of the newest norm in the exponentially weighted moving average (EWMA).
const EWMA_WEIGHT: f64 = 0.1;

/// Largest relative drift that is tolerated without a correction. It applies to the rise of the
/// smoothed residual norm above its minimum, and to the gap between the tracked and the true
/// residual.
pub(crate) const MIN_DRIFT: f64 = 0.1;

/// The residual norm of a published state.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct Observation {
    pub iteration: u64,
    /// True residual norm `‖b − A x‖₂`.
    pub residual_norm: f64,
}

/// Direction in which the residual norm is changing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum TrendDirection {
    Falling,
    Flat,
    Rising,
}

/// The trend of the residual norm over the most recent states.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Trend {
    pub direction: TrendDirection,
    /// Fitted factor by which the residual norm changes from one published iterate to the next;
    /// below 1 means that it is falling.
    pub factor: f64,
    /// Number of recent residual norms to which the trend line was fitted.
    pub states: usize,
}

/// The residual norms of the last `HISTORY_LEN` states.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct ResidualHistory(VecDeque<Observation>);

impl ResidualHistory {
    pub fn push(&mut self, observation: Observation) {
        if self.0.len() == HISTORY_LEN {
            self.0.pop_front();
        }
        self.0.push_back(observation);
    }

    /// Iterates over the recorded residual norms and their iteration numbers, oldest first.
    pub fn iter(&self) -> impl Iterator<Item = &Observation> {
        self.0.iter()
    }

    /// Fits a least-squares line to the logarithms of the last 50 or fewer norms, which makes the
    /// trend scale-invariant.
    ///
    /// Returns `None` if there are fewer than three states, or if a norm is zero or not finite.
    pub fn trend(&self) -> Option<Trend> {
        let states = self.0.len().min(TREND_WINDOW);
        if states < 3 {
            return None;
        }

        let mean_index = (states - 1) as f64 / 2.0;
        let logs = || self.0.iter().rev().take(states).rev().map(|state| state.residual_norm.ln());
        let mean: f64 = logs().sum::<f64>() / states as f64;
        let mut covariance = 0.0;
        let mut variance = 0.0;
        for (index, log) in logs().enumerate() {
            let offset = index as f64 - mean_index;
            covariance += offset * (log - mean);
            variance += offset * offset;
        }
        let slope = covariance / variance;
        if !slope.is_finite() {
            return None;
        }

        let log_change = slope * (states - 1) as f64;
        let direction = if log_change < (1.0 - FLAT_THRESHOLD).ln() {
            TrendDirection::Falling
        } else if log_change > (1.0 + FLAT_THRESHOLD).ln() {
            TrendDirection::Rising
        } else {
            TrendDirection::Flat
        };
        Some(Trend { direction, factor: slope.exp(), states })
    }
}

/// Detects a rising residual within one run of a method, by comparing the smoothed norm with its
/// minimum so far.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct DriftMonitor {
    /// `None` before the first state.
    level: Option<Level>,
}

#[derive(Debug, Clone, Copy, PartialEq)]
struct Level {
    /// The moving average of the residual norm.
    smoothed: f64,
    /// The minimum of `smoothed` so far.
    baseline: f64,
}

impl DriftMonitor {
    /// Records a residual norm and returns the relative excess of the smoothed norm over its
    /// baseline.
    ///
    /// Both start at the first norm. The baseline follows the smoothed norm downward, so a falling
    /// norm has no drift.
    pub fn observe(&mut self, residual_norm: f64) -> f64 {
        let previous =
            self.level.unwrap_or(Level { smoothed: residual_norm, baseline: residual_norm });
        let smoothed = EWMA_WEIGHT * residual_norm + (1.0 - EWMA_WEIGHT) * previous.smoothed;
        let baseline = previous.baseline.min(smoothed);
        self.level = Some(Level { smoothed, baseline });

        if smoothed <= baseline {
            0.0
        } else if baseline > 0.0 {
            (smoothed - baseline) / baseline
        } else {
            f64::INFINITY
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn history(norms: impl IntoIterator<Item = f64>) -> ResidualHistory {
        let mut history = ResidualHistory::default();
        for (iteration, residual_norm) in (0..).zip(norms) {
            history.push(Observation { iteration, residual_norm });
        }
        history
    }

    fn check(norms: impl IntoIterator<Item = f64>, direction: TrendDirection, factor: f64) {
        let trend = history(norms).trend().unwrap();
        assert_eq!(trend.direction, direction);
        assert!((trend.factor - factor).abs() < 1e-9, "{trend:?}");
    }

    #[test]
    fn trend_is_scale_invariant() {
        for size in [1e-300, 1e-9, 1.0, 1e200] {
            check((0..80).map(|k| size * 0.9_f64.powi(k)), TrendDirection::Falling, 0.9);
            check((0..80).map(|k| size * 1.1_f64.powi(k)), TrendDirection::Rising, 1.1);
            check((0..80).map(|_| size), TrendDirection::Flat, 1.0);
        }
        // States before the window are ignored.
        let reversed = (0..200).map(|k| 0.5_f64.powi(k)).chain((0..50).map(|k| 1.5_f64.powi(k)));
        check(reversed, TrendDirection::Rising, 1.5);
    }

    #[test]
    fn short_or_degenerate_history_has_no_trend() {
        assert_eq!(history([1.0, 0.5]).trend(), None);
        assert_eq!(history([1.0, f64::NAN, 0.5, 0.2]).trend(), None);
        assert_eq!(history([1.0, 0.0, 0.0]).trend(), None);
    }

    #[test]
    fn history_is_bounded() {
        let history = history((0..2_500).map(f64::from));
        assert_eq!(history.iter().count(), HISTORY_LEN);
        assert_eq!(history.iter().next().unwrap().iteration, 1_500);
    }

    fn drifts(norms: impl IntoIterator<Item = f64>) -> Vec<f64> {
        let mut monitor = DriftMonitor::default();
        norms.into_iter().map(|norm| monitor.observe(norm)).collect()
    }

    #[test]
    fn falling_or_flat_norm_has_no_drift() {
        assert!(drifts((0..300).map(|k| 0.97_f64.powi(k))).iter().all(|drift| *drift == 0.0));
        assert!(drifts([7e-9; 300]).iter().all(|drift| *drift < 1e-12));
    }

    #[test]
    fn drift_follows_the_ewma_weights() {
        // After the norm doubles, the drift is 10% at the first state and 19% at the second.
        let found = drifts([1.0, 1.0, 2.0, 2.0, 2.0]);
        let expected = [0.0, 0.0, 0.1, 0.19, 0.271];
        assert!(found.iter().zip(expected).all(|(a, b)| (a - b).abs() < 1e-12), "{found:?}");
        assert!(drifts([1.0, f64::INFINITY])[1].is_infinite());
    }
}

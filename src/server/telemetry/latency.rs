//! Recent latencies, computed as the difference between two snapshots of the metrics' histograms.

use std::collections::VecDeque;
use std::sync::Mutex;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use weir_protocol::status::cluster::{Latency, TimedOperation};

use crate::lock::lock;

/// Upper bounds of the buckets of every histogram, in seconds. They include each operation's target.
pub(crate) const BUCKETS: [f64; 16] = [
    1e-4, 2.5e-4, 5e-4, 0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 10.0, 60.0,
];

/// The period that recent latencies cover, give or take one snapshot interval.
pub const WINDOW: Duration = Duration::from_secs(300);
pub(crate) const SNAPSHOT_INTERVAL: Duration = Duration::from_secs(10);

/// The number of samples at or below each of the [`BUCKETS`], followed by the total.
pub(crate) type CumulativeCounts = [u64; BUCKETS.len() + 1];

/// The histogram of each [`TimedOperation`], in the order of [`TimedOperation::ALL`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LatencyCounts(pub [CumulativeCounts; TimedOperation::ALL.len()]);

impl LatencyCounts {
    /// Adds the samples of another node.
    #[must_use]
    pub fn merge(self, other: Self) -> Self {
        self.combine(other, u64::saturating_add)
    }

    pub fn summarize(&self) -> Vec<Latency> {
        TimedOperation::ALL.into_iter().zip(&self.0).map(summarize).collect()
    }

    fn combine(mut self, other: Self, operation: fn(u64, u64) -> u64) -> Self {
        for (own, other) in self.0.as_flattened_mut().iter_mut().zip(other.0.as_flattened()) {
            *own = operation(*own, *other);
        }
        self
    }
}

fn summarize((operation, counts): (TimedOperation, &CumulativeCounts)) -> Latency {
    let count = counts[BUCKETS.len()];
    let target = operation.target().as_secs_f64();
    let within_target = counts[BUCKETS.partition_point(|bound| *bound < target)];
    let has_samples = count > 0;
    Latency {
        operation,
        target_ms: target * 1e3,
        count,
        p50_ms: has_samples.then(|| quantile(counts, 0.5) * 1e3),
        p99_ms: has_samples.then(|| quantile(counts, 0.99) * 1e3),
        within_target: has_samples.then(|| within_target as f64 / count as f64),
    }
}

/// Estimates a quantile in seconds by linear interpolation, like `histogram_quantile` of Prometheus.
fn quantile(counts: &CumulativeCounts, fraction: f64) -> f64 {
    let rank = fraction * counts[BUCKETS.len()] as f64;
    let mut lower = 0.0;
    let mut below = 0.0;
    for (upper, count) in BUCKETS.into_iter().zip(counts.map(|count| count as f64)) {
        if count >= rank {
            return lower + (upper - lower) * (rank - below) / (count - below);
        }
        lower = upper;
        below = count;
    }
    lower
}

/// The snapshots of the last [`WINDOW`], oldest first.
pub(crate) struct RecentLatencies(Mutex<VecDeque<LatencyCounts>>);

impl Default for RecentLatencies {
    fn default() -> Self {
        let snapshots = WINDOW.div_duration_f64(SNAPSHOT_INTERVAL) as usize;
        Self(Mutex::new(vec![LatencyCounts::default(); snapshots].into()))
    }
}

impl RecentLatencies {
    /// Replaces the oldest snapshot. Call this once per [`SNAPSHOT_INTERVAL`].
    pub(crate) fn push(&self, snapshot: LatencyCounts) {
        let mut snapshots = lock(&self.0);
        snapshots.pop_front();
        snapshots.push_back(snapshot);
    }

    pub(crate) fn since_oldest(&self, current: LatencyCounts) -> LatencyCounts {
        current.combine(lock(&self.0)[0], u64::saturating_sub)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn histogram(samples_ms: &[f64]) -> LatencyCounts {
        let at_most =
            |bound: f64| samples_ms.iter().filter(|ms| **ms / 1e3 <= bound).count() as u64;
        let counts = std::array::from_fn(|i| at_most(BUCKETS.get(i).copied().unwrap_or(f64::MAX)));
        LatencyCounts([counts; 5])
    }

    #[test]
    fn summary_of_merged_nodes_matches_their_samples() {
        let uniform: Vec<f64> = (0..1_000).map(|step| (f64::from(step) + 0.5) / 50.0).collect();
        let merged = histogram(&uniform[..300]).merge(histogram(&uniform[300..]));
        for latency in merged.summarize() {
            assert_eq!(latency.count, 1_000);
            assert!((latency.p50_ms.unwrap() - 10.0).abs() < 1e-9, "{latency:?}");
            assert!((latency.p99_ms.unwrap() - 19.8).abs() < 1e-9, "{latency:?}");
            assert_eq!(latency.within_target, Some((latency.target_ms / 20.0).min(1.0)));
        }
        assert_eq!(histogram(&[1e6]).summarize()[0].p50_ms, Some(60_000.0));
        assert_eq!(histogram(&[]).summarize()[0].p50_ms, None);
    }

    #[test]
    fn samples_leave_the_window_after_five_minutes() {
        let recent = RecentLatencies::default();
        let counts = histogram(&[1.0]);
        for _ in 0..29 {
            recent.push(counts);
        }
        assert_eq!(recent.since_oldest(counts), counts);
        recent.push(counts);
        assert_eq!(recent.since_oldest(counts), LatencyCounts::default());
    }
}

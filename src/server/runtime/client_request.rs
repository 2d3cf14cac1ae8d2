//! Requests as their clients see them, and the availability and the times to recover that follow
//! from them. The simulator and the load test both report these.
//!
//! A request is timed from the moment at which it was due, not from when it could be sent. A stalled
//! server therefore cannot hide the requests that queue behind it (*coordinated omission*).
//!
//! Source: Tene, *How NOT to Measure Latency*, 2013, and his load generator wrk2.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use weir_protocol::status::cluster::TimedOperation;

use crate::measurement::LatencySample;

/// The least latency of a request that has not completed, so that a rejection improves no percentile.
pub const FAILURE_LATENCY: Duration = Duration::from_secs(10);

/// The latency up to which a request counts toward the availability.
pub(crate) const AVAILABILITY_DEADLINE: Duration = Duration::from_secs(1);

/// One request, with all of its retries. Times are measured from the start of the run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientRequest {
    pub operation: TimedOperation,
    /// The name of the session.
    pub session: String,
    pub due: Duration,
    /// When an update was acknowledged. It completes once a solution includes it, too.
    pub accepted: Option<Duration>,
    /// When the request completed, was rejected or was abandoned.
    pub ended: Duration,
    pub outcome: RequestOutcome,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RequestOutcome {
    Completed,
    /// The client has given up after an error.
    Rejected,
    /// The client was still waiting at the end.
    Unfinished,
}

impl ClientRequest {
    /// Returns the time since the request was due, and at least [`FAILURE_LATENCY`] for a failure.
    pub fn latency(&self) -> Duration {
        let elapsed = self.ended.saturating_sub(self.due);
        match self.outcome {
            RequestOutcome::Completed => elapsed,
            RequestOutcome::Rejected | RequestOutcome::Unfinished => elapsed.max(FAILURE_LATENCY),
        }
    }

    pub fn sample(&self) -> LatencySample {
        LatencySample { operation: self.operation, elapsed: self.latency(), count: 1 }
    }

    pub fn is_update(&self) -> bool {
        self.operation == TimedOperation::CostPropagation
    }

    fn misses_maximum(&self) -> bool {
        self.latency() > self.operation.maximum()
    }
}

/// Returns the percentage of `requests` that completed within `AVAILABILITY_DEADLINE`, or `None`
/// if there are none.
pub fn availability<'r>(requests: impl IntoIterator<Item = &'r ClientRequest>) -> Option<f64> {
    let mut count = 0_u64;
    let mut served = 0_u64;
    for request in requests {
        count += 1;
        served += u64::from(request.latency() <= AVAILABILITY_DEADLINE);
    }
    (count > 0).then(|| 100.0 * served as f64 / count as f64)
}

/// Returns the nearest-rank `percentile` (0 to 100) of `sorted` latencies, or `None` if there are none.
pub fn percentile(sorted: &[Duration], percentile: f64) -> Option<Duration> {
    // The factor keeps rounding from raising a rank that is an integer.
    let rank = (percentile / 100.0 * sorted.len() as f64 * (1.0 - 1e-12)).ceil() as usize;
    sorted.get(rank.saturating_sub(1)).copied()
}

/// A period in which the updates of one session miss their maximum latency. Its length is the time
/// to recover.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Degradation {
    pub session: String,
    /// When the first late update was due.
    pub from: Duration,
    /// When the last one ended.
    pub to: Duration,
    /// Whether the session's last update has completed.
    pub has_recovered: bool,
}

impl Degradation {
    pub fn duration(&self) -> Duration {
        self.to.saturating_sub(self.from)
    }
}

/// Returns the degradations of all sessions. One continues for as long as a late update is waiting, or
/// the next update is late too. O(n log n).
pub fn degradations<'r>(requests: impl IntoIterator<Item = &'r ClientRequest>) -> Vec<Degradation> {
    let mut by_session = BTreeMap::<&str, Vec<&ClientRequest>>::new();
    for update in requests.into_iter().filter(|request| request.is_update()) {
        by_session.entry(&update.session).or_default().push(update);
    }
    by_session.into_values().flat_map(degradations_of_session).collect()
}

/// Returns the degradation from which the recovery took longest, or one without a recovery.
pub fn longest(degradations: &[Degradation]) -> Option<&Degradation> {
    degradations.iter().max_by_key(|period| (!period.has_recovered, period.duration()))
}

fn degradations_of_session(mut updates: Vec<&ClientRequest>) -> Vec<Degradation> {
    updates.sort_by_key(|update| update.due);

    let mut periods: Vec<Degradation> = vec![];
    let mut is_previous_late = false;
    for update in &updates {
        let follows_late_update = is_previous_late;
        is_previous_late = update.misses_maximum();
        if !update.misses_maximum() {
            continue;
        }
        match periods.last_mut() {
            Some(period) if follows_late_update || update.due <= period.to => {
                period.to = period.to.max(update.ended);
            }
            _ => periods.push(Degradation {
                session: update.session.clone(),
                from: update.due,
                to: update.ended,
                has_recovered: true,
            }),
        }
    }

    if let Some((period, last)) = periods.last_mut().zip(updates.last()) {
        period.has_recovered = last.outcome == RequestOutcome::Completed;
    }
    periods
}

#[cfg(test)]
mod tests {
    use super::RequestOutcome::{Completed, Rejected, Unfinished};
    use super::*;

    /// Creates updates from their due times and ends in milliseconds. The maximum latency is 10 ms.
    fn updates(times: &[(u64, u64, RequestOutcome)]) -> Vec<ClientRequest> {
        let update = |&(due, ended, outcome)| ClientRequest {
            operation: TimedOperation::CostPropagation,
            session: "grid".to_owned(),
            due: Duration::from_millis(due),
            accepted: None,
            ended: Duration::from_millis(ended),
            outcome,
        };
        times.iter().map(update).collect()
    }

    fn periods(times: &[(u64, u64, RequestOutcome)]) -> Vec<(u128, u128, bool)> {
        let describe = |period: Degradation| {
            (period.from.as_millis(), period.to.as_millis(), period.has_recovered)
        };
        degradations(&updates(times)).into_iter().map(describe).collect()
    }

    #[test]
    fn fast_rejections_and_slow_responses_reduce_the_availability() {
        let times =
            [(0, 1, Rejected), (0, 1, Unfinished), (0, 1_001, Completed), (0, 1_000, Completed)];
        assert_eq!(availability(&updates(&times)), Some(25.0));
        assert_eq!(availability(&[]), None);
    }

    #[test]
    fn degradation_spans_consecutive_rejections() {
        let times =
            [(0, 1, Completed), (100, 101, Rejected), (200, 201, Rejected), (300, 301, Completed)];
        assert_eq!(periods(&times), [(100, 201, true)]);
        assert_eq!(periods(&times[..3]), [(100, 201, false)]);
    }

    #[test]
    fn timely_update_ends_a_degradation_only_if_no_late_one_is_waiting() {
        let times = [
            (0, 50, Completed),
            (10, 11, Completed),
            (20, 70, Completed),
            (80, 81, Completed),
            (90, 120, Completed),
        ];
        assert_eq!(periods(&times), [(0, 70, true), (90, 120, true)]);
    }

    #[test]
    fn percentile_has_the_nearest_rank() {
        let sorted = Vec::from_iter((1..=1_000).map(Duration::from_millis));
        for (percent, expected) in
            [(0.0, 1), (50.0, 500), (99.9, 999), (99.91, 1_000), (100.0, 1_000)]
        {
            assert_eq!(percentile(&sorted, percent), Some(Duration::from_millis(expected)));
        }
        assert_eq!(percentile(&[], 50.0), None);
    }
}

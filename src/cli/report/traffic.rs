//! The clients' side of a report: what became of their requests, and the rates, backlog and latency of
//! their updates over time. Times are in microseconds.

use std::time::Duration;

use serde::Serialize;
use weir_runtime::client_request::{self, ClientRequest, Degradation, RequestOutcome};

use crate::cli::report::timeline::microseconds;
use crate::cli::text::{format_count, format_duration, plural};

/// Bounds on the number of intervals in a chart.
const MIN_INTERVALS: usize = 10;
const MAX_INTERVALS: usize = 400;
/// With fewer updates in an interval, a constant rate would look uneven.
const UPDATES_PER_INTERVAL: usize = 4;
/// Maximum number of degradations that are drawn. The longest ones are.
const MAX_DEGRADATIONS: usize = 2_000;

/// What became of the requests of a run.
#[derive(Debug, Serialize)]
pub(crate) struct Account {
    /// Percentage of the requests that completed within a second, rounded down.
    availability: f64,
    /// How many updates were offered, and with which outcome.
    updates: String,
    /// How long the longest degradation lasted.
    recovery: String,
}

#[derive(Debug, Serialize)]
pub(crate) struct Traffic {
    #[serde(flatten)]
    pub account: Account,
    /// Consecutive intervals of equal length, from the start of the report to its end. Empty if there
    /// were no updates.
    intervals: Vec<Interval>,
    degradations: Vec<Period>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
struct Interval {
    /// Updates per second that became due, were acknowledged, and were given up.
    offered: f64,
    accepted: f64,
    rejected: f64,
    /// The mean number of updates that were due and had not ended.
    backlog: f64,
    /// Of the updates that became due.
    median: Option<f64>,
    p99: Option<f64>,
}

#[derive(Debug, Serialize)]
struct Period {
    session: String,
    from: f64,
    to: f64,
}

impl Account {
    /// Returns `None` if there are no requests.
    pub(crate) fn new(requests: &[ClientRequest]) -> Option<Self> {
        let availability = client_request::availability(requests)?;
        let degradations = client_request::degradations(requests);
        let updates = Vec::from_iter(requests.iter().filter(|request| request.is_update()));
        let recovery = match client_request::longest(&degradations) {
            None if updates.is_empty() => "no recovery was measured".to_owned(),
            None => "no update was late".to_owned(),
            Some(period) if period.has_recovered => {
                format!("the longest recovery took {}", format_duration(period.duration()))
            }
            Some(period) => format!("{} did not recover", period.session),
        };
        Some(Self {
            availability: (availability * 100.0).floor() / 100.0,
            updates: describe_outcomes(&updates),
            recovery,
        })
    }

    pub(crate) fn to_text(&self) -> String {
        let Self { availability, updates, recovery } = self;
        format!("{updates}. The availability of all requests was {availability} %, and {recovery}.")
    }
}

fn describe_outcomes(updates: &[&ClientRequest]) -> String {
    if updates.is_empty() {
        return "No updates were offered".to_owned();
    }
    let count =
        |outcome| format_count(updates.iter().filter(|update| update.outcome == outcome).count());
    format!(
        "{} offered: {} solved, {} rejected, {} unfinished",
        plural(updates.len(), "update"),
        count(RequestOutcome::Completed),
        count(RequestOutcome::Rejected),
        count(RequestOutcome::Unfinished),
    )
}

impl Traffic {
    /// Describes the `requests` that were due between `from` and `to`. Returns `None` if there are none.
    pub(crate) fn new(requests: &[ClientRequest], from: Duration, to: Duration) -> Option<Self> {
        let mut degradations = client_request::degradations(requests);
        degradations.sort_by_key(|period| std::cmp::Reverse(period.duration()));
        degradations.truncate(MAX_DEGRADATIONS);
        let convert = |Degradation { session, from, to, .. }| Period {
            session,
            from: microseconds(from),
            to: microseconds(to),
        };

        let updates = Vec::from_iter(requests.iter().filter(|request| request.is_update()));
        Some(Self {
            account: Account::new(requests)?,
            intervals: intervals(&updates, from, to),
            degradations: degradations.into_iter().map(convert).collect(),
        })
    }
}

/// Returns the number of intervals in a report of this `length`, so that those in which updates are due
/// have a few each.
fn interval_count(updates: &[&ClientRequest], length: Duration) -> usize {
    let due_times = || updates.iter().map(|update| update.due);
    let active = due_times().max().unwrap_or_default() - due_times().min().unwrap_or_default();
    let count = (updates.len() / UPDATES_PER_INTERVAL) as f64 * length.div_duration_f64(active);
    (count as usize).clamp(MIN_INTERVALS, MAX_INTERVALS)
}

fn intervals(updates: &[&ClientRequest], from: Duration, to: Duration) -> Vec<Interval> {
    if updates.is_empty() || to <= from {
        return vec![];
    }
    let count = interval_count(updates, to - from);
    // A time in units of intervals, from the start of the report.
    let position = |at: Duration| {
        at.saturating_sub(from).as_secs_f64() * count as f64 / (to - from).as_secs_f64()
    };
    let index = |at: Duration| (at <= to).then(|| (position(at) as usize).min(count - 1));

    let mut intervals = vec![Interval::default(); count];
    let mut latencies = vec![vec![]; count];
    let rate_of_one = count as f64 / (to - from).as_secs_f64();
    for update in updates {
        if let Some(index) = index(update.due) {
            intervals[index].offered += rate_of_one;
            latencies[index].push(update.latency());
        }
        if let Some(index) = update.accepted.and_then(index) {
            intervals[index].accepted += rate_of_one;
        }
        if let Some(index) =
            index(update.ended).filter(|_| update.outcome == RequestOutcome::Rejected)
        {
            intervals[index].rejected += rate_of_one;
        }

        // The update adds to the backlog of each interval the share of it for which it waited.
        let waiting = position(update.due)..position(update.ended);
        let overlapping = intervals.iter_mut().enumerate().take(waiting.end.ceil() as usize);
        for (index, interval) in overlapping.skip(waiting.start as usize) {
            interval.backlog +=
                waiting.end.min(index as f64 + 1.0) - waiting.start.max(index as f64);
        }
    }

    for (interval, mut latencies) in intervals.iter_mut().zip(latencies) {
        latencies.sort_unstable();
        interval.median = client_request::percentile(&latencies, 50.0).map(microseconds);
        interval.p99 = client_request::percentile(&latencies, 99.0).map(microseconds);
    }

    intervals
}

#[cfg(test)]
mod tests {
    use weir_protocol::status::cluster::TimedOperation;

    use super::*;

    /// One update is due in each of the first four seconds. The second and third wait until 5.5 s.
    #[test]
    fn intervals_show_a_stall() {
        let update = |(due, ended, outcome)| {
            let ended = Duration::from_millis(ended);
            ClientRequest {
                operation: TimedOperation::CostPropagation,
                session: "grid".to_owned(),
                due: Duration::from_millis(due),
                accepted: (outcome == RequestOutcome::Completed).then_some(ended),
                ended,
                outcome,
            }
        };
        let updates = [
            (0, 1, RequestOutcome::Completed),
            (1_500, 5_500, RequestOutcome::Completed),
            (2_500, 5_500, RequestOutcome::Completed),
            (3_500, 4_500, RequestOutcome::Rejected),
        ];
        let traffic =
            Traffic::new(&updates.map(update), Duration::ZERO, Duration::from_secs(10)).unwrap();

        let series =
            |value: fn(&Interval) -> f64| Vec::from_iter(traffic.intervals[..7].iter().map(value));
        assert_eq!(series(|interval| interval.offered), [1.0, 1.0, 1.0, 1.0, 0.0, 0.0, 0.0]);
        assert_eq!(series(|interval| interval.accepted), [1.0, 0.0, 0.0, 0.0, 0.0, 2.0, 0.0]);
        assert_eq!(series(|interval| interval.rejected), [0.0, 0.0, 0.0, 0.0, 1.0, 0.0, 0.0]);
        assert_eq!(
            series(|interval| (interval.backlog * 1e3).round() / 1e3),
            [0.001, 0.5, 1.5, 2.5, 2.5, 1.0, 0.0]
        );
        assert_eq!(
            series(|interval| interval.p99.unwrap_or(0.0)),
            [1e3, 4e6, 3e6, 1e7, 0.0, 0.0, 0.0]
        );
        assert_eq!(traffic.account.availability, 25.0);
    }
}

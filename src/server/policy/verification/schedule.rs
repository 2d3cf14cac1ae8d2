//! Scheduling of automatic verification, and the share of a session's time that it may use.

use std::num::NonZeroU64;
use std::ops::Range;
use std::time::Duration;

/// Default number of iterations between automatic checks. In a live session, each published state
/// also counts as one iteration.
pub const DEFAULT_INTERVAL: NonZeroU64 = NonZeroU64::new(100).unwrap();

/// Factor by which the check interval grows after a successful check. It shrinks by
/// `UNVERIFIED_FACTOR` after a failed one, and stays between `MIN_MULTIPLIER` and `MAX_MULTIPLIER`
/// times its initial length.
const VERIFIED_FACTOR: f64 = 1.1;
const UNVERIFIED_FACTOR: f64 = 0.8;
const MAX_MULTIPLIER: f64 = 2.0;
const MIN_MULTIPLIER: f64 = 0.5;

/// Maximum fraction of a session's work time spent on automatic verification of its solution, unless
/// its interval was chosen.
const MAX_WORK_FRACTION: f64 = 0.02;

/// Range of the random factor applied to each session's check interval. Without jitter, 1,000
/// sessions that were opened together and updated in turn were all checked within 0.1 s, which
/// delayed other requests for 0.5 s.
pub const JITTER_RANGE: Range<f64> = 0.8..1.2;

/// Decides after how many iterations a session next verifies its solution automatically. The
/// interval grows after a pass and shrinks after a failure.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Schedule {
    interval: f64,
    /// Iteration at which the solution was last verified.
    last_checked: u64,
    multiplier: f64,
}

/// Assumed duration of a session's first automatic verification, based on 1,000 rows with a few
/// entries each.
const INITIAL_CHECK_TIME: Duration = Duration::from_micros(100);

/// Time accounting that limits automatic verification of the solution to 2% of a session's work
/// time.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct CheckBudget {
    work_time: Duration,
    check_time: Duration,
    /// Duration of the last automatic verification of the solution, used as the estimate for the
    /// next one.
    last_check_time: Duration,
}

/// Estimated time per nonzero of a check of all rows, which reads each entry twice: for the product
/// `A x` and for the row's digest.
const TIME_PER_ENTRY: Duration = Duration::from_nanos(4);

/// Checks may use at most one part in this many of an idle session's time. The share is small
/// because many sessions are idle at once.
const IDLE_TIME_DIVISOR: u32 = 1_000;

/// Returns whether an idle session can check all of its rows once per `interval` in at most 0.1% of
/// that time.
pub fn can_afford_full_check(nonzeros: usize, interval: Duration) -> bool {
    let entries = u32::try_from(nonzeros).unwrap_or(u32::MAX);
    TIME_PER_ENTRY * entries <= interval / IDLE_TIME_DIVISOR
}

impl Default for CheckBudget {
    fn default() -> Self {
        Self {
            work_time: Duration::ZERO,
            check_time: Duration::ZERO,
            last_check_time: INITIAL_CHECK_TIME,
        }
    }
}

impl Schedule {
    /// Creates a schedule that verifies the solution every `interval · jitter` iterations at first.
    /// `jitter` should be drawn from [`JITTER_RANGE`].
    pub fn every(interval: NonZeroU64, jitter: f64) -> Self {
        Self { interval: interval.get() as f64 * jitter, last_checked: 0, multiplier: 1.0 }
    }

    pub fn is_due(&self, iteration: u64) -> bool {
        iteration >= self.due_iteration()
    }

    pub fn due_iteration(&self) -> u64 {
        let interval = (self.interval * self.multiplier).round().max(1.0);
        self.last_checked.saturating_add(interval as u64)
    }

    /// Records that the solution was checked at `iteration`. The interval until the next check
    /// grows if it passed (`verified`), and shrinks otherwise.
    pub fn record_check(&mut self, iteration: u64, verified: bool) {
        self.last_checked = iteration;
        self.multiplier = if verified {
            (VERIFIED_FACTOR * self.multiplier).min(MAX_MULTIPLIER)
        } else {
            (UNVERIFIED_FACTOR * self.multiplier).max(MIN_MULTIPLIER)
        };
    }
}

impl CheckBudget {
    /// Adds `elapsed` to the session's total work time, which includes checks.
    pub fn record_work(&mut self, elapsed: Duration) {
        self.work_time += elapsed;
    }

    /// Charges the duration of an automatic verification to the session's time budget for
    /// verifying.
    pub fn record_check(&mut self, elapsed: Duration) {
        self.check_time += elapsed;
        self.last_check_time = elapsed;
    }

    /// Returns whether another automatic verification would keep the total time spent verifying
    /// within 2% of the session's work time.
    pub fn allows_check(&self) -> bool {
        (self.check_time + self.last_check_time).as_secs_f64()
            <= MAX_WORK_FRACTION * self.work_time.as_secs_f64()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interval_grows_on_success_and_shrinks_on_failure() {
        let mut schedule = Schedule::every(DEFAULT_INTERVAL, 1.0);
        assert!(!schedule.is_due(99));
        assert!(schedule.is_due(100));
        schedule.record_check(103, true);
        assert!(!schedule.is_due(212));
        assert!(schedule.is_due(213));
        for _ in 0..50 {
            schedule.record_check(1_000, true);
        }
        assert!(!schedule.is_due(1_199));
        assert!(schedule.is_due(1_200));
        for _ in 0..50 {
            schedule.record_check(2_000, false);
        }
        assert!(!schedule.is_due(2_049));
        assert!(schedule.is_due(2_050));
        schedule.record_check(2_050, true);
        assert!(!schedule.is_due(2_104));
        assert!(schedule.is_due(2_105));
    }

    #[test]
    fn idle_session_checks_all_rows_unless_the_system_is_huge() {
        let interval = Duration::from_secs(15);
        assert!(
            can_afford_full_check(3_000_000, interval)
                && !can_afford_full_check(5_000_000, interval)
        );
        assert!(!can_afford_full_check(usize::MAX, interval));
    }

    #[test]
    fn checks_stay_within_their_time_budget() {
        let mut budget = CheckBudget::default();
        let mut checks = 0u32;
        for _ in 0..10_000 {
            budget.record_work(Duration::from_micros(50));
            if budget.allows_check() {
                budget.record_check(Duration::from_micros(200));
                checks += 1;
            }
        }
        // One 200 µs check per 10,000 µs of work gives 50 checks in 0.5 s.
        assert!((49..=50).contains(&checks), "{checks}");
    }
}

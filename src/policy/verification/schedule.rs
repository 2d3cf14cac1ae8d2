//! When a state is checked that nobody has asked to be (plan 5.5), and how much of a session's time that
//! may take.

use std::num::NonZeroU64;
use std::ops::Range;
use std::time::Duration;

/// Iterations from one check to the next, unless a session says otherwise; states of a live session count as
/// such.
pub const DEFAULT_INTERVAL: NonZeroU64 = NonZeroU64::new(100).unwrap();

/// What the interval is multiplied with after a check, and the limits of all of it together.
const VERIFIED_FACTOR: f64 = 1.1;
const UNVERIFIED_FACTOR: f64 = 0.8;
const MAX_MULTIPLIER: f64 = 2.0;
const MIN_MULTIPLIER: f64 = 0.5;

/// The part of a session's work that its own checks may take.
const MAX_WORK_FRACTION: f64 = 0.02;

/// A session keeps to a pace of its own in this range. A thousand that were opened together and have changes by turns
/// were all checked within a tenth of a second, which then held up whatever came for half a second.
pub const JITTER_RANGE: Range<f64> = 0.8..1.2;

/// Iterations until the next check.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Schedule {
    interval: f64,
    /// The iteration of the last check.
    last_checked: u64,
    multiplier: f64,
}

/// What a check is expected to take before there was one: 1,000 rows of a few entries.
const INITIAL_CHECK_TIME: Duration = Duration::from_micros(100);

/// What checks have taken beside what they may take.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct CheckBudget {
    work_time: Duration,
    check_time: Duration,
    /// What the last check took, as the next one may.
    last_check_time: Duration,
}

/// What a look at all rows takes for each stored entry, which is read for its product and its digest.
const TIME_PER_ENTRY: Duration = Duration::from_nanos(4);

/// The part of a resting session's time that its checks may take: many rest at a time.
const IDLE_TIME_DIVISOR: u32 = 1_000;

/// Whether a session that rests has all of its rows looked at, once in each `interval`: unless that takes
/// more than a thousandth of the time.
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
    /// With a pace out of [`JITTER_RANGE`].
    pub fn every(interval: NonZeroU64, jitter: f64) -> Self {
        Self { interval: interval.get() as f64 * jitter, last_checked: 0, multiplier: 1.0 }
    }

    pub fn is_due(&self, iteration: u64) -> bool {
        let since = iteration.saturating_sub(self.last_checked);
        since as f64 >= (self.interval * self.multiplier).round().max(1.0)
    }

    /// A check of the state after so many iterations: sooner again where it was not verified.
    pub fn record_check(&mut self, iteration: u64, verified: bool) {
        self.last_checked = iteration;
        self.multiplier = match verified {
            true => (VERIFIED_FACTOR * self.multiplier).min(MAX_MULTIPLIER),
            false => (UNVERIFIED_FACTOR * self.multiplier).max(MIN_MULTIPLIER),
        };
    }
}

impl CheckBudget {
    /// The session has worked for so long, at checks or otherwise.
    pub fn record_work(&mut self, elapsed: Duration) {
        self.work_time += elapsed;
    }

    /// A check of its own accord took so long.
    pub fn record_check(&mut self, elapsed: Duration) {
        self.check_time += elapsed;
        self.last_check_time = elapsed;
    }

    /// Whether one more check is within what they may take.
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
        assert!(!schedule.is_due(99) && schedule.is_due(100));
        schedule.record_check(103, true);
        assert!(!schedule.is_due(212) && schedule.is_due(213));
        (0..50).for_each(|_| schedule.record_check(1_000, true));
        assert!(!schedule.is_due(1_199) && schedule.is_due(1_200));
        (0..50).for_each(|_| schedule.record_check(2_000, false));
        assert!(!schedule.is_due(2_049) && schedule.is_due(2_050));
        schedule.record_check(2_050, true);
        assert!(!schedule.is_due(2_104) && schedule.is_due(2_105));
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
        let (mut budget, mut checks) = (CheckBudget::default(), 0u32);
        for _ in 0..10_000 {
            budget.record_work(Duration::from_micros(50));
            if budget.allows_check() {
                budget.record_check(Duration::from_micros(200));
                checks += 1;
            }
        }
        // 200 µs of 10,000 µs: 50 checks in half a second of work.
        assert!((49..=50).contains(&checks), "{checks}");
    }
}

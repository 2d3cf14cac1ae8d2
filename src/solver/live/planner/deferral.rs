//! Defers large batches of updates, for a limited time, so that the current run can settle the
//! system. Otherwise a continuous stream of updates would interrupt every run, and no version would
//! ever settle.

use std::time::Duration;

/// The longest that updates are deferred, and the longest predicted run that they are deferred for.
/// A longer run can still solve the version that it started from.
const MAX_DEFERRAL: Duration = Duration::from_millis(50);

/// Large batches of new updates wait for the solve in progress until it has taken this multiple of
/// its predicted time.
const DEFERRAL_FACTOR: u32 = 2;

/// The minimum number of pending edits that are deferred. Smaller batches add little work, and a
/// client that sends one edit at a time never waits.
const MIN_EDITS: usize = 8;

/// The time spent on the version being solved, and the limit up to which new updates wait for it.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Deferral {
    /// The version of the system whose solve new updates are waiting for.
    version: u64,
    spent: Duration,
    limit: Duration,
}

impl Deferral {
    /// Adds `elapsed` to the time spent solving `version`, which limits how long new updates wait.
    /// `predicted` is the predicted time until that version is settled.
    pub fn record_work(
        &mut self,
        version: u64,
        predicted: Duration,
        elapsed: Duration,
        is_settled: bool,
    ) {
        if is_settled {
            *self = Self::default();
            return;
        }
        if self.version != version || self.spent.is_zero() {
            let limit = if predicted <= MAX_DEFERRAL {
                DEFERRAL_FACTOR * predicted
            } else {
                Duration::ZERO
            };
            *self = Self { version, spent: Duration::ZERO, limit: limit.min(MAX_DEFERRAL) };
        }
        self.spent += elapsed;
    }

    /// Returns whether a batch of `edits` pending edits should keep waiting while `version` is
    /// being solved.
    pub fn should_defer(&self, version: u64, edits: usize) -> bool {
        edits >= MIN_EDITS && self.version == version && self.spent < self.limit
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn large_batch_waits_until_settled_or_twice_the_predicted_time() {
        let mut deferral = Deferral::default();
        assert!(!deferral.should_defer(0, 1_000), "no run is in progress");
        deferral.record_work(7, 2 * MS, MS, false);
        assert!(
            deferral.should_defer(7, 8)
                && !deferral.should_defer(7, 7)
                && !deferral.should_defer(8, 1_000)
        );
        deferral.record_work(7, MS, 2 * MS, false);
        assert!(deferral.should_defer(7, 8), "the first prediction sets the limit");
        deferral.record_work(7, MS, MS, false);
        assert!(!deferral.should_defer(7, 8));
        deferral.record_work(8, MS, MS, false);
        assert!(deferral.should_defer(8, 8));
        deferral.record_work(8, MS, MS, true);
        assert!(!deferral.should_defer(8, 8), "the system is settled");
    }

    #[test]
    fn long_run_defers_no_updates() {
        let mut deferral = Deferral::default();
        deferral.record_work(1, 51 * MS, MS, false);
        assert!(!deferral.should_defer(1, 1_000));
        deferral.record_work(2, 49 * MS, MS, false);
        assert!(deferral.should_defer(2, 1_000));
        deferral.record_work(2, 49 * MS, 49 * MS, false);
        assert!(!deferral.should_defer(2, 1_000));
    }
}

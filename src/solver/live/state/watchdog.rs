//! The guarantee that a live system makes progress or stops, for all strategies at once.
//!
//! The work spent on a version is counted in windows. If the residual does not halve within a
//! window, the version is solved from scratch. That solve always terminates, and its outcome is
//! final for the version.

use super::LiveState;
use crate::live::report::{WorkEnd, WorkReport};

/// The work, in passes over the system, within which the residual norm must halve. Otherwise the
/// system is solved from scratch.
const WINDOW_PASSES: u64 = 2_000;

/// The number of setups and strategy failures, regardless of their actual cost, after which the
/// residual norm must have halved to avoid a solve from scratch.
const SETUPS_PER_WINDOW: u64 = 32;

/// The least work, in matrix entries, that stall detection counts for one call of a strategy, so
/// that a loop that reports no work also terminates.
const MIN_CHARGE: u64 = 64;

/// Detects a stalled live solve: counts the work done since the last check, within which the
/// residual norm must halve.
#[derive(Debug)]
pub(super) struct Watchdog {
    /// An upper bound on the residual norm at the last stall check or update. The norm must fall to
    /// half of this by the next check.
    norm: f64,
    /// The work done since the last stall check or update, in matrix entries.
    spent: u64,
}

impl Watchdog {
    pub fn new(norm: f64) -> Self {
        Self { norm, spent: 0 }
    }
}

impl LiveState {
    /// Counts the work in `result`, and requests a solve from scratch if the residual norm has not
    /// halved within a fixed allowance of work.
    pub(super) fn check_progress(&mut self, result: &WorkReport) {
        let window = WINDOW_PASSES * (self.nonzeros() + self.order()) as u64;
        self.watchdog.spent += match result.end {
            WorkEnd::Prepared(_) | WorkEnd::Failed(_) => window / SETUPS_PER_WINDOW,
            WorkEnd::Settled | WorkEnd::Paused => result.work.nonzeros.max(MIN_CHARGE),
        };
        if self.watchdog.spent < window || self.is_settled() {
            return;
        }
        let norm = self.system.residual_norm().min(self.warm.run_norm());
        let has_halved = norm < 0.5 * self.watchdog.norm;
        self.watchdog = Watchdog::new(norm);
        if !has_halved {
            self.request_cold_solve();
        }
    }
}

//! The guarantee that a live system makes progress or stops, for all strategies at once.
//!
//! The work spent on a version is counted in windows. If the residual does not halve within a
//! window, the version is solved from scratch. That solve always terminates, and its outcome is
//! final for the version.

use super::LiveState;
use crate::live::report::{WorkEnd, WorkReport};

/// The length of a window, in passes over the system.
const WINDOW_PASSES: u64 = 2_000;

/// The number of setups and failures that fill a window, regardless of their actual cost.
const SETUPS_PER_WINDOW: u64 = 32;

/// The minimum charge per call, in matrix entries, so that a loop that reports no work also
/// terminates.
const MIN_CHARGE: u64 = 64;

/// The current progress window.
#[derive(Debug)]
pub(super) struct Watchdog {
    /// An upper bound on the residual norm at the start of the window.
    norm: f64,
    /// Work charged to the window so far, in matrix entries.
    spent: u64,
}

impl Watchdog {
    pub fn new(norm: f64) -> Self {
        Self { norm, spent: 0 }
    }
}

impl LiveState {
    /// Charges a piece of work to the current version, and requests a solve from scratch if it has
    /// stalled.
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

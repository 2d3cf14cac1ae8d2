//! Whether updates wait until the current run has settled the system. Otherwise a continuous stream of updates would
//! interrupt every run, and no version would ever settle.

use std::time::Duration;

/// Updates wait only for a run that is predicted to be at most this long, and wait at most this long. A longer run can
/// still solve the version that it started from.
const HOLD_MAX: Duration = Duration::from_millis(50);

/// Updates wait until a run has taken this multiple of its predicted time.
const HOLD_TIMES: u32 = 2;

/// Fewer edits than this join the current run at once. They add little work, and a client that sends one at a time
/// never waits.
const EDITS_MIN: usize = 8;

/// The run that updates may wait for.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Hold {
    /// The version that is being solved.
    version: u64,
    spent: Duration,
    at_most: Duration,
}

impl Hold {
    /// Records a piece of work on `version`. `foreseen` is the predicted time until it is settled.
    pub fn worked(&mut self, version: u64, foreseen: Duration, took: Duration, is_settled: bool) {
        if is_settled {
            *self = Self::default();
            return;
        }
        if self.version != version || self.spent.is_zero() {
            let at_most = if foreseen <= HOLD_MAX { HOLD_TIMES * foreseen } else { Duration::ZERO };
            *self = Self { version, spent: Duration::ZERO, at_most: at_most.min(HOLD_MAX) };
        }
        self.spent += took;
    }

    /// Whether this many pending edits should keep waiting while `version` is being solved.
    pub fn keeps(&self, version: u64, edits: usize) -> bool {
        edits >= EDITS_MIN && self.version == version && self.spent < self.at_most
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn many_edits_wait_for_a_run_until_it_has_settled_or_taken_twice_what_was_foreseen() {
        let mut hold = Hold::default();
        assert!(!hold.keeps(0, 1_000), "no run is under way");
        hold.worked(7, 2 * MS, MS, false);
        assert!(hold.keeps(7, 8) && !hold.keeps(7, 7) && !hold.keeps(8, 1_000));
        hold.worked(7, MS, 2 * MS, false);
        assert!(hold.keeps(7, 8), "what was foreseen at first counts");
        hold.worked(7, MS, MS, false);
        assert!(!hold.keeps(7, 8));
        hold.worked(8, MS, MS, false);
        assert!(hold.keeps(8, 8));
        hold.worked(8, MS, MS, true);
        assert!(!hold.keeps(8, 8), "it is settled");
    }

    #[test]
    fn nobody_waits_for_a_long_run() {
        let mut hold = Hold::default();
        hold.worked(1, 51 * MS, MS, false);
        assert!(!hold.keeps(1, 1_000));
        hold.worked(2, 49 * MS, MS, false);
        assert!(hold.keeps(2, 1_000));
        hold.worked(2, 49 * MS, 49 * MS, false);
        assert!(!hold.keeps(2, 1_000));
    }
}

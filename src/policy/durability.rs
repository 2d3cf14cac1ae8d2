//! When an accepted change outlasts the process, and what its sender is told of that.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// When what was accepted is kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Durability {
    /// Before it is acknowledged.
    Sync,
    /// At most this long after it.
    Interval(Duration),
}

impl Durability {
    /// The name in settings and status.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Sync => "sync",
            Self::Interval(_) => "interval",
        }
    }
}

/// Whether a change that was accepted would outlast the process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Persistence {
    Durable,
    /// It will within this time, unless the store fails meanwhile.
    DurableWithin(Duration),
    /// The store has failed. The change counts as long as the process lives.
    NotDurable,
}

/// Since when a store has been at something, for those who promise what it will do. Times count from the node's start.
#[derive(Debug, Clone, Default)]
pub struct StoreActivity(Arc<AtomicU64>);

impl StoreActivity {
    pub fn begin(&self, now: Duration) {
        self.0.store(now.as_nanos() as u64 + 1, Ordering::Relaxed);
    }

    pub fn end(&self) {
        self.0.store(0, Ordering::Relaxed);
    }

    /// Whether it has been at one thing for longer than this.
    pub fn exceeds(&self, limit: Duration, now: Duration) -> bool {
        let since = self.0.load(Ordering::Relaxed);
        since > 0 && now.saturating_sub(Duration::from_nanos(since)) > limit
    }
}

/// Numbers of frames and of versions that each life of a session has for itself: more than an hour of the
/// fastest stream can use, and so few that 900,000 lives fit where a double counts exactly.
const EPOCH_SIZE: u64 = 10_000_000_000;

/// The number after which a session that was taken up for the `life`-th time goes on, so that none that was
/// ever announced names anything else.
pub fn epoch_start(epoch: u64) -> u64 {
    epoch.saturating_mul(EPOCH_SIZE)
}

/// How often a session had been taken up when it came to this number.
pub fn epoch_of(number: u64) -> u64 {
    number / EPOCH_SIZE
}

/// The same where senders of changes wait for it.
pub const RETRY_DELAY_WITH_WAITERS: Duration = Duration::from_secs(1);

/// The wait before a store that has failed `failures` times in a row is tried again.
pub fn retry_backoff(failures: u32) -> Duration {
    Duration::from_secs(1 << failures.saturating_sub(1).min(5)).min(Duration::from_secs(30))
}

/// Whether a log of so many bytes is to be replaced by a checkpoint of about so many: then what is written
/// is at most twice what changes.
pub fn needs_checkpoint(logged_bytes: u64, checkpoint_bytes: u64) -> bool {
    const MIN_LOG_BYTES: u64 = 4 << 20;
    logged_bytes > checkpoint_bytes.max(MIN_LOG_BYTES)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn epochs_are_disjoint_and_backoff_is_capped_at_30_seconds() {
        assert_eq!(epoch_start(2) - epoch_start(1), EPOCH_SIZE);
        assert!(epoch_start(900_000) < 1 << 53);
        let delays = [1, 2, 3, 5, 6, 40].map(|failures| retry_backoff(failures).as_secs());
        assert_eq!(delays, [1, 2, 4, 16, 30, 30]);
    }
}

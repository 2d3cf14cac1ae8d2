//! A session's memory usage, and when the directory learns of it.

use crate::effect::Effect;
use crate::state::State;
use crate::state::lifecycle::Lifecycle;

/// Maximum freed memory that a session may leave unreported, provided that it is at most a quarter
/// of the reported usage.
const MAX_UNREPORTED_FREED_BYTES: u64 = 1 << 20;

/// The bytes that a session uses. The directory's figure is never lower, and at most a little higher.
pub(super) struct MemoryUsage {
    bytes: u64,
    reported_bytes: u64,
}

impl MemoryUsage {
    /// Creates a usage that the directory knows, or that the caller is about to report.
    pub(super) fn reported(bytes: u64) -> Self {
        Self { bytes, reported_bytes: bytes }
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Changes the usage, and returns the report for the directory if one is due. Small decreases
    /// are not reported, because they occur with every quantum.
    fn set(&mut self, bytes: u64) -> Option<Effect> {
        self.bytes = bytes;
        let negligible_bytes = (self.reported_bytes / 4).min(MAX_UNREPORTED_FREED_BYTES);
        if (self.reported_bytes - negligible_bytes..=self.reported_bytes).contains(&bytes) {
            return None;
        }
        self.reported_bytes = bytes;
        Some(Effect::MemoryChanged(bytes))
    }
}

impl State {
    pub(super) fn memory_usage_mb(&self) -> f64 {
        self.memory.bytes as f64 / 1e6
    }

    /// Returns the memory used apart from the solve: setups, checkpoints in flight, the
    /// coordinator's replica, and the labels here and in the publisher.
    pub(super) fn auxiliary_bytes(&self) -> u64 {
        let replica_bytes = self.coordinator_bytes(self.summary.unknowns, self.summary.nonzeros);
        let label_bytes = 2 * self.summary.labels.memory_bytes();
        self.setup.bytes() + self.log.memory_bytes() + replica_bytes + label_bytes
    }

    /// Reports memory usage to the directory. Call it before an allocation and after a release.
    pub(super) fn report_memory(&mut self, bytes: u64) {
        self.effects.extend(self.memory.set(bytes));
    }

    /// Recomputes and reports memory usage if the session is running and no worker holds the solve.
    pub(super) fn refresh_memory(&mut self) {
        if let Lifecycle::Local(solve) = &self.lifecycle {
            self.report_memory(solve.memory_bytes() + self.auxiliary_bytes());
        }
    }
}

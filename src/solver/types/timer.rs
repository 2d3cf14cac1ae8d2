//! The time source of the reports of steps. The solver never reads a clock by itself.

use std::time::Duration;

use crate::types::outcome::Work;

/// Assumed single-core time per matrix entry, used when no clock is read.
const NANOSECONDS_PER_ENTRY: u64 = 2;

/// Tells the solver how long each piece of its work took, either from a clock or from the number of
/// matrix entries touched.
pub trait Timer {
    /// Returns the time since the previous call, during which `work` was done.
    fn lap(&mut self, work: Work) -> Duration;
}

/// Returns the time that `work` takes at `NANOSECONDS_PER_ENTRY` per matrix entry.
pub(crate) fn modeled_time(work: Work) -> Duration {
    Duration::from_nanos(work.nonzeros.saturating_mul(NANOSECONDS_PER_ENTRY))
}

/// A timer that reads no clock.
pub(crate) struct WorkTimer;

impl Timer for WorkTimer {
    fn lap(&mut self, work: Work) -> Duration {
        modeled_time(work)
    }
}

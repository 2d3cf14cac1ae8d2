//! The time source of the planner. The solver never reads a clock by itself.

use std::time::Duration;

use crate::types::outcome::Work;

/// Assumed single-core time per matrix entry, used when no clock is supplied.
const NANOSECONDS_PER_ENTRY: u64 = 2;

/// Upper limit on the measured duration of one piece of solver work. A longer one is taken to be a
/// jump of the caller's clock and is clamped, which keeps sums of durations from overflowing.
const MAX_LAP: Duration = Duration::from_secs(86_400);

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

/// A function that returns the time since a fixed instant.
pub(crate) type Clock = Box<dyn Fn() -> Duration + Send + Sync>;

/// The timer for one call of [`Solver::step`](crate::Solver::step). Also accumulates the work done.
pub(crate) struct StepTimer<'a> {
    /// The caller's clock function and its last reading, or `None` if time is estimated from the
    /// matrix entries touched.
    clock: Option<(&'a Clock, Duration)>,
    total: Work,
}

impl<'a> StepTimer<'a> {
    pub fn start(clock: Option<&'a Clock>) -> Self {
        Self { clock: clock.map(|now| (now, now())), total: Work::default() }
    }

    pub fn total(&self) -> Work {
        self.total
    }
}

impl Timer for StepTimer<'_> {
    fn lap(&mut self, work: Work) -> Duration {
        self.total += work;
        let Some((now, last)) = &mut self.clock else { return modeled_time(work) };
        let previous = std::mem::replace(last, now());
        last.saturating_sub(previous).min(MAX_LAP)
    }
}

//! Timing of solver work. A server measures elapsed time. A simulation charges a fixed cost per
//! nonzero, because virtual time does not advance while code runs.

use std::time::Duration;

use weir_solver::advanced::{Timer, Work};

use crate::clock::Clock;
use crate::moment::Moment;

/// Whether the duration of solver work is measured on the real clock or, in a simulation, computed
/// from a fixed cost per nonzero processed.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum WorkCost {
    Measured,
    Charged { picoseconds_per_nonzero: u64 },
}

impl WorkCost {
    /// Multiplies the simulated cost per nonzero by a slowdown factor. `Measured` is unchanged,
    /// because real time already reflects any slowdown.
    #[must_use]
    pub fn scaled(self, factor: u32) -> Self {
        match self {
            Self::Measured => Self::Measured,
            Self::Charged { picoseconds_per_nonzero: base } => {
                Self::Charged { picoseconds_per_nonzero: base.saturating_mul(u64::from(factor)) }
            }
        }
    }

    /// Returns the simulated duration of `work`, or zero if time is measured.
    pub fn charge(self, work: Work) -> Duration {
        match self {
            Self::Measured => Duration::ZERO,
            Self::Charged { picoseconds_per_nonzero } => {
                Duration::from_nanos(work.nonzeros.saturating_mul(picoseconds_per_nonzero) / 1_000)
            }
        }
    }
}

/// Times the steps of solver work within one time slice or setup, by the real clock or by a
/// simulated cost per nonzero.
#[derive(Debug)]
pub struct Stopwatch {
    clock: Clock,
    cost: WorkCost,
    started: Moment,
    lap_started: Moment,
    charged: Duration,
}

impl Stopwatch {
    pub fn start(clock: &Clock, cost: WorkCost) -> Self {
        let now = clock.now();
        Self { clock: clock.clone(), cost, started: now, lap_started: now, charged: Duration::ZERO }
    }

    /// Returns the real or simulated time taken by `work`, the solver work done since the previous
    /// call, and starts timing the next step.
    pub fn lap(&mut self, work: Work) -> Duration {
        let now = self.clock.now();
        let measured = now.since(self.lap_started);
        self.lap_started = now;
        let charged = self.cost.charge(work);
        self.charged += charged;
        measured + charged
    }

    /// Returns the real or simulated time from the stopwatch's start to the end of the last
    /// completed step of solver work (lap).
    pub fn elapsed(&self) -> Duration {
        self.lap_started.since(self.started) + self.charged
    }

    /// Returns the current time, including the simulated work so far.
    pub fn now(&self) -> Moment {
        self.clock.now().after(self.charged)
    }

    /// Returns the simulated duration of the solver work timed so far, or zero with a real clock.
    /// The worker must sleep for this long before delivering its result.
    pub fn charged_time(&self) -> Duration {
        self.charged
    }
}

impl Timer for Stopwatch {
    fn lap(&mut self, work: Work) -> Duration {
        Self::lap(self, work)
    }
}

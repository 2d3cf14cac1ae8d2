//! Real and virtual time. No other module reads the system clock.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, Instant};

use futures_util::future::{Either, select};
use weir_protocol::values::timestamp::Timestamp;

use crate::moment::Moment;
use crate::timeline::{Timeline, VirtualSleep};

/// A source of the current time and of timers. Actors must use it, because other timers ignore
/// virtual time in a simulation.
#[derive(Debug, Clone)]
pub struct Clock(Source);

#[derive(Debug, Clone)]
enum Source {
    System {
        origin: Instant,
    },
    /// Virtual time. Wall time starts at `epoch` and is offset by `skew` microseconds.
    Simulated {
        timeline: Timeline,
        epoch: Timestamp,
        skew: Arc<AtomicI64>,
    },
}

/// A future that resolves after a delay.
pub type Sleep = Either<tokio::time::Sleep, VirtualSleep>;

#[allow(clippy::disallowed_methods, reason = "this is the only wrapper around the system clock")]
impl Clock {
    /// Returns a clock backed by the operating system's monotonic and wall clocks.
    pub fn system() -> Self {
        Self(Source::System { origin: Instant::now() })
    }

    /// Returns a virtual clock on `timeline`, whose wall time starts at `epoch`.
    pub fn simulated(timeline: &Timeline, epoch: Timestamp) -> Self {
        let timeline = timeline.clone();
        Self(Source::Simulated { timeline, epoch, skew: Arc::default() })
    }

    /// Sets the offset of a simulated wall clock; a positive value puts it ahead. Monotonic time
    /// and system clocks are unaffected.
    pub fn set_skew(&self, microseconds: i64) {
        if let Source::Simulated { skew, .. } = &self.0 {
            skew.store(microseconds, Ordering::Relaxed);
        }
    }

    /// Returns the simulated wall clock offset in microseconds, or 0 for a system clock.
    pub fn skew(&self) -> i64 {
        match &self.0 {
            Source::System { .. } => 0,
            Source::Simulated { skew, .. } => skew.load(Ordering::Relaxed),
        }
    }

    /// Returns the current monotonic time.
    pub fn now(&self) -> Moment {
        match &self.0 {
            Source::System { origin } => Moment::default().after(origin.elapsed()),
            Source::Simulated { timeline, .. } => timeline.now(),
        }
    }

    /// Returns the wall clock time, which is not monotonic. Use [`now`](Self::now) to measure
    /// durations.
    pub fn wall(&self) -> Timestamp {
        let unix_microseconds = match &self.0 {
            Source::System { .. } => std::time::SystemTime::now()
                .duration_since(std::time::UNIX_EPOCH)
                .map_or(0, |since| i64::try_from(since.as_micros()).unwrap_or(i64::MAX)),
            Source::Simulated { timeline, epoch, skew } => {
                let elapsed = timeline.now().nanoseconds() / 1_000;
                let true_time =
                    epoch.unix_microseconds + i64::try_from(elapsed).unwrap_or(i64::MAX);
                true_time + skew.load(Ordering::Relaxed)
            }
        };
        Timestamp { unix_microseconds }
    }

    /// Awaits `future` for at most `limit`. On timeout, drops it and returns `None`.
    pub async fn timeout<T>(&self, limit: Duration, future: impl Future<Output = T>) -> Option<T> {
        match select(pin!(future), pin!(self.sleep(limit))).await {
            Either::Left((output, _)) => Some(output),
            Either::Right(_) => None,
        }
    }

    /// Returns a future that resolves after `delay`. The resolution is 1 ms on a system clock and 1
    /// ns on a simulated one.
    pub fn sleep(&self, delay: Duration) -> Sleep {
        match &self.0 {
            Source::System { .. } => Either::Left(tokio::time::sleep(delay)),
            Source::Simulated { timeline, .. } => Either::Right(timeline.sleep(delay)),
        }
    }
}

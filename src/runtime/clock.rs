//! Time, real or virtual. The one place that reads a clock.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, Instant};

use futures_util::future::{Either, select};

use crate::protocol::timestamp::Timestamp;
use crate::runtime::moment::Moment;
use crate::runtime::timeline::{Timeline, VirtualSleep};

/// Tells the time and lets it pass. What waits by another clock does not wait in a simulated world.
#[derive(Debug, Clone)]
pub struct Clock(Source);

#[derive(Debug, Clone)]
enum Source {
    System {
        origin: Instant,
    },
    /// Virtual. Wall time begins at `epoch`, and is wrong by so many microseconds.
    Simulated {
        timeline: Timeline,
        epoch: Timestamp,
        skew: Arc<AtomicI64>,
    },
}

/// Resolves when a delay has passed.
pub type Sleep = Either<tokio::time::Sleep, VirtualSleep>;

#[allow(clippy::disallowed_methods, reason = "this is the clock that everyone else asks")]
impl Clock {
    /// The machine's clocks.
    pub fn system() -> Self {
        Self(Source::System { origin: Instant::now() })
    }

    /// The time of a simulated world, whose wall clocks show `epoch` when it begins.
    pub fn simulated(timeline: &Timeline, epoch: Timestamp) -> Self {
        let timeline = timeline.clone();
        Self(Source::Simulated { timeline, epoch, skew: Arc::default() })
    }

    /// Has a scenario's wall time be wrong by so many microseconds from now on; ahead, if positive. The time
    /// that passes stays what it is.
    pub fn set_skew(&self, microseconds: i64) {
        if let Source::Simulated { skew, .. } = &self.0 {
            skew.store(microseconds, Ordering::Relaxed);
        }
    }

    /// By how much its wall time is wrong, in microseconds, in a scenario.
    pub fn skew(&self) -> i64 {
        match &self.0 {
            Source::System { .. } => 0,
            Source::Simulated { skew, .. } => skew.load(Ordering::Relaxed),
        }
    }

    pub fn now(&self) -> Moment {
        match &self.0 {
            Source::System { origin } => Moment::default().after(origin.elapsed()),
            Source::Simulated { timeline, .. } => timeline.now(),
        }
    }

    /// Wall time, for display only.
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

    /// What `work` gives, unless `limit` passes before. It is dropped then.
    pub async fn timeout<T>(&self, limit: Duration, future: impl Future<Output = T>) -> Option<T> {
        match select(pin!(future), pin!(self.sleep(limit))).await {
            Either::Left((output, _)) => Some(output),
            Either::Right(_) => None,
        }
    }

    /// Resolves when `delay` of this clock has passed: to the millisecond on a real one, to the nanosecond on a
    /// simulated one.
    pub fn sleep(&self, delay: Duration) -> Sleep {
        match &self.0 {
            Source::System { .. } => Either::Left(tokio::time::sleep(delay)),
            Source::Simulated { timeline, .. } => Either::Right(timeline.sleep(delay)),
        }
    }
}

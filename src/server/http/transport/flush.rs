//! The flush interval of a stream, which delays frames so that fewer, larger chunks are written.

use std::pin::Pin;
use std::task::Context;
use std::time::Duration;

use weir_runtime::clock::{Clock, Sleep};

/// Enforces a subscriber's `flush_interval_ms`, the minimum time between two writes to its stream,
/// so that frames are sent in batches.
pub(crate) struct FlushTimer {
    clock: Clock,
    interval: Duration,
    /// Expires when the next chunk may be written to the subscriber's stream. `None` before the
    /// first chunk, which is never delayed.
    timer: Option<Pin<Box<Sleep>>>,
}

impl FlushTimer {
    pub(crate) fn new(clock: &Clock, interval: Duration) -> Self {
        Self { clock: clock.clone(), interval, timer: None }
    }

    /// Starts the minimum delay before the next chunk may be written to the subscriber's stream.
    /// Call this whenever a chunk is written.
    pub(crate) fn restart(&mut self) {
        self.timer = Some(Box::pin(self.clock.sleep(self.interval)));
    }

    /// Returns whether the next chunk of a stream must still wait for the minimum interval since
    /// the last write. If so, the task is woken when the interval ends.
    pub(crate) fn is_pending(&mut self, context: &mut Context<'_>) -> bool {
        self.timer.as_mut().is_some_and(|timer| timer.as_mut().poll(context).is_pending())
    }
}

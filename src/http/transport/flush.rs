//! The flush interval of a stream, which delays frames so that fewer, larger chunks are written.

use std::pin::Pin;
use std::task::Context;
use std::time::Duration;

use crate::runtime::clock::{Clock, Sleep};

/// A timer that enforces a minimum interval between chunks.
pub struct FlushTimer {
    clock: Clock,
    interval: Duration,
    /// `None` before the first chunk, which is never delayed.
    timer: Option<Pin<Box<Sleep>>>,
}

impl FlushTimer {
    pub fn new(clock: &Clock, interval: Duration) -> Self {
        Self { clock: clock.clone(), interval, timer: None }
    }

    /// Starts a new interval. Call this whenever a chunk is written.
    pub fn restart(&mut self) {
        self.timer = Some(Box::pin(self.clock.sleep(self.interval)));
    }

    /// Returns whether the interval is still running. If so, the task is woken when it ends.
    pub fn is_pending(&mut self, context: &mut Context<'_>) -> bool {
        self.timer.as_mut().is_some_and(|timer| timer.as_mut().poll(context).is_pending())
    }
}

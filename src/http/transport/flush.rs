//! Holding frames back for a while, so that fewer and larger chunks are written.

use std::pin::Pin;
use std::task::Context;
use std::time::Duration;

use crate::runtime::clock::{Clock, Sleep};

/// Holds gathered frames back until an interval has passed since the last chunk.
pub struct FlushTimer {
    clock: Clock,
    interval: Duration,
    /// `None` before the first chunk, which is never held back.
    timer: Option<Pin<Box<Sleep>>>,
}

impl FlushTimer {
    pub fn new(clock: &Clock, interval: Duration) -> Self {
        Self { clock: clock.clone(), interval, timer: None }
    }

    /// A chunk is written: the next waits.
    pub fn restart(&mut self) {
        self.timer = Some(Box::pin(self.clock.sleep(self.interval)));
    }

    /// Whether what is gathered must wait for the interval to pass.
    pub fn is_pending(&mut self, context: &mut Context<'_>) -> bool {
        self.timer.as_mut().is_some_and(|timer| timer.as_mut().poll(context).is_pending())
    }
}

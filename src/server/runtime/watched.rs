//! A shared value whose changes can be awaited.
//!
//! Waiters are woken in FIFO order. Tokio's `watch` channel wakes them in a random order, which
//! would make simulations nondeterministic.

use std::sync::{Mutex, MutexGuard, PoisonError};

use tokio::sync::Notify;

/// A value that wakes its waiters in FIFO order when it is replaced.
#[derive(Debug, Default)]
pub struct Watched<T> {
    value: Mutex<T>,
    changed: Notify,
}

impl<T> Watched<T> {
    pub fn borrow(&self) -> MutexGuard<'_, T> {
        // Ignoring poison is safe, because the value is only ever replaced as a whole.
        self.value.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Replaces the value, wakes all waiters and returns the previous value.
    pub fn replace(&self, value: T) -> T {
        let previous = std::mem::replace(&mut *self.borrow(), value);
        self.changed.notify_waiters();
        previous
    }

    /// Waits until `check` returns `Some` for the current value, and returns that result.
    pub async fn wait_for<U>(&self, check: impl Fn(&T) -> Option<U>) -> U {
        loop {
            // Subscribe before checking, so that no change is missed.
            let changed = self.changed.notified();
            let found = check(&self.borrow());
            match found {
                Some(found) => return found,
                None => changed.await,
            }
        }
    }
}

//! A value that others wait for. Those who wait are woken in the order in which they began, which tokio's `watch`
//! leaves to a draw of its own. With that draw a simulated world would not repeat.

use std::sync::{Mutex, MutexGuard, PoisonError};

use tokio::sync::Notify;

#[derive(Debug, Default)]
pub struct Watched<T> {
    value: Mutex<T>,
    changed: Notify,
}

impl<T> Watched<T> {
    pub fn borrow(&self) -> MutexGuard<'_, T> {
        // The value is only ever replaced as a whole.
        self.value.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Gives the former value.
    pub fn replace(&self, value: T) -> T {
        let previous = std::mem::replace(&mut *self.borrow(), value);
        self.changed.notify_waiters();
        previous
    }

    /// Resolves as soon as there is what `look` looks for in the value.
    pub async fn wait_for<U>(&self, check: impl Fn(&T) -> Option<U>) -> U {
        loop {
            // Hears of every change from now on.
            let changed = self.changed.notified();
            let found = check(&self.borrow());
            match found {
                Some(found) => return found,
                None => changed.await,
            }
        }
    }
}

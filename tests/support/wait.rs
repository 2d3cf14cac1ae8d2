//! Polls for a condition.

use std::time::Duration;

/// Calls `poll` until it returns a value. Panics with `description` after trying for at least a
/// minute.
#[track_caller]
pub(crate) fn eventually<T>(description: &str, mut poll: impl FnMut() -> Option<T>) -> T {
    for _ in 0..6_000 {
        if let Some(found) = poll() {
            return found;
        }
        pause();
    }
    panic!("timed out waiting until {description}");
}

#[allow(clippy::disallowed_methods, reason = "a client waits between retries")]
pub(crate) fn pause() {
    std::thread::sleep(Duration::from_millis(10));
}

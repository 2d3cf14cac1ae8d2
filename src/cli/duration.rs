//! Durations on a command line, with the least and the most that each flag takes.

use std::time::Duration;

pub use crate::protocol::duration::parse_duration;

/// Reads a duration of at least a millisecond: for a limit that would otherwise end what it guards
/// at once.
///
/// # Errors
/// As [`parse_duration`].
pub fn parse_limit(text: &str) -> Result<Duration, String> {
    parse_at_least(Duration::from_millis(1), text)
}

/// Reads a duration of at least 100 ms: for what is done again and again after it.
///
/// # Errors
/// As [`parse_duration`].
pub fn parse_interval(text: &str) -> Result<Duration, String> {
    parse_at_least(Duration::from_millis(100), text)
}

/// Reads how long a lease lasts: from 100 ms to 10 s.
///
/// # Errors
/// As [`parse_duration`].
pub fn parse_lease(text: &str) -> Result<Duration, String> {
    let lease = parse_interval(text)?;
    match lease <= Duration::from_secs(10) {
        true => Ok(lease),
        false => Err("expected at most 10s: changes wait no longer for a store".to_owned()),
    }
}

fn parse_at_least(min: Duration, text: &str) -> Result<Duration, String> {
    let duration = parse_duration(text)?;
    match duration >= min {
        true => Ok(duration),
        false => Err(format!("expected at least {}ms", min.as_millis())),
    }
}

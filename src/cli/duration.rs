//! Parsers for duration flags, each with its allowed range.

use std::time::Duration;

pub(crate) use weir_protocol::values::duration::parse_duration;

/// Parses a timeout of at least 1 ms. A zero timeout would expire immediately.
///
/// # Errors
/// Returns a message if [`parse_duration`] fails or the value is too small.
pub(crate) fn parse_limit(text: &str) -> Result<Duration, String> {
    parse_at_least(Duration::from_millis(1), text)
}

/// Parses the interval of a periodic task, which must be at least 100 ms.
///
/// # Errors
/// Returns a message if [`parse_duration`] fails or the value is too small.
pub(crate) fn parse_interval(text: &str) -> Result<Duration, String> {
    parse_at_least(Duration::from_millis(100), text)
}

/// Parses a lease duration between 100 ms and 10 s.
///
/// # Errors
/// Returns a message if [`parse_duration`] fails or the value is out of range.
pub(crate) fn parse_lease(text: &str) -> Result<Duration, String> {
    let lease = parse_interval(text)?;
    if lease <= Duration::from_secs(10) {
        Ok(lease)
    } else {
        Err("expected at most 10s, which is the longest that an update waits for the store"
            .to_owned())
    }
}

fn parse_at_least(min: Duration, text: &str) -> Result<Duration, String> {
    let duration = parse_duration(text)?;
    if duration >= min {
        Ok(duration)
    } else {
        Err(format!("expected at least {}ms", min.as_millis()))
    }
}

//! Parsing of human-readable durations such as `250ms`, `1.5s` and `2m`.

use std::time::Duration;

/// Parses a duration in jiff's "friendly" format, with units from nanoseconds to hours.
///
/// # Errors
/// Returns a message that says what was expected.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    let signed = text.parse::<jiff::SignedDuration>().ok();
    signed.and_then(|signed| Duration::try_from(signed).ok()).ok_or_else(|| {
        "expected a non-negative duration with a unit (us, ms, s, m or h), such as `1.5s`"
            .to_owned()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(text: &str, expected: Option<Duration>) {
        assert_eq!(parse_duration(text).ok(), expected, "{text}");
    }

    #[test]
    fn accepts_only_non_negative_numbers_with_units() {
        check("250ms", Some(Duration::from_millis(250)));
        check("1.5s", Some(Duration::from_millis(1_500)));
        check("2m", Some(Duration::from_secs(120)));
        check("2 min", Some(Duration::from_secs(120)));
        check("1h 30m", Some(Duration::from_secs(5_400)));
        check("0s", Some(Duration::ZERO));
        for text in ["", "5", "-1s", "ms", "1 fortnight", "infs", "1e300h", "NaNs"] {
            check(text, None);
        }
    }
}

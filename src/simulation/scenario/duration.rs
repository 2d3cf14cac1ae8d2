//! Durations in scenario files: `250us`, `1.5 ms`, `2 s`.

use std::borrow::Cow;
use std::fmt;
use std::time::Duration;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use weir_protocol::values::duration::parse_duration;

/// A duration with nanosecond resolution, written with its unit.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ScenarioDuration(pub Duration);

/// One week, the longest duration that a scenario may use.
const MAX_DURATION: Duration = Duration::from_secs(168 * 3_600);

/// The error returned for a malformed or out-of-range duration.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "expected a duration from 0 to 168 h with a unit, such as `250us`, `1.5 ms` or `2 s`, found \
     `{found}`"
)]
pub struct DurationError {
    found: String,
}

impl std::str::FromStr for ScenarioDuration {
    type Err = DurationError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let duration = parse_duration(text).ok().filter(|duration| *duration <= MAX_DURATION);
        duration.map(Self).ok_or_else(|| DurationError { found: text.to_owned() })
    }
}

impl ScenarioDuration {
    pub(crate) fn is_zero(&self) -> bool {
        self.0.is_zero()
    }

    /// Rounds up to three significant digits.
    pub(crate) fn rounded_up(self) -> Self {
        let nanoseconds = self.0.as_nanos() as u64;
        let unit = 10_u64.pow(nanoseconds.max(1).ilog10().saturating_sub(2));
        Self(Duration::from_nanos(nanoseconds.next_multiple_of(unit)))
    }

    /// Returns a `fraction` of this duration in whole microseconds, which are easier to read and to
    /// minimize.
    pub(crate) fn scaled(self, fraction: f64) -> Self {
        Self(Duration::from_micros(self.0.mul_f64(fraction).as_micros() as u64))
    }
}

/// Formats the duration exactly, in the largest of `s`, `ms` and `us` that gives a value of at
/// least 1.
impl fmt::Display for ScenarioDuration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let nanoseconds = self.0.as_nanos();
        let (unit, digits, name) = match nanoseconds {
            0 | 1_000_000_000.. => (1_000_000_000, 9, "s"),
            1_000_000.. => (1_000_000, 6, "ms"),
            _ => (1_000, 3, "us"),
        };
        write!(f, "{}", nanoseconds / unit)?;
        let fraction = format!("{:0digits$}", nanoseconds % unit);
        match fraction.trim_end_matches('0') {
            "" => write!(f, " {name}"),
            fraction => write!(f, ".{fraction} {name}"),
        }
    }
}

impl JsonSchema for ScenarioDuration {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        "Duration".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({
            "title": "duration",
            "type": "string",
            "description": "A duration from 0 to 168 h, with its unit.",
            "examples": ["250us", "1.5 ms", "2 s"],
        })
    }
}

impl Serialize for ScenarioDuration {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for ScenarioDuration {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        text.parse().map_err(de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_units() {
        let check = |text: &str, expected: Duration| {
            assert_eq!(text.parse(), Ok(ScenarioDuration(expected)), "{text}");
        };
        check("250us", Duration::from_micros(250));
        check("1.5 ms", Duration::from_micros(1_500));
        check("2 s", Duration::from_secs(2));
        check("0 s", Duration::ZERO);
    }

    #[test]
    fn display_round_trips() {
        for (nanoseconds, expected) in [
            (0, "0 s"),
            (999, "0.999 us"),
            (250_000, "250 us"),
            (6_200_000, "6.2 ms"),
            (1_000_001, "1.000001 ms"),
            (2_000_000_000, "2 s"),
            (90_000_000_003, "90.000000003 s"),
        ] {
            let duration = ScenarioDuration(Duration::from_nanos(nanoseconds));
            assert_eq!(duration.to_string(), expected);
            assert_eq!(expected.parse(), Ok(duration));
        }
    }

    #[test]
    fn rejects_unitless_negative_and_too_long() {
        for text in ["5", "-1 s", "720 h", "", "soon"] {
            let error = text.parse::<ScenarioDuration>().unwrap_err();
            assert_eq!(error, DurationError { found: text.to_owned() });
        }
    }
}

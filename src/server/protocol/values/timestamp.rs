//! Wall-clock timestamps, serialized in JSON as RFC 3339 in UTC with millisecond precision.

use std::fmt;
use std::time::Duration;

use jiff::fmt::StdIoWrite;
use jiff::fmt::temporal::DateTimePrinter;
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Microseconds since the Unix epoch.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, JsonSchema)]
#[schemars(with = "String", description = "An RFC 3339 timestamp in UTC.", extend("format" = "date-time"))]
pub struct Timestamp {
    pub unix_microseconds: i64,
}

impl Timestamp {
    /// Returns the time elapsed since `earlier`, or zero if `earlier` is later than `self`.
    pub fn duration_since(self, earlier: Self) -> Duration {
        let microseconds = self.unix_microseconds.saturating_sub(earlier.unix_microseconds);
        Duration::from_micros(u64::try_from(microseconds).unwrap_or(0))
    }

    /// Formats as `2025-09-19T19:26:51.605Z`. Saturates outside the years 0 to 9999.
    pub(crate) fn to_rfc3339(self) -> [u8; 24] {
        const YEAR_ZERO: i64 = -62_167_219_200_000_000;
        const PRINTER: DateTimePrinter = DateTimePrinter::new().precision(Some(3));
        let time = jiff::Timestamp::from_microsecond(self.unix_microseconds.max(YEAR_ZERO))
            .unwrap_or(jiff::Timestamp::MAX);
        let mut text = [0; 24];
        PRINTER
            .print_timestamp(&time, StdIoWrite(&mut text[..]))
            .expect("a timestamp with a four-digit year is 24 bytes long");
        text
    }
}

/// Serializes as RFC 3339 text in JSON, and as microseconds in binary formats.
impl Serialize for Timestamp {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if !serializer.is_human_readable() {
            return serializer.serialize_i64(self.unix_microseconds);
        }
        let text = self.to_rfc3339();
        serializer.serialize_str(std::str::from_utf8(&text).expect("RFC 3339 text is ASCII"))
    }
}

impl<'de> Deserialize<'de> for Timestamp {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        // Inside a tagged enum, serde reports even a binary format as human-readable.
        #[derive(Deserialize)]
        #[serde(untagged)]
        enum Encoded {
            Microseconds(i64),
            Text(String),
        }
        let encoded = if deserializer.is_human_readable() {
            Encoded::deserialize(deserializer)?
        } else {
            Encoded::Microseconds(i64::deserialize(deserializer)?)
        };
        let unix_microseconds = match encoded {
            Encoded::Microseconds(microseconds) => microseconds,
            Encoded::Text(text) => {
                text.parse::<jiff::Timestamp>().map_err(serde::de::Error::custom)?.as_microsecond()
            }
        };
        Ok(Self { unix_microseconds })
    }
}

impl fmt::Display for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&String::from_utf8_lossy(&self.to_rfc3339()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(unix_microseconds: i64, expected: &str) {
        let text = Timestamp { unix_microseconds }.to_rfc3339();
        assert_eq!(std::str::from_utf8(&text).unwrap(), expected);
    }

    #[test]
    fn formats_known_timestamps() {
        check(0, "1970-01-01T00:00:00.000Z");
        check(1_758_310_011_605_000, "2025-09-19T19:26:51.605Z");
        check(951_782_399_999_999, "2000-02-28T23:59:59.999Z");
        check(951_782_400_000_000, "2000-02-29T00:00:00.000Z");
        check(-1, "1969-12-31T23:59:59.999Z");
        check(i64::MAX, "9999-12-30T22:00:00.999Z");
        check(i64::MIN, "0000-01-01T00:00:00.000Z");
    }
}

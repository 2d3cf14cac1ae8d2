//! [`PastPoint`]: selects a state in a session's history.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use weir_policy::ids::SystemVersion;

use crate::costs::parse_timestamp_micros;
use crate::parse::{Findings, describe_string};
use crate::values::timestamp::Timestamp;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum PastPoint {
    Version(SystemVersion),
    /// The last state with a lower version. Versions jump at a restore, so this is not always `version − 1`.
    Before(SystemVersion),
    /// The state at the end of this millisecond. Clients see no finer times, so the time of an alarm or
    /// an update must include its version.
    Time(Timestamp),
}

impl PastPoint {
    /// Returns whether the state at this point includes `version`, which was produced at `time`.
    pub fn includes(self, version: SystemVersion, time: Timestamp) -> bool {
        let millisecond = |time: Timestamp| time.unix_microseconds.div_euclid(1_000);
        match self {
            Self::Version(last) => version <= last,
            Self::Before(next) => version < next,
            Self::Time(last) => millisecond(time) <= millisecond(last),
        }
    }
}

impl fmt::Display for PastPoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Version(version) => write!(f, "version {}", version.0),
            Self::Before(version) => write!(f, "the state before version {}", version.0),
            Self::Time(time) => write!(f, "the state at {time}"),
        }
    }
}

/// A system version, or an RFC 3339 time such as `2027-01-31T14:03:00Z`.
#[derive(Debug, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct PointParam(String);

impl PointParam {
    /// Parses the query parameter `name`.
    pub fn validate(&self, name: &str, findings: &mut Findings) -> Option<PastPoint> {
        let Self(text) = self;
        if let Ok(version) = text.parse() {
            return Some(PastPoint::Version(SystemVersion(version)));
        }
        let Some(unix_microseconds) = parse_timestamp_micros(text) else {
            let expected = "a version, or a time such as 2027-01-31T14:03:00Z (write `+` as `%2B`)";
            findings.reject(&format!("/{name}"), expected, describe_string(text));
            return None;
        };
        Some(PastPoint::Time(Timestamp { unix_microseconds }))
    }
}

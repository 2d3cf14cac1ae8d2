//! The option `history` as clients give it, and as a session's status shows it.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use weir_policy::history::MAX_HISTORY;
use weir_policy::ids::SystemVersion;

use crate::parse::{Findings, describe_string};

/// How much of its past a session retains.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct HistoryStatus {
    pub duration_ms: u64,
    pub max_bytes: u64,
    /// The history includes the versions up to this one. Absent until the first has been stored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stored_version: Option<SystemVersion>,
}

/// A duration with a unit, such as `90m`, `24h` or `7d`, or a number of milliseconds.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(untagged)]
#[schemars(inline)]
pub enum HistoryPeriod {
    Milliseconds(u64),
    Text(String),
}

impl HistoryPeriod {
    /// `pointer` locates the object that has the field `history`.
    pub(crate) fn validate(self, pointer: &str, findings: &mut Findings) -> Option<Duration> {
        let (period, found) = match self {
            Self::Milliseconds(count) => (Some(Duration::from_millis(count)), count.to_string()),
            Self::Text(text) => (parse_period(&text), describe_string(&text)),
        };
        // A smaller number was meant in another unit, and would retain next to nothing.
        let is_valid = |period: &Duration| {
            period.is_zero() || (Duration::from_secs(1)..=MAX_HISTORY).contains(period)
        };
        let period = period.filter(is_valid);
        if period.is_none() {
            let expected =
                "0, or a duration from 1 s to 10 years with a unit (s, m, h or d), such as `7d`";
            findings.reject(&format!("{pointer}/history"), expected, found);
        }
        period.map(|period| Duration::from_millis(period.as_millis() as u64))
    }
}

fn parse_period(text: &str) -> Option<Duration> {
    let span: jiff::Span = text.parse().ok()?;
    span.to_duration(jiff::SpanRelativeTo::days_are_24_hours()).ok()?.try_into().ok()
}

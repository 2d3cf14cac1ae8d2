//! A session's history on the wire: the points in it, its lines, and the causes of a change.

mod causes;
mod line;
mod point;

use std::sync::Arc;
use std::time::Duration;

pub use causes::{Cause, CausesResponse, OutputAtVersion};
pub use line::{HistoryLine, LineChange, LineParts, ReplaySummary};
pub use line::{write_restore_line, write_system_line, write_update_line};
pub use point::{PastPoint, PointParam};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use weir_policy::history::MAX_HISTORY;
use weir_policy::ids::SystemVersion;

use crate::parse::{Findings, describe_string};
use crate::values::timestamp::Timestamp;

/// When a version was produced, and by whom.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, JsonSchema)]
pub struct Provenance {
    /// When the server applied the update.
    pub time: Timestamp,
    /// The `source_node` of the update, or the agent of a report.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source: Option<Arc<str>>,
    /// The name of the API key or token with which it was sent, unless it came through a feed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_name: Option<Arc<str>>,
}

impl Provenance {
    /// Returns that of a version that no client has produced.
    pub fn at(time: Timestamp) -> Self {
        Self { time, ..Self::default() }
    }
}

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

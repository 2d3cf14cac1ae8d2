//! [`Provenance`]: the origin of a version.

use std::sync::Arc;

use schemars::JsonSchema;
use serde::Serialize;

use super::timestamp::Timestamp;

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

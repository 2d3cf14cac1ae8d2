//! The options of a session that decide what becomes an alarm.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub const MAX_ALARM_DELAY: Duration = Duration::from_secs(3_600);

/// Which versions a session checks against its limits.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum CheckedVersions {
    /// Each version is solved and checked before the next update is applied.
    #[default]
    All,
    /// Waiting updates are solved together, so a brief violation can be missed.
    Latest,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub struct AlarmRules {
    pub versions: CheckedVersions,
    /// A violated output remains so until it is this far inside its limits, in its own units.
    pub dead_band: f64,
    /// How long a new state must last before it becomes an alarm.
    pub delay: Duration,
}

impl AlarmRules {
    pub fn is_valid(&self) -> bool {
        self.dead_band.is_finite() && self.dead_band >= 0.0 && self.delay <= MAX_ALARM_DELAY
    }
}

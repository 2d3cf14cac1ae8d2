//! The options that can be changed while a session runs. None of them affects `A`, `b` or `x` directly.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use weir_policy::history::{MAX_HISTORY_BYTES, MIN_HISTORY_BYTES, Retention};
use weir_policy::ids::SessionName;
use weir_policy::reports::membership::{MAX_TIME_TO_LIVE, MIN_TIME_TO_LIVE};

use crate::alarms::{AlarmRules, CheckedVersions, MAX_ALARM_DELAY};
use crate::parse::{Findings, Json};
use crate::problem::Problem;
use crate::retention::HistoryPeriod;
use crate::status::whole_milliseconds;
use crate::stream::options::StreamOptions;

/// The current values.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub struct LiveOptions {
    pub alarms: AlarmRules,
    pub history: Option<Retention>,
    pub agent_time_to_live: Option<Duration>,
}

/// New values for some of them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub struct OptionChanges {
    pub alarm_versions: Option<CheckedVersions>,
    pub alarm_dead_band: Option<f64>,
    pub alarm_delay: Option<Duration>,
    pub history: Option<Duration>,
    pub history_bytes: Option<u64>,
    /// Zero means that agents do not expire.
    pub agent_time_to_live: Option<Duration>,
}

impl LiveOptions {
    pub fn of(stream: &StreamOptions) -> Self {
        let &StreamOptions { alarms, history, agent_time_to_live, .. } = stream;
        Self { alarms, history, agent_time_to_live }
    }

    pub fn write_to(self, stream: &mut StreamOptions) {
        let Self { alarms, history, agent_time_to_live } = self;
        stream.alarms = alarms;
        stream.history = history;
        stream.agent_time_to_live = agent_time_to_live;
    }

    #[must_use]
    pub fn with(mut self, changes: OptionChanges) -> Self {
        let alarms = &mut self.alarms;
        alarms.versions = changes.alarm_versions.unwrap_or(alarms.versions);
        alarms.dead_band = changes.alarm_dead_band.unwrap_or(alarms.dead_band);
        alarms.delay = changes.alarm_delay.unwrap_or(alarms.delay);

        // A session that has had a history keeps the option, so that its checkpoints drop the segments.
        let earlier = self.history.unwrap_or_default();
        let retention = Retention {
            duration: changes.history.unwrap_or(earlier.duration),
            max_bytes: changes.history_bytes.unwrap_or(earlier.max_bytes),
        };
        if retention != earlier {
            self.history = Some(retention);
        }

        if let Some(time_to_live) = changes.agent_time_to_live {
            self.agent_time_to_live = Some(time_to_live).filter(|time| !time.is_zero());
        }
        self
    }

    /// Returns what the history counts toward the limits on stored bytes.
    pub fn reserved_bytes(&self) -> u64 {
        self.history.map_or(0, Retention::reserved_bytes)
    }
}

/// New values for options of a live session. Those that are not given stay as they are.
#[derive(Debug, Deserialize, JsonSchema)]
#[schemars(example = Self::example())]
pub struct OptionsPatch {
    alarm_versions: Option<CheckedVersions>,
    #[schemars(range(min = 0))]
    alarm_dead_band: Option<f64>,
    /// With 0, the changes that are being delayed become alarms at once.
    #[schemars(range(max = whole_milliseconds(MAX_ALARM_DELAY)))]
    alarm_delay_ms: Option<u64>,
    /// 0 deletes the history. A new one starts with the current version.
    history: Option<HistoryPeriod>,
    #[schemars(range(min = MIN_HISTORY_BYTES, max = MAX_HISTORY_BYTES))]
    history_bytes: Option<u64>,
    /// With 0, agents do not expire.
    #[schemars(range(max = whole_milliseconds(MAX_TIME_TO_LIVE)))]
    agent_time_to_live_ms: Option<u64>,
}

impl OptionsPatch {
    pub fn example() -> Value {
        json!({ "alarm_dead_band": 0.5, "history": "24h" })
    }

    /// Parses a JSON body.
    ///
    /// # Errors
    /// Returns a problem that lists the invalid fields by JSON pointer.
    pub fn from_json(body: &[u8]) -> Result<OptionChanges, Problem> {
        Json::new(body).read(|patch: Self, findings| Some(patch.validate(findings)))
    }

    fn validate(self, findings: &mut Findings) -> OptionChanges {
        let agent_time_to_live = self.agent_time_to_live_ms.map(Duration::from_millis);
        if let Some(time) =
            agent_time_to_live.filter(|time| !time.is_zero() && *time < MIN_TIME_TO_LIVE)
        {
            let expected = format!("0, or at least {}", MIN_TIME_TO_LIVE.as_millis());
            findings.reject("/agent_time_to_live_ms", expected, time.as_millis().to_string());
        }
        OptionChanges {
            alarm_versions: self.alarm_versions,
            alarm_dead_band: self.alarm_dead_band,
            alarm_delay: self.alarm_delay_ms.map(Duration::from_millis),
            history: self.history.and_then(|period| period.validate("", findings)),
            history_bytes: self.history_bytes,
            agent_time_to_live,
        }
    }
}

/// The options of a live session that can be changed.
#[derive(Debug, Serialize, JsonSchema)]
pub struct OptionsResponse {
    session_id: SessionName,
    alarm_versions: CheckedVersions,
    alarm_dead_band: f64,
    alarm_delay_ms: u64,
    /// In milliseconds. 0 if the session has no history.
    history: u64,
    history_bytes: u64,
    /// 0 if agents do not expire.
    agent_time_to_live_ms: u64,
}

impl OptionsResponse {
    pub fn new(session_id: SessionName, options: LiveOptions) -> Self {
        let LiveOptions { alarms, history, agent_time_to_live } = options;
        let history = history.unwrap_or_default();
        Self {
            session_id,
            alarm_versions: alarms.versions,
            alarm_dead_band: alarms.dead_band,
            alarm_delay_ms: whole_milliseconds(alarms.delay),
            history: whole_milliseconds(history.duration),
            history_bytes: history.max_bytes,
            agent_time_to_live_ms: agent_time_to_live.map_or(0, whole_milliseconds),
        }
    }
}

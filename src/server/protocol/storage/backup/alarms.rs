//! The alarms of a session in a backup.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use weir_policy::ids::SystemVersion;
use weir_solver::{BoundKind, LimitState};

use crate::alarms::{Alarm, AlarmKind, AlarmLog};
use crate::values::timestamp::Timestamp;

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct BackupAlarms {
    recent: Vec<BackupAlarm>,
    /// The outputs whose latest alarm has another state than `within`.
    states: Vec<(String, LimitState)>,
    unsolved: bool,
}

/// Its pairs may have nulls but not be missing, so that it has enough values to pay for its memory.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct BackupAlarm {
    id: u64,
    kind: AlarmKind,
    system_version: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    earliest_version: Option<u64>,
    /// In microseconds since the Unix epoch.
    time: i64,
    source: Option<String>,
    output: Option<String>,
    state: Option<LimitState>,
    value: Option<f64>,
    error_bound: Option<(f64, BoundKind)>,
    /// The lower and the upper one.
    limits: (Option<f64>, Option<f64>),
    previous_limits: (Option<f64>, Option<f64>),
    doubtful_inputs: usize,
    detail: Option<String>,
}

impl BackupAlarms {
    /// Returns `None` if the session has had no alarm.
    pub(crate) fn new(log: &AlarmLog) -> Option<Self> {
        (log.last_id() > 0).then(|| Self {
            recent: log.recent().iter().map(|alarm| BackupAlarm::new(alarm)).collect(),
            states: log.states().clone().into_iter().collect(),
            unsolved: log.is_unsolved(),
        })
    }

    pub(crate) fn decode(self) -> AlarmLog {
        let recent = self.recent.into_iter().map(BackupAlarm::decode).collect();
        AlarmLog::from_parts(recent, self.states.into_iter().collect(), self.unsolved)
    }
}

impl BackupAlarm {
    fn new(alarm: &Alarm) -> Self {
        Self {
            id: alarm.id,
            kind: alarm.kind,
            system_version: alarm.system_version.0,
            earliest_version: alarm.earliest_version.map(|version| version.0),
            time: alarm.time.unix_microseconds,
            source: alarm.source.clone(),
            output: alarm.output.clone(),
            state: alarm.state,
            value: alarm.value,
            error_bound: alarm.error_bound.zip(alarm.error_bound_kind),
            limits: (alarm.min, alarm.max),
            previous_limits: (alarm.previous_min, alarm.previous_max),
            doubtful_inputs: alarm.doubtful_inputs,
            detail: alarm.detail.clone(),
        }
    }

    fn decode(self) -> Arc<Alarm> {
        let (error_bound, error_bound_kind) = self.error_bound.unzip();
        let (min, max) = self.limits;
        let (previous_min, previous_max) = self.previous_limits;
        Arc::new(Alarm {
            id: self.id,
            kind: self.kind,
            system_version: SystemVersion(self.system_version),
            earliest_version: self.earliest_version.map(SystemVersion),
            time: Timestamp { unix_microseconds: self.time },
            source: self.source,
            output: self.output,
            state: self.state,
            value: self.value,
            error_bound,
            error_bound_kind,
            min,
            max,
            previous_min,
            previous_max,
            doubtful_inputs: self.doubtful_inputs,
            detail: self.detail,
            sequence: None,
        })
    }
}

//! The stored form of alarms. A version of weir without them ignores these fields, and so drops the log.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use weir_policy::ids::{FrameSequence, SystemVersion};
use weir_solver::{BoundKind, LimitState};

use super::RecordError;
use super::values::Nanoseconds;
use crate::alarms::{Alarm, AlarmKind, AlarmLog, AlarmRules, Cause, CheckedVersions, LoggedAlarms};
use crate::values::timestamp::Timestamp;

#[derive(Serialize, Deserialize)]
pub(super) struct StoredAlarmRules {
    versions: CheckedVersions,
    dead_band: f64,
    delay: Nanoseconds,
}

/// The log in a checkpoint.
#[derive(Serialize, Deserialize)]
pub(super) struct StoredAlarmLog<'a> {
    #[serde(borrow)]
    recent: Vec<StoredAlarm<'a>>,
    states: Vec<(&'a str, LimitState)>,
    is_unsolved: bool,
    unchecked: Option<StoredCause<'a>>,
}

/// What a record of updates adds to the log.
#[derive(Serialize, Deserialize)]
pub(super) struct StoredNewAlarms<'a> {
    #[serde(borrow)]
    alarms: Vec<StoredAlarm<'a>>,
    unchecked: Option<StoredCause<'a>>,
}

#[derive(Serialize, Deserialize)]
struct StoredCause<'a> {
    version: u64,
    /// In microseconds since the Unix epoch.
    time: i64,
    #[serde(borrow)]
    source: Option<&'a str>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    earliest: Option<u64>,
}

#[derive(Serialize, Deserialize)]
struct StoredAlarm<'a> {
    id: u64,
    kind: AlarmKind,
    #[serde(borrow)]
    cause: StoredCause<'a>,
    sequence: Option<u64>,
    output: Option<&'a str>,
    state: Option<LimitState>,
    value: Option<f64>,
    bound: Option<(f64, BoundKind)>,
    /// The lower and the upper one.
    limits: (Option<f64>, Option<f64>),
    previous_limits: (Option<f64>, Option<f64>),
    doubtful_inputs: usize,
    detail: Option<&'a str>,
}

impl StoredAlarmRules {
    /// Returns `None` for the default rules.
    pub(super) fn new(rules: AlarmRules) -> Option<Self> {
        let AlarmRules { versions, dead_band, delay } = rules;
        (rules != AlarmRules::default()).then(|| Self { versions, dead_band, delay: delay.into() })
    }

    pub(super) fn decode(self) -> AlarmRules {
        let Self { versions, dead_band, delay } = self;
        AlarmRules { versions, dead_band, delay: delay.into() }
    }
}

impl<'a> StoredAlarmLog<'a> {
    /// Returns `None` for an empty log.
    pub(super) fn new(log: &'a AlarmLog) -> Option<Self> {
        (*log != AlarmLog::default()).then(|| Self {
            recent: log.recent().iter().map(|alarm| StoredAlarm::new(alarm)).collect(),
            states: log.states().iter().map(|(name, state)| (name.as_str(), *state)).collect(),
            is_unsolved: log.is_unsolved(),
            unchecked: log.unchecked.as_ref().map(StoredCause::new),
        })
    }

    pub(super) fn decode(self) -> Result<AlarmLog, RecordError> {
        let recent = self.recent.into_iter().map(StoredAlarm::decode).collect();
        let states = self.states.into_iter().map(|(name, state)| (name.to_owned(), state));
        let mut log = AlarmLog::from_parts(recent, states.collect(), self.is_unsolved);
        log.unchecked = self.unchecked.map(StoredCause::decode);
        if log.is_valid() { Ok(log) } else { Err(RecordError::malformed("invalid IDs of alarms")) }
    }
}

impl<'a> StoredNewAlarms<'a> {
    /// Returns `None` if there is nothing to store.
    pub(super) fn new(logged: &'a LoggedAlarms) -> Option<Self> {
        (*logged != LoggedAlarms::default()).then(|| Self {
            alarms: logged.alarms.iter().map(|alarm| StoredAlarm::new(alarm)).collect(),
            unchecked: logged.unchecked.as_ref().map(StoredCause::new),
        })
    }

    pub(super) fn decode(self) -> LoggedAlarms {
        LoggedAlarms {
            alarms: self.alarms.into_iter().map(StoredAlarm::decode).collect(),
            unchecked: self.unchecked.map(StoredCause::decode),
        }
    }
}

impl<'a> StoredCause<'a> {
    fn new(Cause { version, time, source, earliest }: &'a Cause) -> Self {
        Self {
            version: version.0,
            time: time.unix_microseconds,
            source: source.as_deref(),
            earliest: earliest.map(|version| version.0),
        }
    }

    fn decode(self) -> Cause {
        Cause {
            version: SystemVersion(self.version),
            time: Timestamp { unix_microseconds: self.time },
            source: self.source.map(str::to_owned),
            earliest: self.earliest.map(SystemVersion),
        }
    }
}

impl<'a> StoredAlarm<'a> {
    fn new(alarm: &'a Alarm) -> Self {
        Self {
            id: alarm.id,
            kind: alarm.kind,
            cause: StoredCause {
                version: alarm.system_version.0,
                time: alarm.time.unix_microseconds,
                source: alarm.source.as_deref(),
                earliest: alarm.earliest_version.map(|version| version.0),
            },
            sequence: alarm.sequence.map(|sequence| sequence.0),
            output: alarm.output.as_deref(),
            state: alarm.state,
            value: alarm.value,
            bound: alarm.error_bound.zip(alarm.error_bound_kind),
            limits: (alarm.min, alarm.max),
            previous_limits: (alarm.previous_min, alarm.previous_max),
            doubtful_inputs: alarm.doubtful_inputs,
            detail: alarm.detail.as_deref(),
        }
    }

    fn decode(self) -> Arc<Alarm> {
        let Cause { version, time, source, earliest } = self.cause.decode();
        let (error_bound, error_bound_kind) = self.bound.unzip();
        let (min, max) = self.limits;
        let (previous_min, previous_max) = self.previous_limits;
        Arc::new(Alarm {
            id: self.id,
            kind: self.kind,
            system_version: version,
            earliest_version: earliest,
            time,
            source,
            output: self.output.map(str::to_owned),
            state: self.state,
            value: self.value,
            error_bound,
            error_bound_kind,
            min,
            max,
            previous_min,
            previous_max,
            doubtful_inputs: self.doubtful_inputs,
            detail: self.detail.map(str::to_owned),
            sequence: self.sequence.map(FrameSequence),
        })
    }
}

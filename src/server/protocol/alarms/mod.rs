//! Alarms: the numbered record of the limits that a session has crossed.

mod log;
mod rules;

use std::sync::Arc;

pub use log::{AlarmLog, LoggedAlarms, MIN_RETAINED_ALARMS};
pub use rules::{AlarmRules, CheckedVersions, MAX_ALARM_DELAY};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use weir_policy::ids::{FrameSequence, SessionName, SystemVersion};
use weir_solver::advanced::{Decimal, LimitChange};
use weir_solver::{BoundKind, LimitState, OutputValue};

use crate::json::is_default;
use crate::values::timestamp::Timestamp;

/// Maximum number of alarms in one response.
pub const MAX_LISTED_ALARMS: usize = 1_000;

/// What an alarm reports.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum AlarmKind {
    /// The `state` of an output has changed.
    State,
    /// An update has set, changed or removed the limits of an output.
    Limit,
    /// The system has no solution from this version on.
    NoSolution,
    /// The system has a solution again.
    Solved,
}

/// A change in a session that has limits.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Alarm {
    /// A session numbers its alarms from 1, without gaps.
    pub id: u64,
    pub kind: AlarmKind,
    /// The version at which the change happened.
    pub system_version: SystemVersion,
    /// Present if the change may have happened as early as this version. Only `alarm_versions=latest`
    /// and `alarm_delay_ms` lead to that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub earliest_version: Option<SystemVersion>,
    /// When the server applied the update that produced this version.
    pub time: Timestamp,
    /// The `source_node` of that update, or the agent of a report.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<String>,
    /// The name of the edge or output. Present for the kinds `state` and `limit`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub output: Option<String>,
    /// The new state of the output. Present for the kind `state`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<LimitState>,
    /// The value that has this state. Absent if it is undetermined, or its limits were removed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<f64>,
    /// Bound on the absolute error of `value`, if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error_bound: Option<f64>,
    /// Whether `error_bound` is proven or estimated.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error_bound_kind: Option<BoundKind>,
    /// The lower limit of the output at this version, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub min: Option<f64>,
    /// The upper limit of the output at this version, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max: Option<f64>,
    /// For the kind `state`: the number of inputs whose state was not good. Present if there were any.
    #[serde(default, skip_serializing_if = "is_default")]
    pub doubtful_inputs: usize,
    /// For the kind `limit`: the earlier lower limit, if there was one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub previous_min: Option<f64>,
    /// For the kind `limit`: the earlier upper limit, if there was one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub previous_max: Option<f64>,
    /// For the kind `no_solution`: the reason.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub detail: Option<String>,
    /// The session's latest frame when it logged the alarm. Only the owner knows it. An alarm from a
    /// backup has none, because a restored session numbers its frames and versions from the start.
    #[serde(skip)]
    pub sequence: Option<FrameSequence>,
}

/// The update that has produced a version.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cause {
    pub version: SystemVersion,
    pub time: Timestamp,
    pub source: Option<String>,
    /// The first of the versions before this one whose changes of state are not in the log, if any.
    pub earliest: Option<SystemVersion>,
}

impl Cause {
    pub fn new(version: SystemVersion, time: Timestamp, source: Option<String>) -> Self {
        Self { version, time, source, earliest: None }
    }

    /// Returns the first version that may have caused a change.
    pub fn first_version(&self) -> SystemVersion {
        self.earliest.unwrap_or(self.version)
    }
}

impl Alarm {
    /// Creates an alarm without details. The log gives it its `id`.
    pub fn new(kind: AlarmKind, Cause { version, time, source, earliest }: Cause) -> Self {
        Self {
            id: 0,
            kind,
            system_version: version,
            earliest_version: earliest,
            time,
            source,
            output: None,
            state: None,
            value: None,
            error_bound: None,
            error_bound_kind: None,
            min: None,
            max: None,
            doubtful_inputs: 0,
            previous_min: None,
            previous_max: None,
            detail: None,
            sequence: None,
        }
    }

    /// Creates the alarm for an `output` whose state has changed.
    pub fn of_state(output: OutputValue, cause: Cause) -> Self {
        let has_bound = output.error_bound.is_finite();
        Self {
            output: Some(output.name),
            state: Some(output.state),
            value: output.value.filter(|value| value.is_finite()),
            error_bound: has_bound.then_some(output.error_bound),
            error_bound_kind: has_bound.then_some(output.error_bound_kind),
            min: output.min,
            max: output.max,
            ..Self::new(AlarmKind::State, cause)
        }
    }

    pub fn of_limit(LimitChange { output, before, after }: LimitChange, cause: Cause) -> Self {
        Self {
            output: Some(output),
            min: after.min,
            max: after.max,
            previous_min: before.min,
            previous_max: before.max,
            ..Self::new(AlarmKind::Limit, cause)
        }
    }

    /// Says what has happened, such as `L2 is violated at 100 (limits −80 to 80)`.
    pub fn describe(&self) -> String {
        let output = self.output.as_deref().unwrap_or_default();
        let limits = describe_limits(self.min, self.max);
        match (self.kind, self.state, self.value) {
            (AlarmKind::State, Some(state), Some(value)) => {
                format!("{output} is {} at {} ({limits})", state.as_str(), Decimal(value))
            }
            (AlarmKind::State, state, _) => {
                format!("{output} is {}", state.map_or("unknown", LimitState::as_str))
            }
            (AlarmKind::Limit, ..) => {
                format!(
                    "{output} has {limits} instead of {}",
                    describe_limits(self.previous_min, self.previous_max)
                )
            }
            (AlarmKind::NoSolution, ..) => {
                format!("no solution: {}", self.detail.as_deref().unwrap_or("see the status"))
            }
            (AlarmKind::Solved, ..) => "there is a solution again".to_owned(),
        }
    }

    /// Returns the first version at which the change may have happened.
    pub fn first_version(&self) -> SystemVersion {
        self.earliest_version.unwrap_or(self.system_version)
    }

    /// Returns the name and the new state of the output, if the alarm reports a change of state.
    pub fn new_state(&self) -> Option<(&str, LimitState)> {
        self.output.as_deref().zip(self.state)
    }

    /// Returns the output as it was at the alarm's version, if the alarm reports a change of state.
    pub fn output_value(&self) -> Option<OutputValue> {
        let (name, state) = self.new_state()?;
        let output = OutputValue {
            name: name.to_owned(),
            value: self.value,
            error_bound: self.error_bound.unwrap_or(f64::INFINITY),
            error_bound_kind: self.error_bound_kind.unwrap_or(BoundKind::None),
            state,
            min: self.min,
            max: self.max,
            loading: None,
            base: None,
        };
        Some(output.with_loading())
    }

    /// Returns the approximate size in bytes, with that of its place in a list.
    pub fn memory_bytes(&self) -> u64 {
        const OVERHEAD_BYTES: usize = 64;
        let texts = [&self.source, &self.output, &self.detail].into_iter().flatten();
        (size_of::<Self>() + OVERHEAD_BYTES + texts.map(String::len).sum::<usize>()) as u64
    }
}

fn describe_limits(min: Option<f64>, max: Option<f64>) -> String {
    match (min.map(Decimal), max.map(Decimal)) {
        (Some(min), Some(max)) => format!("limits {min} to {max}"),
        (Some(min), None) => format!("minimum {min}"),
        (None, Some(max)) => format!("maximum {max}"),
        (None, None) => "no limits".to_owned(),
    }
}

/// Consecutive alarms of a session, oldest first.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct AlarmList {
    pub alarms: Vec<Arc<Alarm>>,
    /// The number of requested alarms before these that the session no longer has. If it is not 0,
    /// read the outputs to learn their current states.
    pub missed: u64,
    /// The `id` of the session's latest alarm, or 0 if it has had none.
    pub last_id: u64,
    /// Every version up to this one has been checked. Its alarms have an `id` of at most `last_id`, unless
    /// `alarm_delay_ms` still postpones them. Absent before the first check on this node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub checked_version: Option<SystemVersion>,
}

/// The alarms that a client has requested.
#[derive(Serialize, JsonSchema)]
pub struct AlarmsResponse {
    pub session_id: SessionName,
    #[serde(flatten)]
    pub list: AlarmList,
}

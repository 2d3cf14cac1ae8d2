//! The queries for a session's alarms, and their results.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use weir_policy::ids::{FrameSequence, SystemVersion};
use weir_protocol::alarms::Alarm;

/// The argument of [`Query::Alarms`](super::Query::Alarms).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlarmsQuery {
    /// The ID of the last alarm that the caller has, or 0.
    pub after: u64,
    pub limit: usize,
    pub wait: AlarmWait,
}

/// What a query for alarms waits for. The caller enforces the timeout.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum AlarmWait {
    Nothing,
    /// Until the current version has been checked, and its alarms are durable.
    Check,
    /// Until there is an alarm to return.
    Alarm,
}

/// The argument of [`Query::StateChanges`](super::Query::StateChanges).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct StateChangesQuery {
    pub since: Since,
    /// Only versions before this one are included.
    pub before: SystemVersion,
    /// The `next_page` of the previous result, or 0.
    pub page: u64,
}

/// What a watch has already reported.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Since {
    /// The states of this version and of earlier ones.
    Version(SystemVersion),
    /// The states before this frame, in a stream that it resumes.
    Frame(FrameSequence),
}

/// The changes of state among a session's alarms.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct StateChanges {
    pub alarms: Vec<Arc<Alarm>>,
    /// Whether the session may have dropped earlier ones.
    pub is_incomplete: bool,
    /// Present if there may be more.
    pub next_page: Option<u64>,
}

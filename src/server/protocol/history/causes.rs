//! The response that says why an output has changed.

use schemars::JsonSchema;
use serde::Serialize;
use weir_policy::ids::{SessionName, SystemVersion};
use weir_solver::OutputValue;
use weir_solver::advanced::SubjectKind;

use super::Provenance;
use crate::values::timestamp::Timestamp;

/// The changes of a system between two versions, ranked by their contributions to one output.
#[derive(Debug, Clone, PartialEq, Serialize, JsonSchema)]
pub struct CausesResponse {
    pub session_id: SessionName,
    pub before: OutputAtVersion,
    pub after: OutputAtVersion,
    /// In descending order of magnitude. Empty if the output is undetermined in either version.
    pub causes: Vec<Cause>,
    /// The number of further causes, which `limit` has cut off.
    pub omitted: usize,
    /// The sum of their contributions.
    pub omitted_contribution: f64,
    /// All contributions add up to the change of the value, within this bound. Null if there is none.
    #[schemars(with = "Option<f64>")]
    pub error_bound: f64,
}

/// An output in one version of its system.
#[derive(Debug, Clone, PartialEq, Serialize, JsonSchema)]
pub struct OutputAtVersion {
    pub system_version: SystemVersion,
    /// When that version was produced.
    pub time: Timestamp,
    pub output: OutputValue,
}

/// One part of a system that has changed.
#[derive(Debug, Clone, PartialEq, Serialize, JsonSchema)]
pub struct Cause {
    pub kind: SubjectKind,
    /// The name of an input or an edge, or an entry such as `b[town]` or `A[2, 3]`.
    pub name: String,
    /// Its earlier value, if it had one. That of an edge is its weight.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub before: Option<f64>,
    /// Its later value, if it still has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub after: Option<f64>,
    /// What the change has added to the output, in the units of that output.
    pub contribution: f64,
    /// The version of the last update or replacement that has changed it. This field and the next three are
    /// absent for the kind `other`, and for a change within a gap of the history.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub system_version: Option<SystemVersion>,
    #[serde(flatten)]
    pub provenance: Option<Provenance>,
}

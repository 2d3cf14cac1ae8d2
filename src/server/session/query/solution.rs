//! The query for a session's solution, and its result.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use weir_policy::ids::SystemVersion;
use weir_protocol::json::is_default;
use weir_protocol::status::SessionStatus;
use weir_protocol::values::accuracy::AccuracyFields;
use weir_solver::advanced::Labels;
use weir_solver::{Accuracy, Id, NetworkError};

/// A query for the solution. If a worker holds the solve, the read waits for it to
/// return. During a long setup, a read without `min_version` returns at once without `x`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ReadSolution {
    pub unknowns: Unknowns,
    /// The version to wait for; `None` reads the current state.
    ///
    /// The reply is sent when `x` solves this version or a later one, when the session ends, or
    /// when the version has been reached but cannot be solved without another update.
    pub min_version: Option<SystemVersion>,
}

/// A session's status and solution, as returned by a read.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ReadResult {
    pub status: SessionStatus,
    /// The current `x` with its residual. `None` while a worker holds the solver for a long setup,
    /// or if the session ended without a solution.
    pub state: Option<SolutionState>,
    /// The positions of the selected entries. One that was requested as such may be out of range.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub indices: Option<Vec<u32>>,
    /// The labels of the entries, if they were requested and the system has any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub labels: Option<Arc<Vec<String>>>,
}

/// The entries of `x` to read. Labels are looked up in the version that is read.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Unknowns {
    /// `None` selects all. Indices that are out of range are skipped.
    pub ids: Option<Vec<Id>>,
    pub with_labels: bool,
}

impl Unknowns {
    pub const ALL: &Self = &Self { ids: None, with_labels: false };
    pub const NONE: &Self = &Self { ids: Some(vec![]), with_labels: false };

    /// Returns the `indices` and the `labels` of a [`ReadResult`], in a system with the `known` labels.
    pub(crate) fn locate(&self, known: &Labels) -> Result<Located, NetworkError> {
        let indices = self.ids.as_ref().map(|ids| known.positions(ids)).transpose()?;
        let labels = match (self.with_labels, &indices) {
            (false, _) => None,
            (true, Some(indices)) => known.select(indices).map(Arc::new),
            (true, None) => known.all(),
        };
        Ok((indices, labels))
    }
}

type Located = (Option<Vec<u32>>, Option<Arc<Vec<String>>>);

/// Returns `residual_norm / ‖b‖₂`, or `residual_norm` itself if `b = 0`.
pub(crate) fn relative_residual(residual_norm: f64, b_norm: f64) -> f64 {
    let scale = if b_norm > 0.0 { b_norm } else { 1.0 };
    // The quotient can overflow for a huge initial guess and a tiny `b`.
    (residual_norm / scale).min(f64::MAX)
}

impl ReadResult {
    /// Returns whether `x` solves `version` or a later one. `None` stands for the current version.
    pub fn solves(&self, version: Option<SystemVersion>) -> bool {
        let version = version.unwrap_or(self.status.system_version);
        self.state.is_some() && self.status.settled_version >= Some(version)
    }
}

/// A snapshot of `x`, or of selected entries, with its residual.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SolutionState {
    pub system_version: SystemVersion,
    pub iteration: u64,
    /// The measured `‖b − A x‖₂`, or an upper bound on it if `residual_is_bound`.
    pub residual_norm: f64,
    pub relative_residual: f64,
    #[serde(default, skip_serializing_if = "is_default")]
    pub residual_is_bound: bool,
    pub converged: bool,
    /// The accuracy of `x`; `None` while the initial solve from scratch is still running.
    pub accuracy: Option<Accuracy>,
    /// The labels of each undetermined group in `accuracy`. Empty if the system has no labels.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub undetermined_labels: Vec<Vec<String>>,
    pub x: Arc<Vec<f64>>,
}

impl SolutionState {
    /// Returns the accuracy in its wire form, with the labels of undetermined groups.
    pub fn accuracy_fields(&self) -> Option<AccuracyFields> {
        let mut fields = AccuracyFields::from(self.accuracy.clone()?);
        for (group, labels) in fields.undetermined.iter_mut().zip(&self.undetermined_labels) {
            group.labels = Some(labels.clone());
        }
        Some(fields)
    }
}

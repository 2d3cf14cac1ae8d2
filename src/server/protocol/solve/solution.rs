//! The two responses that carry a solution as one JSON document.
//!
//! `x` is the last field of both. The server leaves it `None` and streams it in chunks after the
//! other fields.

use schemars::JsonSchema;
use serde::Serialize;
use weir_policy::ids::{SessionName, SystemVersion};
use weir_solver::{MethodName, PreconditionerName};

use crate::json::{finite, is_default};
use crate::problem::warning::Warning;
use crate::stream::frame::{EndReason, StreamError};
use crate::values::accuracy::AccuracyFields;

/// The response to a request for a session's current `x`: the vector or selected entries, its
/// residual and accuracy, and whether it meets the tolerance.
#[derive(Serialize, JsonSchema)]
pub struct SolutionResponse<'a> {
    pub session_id: SessionName,
    /// Whether `x` meets the tolerance for a version that has all updates before the request. It can
    /// be false only with `settled=0`.
    pub settled: bool,
    /// Present if the session may have missed updates of a feed, so that `x` may solve a different
    /// system than its publishers intended. It remains until the system is replaced.
    #[serde(skip_serializing_if = "is_default")]
    pub missed_feed_updates: bool,
    /// Number of inputs whose state is not good. Present if there are any.
    #[serde(skip_serializing_if = "is_default")]
    pub doubtful_inputs: usize,
    pub system_version: SystemVersion,
    /// The latest system version for which `x` is known to meet the tolerance.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub settled_version: Option<SystemVersion>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub end_reason: Option<EndReason>,
    /// The reason why the current system cannot be solved. It applies until a further update
    /// changes the system.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unsolvable_reason: Option<&'a str>,
    /// The same reason, with its type, category and hint.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unsolvable_problem: Option<&'a StreamError>,
    pub iteration: u64,
    pub unknowns: usize,
    #[serde(flatten)]
    pub residual: Option<Residual>,
    #[serde(flatten)]
    pub accuracy: Option<AccuracyFields>,
    /// The indices of the entries in `x`, if only some entries were requested.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub indices: Option<&'a [u32]>,
    /// The labels of the entries in `x`, if the system has labels.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub labels: Option<&'a [String]>,
    /// The solution vector, or its entries at `indices`. Absent during a long setup, and if the
    /// session ended without a solution.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub x: Option<&'a [f64]>,
}

/// The absolute and relative norm of a solution's residual `b − A x`, and whether it meets the
/// tolerance.
#[derive(Serialize, JsonSchema)]
pub struct Residual {
    /// The residual norm `‖b − A x‖₂` of the current system.
    #[serde(serialize_with = "finite")]
    pub residual_norm: f64,
    #[serde(serialize_with = "finite")]
    pub relative_residual: f64,
    /// Present if `residual_norm` and `relative_residual` are upper bounds instead of measurements.
    #[serde(default, skip_serializing_if = "is_default")]
    pub residual_is_bound: bool,
    /// Whether `x` meets the tolerance for the current system.
    pub converged: bool,
}

/// The single JSON response to a solve that has converged: the final residual and accuracy, and `x`.
#[derive(Serialize, JsonSchema)]
pub struct SolveResponse<'a> {
    pub session_id: SessionName,
    pub converged: bool,
    pub end_reason: EndReason,
    /// Human-readable explanation of `end_reason`.
    pub detail: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub method: Option<MethodName>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub preconditioner: Option<PreconditionerName>,
    pub iterations: u64,
    /// The true residual norm, `‖b − A x‖₂`.
    #[serde(serialize_with = "finite")]
    pub residual_norm: Option<f64>,
    #[serde(serialize_with = "finite")]
    pub relative_residual: Option<f64>,
    pub elapsed_ms: f64,
    #[serde(flatten)]
    pub accuracy: AccuracyFields,
    pub warnings: &'a [Warning],
    /// The solution. Absent if `include_solution` is false.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub x: Option<&'a [f64]>,
}

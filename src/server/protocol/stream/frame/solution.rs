//! The bodies of the `solution`, `snapshot` and `estimates` frames.

use std::sync::Arc;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::json::{finite, is_default};
use crate::values::accuracy::AccuracyFields;

/// The solution vector `x`, or the entries of it that the subscriber follows.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Solution {
    /// Number of iterations completed since the session was opened or last restored.
    pub iteration: u64,
    /// The residual norm of `x`, `‖b − A x‖₂`.
    #[serde(serialize_with = "finite")]
    pub residual_norm: f64,
    /// `residual_norm / ‖b‖₂`, or `residual_norm` if `b = 0`.
    #[serde(serialize_with = "finite")]
    pub relative_residual: f64,
    /// Present if `residual_norm` and `relative_residual` are upper bounds instead of measurements.
    #[serde(default, skip_serializing_if = "is_default")]
    pub residual_is_bound: bool,
    /// Whether `x` meets the tolerance.
    pub converged: bool,
    /// Present if the session may have missed updates of a feed, so that `x` may solve a different
    /// system than its publishers intended. It remains until the system is replaced.
    #[serde(default, skip_serializing_if = "is_default")]
    pub missed_feed_updates: bool,
    /// Number of inputs whose state is not good. Present if there are any.
    #[serde(default, skip_serializing_if = "is_default")]
    pub doubtful_inputs: usize,
    /// Number of unknowns of the system.
    pub unknowns: u32,
    /// The indices of the entries in `x`, if the subscriber follows a list of entries.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub indices: Option<Box<[u32]>>,
    // Flattened for clients by `ndjson.rs`. With `#[serde(flatten)]`, MessagePack would buffer a
    // copy of `x`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(flatten)]
    pub accuracy: Option<AccuracyFields>,
    // The last two fields are streamed in chunks after the others.
    /// The solution vector, or its entries at `indices`.
    pub x: Arc<Vec<f64>>,
    /// The label of each entry of `x`, if the system has labels.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub labels: Option<Arc<Vec<String>>>,
}

/// Estimates of the entries that a subscriber lists in `follow`, for the frame's `system_version`,
/// while a long solve has not reached that version. They are not part of `x`, so do not apply them
/// to a copy of it. The frame repeats the previous `sequence`, and is neither replayed nor sent to a
/// subscriber that is behind.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Estimates {
    /// The indices of the entries, in ascending order.
    pub indices: Vec<u32>,
    /// The estimate of each entry of the exact solution.
    pub values: Vec<f64>,
    /// A proven upper bound on the absolute error of each value.
    pub error_bounds: Vec<f64>,
}

impl FromIterator<(u32, f64, f64)> for Estimates {
    fn from_iter<T: IntoIterator<Item = (u32, f64, f64)>>(entries: T) -> Self {
        let (indices, values, error_bounds) = entries.into_iter().collect();
        Self { indices, values, error_bounds }
    }
}

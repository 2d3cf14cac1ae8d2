//! The `iteration_update` frame, which reports the progress of a solve.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use weir_policy::ids::SystemVersion;
use weir_solver::ErrorBound;
use weir_solver::advanced::Strategy;

use super::x_partial::XPartial;
use crate::json::{finite, is_default};
use crate::values::accuracy::ErrorBoundDef;
use crate::verification::certification::SwarmConsensus;

/// A progress frame of a running solve: the iteration count, the residual and the changed entries
/// of `x`. The residual is computed from the `x` that this frame describes.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct IterationUpdate {
    /// Number of iterations completed since the session was opened or last restored.
    pub iteration: u64,
    /// The followed entries of `x` that changed since the previous iteration update. If `truncated`
    /// is true, only those that changed most.
    pub x_partial: XPartial,
    /// The measured residual norm `‖b − A x‖₂`, or an upper bound on it if `residual_is_bound`.
    #[serde(serialize_with = "finite")]
    pub residual_norm: f64,
    /// `residual_norm / ‖b‖₂`, or `residual_norm` if `b = 0`.
    #[serde(serialize_with = "finite")]
    pub relative_residual: f64,
    /// Factor by which the residual norm changed per iteration since the previous iteration update.
    /// `null` in the first one, if no iteration ran in between, or if the previous residual was 0.
    #[serde(serialize_with = "finite")]
    pub convergence_rate: Option<f64>,
    /// Number of earlier iteration updates that were conflated into this one because the subscriber
    /// was slow.
    pub skipped: u64,

    /// Time per iteration, memory usage and operation count.
    pub performance: Performance,
    /// Convergence status, update strategy and error bound. Present only in live sessions, which
    /// accept updates to `A` and `b`.
    #[serde(flatten)]
    pub live: Option<LiveStatus>,
    /// The result of the validators' vote on the frame's `system_version`. Its fields are `null`
    /// until that vote is over, and in a session without validators.
    // Cluster links omit an empty result, but clients always get the field.
    #[serde(default, skip_serializing_if = "is_default")]
    #[schemars(!default, !skip_serializing_if)]
    pub swarm_consensus: SwarmConsensus,
    /// The result of the latest check of `x` against recomputed rows of `b − A x`.
    #[serde(flatten)]
    pub verification: LastVerification,
}

impl IterationUpdate {
    /// Combines this update with a later one for a slow subscriber.
    pub fn followed_by(&self, newer: &Self) -> Self {
        let x_partial = self.x_partial.followed_by(&newer.x_partial);
        Self { x_partial, skipped: self.skipped + 1 + newer.skipped, ..*newer }
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Performance {
    /// Mean time per iteration since the previous iteration update, in milliseconds.
    pub iteration_time_ms: f64,
    /// Memory used by the session, in megabytes (10⁶ bytes).
    pub memory_usage_mb: f64,
    /// Number of floating-point operations since the session was opened or last restored.
    pub flops: u64,
}

/// A summary of the latest check of `x` against recomputed rows of `b − A x`: whether it passed,
/// its score, and the version and iteration that it checked.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct LastVerification {
    /// Whether the latest verification passed and the current state also meets the tolerance;
    /// `null` before the first verification.
    pub verified: Option<bool>,
    /// The fraction of the rows checked by the latest verification that were fault-free and within
    /// tolerance; `null` before the first verification.
    #[serde(rename = "verification_score")]
    pub score: Option<f64>,
    /// The version of the system at the time of the latest verification of `x`, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub checked_version: Option<SystemVersion>,
    /// The solver's iteration count at the time of the latest verification of `x`, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub checked_iteration: Option<u64>,
}

/// The convergence status, strategy and error bound of a live session.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct LiveStatus {
    /// Whether `x` meets the tolerance at the frame's `system_version`.
    pub converged: bool,
    /// Present if the session may have missed updates of a feed, so that `x` may solve a different
    /// system than its publishers intended. It remains until the system is replaced.
    #[serde(default, skip_serializing_if = "is_default")]
    pub missed_feed_updates: bool,
    /// Number of inputs whose state is not good. Present if there are any.
    #[serde(default, skip_serializing_if = "is_default")]
    pub doubtful_inputs: usize,
    /// Present if `residual_norm` and `relative_residual` are upper bounds instead of measurements.
    #[serde(default, skip_serializing_if = "is_default")]
    pub residual_is_bound: bool,
    /// The latest version of the system that `x` is known to solve, if any.
    #[serde(flatten)]
    pub settled: Option<SettledVersion>,
    /// The strategy that the live session has used to update `x` since the previous iteration
    /// update, and its cost.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub strategy: Option<StrategyStats>,
    /// Bound on the error `x* − x`, where `x*` is the exact solution. Live sessions only.
    #[serde(with = "ErrorBoundDef")]
    pub error_bound: ErrorBound,
}

/// A version of the system for which `x` meets the tolerance. It equals the frame's
/// `system_version` if the solve has converged, and may be earlier while updates keep arriving.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct SettledVersion {
    /// The latest system version for which `x` is known to meet the tolerance. It may be earlier
    /// than `system_version` while updates keep arriving.
    #[serde(rename = "settled_version")]
    pub version: SystemVersion,
    /// Upper bound on `‖b − A x‖₂` at `settled_version`.
    #[serde(rename = "settled_residual_norm", serialize_with = "finite")]
    pub residual_norm: f64,
}

/// The strategy that a live session has used to update `x` since the previous iteration update, and
/// its cost.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct StrategyStats {
    /// How the live session brought `x` up to date after updates: by local relaxation, a factor
    /// update, or warm-started iteration.
    pub name: Strategy,
    /// Predicted time for the chosen strategy to bring `x` up to date, in milliseconds.
    pub predicted_ms: f64,
    /// Measured time that the chosen strategy spent bringing `x` up to date, in milliseconds.
    pub elapsed_ms: f64,
    /// Number of matrix entries read or written.
    pub touched_entries: u64,
}

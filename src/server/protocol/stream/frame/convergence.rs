//! The `convergence_signal` frame.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use weir_policy::ids::SystemVersion;

use crate::json::{finite, is_default};

/// Whether the solve has converged, and by which criteria. With validators, it is sent when their
/// vote is over, whatever the result.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ConvergenceSignal {
    /// What convergence requires: the residual threshold, and the number of consecutive iterations
    /// that must meet it.
    pub criteria: ConvergenceCriteria,
    /// The current residual norm and number of iterations below the threshold, for comparison with
    /// the convergence `criteria`.
    pub current_state: ConvergenceState,
    /// Whether the solve has converged. With validators, this includes their agreement.
    pub converged: bool,
    /// Present if the session may have missed updates of a feed, so that `x` may solve a different
    /// system than its publishers intended. It remains until the system is replaced.
    #[serde(default, skip_serializing_if = "is_default")]
    pub missed_feed_updates: bool,
    /// Number of inputs whose state is not good. Present if there are any.
    #[serde(default, skip_serializing_if = "is_default")]
    pub doubtful_inputs: usize,
    /// In a live session, the system version that `x` solves, and to which `criteria` and
    /// `current_state` refer. It may be earlier than `system_version`. A version that is superseded
    /// before it is solved or put to a vote gets no signal.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub settled_version: Option<SystemVersion>,
    /// Number of earlier `convergence_signal` frames that this one replaces because the subscriber
    /// was slow.
    #[serde(default, skip_serializing_if = "is_default")]
    pub skipped: u64,
}

/// What a solve must reach to converge: a residual norm threshold, met for a number of consecutive
/// iterations.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ConvergenceCriteria {
    #[serde(serialize_with = "finite")]
    pub residual_threshold: f64,
    /// The option of this name if an iterative method has solved the system, and otherwise 1.
    pub consecutive_iterations: u64,
    /// In a certified session, the fraction of validators that must confirm the solution.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub swarm_agreement: Option<f64>,
}

/// A solve's progress toward convergence: its residual norm, and the number of iterations for which
/// that has been below the threshold.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ConvergenceState {
    #[serde(serialize_with = "finite")]
    pub residual_norm: f64,
    /// Number of consecutive iterations, up to the last, whose residual norm has met the threshold.
    /// It is 1 after a direct solve or a local relaxation, and 0 if the system is not solved. It is
    /// below `consecutive_iterations` only if no iteration can improve `x`, as when it is exact.
    pub iterations_below_threshold: u64,
    /// Fraction of validators that confirmed the solution of the version that this signal
    /// describes. Absent without validators, or if the session ended before their vote was over.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub swarm_consensus: Option<f64>,
}

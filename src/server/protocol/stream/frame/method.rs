//! The frames about the method of a solve: its setup, a switch to another, and corrections.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use weir_policy::correction::Cause;
use weir_solver::advanced::Correction;
use weir_solver::{MethodName, PreconditionerName};

use crate::json::finite;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Prepared {
    /// The solver method for which a preconditioner or factorization was set up.
    pub method: MethodName,
    /// The preconditioner in use.
    pub preconditioner: PreconditionerName,
    /// Human-readable summary of the preconditioner or factorization that was set up.
    pub description: String,
    /// Time taken to set up the preconditioner or factorization, in milliseconds.
    pub preparation_time_ms: f64,
    /// Memory used by the session, in megabytes (10⁶ bytes).
    pub memory_usage_mb: f64,
}

/// The solve has switched to a different method.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct MethodChanged {
    /// The iteration at which the method changed.
    pub iteration: u64,
    /// The solver method that was in use before the session switched methods.
    pub from: MethodName,
    /// The solver method that the session has switched to.
    pub to: MethodName,
    /// The preconditioner used with the solver method that the session has switched to.
    pub preconditioner: PreconditionerName,
    /// Human-readable reason why the session switched to another solver method.
    pub reason: String,
    /// The residual norm `‖b − A x‖₂` last sent to subscribers before the solver method changed.
    #[serde(serialize_with = "finite")]
    pub residual_norm: Option<f64>,
}

/// Reports that a solve which drifted, stagnated or diverged was corrected automatically: the
/// cause, the action taken and the effect.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct CorrectionApplied {
    /// The iteration at which the correction was applied.
    pub iteration: u64,
    /// The drift, corruption, stagnation or divergence that triggered the solve's correction, and
    /// its severity.
    pub cause: CorrectionCause,
    /// What the solver did to recover from the detected drift, corruption, stagnation or
    /// divergence.
    pub action: Correction,
    /// The method, damping and residual norm of the solve after its automatic correction.
    pub effect: CorrectionEffect,
}

/// What triggered the automatic correction of a solve (drift, corruption, stagnation or
/// divergence), and how severe it was.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct CorrectionCause {
    #[schemars(with = "String", extend("enum" = Cause::ALL.map(Cause::as_str)))]
    pub kind: Cause,
    /// Relative size of the detected deviation or, for corrupted rows, their fraction of the rows
    /// checked. `null` if not finite.
    pub severity: Option<f64>,
}

/// The result of automatically correcting a solve: the method and damping now in use, the residual
/// norm before and after, and the number of repaired rows.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct CorrectionEffect {
    /// The method in use after the correction.
    pub method: MethodName,
    pub preconditioner: PreconditionerName,
    /// The damping factor after the correction, if the method is `jacobi` or `gauss_seidel`.
    pub damping: Option<f64>,
    /// The value of `‖b − A x‖₂` that the solver was maintaining incrementally before the
    /// correction.
    pub tracked_residual_norm: Option<f64>,
    /// The recomputed value of `‖b − A x‖₂` after the correction.
    #[serde(serialize_with = "finite")]
    pub residual_norm: Option<f64>,
    /// Number of rows of `A` that were repaired.
    pub repaired_rows: u64,
}

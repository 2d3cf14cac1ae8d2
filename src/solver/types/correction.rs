//! Corrective actions for a solve that drifts, stagnates or diverges, and the report of their
//! effect. The caller decides when to apply them (`policy::correction`).

use crate::types::options::{MethodName, PreconditionerName};

/// Factor by which [`Correction::Damp`] multiplies the relaxation weight (the `damping` of Jacobi
/// or Gauss-Seidel).
pub(crate) const DAMPING_FACTOR: f64 = 0.8;

/// A corrective action for a solve that drifts, stagnates or diverges, ordered from mildest to
/// strongest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "serde", serde(rename_all = "snake_case"))]
pub enum Correction {
    /// Recomputes the residual. The method continues with its existing preconditioner or
    /// factorization.
    Measure,
    /// Multiplies the relaxation weight of Jacobi or Gauss-Seidel by 0.8, so that each iteration
    /// takes a smaller step.
    Damp,
    /// Restarts from the current `x` with an ILU preconditioner, or rebuilds the existing
    /// preconditioner.
    Precondition,
    /// Restarts from the best known `x` and rebuilds everything derived from `A` and `b`.
    Restart,
    /// Continues the solve with the method that automatic selection (`hybrid`) would choose for the
    /// matrix.
    SwitchMethod,
    /// Restores corrupted rows of `A` from the second copy of the matrix, if there is one.
    Repair,
}

impl Correction {
    /// Every corrective action, in order of declaration.
    pub const ALL: [Self; 6] = [
        Self::Measure,
        Self::Damp,
        Self::Precondition,
        Self::Restart,
        Self::SwitchMethod,
        Self::Repair,
    ];

    /// Returns the name of this corrective action in JSON, such as `restart`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Measure => "measure",
            Self::Damp => "damp",
            Self::Precondition => "precondition",
            Self::Restart => "restart",
            Self::SwitchMethod => "switch_method",
            Self::Repair => "repair",
        }
    }
}

/// Which remedies for a stagnating or diverging solve would have an effect now: damping,
/// preconditioning or switching the method.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct AvailableCorrections {
    /// Whether a solve from scratch runs a relaxation method that the caller chose, whose weight
    /// can be reduced.
    pub can_damp: bool,
    /// Whether the iterative method can switch to ILU(0) in a solve from scratch, or have its
    /// preconditioner rebuilt in a live solve.
    pub can_precondition: bool,
    /// Whether a solve from scratch has another method left to try.
    pub can_switch_method: bool,
}

/// The solver's method, preconditioner, damping and residual norm after a corrective action, such
/// as a restart, was applied to a failing solve.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct CorrectionReport {
    /// The method with which the solve continues.
    pub method: MethodName,
    /// The preconditioner with which the solve continues.
    pub preconditioner: PreconditionerName,
    /// The relaxation weight, if the current method is a relaxation method.
    pub damping: Option<f64>,
    /// `‖b − A x‖₂` as the method tracked it before the correction. `residual_norm` is the value
    /// recomputed after the correction.
    pub tracked_norm: f64,
    /// `‖b − A x‖₂`, recomputed after the correction.
    pub residual_norm: f64,
    /// Number of corrupted rows of `A` that were restored from the second copy of the matrix.
    pub repaired_rows: usize,
}

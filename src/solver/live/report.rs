//! The types that the live solver reports: strategies, cost estimates, work reports and errors.

use std::fmt;

use crate::direct::updatable::FactorizationError;
use crate::types::options::MethodName;
use crate::types::outcome::{MethodError, Preparation, StopReason, Work};
use crate::types::update::EditError;

/// How a live solver brings `x` up to date after an update. All strategies share `x` and the
/// residual, so switching between them is free.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "serde", serde(rename_all = "snake_case"))]
pub enum Strategy {
    /// Local relaxation: residual push, or Gauss-Seidel sweeps when many rows are affected.
    Relaxation,
    /// Update of a sparse factorization along paths of its elimination tree.
    FactorUpdate,
    /// The selected solver method with its preconditioner, warm-started from the current `x`.
    Iteration,
}

impl Strategy {
    pub const ALL: [Self; 3] = [Self::Relaxation, Self::FactorUpdate, Self::Iteration];

    /// Returns the strategy's name as used in JSON: `relaxation`, `factor_update` or `iteration`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Relaxation => "relaxation",
            Self::FactorUpdate => "factor_update",
            Self::Iteration => "iteration",
        }
    }
}

impl fmt::Display for Strategy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

/// The work that a strategy would need, in matrix entries, as predicted from the residual.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CostEstimate {
    pub strategy: Strategy,
    /// The work until the system is settled, excluding the setup. Zero while the system is settled.
    pub predicted: Work,
    /// The work of the preparation, such as a factorization or a preconditioner, that must run
    /// before the strategy can solve. Zero if the strategy is ready.
    pub setup: Work,
    /// The smallest work limit worth giving the strategy in one call, such as the cost of one
    /// iteration.
    pub step: Work,
    /// The [`Solver::version`](crate::Solver::version) that the estimate is for.
    pub version: u64,
}

/// How much work a solving strategy did in one call, and whether it settled the system, paused,
/// finished a setup or failed.
#[derive(Debug, Clone, PartialEq)]
pub struct WorkReport {
    pub work: Work,
    pub end: WorkEnd,
}

/// Why a solving strategy returned: it settled the system, reached its work limit, finished a
/// setup, or failed.
#[derive(Debug, Clone, PartialEq)]
pub enum WorkEnd {
    /// The system is solved: `‖b − A x‖₂ ≤ tolerance · ‖b‖₂`.
    Settled,
    /// The work limit was reached. The progress so far is retained.
    Paused,
    /// A preconditioner, a factorization or an H-matrix proof was set up.
    Prepared(Preparation),
    /// This strategy cannot continue, but another may. It is not tried again until the next update
    /// or correction.
    Failed(StrategyError),
}

/// Why a strategy cannot settle the current system.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
#[expect(unnameable_types, reason = "callers see only its message")]
pub enum StrategyError {
    /// The last solver method left to try stopped without converging, for example because it
    /// stagnated or reached the iteration limit.
    #[error(transparent)]
    Method(#[from] StopReason),
    /// The updated matrix is unsuitable for the requested method.
    #[error(transparent)]
    Rejected(#[from] MethodError),
    /// The requested method relies on generalized diagonal dominance, which can no longer be
    /// proven.
    #[error(
        "method `{method}` requires an H-matrix (one that is diagonally dominant after scaling): \
         {reason}"
    )]
    DominanceLost { method: MethodName, reason: String, alternative: MethodName },
    #[error("relaxation requires a proof that the matrix is an H-matrix: {reason}")]
    NoRelaxationProof { reason: String },
    #[error(
        "no strategy can solve the updated system; check that the matrix is nonsingular and well \
         scaled"
    )]
    NoStrategy,
    #[error("relaxation failed: {0}")]
    Relaxation(RelaxationFailure),
    #[error(transparent)]
    FactorUpdate(#[from] FactorizationError),
    #[error("factor updates are unavailable: {reason}")]
    NoFactorUpdate { reason: String },
    /// A background setup ended without a result.
    #[error("the background setup of `{method}` failed: {reason}")]
    SetupLost { method: MethodName, reason: String },
}

/// A [`RelaxationEnd`], such as divergence or a zero diagonal entry, wrapped so that it displays as
/// an error message.
#[derive(Debug, Clone, Copy, PartialEq)]
#[expect(unnameable_types, reason = "callers see only its message")]
pub struct RelaxationFailure(pub RelaxationEnd);

impl fmt::Display for RelaxationFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            RelaxationEnd::Settled => write!(f, "every row is below its threshold"),
            RelaxationEnd::NormReached { norm } => write!(f, "the residual norm is {norm:.2e}"),
            RelaxationEnd::OverBudget => write!(f, "the work limit was reached"),
            RelaxationEnd::RoundingLimit { rows } => {
                write!(f, "the rounding floor was reached (unsolved rows: {rows})")
            }
            RelaxationEnd::NeedsMeasurement => {
                write!(f, "rounding errors may exceed the row thresholds")
            }
            RelaxationEnd::ZeroDiagonal { row } => {
                write!(f, "the diagonal entry of row {row} is zero")
            }
            RelaxationEnd::NotFinite { row } => {
                write!(f, "row {row} produced a NaN or infinite value")
            }
            RelaxationEnd::Diverging { row, residual } => {
                write!(f, "the residual of row {row} has grown to {residual:.2e}")
            }
        }
    }
}

/// Why a solver cannot start accepting updates to `A` and `b`: their values are too large or too
/// small, or `A` has too many entries.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum LiveStartError {
    /// The values are so large or so small that their squares could overflow or underflow.
    #[error("a live system requires magnitudes between 1e-100 and 1e100; rescale `A` and `b`")]
    Magnitude,
    #[error(transparent)]
    TooManyEntries(#[from] EditError),
}

/// A version of the system that `x` is known to solve.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Settlement {
    /// The [`Solver::version`](crate::Solver::version) that was solved.
    pub version: u64,
    /// An upper bound on `‖b − A x‖₂` for that version. For an earlier version, it includes
    /// rounding errors.
    pub residual_norm: f64,
    /// The residual norm that `x` had to reach to solve this version of the system:
    /// `tolerance · ‖b‖₂`, up to rounding.
    pub residual_threshold: f64,
}

/// Why relaxation ended. In every case, `(x, r)` and the set of active rows remain valid.
#[derive(Debug, Clone, Copy, PartialEq)]
#[expect(unnameable_types, reason = "callers see only its message")]
pub enum RelaxationEnd {
    /// The residual of every row is below the threshold, so nothing is left to relax.
    Settled,
    /// The measured `‖r‖₂` meets the goal. Some rows may still be at or above their threshold.
    NormReached { norm: f64 },
    /// Relaxation paused because relaxing further would have exceeded its limit on matrix entries
    /// touched.
    OverBudget,
    /// The remaining steps are smaller than the spacing of floats in `x`. `rows` rows stay at or
    /// above their threshold.
    RoundingLimit { rows: usize },
    /// Every row is below its threshold, but intermediate residuals were so large that their
    /// rounding errors may exceed it. Measure the residual and continue.
    NeedsMeasurement,
    /// The row has no diagonal entry to divide by, so the relaxation proof was wrong.
    ZeroDiagonal { row: usize },
    /// Relaxing `row` met a NaN or infinite value, in its residual or in its new entry of `x`.
    NotFinite { row: usize },
    /// The residual of the row exceeded the divergence limit, so the relaxation proof was wrong.
    Diverging { row: usize, residual: f64 },
}

/// What a background job is building: a method's preconditioner or factor, a matrix analysis, an
/// updatable factorization, or an H-matrix proof.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SetupKind {
    /// Building the preconditioner or factorization of the current solver method or of its
    /// replacement.
    Method,
    /// A new analysis of the matrix, to choose a method.
    Analysis,
    FactorUpdate,
    /// The search for a scaling vector, which relaxation requires.
    Scaling,
}

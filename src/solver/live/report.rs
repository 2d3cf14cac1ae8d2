//! What a live engine says of itself: who can work, what was done, why it ended, what is proven.

use std::fmt;

use crate::direct::updatable::FactorizationError;
use crate::types::options::MethodName;
use crate::types::outcome::{MethodError, Preparation, StopReason, Work};
use crate::types::update::EditError;

/// Who works changes into `x`. All share `(x, r)`, so changing costs nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "serde", serde(rename_all = "snake_case"))]
pub enum Strategy {
    /// Residual push, and ordered sweeps where many rows are to be relaxed.
    Relaxation,
    /// The factors on the elimination tree.
    FactorUpdate,
    /// The method of the solve with its preconditioner, warm.
    Iteration,
}

impl Strategy {
    pub const ALL: [Self; 3] = [Self::Relaxation, Self::FactorUpdate, Self::Iteration];

    /// The name on the wire.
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

/// What an engine would take, in matrix entries, as foreseen from the residual.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CostEstimate {
    pub strategy: Strategy,
    /// Until settled, beside the set-up. Zero while the system is settled.
    pub predicted: Work,
    /// What has to be set up before; zero when the engine is ready.
    pub setup: Work,
    /// The least that is worth asking for at a time.
    pub step: Work,
    /// Of the system that it is for: [`Solver::version`](crate::Solver::version).
    pub version: u64,
}

/// What one call of [`LiveState::work`](super::strategy::LiveState::work) did.
#[derive(Debug, Clone, PartialEq)]
pub struct WorkReport {
    pub work: Work,
    pub end: WorkEnd,
}

/// Why a call of [`LiveState::work`](super::strategy::LiveState::work) ended.
#[derive(Debug, Clone, PartialEq)]
pub enum WorkEnd {
    /// `‖b − A x‖₂ ≤ tolerance · ‖b‖₂`.
    Settled,
    /// The entries allowed are used up; what was reached stays.
    Paused,
    /// Something was set up: a preconditioner, a factor, a witness.
    Prepared(Preparation),
    /// This engine cannot go on, another may. It is not offered again before the next change.
    Failed(StrategyError),
}

/// Why an engine cannot settle the system as it stands.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum StrategyError {
    /// The last method there was ended so.
    #[error(transparent)]
    Method(#[from] StopReason),
    /// The changed matrix is none for the method that was asked for.
    #[error(transparent)]
    Rejected(#[from] MethodError),
    /// The method that was asked for converges where the diagonal dominates, which it does no longer.
    #[error("{method} needs an H-matrix, but {reason}; try {alternative}")]
    DominanceLost { method: MethodName, reason: String, alternative: MethodName },
    #[error("relaxation needs the proof that the matrix is an H-matrix: {reason}")]
    NoRelaxationProof { reason: String },
    #[error("relaxation cannot go on: {0}")]
    Relaxation(RelaxationFailure),
    #[error(transparent)]
    FactorUpdate(#[from] FactorizationError),
    #[error("no path is worth its factor here: {reason}")]
    NoFactorUpdate { reason: String },
    /// What was set up in the background did not come home.
    #[error("the set-up of {method} was lost: {reason}")]
    SetupLost { method: MethodName, reason: String },
}

/// An end of relaxation that is none of its relaxation proof's.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct RelaxationFailure(pub RelaxationEnd);

impl fmt::Display for RelaxationFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            RelaxationEnd::Settled => write!(f, "every row is below its threshold"),
            RelaxationEnd::NormReached { norm } => write!(f, "the residual norm is {norm:.2e}"),
            RelaxationEnd::OverBudget => write!(f, "the entries allowed are used up"),
            RelaxationEnd::RoundingLimit { rows } => {
                write!(f, "{rows} rows are at the rounding limit")
            }
            RelaxationEnd::NeedsMeasurement => write!(f, "rounding may outweigh the thresholds"),
            RelaxationEnd::ZeroDiagonal { row } => write!(f, "row {row} has no diagonal"),
            RelaxationEnd::NotFinite { row } => write!(f, "row {row} leaves the range of numbers"),
            RelaxationEnd::Diverging { row, residual } => {
                write!(f, "the residual of row {row} has grown to {residual:.2e}")
            }
        }
    }
}

/// Why a solve cannot become live.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum LiveStartError {
    /// Squares of such numbers leave the range of numbers.
    #[error("values lie outside 1e-30 to 1e30, which a live system does not scale")]
    Magnitude,
    #[error(transparent)]
    TooManyEntries(#[from] EditError),
}

/// A version of the system that `x` is known to solve.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Settlement {
    /// [`Solver::version`](crate::Solver::version) at that time.
    pub version: u64,
    /// At least `‖b − A x‖₂` of that version; where it is not the present one, rounding is included.
    pub residual_norm: f64,
    /// `tolerance · ‖b‖₂` of that version, up to what its own rounding may come to.
    pub residual_threshold: f64,
}

/// Why relaxation ended. `(x, r)` is valid after each of them, and rows still at or above their
/// threshold are still known.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum RelaxationEnd {
    /// Every row is below its threshold.
    Settled,
    /// `‖r‖₂` as measured is as small as was asked for; rows may be at or above their threshold.
    NormReached { norm: f64 },
    /// The next step would have touched more entries than were allowed.
    OverBudget,
    /// What is left is below the spacing of the numbers in `x`; so many rows stay at or above their
    /// threshold.
    RoundingLimit { rows: usize },
    /// Every row is below its threshold, but so large a number went through the residual that its
    /// rounding could be a threshold: measure, and go on.
    NeedsMeasurement,
    /// The row has no diagonal to divide by, so the relaxation proof was wrong.
    ZeroDiagonal { row: usize },
    /// The step, or what it would leave, is no finite number.
    NotFinite { row: usize },
    /// The residual of the row has grown beyond all bounds, so the relaxation proof was wrong.
    Diverging { row: usize, residual: f64 },
}

/// The kind of a background setup.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SetupKind {
    /// The method in force, or one that is to take its place.
    Method,
    /// The choice of a method.
    Analysis,
    FactorUpdate,
    /// The proof that relaxation needs.
    Scaling,
}

//! What one step of an engine reports, and the ways in which a solve can end. Every end has a type:
//! there is no silent wrong answer and no endless loop.

use crate::types::decimal::Decimal;
use crate::types::options::{MethodName, PreconditionerName};

/// How much a step did, or is predicted to do.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Work {
    /// Stored entries read or written, the unit in which simulated time is charged.
    pub nonzeros: u64,
    /// Floating-point additions and multiplications.
    pub flops: u64,
}

impl std::ops::Add for Work {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            nonzeros: self.nonzeros.saturating_add(other.nonzeros),
            flops: self.flops.saturating_add(other.flops),
        }
    }
}

impl std::ops::Mul<u64> for Work {
    type Output = Self;

    fn mul(self, factor: u64) -> Self {
        Self {
            nonzeros: self.nonzeros.saturating_mul(factor),
            flops: self.flops.saturating_mul(factor),
        }
    }
}

impl std::ops::AddAssign for Work {
    fn add_assign(&mut self, other: Self) {
        *self = *self + other;
    }
}

/// What one call of [`Engine::step`](crate::cold::Engine::step) did.
#[derive(Debug, Clone, PartialEq)]
pub enum Step {
    /// A preconditioner or factorisation was set up; no iteration was counted.
    Prepared(Preparation),
    Iterated(Progress),
    /// `hybrid` gave up on a method; `x` and its residual stay, the next step prepares the new one.
    Switched(MethodSwitch),
    /// Nothing more will happen; further steps return the same outcome.
    Finished(Outcome),
}

/// A set-up that was done.
#[derive(Debug, Clone, PartialEq)]
pub struct Preparation {
    /// For people, such as "ILU(0), 49,988 entries".
    pub description: String,
    pub work: Work,
}

/// One iteration, as the method itself sees it.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Progress {
    /// Iterations done so far, over all methods of this engine.
    pub iteration: u64,
    /// `‖b − A x‖₂` as tracked by the method. Only true when `is_true_residual`.
    pub residual_norm: f64,
    pub is_true_residual: bool,
    pub work: Work,
}

/// `hybrid` changed its mind.
#[derive(Debug, Clone, PartialEq)]
pub struct MethodSwitch {
    pub from: MethodName,
    pub to: MethodName,
    /// What the first one ended with; none where it was foreseen to be too dear.
    pub cause: Option<StopReason>,
    /// For people: what was seen, such as "no progress over 50 iterations".
    pub reason: String,
}

/// How a solve ended.
#[derive(Debug, Clone, PartialEq)]
pub enum Outcome {
    /// The true residual, recomputed from `b − A x` at the end, meets the tolerance or is at the rounding floor.
    Converged {
        residual_norm: f64,
    },
    Stopped(StopReason),
}

/// Why a solve ended without meeting its tolerance. `x` keeps the best finite state.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum StopReason {
    #[error("reached max_iterations = {max_iterations} at residual norm {residual_norm:.3e}")]
    IterationLimit { max_iterations: u64, residual_norm: f64 },
    /// A quantity that the method divides by vanished.
    #[error("{method} broke down at iteration {iteration}: {quantity} vanished")]
    Breakdown { method: MethodName, iteration: u64, quantity: &'static str },
    /// `pᵀ A p ≤ 0`, or multigrid found as much: `A` is not positive definite.
    #[error("{method} needs a positive definite matrix: {evidence} at iteration {iteration}")]
    Indefinite { method: MethodName, iteration: u64, evidence: String },
    #[error(
        "{method} diverges: residual norm grew from {from:.3e} to {to:.3e} by iteration {iteration}"
    )]
    Diverged { method: MethodName, iteration: u64, from: f64, to: f64 },
    #[error(
        "{method} stagnates: residual norm {residual_norm:.3e} fell by less than {expected_fall_percent} % over the last {window} iterations"
    )]
    Stagnated { method: MethodName, residual_norm: f64, window: u64, expected_fall_percent: u32 },
    /// `A` is singular to working precision, and neither a solution nor a proof that there is none was found.
    #[error(
        "could not determine whether a solution exists: the matrix is numerically singular, {evidence}"
    )]
    Singular { evidence: String },
    /// `A` is singular and `b` does not suit it: no `x` solves all rows.
    #[error("no x solves the system to working precision: {evidence}")]
    Inconsistent { evidence: String, hint: String },
    /// The residual stopped improving above the tolerance, and rounding errors are too large to accept `x`.
    #[error(
        "residual norm {residual_norm:.3e} is at the rounding limit {rounding_limit:.3e}, above the tolerance"
    )]
    PrecisionLimit { residual_norm: f64, rounding_limit: f64 },
    /// The preconditioner cannot be set up for this matrix.
    #[error("{preconditioner} does not suit the matrix: {evidence}")]
    Unsuitable { preconditioner: PreconditionerName, evidence: String },
    #[error("{needed_bytes} bytes would be needed, more than max_memory_bytes = {limit_bytes}")]
    OutOfMemoryBudget { needed_bytes: u64, limit_bytes: u64 },
    /// Numbers in memory are not those that were accepted, and there is no second copy.
    #[error(
        "{rows} rows of the system, row {first_row} the first, do not hold what was accepted: memory was altered"
    )]
    Corrupted { rows: usize, first_row: usize },
}

impl StopReason {
    /// Whether the reason lies in the numbers of the system, and not in a limit or in memory.
    pub fn is_fixable_by_update(&self) -> bool {
        match self {
            Self::Breakdown { .. }
            | Self::Indefinite { .. }
            | Self::Diverged { .. }
            | Self::Stagnated { .. }
            | Self::Singular { .. }
            | Self::Inconsistent { .. }
            | Self::PrecisionLimit { .. }
            | Self::IterationLimit { .. }
            | Self::Unsuitable { preconditioner: PreconditionerName::Ilu, .. } => true,
            Self::Unsuitable { .. } | Self::OutOfMemoryBudget { .. } | Self::Corrupted { .. } => {
                false
            }
        }
    }
}

/// Why a method will not even start on a system. Says what would work instead.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum MethodError {
    #[error(
        "{method} divides by the diagonal, but row {row} has none (or a zero); try {alternative}"
    )]
    ZeroDiagonal { method: String, row: usize, alternative: MethodName },
    #[error(
        "cg needs a symmetric matrix, but entry ({row}, {col}) is {value} and entry ({col}, {row}) is {mirrored}; try {alternative}"
    )]
    NotSymmetric { row: usize, col: usize, value: f64, mirrored: f64, alternative: MethodName },
    /// A negative or zero diagonal entry alone proves that `A` is not positive definite.
    #[error(
        "cg needs a positive definite matrix, but diagonal entry {row} is {}; try {alternative}", Decimal(*value)
    )]
    NotPositiveDefinite { row: usize, value: f64, alternative: MethodName },
    /// A symmetric indefinite matrix whose splitting by the diagonal is known not to contract.
    #[error("{method} is not for this class of matrix: {evidence}; try {alternative}")]
    UnsuitableMatrix { method: MethodName, evidence: String, alternative: MethodName },
    #[error("{method} takes no preconditioner `{preconditioner}`; leave it out")]
    UnsupportedPreconditioner { method: MethodName, preconditioner: PreconditionerName },
    #[error("initial guess has {found} entries, the system has {expected} unknowns")]
    GuessLength { expected: usize, found: usize },
    #[error("initial guess entry {index} is {value}; entries must be finite")]
    GuessNotFinite { index: usize, value: f64 },
    #[error(transparent)]
    Option(#[from] crate::types::options::OptionError),
}

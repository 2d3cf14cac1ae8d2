//! The result of one solver step, and the ways in which a solve can end. Every ending is typed, so
//! a solve neither returns a wrong answer silently nor loops forever.

use crate::types::decimal::{ByteSize, Decimal};
use crate::types::options::{MethodName, PreconditionerName};

/// The actual or predicted cost of a solver computation, in stored entries touched and
/// floating-point operations.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Work {
    /// Number of stored matrix or vector entries that a computation reads or writes. Simulated time
    /// is charged in this unit.
    pub nonzeros: u64,
    /// Floating-point additions and multiplications.
    pub flops: u64,
}

impl Work {
    /// Returns the work of one multiplication and one addition for each of `nonzeros` entries.
    pub fn from_entries(nonzeros: u64) -> Self {
        Self { nonzeros, flops: nonzeros.saturating_mul(2) }
    }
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

/// A completed setup of a preconditioner or factorization.
#[derive(Debug, Clone, PartialEq)]
pub struct Preparation {
    /// Human-readable summary of the preconditioner or factorization that was built, such as
    /// "ILU(0), 49,988 entries".
    pub description: String,
    pub work: Work,
}

/// What a solution method reports after one iteration: the iteration count, the residual norm and
/// the work done.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Progress {
    /// Iterations so far, summed over all methods used in this solve.
    pub iteration: u64,
    /// `‖b − A x‖₂` as tracked by the method. Unless `is_true_residual` is set, it may have drifted
    /// from the true value.
    pub residual_norm: f64,
    pub is_true_residual: bool,
    pub work: Work,
}

/// A switch to another method during a solve. If `from` equals `to`, only the preconditioner
/// changed.
#[derive(Debug, Clone, PartialEq)]
pub struct MethodSwitch {
    pub from: MethodName,
    pub to: MethodName,
    /// Why the previous method stopped. `None` if it was abandoned because of its predicted cost.
    pub cause: Option<StopReason>,
    /// Human-readable reason for the switch, such as "no progress over 50 iterations".
    pub reason: String,
}

/// How a solve ended: it converged, or it stopped short of the tolerance for a given reason.
#[derive(Debug, Clone, PartialEq)]
pub enum Outcome {
    /// The true residual `b − A x`, recomputed at the end, meets the tolerance or is as small as
    /// rounding errors allow.
    Converged {
        residual_norm: f64,
    },
    Stopped(StopReason),
}

/// Why a solve ended without meeting its tolerance. `x` retains the best finite iterate.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum StopReason {
    #[error(
        "no convergence within `max_iterations` = {max_iterations} (residual norm \
         {:.4}); increase `max_iterations` or `tolerance`",
        Decimal(*residual_norm)
    )]
    IterationLimit { max_iterations: u64, residual_norm: f64 },
    /// A quantity that the method divides by became zero.
    #[error("{method} broke down at iteration {iteration}: {quantity} is numerically zero")]
    Breakdown { method: MethodName, iteration: u64, quantity: &'static str },
    /// `A` is not positive definite: either `pᵀ A p ≤ 0`, or the multigrid setup proved it.
    #[error(
        "{method} requires a positive definite matrix, but this matrix is not: {evidence} \
         (iteration {iteration})"
    )]
    Indefinite { method: MethodName, iteration: u64, evidence: String },
    #[error(
        "{method} diverged: the residual norm grew from {:.4} to {:.4} by iteration {iteration}",
        Decimal(*from),
        Decimal(*to)
    )]
    Diverged { method: MethodName, iteration: u64, from: f64, to: f64 },
    #[error(
        "{method} stagnated at residual norm {:.4}, which decreased by less than \
         {expected_fall_percent}% over the last {window} iterations",
        Decimal(*residual_norm)
    )]
    Stagnated { method: MethodName, residual_norm: f64, window: u64, expected_fall_percent: u32 },
    /// `A` is singular to working precision, and neither a solution nor a proof that there is none
    /// was found.
    #[error(
        "could not determine whether a solution exists: the matrix is numerically singular, {evidence}"
    )]
    Singular { evidence: String },
    /// `A` is singular and `b` is not in its range, so the system has no solution. Also reported if
    /// the solution overflows `f64`.
    #[error("{evidence}")]
    Inconsistent { evidence: String, hint: String },
    /// The residual stopped improving above the tolerance, and rounding errors are too large to
    /// accept `x`.
    #[error(
        "the tolerance is not attainable in double precision: the residual norm is \
         {:.4}, and rounding errors alone can cause {:.4}",
        Decimal(*residual_norm),
        Decimal(*rounding_limit)
    )]
    PrecisionLimit { residual_norm: f64, rounding_limit: f64 },
    /// The preconditioner cannot be set up for this matrix.
    #[error("preconditioner `{preconditioner}` is not suitable for this matrix: {evidence}")]
    Unsuitable { preconditioner: PreconditionerName, evidence: String },
    #[error(
        "memory limit exceeded: the solve needs {}, but `max_memory_bytes` is \
         {}", ByteSize(*needed_bytes), ByteSize(*limit_bytes)
    )]
    OutOfMemoryBudget { needed_bytes: u64, limit_bytes: u64 },
    /// The stored system is corrupted, and there is no second copy to restore it from.
    #[error(
        "memory corruption detected: the stored system differs from the accepted data (corrupted \
         rows: {rows}, starting at row {first_row})"
    )]
    Corrupted { rows: usize, first_row: usize },
}

impl StopReason {
    /// Returns whether the failure depends on the values in the system, so that an update may
    /// resolve it.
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

/// Why a method cannot start on a system. Where a variant has an `alternative`, it is the method
/// that [`Error::hint`](crate::Error::hint) recommends instead.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum MethodError {
    #[error(
        "{method} requires a nonzero diagonal, but the diagonal entry of row {row} is zero or \
         missing"
    )]
    ZeroDiagonal { method: String, row: usize, alternative: MethodName },
    #[error(
        "cg requires a symmetric matrix, but entry ({row}, {col}) is {value} and entry ({col}, \
         {row}) is {mirrored}"
    )]
    NotSymmetric { row: usize, col: usize, value: f64, mirrored: f64, alternative: MethodName },
    /// A diagonal entry is negative or zero, which proves that `A` is not positive definite.
    #[error(
        "cg requires a positive definite matrix, but diagonal entry {row} is {}",
        Decimal(*value)
    )]
    NotPositiveDefinite { row: usize, value: f64, alternative: MethodName },
    /// Jacobi or Gauss-Seidel was requested for a matrix that it does not support, such as a
    /// symmetric indefinite matrix that is not an H-matrix.
    #[error("{method} is not suitable for this matrix: {evidence}")]
    UnsuitableMatrix { method: MethodName, evidence: String, alternative: MethodName },
    #[error("{method} does not support the preconditioner `{preconditioner}`")]
    UnsupportedPreconditioner { method: MethodName, preconditioner: PreconditionerName },
    #[error("initial guess: expected length {expected} (one entry per unknown), found {found}")]
    GuessLength { expected: usize, found: usize },
    #[error("initial guess, entry {index}: expected a finite number, found {value}")]
    GuessNotFinite { index: usize, value: f64 },
    #[error(transparent)]
    Option(#[from] crate::types::options::OptionError),
}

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
    /// The work that the setup took.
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
    /// Whether `residual_norm` was computed from `A`, `b` and `x` rather than by a recurrence.
    pub is_true_residual: bool,
    /// The work done in this iteration.
    pub work: Work,
}

/// A switch to another method during a solve. If `from` equals `to`, only the preconditioner
/// changed.
#[derive(Debug, Clone, PartialEq)]
pub struct MethodSwitch {
    /// The method that was abandoned.
    pub from: MethodName,
    /// The method that continues the solve.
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
        /// `‖b − A x‖₂` for the final `x`.
        residual_norm: f64,
    },
    /// The solve ended without meeting its tolerance.
    Stopped(StopReason),
}

/// Why a solve ended without meeting its tolerance. `x` retains the best finite iterate.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum StopReason {
    /// The solve used all the iterations that its options allow.
    #[error(
        "no convergence within `max_iterations` = {max_iterations} (residual norm \
         {:.4}); increase `max_iterations` or `tolerance`",
        Decimal(*residual_norm)
    )]
    IterationLimit {
        /// The limit that was reached.
        max_iterations: u64,
        /// `‖b − A x‖₂` when the solve stopped.
        residual_norm: f64,
    },
    /// A quantity that the method divides by became zero.
    #[error("{method} broke down at iteration {iteration}: {quantity} is numerically zero")]
    Breakdown {
        /// The method that was running.
        method: MethodName,
        /// The iteration at which the failure was detected.
        iteration: u64,
        /// The name or formula of the divisor.
        quantity: &'static str,
    },
    /// `A` is not positive definite: either `pᵀ A p ≤ 0`, or the multigrid setup proved it.
    #[error(
        "{method} requires a positive definite matrix, but this matrix is not: {evidence} \
         (iteration {iteration})"
    )]
    Indefinite {
        /// The method that was running.
        method: MethodName,
        /// The iteration at which the failure was detected.
        iteration: u64,
        /// A human-readable account of what shows that `A` is not positive definite.
        evidence: String,
    },
    /// The residual norm grew too much, or is no longer finite.
    #[error(
        "{method} diverged: the residual norm grew from {:.4} to {:.4} by iteration {iteration}",
        Decimal(*from),
        Decimal(*to)
    )]
    Diverged {
        /// The method that was running.
        method: MethodName,
        /// The iteration at which the failure was detected.
        iteration: u64,
        /// The earlier residual norm from which the growth is measured.
        from: f64,
        /// The residual norm at `iteration`, or `f64::MAX` if it is not finite.
        to: f64,
    },
    /// The residual norm decreases too slowly for the method to be worth continuing.
    #[error(
        "{method} stagnated at residual norm {:.4}, which decreased by less than \
         {expected_fall_percent}% over the last {window} iterations",
        Decimal(*residual_norm)
    )]
    Stagnated {
        /// The method that was running.
        method: MethodName,
        /// `‖b − A x‖₂` when the solve stopped.
        residual_norm: f64,
        /// The number of iterations over which progress was measured.
        window: u64,
        /// The reduction of the residual norm, in percent, that was required within `window`.
        expected_fall_percent: u32,
    },
    /// `A` is singular to working precision, and neither a solution nor a proof that there is none
    /// was found.
    #[error(
        "could not determine whether a solution exists: the matrix is numerically singular, {evidence}"
    )]
    Singular {
        /// A human-readable clause that states how the singularity was detected.
        evidence: String,
    },
    /// `A` is singular and `b` is not in its range, so the system has no solution. Also reported if
    /// the solution overflows `f64`.
    #[error("{evidence}")]
    Inconsistent {
        /// A human-readable account of why there is no solution.
        evidence: String,
        /// Advice on how to change the system so that it has a solution.
        hint: String,
    },
    /// The residual stopped improving above the tolerance, and rounding errors are too large to
    /// accept `x`.
    #[error(
        "the tolerance is not attainable in double precision: the residual norm is \
         {:.4}, and rounding errors alone can cause {:.4}",
        Decimal(*residual_norm),
        Decimal(*rounding_limit)
    )]
    PrecisionLimit {
        /// `‖b − A x‖₂` when the solve stopped.
        residual_norm: f64,
        /// The residual norm that rounding errors alone can cause.
        rounding_limit: f64,
    },
    /// The preconditioner cannot be set up for this matrix.
    #[error("preconditioner `{preconditioner}` is not suitable for this matrix: {evidence}")]
    Unsuitable {
        /// The preconditioner whose setup failed.
        preconditioner: PreconditionerName,
        /// A human-readable account of why the setup failed.
        evidence: String,
    },
    /// The solve would need more memory than `max_memory_bytes` allows.
    #[error("{}", describe_shortage(*needed_bytes, *limit_bytes))]
    OutOfMemoryBudget {
        /// The estimated memory requirement, or `u64::MAX` if the indices of a factor would overflow.
        needed_bytes: u64,
        /// The limit that it exceeds.
        limit_bytes: u64,
    },
    /// The stored system is corrupted, and there is no second copy to restore it from.
    #[error(
        "memory corruption detected: the stored system differs from the accepted data (corrupted \
         rows: {rows}, starting at row {first_row})"
    )]
    Corrupted {
        /// The number of corrupted rows.
        rows: usize,
        /// The zero-based index of the first corrupted row.
        first_row: usize,
    },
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

fn describe_shortage(needed_bytes: u64, limit_bytes: u64) -> String {
    if needed_bytes == u64::MAX {
        return "the factor is too large for 32-bit indices".to_owned();
    }
    format!(
        "memory limit exceeded: the solve needs {}, but `max_memory_bytes` is {}",
        ByteSize(needed_bytes),
        ByteSize(limit_bytes)
    )
}

/// Why a method cannot start on a system. Where a variant has an `alternative`, it is the method
/// that [`Error::hint`](crate::Error::hint) recommends instead.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum MethodError {
    /// The method or its preconditioner divides by the diagonal, which has a zero or missing entry.
    #[error(
        "{method} requires a nonzero diagonal, but the diagonal entry of row {row} is zero or \
         missing"
    )]
    ZeroDiagonal {
        /// A human-readable name of the method or preconditioner that needs the diagonal.
        method: String,
        /// The zero-based index of the first row with a zero diagonal entry.
        row: usize,
        /// The method to use instead.
        alternative: MethodName,
    },
    /// Conjugate gradients was requested for a matrix that is not symmetric.
    #[error(
        "cg requires a symmetric matrix, but entry ({row}, {col}) is {value} and entry ({col}, \
         {row}) is {mirrored}"
    )]
    NotSymmetric {
        /// The zero-based row of an entry that differs from its mirror image.
        row: usize,
        /// The zero-based column of that entry.
        col: usize,
        /// The entry at `(row, col)`.
        value: f64,
        /// The entry at `(col, row)`, or 0 if it is not stored.
        mirrored: f64,
        /// The method to use instead.
        alternative: MethodName,
    },
    /// A diagonal entry is negative or zero, which proves that `A` is not positive definite.
    #[error(
        "cg requires a positive definite matrix, but diagonal entry {row} is {}",
        Decimal(*value)
    )]
    NotPositiveDefinite {
        /// The zero-based row of the diagonal entry.
        row: usize,
        /// The diagonal entry, or 0 if it is not stored.
        value: f64,
        /// The method to use instead.
        alternative: MethodName,
    },
    /// Jacobi or Gauss-Seidel was requested for a matrix that it does not support, such as a
    /// symmetric indefinite matrix that is not an H-matrix.
    #[error("{method} is not suitable for this matrix: {evidence}")]
    UnsuitableMatrix {
        /// The requested method.
        method: MethodName,
        /// A human-readable account of the property of `A` that rules the method out.
        evidence: String,
        /// The method to use instead.
        alternative: MethodName,
    },
    /// The method cannot be combined with the preconditioner.
    #[error("{method} does not support the preconditioner `{preconditioner}`")]
    UnsupportedPreconditioner {
        /// The requested method.
        method: MethodName,
        /// The requested preconditioner.
        preconditioner: PreconditionerName,
    },
    /// The initial guess does not have one entry per unknown.
    #[error("initial guess: expected length {expected} (one entry per unknown), found {found}")]
    GuessLength {
        /// The number of unknowns.
        expected: usize,
        /// The length of the initial guess.
        found: usize,
    },
    /// The initial guess contains NaN or an infinity.
    #[error("initial guess, entry {index}: expected a finite number, found {value}")]
    GuessNotFinite {
        /// The zero-based index of the first such entry.
        index: usize,
        /// The value of that entry.
        value: f64,
    },
    /// A solver option is out of range.
    #[error(transparent)]
    Option(#[from] crate::types::options::OptionError),
}

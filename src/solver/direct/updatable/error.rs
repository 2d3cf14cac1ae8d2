//! Errors from planning, factorizing and updating an updatable factor.

use crate::types::decimal::{ByteSize, Decimal};

/// An error from planning or computing a factorization. A failed refactorization leaves the
/// previous factor intact.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
#[expect(unnameable_types, reason = "callers see only its message")]
pub enum FactorizationError {
    #[error("an updatable factor would need {}, but the limit is {}", ByteSize(*needed_bytes), ByteSize(*limit_bytes))]
    OutOfMemoryBudget { needed_bytes: u64, limit_bytes: u64 },
    #[error(
        "the factorization would need {:.2} operations, but the limit is {:.2}; try an iterative \
         method such as `gmres`",
        Decimal(*flops),
        Decimal(*limit)
    )]
    OutOfWorkBudget { flops: f64, limit: f64 },
    /// The factor is too large for 32-bit indices.
    #[error(
        "the factor would have {entries} entries, too many for 32-bit indices; try an iterative \
         method such as `gmres`"
    )]
    TooManyEntries { entries: u64 },
    /// The pivot of `row` is zero or lost to cancellation. The factorization does not exchange
    /// rows.
    #[error(
        "the pivot of row {row} is numerically zero ({:.3}, from terms of magnitude \
         {:.3}); the matrix is singular or needs pivoting, so check that it is nonsingular, or \
         try method `gmres`",
        Decimal(*pivot),
        Decimal(*magnitude)
    )]
    VanishingPivot { row: usize, pivot: f64, magnitude: f64 },
    /// Element growth has made the factors too inaccurate to represent `A`.
    #[error(
        "the factorization has a backward error of {backward_error:.2e}, but the limit is \
         {limit:e}; the matrix needs pivoting, so try method `gmres`"
    )]
    Inaccurate { backward_error: f64, limit: f64 },
    /// `A` has an entry outside the sparsity pattern that was computed for the factor.
    #[error(
        "entry ({row}, {col}) is outside the planned sparsity pattern, so the factor needs a \
         new ordering; create a new solver for this matrix"
    )]
    OutsideFill { row: usize, col: usize },
    #[error("the factorization was cancelled on request; no action is needed")]
    Cancelled,
    #[error(
        "expected a system of order {expected} as in the factorization plan, found {found}; please \
         report this bug"
    )]
    DimensionMismatch { expected: usize, found: usize },
}

impl FactorizationError {
    /// Returns whether the error is due to the sparsity pattern, so that changing stored values
    /// cannot fix it.
    pub(crate) fn is_structural(&self) -> bool {
        match self {
            Self::OutOfMemoryBudget { .. }
            | Self::OutOfWorkBudget { .. }
            | Self::TooManyEntries { .. } => true,
            Self::VanishingPivot { .. }
            | Self::Inaccurate { .. }
            | Self::OutsideFill { .. }
            | Self::Cancelled
            | Self::DimensionMismatch { .. } => false,
        }
    }
}

/// An error from updating or reading an updatable factor. The factor is left unchanged, bit for
/// bit.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum FactorUpdateError {
    #[error(
        "entry ({row}, {col}) is outside the {order} by {order} matrix; use indices below {order}"
    )]
    OutOfBounds { row: usize, col: usize, order: usize },
    #[error("change to an entry of `A` or `b`: expected a finite number, found {found}")]
    NotFinite { found: f64 },
    /// The updated entry of `A` is outside the sparsity pattern of the factor, so it cannot be
    /// applied in place. Plan and factorize the updated matrix instead.
    #[error(
        "entry ({row}, {col}) is outside the sparsity pattern of the factor; the solver \
         recovers automatically, so no action is needed"
    )]
    OutsideFill { row: usize, col: usize },
    /// Updating the factor in place would shrink the pivot of `row` to `pivot_ratio` times its
    /// value, losing it to rounding. Factorize the updated matrix instead.
    #[error(
        "the pivot of row {row} would shrink to {:.3} times its value; the solver recovers \
         automatically, so no action is needed",
        Decimal(*pivot_ratio)
    )]
    VanishingPivot { row: usize, pivot_ratio: f64 },
    /// Updating the factor or computing `x` from it produced a value in `row` that is too large or
    /// not finite.
    #[error("the result for row {row} is not finite; rescale the system")]
    Overflow { row: usize },
}

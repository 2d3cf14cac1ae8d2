//! Errors of the multigrid setup.

use crate::types::decimal::{ByteSize, Decimal};

/// The reason why a multigrid hierarchy could not be built. The partial hierarchy is discarded.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub(crate) enum AmgError {
    /// A diagonal entry is not positive. A missing entry is reported as 0.
    #[error("amg requires a positive diagonal, but diagonal entry {row} is {}", Decimal(*value))]
    NonPositiveDiagonal { row: usize, value: f64 },
    /// An off-diagonal entry is too large. `ratio` is `|aᵢⱼ| / √(aᵢᵢ aⱼⱼ)`; a ratio above 1 proves
    /// that a symmetric matrix is not positive definite.
    #[error(
        "entry ({row}, {col}) is {:.4} times the geometric mean of its diagonal entries \
         (limit: {})",
        Decimal(*ratio),
        Decimal(*limit)
    )]
    LargeOffDiagonal { row: usize, col: usize, ratio: f64, limit: f64 },
    /// Positive entries make up too much of the total off-diagonal magnitude. Aggregation assumes
    /// that the slowest error mode is constant, which is then false.
    #[error(
        "positive entries make up a fraction of {fraction:.2} of the off-diagonal weight (limit: \
         {limit})"
    )]
    PositiveOffDiagonals { fraction: f64, limit: f64 },
    /// The matrix of a level is not positive definite. Level 0 is `A`.
    #[error(
        "multigrid level {level} is not positive definite: the diagonal entry or pivot of row \
         {row} is {:.4}", Decimal(*pivot)
    )]
    Indefinite { level: usize, row: usize, pivot: f64 },
    #[error("multigrid level {level} is singular: column {row} has no pivot")]
    Singular { level: usize, row: usize },
    #[error(
        "coarsening causes too much fill-in: levels 0 to {level} have {entries} entries, more \
         than {limit} times as many as the matrix"
    )]
    ExcessiveFill { level: usize, entries: u64, limit: u64 },
    #[error(
        "multigrid setup needs {}, which exceeds max_memory_bytes = {}", ByteSize(*needed_bytes), ByteSize(*limit_bytes)
    )]
    OutOfMemoryBudget { needed_bytes: u64, limit_bytes: u64 },
    #[error("multigrid setup was cancelled on request; no action is needed")]
    Cancelled,
}

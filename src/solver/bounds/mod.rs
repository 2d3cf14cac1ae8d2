//! Proven error bounds and integrity checks: the scaling vector that proves `A` to be an H-matrix,
//! the error bounds that follow from it, row checksums, and residual checks.
//!
//! The caller decides when to search for a scaling vector and what to do without one.

pub(crate) mod componentwise;
pub(crate) mod digest;
mod repair;
pub(crate) mod replica;
pub(crate) mod residual_gap;
pub(crate) mod rounding;
pub(crate) mod scaling_vector;
pub(crate) mod search;

pub use componentwise::{ComponentwiseBound, Residual};
pub use scaling_vector::{ScalingVector, ScalingVectorError};
pub(crate) use search::search_cancellable;
pub use search::{SearchLimits, find};

//! What can be proven about an `x` or one entry of it: the witness that `A` is an H-matrix, the error
//! bound that follows, and single entries found without a solve.
//!
//! Nothing here decides when to look for a witness or what to do without one: that is the session's.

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

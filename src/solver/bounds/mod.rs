//! What can be proven about an `x` or one entry of it: the witness that `A` is an H-matrix, the error
//! bound that follows, and single entries found without a solve.
//!
//! Nothing here decides when to look for a witness or what to do without one: that is the session's.

pub(crate) mod bound;
pub(crate) mod digest;
pub(crate) mod directed;
pub(crate) mod loss;
mod repair;
pub(crate) mod replica;
pub(crate) mod search;
pub(crate) mod witness;

pub use bound::{ErrorBound, Residual};
pub(crate) use search::search_unless;
pub use search::{SearchLimits, find};
pub use witness::{Witness, WitnessFault};

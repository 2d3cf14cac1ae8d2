//! An incremental sparse linear solver.

pub mod advanced;
pub mod gallery;

pub mod analysis;
pub mod bounds;
mod cold;
pub mod direct;
pub mod entries;
pub mod live;
mod method;
pub mod preconditioner;
pub mod sparse;
mod types;

pub use sparse::system::CsrMatrix;
pub use types::accuracy::{Accuracy, BoundKind, StatedBound};
pub use types::cancel::CancelToken;
pub use types::options::{MethodName, Options, PreconditionerName, Sweep, UnknownName};
pub use types::undetermined::{Freedom, Undetermined};
pub use types::update::{Change, Update};

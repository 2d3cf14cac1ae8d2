//! An incremental sparse linear solver.

pub mod advanced;
pub mod gallery;

pub mod analysis;
pub mod bounds;
mod cold;
pub mod direct;
pub mod entries;
mod error;
mod hint;
pub mod live;
mod method;
mod phase;
pub mod preconditioner;
mod solver;
pub mod sparse;
mod types;

pub use error::{Error, ErrorKind};
pub use solver::{Solution, Solver, Status, solve};
pub use sparse::input::Matrix;
pub use sparse::system::CsrMatrix;
pub use types::accuracy::{Accuracy, BoundKind, StatedBound};
pub use types::cancel::CancelToken;
pub use types::options::{MethodName, Options, PreconditionerName, Sweep, UnknownName};
pub use types::undetermined::{Freedom, Undetermined};
pub use types::update::{Change, Update};

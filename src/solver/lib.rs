//! An incremental sparse linear solver. It keeps `A x = b` solved by reusing its work while `A` and
//! `b` change. A [`Solver`] is such a live system, and reports an [error bound](#error-bounds).
//!
//! ```
//! use weir_solver::{Matrix, Options, Solver, Update};
//!
//! fn main() -> Result<(), weir_solver::Error> {
//!     let entries = [(0, 0, 4.0), (0, 1, -1.0), (1, 0, -1.0), (1, 1, 3.0)];
//!     let a = Matrix::from_triplets(2, entries);
//!     let mut solver = Solver::new(a, [3.0, 2.0], Options::default())?;
//!     solver.settle()?; // x = [1, 1]
//!
//!     solver.apply(Update::new().add_b(0, 4.0).set_entry(1, 1, 4.0))?;
//!     let (x, bound) = (solver.x()?, solver.error_bound()); // x = [2, 1]
//!     println!("x = {x:?} ± {bound}");
//!     assert!((x[0] - 2.0).abs() <= bound.absolute);
//!     Ok(())
//! }
//! ```
//!
//! # A Newton loop
//!
//! If all values of `A` change at once, use a [`Factorization`]. It analyzes the pattern once, and
//! checks every solution by its backward error. This loop solves `x² + y = 3` and `x + y² = 5`:
//!
//! ```
//! use weir_solver::{Factorization, MatrixRef};
//!
//! let jacobian = |[x, y]: [f64; 2]| [2.0 * x, 1.0, 1.0, 2.0 * y];
//! let mut point = [2.0, 3.0];
//! let values = jacobian(point);
//! let mut lu = Factorization::new(MatrixRef::from_csr(2, &[0, 2, 4], &[0, 1, 0, 1], &values))?;
//! for _ in 0..8 {
//!     let [x, y] = point;
//!     let mut step = [3.0 - x * x - y, 5.0 - x - y * y];
//!     lu.refactorize(&jacobian(point))?;
//!     lu.solve_in_place(&mut step)?;
//!     point = [x + step[0], y + step[1]];
//! }
//! assert!((point[0] - 1.0).abs() < 1e-14 && (point[1] - 2.0).abs() < 1e-14);
//! # Ok::<(), weir_solver::Error>(())
//! ```
//!
//! # Where to start
//!
//! | task | use |
//! |---|---|
//! | solve once | [`solve`] |
//! | keep a system solved | [`Solver`], [`Update`] |
//! | define a system by named edges, and read flows | [`Network`], [`Solver::outputs`] |
//! | screen outages, or rank what influences an output | [`WhatIf`] |
//! | factorize, refactorize and solve a real or complex system | [`Factorization`], [`MatrixRef`] |
//! | solve for many right-hand sides, or with `Aᵀ` | [`Factorization`], [`Solver::solve_block`] |
//! | factorize `A = L Lᵀ`, or sample with covariance `A⁻¹` | [`Cholesky`] |
//! | compute entries of `A⁻¹` | [`Factorization::inverse_diagonal`], [`Factorization::selected_inverse`] |
//! | count the negative eigenvalues of a symmetric matrix | [`Factorization::inertia`] |
//! | compute a determinant | [`slogdet`], [`Factorization::slogdet`] |
//! | supply `A` as triplets, CSR or CSC arrays, or an `sprs` matrix | [`Matrix`] |
//! | factorize a sparse matrix of `faer` or `sprs` | [`MatrixRef`] |
//! | choose a method, tolerance or memory limit | [`Options`] |
//! | check the accuracy of `x` | [`ErrorBound`], [`Accuracy`] |
//! | limit the duration of a call, or cancel it | [`Solver::step`], [`CancelToken`] |
//! | handle a singular system or invalid input | [`Error`], [`Undetermined`] |
//! | generate test systems | [`gallery`] |
//! | schedule and verify the work, as a server does | [`advanced`] |
//!
//! `A` is square, and a [`Solver`] works in `f64`. The default method analyzes `A` and chooses
//! among sparse LDLᵀ and LU factorizations, Gauss-Seidel, and CG, BiCGStab and GMRES with Jacobi,
//! SSOR, ILU or algebraic multigrid preconditioning.
//!
//! The `examples` directory contains a power grid with changing loads, and implicit time stepping
//! for the heat equation.
//!
//! # Cost of an update
//!
//! | system | strategy | work for one edit |
//! |---|---|---|
//! | strongly diagonally dominant, with local structure | relaxation near the edit | independent of the size of the system |
//! | sparse factors: power grids, small 2D meshes | factor update | about one solve with the factor |
//! | edits affect all of `x`: PageRank, 3D meshes | warm-started iteration | up to a solve from scratch |
//!
//! The manual's benchmark page, `docs/reference/benchmarks.md` in the repository, has measurements.
//! The looser [`Options::tolerance`] and [`Options::update_tolerance`] are, the more local an
//! update stays.
//!
//! # Error bounds
//!
//! A bound is [proven](BoundKind::Proven) if `A` is strictly diagonally dominant by rows or by
//! columns. Once a [`Solver`] has been updated, it also searches for a proof for other H-matrices,
//! such as grounded networks. Otherwise the bound is [estimated](BoundKind::Estimated), or
//! [missing](BoundKind::None) if no estimate is possible. A proven bound
//! can be much larger than the estimate for the same `x`.
//!
//! # Features
//!
//! | feature | default | effect |
//! |---|---|---|
//! | `rayon` | yes | Runs large products and setups on the rayon thread pool. The results are bit-identical. |
//! | `serde` | no | Derives `Serialize` and `Deserialize` for updates, accuracy reports and method names. |
//! | `schemars` | no | Derives `JsonSchema` for analyses, diagnoses and method names. Implies `serde`. |

#![warn(missing_docs)]
#![warn(unnameable_types, clippy::self_named_module_files)]

pub mod advanced;
pub mod gallery;

mod accuracy;
mod analysis;
mod api;
mod diagnose;
mod direct;
mod driver;
mod entries;
mod error;
mod factorization;
mod iterative;
mod network;
mod planner;
mod sparse;
mod system;
#[cfg(test)]
mod tests;
mod types;
mod what_if;

// Lets `tests/oracle.rs`, which is shared with the server's tests, refer to this crate as
// `weir_solver`.
#[cfg(test)]
extern crate self as weir_solver;

pub use api::{Solution, Solver, Status, solve};
pub use direct::determinant::{Complex64, LogDeterminant};
pub use direct::{EliminationOrder, FactorCost};
pub use error::{Error, ErrorKind};
pub use factorization::{
    BlockSolution, Budgeted, Cached, Cholesky, DiagonalKind, Factorization, FactorizationCache,
    FactorizationOptions, Fallback, Inertia, InverseDiagonal, InverseEntries, InversionOptions,
    MatrixRef, Refine, Reuse, Scalar, SelectedInverse, SolveOptions, SolveReport, SparseIndex,
    SymbolicFactorization, Triangle, slogdet, slogdet_with, solve_triangular,
};
/// The version of `faer` whose matrices this crate accepts.
pub use faer;
pub use network::Network;
pub use network::islands::Island;
pub use network::outputs::{LimitState, OutputSelection, OutputValue};
pub use sparse::csr::CsrMatrix;
pub use sparse::input::Matrix;
/// The version of `sprs` whose matrices this crate accepts.
pub use sprs;
pub use types::assignments::Assignments;
pub use types::cancel::CancelToken;
pub use types::error_bound::{Accuracy, BoundKind, ErrorBound};
pub use types::input::Input;
pub use types::network::{
    Edge, EdgeChange, Ground, Id, Limits, NetworkDefinition, NetworkEdits, NetworkError,
    NetworkField, Output,
};
pub use types::options::{MethodName, Options, ParseNameError, PreconditionerName, Sweep};
pub use types::orientation::Orientation;
pub use types::undetermined::{Freedom, Undetermined};
pub use types::update::{Change, Update};
pub use what_if::report::{CaseMethod, CaseResult, Report, ViolationCounts};
pub use what_if::sensitivities::{
    BSensitivity, EdgeSensitivity, EntrySensitivity, InputSensitivity, Sensitivities,
};
pub use what_if::{CaseFlows, WhatIf};

//! Smoothed-aggregation algebraic multigrid: `z ≈ A⁻¹ r` in a number of operations that follows the
//! entries of `A`, with a quality that hardly depends on n. For M-matrices and their kin (Poisson,
//! heat, resistor networks, graph Laplacians, upwind convection), symmetric or not.
//!
//! The hierarchy is kept in f32, because it is only a preconditioner: the method in f64 around it decides
//! how exact the answer is. Each level is scaled to a unit diagonal, which keeps its numbers near 1 and takes
//! the division out of the smoother. Owns set-up and cycle; which system deserves it is decided elsewhere.
//!
//! Source: Vaněk, Mandel and Brezina, *Computing* 56 (1996) 179.

mod aggregation;
mod blocks;
mod budget;
mod coarsest;
mod cycle;
mod error;
mod galerkin;
mod hierarchy;
mod level_matrix;
mod prolongation;

pub use error::AmgError;
pub use hierarchy::Hierarchy;
pub use level_matrix::Symmetry;

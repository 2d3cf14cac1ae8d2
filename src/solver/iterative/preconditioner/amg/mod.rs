//! Smoothed-aggregation algebraic multigrid (AMG). Computes `z ≈ A⁻¹ r` in O(nnz), with a quality
//! that is nearly independent of n. It suits symmetric and nonsymmetric M-matrices and similar
//! ones: Poisson and heat equations, resistor networks, graph Laplacians and upwind convection.
//!
//! The hierarchy is stored in f32, because it is only a preconditioner: the outer f64 method
//! determines the accuracy. Each level is scaled to a unit diagonal, which keeps values near 1 and
//! removes the division from the smoother. `driver::selection` decides when multigrid is used.
//!
//! Source: Vaněk, Mandel and Brezina, *Computing* 56 (1996) 179.

mod aggregation;
mod blocks;
mod budget;
mod coarsening;
mod coarsest;
mod cycle;
mod error;
mod galerkin;
mod hierarchy;
mod level_matrix;
mod prolongation;

pub(crate) use error::AmgError;
pub(crate) use hierarchy::Hierarchy;
pub(crate) use level_matrix::Symmetry;
pub(crate) use level_matrix::is_applicable;

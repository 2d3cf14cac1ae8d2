//! Geometry for pictures of a system: positions for its unknowns, and its sparsity pattern.

pub mod picture;
pub mod sparsity;

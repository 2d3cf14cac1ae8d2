//! Geometry for visualizing a system: node positions for its unknowns, and its sparsity pattern.

pub mod picture;
pub mod sparsity;

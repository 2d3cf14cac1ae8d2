//! Geometry for visualizing a system: node positions for its unknowns, and its sparsity pattern.

#![warn(clippy::print_stderr, clippy::print_stdout)]

pub mod picture;
pub mod sparsity;

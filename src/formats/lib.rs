//! Readers and writers for sparse systems: Matrix Market, Harwell-Boeing, NumPy, and CSV tables of
//! edges, injections and vectors.
//!
//! [`matrix_file`] detects the format of a matrix or vector from its first bytes.

#![warn(missing_docs)]

pub mod edge_table;
pub mod matrix_file;
pub mod matrix_market;
pub mod numpy;
mod signatures;
pub mod spelling;
pub mod table;
pub mod text;
pub mod vector_table;

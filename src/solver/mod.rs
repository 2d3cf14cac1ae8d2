//! Pure numerics: systems, their analysis, methods, preconditioners, residuals. No clock, no I/O, no
//! async, no actor: time and randomness arrive as arguments, so everything here is a plain function.
//!
//! `sprs` stores matrices, `faer` orders and factorises them. All other numeric code is our own and works on raw
//! slices.

pub mod accuracy;
pub mod amg;
pub mod analysis;
pub mod assembly;
pub mod change_tracker;
pub mod correction;
pub mod engine;
pub mod gallery;
pub mod live;
pub mod matrix_file;
pub mod matrix_market;
pub mod memory_fault;
pub mod numpy;
pub mod options;
pub mod outcome;
pub mod picture;
pub mod probe;
pub mod proof;
pub mod replica;
pub mod solved;
pub mod sparsity;
pub mod system;
pub mod undetermined;
pub mod updatable_factor;

mod digest;
mod error_free;
mod floating;
mod huge_pages;
mod iterate;
mod kernel;
mod loss;
mod method;
mod null_space;
mod preconditioner;
mod residual;
mod scaling;
mod snapshot;
mod stencils;
mod upper_half;
mod watch;

//! Deterministic simulation: runs the server's actors in virtual time with injected faults, and
//! checks invariants. The same scenario and seed always produce a byte-identical trace.

#![warn(clippy::print_stderr, clippy::print_stdout)]

pub mod checks;
mod clients;
pub mod cluster;
pub mod minimize;
pub mod runner;
pub mod scenario;
pub mod trace;

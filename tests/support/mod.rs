//! Helpers that `tests/it/` and `tests/tools/` share, and the oracles of the solver's tests.
//!
//! For the tests in `tests/it/`, they start no tool, except Redis and curl in relayed mode.

pub mod deploy;
pub mod http;
pub mod live_sessions;
pub mod redis;
pub mod simulation;
pub mod storage;
pub mod sweep;
pub mod system;
pub mod terminal;
pub mod wait;

#[path = "../../src/solver/tests/oracle.rs"]
mod oracle;

pub use oracle::*;

/// The allocator of the `weir` binary, so that in-process servers behave like it.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

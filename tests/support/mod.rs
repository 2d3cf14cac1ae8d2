//! Helpers that `tests/it/` and `tests/tools/` share, and the oracles of the solver's tests.
//!
//! For the tests in `tests/it/`, they start no tool, except Redis and curl in relayed mode.

pub(crate) mod deploy;
pub(crate) mod http;
pub(crate) mod live_sessions;
pub(crate) mod redis;
pub(crate) mod simulation;
pub(crate) mod storage;
#[path = "../../src/solver/tests/sweep.rs"]
pub(crate) mod sweep;
pub(crate) mod system;
pub(crate) mod terminal;
pub(crate) mod wait;

#[path = "../../src/solver/tests/oracle.rs"]
mod oracle;

pub(crate) use oracle::*;

/// The allocator of the `weir` binary, so that in-process servers behave like it.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

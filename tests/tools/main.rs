//! Integration tests that need Redis, a browser, Python or other tools, and those that take long.
//! The modules have the same names as in `tests/it/`.
//!
//! Run them with `.ci/run tools`. It uses nextest, which gives each test its own process.

mod cli_cluster;
mod deploy;
mod http;
mod links;
mod simulation;
mod storage;
mod terminal;

#[allow(dead_code, reason = "each target uses only some of the helpers")]
#[path = "../support/mod.rs"]
mod support;

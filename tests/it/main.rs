//! Integration tests of externally visible behavior, with one module per topic. They need only a
//! POSIX shell and coreutils; those that need other programs are in `tests/tools/`.
//!
//! `cargo test` runs them as threads of one process. A test must not measure or change the state of
//! that process, and must stop what it starts.

mod cases;
mod certificates;
mod cli_analyze;
mod cli_demo;
mod cli_entries;
mod cli_help;
mod cli_solve;
mod cli_what_if;
mod compatibility;
mod deploy;
mod evicted_sessions;
mod eviction;
mod features;
mod feeds;
mod files;
mod fuzz;
mod group_commits;
mod http;
mod isolation;
mod layers;
mod lifetime;
mod live_sessions;
mod node;
mod numpy;
mod persistence;
mod pipes;
mod quanta;
mod resume;
mod saved_files;
mod shared_storage;
mod simulation;
mod storage;
mod terminal;
mod users_text;
mod wire;

#[allow(dead_code, reason = "each target uses only some of the helpers")]
#[path = "../support/mod.rs"]
mod support;

//! Integration tests of externally visible behavior, built as one binary with one module per topic.
mod cases;
mod cli_analyze;
mod cli_cluster;
mod cli_demo;
mod cli_entries;
mod cli_help;
mod cli_solve;
mod deploy;
mod eviction;
mod files;
mod folder;
mod fuzz;
mod http;
mod isolation;
mod layers;
mod links;
mod live_sessions;
mod node;
mod numpy;
mod persistence;
mod pipes;
mod quanta;
mod resume;
mod simulation;
mod storage;
mod support;
mod sweep;
mod system;
mod terminal;
mod wire;

/// The allocator of the `weir` binary, so that in-process servers behave like it.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

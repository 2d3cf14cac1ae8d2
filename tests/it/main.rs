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
mod fuzz;
mod http;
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
mod terminal;
mod wire;

/// The allocator of the `weir` binary, because tests measure the memory of in-process servers.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

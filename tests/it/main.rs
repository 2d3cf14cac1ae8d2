//! What a client, a peer or a mathematician sees. One binary, one module per theme.
mod amg;
mod analysis;
mod cases;
mod cli_analyze;
mod cli_cluster;
mod cli_demo;
mod cli_entries;
mod cli_solve;
mod dense_rows;
mod deploy;
mod drift;
mod files;
mod fuzz;
mod http;
mod keeping;
mod kinds;
mod layers;
mod links;
mod live;
mod live_engine;
mod live_sessions;
mod matrix_market;
mod methods;
mod multigrid;
mod node;
mod numpy;
mod parking;
mod path;
mod pipes;
mod proof;
mod resume;
mod simulation;
mod storage;
mod support;
mod sweep;
mod systems;
mod terminal;
mod wire;

/// The allocator of the `weir` binary, because tests measure the memory of in-process servers.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

//! Benchmarks of a cluster with a shared Redis store. `cargo bench --bench cluster` lists them.
#![allow(clippy::disallowed_methods, reason = "benchmarks run in real time")]

#[path = "../harness/mod.rs"]
mod harness;
#[path = "../harness/http.rs"]
mod http;
#[path = "../harness/process.rs"]
mod process;

mod certificates;
mod failover;
mod relay;

/// Cluster benchmarks. All require redis-server
#[derive(clap::Subcommand)]
enum Benchmark {
    /// Relayed requests compared with direct requests to the session's owner
    Relay {
        /// Number of updates per storm and of frames per stream; at most 400,000
        #[arg(long, default_value_t = 300_000)]
        count: u32,
    },
    /// Time from SIGTERM until another node accepts updates for every session
    Failover {
        #[arg(long, default_value_t = 20)]
        sessions: usize,
    },
    /// CPU time and latency of quorum certificates with four validators
    Certificates {
        /// Number of updates per storm
        #[arg(long, default_value_t = 150_000)]
        updates: u32,
        /// Number of certificates to request
        #[arg(long, default_value_t = 500)]
        requests: u32,
    },
}

fn main() {
    match harness::selected_benchmark() {
        Benchmark::Relay { count } => relay::run(count),
        Benchmark::Failover { sessions } => failover::run(sessions),
        Benchmark::Certificates { updates, requests } => certificates::run(updates, requests),
    }
}

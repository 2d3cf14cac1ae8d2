//! Benchmarks of one server, over loopback HTTP. `cargo bench --bench server` lists them.
#![allow(clippy::disallowed_methods, reason = "benchmarks run in real time")]

#[path = "../harness/mod.rs"]
mod harness;
#[path = "../harness/http.rs"]
mod http;
#[path = "../harness/process.rs"]
mod process;

mod alarms;
mod client_recording;
mod endpoint;
mod fanout;
mod history;
mod homemade;
mod inputs;
mod load;
mod open_loop;
mod parse;
mod requests;
mod storm;
mod streams;
mod verification;

use harness::systems::System;
use process::Process;

/// Benchmarks of one server
#[derive(clap::Subcommand)]
enum Benchmark {
    /// Parsing of requests and updates, compared with serde_json
    Parse,
    /// Time from a request to the first and the last frame of its stream
    FirstFrame,
    /// Frames per second through concurrent streams
    Frames {
        #[arg(long, default_value_t = 1)]
        streams: u32,
        /// Total iterations over all solves; at most 400,000 per solve
        #[arg(long, default_value_t = 400_000)]
        iterations: u32,
    },
    /// Acknowledgement latency, staleness and throughput in a cost storm
    Storm {
        #[arg(default_values = ["dominant-10k", "power-grid"])]
        systems: Vec<System>,
        /// Updates per second
        #[arg(long, default_value_t = 50_000)]
        rate: u64,
        #[arg(long, default_value_t = 10)]
        seconds: u64,
        /// Number of entries that the subscriber follows [default: all]
        #[arg(long)]
        follow: Option<usize>,
    },
    /// CPU time per update of a diagonal system, which is almost all overhead
    Overhead {
        /// Updates per second
        #[arg(long, default_value_t = 1_000)]
        rate: u64,
    },
    /// CPU time per report with few and many stored values, and per streamed value of an input
    Inputs {
        /// Reports or values in each timed run
        #[arg(long, default_value_t = 100_000)]
        lines: u32,
    },
    /// CPU time per update of the European grid, if every version is checked or only the latest
    Alarms {
        /// Updates in each timed run
        #[arg(long, default_value_t = 10_000)]
        updates: u32,
    },
    /// Time of a past read, and memory, with a history and with one ten times as long
    History {
        /// Updates in the shorter history
        #[arg(long, default_value_t = 100_000)]
        updates: u32,
        /// The servers' --memory-limit. With less than 1 GiB per core, they return freed memory at once
        #[arg(long)]
        memory_limit: Option<String>,
    },
    /// CPU time and latency of durable updates, beside a short Python service. Requires its packages
    Homemade(homemade::Arguments),
    /// Latency and memory with many sessions and subscribers
    Fanout(fanout::Arguments),
    /// Throughput and latency of a cluster under 1,000 sessions. Requires redis-server or --url
    Load(load::Arguments),
    /// Latency of /verify, and CPU time of a session's automatic checks
    Verification {
        #[arg(default_values = ["dominant-10k", "power-grid"])]
        systems: Vec<System>,
        #[arg(long, default_value_t = 5)]
        seconds: u64,
    },
    /// CPU time per request with and without an API key
    Authentication {
        #[arg(long, default_value_t = 10_000)]
        requests: u32,
    },
    /// CPU time per update with and without a scrape of the metrics every second
    Monitoring {
        #[arg(long, default_value_t = 30_000)]
        requests: u32,
    },
    /// Update latency with each store. Requires redis-server
    Persistence {
        #[arg(long, default_value_t = 2_000)]
        requests: u32,
    },
}

/// Starts a server without a store, with body limits that fit the largest standard system.
fn start_server() -> Process {
    Process::weir(&[
        "--store",
        "none",
        "--log-level",
        "error",
        "--max-body",
        "1GiB",
        "--max-body-memory",
        "2GiB",
    ])
}

fn main() {
    match harness::selected_benchmark() {
        Benchmark::Parse => parse::run(),
        Benchmark::FirstFrame => streams::first_frame(),
        Benchmark::Frames { streams, iterations } => streams::throughput(streams, iterations),
        Benchmark::Storm { systems, rate, seconds, follow } => {
            for system in systems {
                storm::run(system, rate, seconds, follow);
            }
        }
        Benchmark::Overhead { rate } => load::overhead(rate),
        Benchmark::Inputs { lines } => inputs::run(lines),
        Benchmark::Alarms { updates } => alarms::run(updates),
        Benchmark::History { updates, memory_limit } => {
            history::run(updates, memory_limit.as_deref())
        }
        Benchmark::Homemade(arguments) => homemade::run(&arguments),
        Benchmark::Fanout(arguments) => fanout::run(&arguments),
        Benchmark::Load(arguments) => load::run(&arguments),
        Benchmark::Verification { systems, seconds } => {
            for system in systems {
                verification::run(system, seconds);
            }
        }
        Benchmark::Authentication { requests } => requests::authentication(requests),
        Benchmark::Monitoring { requests } => requests::monitoring(requests),
        Benchmark::Persistence { requests } => requests::persistence(requests),
    }
}

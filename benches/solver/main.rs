//! Benchmarks of single solves. `cargo bench --bench solver` lists them.
#![allow(clippy::disallowed_methods, reason = "benchmarks run in real time")]

#[path = "../harness/mod.rs"]
mod harness;

mod entries;
mod files;
mod kernels;
mod methods;

use std::path::PathBuf;

use harness::single_threaded;
use harness::systems::System;

/// Benchmarks of single solves
#[derive(clap::Subcommand)]
enum Benchmark {
    /// Each method and preconditioner against `hybrid`
    Methods {
        #[arg(default_values = ["a", "e", "q"])]
        systems: Vec<System>,
    },
    /// `hybrid` against the fastest single method, on many kinds of systems
    Choice {
        /// Matrix Market files to use instead, each NAME.mtx with its NAME_b.mtx
        files: Vec<PathBuf>,
    },
    /// The matrix-vector product against sprs, memory bandwidth and the analysis
    Kernels {
        #[arg(default_values = ["c", "d"])]
        systems: Vec<System>,
    },
    /// Single entries of x against a full solve
    Entries {
        /// Approximate numbers of unknowns
        #[arg(default_values = ["10000", "1000000"])]
        orders: Vec<usize>,
    },
    /// Writes systems as Matrix Market files, for peers.sh
    Write {
        folder: PathBuf,
        #[arg(default_values = ["a", "b", "c", "d", "e", "g"])]
        systems: Vec<System>,
    },
    /// Solves one file and prints a line of JSON, for peers.sh
    File(files::Arguments),
}

fn main() {
    match harness::selected_benchmark() {
        Benchmark::Methods { systems } => {
            single_threaded(|| systems.into_iter().for_each(methods::all));
        }
        Benchmark::Choice { files } => single_threaded(|| methods::choice(&files)),
        Benchmark::Kernels { systems } => {
            single_threaded(|| systems.into_iter().for_each(kernels::run));
        }
        Benchmark::Entries { orders } => {
            single_threaded(|| orders.into_iter().for_each(entries::run));
        }
        Benchmark::Write { folder, systems } => files::write(&folder, &systems),
        Benchmark::File(arguments) => files::solve(&arguments),
    }
}

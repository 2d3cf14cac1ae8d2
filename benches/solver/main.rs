//! Benchmarks of single solves. `cargo bench --bench solver` lists them.
#![allow(clippy::disallowed_methods, reason = "benchmarks run in real time")]

#[path = "../harness/mod.rs"]
mod harness;

mod costs;
mod entries;
mod kernels;
mod methods;

use std::path::PathBuf;

use harness::single_threaded;
use harness::systems::System;

/// Benchmarks of single solves
#[derive(clap::Subcommand)]
enum Benchmark {
    /// Each method and preconditioner compared with `hybrid`
    Methods {
        #[arg(default_values = ["dominant-10k", "power-grid", "poisson2d-90k"])]
        systems: Vec<System>,
    },
    /// `hybrid` compared with the fastest single method, on many kinds of systems
    Choice {
        /// Matrix Market files to use instead, each NAME.mtx with its NAME_b.mtx
        files: Vec<PathBuf>,
    },
    /// The work that the solver counts for each kind of step, compared with its time
    Costs {
        #[arg(default_values = ["dominant-10k", "pagerank-65k", "power-grid", "poisson2d-90k"])]
        systems: Vec<System>,
    },
    /// The matrix-vector product compared with sprs, memory bandwidth and the analysis
    Kernels {
        #[arg(default_values = ["poisson2d-1m", "poisson3d-1m"])]
        systems: Vec<System>,
    },
    /// Single entries of x compared with a full solve
    Entries {
        /// Approximate numbers of unknowns
        #[arg(default_values = ["10000", "1000000"])]
        orders: Vec<usize>,
    },
}

fn main() {
    match harness::selected_benchmark() {
        Benchmark::Methods { systems } => {
            single_threaded(|| systems.into_iter().for_each(methods::all));
        }
        Benchmark::Choice { files } => single_threaded(|| methods::choice(&files)),
        Benchmark::Costs { systems } => {
            single_threaded(|| {
                for name in &systems {
                    costs::run(&name.to_string(), &name.build());
                }
            });
        }
        Benchmark::Kernels { systems } => {
            single_threaded(|| systems.into_iter().for_each(kernels::run));
        }
        Benchmark::Entries { orders } => {
            single_threaded(|| orders.into_iter().for_each(entries::run));
        }
    }
}

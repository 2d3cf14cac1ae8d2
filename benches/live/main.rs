//! Benchmarks of a `Solver` under updates. `cargo bench --bench live` lists them.
#![allow(clippy::disallowed_methods, reason = "benchmarks run in real time")]

#[path = "../harness/mod.rs"]
mod harness;

mod contenders;
mod generator;
mod ldlt;
mod peers;
mod rounds;

use contenders::{Incremental, Restart};
use generator::Target;
use harness::systems::System;
use ldlt::Ldlt;
use rounds::{Workload, compare};

/// Benchmarks of a Solver under updates
#[derive(clap::Subcommand)]
enum Benchmark {
    /// Incremental updates compared with a warm restart and a solve from scratch
    Updates {
        #[arg(default_values = ["dominant-10k", "power-grid", "pagerank-65k", "poisson2d-90k"])]
        systems: Vec<System>,
        #[command(flatten)]
        workload: Workload,
    },
    /// Updates of symmetric systems compared with faer's LDLᵀ factorization
    Faer {
        #[arg(default_values = ["power-grid", "poisson2d-90k"])]
        systems: Vec<System>,
        #[command(flatten)]
        workload: Workload,
    },
    /// Updates of b compared with PETSc, SciPy, Eigen, pyamg and PARDISO
    Peers {
        #[arg(default_values = ["dominant-10k", "power-grid", "pagerank-65k", "poisson2d-90k"])]
        systems: Vec<System>,
        #[command(flatten)]
        workload: Workload,
    },
    /// Single updates of the European power grid compared with CHOLMOD and KLU
    Suitesparse,
}

fn main() {
    harness::single_threaded(|| match harness::selected_benchmark() {
        Benchmark::Updates { systems, workload } => {
            compare(&systems, [Target::B, Target::Matrix], &workload, |system, options| {
                vec![
                    ("Solver", Box::new(Incremental::new(system, options))),
                    (
                        "Solver with error bound",
                        Box::new(Incremental::with_error_bound(system, options)),
                    ),
                    ("warm restart", Box::new(Restart::warm(system))),
                    ("solve from scratch", Box::new(Restart::cold())),
                ]
            });
        }
        Benchmark::Faer { systems, workload } => {
            compare(
                &systems,
                [Target::B, Target::SymmetricMatrix],
                &workload,
                |system, options| {
                    vec![
                        ("Solver", Box::new(Incremental::new(system, options))),
                        ("faer LDLᵀ", Box::new(Ldlt::new(system.matrix()))),
                    ]
                },
            );
        }
        Benchmark::Peers { systems, workload } => peers::iterative(&systems, &workload),
        Benchmark::Suitesparse => peers::suitesparse(),
    });
}

//! Benchmarks of a `Solver` under updates. `cargo bench --bench live` lists them.
#![allow(clippy::disallowed_methods, reason = "benchmarks run in real time")]

#[path = "../harness/mod.rs"]
mod harness;

mod changes;
mod contenders;
mod ldlt;
mod peers;
mod rounds;

use changes::Target;
use contenders::{Incremental, Restart};
use harness::systems::System;
use ldlt::Ldlt;
use rounds::{Load, compare};

/// Benchmarks of a Solver under updates
#[derive(clap::Subcommand)]
enum Benchmark {
    /// Updates against a warm restart and a solve from scratch
    Updates {
        #[arg(default_values = ["a", "e", "p", "q"])]
        systems: Vec<System>,
        #[command(flatten)]
        load: Load,
    },
    /// The planner's default time model against a real clock
    Planner {
        #[arg(default_values = ["a", "e", "p", "q"])]
        systems: Vec<System>,
        #[command(flatten)]
        load: Load,
    },
    /// Updates of symmetric systems against faer's LDLᵀ factorization
    Faer {
        #[arg(default_values = ["e", "q"])]
        systems: Vec<System>,
        #[command(flatten)]
        load: Load,
    },
    /// Updates of b against PETSc, SciPy, Eigen, pyamg and PARDISO
    Peers {
        #[arg(default_values = ["a", "e", "p", "q"])]
        systems: Vec<System>,
        #[command(flatten)]
        load: Load,
    },
    /// Single updates of the European grid against CHOLMOD and KLU
    Suitesparse,
}

fn main() {
    harness::single_threaded(|| match harness::chosen() {
        Benchmark::Updates { systems, load } => {
            compare(&systems, [Target::Rhs, Target::Matrix], &load, |system, options| {
                vec![
                    ("Solver", Box::new(Incremental::new(system, options))),
                    ("Solver with error bound", Box::new(Incremental::bounded(system, options))),
                    ("warm restart", Box::new(Restart::warm(system))),
                    ("solve from scratch", Box::new(Restart::cold())),
                ]
            });
        }
        Benchmark::Planner { systems, load } => {
            compare(&systems, [Target::Rhs, Target::Matrix], &load, |system, options| {
                vec![
                    ("real clock", Box::new(Incremental::clocked(system, options))),
                    ("default model", Box::new(Incremental::new(system, options))),
                ]
            });
        }
        Benchmark::Faer { systems, load } => {
            compare(&systems, [Target::Rhs, Target::SymmetricMatrix], &load, |system, options| {
                vec![
                    ("Solver", Box::new(Incremental::new(system, options))),
                    ("faer LDLᵀ", Box::new(Ldlt::new(system.matrix()))),
                ]
            });
        }
        Benchmark::Peers { systems, load } => peers::iterative(&systems, &load),
        Benchmark::Suitesparse => peers::suitesparse(),
    });
}

//! Compares computing two entries of `x` with a full solve, like `weir solve` with and without
//! `--entries`.

use weir_solver::advanced::LinearSystem;
use weir_solver::advanced::entries::{AccuracyTarget, Deadline, EntryOptions, EntrySolver};
use weir_solver::{Options, gallery, solve};

use crate::harness::{Contender, cpu_time, interleave, print_comparison};

pub(crate) fn run(order: usize) {
    let side = order.isqrt();
    let run = |name, system: Result<_, _>| compare(name, &system.expect("the size is in range"));
    run("heat step", gallery::heat_step(side, 1.0, 1));
    run("random, dominant", gallery::diagonally_dominant(order, 5 * order, 1));
    run("Poisson 2D", gallery::poisson_2d(side, 1));
    run("convection", gallery::convection_diffusion(side, 50.0, 1));
    run("resistor grid", gallery::resistor_grid(side, 1));
}

fn compare(title: &str, system: &LinearSystem) {
    let mut contenders = vec![Contender::new("full solve", || {
        let (a, b) = system.clone().into_parts();
        cpu_time(|| solve(a, b, Options::default()).expect("solvable")).0
    })];
    for (name, accuracy, failure_probability) in
        [("1e-3, proven", 1e-3, 0.0), ("1e-2, 99 %", 1e-2, 0.01)]
    {
        let touched = query_entries(system.clone(), accuracy, failure_probability);
        let name = format!("two entries to {name}, {touched} touched");
        contenders.push(Contender::new(name, move || {
            let system = system.clone();
            cpu_time(|| query_entries(system, accuracy, failure_probability)).0
        }));
    }
    print_comparison(&format!("{title}, n = {}", system.order()), &interleave(5, contenders));
}

/// Computes two entries, and returns the number of matrix entries touched after the O(nnz) setup.
fn query_entries(system: LinearSystem, accuracy: f64, failure_probability: f64) -> u64 {
    let options = EntryOptions {
        accuracy: AccuracyTarget::Relative(accuracy),
        failure_probability,
        seed: 1,
        max_entries: u64::MAX,
        max_memory_bytes: 4 << 30,
    };
    let entries = [(3, 2), (system.order() * 7 / 10, 1)];
    let mut query = EntrySolver::new(system, options, Deadline::NEVER).expect("valid options");
    let results =
        entries.map(|(entry, remaining)| query.solve_entry(entry, remaining).expect("solvable"));
    results.iter().map(|result| result.touched_entries).sum()
}

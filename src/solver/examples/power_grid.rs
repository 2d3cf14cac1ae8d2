//! DC power flow on the European transmission grid (9,241 buses) while its loads change and a line
//! trips.
//!
//! `A` is the susceptance matrix, `b` the power injected at each bus in per unit, and `x` the
//! voltage angles in radians.
//!
//! Run it with `cargo run --release -p weir-solver --example power_grid`.

#![allow(clippy::disallowed_methods, reason = "the example measures its own run time")]

use std::error::Error;
use std::time::Instant;

use weir_solver::{Options, Solver, Update, sprs};

const GRID: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../scenarios/systems/case9241pegase");
const BUS: usize = 100;
const UPDATES: u32 = 200;

fn main() -> Result<(), Box<dyn Error>> {
    let a = sprs::io::read_matrix_market::<f64, usize, _>(format!("{GRID}.mtx"))?;
    let mut solver = Solver::new(a, read_vector(&format!("{GRID}_b.mtx"))?, Options::default())?;
    solver.settle()?;
    report("base case", &mut solver);

    // Each update moves 1 MW of load (0.01 per unit) from one bus to another.
    let buses = solver.order();
    let start = Instant::now();
    for update in 0..UPDATES as usize {
        let from = update * 7_919 % buses;
        let to = update * 104_729 % buses;
        solver.apply(Update::new().add_b(from, 0.01).add_b(to, -0.01))?;
        solver.settle()?;
    }
    println!("{UPDATES} load changes, {:.0?} each", start.elapsed() / UPDATES);
    report("after the load changes", &mut solver);

    // A line between two buses contributes four entries to A.
    let a = solver.matrix();
    let row = a.outer_view(BUS).ok_or("`BUS` is out of range; choose a bus of the grid")?;
    let (other, &entry) = row
        .iter()
        .find(|(col, _)| *col != BUS)
        .ok_or("no line is connected to `BUS`; choose another bus")?;
    let mut outage = Update::new();
    outage
        .set_entry(BUS, other, 0.0)
        .set_entry(other, BUS, 0.0)
        .add_entry(BUS, BUS, entry)
        .add_entry(other, other, entry);
    solver.apply(&outage)?;
    match solver.settle() {
        Ok(()) => report(&format!("without line {BUS}-{other}"), &mut solver),
        // If the outage disconnects a load, the system has no solution. The error identifies the
        // island.
        Err(error) if !error.undetermined().is_empty() => println!("{error:#}"),
        Err(error) => return Err(error.into()),
    }
    Ok(())
}

fn report(label: &str, solver: &mut Solver) {
    let (angle, bound) = solver.entry(BUS).expect("`BUS` is in range");
    println!("{label}: the angle at bus {BUS} is {angle:.6} rad ± {bound}");
}

/// Reads a dense Matrix Market vector.
fn read_vector(path: &str) -> Result<Vec<f64>, Box<dyn Error>> {
    let text = std::fs::read_to_string(path)?;
    let values = text.lines().filter(|line| !line.starts_with('%')).skip(1);
    Ok(values.map(str::parse).collect::<Result<_, _>>()?)
}

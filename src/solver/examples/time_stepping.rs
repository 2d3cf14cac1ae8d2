//! The heat equation on an insulated square plate, with implicit Euler steps.
//!
//! Each step solves `(I + τ L) u' = u`, where `L` is the five-point Laplacian. `A` stays the same,
//! and `b` is the previous solution. The total heat is conserved, which checks the result.
//!
//! Run it with `cargo run --release -p weir-solver --example time_stepping`.

use weir_solver::{Error, Matrix, Options, Solver, Update};

const SIDE: usize = 100;
/// Diffusivity times the time step, divided by the squared mesh width.
const TAU: f64 = 5.0;

fn main() -> Result<(), Error> {
    let n = SIDE * SIDE;
    let center = SIDE * SIDE / 2 + SIDE / 2;
    let mut triplets: Vec<_> = (0..n).map(|cell| (cell, cell, 1.0)).collect();
    let horizontal = (0..n).filter(|cell| (cell + 1) % SIDE != 0).map(|cell| (cell, cell + 1));
    let vertical = (0..n - SIDE).map(|cell| (cell, cell + SIDE));
    for (i, j) in horizontal.chain(vertical) {
        triplets.extend([(i, i, TAU), (j, j, TAU), (i, j, -TAU), (j, i, -TAU)]);
    }

    let mut u = vec![0.0; n];
    u[center] = 1_000.0;
    let mut solver = Solver::new(Matrix::from_triplets(n, triplets), u, Options::default())?;

    for step in 1..=100 {
        solver.settle()?;
        let u = solver.iterate();
        let heat: f64 = u.iter().sum();
        assert!((heat - 1_000.0).abs() < 1e-4, "total heat must be conserved");
        if step % 20 == 0 {
            let bound = solver.error_bound();
            println!("step {step:3}: center {:.6} ± {bound}, total heat {heat:.6}", u[center]);
        }
        solver.apply(Update::new().set_b_range(0, &u))?;
    }
    Ok(())
}

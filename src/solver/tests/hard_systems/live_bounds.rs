//! Tests that live systems without a proven bound still report an error estimate, with every
//! method.

use super::live::live_solve;
use super::{connect, max_abs};
use crate::tests::support::{Dense, TestRng, dense_solution, settle, system_from_dense};
use crate::{BoundKind, Change, MethodName, Options, Update};

#[derive(Debug, Clone, Copy, PartialEq)]
enum MatrixKind {
    /// Symmetric, and the updates keep it so.
    Stiffness,
    Circuit,
}

/// How often the bound of a live solver was compared with its true error.
#[derive(Default)]
struct Tally {
    /// The settled states for which a cold solve has a bound.
    states: u32,
    /// Those whose true error exceeds the live solver's bound.
    violations: u32,
}

/// Returns the stiffness matrix of a random spring network, with off-diagonal entries of both
/// signs.
fn stiffness_matrix(rng: &mut TestRng, n: usize) -> Dense {
    let mut a = vec![vec![0.0; n]; n];
    for i in 1..n {
        connect(&mut a, (i, rng.below(i)), rng.eighths());
        let j = rng.below(i);
        let value = rng.eighths();
        for (row, col) in [(i, i), (j, j), (i, j), (j, i)] {
            a[row][col] += value;
        }
    }
    a
}

/// Returns a matrix like that of a circuit with amplifiers: neither symmetric nor diagonally
/// dominant.
fn circuit_matrix(rng: &mut TestRng, n: usize) -> Dense {
    let mut a = vec![vec![0.0; n]; n];
    for (i, row) in a.iter_mut().enumerate() {
        row[i] = 6.0;
        row[(i + 1) % n] += rng.eighths();
        (0..3).for_each(|_| row[rng.below(n)] += rng.integer(8));
    }
    a
}

/// Changes one entry of `b` or `A`, and its mirror image in a stiffness matrix. Returns the
/// corresponding update.
fn random_update(rng: &mut TestRng, a: &mut Dense, b: &mut [f64], kind: MatrixKind) -> Update {
    let i = rng.below(b.len());
    let j = rng.below(b.len());
    let mut update = Update::default();

    if rng.below(2) == 0 {
        b[i] += rng.integer(8) / 8.0;
        update.edit_b(i, Change::Set(b[i]), None);
        return update;
    }

    a[i][j] += rng.integer(4);
    update.edit_entry(i, j, Change::Set(a[i][j]), None);
    if kind == MatrixKind::Stiffness && i != j {
        a[j][i] = a[i][j];
        update.edit_entry(j, i, Change::Set(a[i][j]), None);
    }
    update
}

/// Runs a sequence of updates. Asserts that the live solver has a bound whenever a cold solve has one,
/// and counts in `tally` whether it holds.
fn check_updates(method: MethodName, kind: MatrixKind, seed: u64, tally: &mut Tally) {
    let mut rng = TestRng::seeded(30_000 + seed);
    // The first seed of each method has a large system.
    let n = if seed < 4 { 202 } else { 5 + rng.below(25) };
    let mut a = match kind {
        MatrixKind::Stiffness => stiffness_matrix(&mut rng, n),
        MatrixKind::Circuit => circuit_matrix(&mut rng, n),
    };
    let mut b: Vec<f64> = (0..n).map(|_| rng.integer(8) / 8.0).collect();
    let options = Options { method, ..Options::default() };
    let mut live = live_solve(&a, &b, options.clone());

    for round in 0..8 {
        let update = random_update(&mut rng, &mut a, &mut b, kind);
        live.apply(&update).unwrap();
        drop(settle(&mut live));

        let context = format!("{method}, {kind:?}, seed {seed}, round {round}");
        let cold = super::solve(system_from_dense(&a, b.clone()), options.clone());
        if !live.is_settled() || !cold.error_bound.is_finite() {
            continue;
        }

        let bound = live.error_bound();
        assert_ne!(
            bound.kind,
            BoundKind::None,
            "{context}: a cold solve has bound {:e}",
            cold.error_bound
        );

        let x = live.iterate();
        let Some(exact) = dense_solution(&a, &b) else { continue };
        let error = x.iter().zip(&exact).map(|(x, exact)| (x - exact).abs()).fold(0.0, f64::max);
        tally.states += 1;
        tally.violations += u32::from(error > bound.absolute + 1e-12 * max_abs(&exact));
    }
}

#[test]
fn live_solve_has_bound_whenever_cold_solve_does() {
    let methods = [MethodName::Hybrid, MethodName::Direct, MethodName::Gmres, MethodName::Bicgstab];
    let mut tally = Tally::default();
    for seed in 0..160 {
        for kind in [MatrixKind::Stiffness, MatrixKind::Circuit] {
            let method = methods[seed as usize % methods.len()];
            check_updates(method, kind, seed, &mut tally);
        }
    }

    // The bounds are estimates, so one in 500 may fail.
    let Tally { states, violations } = tally;
    println!("{violations} of {states} errors exceed their bound");
    assert!(states > 2_000, "{states}");
    assert!(500 * violations <= states, "{violations} of {states} errors exceed their bound");
}

//! Live systems of which nothing is proven: whatever method keeps them, each state says how far off it is.

use super::live::live_solve;
use super::{connect, largest};
use crate::tests::support::{Dense, Draws, dense_solution, system_of};
use crate::{BoundKind, Change, MethodName, Options, Update};

/// Springs, some of which push where others pull.
fn structure(draws: &mut Draws, n: usize) -> Dense {
    let mut a = vec![vec![0.0; n]; n];
    for i in 1..n {
        connect(&mut a, (i, draws.below(i)), draws.eighths());
        let (j, value) = (draws.below(i), draws.eighths());
        for (row, col) in [(i, i), (j, j), (i, j), (j, i)] {
            a[row][col] += value;
        }
    }
    a
}

/// A circuit with amplifiers: no symmetry, no dominance.
fn circuit(draws: &mut Draws, n: usize) -> Dense {
    let mut a = vec![vec![0.0; n]; n];
    for (i, row) in a.iter_mut().enumerate() {
        row[i] = 6.0;
        row[(i + 1) % n] += draws.eighths();
        (0..3).for_each(|_| row[draws.below(n)] += draws.whole(8));
    }
    a
}

/// A load or an entry changes, in a symmetric matrix two.
fn change(draws: &mut Draws, a: &mut Dense, b: &mut [f64], is_symmetric: bool) -> Update {
    let (i, j) = (draws.below(b.len()), draws.below(b.len()));
    let mut delta = Update::default();
    if draws.below(2) == 0 {
        b[i] += draws.whole(8) / 8.0;
        delta.edit_rhs(i, Change::Set(b[i]), None);
        return delta;
    }
    a[i][j] += draws.whole(4);
    delta.edit_entry(i, j, Change::Set(a[i][j]), None);
    if is_symmetric && i != j {
        a[j][i] = a[i][j];
        delta.edit_entry(j, i, Change::Set(a[i][j]), None);
    }
    delta
}

/// Counts states of which a new solve of the same system gives a bound, and errors above what the session says.
fn check(method: MethodName, is_symmetric: bool, seed: u64, (states, above): (&mut u32, &mut u32)) {
    let mut draws = Draws::seeded(30_000 + seed);
    // Small ones are solved anew with each change of the matrix, large ones are not.
    let n = if seed < 4 { 202 } else { 5 + draws.below(25) };
    let mut a = if is_symmetric { structure(&mut draws, n) } else { circuit(&mut draws, n) };
    let mut b: Vec<f64> = (0..n).map(|_| draws.whole(8) / 8.0).collect();
    let options = Options { method, ..Options::default() };
    let mut live = live_solve(&a, &b, options.clone());
    for turn in 0..8 {
        let delta = change(&mut draws, &mut a, &mut b, is_symmetric);
        live.apply(&delta).unwrap();
        live.settle();
        let what = format!("{method}, symmetric {is_symmetric}, seed {seed}, turn {turn}");
        let new = super::solve(system_of(&a, b.clone()), options.clone());
        if !live.is_settled() || !new.error_at_most.is_finite() {
            continue;
        }
        let bound = live.error_bound();
        assert_ne!(bound.kind, BoundKind::None, "{what}: a new solve says {:e}", new.error_at_most);
        let x = live.copy_x();
        let Some(right) = dense_solution(&a, &b) else { continue };
        let off = x.iter().zip(&right).map(|(x, right)| (x - right).abs()).fold(0.0, f64::max);
        *states += 1;
        *above += u32::from(off > bound.absolute + 1e-12 * largest(&right));
    }
}

#[test]
fn every_state_of_a_live_session_has_a_bound_where_a_new_one_has() {
    let methods = [MethodName::Hybrid, MethodName::Direct, MethodName::Gmres, MethodName::Bicgstab];
    let (mut states, mut above) = (0, 0);
    for seed in 0..160 {
        for is_symmetric in [true, false] {
            let method = methods[seed as usize % methods.len()];
            check(method, is_symmetric, seed, (&mut states, &mut above));
        }
    }
    println!("{above} of {states} above their bound");
    assert!(states > 2_000, "{states}");
    assert!(500 * above <= states, "{above} of {states}");
}

//! Tests of how often estimated error bounds fall below the true error.

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::SeedableRng;

use super::power_grid;
use crate::advanced::random::{uniform, uniform_index, uniform_signed};
use crate::advanced::{LinearSystem, Mode, SolverExt};
use crate::tests::support::{
    Dense, current_system, dense_solution, live_solver, settle, solve, system_from_dense,
};
use crate::{BoundKind, Change, Matrix, MethodName, Options, Solver, Update, gallery};

/// Returns a random matrix, symmetric or not, with a mixed-sign diagonal. The diagonal is not
/// dominant, but is large enough to provide pivots.
fn random_matrix(rng: &mut ChaCha8Rng, is_symmetric: bool) -> Dense {
    let n = 12 + uniform_index(rng, 40);
    let mut a = vec![vec![0.0; n]; n];
    for k in 0..2 * n {
        let i = k / 2;
        let j = uniform_index(rng, n);
        let value = uniform_signed(rng);
        a[i][j] = value;
        a[j][i] = if is_symmetric { value } else { uniform_signed(rng) };
    }
    for (i, row) in a.iter_mut().enumerate() {
        let sign = if uniform(rng) < 0.3 { -1.0 } else { 1.0 };
        row[i] = sign * (0.6 + uniform(rng));
    }
    a
}

/// Solves the system and lets the error estimate converge. Returns `None` if the resulting bound is
/// not an estimate.
fn with_estimate(system: &LinearSystem, method: MethodName) -> Option<Solver> {
    let mut live = live_solver(system, Options { method, tolerance: 1e-10, ..Options::default() });
    drop(settle(&mut live));
    let kind = (0..12).map(|_| live.error_bound().kind).last();
    (kind == Some(BoundKind::Estimated)).then_some(live)
}

/// Returns the number of states checked, and the number in which the true error exceeded the
/// estimate.
fn count_underestimates(is_symmetric: bool, systems: usize) -> (u32, u32) {
    let mut rng = ChaCha8Rng::seed_from_u64(3);
    let mut states = 0;
    let mut underestimates = 0;

    for _ in 0..systems {
        let mut a = random_matrix(&mut rng, is_symmetric);
        let n = a.len();
        let mut b: Vec<f64> = (0..n).map(|_| uniform_signed(&mut rng)).collect();
        let system = system_from_dense(&a, b.clone());
        let Some(mut live) = with_estimate(&system, MethodName::Direct) else {
            continue;
        };

        for _ in 0..10 {
            // The update is not settled, so the error stems from the residuals of one to four rows.
            let mut update = Update::default();
            for _ in 0..1 + uniform_index(&mut rng, 4) {
                let row = uniform_index(&mut rng, n);
                let added = uniform_signed(&mut rng);
                b[row] += added;
                update.edit_b(row, Change::Set(b[row]), None);
            }
            let row = uniform_index(&mut rng, n);
            let scale = 1.0 + 0.01 * uniform_signed(&mut rng);
            a[row][row] *= scale;
            update.edit_entry(row, row, Change::Set(a[row][row]), None);
            live.apply(&update).unwrap();
            let Some(x) = dense_solution(&a, &b) else { continue };
            let bound = live.error_bound();
            if bound.kind == BoundKind::None {
                // The unsettled updates to `A` have grown so large that it could be singular.
                break;
            }
            let current = live.iterate();
            let error = x.iter().zip(&current).map(|(x, y)| (x - y).abs()).fold(0.0, f64::max);
            states += 1;
            underestimates += u32::from(error > bound.absolute);
        }
    }

    (states, underestimates)
}

#[test]
fn estimate_is_rarely_below_true_error() {
    for is_symmetric in [true, false] {
        let (states, underestimates) = count_underestimates(is_symmetric, 1_000);
        println!(
            "symmetric {is_symmetric}: {underestimates} of {states} estimates are below the true \
             error"
        );
        assert!(states > 5_000, "{states}");
        // Allow at most 1 underestimate in 500.
        assert!(
            500 * underestimates <= states,
            "{underestimates} of {states} estimates are below the true error"
        );
    }
}

#[test]
fn indefinite_grid_gets_useful_estimate() {
    let system = power_grid("case9241pegase");
    let mut live = with_estimate(&system, MethodName::Hybrid).expect("the bound is an estimate");
    let before = live.iterate();
    let mut update = Update::default();
    update.edit_b(100, Change::Add(1e-3), None);
    live.apply(&update).unwrap();
    let bound = live.error_bound();
    assert_eq!(bound.kind, BoundKind::Estimated);
    settle(&mut live).unwrap();
    let settled = live.iterate();
    let error = before.iter().zip(&settled).map(|(x, y)| (x - y).abs()).fold(0.0, f64::max);
    assert!(error <= bound.absolute, "{error:e} {bound:?}");
    assert!(bound.absolute < 1e6 * error, "{error:e} {bound:?}");
}

/// Returns a system with the squared Poisson matrix, which is positive definite but not an
/// H-matrix.
fn biharmonic(side: usize) -> LinearSystem {
    let (matrix, b) = gallery::poisson_2d(side, 1).unwrap().into_parts();
    LinearSystem::new(&matrix * &matrix, b).unwrap()
}

#[test]
fn failed_scaling_search_falls_back_to_estimate() {
    let system = biharmonic(12);
    let mut live = with_estimate(&system, MethodName::Hybrid).expect("the bound is an estimate");
    let mut update = Update::default();
    update.edit_b(17, Change::Add(0.5), None);
    live.apply(&update).unwrap();
    let bound = live.error_bound();
    assert_eq!(bound.kind, BoundKind::Estimated);
    let options = Options { method: MethodName::Direct, tolerance: 1e-13, ..Options::default() };
    let x = solve(current_system(&live), None, options).unwrap().x;
    let error = x.iter().zip(live.iterate()).map(|(x, y)| (x - y).abs()).fold(0.0, f64::max);
    assert!(error > 1e-3 && error <= bound.absolute, "{error:e} {bound:?}");
}

/// Returns the Laplacian of a cube, in which the links around a block of cells have this `weight`, and
/// which cells are in the block.
fn cube_with_weak_block(side: usize, weight: f64) -> (Matrix, Vec<bool>) {
    let (cube, _) = gallery::poisson_3d(side, 1).unwrap().into_parts();
    let is_in_block = |cell: usize| {
        [1, side, side * side].iter().all(|stride| (3..6).contains(&(cell / stride % side)))
    };
    let mut entries = vec![];
    for (&value, (row, col)) in &cube {
        let row = row as usize;
        let col = col as usize;
        if is_in_block(row) == is_in_block(col) {
            entries.push((row, col, value));
        } else {
            entries.extend([(row, col, weight * value), (row, row, (1.0 - weight) * value)]);
        }
    }
    (Matrix::from_triplets(cube.rows(), entries), (0..cube.rows()).map(is_in_block).collect())
}

#[test]
fn region_whose_links_are_too_weak_to_measure_has_an_honest_bound_or_none() {
    for (max_memory_bytes, kind) in [(1 << 30, BoundKind::Estimated), (600_000, BoundKind::None)] {
        let (a, is_in_block) = cube_with_weak_block(14, 2_f64.powi(-47));
        // The solution is 1 everywhere, and this guess has no measurable residual.
        let a = a.into_csr().unwrap();
        let b = Vec::from_iter(a.outer_iterator().map(|row| row.data().iter().sum::<f64>()));
        let guess =
            is_in_block.iter().map(|&is_inside| if is_inside { 2.0 } else { 1.0 }).collect();
        let options = Options { max_memory_bytes, ..Options::default() };
        let system = LinearSystem::new(a, b).unwrap();
        let mut solver = Solver::open(system, None, Some(guess), options, Mode::Once).unwrap();
        let error = solver.x().unwrap().iter().map(|x| (x - 1.0).abs()).fold(0.0, f64::max);
        let bound = solver.error_bound();
        assert!(error <= bound.absolute && bound.kind == kind, "{error}, {bound:?}");
    }
}

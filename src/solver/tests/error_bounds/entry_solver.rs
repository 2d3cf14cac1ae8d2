//! Tests of `EntrySolver`: whichever method computes an entry, its bound is checked against an
//! independent solution.

use std::cell::Cell;

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};

use super::{exact, power_grid};
use crate::advanced::analysis::Analysis;
use crate::advanced::entries::{
    AccuracyTarget, BoundKind, Deadline, EntryMethod, EntryOptions, EntryOutcome, EntryQueryError,
    EntryResult, EntrySolveError, EntrySolver,
};
use crate::advanced::random::{uniform, uniform_index};
use crate::advanced::{LinearSystem, MatrixArrays, Outcome, SolverExt, StepReport};
use crate::tests::support::{
    cold_solver, dense_solution, solve, step, system_from_dense, to_dense,
};
use crate::{MethodName, Options, gallery};

fn options(accuracy: AccuracyTarget) -> EntryOptions {
    EntryOptions {
        accuracy,
        failure_probability: 0.0,
        seed: 5,
        max_entries: 1 << 32,
        max_memory_bytes: 1 << 30,
    }
}

fn oracle(system: &LinearSystem) -> Vec<f64> {
    dense_solution(&to_dense(system), system.b()).expect("the test matrix is nonsingular")
}

fn solve_directly(system: &LinearSystem) -> Vec<f64> {
    let method = MethodName::Direct;
    let options = Options { method, tolerance: 1e-12, ..Options::default() };
    solve(system.clone(), None, options).unwrap().x
}

fn solve_entries(
    system: &LinearSystem,
    entries: &[usize],
    options: EntryOptions,
) -> Vec<EntryResult> {
    let mut solver = EntrySolver::new(system.clone(), options, Deadline::NEVER).unwrap();
    let remaining = |k| entries.len() - k;
    entries.iter().enumerate().map(|(k, &i)| solver.solve_entry(i, remaining(k)).unwrap()).collect()
}

/// Asserts that every bound holds and meets `accuracy`. `rounding` is the allowance for the
/// oracle's own rounding error.
fn check(system: &LinearSystem, results: &[EntryResult], accuracy: AccuracyTarget, rounding: f64) {
    let x = oracle(system);
    for result in results {
        let value = result.value.expect("the query returns a value");
        let error = (value - x[result.entry]).abs();
        assert!(error <= result.bound + rounding, "{error:e}: {result:?}");
        assert_eq!(result.outcome, EntryOutcome::Reached, "{result:?}");
        assert!(result.bound <= accuracy.max_error(value, result.bound), "{result:?}");
        assert!(result.touched_entries > 0 && !result.reasons.is_empty(), "{result:?}");
    }
}

/// Returns the number of matrix entries that a full solve, including its analysis, touches to reach
/// the error bound `bound`.
fn full_solve_cost(system: &LinearSystem, bound: f64) -> u64 {
    let mut touched = 0;
    for digits in 8..=14 {
        touched = Analysis::PASSES * system.nonzeros() as u64;
        let options = Options { tolerance: 0.1_f64.powi(digits), ..Options::default() };
        let mut cold = cold_solver(system, options);
        let outcome = loop {
            touched += cold.next().expect("the solve has not ended").work.nonzeros;
            if let StepReport::Finished { outcome, .. } = step(&mut cold) {
                break outcome;
            }
        };
        assert!(digits > 8 || matches!(outcome, Outcome::Converged { .. }), "{outcome:?}");
        if cold.error_bound().absolute <= bound {
            break;
        }
    }
    touched
}

/// Returns a realistic system of random size from the family with index `kind`.
fn random_system(rng: &mut ChaCha8Rng, kind: usize) -> LinearSystem {
    let seed = rng.next_u64();
    let side = 10 + uniform_index(rng, 200);
    match kind {
        0 => gallery::diagonally_dominant(side * side, 5 * side * side, seed),
        1 => gallery::heat_step(side, 0.1 + 5.0 * uniform(rng), seed),
        2 => gallery::poisson_2d(side, seed),
        3 => gallery::poisson_3d(5 + uniform_index(rng, 25), seed),
        4 => gallery::resistor_grid(side, seed),
        5 => gallery::resistor_graph(50 * side, 100 * side, seed),
        6 => gallery::convection_diffusion(side, 100.0 * uniform(rng), seed),
        7 => gallery::page_rank(8 + uniform_index(rng, 6) as u32, 50 * side, seed),
        _ => {
            return power_grid(
                ["ieee118", "case300", "case1354pegase", "case9241pegase"][uniform_index(rng, 4)],
            );
        }
    }
    .unwrap()
}

#[test]
fn entry_queries_never_cost_much_more_than_full_solve() {
    let mut rng = ChaCha8Rng::seed_from_u64(31);
    for kind in (0..9).cycle().take(54) {
        let (system, x) =
            gallery::with_known_solution(random_system(&mut rng, kind), rng.next_u64());
        let accuracy = AccuracyTarget::Relative([1e-2, 1e-3, 1e-4][uniform_index(&mut rng, 3)]);
        let failure_probability = [0.0, 0.001][uniform_index(&mut rng, 2)];
        let options = EntryOptions { failure_probability, ..options(accuracy) };
        let mut solver = EntrySolver::new(system.clone(), options, Deadline::NEVER).unwrap();
        let entries = 1 + uniform_index(&mut rng, 3);
        let mut tightest = f64::INFINITY;
        for remaining in (1..=entries).rev() {
            let result = solver.solve_entry(uniform_index(&mut rng, x.len()), remaining).unwrap();
            let error = (result.value.unwrap() - x[result.entry]).abs();
            assert!(error <= result.bound + 1e-9, "kind {kind}, {error:e}: {result:?}");
            tightest = tightest.min(result.bound);
        }
        let touched = solver.touched_entries();
        let full_cost = full_solve_cost(&system, tightest);
        let is_cheap = touched as f64 <= 1.2 * full_cost as f64 + 1_000.0;
        assert!(
            is_cheap,
            "kind {kind}, {accuracy:?}: touched {touched} entries, but a full solve touches \
             {full_cost}"
        );
    }
}

#[test]
fn dominant_grid_entries_are_proven_by_push_alone() {
    let system = gallery::heat_step(24, 2.5, 5).unwrap();
    for accuracy in [AccuracyTarget::Absolute(1e-2), AccuracyTarget::Relative(1e-3)] {
        let results = solve_entries(&system, &[300, 0, 575], options(accuracy));
        check(&system, &results, accuracy, 1e-13);
        for result in &results {
            assert_eq!(result.kind, BoundKind::Proven, "{result:?}");
        }
    }
    let large = gallery::heat_step(300, 2.5, 5).unwrap();
    let results = solve_entries(&large, &[45_150], options(AccuracyTarget::Relative(1e-3)));
    assert_eq!(
        (results[0].method, results[0].outcome),
        (EntryMethod::BackwardPush, EntryOutcome::Reached)
    );
    assert!(results[0].touched_entries < large.nonzeros() as u64, "{:?}", results[0]);
}

#[test]
fn random_walks_meet_requested_confidence() {
    let (matrix, _) = gallery::diagonally_dominant(20_000, 100_000, 4).unwrap().into_parts();
    let b = matrix.diag().to_dense().iter().map(|d| d * (3.0 * d).sin()).collect();
    let system = LinearSystem::new(matrix, b).unwrap();
    let reference =
        solve_entries(&system, &[77], options(AccuracyTarget::Relative(1e-9)))[0].value.unwrap();
    let mut failed = 0;
    let mut sampled = 0;
    for seed in 0..100 {
        let options = EntryOptions {
            failure_probability: 0.1,
            seed,
            ..options(AccuracyTarget::Relative(0.05))
        };
        let result = solve_entries(&system, &[77], options).remove(0);
        assert_eq!(result.outcome, EntryOutcome::Reached, "{result:?}");
        sampled += u32::from(result.kind == BoundKind::Probabilistic && result.walks > 0);
        assert!(result.kind == BoundKind::Proven || result.failure_probability == 0.1);
        failed += u32::from((result.value.unwrap() - reference).abs() > result.bound);
    }
    // The failure probability allows 10 failures on average, and 22 is four standard deviations
    // above that.
    assert!(sampled == 100 && failed <= 22, "{failed} of {sampled} probabilistic bounds failed");
}

#[test]
fn indefinite_grids_get_estimated_bounds() {
    let accuracy = AccuracyTarget::Relative(1e-9);
    let system = power_grid("ieee118");
    let last = system.order() - 1;
    check(&system, &solve_entries(&system, &[0, 60, last], options(accuracy)), accuracy, 1e-10);

    let system = power_grid("case9241pegase");
    let x = solve_directly(&system);
    for result in &solve_entries(&system, &[9_000, 17], options(AccuracyTarget::Relative(1e-7))) {
        let error = (result.value.unwrap() - x[result.entry]).abs();
        assert!(error <= result.bound, "{error:e}: {result:?}");
        assert_eq!((result.kind, result.method), (BoundKind::Estimated, EntryMethod::Solve));
        assert_eq!(result.outcome, EntryOutcome::Reached, "{result:?}");
    }
}

/// The matrix is nonsymmetric and not an H-matrix. The reference solution uses exact arithmetic.
#[test]
fn estimated_bound_covers_true_error() {
    let n = 40;
    let mut dense = vec![vec![0.0; n]; n];
    for i in 0..n {
        dense[i][i] = if i % 3 == 0 { -1.5 } else { 2.0 };
        dense[i][(i + 1) % n] = 1.7;
        dense[i][(i + 7) % n] = -0.9;
        dense[i][(i + 3 * n - 5) % n] = 1.1 + 1e-6 * i as f64;
    }
    let b: Vec<f64> = (0..n).map(|i| (i as f64 * 1.7).sin()).collect();
    let system = system_from_dense(&dense, b);
    let flat: Vec<f64> = dense.concat();
    let x = exact::solution(&flat, system.b()).unwrap();
    let entries: Vec<usize> = (0..n).collect();
    for result in solve_entries(&system, &entries, options(AccuracyTarget::Absolute(1e-12))) {
        assert_eq!(result.kind, BoundKind::Estimated, "{result:?}");
        let error = exact::error(&x[result.entry], result.value.unwrap());
        exact::assert_within(&error, result.bound, &result);
        assert!(result.bound < 1e-11, "{result:?}");
    }
}

#[test]
fn error_is_estimated_when_factor_exceeds_memory() {
    let (mut matrix, b) = power_grid("case1354pegase").into_parts();
    // Make one diagonal entry negative and much smaller than the off-diagonal entries in its row.
    *matrix.get_mut(5, 5).unwrap() *= -0.01;
    let system = LinearSystem::new(matrix, b).unwrap();
    let limited =
        EntryOptions { max_memory_bytes: 300_000, ..options(AccuracyTarget::Relative(1e-4)) };
    let result = solve_entries(&system, &[700], limited).remove(0);
    assert_eq!((result.method, result.kind), (EntryMethod::Solve, BoundKind::Estimated));
    let error = (result.value.unwrap() - solve_directly(&system)[700]).abs();
    assert!(
        error <= result.bound && result.outcome == EntryOutcome::Reached,
        "{error:e}: {result:?}"
    );
}

#[test]
fn weakly_dominant_grids_are_solved_once() {
    let system = gallery::poisson_2d(30, 3).unwrap();
    let accuracy = AccuracyTarget::Relative(1e-6);
    let results = solve_entries(&system, &[465, 466, 0], options(accuracy));
    check(&system, &results, accuracy, 1e-12);
    assert!(results.iter().all(|result| result.kind == BoundKind::Estimated), "{results:?}");
    assert!(results[1].touched_entries * 20 < results[0].touched_entries, "{results:?}");
}

/// Returns a star graph. Every row is adjacent to the hub, so a push reaches all rows in two steps.
fn hub(n: usize) -> LinearSystem {
    let mut rows = vec![];
    let mut cols = vec![];
    let mut values = vec![];
    let mut push = |row: usize, col: usize, value: f64| {
        rows.push(row as u32);
        cols.push(col as u32);
        values.push(value);
    };
    for i in 1..n {
        push(0, i, -1.0);
        push(i, 0, -1.0);
        push(i, i, 1.02);
    }
    push(0, 0, 1.02 * n as f64);
    let arrays = MatrixArrays::Coordinates { row_indices: rows, col_indices: cols, values };
    let b = (0..n).map(|i| (i as f64).cos()).collect();
    LinearSystem::assemble(n, n, arrays, b).unwrap()
}

#[test]
fn hub_exceeding_push_budget_falls_back_to_full_solve() {
    let system = hub(500);
    let accuracy = AccuracyTarget::Absolute(1e-9);
    let entries: Vec<usize> = (0..60).collect();
    let results = solve_entries(&system, &entries, options(accuracy));
    check(&system, &results, accuracy, 1e-11);
    let first = &results[0];
    assert_eq!(first.method, EntryMethod::Solve, "{first:?}");
    assert!(first.reasons[0].contains("used up its budget"), "{first:?}");
    assert!(results.iter().all(|result| result.kind == BoundKind::Proven), "{results:?}");
}

#[test]
fn exhausted_budget_returns_partial_result() {
    let system = gallery::heat_step(60, 2.5, 5).unwrap();
    let reference = solve_entries(&system, &[1_830], options(AccuracyTarget::Relative(1e-10)))[0]
        .value
        .unwrap();
    for max_entries in [60_000, 200_000] {
        let limited = EntryOptions { max_entries, ..options(AccuracyTarget::Absolute(1e-12)) };
        let result = solve_entries(&system, &[1_830], limited).remove(0);
        assert_eq!((result.outcome, result.kind), (EntryOutcome::OverBudget, BoundKind::Proven));
        assert!(result.touched_entries <= max_entries, "{result:?}");
        assert!((result.value.unwrap() - reference).abs() <= result.bound, "{result:?}");
    }
}

#[test]
fn query_stops_at_deadline() {
    let system = gallery::poisson_2d(200, 3).unwrap();
    let checks = Cell::new(0);
    let has_time_left = || checks.replace(checks.get() + 1) < 10;
    let limited =
        EntryOptions { max_memory_bytes: 1 << 20, ..options(AccuracyTarget::Relative(1e-9)) };
    let mut solver = EntrySolver::new(system, limited, Deadline(&has_time_left)).unwrap();
    let result = solver.solve_entry(20_100, 1).unwrap();
    assert_eq!(result.outcome, EntryOutcome::OutOfTime, "{result:?}");
    assert!(checks.get() < 60);
}

#[test]
fn handles_zero_b_1x1_and_singular_systems() {
    let dense = |n: usize, values: Vec<f64>, b: Vec<f64>| {
        LinearSystem::assemble(n, n, MatrixArrays::Dense { values }, b).unwrap()
    };
    let accuracy = AccuracyTarget::Relative(1e-6);
    let zero = dense(2, vec![3.0, 1.0, 1.0, 3.0], vec![0.0; 2]);
    let result = solve_entries(&zero, &[1], options(accuracy)).remove(0);
    assert_eq!((result.value, result.bound, result.kind), (Some(0.0), 0.0, BoundKind::Proven));
    let one = dense(1, vec![-4.0], vec![2.0]);
    check(&one, &solve_entries(&one, &[0], options(accuracy)), accuracy, 0.0);
    let singular = dense(2, vec![1.0, -1.0, -1.0, 1.0], vec![1.0, 0.0]);
    let mut solver = EntrySolver::new(singular, options(accuracy), Deadline::NEVER).unwrap();
    let error = solver.solve_entry(0, 1).unwrap_err();
    assert!(matches!(error, EntrySolveError::Rejected(_) | EntrySolveError::Stopped(_)), "{error}");
    assert_eq!(
        solver.solve_entry(2, 1).unwrap_err(),
        EntrySolveError::Entry(EntryQueryError::OutOfRange { entry: 2, order: 2 })
    );
    let bad = EntryOptions { failure_probability: 1.0, ..options(accuracy) };
    assert!(EntrySolver::new(one, bad, Deadline::NEVER).is_err());
}

#[test]
fn large_grid_is_solved_iteratively_when_factor_exceeds_memory() {
    let system = gallery::poisson_2d(150, 3).unwrap();
    let x = solve_directly(&system);
    // Too little memory for a factorization, but enough for an iterative method.
    let limited =
        EntryOptions { max_memory_bytes: 6 << 20, ..options(AccuracyTarget::Relative(1e-6)) };
    let result = solve_entries(&system, &[11_175], limited).remove(0);
    assert_eq!(
        (result.method, result.kind),
        (EntryMethod::Solve, BoundKind::Estimated),
        "{result:?}"
    );
    assert_eq!(result.outcome, EntryOutcome::Reached, "{result:?}");
    let error = (result.value.unwrap() - x[11_175]).abs();
    assert!(error <= result.bound + 1e-9 * x[11_175].abs(), "{error:e}: {result:?}");
}

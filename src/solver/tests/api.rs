//! Tests of the high-level API, using only public items.

use std::time::Duration;

use proptest::prelude::*;
use weir_solver::advanced::{Timer, Work};
use weir_solver::{
    BoundKind, CancelToken, Change, ErrorKind, Freedom, Matrix, MethodName, Options, Solver,
    Status, Update, gallery, solve, sprs,
};

use super::error_bounds::exact;
use super::oracle::{Dense, TestRng, dense_solution, residual_norm, to_dense};
use super::support::{current_system, has_work, step_with, take_work};

fn triplets(a: &Dense) -> Matrix {
    let entries = (0..a.len()).flat_map(|i| (0..a.len()).map(move |j| (i, j, a[i][j])));
    Matrix::from_triplets(a.len(), entries.filter(|&(.., value)| value != 0.0))
}

fn poisson(side: usize, method: MethodName) -> Solver {
    let (a, b) = gallery::poisson_2d(side, 1).unwrap().into_parts();
    Solver::new(a, b, Options { method, ..Options::default() }).unwrap()
}

/// Checks `x` and every kind of bound against Gaussian elimination.
fn assert_within_bound(solver: &mut Solver, a: &Dense, b: &[f64]) {
    let expected = dense_solution(a, b).unwrap();
    let x = solver.iterate();
    let bound = solver.error_bound();
    for (i, expected) in expected.iter().enumerate() {
        let (value, entry_bound) = solver.entry(i).unwrap();
        let error = (x[i] - expected).abs() - 1e-13 * expected.abs().max(1.0);
        assert_eq!(value, x[i]);
        assert!(error <= bound.absolute.min(entry_bound.absolute), "x[{i}]: {error:e} > {bound}");
    }
}

#[test]
fn all_matrix_formats_give_same_solution() {
    // Unsorted, with a duplicate at (0, 0).
    let entries = [(2, 0, 1.0), (0, 0, 3.0), (0, 1, 2.0), (1, 1, 5.0), (2, 2, 4.0), (0, 0, 1.0)];
    let mut coo = sprs::TriMat::new((3, 3));
    for &(row, col, value) in &entries {
        coo.add_triplet(row, col, value);
    }
    let forms = [
        Matrix::from_triplets(3, entries),
        Matrix::from_csr(3, [0_i32, 2, 3, 5], [1_i64, 0, 1, 0, 2], [2.0, 4.0, 5.0, 1.0, 4.0]),
        Matrix::from_csc(3, [0_u32, 2, 4, 5], [0_u32, 2, 0, 1, 2], [4.0, 1.0, 2.0, 5.0, 4.0]),
        coo.to_csr::<usize>().into(),
        (&coo.to_csc::<u32>()).into(),
        coo.to_csr::<u32>().view().into(),
        coo.into(),
    ];
    for a in forms {
        assert_eq!(solve(a, [8.0, 10.0, 13.0], Options::default()).unwrap().x, [1.0, 2.0, 3.0]);
    }
}

#[test]
fn malformed_input_is_a_typed_error() {
    let eye = || Matrix::from_triplets(2, [(0, 0, 1.0), (1, 1, 1.0)]);
    let systems = [
        (Matrix::from_triplets(2, [(0, -1, 1.0)]), vec![1.0; 2]),
        (Matrix::from_triplets(2, [(1_u64 << 32, 0, 1.0)]), vec![1.0; 2]),
        (Matrix::from_triplets(2, [(0, 2, 1.0)]), vec![1.0; 2]),
        (Matrix::from_triplets(2, [(0, 0, f64::NAN)]), vec![1.0; 2]),
        (Matrix::from_triplets::<usize>(0, []), vec![]),
        (Matrix::from_triplets::<usize>(usize::MAX, []), vec![1.0]),
        (Matrix::from_csr(2, [0, 1], [0], [1.0]), vec![1.0; 2]),
        (Matrix::from_csc(2, [0, 2, 1], [0, 1], [1.0, 1.0]), vec![1.0; 2]),
        (sprs::CsMat::<f64>::zero((2, 3)).into(), vec![1.0; 2]),
        (eye(), vec![1.0]),
        (eye(), vec![1.0, f64::INFINITY]),
    ];
    for (a, b) in systems {
        let error = Solver::new(a.clone(), b, Options::default()).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::InvalidSystem, "{a:?}");
    }
    let options = Options { tolerance: 0.0, ..Options::default() };
    assert_eq!(solve(eye(), [1.0; 2], options).unwrap_err().kind(), ErrorKind::InvalidOptions);
    let guessed = Solver::with_initial_guess(eye(), [1.0; 2], [0.0], Options::default());
    assert_eq!(guessed.unwrap_err().kind(), ErrorKind::InvalidOptions);
}

#[test]
fn extreme_magnitudes_are_solved_once_but_cannot_be_updated() {
    let a = Matrix::from_triplets(1, [(0, 0, 1e-200)]);
    let x = solve(a.clone(), [2e-200], Options::default()).unwrap().x;
    assert!((x[0] - 2.0).abs() < 1e-15);
    let error = Solver::new(a, [2e-200], Options::default()).unwrap_err();
    assert_eq!((error.kind(), error.hint().is_some()), (ErrorKind::InvalidSystem, true));
}

#[test]
fn rejected_update_changes_nothing() {
    let mut solver = poisson(4, MethodName::Hybrid);
    let before = (solver.matrix(), solver.b().to_vec());
    let mut stale = Update::new().add_entry(0, 0, 1.0).clone();
    stale.edit_b(1, Change::Set(1.0), Some(123.0));
    let valid = || Update::new().add_b(0, 1.0).clone();
    for update in [valid().set_b(16, 1.0), valid().add_entry(0, 1, f64::NAN), &mut stale] {
        assert_eq!(solver.apply(update).unwrap_err().kind(), ErrorKind::InvalidUpdate);
    }
    assert_eq!((solver.matrix(), solver.b().to_vec()), before);
    assert_eq!(solver.apply(&valid()), Ok(1));
}

#[test]
fn island_is_diagnosed_and_solver_recovers() {
    // A chain of three nodes, grounded at node 0.
    let a = vec![vec![2.0, -1.0, 0.0], vec![-1.0, 2.0, -1.0], vec![0.0, -1.0, 1.0]];
    let b = [0.0, 0.0, 1.5];
    let line = |g: f64| {
        Update::new()
            .add_entry(0, 0, g)
            .add_entry(1, 1, g)
            .add_entry(0, 1, -g)
            .add_entry(1, 0, -g)
            .clone()
    };

    let mut solver = Solver::new(triplets(&a), b, Options::default()).unwrap();
    solver.settle().unwrap();

    solver.apply(&line(-1.0)).unwrap();
    let live = solver.settle().unwrap_err();
    assert_eq!(solver.settle(), Err(live.clone()), "the error must persist until the next update");
    let cold = solve(solver.matrix(), b, Options::default()).unwrap_err();
    for error in [live, cold] {
        assert_eq!((error.kind(), error.kind().code()), (ErrorKind::Inconsistent, "singular"));
        let [island] = error.undetermined() else { panic!("{error:?}") };
        assert_eq!((&island.unknowns[..], island.freedom), (&[1, 2][..], Freedom::Constant));
        assert_eq!(island.excess, 1.5);
        assert!(format!("{error:#}").ends_with(error.hint().unwrap()));
    }

    solver.apply(&line(1.0)).unwrap();
    solver.settle().unwrap();
    assert_within_bound(&mut solver, &a, &b);
}

#[test]
fn update_fixes_system_at_any_stage_of_failing_solve() {
    for steps in 0..12 {
        let mut solver = Solver::new(sprs::CsMat::eye(3), [1.0; 3], Options::default()).unwrap();
        solver.apply(Update::new().set_entry(0, 0, 0.0)).unwrap();
        (0..steps).for_each(|_| drop(solver.step(0)));
        solver.apply(Update::new().set_entry(0, 0, 2.0)).unwrap();
        solver.settle().unwrap();
        assert!((solver.iterate()[0] - 0.5).abs() < 1e-8, "after {steps} steps");
    }
}

#[test]
fn failed_method_gives_hint() {
    let a = vec![vec![1.0, 3.0], vec![2.0, 1.0]];
    let error_kind = |method| {
        let error = solve(triplets(&a), [1.0, 1.0], Options { method, ..Options::default() });
        assert!(error.as_ref().unwrap_err().hint().is_some(), "{error:?}");
        error.unwrap_err().kind()
    };
    assert_eq!(error_kind(MethodName::Cg), ErrorKind::UnsuitableMethod);
    assert_eq!(error_kind(MethodName::Jacobi), ErrorKind::Diverged);
}

#[test]
fn stepping_across_threads_is_bit_identical_to_settle() {
    for method in [MethodName::Hybrid, MethodName::Cg] {
        let mut unsliced = poisson(120, method);
        let mut sliced = poisson(120, method);
        let mut calls = 0;
        for row in [7, 5_000, 9] {
            unsliced.settle().unwrap();
            while sliced.step(1).unwrap() != Status::Idle {
                calls += 1;
            }
            assert_eq!(unsliced.solution(), sliced.solution());
            let update = Update::new().add_b(row, 0.5).add_entry(row, row, 0.25).clone();
            unsliced.apply(&update).unwrap();
            let apply = move || sliced.apply(&update).map(|_| sliced);
            sliced = std::thread::scope(|scope| scope.spawn(apply).join()).unwrap().unwrap();
        }
        assert!(calls > 6, "{method}: only {calls} calls exhausted their budget");
    }
}

/// A timer that cancels a token after a given number of units of work.
struct CancellingTimer {
    token: CancelToken,
    laps_left: i32,
}

impl Timer for CancellingTimer {
    fn lap(&mut self, _: Work) -> Duration {
        if self.laps_left == 0 {
            self.token.cancel();
        }
        self.laps_left -= 1;
        Duration::from_millis(1)
    }
}

#[test]
fn solve_resumes_after_cancellation_at_any_point() {
    for laps in 0..24 {
        let mut solver = poisson(110, MethodName::Hybrid);
        let token = CancelToken::new();
        solver.set_cancel_token(token.clone());
        let mut timer = CancellingTimer { token: token.clone(), laps_left: laps };
        for row in 0..24 {
            while !token.is_cancelled() && has_work(&solver) {
                step_with(&mut solver, &mut timer);
            }
            if token.is_cancelled() {
                break;
            }
            solver.apply(Update::new().add_b(row, 1.0)).unwrap();
        }
        assert!(token.is_cancelled(), "{laps} laps");
        // If the token was cancelled during the last unit of work, `settle` succeeds.
        if let Err(error) = solver.settle() {
            assert_eq!(error.kind(), ErrorKind::Cancelled, "{laps} laps");
        }
        token.reset();
        solver.settle().unwrap();
        assert!(residual_norm(&current_system(&solver), &solver.iterate()) < 1e-6, "{laps} laps");
    }
}

#[test]
fn cancelled_solver_does_no_work() {
    let mut solver = poisson(30, MethodName::Cg);
    let token = CancelToken::new();
    solver.set_cancel_token(token.clone());
    token.cancel();
    assert_eq!(solver.settle().unwrap_err().kind(), ErrorKind::Cancelled);
    assert_eq!(solver.solution().iterations, 0);
    assert_eq!(solver.error_bound().kind, BoundKind::None, "the initial x = 0 has no error bound");
}

#[test]
fn cancelled_solver_accepts_reads_updates_and_new_token() {
    let mut solver = poisson(17, MethodName::Cg);
    let token = CancelToken::new();
    solver.set_cancel_token(token.clone());
    solver.settle().unwrap();
    token.cancel();
    assert!(solver.error_bound().absolute < 1e-4);
    assert_eq!(solver.apply(&Update::new()), Ok(1));

    // Every version of a singular system is solved from scratch.
    let a = triplets(&vec![vec![1.0, -1.0], vec![-1.0, 1.0]]);
    let mut solver = Solver::new(a, [1.0, -1.0], Options::default()).unwrap();
    token.reset();
    solver.set_cancel_token(token.clone());
    solver.settle().unwrap();
    solver.apply(Update::new().set_b_range(0, &[2.0, -2.0])).unwrap();
    assert_eq!(solver.step(0), Ok(Status::Solving));
    token.cancel();
    solver.set_cancel_token(CancelToken::new());
    solver.settle().unwrap();
    assert_eq!(solver.iterate(), [1.0, -1.0]);
}

#[test]
fn bound_holds_for_indefinite_matrix_with_tiny_diagonal() {
    for tiny in [1e-8, 1e-12, 1e-16, 1e-20, 1e-28] {
        let small = vec![vec![tiny, -0.7], vec![-0.7, 0.700000000002]];
        let mut large = vec![vec![0.0; 6]; 6];
        let diagonal = [(0, 0, 1e-12), (1, 1, tiny), (3, 3, 3e8), (4, 4, 2.3), (5, 5, -0.7)];
        let off_diagonal =
            [(0, 1, -2.0), (0, 3, -2.0), (1, 2, -3.0), (2, 3, 0.3), (3, 4, -0.3), (4, 5, -1.0)];
        for (i, j, value) in diagonal.into_iter().chain(off_diagonal) {
            large[i][j] = value;
            large[j][i] = value;
        }
        for (a, b) in [(small, vec![-7e7, -7e-13]), (large, vec![0.0, 3e11, 0.0, 0.0, 0.0, 0.0])] {
            let solution = solve(triplets(&a), b.clone(), Options::default()).unwrap();
            let exact = exact::solution(&a.concat(), &b).unwrap();
            let bound = solution.error_bound().absolute;
            for (exact, x) in exact.iter().zip(&solution.x) {
                exact::assert_within(&exact::error(exact, *x), bound, tiny);
            }
        }
    }
}

#[test]
fn no_bound_for_nearly_singular_update_or_failed_solve() {
    let a = triplets(&vec![vec![1.0, 2.0], vec![2.0, 1.0]]);
    let mut solver = Solver::new(a, [1.0, 1.0], Options::default()).unwrap();
    solver.settle().unwrap();
    solver.apply(Update::new().set_entry(1, 1, 4.000001)).unwrap();
    assert_eq!(solver.error_bound().kind, BoundKind::None, "A is now nearly singular");

    let (a, b) = gallery::poisson_2d(40, 1).unwrap().into_parts();
    let options = Options { method: MethodName::Cg, max_iterations: 1, ..Options::default() };
    let mut solver = Solver::new(a, b, options).unwrap();
    assert_eq!(solver.settle().unwrap_err().kind(), ErrorKind::IterationLimit);
    assert_eq!(solver.error_bound().kind, BoundKind::None, "a failed solve has no error bound");
}

#[test]
fn near_underflow_causes_no_livelock_or_false_bound() {
    let scalar = |a: f64| Matrix::from_triplets(1, [(0, 0, a)]);
    let options = Options { max_memory_bytes: 1, update_tolerance: 1e-300, ..Options::default() };
    let mut solver = Solver::new(scalar(0.01), [0.0], options).unwrap();
    solver.settle().unwrap();
    solver.apply(Update::new().set_b(0, 1e-170).set_entry(0, 0, -1e-320)).unwrap();
    assert_ne!(solver.step(100_000), Ok(Status::Solving));

    let mut solver = Solver::new(scalar(1.0), [1.0], Options::default()).unwrap();
    for (a, b) in [(0.0, 1.0), (1e-170, 1.0), (1.0, 0.0)] {
        solver.apply(Update::new().set_entry(0, 0, a).set_b(0, b)).unwrap();
        assert_eq!(solver.settle().is_ok(), a != 0.0);
    }
    solver.apply(Update::new().set_b(0, 1e-170)).unwrap();
    assert!(solver.error_bound().absolute >= (solver.iterate()[0] - 1e-170).abs());
}

#[test]
fn noop_update_stays_settled_at_rounding_floor() {
    let a = triplets(&vec![vec![1.000001, -1.0], vec![-1.0, 1.0]]);
    let mut solver = Solver::new(a, [1.0, 0.3], Options::default()).unwrap();
    for update in [Update::new(), Update::new().add_b(1, 0.0).clone()] {
        solver.settle().unwrap();
        solver.apply(&update).unwrap();
        solver.settle().unwrap();
        solver.residual_norm();
        assert!(solver.is_settled());
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    /// Updates arrive at any stage, even before the first solution.
    #[test]
    fn bound_holds_throughout_random_updates(seed: u64, is_large: bool) {
        let mut rng = TestRng::seeded(seed);
        let n = if is_large { 210 } else { 12 };
        let system = gallery::diagonally_dominant(n, 5 * n, seed).unwrap();
        let mut a = to_dense(&system);
        let mut b = system.b().to_vec();
        let mut solver = Solver::new(system.matrix(), b.clone(), Options::default()).unwrap();

        for version in 1..=5 {
            for _ in 0..rng.below(4) {
                solver.step(0).unwrap();
            }
            assert_within_bound(&mut solver, &a, &b);
            let row = rng.below(n);
            let col = rng.below(n);
            let value = rng.number();
            let diagonal = 2.0 * a[row][row].signum();
            b[row] += value;
            a[row][row] += diagonal;
            a[row][col] += value;
            let mut update = Update::new().add_b(row, value).add_entry(row, row, diagonal).clone();
            prop_assert_eq!(solver.apply(update.add_entry(row, col, value)), Ok(version));
        }

        solver.settle().unwrap();
        assert_within_bound(&mut solver, &a, &b);
        // A row with tiny entries can make `x` as large as 1e5.
        let limit = solver.iterate().iter().fold(1e-5, |limit: f64, x| limit.max(1e-6 * x.abs()));
        prop_assert!(solver.is_settled() && solver.error_bound().absolute < limit);
    }
}

#[test]
fn small_update_next_to_a_large_row_is_resolved_without_a_correction_solve() {
    // Row 0 has a norm of about 1,000, but its terms are as small as those of the other rows.
    let n = 2_000;
    let diagonal = (0..n).map(|row| (row, row, 4.0));
    let ring = (1..n).flat_map(|row| [(row, row % (n - 1) + 1, -1.0), (0, row, -0.5)]);
    let entries: Vec<(usize, usize, f64)> = diagonal.chain(ring).collect();
    let mut b = vec![1e-3; n];
    b[0] = 4.0;

    let a = Matrix::from_triplets(n, entries.iter().copied());
    let options =
        Options { max_memory_bytes: 1 << 10, update_tolerance: 1e-6, ..Options::default() };
    let mut solver = Solver::new(a, b.clone(), options).unwrap();
    solver.settle().unwrap();

    for row in 1..50 {
        b[row] += 1e-5;
        solver.apply(Update::new().set_b(row, b[row])).unwrap();
        solver.settle().unwrap();
        assert!(take_work(&mut solver).strategy.is_some(), "row {row}");
        let x = solver.iterate();
        let mut residual = b.clone();
        for &(row, col, a) in &entries {
            residual[row] -= a * x[col];
        }
        assert!(residual.iter().all(|r| r.abs() <= 1e-11), "row {row}");
    }
}

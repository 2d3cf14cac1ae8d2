//! The options of a factorization.

use super::problem::Problem;
use crate::tests::oracle::TestRng;
use crate::{
    CancelToken, Cholesky, EliminationOrder, ErrorKind, Factorization, FactorizationCache,
    FactorizationOptions, Matrix, Orientation, Refine, SolveOptions,
};

fn natural() -> FactorizationOptions {
    FactorizationOptions { tries_natural_order: true, ..FactorizationOptions::default() }
}

fn tolerant() -> FactorizationOptions {
    FactorizationOptions { accepts_nearly_singular: true, ..FactorizationOptions::default() }
}

fn backward_error(problem: &Problem<f64>, lu: &Factorization, rng: &mut TestRng) -> f64 {
    let b = problem.right_hand_sides(rng, 1);
    let mut x = b.clone();
    lu.solve_in_place(&mut x).unwrap();
    problem.backward_error(Orientation::Normal, &b, &x)
}

/// Returns the Laplacian of a grid with random weights, which is singular up to rounding.
fn floating_grid(rng: &mut TestRng) -> Problem<f64> {
    let grid = Problem::<f64>::grid(rng, 25, 2, 1.0);
    let mut problem = Problem { n: grid.n, rows: vec![], cols: vec![], values: vec![] };
    for (&row, &col) in grid.rows.iter().zip(&grid.cols).filter(|(row, col)| row < col) {
        let weight = 2.0 + rng.number();
        problem.rows.extend([row, col, row, col]);
        problem.cols.extend([row, col, col, row]);
        problem.values.extend([weight, weight, -weight, -weight]);
    }
    problem
}

#[test]
fn nearly_triangular_matrix_keeps_its_natural_order() {
    let n = 1_500;
    let rng = &mut TestRng::seeded(1);
    let mut positions = vec![(n - 1, 0)];
    for row in 0..n {
        positions.push((row, row));
        if row + 1 < n {
            positions.push((row, row + 1));
            positions.extend((0..3).map(|_| (row, row + 1 + rng.below(n - row - 1))));
        }
    }
    let problem = Problem::<f64>::random(rng, n, positions.into_iter(), 100.0);

    let lu = Factorization::new_with(problem.matrix(), natural(), &CancelToken::new()).unwrap();
    let reordered = Factorization::new(problem.matrix()).unwrap();
    assert!(3 * lu.memory_bytes() < reordered.memory_bytes());
    assert!(backward_error(&problem, &lu, rng) < 1e-13);

    // An earlier call without the option does not impose its order.
    let cache = FactorizationCache::new(u64::MAX);
    cache
        .factorize(problem.matrix(), FactorizationOptions::default(), &CancelToken::new())
        .unwrap();
    let cached = cache.factorize(problem.matrix(), natural(), &CancelToken::new()).unwrap();
    assert_eq!(cached.value.memory_bytes(), lu.memory_bytes());
}

#[test]
fn natural_order_with_much_fill_is_replaced() {
    let problem = Problem::<f64>::grid(&mut TestRng::seeded(1), 60, 2, 30.0);
    let lu = Factorization::new_with(problem.matrix(), natural(), &CancelToken::new()).unwrap();
    assert_eq!(lu.memory_bytes(), Factorization::new(problem.matrix()).unwrap().memory_bytes());
}

#[test]
fn nearly_singular_matrix_is_accepted_on_request() {
    let cancel = CancelToken::new();
    let mut rejected_by_default = 0;
    let mut cholesky_failures = 0;
    for seed in 0..40 {
        let rng = &mut TestRng::seeded(seed);
        let problem = floating_grid(rng);
        rejected_by_default += usize::from(Factorization::new(problem.matrix()).is_err());

        let lu = Factorization::new_with(problem.matrix(), tolerant(), &cancel).unwrap();
        assert!(lu.is_nearly_singular());
        assert!(backward_error(&problem, &lu, rng) < 1e-13);

        match Cholesky::new_with(problem.matrix(), &EliminationOrder::Auto, tolerant(), &cancel) {
            Ok(cholesky) => assert!(backward_error(&problem, &cholesky, rng) < 1e-13),
            Err(_) => cholesky_failures += 1,
        }
    }

    assert!(rejected_by_default >= 30, "{rejected_by_default}");
    // A Cholesky factor has no other pivots if its last one happens to be exactly 0.
    assert!(cholesky_failures <= 4, "{cholesky_failures}");
}

#[test]
fn exactly_singular_or_indefinite_matrix_is_rejected_even_so() {
    let cancel = CancelToken::new();
    let matrix =
        |last| Matrix::from_triplets(2, [(0, 0, 1.0), (0, 1, 1.0), (1, 0, 1.0), (1, 1, last)]);

    let error = Factorization::new_with(matrix(1.0), tolerant(), &cancel).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Singular);
    for last in [1.0, 1.0 - 1e-12] {
        let error = Cholesky::new_with(matrix(last), &EliminationOrder::Auto, tolerant(), &cancel)
            .unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Indefinite);
    }
}

#[test]
fn unchecked_solve_with_an_inaccurate_factor_is_refined() {
    // The first pivot is small enough to cost eight digits, but passes the test.
    let problem = Problem {
        n: 2,
        rows: vec![0, 0, 1, 1],
        cols: vec![0, 1, 0, 1],
        values: vec![1.3e-9, 0.7, 0.9, 1.1],
    };
    let lu = Factorization::new(problem.matrix()).unwrap();
    let options = SolveOptions { refine: Refine::None, ..SolveOptions::default() };

    let b = [0.3, 1.7];
    let mut x = b;
    lu.solve_in_place_with(&mut x, options).unwrap();
    assert!(problem.backward_error(Orientation::Normal, &b, &x) < 1e-14);

    let mut x = [f64::NAN, 1.0];
    lu.solve_in_place_with(&mut x, options).unwrap();
    assert!(x[0].is_nan());
}

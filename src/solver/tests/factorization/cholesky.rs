//! Cholesky factors and inertia, compared with dense elimination and with known eigenvalues.

use super::problem::Problem;
use crate::tests::oracle::{Dense, TestRng};
use crate::tests::support::{max_abs, max_difference};
use crate::{
    CancelToken, Cholesky, EliminationOrder, Error, ErrorKind, Factorization, FactorizationCache,
    Inertia, Matrix, MatrixRef, Options, Orientation, Reuse, Triangle,
};

/// Returns a positive definite matrix with about `links` entries per row.
fn definite(rng: &mut TestRng, n: usize, links: usize) -> Problem<f64> {
    let positions = Vec::from_iter((0..n * links / 2).map(|_| (rng.below(n), rng.below(n))));
    let mut problem = Problem::<f64>::random(rng, n, positions.into_iter(), 1.0).symmetrized();
    let mut sums = vec![1.0; n];
    problem.rows.iter().zip(&problem.values).for_each(|(&row, value)| sums[row] += value.abs());
    problem.rows.extend(0..n);
    problem.cols.extend(0..n);
    problem.values.extend(sums);
    problem
}

fn shuffled(rng: &mut TestRng, n: usize) -> Vec<u32> {
    let mut order = Vec::from_iter(0..n as u32);
    (1..n).for_each(|index| order.swap(index, rng.below(index + 1)));
    order
}

/// Returns the dense Cholesky factor of the permuted matrix.
fn dense_lower(problem: &Problem<f64>, permutation: &[u32]) -> Dense {
    let a = problem.to_dense();
    let n = problem.n;
    let mut lower = vec![vec![0.0; n]; n];
    for (i, j) in (0..n).flat_map(|i| (0..=i).map(move |j| (i, j))) {
        let known: f64 = (0..j).map(|k| lower[i][k] * lower[j][k]).sum();
        let rest = a[permutation[i] as usize][permutation[j] as usize].re - known;
        lower[i][j] = if i == j { rest.sqrt() } else { rest / lower[j][j] };
    }
    lower
}

fn factorize(a: MatrixRef, order: &EliminationOrder) -> Result<Cholesky, Error> {
    Cholesky::new_with(a, order, &Options::default(), &CancelToken::new())
}

/// Checks `L`, the solves with it, the samples and the determinant.
fn check_factor(cholesky: &Cholesky, problem: &Problem<f64>, rng: &mut TestRng) {
    let n = problem.n;
    let lower = dense_lower(problem, cholesky.permutation());
    let mut found = vec![vec![0.0; n]; n];
    for (&value, (row, col)) in &cholesky.to_lower().unwrap() {
        assert!(row >= col && value != 0.0);
        found[row as usize][col as usize] = value;
    }
    assert!(max_difference(&found.concat(), &lower.concat()) < 1e-13);
    let logdet: f64 = (0..n).map(|row| 2.0 * lower[row][row].ln()).sum();
    assert!((cholesky.logdet().unwrap() - logdet).abs() < 1e-11);

    let cancel = &CancelToken::new();
    let count = [1, 3, 9][rng.below(3)];
    let b = problem.right_hand_sides(rng, count);
    let mut x = b.clone();
    for orientation in [Orientation::Normal, Orientation::Transposed] {
        cholesky.solve_lower(&b, &mut x, orientation, cancel).unwrap();
        let entry = |i: usize, j: usize| match orientation {
            Orientation::Normal => lower[i][j],
            Orientation::Transposed => lower[j][i],
        };
        let product = |k: usize| (0..n).map(|j| entry(k % n, j) * x[k / n * n + j]).sum();
        assert!(max_difference(&Vec::from_iter((0..b.len()).map(product)), &b) < 1e-13);
    }
    let mut sample = b.clone();
    cholesky.sample(&b, &mut sample, cancel).unwrap();
    let permuted = |k: usize| sample[k / n * n + cholesky.permutation()[k % n] as usize];
    assert_eq!(Vec::from_iter((0..b.len()).map(permuted)), x);
    x.copy_from_slice(&b);
    cholesky.solve_in_place(&mut x).unwrap();
    assert!(problem.backward_error(Orientation::Normal, &b, &x) < 2e-14);
}

fn check_orders(seed: u64, n: usize, links: usize) {
    let rng = &mut TestRng::seeded(seed);
    let mut problem = definite(rng, n, links);
    let given = shuffled(rng, n);
    for (order, permutation) in [
        (EliminationOrder::Auto, None),
        (EliminationOrder::Natural, Some((0..n as u32).collect())),
        (EliminationOrder::Given(given[..].into()), Some(given.clone())),
    ] {
        let mut cholesky = factorize(problem.matrix(), &order).unwrap();
        let permutation = permutation.unwrap_or_else(|| cholesky.permutation().to_vec());
        check_factor(&cholesky, &problem, rng);
        problem.rescale(rng, 1.2);
        cholesky.refactorize(&problem.values).unwrap();
        assert_eq!(cholesky.permutation(), permutation);
        check_factor(&cholesky, &problem, rng);
    }
}

mod memory {
    #[test]
    fn both_kernels_export_and_substitute_with_their_factor() {
        super::check_orders(0, 30, 2);
        super::check_orders(0, 90, 12);
    }
}

#[test]
fn factor_matches_dense_cholesky_in_every_order() {
    for seed in 0..60 {
        check_orders(seed, 1 + 3 * seed as usize, [1, 3, 12][seed as usize % 3]);
    }
    check_orders(0, 400, 30);
}

#[test]
fn only_the_named_triangle_is_read() {
    let rng = &mut TestRng::seeded(1);
    let problem = definite(rng, 40, 4);
    for triangle in [Triangle::Lower, Triangle::Upper] {
        let mut given = problem.clone();
        for (index, value) in given.values.iter_mut().enumerate() {
            let row = problem.rows[index];
            let col = problem.cols[index];
            if row != col && (row > col) != (triangle == Triangle::Lower) {
                *value = 99.0;
            }
        }
        assert_eq!(Cholesky::new(given.matrix()).unwrap_err().kind(), ErrorKind::InvalidSystem);
        let mut cholesky = Cholesky::new(given.matrix().symmetric_from(triangle)).unwrap();
        check_factor(&cholesky, &problem, rng);
        cholesky.refactorize(&given.values).unwrap();
        check_factor(&cholesky, &problem, rng);
    }
}

#[test]
fn negative_pivot_is_reported_by_its_row_until_a_refactorization_succeeds() {
    for (seed, links) in (0..20).zip([2, 14].into_iter().cycle()) {
        let rng = &mut TestRng::seeded(seed);
        let problem = definite(rng, 100, links);
        let mut cholesky = Cholesky::new(problem.matrix()).unwrap();
        let row = rng.below(100);
        let mut values = problem.values.clone();
        values[problem.values.len() - 100 + row] = -50.0;
        let error = cholesky.refactorize(&values).unwrap_err();
        assert_eq!((error.kind(), error.failed_row()), (ErrorKind::Indefinite, Some(row)));
        assert_eq!(cholesky.logdet().unwrap_err(), error);
        assert_eq!(cholesky.inverse_diagonal().unwrap_err(), error);
        cholesky.refactorize(&problem.values).unwrap();
        check_factor(&cholesky, &problem, rng);
    }
}

#[test]
fn semidefinite_laplacian_is_rejected_however_its_last_pivot_rounds() {
    for seed in 0..100 {
        let rng = &mut TestRng::seeded(seed);
        let n = 2 + rng.below(60);
        let edges = (1..n).chain(1..n).map(|node| (node, rng.below(node), 1.5 + rng.number()));
        let entries = edges.flat_map(|(i, j, w)| [(i, i, w), (j, j, w), (i, j, -w), (j, i, -w)]);
        let error = Cholesky::new(Matrix::from_triplets(n, entries)).unwrap_err();
        assert!(error.failed_row().is_some_and(|row| row < n), "{error}");
    }
}

#[test]
fn units_of_the_unknowns_do_not_matter() {
    for (seed, links) in (0..40).zip([2, 14].into_iter().cycle()) {
        let rng = &mut TestRng::seeded(seed);
        let mut problem = definite(rng, 80, links);
        problem.rescale(rng, 1e20);
        let cholesky = Cholesky::new(problem.matrix()).unwrap();
        let lower = dense_lower(&problem, cholesky.permutation());
        for (&value, (row, col)) in &cholesky.to_lower().unwrap() {
            let expected = &lower[row as usize];
            assert!((value - expected[col as usize]).abs() < 1e-13 * max_abs(expected));
        }
    }
}

#[test]
fn invalid_order_and_memory_limit_are_errors() {
    let problem = definite(&mut TestRng::seeded(1), 3, 2);
    for permutation in [&[0, 1][..], &[0, 1, 1], &[0, 1, 3], &[0, 1, 2, 3]] {
        let error = factorize(problem.matrix(), &EliminationOrder::Given(permutation.into()));
        assert_eq!(error.unwrap_err().kind(), ErrorKind::InvalidOptions);
    }
    let options = Options { max_memory_bytes: 10, ..Options::default() };
    let order = &EliminationOrder::Natural;
    let error = Cholesky::new_with(problem.matrix(), order, &options, &CancelToken::new());
    assert_eq!(error.unwrap_err().kind(), ErrorKind::MemoryBudget);
}

#[test]
fn cache_reuses_an_analysis_only_for_the_same_order() {
    let rng = &mut TestRng::seeded(1);
    let mut problem = definite(rng, 60, 6);
    let cache = FactorizationCache::new(u64::MAX);
    let options = &Options::default();
    let cancel = &CancelToken::new();
    let orders = [EliminationOrder::Auto, EliminationOrder::Given(shuffled(rng, 60).into())];
    for expected in [Reuse::Nothing, Reuse::Factor, Reuse::Analysis, Reuse::Analysis] {
        if expected == Reuse::Analysis {
            problem.rescale(rng, 1.2);
        }
        assert_eq!(cache.factorize(problem.matrix(), options, cancel).unwrap().reuse, expected);
        for order in &orders {
            let cached = cache.cholesky(problem.matrix(), order, options, cancel).unwrap();
            assert_eq!(cached.reuse, expected);
            check_factor(&cached.value, &problem, rng);
        }
    }

    // A cancellation is not remembered as a property of the matrix.
    problem.rescale(rng, 1.2);
    cancel.cancel();
    assert!(cache.cholesky(problem.matrix(), &orders[0], options, cancel).is_err());
    cancel.reset();
    let cached = cache.cholesky(problem.matrix(), &orders[0], options, cancel).unwrap();
    assert_eq!(cached.reuse, Reuse::Analysis);
}

#[test]
fn unmirrored_zero_of_an_earlier_matrix_does_not_hide_a_later_entry() {
    let rng = &mut TestRng::seeded(1);
    let with_entries = |problem: &Problem<f64>, entries: &[(usize, usize, f64)]| {
        let mut problem = Problem { n: 61, ..problem.clone() };
        for &(row, col, value) in entries.iter().chain(&[(60, 60, 2.0)]) {
            problem.rows.push(row);
            problem.cols.push(col);
            problem.values.push(value);
        }
        problem
    };

    let options = &Options::default();
    let cancel = &CancelToken::new();

    for (links, zero) in
        [2, 40].into_iter().flat_map(|links| [(links, (0, 60, 0.0)), (links, (60, 0, 0.0))])
    {
        let block = definite(rng, 60, links);
        let earlier = with_entries(&block, &[zero]);
        let later = with_entries(&block, &[(0, 60, 1.0), (60, 0, 1.0)]);

        let cache = FactorizationCache::new(u64::MAX);
        for problem in [&earlier, &later] {
            let cached = cache.cholesky(problem.matrix(), &EliminationOrder::Auto, options, cancel);
            check_factor(&cached.unwrap().value, problem, rng);
            let lu = cache.factorize(problem.matrix(), options, cancel).unwrap().value;
            let report = lu.solve_in_place(&mut problem.right_hand_sides(rng, 1)).unwrap();
            assert_eq!(report.refinements, 0);
        }
    }
}

#[test]
fn inertia_counts_the_eigenvalues_of_a_grid_below_a_shift() {
    let side = 14;
    let mode = |k: usize| 2.0 * (std::f64::consts::PI * (k + 1) as f64 / (side + 1) as f64).cos();
    let eigenvalues = Vec::from_iter((0..side * side).map(|k| mode(k / side) + mode(k % side)));
    let mut problem = Problem::<f64>::grid(&mut TestRng::seeded(1), side, 2, 1.0);
    // Integer shifts give pivots that are exactly 0.
    for shift in (-18..=18).map(|quarters| f64::from(quarters) / 4.0) {
        let value = |(row, col): (&usize, &usize)| if row == col { -shift } else { 1.0 };
        problem.values = problem.rows.iter().zip(&problem.cols).map(value).collect();
        let negative = eigenvalues.iter().filter(|value| **value < shift).count();
        let inertia = Factorization::new(problem.matrix()).and_then(|lu| lu.inertia());
        if eigenvalues.iter().any(|value| (value - shift).abs() < 1e-9) {
            assert!(inertia.is_err(), "{shift}");
        } else {
            assert_eq!(inertia, Ok(Inertia { positive: side * side - negative, negative }));
        }
    }
}

#[test]
fn inertia_of_a_saddle_point_matrix_counts_its_constraints() {
    for seed in 0..90 {
        let rng = &mut TestRng::seeded(seed);
        let positive = 2 + rng.below(60);
        let negative = 1 + rng.below(positive);
        let mut problem = definite(rng, positive, 3);
        let regularization = [0.0, -1e-12, -1e-6][seed as usize % 3];
        for constraint in 0..negative {
            let row = positive + constraint;
            for (col, value) in [(constraint, 2.0), (rng.below(positive), rng.number())] {
                problem.rows.extend([row, col, row]);
                problem.cols.extend([col, row, row]);
                problem.values.extend([value, value, regularization]);
            }
        }
        problem.n += negative;
        problem.rescale(rng, 1e3);
        let inertia = Factorization::new(problem.matrix()).unwrap().inertia();
        assert_eq!(inertia, Ok(Inertia { positive, negative }), "{seed}");
    }
}

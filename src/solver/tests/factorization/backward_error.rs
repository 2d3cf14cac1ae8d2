//! The accuracy rule, and the detection of singular and nearly singular matrices.

use super::problem::{Number, Problem};
use crate::tests::oracle::TestRng;
use crate::{
    CancelToken, Complex64, ErrorKind, Factorization, Matrix, MatrixRef, Orientation, Refine,
    SolveOptions, slogdet,
};

/// The limit of the rule, with room for the rounding of the residual and for the modulus.
const LIMIT: f64 = 2e-14;

fn solve<T: Number>(lu: &Factorization<T>, b: &[T], options: SolveOptions) -> Vec<T> {
    let mut x = vec![T::default(); b.len()];
    lu.solve_with(b, &mut x, options, &CancelToken::new()).unwrap();
    x
}

fn check_sequences<T: Number>() {
    for seed in 0..60 {
        let rng = &mut TestRng::seeded(seed);
        let diagonal = [20.0, 1.0, 1e-7, 1e-13][seed as usize % 4];
        let (side, dimensions) = [(60, 1), (8, 2), (6, 3)][seed as usize % 3];
        let mut problem = Problem::<T>::grid(rng, side, dimensions, diagonal);
        if seed % 5 == 0 {
            problem = problem.symmetrized();
        }
        let mut lu = Factorization::new(problem.matrix()).unwrap();
        for spread in [1.0, 1.1, 100.0] {
            problem.rescale(rng, spread);
            lu.refactorize(&problem.values).unwrap();
            for (orientation, refine) in [Orientation::Normal, Orientation::Transposed]
                .into_iter()
                .flat_map(|orientation| [(orientation, Refine::Auto), (orientation, Refine::Extra)])
            {
                let count = 1 + rng.below(11);
                let b = problem.right_hand_sides(rng, count);
                let options = SolveOptions { orientation, refine };
                let x = solve(&lu, &b, options);
                let error = problem.backward_error(orientation, &b, &x);
                assert!(error <= LIMIT, "seed {seed}, {options:?}: {error:e}");
                let last = b.len() - problem.n;
                assert_eq!(solve(&lu, &b[last..], options), x[last..], "columns are independent");
            }
        }
    }
}

#[test]
fn real_solutions_have_a_small_componentwise_backward_error() {
    check_sequences::<f64>();
}

#[test]
fn complex_solutions_have_a_small_componentwise_backward_error() {
    check_sequences::<Complex64>();
}

/// Returns two independent blocks. The first is nearly singular, and the second has a tiny `pivot`.
fn two_blocks(pivot: f64) -> Problem<f64> {
    let block = [pivot, 1.0, 1.3, 0.7, 1.1, 0.4, 1.2, 0.3, 1.9];
    Problem {
        n: 5,
        rows: [0, 0, 1, 1].into_iter().chain((0..9).map(|entry| 2 + entry / 3)).collect(),
        cols: [0, 1, 0, 1].into_iter().chain((0..9).map(|entry| 2 + entry % 3)).collect(),
        values: [1.0, -1.0, -1.0, 1.0 + 3e-9].into_iter().chain(block).collect(),
    }
}

#[test]
fn large_entries_do_not_hide_an_unstable_pivot() {
    for pivot in [1e-9, 1e-12, 1e-16] {
        let lu = Factorization::new(two_blocks(pivot).matrix()).unwrap();
        let mut x = [3e7, 0.0, pivot + 2.3, 2.2, 3.4];
        lu.solve_in_place(&mut x).unwrap();
        assert!(x[2..].iter().all(|entry| (entry - 1.0).abs() < 1e-13), "{x:?}");
    }
}

#[test]
fn scaled_columns_do_not_hide_an_unstable_pivot() {
    let entries =
        [3e-9, 3.0, 2.0, 0.0, 0.0, 1e-12, 1.0, 1.0, 2.0, 2.0, 3e-9, 1.0, 1.0, 0.0, -1.0, 1e-12];
    let scales = [1.0, 1e20, 1e20, 1e-20];
    let triplets = (0..16).map(|entry| (entry / 4, entry % 4, entries[entry] * scales[entry % 4]));
    let a = Matrix::from_triplets(4, triplets.filter(|&(.., value)| value != 0.0));
    let mut x = [1.0, 0.0, 0.0, 0.0];
    Factorization::new(a).unwrap().solve_in_place(&mut x).unwrap();
    for ((found, scale), expected) in x.iter().zip(scales).zip([2.0, -1.0, 2.0, -2.0]) {
        assert!((found * scale - expected).abs() < 1e-6, "{x:?}");
    }
}

#[test]
fn new_pivots_are_computed_once_and_change_no_earlier_result() {
    let problem = two_blocks(1e-16);
    let mut lu = Factorization::new(problem.matrix()).unwrap();
    let options = SolveOptions::default();
    let easy = [0.3, 0.7, 0.0, 0.0, 0.0];
    let hard = [1.0, 0.0, 2.3, 2.2, 3.4];
    let before = solve(&lu, &easy, options);
    let one_factor = lu.memory_bytes();

    let first = solve(&lu, &hard, options);
    let two_factors = lu.memory_bytes();
    assert!(two_factors > one_factor);
    assert_eq!(solve(&lu, &hard, options), first);
    assert_eq!(solve(&lu, &easy, options), before);
    assert_eq!(lu.memory_bytes(), two_factors);

    // New values start with the better pivots.
    lu.refactorize(&problem.values).unwrap();
    let unchecked = solve(&lu, &hard, SolveOptions { refine: Refine::None, ..options });
    assert!(problem.backward_error(Orientation::Normal, &hard, &unchecked) < LIMIT);
}

#[test]
fn refinement_happens_only_where_it_is_needed_and_allowed() {
    let rng = &mut TestRng::seeded(1);
    let report = |problem: &Problem<f64>, refine, rng: &mut TestRng| {
        let b = problem.right_hand_sides(rng, 1);
        let mut x = b.clone();
        let lu = Factorization::new(problem.matrix()).unwrap();
        let options = SolveOptions { refine, ..SolveOptions::default() };
        let report = lu.solve_with(&b, &mut x, options, &CancelToken::new()).unwrap();
        (report, problem.backward_error(Orientation::Normal, &b, &x))
    };
    let (stable, error) = report(&Problem::grid(rng, 10, 2, 50.0), Refine::Auto, rng);
    assert_eq!(stable.refinements, 0);
    assert!((stable.backward_error.unwrap() - error).abs() < 4.0 * f64::EPSILON);

    let unstable = Problem::grid(rng, 10, 2, 1e-4);
    let (refined, error) = report(&unstable, Refine::Auto, rng);
    assert!(refined.refinements > 0 && error < LIMIT);
    let (unchecked, error) = report(&unstable, Refine::None, rng);
    assert!(unchecked.refinements == 0 && unchecked.backward_error.is_none());
    assert!((LIMIT..1e-6).contains(&error), "{error:e}");
}

#[test]
fn unknowns_that_are_zero_need_no_new_pivots() {
    // Lagrange multipliers fix every seventh unknown of a grid at 0.
    let rng = &mut TestRng::seeded(1);
    let mut problem = Problem::<f64>::grid(rng, 20, 2, 30.0);
    for fixed in (0..400).step_by(7) {
        problem.rows.extend([problem.n, fixed, problem.n]);
        problem.cols.extend([fixed, problem.n, problem.n]);
        problem.values.extend([0.7, 0.7, 0.0]);
        problem.n += 1;
    }
    let lu = Factorization::new(problem.matrix()).unwrap();
    let one_factor = lu.memory_bytes();
    let mut x = problem.right_hand_sides(rng, 1);
    x[400..].fill(0.0);
    lu.solve_in_place(&mut x).unwrap();
    assert!(x[..400].iter().step_by(7).all(|entry| *entry == 0.0));
    assert_eq!(lu.memory_bytes(), one_factor);
}

#[test]
fn probabilities_that_decay_by_hundreds_of_digits_need_no_new_pivots() {
    // The stationary distribution of a queue. One balance equation is replaced by the sum.
    let n = 200;
    for (load, replaced) in [(0.5, 0), (0.3, n - 1), (0.1, n / 2), (0.1, n - 1), (0.05, 0)] {
        let moves = (1..n).flat_map(|state| [(state - 1, state, load), (state, state - 1, 1.0)]);
        let balances = moves.flat_map(|(from, to, rate)| [(to, from, rate), (from, from, -rate)]);
        let sum = (0..n).map(|state| (replaced, state, 1.0));
        let a = Matrix::from_triplets(n, balances.filter(|&(row, ..)| row != replaced).chain(sum));
        let lu = Factorization::new(a).unwrap();
        let one_factor = lu.memory_bytes();
        let mut x = vec![0.0; n];
        x[replaced] = 1.0;
        lu.solve_in_place(&mut x).unwrap();
        assert!((x[0] - (1.0 - load)).abs() < 1e-12, "load {load}: {}", x[0]);
        assert_eq!(lu.memory_bytes(), one_factor, "load {load}, row {replaced}");
    }
}

/// Returns the square of the second difference on `n` points, plus `shift` times the identity.
fn beam(n: usize, shift: f64) -> Problem<f64> {
    let positions =
        (0..n).flat_map(|row| (row.saturating_sub(2)..n.min(row + 3)).map(move |col| (row, col)));
    let (rows, cols): (Vec<_>, Vec<_>) = positions.unzip();
    let value = |(&row, &col): (&usize, &usize)| match row.abs_diff(col) {
        0 if row == 0 || row == n - 1 => 5.0 + shift,
        distance => [6.0 + shift, -4.0, 1.0][distance],
    };
    let values = rows.iter().zip(&cols).map(value).collect();
    Problem { n, rows, cols, values }
}

#[test]
fn condition_number_matches_its_closed_form() {
    // The norm of the inverse is 5 n⁴ / 384, and the rows have the norm 16.
    let lu = Factorization::new(beam(199, 0.0).matrix()).unwrap();
    let ratio = lu.condition_number().unwrap() / (16.0 * 5.0 * 200_f64.powi(4) / 384.0);
    assert!((0.9..1.01).contains(&ratio), "{ratio}");
}

#[test]
fn nearly_singular_values_are_noticed_although_no_pivot_is_small() {
    let n = 4_000;
    assert!(Factorization::new(beam(n, 0.0).matrix()).unwrap().is_nearly_singular());
    let mut lu = Factorization::new(beam(n, 1.0).matrix()).unwrap();
    for (shift, expected) in [(1.0, false), (0.0, true), (0.5, false)] {
        lu.refactorize(&beam(n, shift).values).unwrap();
        assert_eq!(lu.is_nearly_singular(), expected);
    }
}

#[test]
fn singular_values_are_an_error_until_regular_ones_follow() {
    let rng = &mut TestRng::seeded(1);
    let regular = Problem::<f64>::grid(rng, 12, 2, 50.0);
    let mut singular = regular.clone();
    // The diagonal comes last. Each row of this M-matrix sums to 0.
    let diagonal = singular.values.len() - singular.n;
    singular.values[diagonal..].fill(0.0);
    for index in 0..diagonal {
        singular.values[index] = -singular.values[index].abs();
        singular.values[diagonal + singular.rows[index]] -= singular.values[index];
    }
    let mut lu = Factorization::new(regular.matrix()).unwrap();
    let b = regular.right_hand_sides(rng, 1);
    let mut x = b.clone();
    assert_eq!(lu.refactorize(&singular.values).unwrap_err().kind(), ErrorKind::Singular);
    assert_eq!(lu.solve_in_place(&mut x).unwrap_err().kind(), ErrorKind::Singular);
    assert_eq!(x, b);
    lu.refactorize(&regular.values).unwrap();
    lu.solve_in_place(&mut x).unwrap();
    assert!(regular.backward_error(Orientation::Normal, &b, &x) < LIMIT);
}

#[test]
fn determinant_is_zero_only_if_the_pivots_are_not_reliable() {
    let determinant = |a: MatrixRef| slogdet(a).unwrap();
    for (offset, above) in [(1, -2.0), (1, 1e3), (1_099, -2.0)] {
        // The inverse of these triangular matrices overflows.
        let beside = (0..1_100).map(|row| (row, (row + offset) % 1_100, above));
        let beside = beside.filter(|&(row, col, _): &(usize, usize, f64)| row.abs_diff(col) == 1);
        let entries = beside.chain((0..1_100).map(|row| (row, row, 1.0)));
        let found = determinant(Matrix::from_triplets(1_100, entries).into());
        assert_eq!((found.sign, found.log_abs), (1.0, 0.0));
    }
    let rank_two = (0..9).map(|entry| (entry / 3, entry % 3, 0.1 * f64::from(entry + 1)));
    let found = determinant(Matrix::from_triplets(3, rank_two).into());
    assert_eq!((found.sign, found.log_abs), (0.0, f64::NEG_INFINITY));
}

#[test]
fn determinant_follows_the_scaling_of_rows_and_columns() {
    for seed in 0..300 {
        let rng = &mut TestRng::seeded(seed);
        let (side, dimensions) = [(60, 1), (6, 2)][seed as usize % 2];
        let mut problem = Problem::<Complex64>::grid(rng, side, dimensions, 1e-13);
        let unscaled = slogdet(problem.matrix()).unwrap();
        let logs = Vec::from_iter((0..2 * problem.n).map(|_| 100.0 * rng.number()));
        for (index, value) in problem.values.iter_mut().enumerate() {
            *value *= logs[problem.rows[index]].exp() * logs[problem.n + problem.cols[index]].exp();
        }
        let scaled = slogdet(problem.matrix()).unwrap();
        let difference = scaled.log_abs - unscaled.log_abs - logs.iter().sum::<f64>();
        let error = difference.abs() + (scaled.sign - unscaled.sign).norm();
        match Factorization::new(problem.matrix()) {
            Ok(_) => assert!(error < 1e-6, "seed {seed}: {error:e}"),
            // A matrix that appears singular gets 0, or pivots that are reliable to four digits.
            Err(_) => assert!(scaled.sign == Complex64::ZERO || error < 1e-4, "seed {seed}"),
        }
    }
}

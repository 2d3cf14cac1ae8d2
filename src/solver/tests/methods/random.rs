//! Property tests of all methods on random matrices of several classes.

use proptest::prelude::*;

use super::residuals::assert_true_residuals;
use super::*;

/// Generates an n × n matrix with about four entries per row, at random positions and with values
/// in [−1, 1].
fn sparse_entries(n: usize) -> impl Strategy<Value = Dense> {
    let density = (4.0 / n as f64).min(0.8);
    let entry = (proptest::bool::weighted(density), -1.0..1.0_f64);
    let entry = entry.prop_map(|(is_stored, value)| if is_stored { value } else { 0.0 });
    proptest::collection::vec(proptest::collection::vec(entry, n), n)
}

/// Generates a sparse matrix with an order in `sizes`, transformed by `matrix`, and a nonzero `b`.
fn with_b(
    sizes: std::ops::Range<usize>,
    matrix: impl Fn(Dense) -> Dense + Clone + 'static,
) -> impl Strategy<Value = (Dense, Vec<f64>)> {
    sizes.prop_flat_map(move |n| {
        let b = proptest::collection::vec(-1.0..1.0_f64, n).prop_map(|mut b| {
            b[0] += 2.0;
            b
        });
        (sparse_entries(n).prop_map(matrix.clone()), b)
    })
}

/// Makes every row strictly dominant by a margin of 10%. Every third diagonal entry is negative.
fn dominant(mut dense: Dense) -> Dense {
    for (i, row) in dense.iter_mut().enumerate() {
        row[i] = 0.0;
        let sum: f64 = row.iter().map(|a| a.abs()).sum();
        row[i] = (1.1 * sum + 0.1) * if i % 3 == 0 { -1.0 } else { 1.0 };
    }
    dense
}

/// Makes rows 0 and 1 equal in columns 0 and 1, so that the second pivot of ILU(0) is 0. The rows
/// differ in column 2.
fn without_second_pivot(dense: Dense) -> Dense {
    let mut dense = dominant(dense);
    let pivot = dense[0][0];
    dense[0][1] = pivot;
    dense[0][2] = pivot;
    dense[1][0] = pivot;
    dense[1][1] = pivot;
    dense[1][2] = 0.0;
    dense[2][0] = pivot;
    dense[2][1] = 0.0;
    dense
}

/// Returns the positive definite matrix `Bᵀ B + I/4`, where `B` is `dense`.
fn definite(dense: Dense) -> Dense {
    let n = dense.len();
    let product = |i: usize, j: usize| (0..n).map(|k| dense[k][i] * dense[k][j]).sum::<f64>();
    let entry = |i: usize, j: usize| product(i, j) + if i == j { 0.25 } else { 0.0 };
    (0..n).map(|i| (0..n).map(|j| entry(i, j)).collect()).collect()
}

/// Returns the symmetric, typically indefinite matrix `B + Bᵀ`, where `B` is `dense`.
fn symmetric(dense: Dense) -> Dense {
    let n = dense.len();
    (0..n).map(|i| (0..n).map(|j| dense[i][j] + dense[j][i]).collect()).collect()
}

fn well_conditioned(dense: &Dense) -> bool {
    let n = dense.len();
    let columns = (0..n).map(|j| {
        let mut unit = vec![0.0; n];
        unit[j] = 1.0;
        dense_solution(dense, &unit)
    });
    let inverse: Option<Vec<Vec<f64>>> = columns.collect();
    inverse.is_some_and(|inverse| inverse.iter().flatten().all(|entry| entry.abs() < 1e6))
}

fn options() -> impl Strategy<Value = Options> {
    let method = proptest::sample::select(MethodName::ALL.to_vec());
    let preconditioner =
        proptest::option::of(proptest::sample::select(PreconditionerName::ALL.to_vec()));
    let damping = proptest::sample::select(vec![0.7, 1.0, 1.6]);
    let sizes = (1..6_usize, proptest::sample::select(vec![0_u64, 3, 60, 400]));
    let tolerance = proptest::sample::select(vec![1e-4, 1e-9, 1e-19]);
    (method, preconditioner, damping, sizes, tolerance).prop_map(
        |(method, preconditioner, damping, (restart, max_iterations), tolerance)| Options {
            method,
            preconditioner,
            damping,
            restart,
            max_iterations,
            tolerance,
            ..Default::default()
        },
    )
}

/// Scale factors for the matrix, the right-hand side and the initial guess. A factor of 0 means a
/// zero right-hand side, or no guess.
#[derive(Debug)]
struct Scales {
    matrix: f64,
    b: f64,
    guess: f64,
}

fn scales() -> impl Strategy<Value = Scales> {
    let matrix = proptest::sample::select(vec![1.0, 1e-160, 1e160, 1e-290]);
    let b = proptest::sample::select(vec![1.0, 0.0, 1e-160, 1e200]);
    let guess = proptest::sample::select(vec![0.0, 1.0, 1e-300, 1e150, 1e300]);
    (matrix, b, guess).prop_map(|(matrix, b, guess)| Scales { matrix, b, guess })
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 60, ..ProptestConfig::default() })]

    #[test]
    fn reported_residual_matches_x_for_random_systems(
        (dense, b) in with_b(1..20, |dense| dense),
        make_dominant: bool,
        option_sets in proptest::collection::vec(options(), 4),
        Scales { matrix: matrix_scale, b: b_scale, guess: guess_scale } in scales(),
    ) {
        let dense = if make_dominant { dominant(dense) } else { dense };
        let dense: Dense =
            dense.iter().map(|row| row.iter().map(|a| a * matrix_scale).collect()).collect();
        let guess =
            (guess_scale > 0.0).then(|| b.iter().map(|b| b * guess_scale).collect::<Vec<_>>());
        let system = system_from_dense(&dense, b.iter().map(|b| b * b_scale).collect());
        for options in option_sets {
            assert_true_residuals(&system, guess.clone(), options);
        }
    }

    #[test]
    fn dominant_systems_are_solved_by_all_applicable_methods((dense, b) in with_b(1..40, dominant)) {
        for method in [Jacobi, GaussSeidel, Bicgstab, Gmres, Direct, Hybrid] {
            let options = Options { max_iterations: 2_000, ..options_for(method) };
            let outcome = checked_outcome(&dense, &b, options.clone()).unwrap();
            // BiCGStab is the only method that may break down on an unlucky residual.
            if method == Bicgstab && !matches!(outcome, Outcome::Converged { .. }) {
                continue;
            }
            assert_solves(&dense, &b, options);
        }
        if let Ok(outcome) = checked_outcome(&dense, &b, options_for(Cg)) {
            let symmetric = (0..b.len()).all(|i| (0..i).all(|j| dense[i][j] == dense[j][i]));
            prop_assert!(symmetric, "{:?}", outcome);
        }
    }

    #[test]
    fn definite_systems_are_solved_by_all_methods((dense, b) in with_b(1..30, definite)) {
        for method in [GaussSeidel, Cg, Gmres, Direct, Hybrid] {
            assert_solves(&dense, &b, options_for(method));
        }
        for name in PreconditionerName::ALL {
            let options = Options { preconditioner: Some(name), ..options_for(Cg) };
            // Multigrid rejects a matrix with mostly positive off-diagonal entries, even if it is
            // positive definite.
            let is_unsuitable = name == PreconditionerName::Amg
                && stop_code(&dense, &b, options.clone()) == "unsuitable_preconditioner";
            if !is_unsuitable {
                assert_solves(&dense, &b, options);
            }
        }
    }

    #[test]
    fn zero_ilu_pivot_is_fatal_only_if_ilu_was_requested(
        (dense, b) in with_b(3..40, without_second_pivot)
    ) {
        prop_assume!(well_conditioned(&dense));
        let without_correction = |method| Options { auto_correction: false, ..options_for(method) };
        prop_assert_eq!(stop_code(&dense, &b, without_correction(Gmres)), "converged");
        // BiCGStab may break down on an unlucky residual, but must not fail because of its
        // preconditioner.
        let code = stop_code(&dense, &b, without_correction(Bicgstab));
        prop_assert_ne!(code, "unsuitable_preconditioner");

        for method in [Gmres, Bicgstab] {
            let preconditioner = Some(PreconditionerName::Ilu);
            let requested = Options { preconditioner, ..without_correction(method) };
            prop_assert_eq!(stop_code(&dense, &b, requested), "unsuitable_preconditioner");
        }
        assert_solves(&dense, &b, options_for(Hybrid));
    }

    #[test]
    fn symmetric_systems_are_solved_or_reported((dense, b) in with_b(2..30, symmetric)) {
        check_all_methods(&dense, &b);
    }

    #[test]
    fn general_systems_are_solved_or_reported((dense, b) in with_b(2..30, |dense| dense)) {
        check_all_methods(&dense, &b);
    }
}

/// Asserts that every method terminates and never falsely reports convergence, and that `direct`
/// and `hybrid` solve the system if it is well conditioned.
fn check_all_methods(dense: &Dense, b: &[f64]) {
    for method in MethodName::ALL {
        let options = Options { max_iterations: 500, ..options_for(method) };
        if let Err(error) = checked_outcome(dense, b, options) {
            let solvable_anyway = matches!(method, Direct | Hybrid) && well_conditioned(dense);
            assert!(!solvable_anyway, "{method}: {error}");
        }
    }
    if well_conditioned(dense) {
        for method in [Direct, Hybrid] {
            assert_solves(dense, b, options_for(method));
        }
    }
}

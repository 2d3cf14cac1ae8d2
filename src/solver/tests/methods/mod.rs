//! Tests that every method returns either a correct solution or a typed error. This file has the
//! shared checks, and the tests on small matrices with known properties.

mod budgets;
mod hybrid;
mod random;
mod residuals;
mod scipy;

use MethodName::{Bicgstab, Cg, Direct, GaussSeidel, Gmres, Hybrid, Jacobi};

use crate::advanced::{
    LinearSystem, MatrixArrays, MethodError, Mode, Outcome, SolverExt, StepReport, StopReason,
};
use crate::tests::error_bounds::exact;
use crate::tests::support::{
    Dense, cold_solver, dense_solution, finish, options_for, outcome_code, residual_norm, run,
    setups, solve, step, system_from_dense,
};
use crate::{CancelToken, MethodName, Options, PreconditionerName, Solver, Sweep, gallery};

/// Solves the system and returns the outcome. If the solve converged, asserts that `x` is accurate.
fn checked_outcome(dense: &Dense, b: &[f64], options: Options) -> Result<Outcome, MethodError> {
    let system = system_from_dense(dense, b.to_vec());
    let result = solve(system.clone(), None, options.clone())?;
    assert!(result.x.iter().all(|x| x.is_finite()), "x must stay finite: {:?}", result.outcome);
    if let Outcome::Converged { residual_norm: claimed } = result.outcome {
        let norm = b.iter().map(|b| b * b).sum::<f64>().sqrt();
        let measured = residual_norm(&system, &result.x);
        if measured > options.tolerance * norm * (1.0 + 1e-6) {
            // The residual is at the rounding floor, so `x` must be as accurate as that of a
            // backward stable solve.
            let exact = exact::solution(&dense.concat(), b).expect("the matrix is nonsingular");
            let size = result.x.iter().fold(0.0_f64, |size, x| size.max(x.abs()));
            let error =
                exact.iter().zip(&result.x).map(|(exact, x)| exact::error(exact, *x).to_f64());
            let error = error.fold(0.0, f64::max);
            assert!(
                error <= options.tolerance.max(1e-12) * size,
                "error {error}, ‖x‖∞ {size}, residual measured {measured}, reported {claimed}"
            );
        }
    }
    Ok(result.outcome)
}

fn assert_solves(dense: &Dense, b: &[f64], options: Options) {
    let name = format!("{:?} {:?}", options.method, options.preconditioner);
    let outcome = checked_outcome(dense, b, options.clone()).expect(&name);
    assert!(matches!(outcome, Outcome::Converged { .. }), "{name}: {outcome:?}");
    let result = solve(system_from_dense(dense, b.to_vec()), None, options).expect(&name);
    let expected = dense_solution(dense, b).expect("the matrix is nonsingular");
    let scale = expected.iter().fold(0.0_f64, |scale, x| scale.max(x.abs()));
    for (found, expected) in result.x.iter().zip(&expected) {
        assert!(
            (found - expected).abs() <= 1e-5 * scale,
            "{name}: expected {expected}, found {found}"
        );
    }
}

/// Returns `converged`, or the error code with which the solve stops.
fn stop_code(dense: &Dense, b: &[f64], options: Options) -> &'static str {
    outcome_code(&checked_outcome(dense, b, options).expect("the method accepts the system"))
}

fn jacobi_if_krylov(method: MethodName) -> Option<PreconditionerName> {
    matches!(method, Cg | Bicgstab | Gmres).then_some(PreconditionerName::Jacobi)
}

/// Returns the n × n tridiagonal matrix with rows `(−1, 2 + gap, −1)`.
fn chain(n: usize, gap: f64) -> Dense {
    let entry = |i: usize, j: usize| match i.abs_diff(j) {
        0 => 2.0 + gap,
        1 => -1.0,
        _ => 0.0,
    };
    (0..n).map(|i| (0..n).map(|j| entry(i, j)).collect()).collect()
}

/// Returns the permutation matrix that maps `x_i ← x_{(i+1) mod n}`.
fn cyclic_shift(n: usize) -> Dense {
    (0..n).map(|i| (0..n).map(|j| f64::from(u8::from(j == (i + 1) % n))).collect()).collect()
}

#[test]
fn every_method_solves_dominant_tridiagonal_system() {
    for method in MethodName::ALL {
        assert_solves(&chain(40, 0.5), &[1.0; 40], options_for(method));
    }
    let symmetric = Options { sweep: Sweep::Symmetric, damping: 1.3, ..options_for(GaussSeidel) };
    assert_solves(&chain(40, 0.5), &[1.0; 40], symmetric);
    for method in [Cg, Bicgstab, Gmres] {
        for name in PreconditionerName::ALL {
            let options = Options { preconditioner: Some(name), ..options_for(method) };
            assert_solves(&chain(40, 0.0), &[1.0; 40], options);
        }
    }
}

#[test]
fn direct_hybrid_and_gmres_solve_permutation_matrix() {
    let swap = vec![vec![0.0, 1.0], vec![1.0, 0.0]];
    for method in [Direct, Hybrid, Gmres] {
        assert_solves(&swap, &[1.0, 2.0], options_for(method));
    }
    assert_eq!(stop_code(&swap, &[1.0, 0.0], options_for(Bicgstab)), "breakdown");
}

#[test]
fn every_method_solves_1x1_system() {
    for method in MethodName::ALL {
        assert_solves(&vec![vec![4.0]], &[2.0], options_for(method));
    }
}

#[test]
fn zero_b_gives_zero_for_any_guess() {
    for method in MethodName::ALL {
        let system = system_from_dense(&chain(5, 1.0), vec![0.0; 5]);
        let result = solve(system, Some(vec![3.0; 5]), options_for(method)).unwrap();
        assert_eq!(result.outcome, Outcome::Converged { residual_norm: 0.0 }, "{method}");
        assert_eq!((result.iterations, result.x), (0, vec![0.0; 5]), "{method}");
    }
}

#[test]
fn exact_guess_needs_no_iterations() {
    let dense = chain(30, 0.1);
    let exact: Vec<f64> = (0..30).map(|i| f64::from(i) - 7.5).collect();
    let b: Vec<f64> =
        dense.iter().map(|row| row.iter().zip(&exact).map(|(a, x)| a * x).sum()).collect();
    for method in MethodName::ALL {
        let result =
            solve(system_from_dense(&dense, b.clone()), Some(exact.clone()), options_for(method));
        let result = result.unwrap();
        assert_eq!(result.iterations, 0, "{method}");
        assert!(matches!(result.outcome, Outcome::Converged { .. }), "{method}");
        assert_eq!(result.x, exact, "{method}");
    }
}

#[test]
fn iteration_limit_is_exact() {
    for method in [Jacobi, GaussSeidel, Cg, Bicgstab, Gmres] {
        let options = Options {
            max_iterations: 5,
            preconditioner: jacobi_if_krylov(method),
            ..options_for(method)
        };
        let system = system_from_dense(&chain(200, 0.0), vec![1.0; 200]);
        let result = solve(system.clone(), None, options).unwrap();
        let Outcome::Stopped(StopReason::IterationLimit {
            max_iterations: 5,
            residual_norm: reported,
        }) = result.outcome
        else {
            panic!("{method}: {:?}", result.outcome)
        };
        assert_eq!(result.iterations, 5);
        let iterated =
            result.steps.iter().filter(|step| matches!(step, StepReport::Iterated { .. }));
        assert_eq!(iterated.count(), 5);
        let measured = residual_norm(&system, &result.x);
        assert!(
            (measured - reported).abs() <= 1e-9 * reported,
            "{method}: reported {reported}, measured {measured}"
        );
    }
}

#[test]
fn cg_rejects_asymmetric_matrix_and_reports_entry() {
    let mut dense = chain(4, 1.0);
    dense[0][2] = 0.5;
    let error = checked_outcome(&dense, &[1.0; 4], options_for(Cg)).unwrap_err();
    let expected = MethodError::NotSymmetric {
        row: 0,
        col: 2,
        value: 0.5,
        mirrored: 0.0,
        alternative: Hybrid,
    };
    assert_eq!(error, expected);
}

#[test]
fn stationary_methods_reject_zero_diagonal() {
    let mut dense = chain(4, 1.0);
    dense[2][2] = 0.0;
    for method in [Jacobi, GaussSeidel] {
        let error = checked_outcome(&dense, &[1.0; 4], options_for(method)).unwrap_err();
        assert!(matches!(error, MethodError::ZeroDiagonal { row: 2, .. }), "{error:?}");
    }
}

#[test]
fn cg_detects_indefinite_matrix() {
    let indefinite = vec![vec![2.0, 1.9, 1.9], vec![1.9, 2.0, -1.9], vec![1.9, -1.9, 2.0]];
    for name in PreconditionerName::ALL {
        let options = Options { preconditioner: Some(name), ..options_for(Cg) };
        // Multigrid rejects the mostly positive off-diagonal entries before it can detect
        // indefiniteness.
        let is_multigrid = name == PreconditionerName::Amg;
        let expected = if is_multigrid { "unsuitable_preconditioner" } else { "indefinite" };
        assert_eq!(stop_code(&indefinite, &[1.0, -2.0, 0.5], options), expected, "{name}");
    }
    for method in [Direct, Hybrid] {
        assert_solves(&indefinite, &[1.0, -2.0, 0.5], options_for(method));
    }
}

#[test]
fn jacobi_reports_divergence_without_dominance() {
    let dense = vec![vec![1.0, 2.0], vec![-3.0, 1.0]];
    assert_eq!(stop_code(&dense, &[1.0, 1.0], options_for(Jacobi)), "diverged");
}

#[test]
fn stationary_methods_reject_indefinite_matrix_unless_dominant() {
    let mut negative_minor = chain(6, 1.0);
    negative_minor[2][3] = -4.0;
    negative_minor[3][2] = -4.0;
    let mut mixed_signs = negative_minor.clone();
    mixed_signs[0][0] = -3.0;
    let mut dominant = chain(6, 1.0);
    dominant[4][4] = -9.0;
    for method in [Jacobi, GaussSeidel] {
        for (dense, reason) in
            [(&negative_minor, "(2, 3) is -4"), (&mixed_signs, "not an H-matrix")]
        {
            let error = checked_outcome(dense, &[1.0; 6], options_for(method)).unwrap_err();
            let MethodError::UnsuitableMatrix { evidence: found, alternative: Hybrid, .. } = &error
            else {
                panic!("{error:?}")
            };
            assert!(found.contains(reason), "{found}");
        }
        assert_solves(&dominant, &[1.0; 6], options_for(method));
    }
    for dense in [&negative_minor, &mixed_signs] {
        assert_solves(dense, &[1.0; 6], options_for(Hybrid));
    }
}

#[test]
fn gmres_needs_full_restart_length_on_cyclic_shift() {
    let mut b = vec![0.0; 12];
    b[0] = 1.0;
    let none = Some(PreconditionerName::None);
    let short = Options { restart: 1, preconditioner: none, ..options_for(Gmres) };
    assert_eq!(stop_code(&cyclic_shift(12), &b, short), "stagnated");
    let full = Options { restart: 12, preconditioner: none, ..options_for(Gmres) };
    assert_solves(&cyclic_shift(12), &b, full);
}

#[test]
fn singular_system_converges_only_if_consistent() {
    let singular = vec![vec![1.0, 2.0], vec![2.0, 4.0]];
    for b in [[1.0, 2.0], [1.0, 0.0]] {
        for method in MethodName::ALL {
            let code = stop_code(&singular, &b, options_for(method));
            let consistent = b[1] == 2.0;
            assert!(
                code != "converged" || consistent,
                "{method} reported convergence for the inconsistent b = {b:?}"
            );
        }
    }
    assert_eq!(stop_code(&singular, &[1.0, 0.0], options_for(Direct)), "singular");
    assert_eq!(stop_code(&singular, &[1.0, 0.0], options_for(Hybrid)), "singular");
    let without_a_column = vec![vec![1.0, 0.0], vec![1.0, 0.0]];
    assert_eq!(stop_code(&without_a_column, &[1.0, 1.0], options_for(Hybrid)), "converged");
    assert_eq!(stop_code(&without_a_column, &[1.0, 2.0], options_for(Hybrid)), "singular");
}

#[test]
fn hilbert_system_converges_or_gives_typed_error() {
    for n in [4, 8, 12, 16] {
        let entry = |i: usize, j: usize| 1.0 / (i + j + 1) as f64;
        let hilbert: Dense = (0..n).map(|i| (0..n).map(|j| entry(i, j)).collect()).collect();
        let row_sums: Vec<f64> = hilbert.iter().map(|row| row.iter().sum()).collect();
        for method in [Cg, Gmres, Direct, Hybrid] {
            checked_outcome(&hilbert, &row_sums, options_for(method)).unwrap();
        }
        // A right-hand side along the smallest singular vector makes the solution huge: 1e16 and
        // more for large n.
        let mut rough = vec![1.0; n];
        rough.iter_mut().step_by(2).for_each(|b| *b = -1.0);
        for method in [Direct, Hybrid] {
            let code = stop_code(&hilbert, &rough, options_for(method));
            assert!(["converged", "singular", "precision_limit"].contains(&code), "{n}: {code}");
        }
    }
}

#[test]
fn unreachable_tolerance_converges_to_rounding_floor() {
    let b: Vec<f64> = (0..60).map(|i| f64::from(i * i % 17) - 8.0).collect();
    for method in [Jacobi, GaussSeidel, Cg, Gmres, Direct, Hybrid] {
        let dense =
            if matches!(method, Jacobi | GaussSeidel) { chain(60, 0.2) } else { chain(60, 0.0) };
        let options = Options { tolerance: 1e-19, ..options_for(method) };
        let outcome = checked_outcome(&dense, &b, options).unwrap();
        let Outcome::Converged { residual_norm } = outcome else { panic!("{method}: {outcome:?}") };
        assert!(residual_norm < 1e-10, "{method}");
    }
}

#[test]
fn solves_systems_of_extreme_magnitude() {
    let dense = chain(30, 0.3);
    let b: Vec<f64> = (0..30).map(|i| f64::from(i % 7) - 2.5).collect();
    let expected = dense_solution(&dense, &b).unwrap();
    for (matrix_scale, b_scale) in [(1e150, 1e150), (1e-150, 1e-150), (1e200, 1.0), (1.0, 1e-250)] {
        let scaled: Dense =
            dense.iter().map(|row| row.iter().map(|a| a * matrix_scale).collect()).collect();
        let scaled_b: Vec<f64> = b.iter().map(|b| b * b_scale).collect();
        for method in MethodName::ALL {
            let system = system_from_dense(&scaled, scaled_b.clone());
            let result = solve(system, None, options_for(method)).unwrap();
            let Outcome::Converged { residual_norm } = result.outcome else {
                panic!("{method} {matrix_scale:e} {b_scale:e}: {:?}", result.outcome)
            };
            assert!(residual_norm <= 1e-6 * b_scale);
            for (found, expected) in result.x.iter().zip(&expected) {
                let found = found * matrix_scale / b_scale;
                assert!(
                    (found - expected).abs() <= 1e-5,
                    "{method}: expected {expected}, found {found}"
                );
            }
        }
    }
}

#[test]
fn solution_outside_f64_range_is_an_error() {
    let system = vec![vec![1e-200, 0.0], vec![1e-201, 1e-200]];
    for method in [Jacobi, GaussSeidel, Bicgstab, Gmres, Direct, Hybrid] {
        let code = stop_code(&system, &[1e200, 1e200], options_for(method));
        assert_eq!(code, "singular", "{method}");
        let code = stop_code(&chain(3, 1e200), &[1e-200; 3], options_for(method));
        assert_eq!(code, "precision_limit", "{method}");
    }
}

#[test]
fn badly_scaled_rows_are_handled() {
    let dense = vec![vec![1e150, 0.0, 1.0], vec![0.0, 1e-150, 0.0], vec![1.0, 0.0, 3.0]];
    for method in MethodName::ALL.into_iter().filter(|method| *method != Cg) {
        checked_outcome(&dense, &[1.0, 1.0, 1.0], options_for(method)).unwrap();
    }
    assert_eq!(stop_code(&dense, &[1.0, 1.0, 1.0], options_for(Direct)), "converged");
}

#[test]
fn stationary_methods_accept_the_jacobi_preconditioner() {
    let preconditioner = PreconditionerName::Jacobi;
    let options = |method| Options { preconditioner: Some(preconditioner), ..options_for(method) };
    for method in [Jacobi, GaussSeidel] {
        assert_solves(&chain(3, 1.0), &[1.0; 3], options(method));
    }
    assert_eq!(
        checked_outcome(&chain(3, 1.0), &[1.0; 3], options(Direct)),
        Err(MethodError::UnsupportedPreconditioner { method: Direct, preconditioner })
    );
}

#[test]
fn unsupported_preconditioner_is_rejected() {
    for method in [Jacobi, GaussSeidel, Direct] {
        let ilu = Some(PreconditionerName::Ilu);
        let error = checked_outcome(
            &chain(3, 1.0),
            &[1.0; 3],
            Options { preconditioner: ilu, ..options_for(method) },
        );
        let preconditioner = PreconditionerName::Ilu;
        assert_eq!(error, Err(MethodError::UnsupportedPreconditioner { method, preconditioner }));
        let none = Some(PreconditionerName::None);
        assert_solves(
            &chain(3, 1.0),
            &[1.0; 3],
            Options { preconditioner: none, ..options_for(method) },
        );
    }
}

#[test]
fn invalid_guess_is_rejected() {
    let system = || system_from_dense(&chain(3, 1.0), vec![1.0; 3]);
    let short = solve(system(), Some(vec![0.0; 2]), options_for(Cg)).unwrap_err();
    assert_eq!(short, MethodError::GuessLength { expected: 3, found: 2 });
    let infinite =
        solve(system(), Some(vec![0.0, f64::INFINITY, 0.0]), options_for(Cg)).unwrap_err();
    assert_eq!(infinite, MethodError::GuessNotFinite { index: 1, value: f64::INFINITY });
}

#[test]
fn result_is_bit_identical_for_any_thread_count() {
    let methods = [Jacobi, GaussSeidel, Cg, Bicgstab, Gmres, Direct];
    for method in methods {
        let bits = [1, 2, 4].map(|threads| {
            let pool = rayon::ThreadPoolBuilder::new().num_threads(threads).build().unwrap();
            let options = Options {
                max_iterations: 15,
                preconditioner: jacobi_if_krylov(method),
                ..options_for(method)
            };
            let result =
                pool.install(|| solve(gallery::poisson_2d(130, 3).unwrap(), None, options));
            result.unwrap().x.iter().map(|x| x.to_bits()).collect::<Vec<_>>()
        });
        assert_eq!(bits[0], bits[1], "{method}: results differ between 1 and 2 threads");
        assert_eq!(bits[0], bits[2], "{method}: results differ between 1 and 4 threads");
    }
}

#[test]
fn ill_conditioned_triangular_matrix_is_not_reported_singular() {
    let n = 60;
    let entry = |i: usize, j: usize| match i.wrapping_sub(j) {
        0 => 1.0,
        1 => 10.0,
        _ => 0.0,
    };
    let dense: Dense = (0..n).map(|i| (0..n).map(|j| entry(i, j)).collect()).collect();
    let b: Vec<f64> = (0..n).map(|i| 1.0 / (i + 1) as f64).collect();
    assert_eq!(stop_code(&dense, &b, options_for(Direct)), "converged");
    assert_eq!(stop_code(&dense, &b, options_for(Hybrid)), "converged");
}

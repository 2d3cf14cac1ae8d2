//! Tests that every method returns either a correct solution or a typed error.

use MethodName::{Bicgstab, Cg, Direct, GaussSeidel, Gmres, Hybrid, Jacobi};
use proptest::prelude::*;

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

fn stop_code(dense: &Dense, b: &[f64], options: Options) -> &'static str {
    outcome_code(&checked_outcome(dense, b, options).expect("the method accepts the system"))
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
            preconditioner: match method {
                Cg | Bicgstab | Gmres => Some(PreconditionerName::Jacobi),
                _ => None,
            },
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
    let mut minor = chain(6, 1.0);
    minor[2][3] = -4.0;
    minor[3][2] = -4.0;
    let mut signs = minor.clone();
    signs[0][0] = -3.0;
    let mut dominant = chain(6, 1.0);
    dominant[4][4] = -9.0;
    for method in [Jacobi, GaussSeidel] {
        for (dense, reason) in [(&minor, "(2, 3) is -4"), (&signs, "not an H-matrix")] {
            let error = checked_outcome(dense, &[1.0; 6], options_for(method)).unwrap_err();
            let MethodError::UnsuitableMatrix { evidence: found, alternative: Hybrid, .. } = &error
            else {
                panic!("{error:?}")
            };
            assert!(found.contains(reason), "{found}");
        }
        assert_solves(&dominant, &[1.0; 6], options_for(method));
    }
    for dense in [&minor, &signs] {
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
        let ones: Vec<f64> = hilbert.iter().map(|row| row.iter().sum()).collect();
        for method in [Cg, Gmres, Direct, Hybrid] {
            checked_outcome(&hilbert, &ones, options_for(method)).unwrap();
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
fn factorization_over_memory_budget_is_rejected_up_front() {
    let system = gallery::poisson_2d(60, 1).unwrap();
    let tight = Options { max_memory_bytes: 200_000, ..options_for(Direct) };
    let result = solve(system.clone(), None, tight.clone()).unwrap();
    let Outcome::Stopped(StopReason::OutOfMemoryBudget { needed_bytes, limit_bytes: 200_000 }) =
        result.outcome
    else {
        panic!("{:?}", result.outcome)
    };
    assert!(needed_bytes > 200_000 && result.iterations == 0);
    let hybrid = solve(system, None, Options { method: Hybrid, ..tight }).unwrap();
    assert!(matches!(hybrid.outcome, Outcome::Converged { .. }));
    assert!(hybrid.has_switched(), "hybrid must report the switch from the direct method");
}

#[test]
fn result_is_bit_identical_for_any_thread_count() {
    let methods = [Jacobi, GaussSeidel, Cg, Bicgstab, Gmres, Direct];
    for method in methods {
        let bits = [1, 2, 4].map(|threads| {
            let pool = rayon::ThreadPoolBuilder::new().num_threads(threads).build().unwrap();
            let options = Options {
                max_iterations: 15,
                preconditioner: match method {
                    Cg | Bicgstab | Gmres => Some(PreconditionerName::Jacobi),
                    _ => None,
                },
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
fn reported_residual_matches_measured_at_every_step() {
    let system = gallery::poisson_2d(12, 5).unwrap();
    for method in MethodName::ALL {
        let mut cold = cold_solver(&system, options_for(method));
        loop {
            let report = step(&mut cold);
            let x = cold.iterate();
            let measured = residual_norm(&system, &x);
            let reported = cold.residual_norm();
            let slack = 1e-12 * cold.state().b_norm;
            assert!(
                (reported - measured).abs() <= slack,
                "{method}: reported {reported}, measured {measured}"
            );
            match report {
                StepReport::Iterated { progress, .. } => {
                    let tolerance =
                        if progress.is_true_residual { slack } else { 1e-9 * measured + slack };
                    let gap = (progress.residual_norm - measured).abs();
                    assert!(gap <= tolerance, "{method}: {progress:?} {measured}");
                }
                StepReport::Finished { .. } => break,
                _ => {}
            }
        }
    }
}

/// Asserts that `x` is finite and that the reported residual norm is correct, before the first step
/// and after every step.
fn assert_true_residuals(system: &LinearSystem, guess: Option<Vec<f64>>, options: Options) {
    let name = format!("{options:?} {guess:?}");
    let Ok(mut cold) = Solver::open(system.clone(), None, guess, options, Mode::Once) else {
        return;
    };

    let mut last = None;
    loop {
        let norm = cold.residual_norm();
        let x = cold.iterate();
        assert!(x.iter().all(|x| x.is_finite()) && norm.is_finite(), "{name}: {norm} {last:?}");
        let b_norm = cold.state().b_norm;
        let relative = if b_norm > 0.0 { norm / b_norm } else { norm };
        assert!(relative.is_finite(), "{name}: ‖r‖ = {norm}, ‖b‖ = {b_norm}, {last:?}");

        let (measured, size) = scaled_residual(system, &x);
        let slack = 1e-9 * measured + 1e-12 * size;
        let is_beyond_range = !measured.is_finite() && norm == f64::MAX;
        let is_accurate = is_beyond_range || (norm - measured).abs() <= slack;
        assert!(is_accurate, "{name}: reported {norm:e}, measured {measured:e}, {last:?}");

        if let Some(StepReport::Finished { outcome, .. }) = last {
            if let Outcome::Converged { residual_norm }
            | Outcome::Stopped(StopReason::IterationLimit { residual_norm, .. }) = outcome
            {
                assert_eq!(residual_norm, norm, "{name}");
            }
            return;
        }
        last = Some(step(&mut cold));
    }
}

/// Returns `‖b − A x‖₂` and `‖|b| + |A| |x|‖₂`. The terms are scaled by the largest one to avoid
/// intermediate overflow.
fn scaled_residual(system: &LinearSystem, x: &[f64]) -> (f64, f64) {
    let (matrix, b) = system.clone().into_parts();
    let terms: Vec<Vec<f64>> = matrix
        .outer_iterator()
        .zip(&b)
        .map(|(row, b)| row.iter().map(|(col, value)| -value * x[col]).chain([*b]).collect())
        .collect();
    let unit = terms.iter().flatten().fold(0.0_f64, |unit, term| unit.max(term.abs()));
    if unit == 0.0 {
        return (0.0, 0.0);
    }
    let length = |sum: fn(&[f64], f64) -> f64| {
        unit * terms.iter().map(|row| sum(row, unit).powi(2)).sum::<f64>().sqrt()
    };
    let residual = length(|row, unit| row.iter().map(|term| term / unit).sum());
    (residual, length(|row, unit| row.iter().map(|term| (term / unit).abs()).sum()))
}

#[test]
fn overflowing_guess_is_replaced_by_zero_and_reported() {
    let huge = [
        (vec![vec![1e10]], vec![0.5], vec![1e300]),
        (vec![vec![1.0]], vec![1e-5], vec![1e305]),
        (vec![vec![1e-300]], vec![1e-300], vec![1e300]),
        (vec![vec![1e200, 0.0], vec![1e200, 1e200]], vec![1.0, 1.0], vec![1e300, 0.0]),
    ];

    for (dense, b, guess) in huge {
        let system = system_from_dense(&dense, b);
        for method in [Jacobi, Gmres, Direct, Hybrid] {
            let mut cold = Solver::open(
                system.clone(),
                None,
                Some(guess.clone()),
                options_for(method),
                Mode::Once,
            )
            .unwrap();
            assert_eq!(cold.iterate(), vec![0.0; guess.len()], "{method}");
            assert_eq!(cold.residual_norm(), cold.state().b_norm, "{method}");
            let reasons = &cold.selection().reasons;
            let is_reported =
                reasons.iter().any(|reason| reason.contains("guess is replaced by zero"));
            assert!(is_reported, "{method}: {reasons:?}");
            assert_eq!(cold.take_replaced_guess(), Some(guess.clone()), "{method}");
            assert_true_residuals(&system, Some(guess.clone()), options_for(method));
        }
    }

    let system = system_from_dense(&chain(3, 1.0), vec![1.0; 3]);
    let moderate = Some(vec![1e9; 3]);
    let cold = Solver::open(system, None, moderate, options_for(Cg), Mode::Once).unwrap();
    assert_eq!(cold.selection().reasons.len(), 1, "{:?}", cold.selection());
}

#[test]
fn residual_of_out_of_range_solution_matches_clamped_x() {
    let out_of_range = [
        (vec![vec![1e-300]], vec![1e300]),
        (vec![vec![1e-200, 0.0], vec![1e-201, 1e-200]], vec![1e200, 1e200]),
        (chain(3, 1e200), vec![1e-200; 3]),
        (vec![vec![1e160, 0.0], vec![0.0, 1.0]], vec![1e-160, 1e-3]),
    ];
    for (dense, b) in out_of_range {
        let system = system_from_dense(&dense, b);
        for method in MethodName::ALL {
            assert_true_residuals(&system, None, options_for(method));
            assert_true_residuals(
                &system,
                None,
                Options { max_iterations: 1, ..options_for(method) },
            );
        }
    }
    let system = system_from_dense(&vec![vec![1e-300]], vec![1e300]);
    let mut cold = cold_solver(&system, options_for(Direct));
    run(&mut cold);
    assert_eq!(cold.iterate(), [f64::MAX]);
    assert!((cold.residual_norm() / cold.state().b_norm - 1.0).abs() < 1e-12);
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

#[test]
fn singular_matrix_is_factorized_once_without_fallback() {
    // An ungrounded ring of resistors, with current injected at one node.
    let n = 30;
    let entry = |i: usize, j: usize| match (i + n - j) % n {
        0 => 2.0,
        1 | 29 => -1.0,
        _ => 0.0,
    };
    let ring: Dense = (0..n).map(|i| (0..n).map(|j| entry(i, j)).collect()).collect();
    let mut b = vec![0.0; n];
    b[3] = 1.0;
    let result = solve(system_from_dense(&ring, b), None, options_for(Hybrid)).unwrap();
    let Outcome::Stopped(StopReason::Inconsistent { .. }) = result.outcome else {
        panic!("{:?}", result.outcome)
    };
    let factors = setups(&result.steps).filter(|setup| {
        !setup.starts_with("ordering")
            && (setup.contains("factorization") || setup.contains(" entries"))
    });
    assert_eq!(factors.count(), 1, "{:?}", result.steps);
    assert!(!result.has_switched());
}

#[test]
fn gmres_shortens_restart_to_fit_memory_budget() {
    let system = gallery::poisson_2d(30, 1).unwrap();
    let vector_bytes = 8 * system.order() as u64;
    let none = Some(PreconditionerName::None);
    let options = |vectors: u64| Options {
        preconditioner: none,
        restart: 50,
        max_memory_bytes: vectors * vector_bytes,
        ..options_for(Gmres)
    };

    let mut cold = cold_solver(&system, options(22));
    let before = cold.memory_bytes();
    let StepReport::Prepared { preparation, .. } = step(&mut cold) else {
        panic!("the first step must be the setup")
    };
    assert!(preparation.description.contains("from 50 to 20"), "{preparation:?}");
    assert_eq!(cold.memory_bytes() - before, 22 * vector_bytes);
    run(&mut cold);
    let small = 8 * 20 * 21;
    assert!(cold.memory_bytes() <= before + 22 * vector_bytes + small);

    let result = solve(system.clone(), None, options(6)).unwrap();
    let limit_bytes = 6 * vector_bytes;
    let needed_bytes = 7 * vector_bytes;
    let expected = StopReason::OutOfMemoryBudget { needed_bytes, limit_bytes };
    assert_eq!(result.outcome, Outcome::Stopped(expected));
}

#[test]
fn setup_memory_matches_prediction_and_respects_budget() {
    let triangular = {
        let side = 400_u32;
        let entries = (0..side).flat_map(|i| (i.saturating_sub(9)..=i).map(move |j| (i, j)));
        let (row_indices, col_indices): (Vec<u32>, Vec<u32>) = entries.unzip();
        let ones = row_indices.iter().zip(&col_indices);
        let values = ones.map(|(i, j)| if i == j { 20.0 } else { -1.0 }).collect();
        let arrays = MatrixArrays::Coordinates { row_indices, col_indices, values };
        LinearSystem::assemble(400, 400, arrays, vec![1.0; 400]).unwrap()
    };

    let grid = gallery::poisson_2d(20, 1).unwrap();
    let cases = [(Cg, &grid), (Bicgstab, &grid), (Gmres, &grid), (Bicgstab, &triangular)];
    for ((method, system), preconditioner) in cases
        .into_iter()
        .flat_map(|case| PreconditionerName::ALL.map(move |preconditioner| (case, preconditioner)))
        // Multigrid requests its memory level by level as it coarsens.
        .filter(|(_, preconditioner)| *preconditioner != PreconditionerName::Amg)
    {
        let options = |max_memory_bytes| Options {
            preconditioner: Some(preconditioner),
            restart: 5,
            max_memory_bytes,
            ..options_for(method)
        };
        let new_solve = |bytes| cold_solver(system, options(bytes));
        let name = format!("{method} with {preconditioner}");

        let mut rejected = new_solve(1);
        let baseline_bytes = rejected.memory_bytes();
        let Outcome::Stopped(StopReason::OutOfMemoryBudget { needed_bytes, .. }) =
            finish(&mut rejected)
        else {
            panic!("{name} must be rejected before its setup")
        };
        assert!(
            rejected.memory_bytes() <= baseline_bytes,
            "{name} allocated memory despite the rejection"
        );

        let mut allowed = new_solve(needed_bytes);
        assert!(matches!(step(&mut allowed), StepReport::Prepared { .. }), "{name}");
        assert_eq!(allowed.memory_bytes() - baseline_bytes, needed_bytes, "{name}");
        let rejected = finish(&mut new_solve(needed_bytes - 1));
        assert!(
            matches!(rejected, Outcome::Stopped(StopReason::OutOfMemoryBudget { .. })),
            "{name}: {rejected:?}"
        );
    }
}

#[test]
fn cancelled_factorization_can_be_restarted() {
    let negated = |system: LinearSystem| {
        let (matrix, b) = system.into_parts();
        LinearSystem::new(matrix.map(|value| -value), b).unwrap()
    };
    let cases = [
        // Each factorization is tested with and without dense blocks.
        ("definite", gallery::poisson_3d(20, 1).unwrap()),
        ("definite", gallery::poisson_2d(50, 1).unwrap()),
        ("negative definite", negated(gallery::poisson_3d(20, 1).unwrap())),
        ("negative definite", negated(gallery::poisson_2d(50, 1).unwrap())),
        ("nonsymmetric", gallery::convection_diffusion(120, 50.0, 1).unwrap()),
        ("nonsymmetric", gallery::page_rank(8, 3, 1).unwrap()),
    ];
    for (name, system) in cases {
        let mut cold = cold_solver(&system, options_for(Direct));
        let cancel = CancelToken::new();
        cold.set_cancel_token(cancel.clone());
        let StepReport::Prepared { preparation: ordering, .. } = step(&mut cold) else {
            panic!("{name}: the first step must be the ordering")
        };
        assert!(ordering.description.starts_with("ordering"), "{ordering:?}");
        let baseline_bytes = cold.memory_bytes();
        cancel.cancel();
        step(&mut cold);
        assert!(!cold.is_settled() && cold.error().is_none(), "{name}");
        assert_eq!(cold.memory_bytes(), baseline_bytes, "{name}: the memory must be released");
        cancel.reset();
        let outcome = finish(&mut cold);
        assert!(matches!(outcome, Outcome::Converged { .. }), "{name}: {outcome:?}");
    }
}

#[test]
fn hybrid_reports_selection_and_reasons() {
    let chosen = |system: LinearSystem| {
        let cold = cold_solver(&system, options_for(Hybrid));
        let selection = cold.selection().clone();
        assert!(selection.reasons.iter().all(|reason| reason.len() > 20), "{selection:?}");
        (selection.method, selection.preconditioner)
    };
    let dominant = gallery::diagonally_dominant(2_000, 10_000, 1).unwrap();
    assert_eq!(chosen(dominant), (GaussSeidel, PreconditionerName::None));
    assert_eq!(chosen(gallery::poisson_2d(14, 1).unwrap()), (Direct, PreconditionerName::None));
}

#[test]
fn direct_rejects_large_graph_without_separators_before_ordering() {
    let system = gallery::page_rank(16, 400_000, 1).unwrap();
    let tight = Options { max_memory_bytes: 200_000_000, ..options_for(Direct) };
    let mut cold = cold_solver(&system, tight);
    let StepReport::Finished {
        outcome: Outcome::Stopped(StopReason::OutOfMemoryBudget { needed_bytes, .. }),
        ..
    } = step(&mut cold)
    else {
        panic!(
            "expected `OutOfMemoryBudget` before the ordering (minimum degree predicts 6.3e9 bytes)"
        )
    };
    assert!((200_000_000..4_000_000_000).contains(&needed_bytes), "{needed_bytes}");
}

#[test]
fn hybrid_factorizes_large_branching_graph() {
    // A resistor network of 600 grids of 10 × 10 nodes around one hub. The contrast in conductance
    // is too high for an incomplete factorization, and a negative resistor makes the matrix
    // indefinite.
    let count = 600_usize;
    let side = 10_usize;
    let n = 1 + count * side * side;
    let index = |grid: usize, i: usize, j: usize| 1 + (grid * side + i) * side + j;

    let mut pairs = vec![];
    for (grid, i, j) in (0..n - 1).map(|cell| (cell / 100, cell / 10 % 10, cell % 10)) {
        let weight = if (grid + i * j) % 3 == 0 { 1e-4 } else { 1.0 };
        if i + 1 < side {
            pairs.push((index(grid, i, j), index(grid, i + 1, j), weight));
        }
        if j + 1 < side {
            pairs.push((index(grid, i, j), index(grid, i, j + 1), 1.0));
        }
        if i + j == 0 {
            pairs.push((index(grid, 0, 0), 0, 1.0));
        }
    }

    let mut diagonal = vec![1e-6; n];
    let mut entries = vec![];
    for &(i, j, weight) in &pairs {
        diagonal[i] += weight;
        diagonal[j] += weight;
        entries.extend([(i, j, -weight), (j, i, -weight)]);
    }
    diagonal[5] -= 4.0;
    entries.extend(diagonal.iter().enumerate().map(|(i, &value)| (i, i, value)));

    let col_indices = entries.iter().map(|&(_, j, _)| j as u32).collect();
    let values = entries.iter().map(|&(.., value)| value).collect();
    let row_indices = entries.into_iter().map(|(i, ..)| i as u32).collect();
    let arrays = MatrixArrays::Coordinates { row_indices, col_indices, values };
    let b = (0..n).map(|i| f64::from((i % 7) as u32) - 3.0).collect();
    let system = LinearSystem::assemble(n, n, arrays, b).unwrap();

    let result = solve(system, None, options_for(Hybrid)).unwrap();
    assert!(matches!(result.outcome, Outcome::Converged { .. }), "{:?}", result.outcome);
    assert!(
        !result.has_switched() && result.iterations <= 4,
        "hybrid must choose the direct method first: {:?}",
        result.steps
    );
}

#[test]
fn hybrid_avoids_direct_for_large_graph_without_separators() {
    let wide = gallery::page_rank(16, 400_000, 1).unwrap();
    let n = wide.order();
    // Shrinking the diagonal to 0.86 leaves a dominance margin of about 0.01, too little to rely
    // on.
    let (matrix, b) = wide.into_parts();
    let loose = matrix.map(|value| if *value == 1.0 { 0.86 } else { *value });
    let system = LinearSystem::new(loose, b).unwrap();
    let cold = cold_solver(&system, options_for(Hybrid));
    assert_ne!(cold.selection().method, Direct, "{n} unknowns: {:?}", cold.selection());
}

/// Returns a weighted grid of width 20 in which every node is grounded by 0.001, with `shift` added
/// to the diagonal. For each `(offset, value)` in `bands`, `value` is added to that superdiagonal
/// (subdiagonal, if `offset` is negative).
fn reference_system(shift: f64, bands: &[(isize, f64)]) -> (Dense, Vec<f64>) {
    let n = 400;
    let mut dense = vec![vec![0.0; n]; n];
    for i in 0..n {
        for (distance, weight) in
            [(20, 1.0 + (i % 3) as f64 / 4.0), (1, 1.0 + (i % 5) as f64 / 8.0)]
        {
            if i + distance < n {
                dense[i][i + distance] = -weight;
                dense[i + distance][i] = -weight;
            }
        }
    }

    for (i, row) in dense.iter_mut().enumerate() {
        row[i] = 0.001 - row.iter().sum::<f64>() + shift;
    }
    for &(distance, value) in bands {
        for (i, row) in dense.iter_mut().enumerate() {
            if let Some(entry) = i.checked_add_signed(distance).and_then(|j| row.get_mut(j)) {
                *entry += value;
            }
        }
    }

    let b = (0..n).map(|i| ((37 * i) % 101) as f64 / 10.0 - 5.0).collect();
    (dense, b)
}

/// Compares entries 0, 199 and 399 and the norm of `x` with the values computed by SciPy 1.17.1:
/// ```python
/// import numpy as np, scipy.sparse as sp, scipy.sparse.linalg as sla
/// n = 400; i = np.arange(n); b = ((37 * i) % 101 - 50) / 10
/// S = sp.diags([-1.0 - (i[:-20] % 3) / 4, -1.0 - (i[:-1] % 5) / 8], [20, 1]); S = S + S.T
/// A = (S + sp.diags(0.001 - np.asarray(S.sum(axis=1)).ravel())).tocsc()
/// I = sp.identity(n)
/// for M in [A, A + sp.diags([0.9, -0.7], [7, -3], (n, n)) + 0.5 * I, A - 3 * I]:
///     x = sla.spsolve(M.tocsc(), b); print(x[[0, 199, 399]], np.linalg.norm(x))
/// ```
fn assert_matches_scipy(
    dense: &Dense,
    b: &[f64],
    methods: &[MethodName],
    entries: [f64; 3],
    x_norm: f64,
) {
    for &method in methods {
        let options = Options { tolerance: 1e-12, ..options_for(method) };
        let system = system_from_dense(dense, b.to_vec());
        let result = solve(system, None, options).unwrap();
        assert!(
            matches!(result.outcome, Outcome::Converged { .. }),
            "{method} {:?}",
            result.outcome
        );
        let norm = result.x.iter().map(|x| x * x).sum::<f64>().sqrt();
        let found = [result.x[0], result.x[199], result.x[399], norm];
        for (found, expected) in found.iter().zip(entries.into_iter().chain([x_norm])) {
            assert!(
                (found - expected).abs() <= 1e-7 * norm,
                "{method}: expected {expected}, found {found}"
            );
        }
    }
}

#[test]
fn grounded_grid_matches_scipy() {
    let methods = [Cg, Bicgstab, Gmres, Direct, Hybrid];
    let (dense, b) = reference_system(0.0, &[]);
    assert_matches_scipy(
        &dense,
        &b,
        &methods,
        [-15.071247306838693, -6.836625289265339, -10.232655627564643],
        184.02199316945735,
    );
}

#[test]
fn asymmetric_system_matches_scipy() {
    let (dense, b) = reference_system(0.5, &[(7, 0.9), (-3, -0.7)]);
    assert_matches_scipy(
        &dense,
        &b,
        &[Bicgstab, Gmres, Direct, Hybrid],
        [-3.4779133900793324, 1.5973319314678855, -0.9587505398870196],
        20.559520620672252,
    );
}

#[test]
fn indefinite_grid_matches_scipy() {
    let (dense, b) = reference_system(-3.0, &[]);
    assert_matches_scipy(
        &dense,
        &b,
        &[Direct, Hybrid],
        [-0.25384624524059474, -1.4331533528873295, 6.504640653182524],
        74.98281495293173,
    );
    let result = solve(system_from_dense(&dense, b.clone()), None, options_for(Direct)).unwrap();
    let reports_inertia = setups(&result.steps).any(|setup| setup.contains("100 negative"));
    assert!(reports_inertia, "{:?}", result.steps);
    let error = checked_outcome(&dense, &b, options_for(Cg)).unwrap_err();
    assert!(matches!(error, MethodError::NotPositiveDefinite { .. }), "{error:?}");
}

/// Generates an n × n matrix with about four entries per row, at random positions and with values
/// in [−1, 1].
fn sparse_entries(n: usize) -> impl Strategy<Value = Dense> {
    let density = (4.0 / n as f64).min(0.8);
    let entry = (proptest::bool::weighted(density), -1.0..1.0_f64);
    let entry = entry.prop_map(|(is_stored, value)| if is_stored { value } else { 0.0 });
    proptest::collection::vec(proptest::collection::vec(entry, n), n)
}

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

/// Column 5 is empty, so `x[5]` can overflow without affecting the residual.
#[test]
fn overflow_in_empty_column_is_not_exposed() {
    let entries = [
        (1, 7, -0.7335786597498963),
        (2, 8, 0.23442831151635196),
        (3, 6, 0.9081590073815594),
        (4, 2, -0.30831798688067913),
        (5, 3, 0.9711895805771537),
        (6, 4, 0.22841097356137588),
        (7, 0, 0.4640520968341086),
        (8, 0, 0.014786071210770062),
        (8, 1, 0.17066576473687908),
        (8, 2, 0.809967199529809),
        (8, 8, -0.2971885949484118),
    ];

    let mut dense = vec![vec![0.0; 9]; 9];
    for &(row, col, value) in &entries {
        dense[row][col] = value * 1e-160;
    }
    let b = vec![2.0, 0.0, 0.0, 0.0, 0.0, -0.8303576827800806, 0.0, 0.0, 0.49354570772107853];
    let guess = b.iter().map(|b| b * 1e150).collect();

    let options = Options {
        tolerance: 1e-9,
        max_iterations: 400,
        auto_correction: false,
        ..options_for(Bicgstab)
    };
    assert_true_residuals(&system_from_dense(&dense, b), Some(guess), options);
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
        let guess = (guess_scale > 0.0).then(|| b.iter().map(|b| b * guess_scale).collect::<Vec<_>>());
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
        prop_assert_ne!(stop_code(&dense, &b, without_correction(Bicgstab)), "unsuitable_preconditioner");
        for method in [Gmres, Bicgstab] {
            let requested = Options { preconditioner: Some(PreconditionerName::Ilu), ..without_correction(method) };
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

#[test]
fn hybrid_selects_amg_only_for_large_poisson_problems() {
    let chosen = |system: LinearSystem| {
        let cold = cold_solver(&system, Options::default());
        (cold.selection().method, cold.selection().preconditioner)
    };
    let multigrid = (Cg, PreconditionerName::Amg);
    assert_eq!(chosen(gallery::poisson_2d(300, 1).unwrap()), multigrid);
    assert_eq!(chosen(gallery::poisson_3d(70, 1).unwrap()), multigrid);
    assert_eq!(chosen(gallery::poisson_3d(10, 1).unwrap()), (Cg, PreconditionerName::Ssor));
}

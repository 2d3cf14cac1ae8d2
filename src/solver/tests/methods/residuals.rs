//! The reported residual is that of the reported `x` at every step, also where values overflow.

use super::*;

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
pub(super) fn assert_true_residuals(
    system: &LinearSystem,
    guess: Option<Vec<f64>>,
    options: Options,
) {
    let name = format!("{options:?} {guess:?}");
    let Ok(mut cold) = Solver::open(system.clone(), None, guess, options, Mode::Once) else {
        return;
    };

    let mut last_report = None;
    loop {
        let norm = cold.residual_norm();
        let x = cold.iterate();
        assert!(
            x.iter().all(|x| x.is_finite()) && norm.is_finite(),
            "{name}: {norm} {last_report:?}"
        );
        let b_norm = cold.state().b_norm;
        let relative = if b_norm > 0.0 { norm / b_norm } else { norm };
        assert!(relative.is_finite(), "{name}: ‖r‖ = {norm}, ‖b‖ = {b_norm}, {last_report:?}");

        let (measured, size) = scaled_residual(system, &x);
        let slack = 1e-9 * measured + 1e-12 * size;
        let is_beyond_range = !measured.is_finite() && norm == f64::MAX;
        let is_accurate = is_beyond_range || (norm - measured).abs() <= slack;
        assert!(is_accurate, "{name}: reported {norm:e}, measured {measured:e}, {last_report:?}");

        if let Some(StepReport::Finished { outcome, .. }) = last_report {
            if let Outcome::Converged { residual_norm }
            | Outcome::Stopped(StopReason::IterationLimit { residual_norm, .. }) = outcome
            {
                assert_eq!(residual_norm, norm, "{name}");
            }
            return;
        }
        last_report = Some(step(&mut cold));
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

    let mut residual_squares = 0.0_f64;
    let mut size_squares = 0.0_f64;
    for row in &terms {
        residual_squares += row.iter().map(|term| term / unit).sum::<f64>().powi(2);
        size_squares += row.iter().map(|term| (term / unit).abs()).sum::<f64>().powi(2);
    }
    (unit * residual_squares.sqrt(), unit * size_squares.sqrt())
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

//! Proven and estimated error bounds cover the true error.

use super::*;

/// Asserts that `bound` covers the error of `x`, in exact arithmetic.
fn assert_exactly_within(system: &LinearSystem, x: &[f64], bound: ErrorBound, context: &str) {
    let exact = exact::solution(&to_dense(system).concat(), system.b());
    for (exact, x) in exact.expect("the matrix is nonsingular").iter().zip(x) {
        exact::assert_within(&exact::error(exact, *x), bound.absolute, (context, bound));
    }
}

fn assert_proven_bound_holds(solver: &mut Solver, context: &str) {
    let system = current_system(solver);
    let x = solver.iterate();
    let bound = solver.error_bound();
    assert_eq!(bound.kind, BoundKind::Proven, "{context}");
    assert!(bound.absolute < 1e-4 * max_abs(&x), "{context}: {bound}");
    if system.order() <= 32 {
        assert_exactly_within(&system, &x, bound, context);
        return;
    }

    // Exact arithmetic is too slow for a larger system. The last term allows for the rounding of the
    // dense solution.
    let error = max_difference(&x, &dense_solution(&to_dense(&system), system.b()).unwrap());
    assert!(error <= bound.absolute + 1e-14 * max_abs(&x), "{context}: {error:e} > {bound}");
}

#[test]
fn column_dominance_proves_a_bound_from_the_first_solve() {
    for scale in [5, 9] {
        let n = 1 << scale;
        let mut rng = TestRng::seeded(1);
        let system = gallery::page_rank(scale, 8 * n, 1).unwrap();
        let is_dominant = |row: &Vec<f64>| row.iter().map(|a| a.abs()).sum::<f64>() < 2.0;
        assert!(!to_dense(&system).iter().all(is_dominant), "the rows must not be dominant");
        let mut once = cold_solver(&system, Options::default());
        once.settle().unwrap();
        assert_proven_bound_holds(&mut once, "a single solve");

        let mut solver = unsolved(&system, Options::default());
        for round in 0..6 {
            run_until(&mut solver, |solver| solver.is_settled());
            assert_proven_bound_holds(&mut solver, &format!("n = {n}, round {round}"));

            // Replace the links of one page.
            let page = rng.below(n);
            let others = (0..n).filter(|row| *row != page);
            let mut update = Update::new();
            for row in others {
                update.set_entry(row, page, 0.0);
            }
            for _ in 0..4 {
                update.add_entry((page + 1 + rng.below(n - 1)) % n, page, -0.85 / 4.0);
            }
            solver.apply(&update).unwrap();
        }
    }
}

#[test]
fn estimate_covers_small_residuals_that_add_up_at_a_single_ground() {
    let mut a = to_dense(&gallery::poisson_2d(27, 1).unwrap());
    for (index, row) in a.iter_mut().enumerate() {
        row[index] -= row.iter().sum::<f64>();
    }
    a[0][0] += 1.0;

    // A current between two neighbors gives a small `x`, which reveals little about `A⁻¹`.
    let mut b = vec![0.0; a.len()];
    b[364] = 1.0;
    b[365] = -1.0;
    let exact = dense_solution(&a, &b).unwrap();
    let drift = dense_solution(&a, &vec![1.0; a.len()]).unwrap();
    let system = system_from_dense(&a, b);

    for method in [MethodName::Cg, MethodName::Gmres] {
        for residual in [1e-9, 1e-10, 1e-11, 1e-12] {
            let guess = exact.iter().zip(&drift).map(|(x, drift)| x + residual * drift).collect();
            let options = options_for(method);
            let mut solver =
                Solver::open(system.clone(), None, Some(guess), options, Mode::Once).unwrap();
            finish(&mut solver);

            let error = max_difference(&solver.iterate(), &exact);
            let bound = solver.error_bound();
            assert!(error <= bound.absolute, "{method}, {residual:e}: {error:e} > {bound}");
        }
    }
}

#[test]
fn estimate_covers_the_displacement_of_a_weakly_coupled_group() {
    let grid = gallery::poisson_3d(9, 1).unwrap();
    let is_inside =
        |row: usize| [1, 9, 81].iter().all(|stride| (3..6).contains(&(row / stride % 9)));
    for exponent in 2..=12 {
        let mut a = to_dense(&grid);
        for (&value, (row, col)) in grid.matrix() {
            let row = row as usize;
            let col = col as usize;
            if is_inside(row) != is_inside(col) {
                a[row][col] = value * 0.1_f64.powi(exponent);
                a[row][row] += value - a[row][col];
            }
        }
        let b = Vec::from_iter((0..729).map(|row| f64::from(row < 81)));
        let exact = dense_solution(&a, &b).unwrap();
        let mut solver = cold_solver(&system_from_dense(&a, b), options_for(MethodName::Cg));
        finish(&mut solver);
        let error = max_difference(&solver.iterate(), &exact);
        let bound = solver.error_bound();
        // The oracle loses as many digits as the coupling is weak.
        let noise = f64::EPSILON * 10_f64.powi(exponent + 1);
        assert!(error <= bound.absolute + noise, "1e-{exponent}: {error:e} > {bound}");
    }
}

/// Returns nonsingular matrices whose condition number is about 1e16 or more.
fn numerically_singular_matrices() -> Vec<(String, Dense)> {
    let mut matrices = vec![];
    let mut add = |name: &str, n: usize, entry: &dyn Fn(f64, f64) -> f64| {
        let row = |i| (0..n).map(|j| entry(i as f64, j as f64)).collect();
        matrices.push((format!("{name} {n}"), (0..n).map(row).collect()));
    };
    (13..=20).for_each(|n| add("Hilbert", n, &|i, j| 1.0 / (i + j + 1.0)));
    add("Lotkin", 14, &|i, j| if i == 0.0 { 1.0 } else { 1.0 / (i + j + 1.0) });
    add("Vandermonde", 22, &|i, j| ((i + 1.0) / 22.0).powi(j as i32));
    add("Gaussian kernel", 16, &|i, j| (-(i - j).powi(2) / 100.0).exp());
    add("rounded rank 2", 5, &|i, j| (0.7 * i + 1.3 * j + 0.1).sin());
    matrices
}

#[test]
fn numerically_singular_matrix_gets_no_false_bound() {
    let check = |solver: &mut Solver, context: String| {
        let is_solved = settle(solver).is_ok();
        let bound = solver.error_bound();
        if bound.kind == BoundKind::Proven || (is_solved && bound.kind == BoundKind::Estimated) {
            assert_exactly_within(&current_system(solver), &solver.iterate(), bound, &context);
        }
    };
    for (name, a) in numerically_singular_matrices() {
        let n = a.len();
        let b = Vec::from_iter(a.iter().map(|row| row.iter().sum::<f64>()));
        let system = system_from_dense(&a, b.clone());

        let mut shifted = a.clone();
        (0..n).for_each(|row| shifted[row][row] += 30.0);
        for method in [MethodName::Hybrid, MethodName::Direct] {
            check(
                &mut cold_solver(&system, options_for(method)),
                format!("{name}, {method}, cold"),
            );
            let mut solver =
                live_solver(&system_from_dense(&shifted, b.clone()), options_for(method));
            let restore = |update: &mut Update, row: usize| {
                update.set_entry(row, row, a[row][row]);
            };
            solver.apply(&update_for(0..n, restore)).unwrap();
            check(&mut solver, format!("{name}, {method}, new A"));
            let add_column = |update: &mut Update, row: usize| {
                update.add_b(row, a[row][1]);
            };
            solver.apply(&update_for(0..n, add_column)).unwrap();
            check(&mut solver, format!("{name}, {method}, new b"));
        }
    }
}

#[test]
fn ordinary_newton_step_gets_no_accuracy_warning() {
    let laplacian = gallery::poisson_3d(28, 1).unwrap();
    let n = laplacian.order();
    let mut solver = live_solver(&laplacian, Options::default());

    for asymmetry in [0.0, 0.02] {
        // The reaction term of the Bratu problem, and the derivative of a nonlinear coefficient.
        let u = |row: usize| (0.37 * row as f64).sin();
        let jacobian = laplacian.matrix().iter().map(|(a, (row, col))| {
            let row = row as usize;
            let col = col as usize;
            let term =
                if row == col { -0.005 * u(row).exp() } else { asymmetry * (u(row) - u(col)) };
            (row, col, a + term)
        });
        let tiny = [(5, 1e-14), (n / 3, 1e-12), (n / 2, 1e-10)];
        let tiny = tiny.into_iter().flat_map(|(i, a)| [(i, i + 2, a), (i + 2, i, a)]);
        let entries = Vec::from_iter(jacobian.chain(tiny));
        let a = || Matrix::from_triplets(n, entries.iter().copied());

        solver.replace(Some(a()), None).unwrap();
        solver.settle().unwrap();
        let cold = crate::solve(a(), laplacian.b(), Options::default()).unwrap();
        for (name, solution) in [("cold", cold), ("live", solver.solution())] {
            let accuracy = solution.accuracy;
            assert_eq!(
                accuracy.accuracy_warning, None,
                "{name}, {asymmetry}: {}",
                accuracy.error_bound
            );
        }
    }
}

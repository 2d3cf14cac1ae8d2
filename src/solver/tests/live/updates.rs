//! Tests of updates that are solved one after another, with every method.

use MethodName::{Bicgstab, Cg, Direct, GaussSeidel, Gmres, Hybrid, Jacobi};

use super::*;
use crate::ErrorBound;
use crate::advanced::Strategy;

#[test]
fn random_updates_are_solved_or_give_typed_errors() {
    let mut settled = 0;
    let mut proven = 0;
    let mut stopped = 0;

    for seed in 0..6 {
        let mut rng = TestRng::seeded(seed);
        let system = dominant(20 + 4 * seed as usize, &mut rng);
        let (mut solver, mut model) = start(&system, Options::default());
        for step in 0..400 {
            let context = format!("seed {seed}, step {step}");
            solver.apply(&random_update(&mut rng, &mut model)).unwrap();
            // The bound must hold even before the update is settled.
            check_bound(&mut solver, &model, &context);
            if let Err(error) = settle(&mut solver) {
                let condition = model.condition();
                assert!(condition > 1e7, "{context}: {error}, condition {condition:e}");
                stopped += 1;
                continue;
            }
            check_solves(&mut solver, &model, &context);
            settled += 1;
            proven += usize::from(solver.error_bound().kind == BoundKind::Proven);
        }
    }

    assert!(
        settled > 2_000 && proven > 500 && stopped < 300,
        "{settled} settled, {proven} proven, {stopped} stopped"
    );
}

#[test]
fn dominant_systems_match_dense_elimination_with_every_method() {
    for (n, entries, seed) in [(1, 1, 1), (2, 4, 2), (30, 30, 3), (120, 700, 4)] {
        let system = gallery::diagonally_dominant(n, entries, seed).unwrap();
        for method in [Hybrid, Direct, Jacobi, GaussSeidel, Bicgstab, Gmres] {
            let (mut solver, mut model) = start(&system, options_for(method));
            let mut rng = TestRng::seeded(seed);
            for step in 0..40 {
                let mut update = Update::new();
                for _ in 0..rng.below(5) {
                    let row = rng.below(n);
                    let col = rng.below(n);
                    let weight = rng.number();
                    update.add_b(row, rng.number());
                    if row != col {
                        // The row stays dominant.
                        update.add_entry(row, col, weight).add_entry(row, row, weight.abs());
                    }
                }
                model.update(&mut solver, update);
                let context = format!("{method}, n = {n}, step {step}");
                check_solves(&mut solver, &model, &context);
                assert_eq!(solver.error_bound().kind, BoundKind::Proven, "{context}");
            }
        }
    }
}

#[test]
fn reported_residual_matches_x_at_every_step_of_wide_updates() {
    for (n, rounds) in [(300, 40), (40_000, 3)] {
        let mut rng = TestRng::seeded(41);
        let system = gallery::diagonally_dominant(n, 5 * n, 9).unwrap();
        let (mut solver, mut model) = start(&system, options_for(GaussSeidel));
        for round in 0..rounds {
            let mut update = Update::new();
            for row in 0..[n, n / 3, 1][round % 3] {
                update.set_b(row, rng.number());
                if round == 1 {
                    update.add_entry(row, (row * 7 + 13) % n, 0.25).add_entry(row, row, 0.25);
                }
            }
            model.update(&mut solver, update);
            assert!(!solver.is_settled(), "round {round}");
            run_until(&mut solver, |solver| {
                let reported = solver.residual_norm();
                let found = model.residual_norm(&solver.iterate());
                let slack = 1e-12 * norm(&model.b);
                assert!(
                    (reported - found).abs() <= slack,
                    "round {round}: {reported:e}, {found:e}"
                );
                false
            });
            check_residual(&mut solver, &model, &format!("n = {n}, round {round}"));
        }
    }
}

#[test]
fn zero_b_gives_zero_solution_and_accepts_further_updates() {
    let (mut solver, mut model) = start(&dominant(30, &mut TestRng::seeded(3)), Options::default());
    model.update(&mut solver, Update::new().set_b_range(0, &[0.0; 30]));
    assert!(!solver.is_settled());
    settle(&mut solver).unwrap();
    assert_eq!((solver.state().b_norm, solver.state().residual_threshold), (0.0, 0.0));
    assert_eq!(solver.iterate(), [0.0; 30]);
    let exact = ErrorBound { kind: BoundKind::Proven, absolute: 0.0, relative: Some(0.0) };
    assert_eq!(solver.error_bound(), exact);
    model.update(&mut solver, Update::new().set_b(4, 1e-3));
    assert!(!solver.is_settled());
    check_solves(&mut solver, &model, "after a zero right-hand side");
}

#[test]
fn tolerance_follows_b_scale() {
    let (mut solver, mut model) = start(&dominant(40, &mut TestRng::seeded(4)), Options::default());
    for factor in [1e3, 1e-6, 0.97, 1e5, 1e-3] {
        let scaled = Vec::from_iter(model.b.iter().map(|b| b * factor));
        model.update(&mut solver, Update::new().set_b_range(0, &scaled));
        let is_solved = model.residual_norm(&solver.iterate()) <= 1e-8 * norm(&model.b);
        assert!(is_solved || !solver.is_settled(), "{factor}");
        check_solves(&mut solver, &model, "scaled");
    }
}

/// Sets one entry of a Poisson matrix and returns the error, if any. Asserts that `method` works
/// again once the edit is reverted.
fn error_after_edit(
    method: MethodName,
    row: usize,
    col: usize,
    value: f64,
) -> Option<crate::Error> {
    let (mut solver, mut model) = start(&gallery::poisson_2d(8, 1).unwrap(), options_for(method));
    let revert = Update::new().set_entry(row, col, model.entry(row, col)).clone();
    model.update(&mut solver, Update::new().set_entry(row, col, value));
    let error = settle(&mut solver).err();
    if error.is_none() {
        check_solves(&mut solver, &model, "after the edit");
    }
    assert!(solver.iterate().iter().all(|x| x.is_finite()));
    model.update(&mut solver, revert);
    check_solves(&mut solver, &model, "after reverting the edit");
    error
}

#[test]
fn requested_method_reports_lost_matrix_property() {
    for (method, (row, col, value), evidence) in [
        (Cg, (3, 4, 0.5), "symmetric matrix, but entry (3, 4)"),
        (Cg, (9, 9, -4.0), "positive definite matrix, but diagonal entry 9"),
        (Jacobi, (9, 9, 0.0), "jacobi"),
    ] {
        let error = error_after_edit(method, row, col, value).expect(evidence);
        assert_eq!(error.kind(), ErrorKind::UnsuitableMethod, "{error}");
        assert!(error.to_string().contains(evidence), "{error}");
    }
    // The matrix is now indefinite, so neither method can converge.
    for method in [Jacobi, GaussSeidel] {
        let error = error_after_edit(method, 9, 9, 0.5).expect("the method cannot converge");
        let kinds = [ErrorKind::UnsuitableMethod, ErrorKind::Diverged];
        assert!(kinds.contains(&error.kind()), "{error:?}");
    }
}

#[test]
fn symmetry_can_be_lost_and_regained_at_any_step() {
    let system = gallery::poisson_2d(18, 2).unwrap();
    let edits = [(5, 6, -0.25), (40, 90, 0.5), (6, 5, -0.25), (90, 40, 0.5), (60, 60, 5.0)];
    for method in [Hybrid, Direct, Cg] {
        for steps in [0, 1, 2, 3, MAX_STEPS] {
            let (mut solver, mut model) = start(&system, options_for(method));
            for (index, (row, col, value)) in edits.into_iter().enumerate() {
                model.update(&mut solver, Update::new().set_entry(row, col, value));
                let mut taken = 0..steps;
                run_until(&mut solver, |_| taken.next().is_none());
                let is_symmetric_again = index >= 3;
                if steps == MAX_STEPS && (method != Cg || is_symmetric_again) {
                    check_residual(&mut solver, &model, &format!("{method}, edit {index}"));
                }
            }
            check_solves(&mut solver, &model, &format!("{method}, {steps} steps per edit"));
        }
    }
}

#[test]
fn factor_updates_keep_pegase_9241_solved() {
    check_indefinite_grid("case9241pegase", 300);
}

#[test]
fn factor_updates_keep_other_indefinite_grids_solved() {
    for name in ["case300", "case6470rte", "case6515rte"] {
        check_indefinite_grid(name, 100);
    }
}

/// Runs `steps` updates on a symmetric indefinite grid, on which any relaxation method may diverge.
fn check_indefinite_grid(name: &str, steps: usize) {
    let (mut solver, mut model) = start(&power_grid(name), Options::default());
    let mut rng = TestRng::seeded(11);
    let mut by_factor = 0;
    for step in 0..steps {
        let row = rng.below(model.order());
        let mut update = Update::new().add_b(row, 0.1 * rng.number()).clone();
        // Change the susceptance of a line: two diagonal and two off-diagonal entries.
        if let Some((&col, value)) = model.rows[row].iter().find(|(col, _)| **col != row) {
            let change = 0.05 * value * rng.number();
            update.add_entry(row, col, change).add_entry(col, row, change);
            update.add_entry(row, row, -change).add_entry(col, col, -change);
        }
        model.update(&mut solver, update);
        check_residual(&mut solver, &model, &format!("{name}, step {step}"));
        by_factor += usize::from(take_work(&mut solver).strategy == Some(Strategy::FactorUpdate));
        assert_ne!(solver.error_bound().kind, BoundKind::Proven, "the grid is indefinite");
    }
    assert!(by_factor > 5 * (steps - by_factor), "{name}: {by_factor} of {steps} by factor update");
}

#[test]
fn updates_of_a_hub_cost_no_more_than_an_iterative_solve() {
    let system = gallery::page_rank(12, 40_000, 3).unwrap();
    let columns = system.matrix().to_csc();
    let hub =
        (0..system.order()).max_by_key(|&col| columns.outer_view(col).unwrap().nnz()).unwrap();
    let (mut solver, mut model) = start(&system, Options::default());
    settle(&mut solver).unwrap();
    let mut touched = vec![];
    for step in 0..60 {
        model.update(&mut solver, Update::new().add_b(hub, [1e-2, -1e-2][step % 2]));
        check_residual(&mut solver, &model, &format!("step {step}"));
        touched.push(take_work(&mut solver).touched_entries);
    }
    // The first updates may be spent on finding the cheapest strategy.
    let late = touched[20..].iter().sum::<u64>();
    let nonzeros = system.nonzeros() as u64;
    assert!(late < 40 * 40 * nonzeros, "{late} entries touched, {nonzeros} nonzeros");
}

#[test]
fn singular_update_fails_and_later_fix_recovers() {
    let mut rng = TestRng::seeded(8);
    for n in [12, 260] {
        let (mut solver, mut model) = start(&dominant(n, &mut rng), Options::default());
        let a = model.to_dense();
        let set_row = |row: &[f64]| {
            let mut update = Update::new();
            for (col, &value) in row.iter().enumerate() {
                update.set_entry(4, col, value);
            }
            update
        };
        // Two equal rows with different right-hand sides, then a row of zeros.
        for row in [&a[3], &vec![0.0; n]] {
            model.update(&mut solver, set_row(row).set_b(3, 1.0).set_b(4, -1.0));
            let error = settle(&mut solver).expect_err("the system has no solution");
            assert_eq!(error.kind().code(), "singular", "{error}");
            assert!(!has_work(&solver) && solver.iterate().iter().all(|x| x.is_finite()));
            assert_eq!(solver.error_bound().kind, BoundKind::None);
        }
        model.update(&mut solver, set_row(&a[4]));
        check_solves(&mut solver, &model, "after restoring the row");
    }
}

#[test]
fn unreachable_tolerance_settles_at_rounding_floor() {
    let options = Options { tolerance: 1e-17, ..Options::default() };
    let (mut solver, mut model) = start(&dominant(300, &mut TestRng::seeded(9)), options);
    model.update(&mut solver, Update::new().set_b(7, 0.25));
    settle(&mut solver).unwrap();
    let solution = solver.solution();
    assert!(solution.accuracy.rounding_limited && !has_work(&solver));
    assert!(solution.residual_norm <= 1e-13 * norm(&model.b), "{:e}", solution.residual_norm);
    check_bound(&mut solver, &model, "at the rounding floor");
}

#[test]
fn stale_factors_and_preconditioners_do_not_affect_accuracy() {
    for options in [
        options_for(Direct),
        preconditioned(Bicgstab, PreconditionerName::Ilu),
        preconditioned(Gmres, PreconditionerName::Jacobi),
        options_for(GaussSeidel),
    ] {
        let method = options.method;
        let mut rng = TestRng::seeded(10);
        let (mut solver, mut model) = start(&dominant(150, &mut rng), options);
        for step in 0..120 {
            let mut update = Update::new();
            for _ in 0..8 {
                // Grow the rows, preserving dominance, until `A` no longer resembles the matrix
                // that was factorized.
                let row = rng.below(150);
                let col = rng.below(150);
                let value = model.entry(row, col) + if row == col { 0.0 } else { rng.number() };
                let grown = model.entry(row, row) + value.abs() + 0.1;
                model.set_entry(&mut update, row, col, value);
                model.set_entry(&mut update, row, row, grown);
            }
            solver.apply(&update).unwrap();
            check_solves(&mut solver, &model, &format!("{method}, step {step}"));
        }
    }
}

#[test]
fn preconditioner_is_rebuilt_at_once_after_edits_of_many_entries() {
    let system = gallery::poisson_2d(40, 1).unwrap();
    for preconditioner in [PreconditionerName::Amg, PreconditionerName::Ilu] {
        let (mut solver, mut model) = start(&system, preconditioned(Cg, preconditioner));
        settle(&mut solver).unwrap();
        let first = solver.iterations();
        let mut rng = TestRng::seeded(1);
        let grow = |update: &mut Update, row| {
            update.add_entry(row, row, 1e3 * rng.number().abs());
        };
        model.update(&mut solver, update_for((0..system.order()).step_by(2), grow));
        check_solves(&mut solver, &model, &format!("{preconditioner}"));
        // The larger diagonal makes the system easier, unless the preconditioner is that of the old one.
        let second = solver.iterations() - first;
        assert!(second < first, "{preconditioner}: {second} iterations after {first}");
    }
}

#[test]
fn diagonal_preconditioners_follow_large_diagonal_updates() {
    for (method, seed) in [Jacobi, GaussSeidel, Bicgstab, Gmres].into_iter().zip(60..) {
        let mut rng = TestRng::seeded(seed);
        let options = preconditioned(method, PreconditionerName::Jacobi);
        let (mut solver, mut model) = start(&dominant(60, &mut rng), options);
        let original = model.clone();
        for round in 0..300 {
            for _ in 0..=rng.below(3) {
                let row = rng.below(60);
                let grown = original.entry(row, row) * 10f64.powf(1.5 + 1.5 * rng.number());
                model.update(&mut solver, Update::new().set_entry(row, row, grown));
                if rng.below(2) == 0 {
                    solver.step(0).unwrap();
                }
            }
            check_solves(&mut solver, &model, &format!("{method}, round {round}"));
        }
    }
}

#[test]
fn unfinished_first_solve_continues_after_going_live() {
    let system = gallery::poisson_2d(20, 1).unwrap();
    for (method, steps) in [(Cg, 5), (Gmres, 7), (Hybrid, 1)] {
        let mut solver = unsolved(&system, options_for(method));
        (0..steps).for_each(|_| drop(step(&mut solver)));
        solver.go_live().unwrap();
        assert!(!solver.is_settled(), "{method}");
        check_solves(&mut solver, &Model::new(&system), method.as_str());
    }
}

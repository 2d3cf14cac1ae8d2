//! Tests of `LiveState` under updates: every settled state solves the current system within its
//! reported error bound, and unsolvable systems give typed errors.

mod background;
mod cold_setup;
mod concurrent_updates;
mod diagonal;
mod reanalysis;

use std::time::Duration;

use crate::advanced::analysis::Analysis;
use crate::advanced::{
    EditError, LinearSystem, MethodError, SolverExt, StepReport, Strategy, Timer, Work,
};
use crate::cold::ColdSolve;
use crate::live::report::StrategyError;
use crate::live::report::WorkEnd;
use crate::tests::support::{
    Dense, LiveSolver, TestRng, dense_solution, power_grid, system_from_dense,
};
use crate::types::outcome::Step;
use crate::{
    BoundKind, Change, ErrorBound, MethodName, Options, PreconditionerName, Update, gallery,
};

/// The maximum number of calls allowed for settling a small system.
const MAX_CALLS: usize = 3_000;

/// A dense reference copy of the current system.
struct Model {
    a: Dense,
    b: Vec<f64>,
}

impl Model {
    fn from_system(system: &LinearSystem) -> Self {
        let n = system.order();
        let mut a = vec![vec![0.0; n]; n];
        for (row, entries) in a.iter_mut().enumerate() {
            let (cols, values) = system.rows().row(row);
            cols.iter().zip(values).for_each(|(col, value)| entries[*col as usize] = *value);
        }
        Self { a, b: system.rhs().to_vec() }
    }

    fn set_entry(&mut self, update: &mut Update, row: usize, col: usize, value: f64) {
        update.edit_entry(row, col, Change::Set(value), Some(self.a[row][col]));
        self.a[row][col] = value;
    }

    fn set_rhs(&mut self, update: &mut Update, row: usize, value: f64) {
        update.edit_rhs(row, Change::Set(value), Some(self.b[row]));
        self.b[row] = value;
    }

    /// Returns `‖b − A x‖₂`.
    fn residual_norm(&self, x: &[f64]) -> f64 {
        let rows = self.a.iter().zip(&self.b);
        let square = |(row, b): (&Vec<f64>, &f64)| {
            let product: f64 = row.iter().zip(x).map(|(a, x)| a * x).sum();
            (b - product).powi(2)
        };
        rows.map(square).sum::<f64>().sqrt()
    }

    fn rhs_norm(&self) -> f64 {
        self.b.iter().map(|b| b * b).sum::<f64>().sqrt()
    }

    /// Returns the condition number `‖A‖∞ ‖A⁻¹‖∞`, or infinity if elimination finds a zero pivot.
    fn condition(&self) -> f64 {
        let n = self.b.len();
        let norm = |rows: &Dense| {
            rows.iter().map(|row| row.iter().map(|a| a.abs()).sum()).fold(0.0, f64::max)
        };
        let mut inverse = vec![vec![0.0; n]; n];
        for col in 0..n {
            let mut unit = vec![0.0; n];
            unit[col] = 1.0;
            let Some(x) = dense_solution(&self.a, &unit) else { return f64::INFINITY };
            (0..n).for_each(|row| inverse[row][col] = x[row]);
        }
        norm(&self.a) * norm(&inverse)
    }
}

fn solved_live(system: LinearSystem, options: Options) -> LiveSolver {
    LiveSolver::solved(system, None, options)
}

fn solved_by(system: LinearSystem, method: MethodName) -> LiveSolver {
    solved_live(system, Options { method, ..Options::default() })
}

/// Returns a live solver that uses `hybrid` with the update tolerance disabled, so that relaxation
/// is available alongside a factorization.
fn relaxable_live(system: LinearSystem) -> LiveSolver {
    solved_live(system, Options { update_tolerance: 0.0, ..Options::default() })
}

fn settle_with(live: &mut LiveSolver, strategy: Strategy, max_entries: u64) -> WorkEnd {
    for _ in 0..MAX_CALLS {
        match live.work(strategy, max_entries).end {
            WorkEnd::Paused | WorkEnd::Prepared(_) => {}
            end @ (WorkEnd::Settled | WorkEnd::Failed(_)) => return end,
        }
    }
    panic!("not settled after {MAX_CALLS} calls");
}

/// Asserts that `x` solves the model's system to `tolerance`, and that the error bounds hold.
fn check_settled(live: &mut LiveSolver, model: &Model, tolerance: f64, context: &str) {
    let x = live.copy_x();
    let (found, allowed) = (model.residual_norm(&x), tolerance * model.rhs_norm());
    assert!(found <= allowed * (1.0 + 1e-6), "{context}: {found:e} > {allowed:e}");
    check_bound(live, model, context);
}

/// Asserts that a proven bound covers the difference from a dense reference solution.
fn check_bound(live: &mut LiveSolver, model: &Model, context: &str) {
    let bound = live.error_bound();
    if bound.kind != BoundKind::Proven {
        // Estimated bounds are tested statistically in `error_bounds::estimated`.
        return;
    }
    let x = live.copy_x();
    let exact = dense_solution(&model.a, &model.b).expect("an H-matrix is nonsingular");
    let size = exact.iter().fold(0.0_f64, |max, x| max.max(x.abs()));
    let error = x.iter().zip(&exact).map(|(x, e)| (x - e).abs()).fold(0.0, f64::max);
    // Allow for the rounding error of the dense solver.
    let allowed = bound.absolute + 1e-12 * size;
    assert!(error <= allowed, "{context}: error {error:e}, bound {:e}", bound.absolute);
    for row in [0, x.len() / 2] {
        let (value, entry_bound) = live.read(row).expect("the row is in range");
        assert_eq!(value, x[row]);
        assert!(
            (value - exact[row]).abs() <= entry_bound.absolute + 1e-12 * size,
            "{context}: row {row}"
        );
    }
}

fn dominant(n: usize, rng: &mut TestRng) -> LinearSystem {
    let mut a = vec![vec![0.0; n]; n];
    for row in 0..n {
        for _ in 0..3 {
            let col = rng.below(n);
            a[row][col] = rng.number();
        }
        a[row][row] = 0.0;
        a[row][row] = 0.2 + a[row].iter().map(|a| a.abs()).sum::<f64>();
    }
    system_from_dense(&a, (0..n).map(|_| rng.number()).collect())
}

/// Returns an update with a few random edits of any kind, and applies it to `model`.
fn random_update(rng: &mut TestRng, model: &mut Model) -> Update {
    let n = model.b.len();
    let mut update = Update::default();
    for _ in 0..1 + rng.below(3) {
        let (row, col) = (rng.below(n), rng.below(n));
        let current = model.a[row][col];
        match rng.below(9) {
            0..=3 => model.set_rhs(&mut update, row, 4.0 * rng.number()),
            4 => model.set_entry(&mut update, row, col, 0.3 * rng.number()),
            5 => model.set_entry(&mut update, row, col, -current),
            6 => model.set_entry(&mut update, row, col, 0.0),
            // This case destroys diagonal dominance, and the next one restores it.
            7 => model.set_entry(&mut update, row, row, 0.1 * rng.number()),
            _ => {
                for row in 0..n {
                    let row_sum: f64 = model.a[row].iter().map(|a| a.abs()).sum::<f64>();
                    let sum = row_sum - model.a[row][row].abs();
                    if model.a[row][row].abs() <= sum {
                        model.set_entry(&mut update, row, row, 0.3 + sum);
                    }
                }
            }
        }
    }
    update
}

#[test]
fn random_updates_are_solved_or_give_typed_errors() {
    let (mut settled, mut proven, mut stopped) = (0, 0, 0);
    for seed in 0..6 {
        let mut rng = TestRng::seeded(seed);
        let system = dominant(20 + 4 * seed as usize, &mut rng);
        let mut model = Model::from_system(&system);
        let mut live = solved_by(system, MethodName::Hybrid);
        for step in 0..400 {
            let context = format!("seed {seed}, step {step}");
            let update = random_update(&mut rng, &mut model);
            live.apply(&update).expect("the expected old values match the model");
            // The bound must hold even before the update is settled.
            check_bound(&mut live, &model, &context);
            match live.settle() {
                None => {
                    check_settled(&mut live, &model, 1e-8, &context);
                    settled += 1;
                    proven += usize::from(live.error_bound().kind == BoundKind::Proven);
                }
                Some(stop) => {
                    let condition = model.condition();
                    assert!(condition > 1e7, "{context}: {stop}, condition {condition:e}");
                    stopped += 1;
                }
            }
        }
    }
    assert!(
        settled > 2_000 && proven > 500 && stopped < 300,
        "{settled} settled, {proven} proven, {stopped} stopped"
    );
}

#[test]
fn each_strategy_settles_updates_on_its_own() {
    for strategy in Strategy::ALL {
        let mut rng = TestRng::seeded(7);
        let system = dominant(60, &mut rng);
        let mut model = Model::from_system(&system);
        let mut live = relaxable_live(system);
        for step in 0..50 {
            let mut update = Update::default();
            let row = rng.below(60);
            model.set_rhs(&mut update, row, rng.number());
            let (row, value) = (rng.below(60), 0.01 * rng.number());
            model.set_entry(&mut update, row, rng.below(60), value);
            live.apply_to_state(&update).expect("the expected old values match the model");
            assert!(
                live.cost_estimates().iter().any(|estimate| estimate.strategy == strategy),
                "{strategy}"
            );
            let end = settle_with(&mut live, strategy, 10_000);
            assert_eq!(end, WorkEnd::Settled, "{strategy}, step {step}");
            check_settled(&mut live, &model, 1e-8, &format!("{strategy}, step {step}"));
        }
    }
}

#[test]
fn dense_updates_settle_by_norm_and_carry_over_active_rows() {
    const N: usize = 300;
    let mut rng = TestRng::seeded(41);
    let system = gallery::diagonally_dominant(N, 5 * N, 9).unwrap();
    let mut model = Model::from_system(&system);
    let mut live = solved_by(system, MethodName::GaussSeidel);
    let (mut pauses, mut leftover_rows, mut rounds_with_leftovers) = (0, 0, 0);
    for round in 0..40 {
        let mut update = Update::default();
        // Update all rows, a third of them, or a single row, in addition to the rows that are still
        // active.
        let count = [N, N / 3, 1][round % 3];
        for row in 0..count {
            model.set_rhs(&mut update, row, rng.number());
        }
        live.apply_to_state(&update).unwrap();
        assert!(!live.is_settled(), "round {round}");
        loop {
            let end = live.work(Strategy::Relaxation, 1).end;
            // However the call ended, the tracked residual must match the current `x`.
            let (tracked, found) = (live.residual_norm(), model.residual_norm(&live.copy_x()));
            let slack = 1e-12 * model.rhs_norm();
            assert!(
                (tracked - found).abs() <= slack,
                "round {round}: tracked {tracked:e}, measured {found:e}"
            );
            match end {
                WorkEnd::Paused => pauses += 1,
                WorkEnd::Settled => break,
                end => panic!("round {round}: {end:?}"),
            }
        }
        assert!(live.is_settled(), "round {round}");
        let (found, allowed) = (model.residual_norm(&live.copy_x()), 1e-8 * model.rhs_norm());
        assert!(found <= allowed * (1.0 + 1e-9), "round {round}: {found:e} > {allowed:e}");
        leftover_rows += live.system().active_rows();
        rounds_with_leftovers += usize::from(live.system().active_rows() > 0);
    }
    check_settled(&mut live, &model, 1e-8, "after the last round");
    assert!(
        pauses > 20 && leftover_rows > 0 && rounds_with_leftovers < 40,
        "{pauses} pauses, {leftover_rows} rows left active in {rounds_with_leftovers} rounds"
    );
}

#[test]
fn zero_rhs_gives_zero_solution_and_accepts_further_updates() {
    let mut rng = TestRng::seeded(3);
    let system = dominant(30, &mut rng);
    let mut model = Model::from_system(&system);
    let mut live = solved_by(system, MethodName::Hybrid);
    let mut update = Update::default();
    (0..30).for_each(|row| model.set_rhs(&mut update, row, 0.0));
    live.apply(&update).unwrap();
    assert!(!live.is_settled());
    assert_eq!(live.settle(), None);
    assert_eq!((live.rhs_norm(), live.residual_threshold()), (0.0, 0.0));
    assert_eq!(live.copy_x(), vec![0.0; 30]);
    let exact = ErrorBound { kind: BoundKind::Proven, absolute: 0.0, relative: Some(0.0) };
    assert_eq!(live.error_bound(), exact);
    let mut update = Update::default();
    model.set_rhs(&mut update, 4, 1e-3);
    live.apply(&update).unwrap();
    assert!(!live.is_settled());
    assert_eq!(live.settle(), None);
    check_settled(&mut live, &model, 1e-8, "after a zero right-hand side");
}

#[test]
fn threshold_follows_rhs_scale() {
    let mut rng = TestRng::seeded(4);
    let system = dominant(40, &mut rng);
    let mut model = Model::from_system(&system);
    let mut live = solved_by(system, MethodName::Hybrid);
    for factor in [1e3, 1e-6, 0.97, 1e5, 1e-3] {
        let mut update = Update::default();
        for row in 0..40 {
            let value = model.b[row] * factor;
            model.set_rhs(&mut update, row, value);
        }
        live.apply(&update).unwrap();
        let is_solved = model.residual_norm(&live.copy_x()) <= 1e-8 * model.rhs_norm();
        assert!(is_solved || !live.is_settled(), "{factor}");
        assert_eq!(live.settle(), None);
        check_settled(&mut live, &model, 1e-8, "scaled");
    }
}

fn run_after_edits(method: MethodName, edits: &[(usize, usize, f64)]) -> WorkEnd {
    let mut live = solved_by(gallery::poisson_2d(8, 1).unwrap(), method);
    let mut update = Update::default();
    for &(row, col, value) in edits {
        update.edit_entry(row, col, Change::Set(value), None);
    }
    live.apply_to_state(&update).unwrap();
    let end = settle_with(&mut live, Strategy::Iteration, 1_000_000);
    assert!(live.cost_estimates().iter().all(|estimate| estimate.strategy != Strategy::Iteration));
    // Once the edits are reverted, the method must work again.
    let mut revert = Update::default();
    for &(row, col, _) in edits {
        let value = if row == col { 4.0 } else { -1.0 };
        revert.edit_entry(row, col, Change::Set(value), None);
    }
    live.apply_to_state(&revert).unwrap();
    assert_eq!(settle_with(&mut live, Strategy::Iteration, 1_000_000), WorkEnd::Settled);
    end
}

#[test]
fn requested_method_reports_lost_matrix_property() {
    let WorkEnd::Failed(StrategyError::Rejected(error)) =
        run_after_edits(MethodName::Cg, &[(3, 4, 0.5)])
    else {
        panic!("cg must reject a nonsymmetric matrix")
    };
    assert!(matches!(error, MethodError::NotSymmetric { row: 3, col: 4, .. }), "{error}");
    let end = run_after_edits(MethodName::Cg, &[(9, 9, -4.0)]);
    let is_negative = matches!(
        end,
        WorkEnd::Failed(StrategyError::Rejected(MethodError::NotPositiveDefinite { row: 9, .. }))
    );
    assert!(is_negative, "{end:?}");
    for method in [MethodName::Jacobi, MethodName::GaussSeidel] {
        let end = run_after_edits(method, &[(9, 9, 0.5)]);
        let WorkEnd::Failed(StrategyError::DominanceLost { method: found, reason, .. }) = end
        else {
            panic!("{method}: expected `DominanceLost`, found {end:?}")
        };
        assert_eq!(found, method);
        assert!(!reason.is_empty());
    }
    let end = run_after_edits(MethodName::Jacobi, &[(9, 9, 0.0)]);
    let is_typed = matches!(
        end,
        WorkEnd::Failed(
            StrategyError::DominanceLost { .. }
                | StrategyError::Rejected(MethodError::ZeroDiagonal { .. })
        )
    );
    assert!(is_typed, "{end:?}");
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
    let system = power_grid(name);
    let n = system.order();
    let mut live = solved_by(system, MethodName::Hybrid);
    let mut rng = TestRng::seeded(11);
    let (mut by_factor_update, mut by_others) = (0, 0);
    for step in 0..steps {
        let mut update = Update::default();
        let row = rng.below(n);
        let current = live.system().rhs()[row];
        update.edit_rhs(row, Change::Set(current + 0.1 * rng.number()), None);
        // Change the susceptance of a line: two diagonal and two off-diagonal entries.
        let entry = live.system().matrix().row(row).find(|(col, _)| *col as usize != row);
        if let Some((col, value)) = entry {
            let change = 0.05 * value * rng.number();
            for (row, col, change) in [
                (row, col as usize, change),
                (col as usize, row, change),
                (row, row, -change),
                (col as usize, col as usize, -change),
            ] {
                update.edit_entry(row, col, Change::Add(change), None);
            }
        }
        live.apply(&update).unwrap();
        assert_eq!(live.settle(), None, "{name}, step {step}");
        match std::mem::take(&mut live.0.activity().work).strategy {
            Some(Strategy::FactorUpdate) => by_factor_update += 1,
            Some(Strategy::Relaxation | Strategy::Iteration) | None => by_others += 1,
        }
        let (found, threshold) = (live.measure(), live.residual_threshold());
        assert!(found <= threshold, "{name}, step {step}: {found:e} > {threshold:e}");
        assert_ne!(live.error_bound().kind, BoundKind::Proven, "the grid is indefinite");
    }
    assert!(
        by_factor_update > 5 * by_others,
        "{name}: {by_factor_update} by factor update, {by_others} by other strategies"
    );
}

#[test]
fn hub_exceeding_push_budget_falls_back_to_other_strategy() {
    let system = gallery::page_rank(12, 40_000, 3).unwrap();
    let n = system.order();
    let hub = (0..n)
        .max_by_key(|&col| system.transposed().outer_view(col).map_or(0, |column| column.nnz()));
    let hub = hub.unwrap();
    let mut live = solved_by(system, MethodName::Hybrid);
    assert_eq!(live.settle(), None);
    let mut touched = vec![];
    for step in 0..60 {
        let mut update = Update::default();
        update.edit_rhs(hub, Change::Add(if step % 2 == 0 { 1e-2 } else { -1e-2 }), None);
        live.apply(&update).unwrap();
        assert_eq!(live.settle(), None, "step {step}");
        assert!(live.measure() <= live.residual_threshold());
        touched.push(std::mem::take(&mut live.0.activity().work).touched_entries);
    }
    // After the first updates, the planner should have learned to skip push, except for an
    // occasional retry.
    let late: u64 = touched[20..].iter().sum();
    let nonzeros = live.nonzeros() as u64;
    assert!(late < 40 * 40 * nonzeros, "{late} entries touched, {nonzeros} nonzeros");
}

#[test]
fn singular_update_fails_and_later_fix_recovers() {
    let mut rng = TestRng::seeded(8);
    for n in [12, 260] {
        let system = dominant(n, &mut rng);
        let mut model = Model::from_system(&system);
        let (third, fourth) = (model.a[3].clone(), model.a[4].clone());
        let mut live = solved_by(system, MethodName::Hybrid);
        // Two equal rows with different right-hand sides, then a row of zeros.
        for row in [third.clone(), vec![0.0; n]] {
            let mut update = Update::default();
            (0..n).for_each(|col| model.set_entry(&mut update, 4, col, row[col]));
            model.set_rhs(&mut update, 3, 1.0);
            model.set_rhs(&mut update, 4, -1.0);
            live.apply(&update).unwrap();
            let stop = live.settle().expect("the system has no solution");
            assert!(!stop.to_string().is_empty() && live.cost_estimates().is_empty());
            assert!(live.copy_x().iter().all(|x| x.is_finite()));
            assert_eq!(live.error_bound().kind, BoundKind::None);
        }
        let mut update = Update::default();
        (0..n).for_each(|col| model.set_entry(&mut update, 4, col, fourth[col]));
        live.apply(&update).unwrap();
        assert_eq!(live.settle(), None, "n = {n}");
        check_settled(&mut live, &model, 1e-8, "after restoring the row");
    }
}

#[test]
fn unreachable_tolerance_settles_at_rounding_floor() {
    let mut rng = TestRng::seeded(9);
    let system = dominant(300, &mut rng);
    let mut model = Model::from_system(&system);
    let options = Options { tolerance: 1e-17, ..Options::default() };
    let mut live = solved_live(system, options);
    let mut update = Update::default();
    model.set_rhs(&mut update, 7, 0.25);
    live.apply(&update).unwrap();
    assert_eq!(live.settle(), None);
    assert!(live.accuracy().rounding_limited && live.cost_estimates().is_empty());
    assert!(
        live.measure() <= 1e-13 * live.rhs_norm(),
        "the residual must reach the rounding floor"
    );
    check_bound(&mut live, &model, "at the rounding floor");
}

#[test]
fn stale_factors_and_preconditioners_do_not_affect_accuracy() {
    for (method, preconditioner) in [
        (MethodName::Direct, None),
        (MethodName::Bicgstab, Some(PreconditionerName::Ilu)),
        (MethodName::Gmres, Some(PreconditionerName::Jacobi)),
        (MethodName::GaussSeidel, None),
    ] {
        let mut rng = TestRng::seeded(10);
        let system = dominant(150, &mut rng);
        let mut model = Model::from_system(&system);
        let mut live =
            solved_live(system, Options { method, preconditioner, ..Default::default() });
        for step in 0..120 {
            let mut update = Update::default();
            for _ in 0..8 {
                // Grow the rows, preserving dominance, until `A` no longer resembles the matrix
                // that was factorized.
                let (row, col) = (rng.below(150), rng.below(150));
                let value = model.a[row][col] + if row == col { 0.0 } else { rng.number() };
                let grown = model.a[row][row] + value.abs() + 0.1;
                model.set_entry(&mut update, row, col, if row == col { grown } else { value });
                if row != col {
                    model.set_entry(&mut update, row, row, grown);
                }
            }
            live.apply_to_state(&update).unwrap();
            let end = settle_with(&mut live, Strategy::Iteration, 20_000);
            assert_eq!(end, WorkEnd::Settled, "{method}, step {step}");
            check_settled(&mut live, &model, 1e-8, &format!("{method}, step {step}"));
        }
    }
}

#[test]
fn matrix_growth_is_bounded() {
    let mut rng = TestRng::seeded(12);
    let mut live = solved_by(dominant(100, &mut rng), MethodName::Hybrid);
    let entries_before = live.nonzeros();
    let mut rejected = None;
    'all: for row in 0..100 {
        for col in 0..100 {
            let mut update = Update::default();
            update.edit_entry(row, col, Change::Add(1e-6), None);
            if let Err(errors) = live.apply_to_state(&update) {
                rejected = Some(errors[0].error);
                break 'all;
            }
        }
    }
    let max_entries = 4 * entries_before + 64 * 100;
    assert!(live.nonzeros() <= max_entries);
    assert_eq!(rejected, Some(EditError::TooManyEntries { max_entries }));
}

#[test]
fn updates_during_run_are_solved_by_next_run() {
    let system = gallery::convection_diffusion(24, 20.0, 3).unwrap();
    let mut model = Model::from_system(&system);
    let mut rng = TestRng::seeded(5);
    let mut live = solved_by(system, MethodName::Bicgstab);
    let mut is_settled = false;
    for step in 0..600 {
        if step < 200 {
            let mut update = Update::default();
            let row = rng.below(model.b.len());
            let value = model.b[row] + rng.number();
            model.set_rhs(&mut update, row, value);
            live.apply_to_state(&update).unwrap();
        }
        // One iteration at a time.
        is_settled = live.work(Strategy::Iteration, 1).end == WorkEnd::Settled;
        if is_settled {
            check_settled(&mut live, &model, 1e-8, &format!("step {step}"));
            if step >= 200 {
                break;
            }
        }
    }
    assert!(is_settled);
}

#[test]
fn live_state_takes_over_unfinished_cold_solve() {
    let system = gallery::poisson_2d(20, 1).unwrap();
    let model = Model::from_system(&system);
    for (method, steps) in [(MethodName::Cg, 5), (MethodName::Gmres, 7), (MethodName::Hybrid, 1)] {
        let analysis = Analysis::new(&system);
        let options = Options { method, ..Options::default() };
        let mut cold = ColdSolve::new(system.clone(), analysis, None, options).unwrap();
        (0..steps).for_each(|_| drop(cold.step()));
        let mut live = LiveSolver::from_cold(cold);
        assert!(!live.is_settled(), "{method}");
        assert_eq!(live.settle(), None, "{method}");
        check_settled(&mut live, &model, 1e-8, method.as_str());
    }
}

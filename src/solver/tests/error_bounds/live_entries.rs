//! Tests of entry queries on live systems. Every bound is checked against the exact solution of the
//! current system, even while updates are unsettled.

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::SeedableRng;

use super::{exact, power_grid};
use crate::advanced::entries::{
    AccuracyTarget, BoundKind, Deadline, EntryMethod, EntryOptions, EntryOutcome, EntryResult,
};
use crate::advanced::random::{uniform, uniform_index, uniform_signed};
use crate::advanced::{LinearSystem, Mode, SolverExt};
use crate::tests::support::{
    current_system, run_until, settle, solve, system_from_dense, to_dense,
};
use crate::{Change, MethodName, Options, Solver, Update, gallery};

fn options(accuracy: AccuracyTarget) -> EntryOptions {
    EntryOptions {
        accuracy,
        failure_probability: 0.0,
        seed: 1,
        max_entries: 1 << 32,
        max_memory_bytes: 0,
    }
}

/// Returns a live solver for `system`, solved to `tolerance` and no further.
fn live_to_tolerance(system: LinearSystem, tolerance: f64) -> Solver {
    let options = Options { tolerance, ..Options::default() };
    let mut solver = Solver::open(system, None, None, options, Mode::Restored).unwrap();
    run_until(&mut solver, |solver| solver.is_settled());
    solver.go_live().unwrap();
    solver
}

fn solve_entries(live: &mut Solver, entries: &[usize], options: EntryOptions) -> Vec<EntryResult> {
    let mut solver = live.entry_solver(options, Deadline::NEVER).unwrap();
    let remaining = |k| entries.len() - k;
    entries.iter().enumerate().map(|(k, &i)| solver.solve(i, remaining(k)).unwrap()).collect()
}

/// Solves the current system in exact arithmetic.
fn exact_solution(live: &Solver) -> Option<Vec<exact::Exact>> {
    exact::solution(&to_dense(&current_system(live)).concat(), live.b())
}

/// Returns a small, sparse system that is strictly diagonally dominant by rows.
fn random_system(rng: &mut ChaCha8Rng) -> LinearSystem {
    let n = 2 + uniform_index(rng, 9);
    let mut dense = vec![vec![0.0; n]; n];
    for (i, row) in dense.iter_mut().enumerate() {
        for _ in 0..2 {
            row[uniform_index(rng, n)] = uniform_signed(rng);
        }
        row[i] = 0.0;
        let off_diagonal: f64 = row.iter().map(|a| a.abs()).sum();
        row[i] = uniform_signed(rng).signum() * (off_diagonal * (1.01 + uniform(rng)) + 0.1);
    }
    system_from_dense(&dense, (0..n).map(|_| uniform_signed(rng)).collect())
}

fn random_update(rng: &mut ChaCha8Rng, n: usize) -> Update {
    let mut update = Update::default();
    for _ in 0..1 + uniform_index(rng, 3) {
        match uniform_index(rng, 3) {
            0 => {
                update.edit_b(uniform_index(rng, n), Change::Add(uniform_signed(rng)), None);
            }
            // This often adds a new entry, and sometimes destroys diagonal dominance.
            1 => {
                let row = uniform_index(rng, n);
                let col = uniform_index(rng, n);
                if row != col {
                    update.edit_entry(row, col, Change::Set(0.4 * uniform_signed(rng)), None);
                }
            }
            _ => {
                let row = uniform_index(rng, n);
                update.edit_entry(row, row, Change::Add(0.3 * uniform_signed(rng)), None);
            }
        }
    }
    update
}

#[test]
fn entry_bound_holds_with_unsettled_updates() {
    let mut rng = ChaCha8Rng::seed_from_u64(5);
    let mut proven = 0;
    let mut pushed = 0;

    for _ in 0..150 {
        let system = random_system(&mut rng);
        let n = system.order();
        let mut live = live_to_tolerance(system, [1e-3, 1e-12][uniform_index(&mut rng, 2)]);
        for _ in 0..8 {
            live.apply(&random_update(&mut rng, n)).unwrap();
            if uniform_index(&mut rng, 3) == 0 {
                drop(settle(&mut live));
            }
            let Some(x) = exact_solution(&live) else { break };
            let accuracy =
                AccuracyTarget::Absolute(10f64.powi(-(uniform_index(&mut rng, 15) as i32)));
            let entry = uniform_index(&mut rng, n);
            let version = live.version();
            for result in solve_entries(&mut live, &[entry, 0], options(accuracy)) {
                let value = result.value.unwrap();
                if result.kind == BoundKind::Proven {
                    proven += 1;
                    pushed += u32::from(result.method == EntryMethod::BackwardPush);
                    let error = exact::error(&x[result.entry], value);
                    exact::assert_within(&error, result.bound, &result);
                    let is_close = result.bound <= accuracy.max_error(value, result.bound);
                    assert_eq!(is_close, result.outcome == EntryOutcome::Reached, "{result:?}");
                }
            }
            assert_eq!(live.version(), version, "a query must not change the version");
        }
    }

    assert!(proven > 1_000 && pushed > 200, "{proven} bounds proven, {pushed} by backward push");
}

#[test]
fn pushes_touch_only_neighborhood_of_entry() {
    let mut live = live_to_tolerance(gallery::heat_step(200, 2.5, 5).unwrap(), 1e-6);
    let loose =
        solve_entries(&mut live, &[20_100], options(AccuracyTarget::Absolute(1.0))).remove(0);
    assert_eq!((loose.method, loose.touched_entries), (EntryMethod::Read, 1), "{loose:?}");
    // The residual is small, so a few pushes tighten the bound tenfold.
    let accuracy = AccuracyTarget::Absolute(0.1 * loose.bound);
    let tight = solve_entries(&mut live, &[20_100], options(accuracy)).remove(0);
    assert_eq!((tight.method, tight.outcome), (EntryMethod::BackwardPush, EntryOutcome::Reached));
    assert!(tight.touched_entries < 20_000, "{tight:?}");
    let (initial, _) = live.entry(20_100).unwrap();
    let settled = reference_solution(&live)[20_100];
    assert!((tight.value.unwrap() - settled).abs() <= tight.bound + 1e-13);
    assert!((settled - initial).abs() <= loose.bound);
}

#[test]
fn entry_from_factor_is_exact_up_to_rounding() {
    // The bound is proven if a scaling vector exists, and estimated for the indefinite grid.
    for (name, kind) in
        [("case1354pegase", BoundKind::Proven), ("case9241pegase", BoundKind::Estimated)]
    {
        let system = power_grid(name);
        let n = system.order();
        let mut live = live_to_tolerance(system, 1e-4);
        let mut update = Update::default();
        update.edit_b(3, Change::Add(2.0), None);
        live.apply(&update).unwrap();
        settle(&mut live).unwrap();
        // Update a symmetric pair of entries and `b` without settling. The query must apply them to
        // the factorization.
        let mut update = Update::default();
        let matrix = live.matrix();
        let (col, a) = matrix
            .outer_view(7)
            .unwrap()
            .iter()
            .map(|(col, a)| (col, *a))
            .find(|&(col, _)| col != 7)
            .unwrap();
        update.edit_entry(7, col, Change::Set(0.99 * a), None);
        update.edit_entry(col, 7, Change::Set(0.99 * a), None);
        update.edit_b(9, Change::Add(-1.0), None);
        live.apply(&update).unwrap();
        let entries = [0, 7, n - 1];
        let results = solve_entries(&mut live, &entries, options(AccuracyTarget::Absolute(1e-12)));
        let x = reference_solution(&live);
        for result in results {
            assert_eq!(
                (result.method, result.kind),
                (EntryMethod::FactorUpdate, kind),
                "{result:?}"
            );
            let error = (result.value.unwrap() - x[result.entry]).abs();
            assert!(error <= result.bound, "{error:e}: {result:?}");
            assert!(result.bound < 1e-8 * (1.0 + x[result.entry].abs()), "{result:?}");
        }
    }
}

/// Solves the current system with the direct method, to nearly full precision.
fn reference_solution(live: &Solver) -> Vec<f64> {
    let system = current_system(live);
    let options = Options { method: MethodName::Direct, tolerance: 1e-12, ..Options::default() };
    solve(system, None, options).unwrap().x
}

#[test]
fn unmet_accuracy_reports_achieved_bound() {
    let system = gallery::diagonally_dominant(3_000, 15_000, 2).unwrap();
    let mut live = live_to_tolerance(system, 1e-6);
    let entries = [5, 5, 2_999];
    let tight = EntryOptions { max_entries: 500, ..options(AccuracyTarget::Absolute(1e-15)) };
    for result in solve_entries(&mut live, &entries, tight) {
        assert_eq!((result.kind, result.outcome), (BoundKind::Proven, EntryOutcome::OverBudget));
        assert!(result.touched_entries <= 501 && result.bound.is_finite(), "{result:?}");
    }
    let timed_out = {
        let mut solver = live
            .entry_solver(options(AccuracyTarget::Absolute(1e-15)), Deadline(&|| false))
            .unwrap();
        solver.solve(5, 1).unwrap()
    };
    assert_eq!((timed_out.kind, timed_out.outcome), (BoundKind::Proven, EntryOutcome::OutOfTime));
    let mut solver =
        live.entry_solver(options(AccuracyTarget::Absolute(1e-20)), Deadline::NEVER).unwrap();
    assert_eq!(solver.solve(3_000, 1), None);
    assert!(solver.solve(1, 1).unwrap().touched_entries <= (1 << 21) + 1, "a query is bounded");
}

//! Tests of applying updates: `A`, `b` and the residual match a model, and an invalid update
//! changes nothing.

use std::collections::BTreeSet;

use proptest::prelude::*;

use super::*;
use crate::advanced::{Diagnosis, EditError, MAX_VALUE, UpdateError, UpdateField};

/// Returns a random change (set, add, negate or zero) of `current`, and half of the time a
/// condition on the old value.
fn random_change(rng: &mut TestRng, current: f64) -> (Change, Option<f64>) {
    let value = rng.number();
    let change = match rng.below(4) {
        0 => Change::Set(value),
        1 => Change::Set(-current),
        2 => Change::Set(0.0),
        _ => Change::Add(value),
    };
    (change, (rng.below(2) == 0).then_some(current))
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Target {
    B { row: usize },
    Entry { row: usize, col: usize },
}

/// Returns an update with a few random edits of any kind, and applies it to `model`. Only positions
/// that are new to `touched` get a condition.
fn random_edits(rng: &mut TestRng, model: &mut Model, touched: &mut BTreeSet<Target>) -> Update {
    let n = model.order();
    let mut update = Update::new();
    for _ in 0..1 + rng.below(6) {
        let row = rng.below(n);
        let target = if rng.below(3) == 0 {
            Target::B { row }
        } else {
            Target::Entry { row, col: rng.below(n) }
        };
        let current = match target {
            Target::B { row } => model.b[row],
            Target::Entry { row, col } => model.entry(row, col),
        };
        let (change, old) = random_change(rng, current);
        let is_first = touched.insert(target);
        let old = old.filter(|_| is_first);

        let mut edit = Update::new();
        match target {
            Target::B { row } => edit.edit_b(row, change, old),
            Target::Entry { row, col } => edit.edit_entry(row, col, change, old),
        };
        model.apply(&edit);
        update.append(edit);
    }
    update
}

fn assert_same_system(solver: &Solver, model: &Model) {
    let nonzeros = |mut model: Model| {
        model.rows.iter_mut().for_each(|row| row.retain(|_, value| *value != 0.0));
        (model.rows, model.b)
    };
    assert_eq!(nonzeros(Model::new(&current_system(solver))), nonzeros(model.clone()));
}

/// Asserts that the reported residual norm is `‖b − A x‖₂`, up to the rounding of its terms.
fn assert_true_residual(solver: &mut Solver, model: &Model) {
    let reported = solver.residual_norm();
    let x = solver.iterate();
    let terms = model.rows.iter().zip(&model.b);
    let sizes =
        terms.map(|(row, b)| row.iter().fold(b.abs(), |sum, (col, a)| sum + (a * x[*col]).abs()));
    let measured = model.residual_norm(&x);
    let size = norm(&Vec::from_iter(sizes));
    assert!((reported - measured).abs() <= 1e-12 * size, "{reported:e}, measured {measured:e}");
}

/// Applies `update`, and returns its errors if it is rejected.
fn rejection(solver: &mut Solver, update: &Update) -> Option<Vec<UpdateError>> {
    solver.apply(update).err().map(|error| match error.diagnosis() {
        Diagnosis::Update(errors) => errors.clone(),
        _ => panic!("{error:?}"),
    })
}

#[test]
fn residual_and_matrix_match_model_after_random_updates() {
    for (n, entries, updates) in [(1, 1, 300), (7, 20, 2_000), (300, 1_500, 6_000)] {
        let mut rng = TestRng::seeded(n as u64);
        let system = gallery::diagonally_dominant(n, entries, 3).unwrap();
        let (mut solver, mut model) = start(&system, Options::default());
        for round in 0..updates {
            solver.apply(&random_edits(&mut rng, &mut model, &mut BTreeSet::new())).unwrap();
            if round % 499 == 0 {
                assert_true_residual(&mut solver, &model);
            }
        }
        assert_same_system(&solver, &model);
        assert_true_residual(&mut solver, &model);
    }
}

#[test]
fn memory_grows_in_proportion_to_inserted_entries() {
    let n = 2_000;
    let mut rng = TestRng::seeded(8);
    let system = gallery::diagonally_dominant(n, 10_000, 5).unwrap();
    let (mut solver, mut model) = start(&system, Options::default());
    let before = solver.memory_bytes();
    for inserted in 1..=6_000 {
        model.update(&mut solver, Update::new().set_entry(rng.below(n), rng.below(n), 1e-3));
        let limit = 40 * (10_000 + inserted) + 64 * n as u64;
        assert!(solver.memory_bytes() <= before + limit, "{} bytes", solver.memory_bytes());
    }
    assert_same_system(&solver, &model);
    assert_true_residual(&mut solver, &model);
}

#[test]
fn invalid_update_changes_nothing() {
    use UpdateField::{B, Entries};
    let system = gallery::diagonally_dominant(50, 250, 5).unwrap();
    let (mut solver, mut model) = start(&system, Options::default());
    let before = solver.solution();

    let mut update = Update::new().add_b(3, 1.0).clone();
    update.edit_entry(4, 4, Change::Set(9.0), Some(model.entry(4, 4)));
    update.edit_entry(7, 9, Change::Set(2.0), None);
    let valid = || update.clone();
    let expecting = |row, col, old| {
        let mut update = valid();
        update.edit_entry(row, col, Change::Set(1.0), Some(old));
        update
    };
    let value = f64::INFINITY;
    let col = usize::MAX;

    for (invalid, field, index, error) in [
        (valid().set_b(50, 0.0), B, 1, EditError::RowOutOfRange { row: 50, order: 50 }),
        (valid().set_entry(0, col, 0.0), Entries, 2, EditError::ColOutOfRange { col, order: 50 }),
        (valid().add_entry(0, 0, value), Entries, 2, EditError::NotFinite { value }),
        // The condition is compared with the value left by the earlier edit of the same entry.
        (&mut expecting(4, 4, 5.0), Entries, 2, EditError::Stale { current: 9.0, expected: 5.0 }),
        (&mut expecting(7, 9, -value), Entries, 2, EditError::OldValueNotFinite { value: -value }),
        (
            valid().set_b(8, MAX_VALUE).add_b(8, MAX_VALUE),
            B,
            2,
            EditError::TooLarge { value: 2.0 * MAX_VALUE },
        ),
    ] {
        let errors = rejection(&mut solver, invalid).expect("the update is invalid");
        assert_eq!(errors.len(), 1);
        assert_eq!((errors[0].field, errors[0].index, errors[0].error), (field, index, error));
        assert_same_system(&solver, &model);
        assert_eq!((solver.version(), solver.is_settled()), (0, true), "{error}");
        assert_eq!(solver.solution(), before, "{error}");
    }

    model.update(&mut solver, update);
    assert_same_system(&solver, &model);
}

#[test]
fn matrix_grows_exactly_to_its_entry_limit() {
    let system = dominant(100, &mut TestRng::seeded(12));
    let max_entries = 9_500;
    let options = Options { max_memory_bytes: 84 * max_entries as u64, ..Options::default() };
    let mut solver = live_solver(&system, options);
    let ((row, col), errors) = (0..100 * 100)
        .map(|index| (index / 100, index % 100))
        .find_map(|(row, col)| {
            Some(((row, col), rejection(&mut solver, Update::new().add_entry(row, col, 1e-6))?))
        })
        .expect("a dense matrix exceeds the limit");
    assert_eq!(errors[0].error, EditError::TooManyEntries { max_entries });
    // Setting a missing entry to zero does not insert it.
    solver.apply(Update::new().set_entry(row, col, 0.0)).unwrap();
    assert_eq!(solver.matrix().nnz(), max_entries);
}

#[test]
fn transient_huge_values_cost_no_precision() {
    let system = gallery::diagonally_dominant(300, 1_500, 5).unwrap();
    let (mut solver, mut model) = start(&system, Options::default());
    for value in [1e12, 0.25] {
        model.update(&mut solver, Update::new().set_b(17, value));
        check_solves(&mut solver, &model, &format!("b[17] = {value}"));
    }
    for value in [1e30, -3e25, 0.5, -1e30, 0.0, 1e-300] {
        model.update(&mut solver, Update::new().set_entry(3, 9, value).set_b(5, value));
        if value.abs() < 1e10 {
            assert_true_residual(&mut solver, &model);
        }
    }
    check_solves(&mut solver, &model, "after huge entries");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// Covers arbitrary sparsity patterns, including indefinite, singular and disconnected systems,
    /// at scales from 10⁻²⁷ to 10²⁷.
    #[test]
    fn random_system_matches_model_after_merged_updates(
        n in 1..24usize,
        entries in proptest::collection::vec((any::<u16>(), any::<u16>(), -3..4i32), 0..80),
        scale in -90..90i32,
        seed: u64,
    ) {
        let scale = 2f64.powi(scale);
        let mut rng = TestRng::seeded(seed);
        let mut a = vec![vec![0.0; n]; n];
        for (row, col, value) in entries {
            a[row as usize % n][col as usize % n] = f64::from(value) * scale;
        }
        let system = system_from_dense(&a, (0..n).map(|_| (2.0 + rng.number()) * scale).collect());
        let (mut solver, mut model) = start(&system, Options::default());
        for _ in 0..40 {
            let count = 1 + rng.below(3);
            let touched = &mut BTreeSet::new();
            let updates = (0..count).map(|_| random_edits(&mut rng, &mut model, touched));
            solver.apply(&Update::merged(updates)).unwrap();
            // Merged additions round differently from sequential ones, so the model reads the
            // values back, as a client would.
            let expected = std::mem::replace(&mut model, Model::new(&current_system(&solver)));
            let values = |model: &Model| [model.to_dense().concat(), model.b.clone()].concat();
            let difference = max_difference(&values(&model), &values(&expected));
            prop_assert!(difference <= 1e-14 * scale.max(8.0));
        }
        assert_true_residual(&mut solver, &model);
    }
}

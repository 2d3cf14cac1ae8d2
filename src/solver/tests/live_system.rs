//! Tests of `LiveSystem` under updates: `A` matches an independent model, the tracked residual
//! equals `b − A x`, and relaxation agrees with a dense solver.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};

use crate::advanced::{EditError, LinearSystem, MatrixArrays, UpdateField};
use crate::live::relax::relaxation_proof::{ProofBasis, RelaxationError, RelaxationProof};
use crate::live::report::RelaxationEnd;
use crate::live::system::{LiveSystem, LiveSystemError};
use crate::{Change, Update, gallery};

const NO_LIMIT: u64 = u64::MAX;

/// A simple reference copy of the current system.
#[derive(Debug, Clone)]
struct Model {
    n: usize,
    entries: BTreeMap<(usize, usize), f64>,
    b: Vec<f64>,
}

impl Model {
    fn from_system(system: &LinearSystem) -> Self {
        let mut entries = BTreeMap::new();
        for row in 0..system.order() {
            let (cols, values) = system.rows().row(row);
            for (&col, &value) in cols.iter().zip(values) {
                entries.insert((row, col as usize), value);
            }
        }
        Self { n: system.order(), entries, b: system.rhs().to_vec() }
    }

    fn value(&self, row: usize, col: usize) -> f64 {
        self.entries.get(&(row, col)).copied().unwrap_or(0.0)
    }

    /// Returns `b − A x`, computed in twice the precision of f64, and `|b| + |A| |x|`.
    fn residual(&self, x: &[f64]) -> (Vec<f64>, Vec<f64>) {
        let mut exact: Vec<(f64, f64)> = self.b.iter().map(|b| (*b, 0.0)).collect();
        let mut size: Vec<f64> = self.b.iter().map(|b| b.abs()).collect();
        for (&(row, col), value) in &self.entries {
            let product = -value * x[col];
            // Compute the rounding error of the product by splitting both factors (Dekker 1971).
            let split = |a: f64| {
                let c = 134_217_729.0 * a;
                (c - (c - a), a - (c - (c - a)))
            };
            let ((h, l), (g, k)) = (split(-value), split(x[col]));
            let product_error = ((h * g - product) + h * k + l * g) + l * k;
            let (sum, low) = exact[row];
            let total = sum + product;
            let back = total - sum;
            exact[row] = (total, low + ((sum - (total - back)) + (product - back)) + product_error);
            size[row] += product.abs();
        }
        (exact.into_iter().map(|(sum, low)| sum + low).collect(), size)
    }

    /// Copies the values of `live` into the model, and returns the largest difference.
    fn sync_from(&mut self, live: &LiveSystem) -> f64 {
        let mut largest = 0.0_f64;
        let mut sync = |value: &mut f64, current: f64| {
            largest = largest.max((*value - current).abs());
            *value = current;
        };
        self.b.iter_mut().zip(live.rhs()).for_each(|(value, current)| sync(value, *current));
        for (&(row, col), value) in &mut self.entries {
            sync(value, live.matrix().value(row, col));
        }
        largest
    }

    /// Solves the system by Gaussian elimination with partial pivoting on a dense copy.
    fn solution(&self) -> Vec<f64> {
        let n = self.n;
        let mut a = vec![vec![0.0; n + 1]; n];
        for (&(row, col), value) in &self.entries {
            a[row][col] = *value;
        }
        (0..n).for_each(|row| a[row][n] = self.b[row]);
        for step in 0..n {
            let pivot = (step..n).max_by(|i, j| a[*i][step].abs().total_cmp(&a[*j][step].abs()));
            a.swap(step, pivot.unwrap());
            for row in step + 1..n {
                let (above, below) = a.split_at_mut(row);
                let factor = below[0][step] / above[step][step];
                for (value, pivot) in below[0].iter_mut().zip(&above[step]).skip(step) {
                    *value -= factor * pivot;
                }
            }
        }
        let mut x = vec![0.0; n];
        for row in (0..n).rev() {
            let sum: f64 = (row + 1..n).map(|col| a[row][col] * x[col]).sum();
            x[row] = (a[row][n] - sum) / a[row][row];
        }
        x
    }
}

/// Returns `update` without the compare-and-set conditions on positions that an earlier edit has
/// touched.
fn drop_repeated_comparisons(update: &Update, touched: &mut BTreeSet<(usize, usize)>) -> Update {
    const RHS: usize = usize::MAX;
    let mut filtered = Update::default();
    for edit in update.rhs() {
        let is_first = touched.insert((edit.position.row, RHS));
        filtered.edit_rhs(edit.position.row, edit.change, edit.old_value.filter(|_| is_first));
    }
    for edit in update.entries() {
        let (row, col) = (edit.position.row, edit.position.col);
        let is_first = touched.insert((row, col));
        filtered.edit_entry(row, col, edit.change, edit.old_value.filter(|_| is_first));
    }
    filtered
}

struct TestRng(ChaCha8Rng);

impl TestRng {
    fn seeded(seed: u64) -> Self {
        Self(ChaCha8Rng::seed_from_u64(seed))
    }

    fn below(&mut self, count: usize) -> usize {
        ((u128::from(self.0.next_u64()) * count as u128) >> 64) as usize
    }

    /// Returns a uniform random number in [−1, 1).
    fn number(&mut self) -> f64 {
        (self.0.next_u64() >> 11) as f64 / (1u64 << 52) as f64 - 1.0
    }

    /// Returns an update with a few random edits of any kind, and applies it to `model`.
    fn random_update(&mut self, model: &mut Model) -> Update {
        let mut update = Update::default();
        for _ in 0..1 + self.below(6) {
            let row = self.below(model.n);
            if self.below(3) == 0 {
                let current = model.b[row];
                let (change, new) = self.random_change(current);
                let old_value = (self.below(2) == 0).then_some(current);
                update.edit_rhs(row, change, old_value);
                model.b[row] = new;
            } else {
                let col = self.below(model.n);
                let current = model.value(row, col);
                let (change, new) = self.random_change(current);
                let old_value = (self.below(2) == 0).then_some(current);
                update.edit_entry(row, col, change, old_value);
                model.entries.insert((row, col), new);
            }
        }
        update
    }

    /// Returns a random change (set, add, negate or zero) and the value that it produces from
    /// `current`.
    fn random_change(&mut self, current: f64) -> (Change, f64) {
        let number = self.number();
        match self.below(4) {
            0 => (Change::Set(number), number),
            1 => (Change::Add(number), current + number),
            2 => (Change::Set(-current), -current),
            _ => (Change::Set(0.0), 0.0),
        }
    }
}

fn live_system(system: LinearSystem, x: &[f64], threshold: f64) -> LiveSystem {
    LiveSystem::new(system, x, threshold, 1 << 24).unwrap()
}

/// Returns an unchecked relaxation proof. The calling test is responsible for diagonal dominance.
fn relaxation_proof(live: &LiveSystem) -> RelaxationProof {
    RelaxationProof::new(ProofBasis::HMatrix { margin: 1e-3 }, live.matrix().version()).unwrap()
}

fn assert_true_residual(live: &LiveSystem, model: &Model) {
    let (expected, size) = model.residual(&live.copy_x());
    for row in 0..model.n {
        let error = (live.residual(row) - expected[row]).abs();
        assert!(error <= 1e-12 * size[row], "row {row}: error {error:e}, scale {:e}", size[row]);
    }
}

fn assert_same_matrix(live: &LiveSystem, model: &Model) {
    let matrix = live.matrix();
    let (mut by_rows, mut by_columns) = (BTreeMap::new(), BTreeMap::new());
    for line in 0..model.n {
        for (col, value) in matrix.row(line) {
            assert_eq!(by_rows.insert((line, col as usize), value), None, "duplicate entry");
        }
        for (row, value) in matrix.column(line) {
            assert_eq!(by_columns.insert((row as usize, line), value), None, "duplicate entry");
        }
    }
    assert_eq!(by_rows, by_columns, "the row and column views must agree");
    assert_eq!(by_rows.len(), matrix.nonzeros());
    by_rows.retain(|_, value| *value != 0.0);
    let mut expected = model.entries.clone();
    expected.retain(|_, value| *value != 0.0);
    assert_eq!(by_rows, expected);
    for (&(row, col), value) in &model.entries {
        assert_eq!(matrix.value(row, col), *value);
    }
    assert_eq!(live.rhs(), model.b);
    let x = live.copy_x();
    let (mut found, mut expected) = (vec![0.0; model.n], vec![0.0; model.n]);
    matrix.product(&x, &mut found);
    model.entries.iter().for_each(|(&(row, col), value)| expected[row] += value * x[col]);
    let (_, size) = model.residual(&x);
    assert!((0..model.n).all(|row| (found[row] - expected[row]).abs() <= 1e-13 * size[row]));
    let copy = live.to_system();
    let mut copied = Model::from_system(&copy).entries;
    copied.retain(|_, value| *value != 0.0);
    assert_eq!(copied, by_rows);
}

#[test]
fn norm_is_tracked_when_row_residual_becomes_zero() {
    let system = gallery::diagonally_dominant(50, 200, 1).unwrap();
    let mut live = LiveSystem::new(system, &[0.0; 50], 1e-9, 1_000).unwrap();
    let mut update = Update::default();
    update.edit_rhs(7, Change::Set(0.0), None);
    live.apply(&update).unwrap();
    let expected = (0..50).map(|row| live.residual(row).powi(2)).sum::<f64>().sqrt();
    assert!((live.residual_norm() - expected).abs() <= 1e-12 * expected);
}

#[test]
fn residual_and_matrix_match_model_after_random_updates() {
    for (n, entries, updates) in [(1, 1, 300), (7, 20, 2_000), (300, 1_500, 6_000)] {
        let mut rng = TestRng::seeded(n as u64);
        let system = gallery::diagonally_dominant(n, entries, 3).unwrap();
        let x: Vec<f64> = (0..n).map(|_| rng.number()).collect();
        let mut model = Model::from_system(&system);
        let mut live = live_system(system, &x, 1e-9);
        for round in 0..updates {
            let update = rng.random_update(&mut model);
            live.apply(&update).unwrap();
            if round % 997 == 0 {
                live.merge();
            }
            if round % 499 == 0 {
                assert_true_residual(&live, &model);
            }
        }
        assert_same_matrix(&live, &model);
        assert_true_residual(&live, &model);
        live.merge();
        assert_eq!(live.matrix().overlay_len(), 0);
        assert_same_matrix(&live, &model);
        let measured = live.measure();
        assert!(measured.drift_max <= 1e-12 * measured.residual_max, "{measured:?}");
        assert_true_residual(&live, &model);
    }
}

#[test]
fn overlay_merges_automatically_and_memory_stays_bounded() {
    let n = 2_000;
    let system = gallery::diagonally_dominant(n, 10_000, 5).unwrap();
    let mut model = Model::from_system(&system);
    let mut live = live_system(system, &vec![1.0; n], 1e-6);
    let mut rng = TestRng::seeded(8);
    let (mut merges, mut overlaid) = (0, 0);
    for _ in 0..6_000 {
        let (row, col) = (rng.below(n), rng.below(n));
        let mut update = Update::default();
        update.edit_entry(row, col, Change::Set(1e-3), None);
        live.apply(&update).unwrap();
        model.entries.insert((row, col), 1e-3);
        merges += usize::from(live.matrix().overlay_len() < overlaid);
        overlaid = live.matrix().overlay_len();
        assert!(overlaid <= 256.max(live.matrix().nonzeros() / 16) + 1);
        let bound = 40 * live.matrix().nonzeros() + 64 * n;
        assert!(
            live.memory_bytes() <= bound as u64,
            "{} bytes, limit {bound}",
            live.memory_bytes()
        );
    }
    assert!(merges >= 5, "{merges} merges");
    assert_same_matrix(&live, &model);
    assert_true_residual(&live, &model);
}

#[test]
fn invalid_update_changes_nothing() {
    let system = gallery::diagonally_dominant(50, 250, 5).unwrap();
    let current = system.rows().diagonal(4).unwrap();
    let mut live = live_system(system, &[0.5; 50], 1e-9);
    let before = format!("{live:?}");
    let mut update = Update::default();
    update.edit_rhs(3, Change::Add(1.0), None);
    update.edit_entry(4, 4, Change::Set(9.0), Some(current));
    update.edit_entry(7, 9, Change::Set(2.0), None);
    type MakeInvalid = fn(&mut Update);
    let cases: [(MakeInvalid, UpdateField, usize, EditError); 6] = [
        (
            |update| update.edit_rhs(50, Change::Set(0.0), None),
            UpdateField::Rhs,
            1,
            EditError::RowOutOfRange { row: 50, order: 50 },
        ),
        (
            |update| update.edit_entry(0, usize::MAX, Change::Set(0.0), None),
            UpdateField::Entries,
            2,
            EditError::ColOutOfRange { col: usize::MAX, order: 50 },
        ),
        (
            |update| update.edit_entry(0, 0, Change::Add(f64::INFINITY), None),
            UpdateField::Entries,
            2,
            EditError::NotFinite { value: f64::INFINITY },
        ),
        (
            // The condition is compared with the value left by the earlier edit of the same entry.
            |update| update.edit_entry(4, 4, Change::Set(1.0), Some(5.0)),
            UpdateField::Entries,
            2,
            EditError::Stale { current: 9.0, expected: 5.0 },
        ),
        (
            |update| {
                update.edit_rhs(8, Change::Set(1e30), None);
                update.edit_rhs(8, Change::Add(1e30), None);
            },
            UpdateField::Rhs,
            2,
            EditError::TooLarge { value: 2e30 },
        ),
        (
            |update| update.edit_entry(7, 9, Change::Set(1.0), Some(f64::NEG_INFINITY)),
            UpdateField::Entries,
            2,
            EditError::OldValueNotFinite { value: f64::NEG_INFINITY },
        ),
    ];
    for (make_invalid, field, index, error) in cases {
        let mut invalid = update.clone();
        make_invalid(&mut invalid);
        let errors = live.apply(&invalid).unwrap_err();
        assert_eq!(errors.len(), 1);
        assert_eq!((errors[0].field, errors[0].index, errors[0].error), (field, index, error));
        assert_eq!(format!("{live:?}"), before, "{error}");
    }
    let applied = live.apply(&update).unwrap();
    assert_eq!((applied.rhs.len(), applied.entries.len()), (1, 2));
    assert_eq!((applied.entries[0].old, applied.entries[0].new), (current, 9.0));
    assert!(applied.entries[1].is_new && !applied.entries[0].is_new);
}

#[test]
fn entry_limit_is_exact() {
    let system = gallery::diagonally_dominant(20, 20, 5).unwrap();
    let mut live = LiveSystem::new(system, &[0.0; 20], 1e-9, 22).unwrap();
    let mut update = Update::default();
    update.edit_entry(0, 3, Change::Set(1.0), None);
    update.edit_entry(0, 2, Change::Set(1.0), None);
    update.edit_entry(0, 1, Change::Set(1.0), None);
    update.edit_entry(0, 4, Change::Set(0.0), None);
    let errors = live.apply(&update).unwrap_err();
    assert_eq!(errors[0].error, EditError::TooManyEntries { max_entries: 22 });
    assert_eq!((errors[0].index, live.matrix().nonzeros()), (0, 20));
    update.edit_entry(0, 3, Change::Set(0.0), None);
    live.apply(&update).unwrap();
    assert_eq!(live.matrix().nonzeros(), 22, "setting a missing entry to zero must not insert it");
}

#[test]
fn new_rejects_invalid_arguments() {
    let system = || gallery::diagonally_dominant(5, 9, 5).unwrap();
    let error = |x: &[f64], threshold, entries| {
        LiveSystem::new(system(), x, threshold, entries).unwrap_err()
    };
    assert!(matches!(error(&[0.0; 4], 1e-8, 99), LiveSystemError::Length { found: 4, .. }));
    let infinite = [0.0, 0.0, f64::INFINITY, 0.0, 0.0];
    assert!(matches!(error(&infinite, 1e-8, 99), LiveSystemError::NotFinite { row: 2, .. }));
    for value in [0.0, -1.0, f64::NAN, f64::INFINITY, 1e-320] {
        assert!(matches!(error(&[0.0; 5], value, 99), LiveSystemError::Threshold { .. }));
    }
    assert!(matches!(error(&[0.0; 5], 1e-8, 6), LiveSystemError::TooManyEntries { .. }));
}

/// Applies random updates that preserve dominance, relaxes after each one, and compares the result
/// with dense LU.
fn check_random_updates(n: usize, entries: usize, seed: u64, by_push: bool) {
    let system = gallery::diagonally_dominant(n, entries, seed).unwrap();
    let mut model = Model::from_system(&system);
    let threshold = 1e-10;
    let mut live = live_system(system, &vec![0.0; n], threshold);
    let mut rng = TestRng::seeded(seed);
    for _ in 0..40 {
        let mut update = Update::default();
        for _ in 0..rng.below(5) {
            let (row, number) = (rng.below(n), rng.number());
            update.edit_rhs(row, Change::Add(number), None);
            model.b[row] += number;
            let (col, weight) = (rng.below(n), rng.number());
            if row != col {
                // Adjust the diagonal so that the row stays dominant.
                let increase = weight.abs() - model.value(row, col).abs();
                update.edit_entry(row, col, Change::Set(weight), None);
                update.edit_entry(row, row, Change::Add(increase), None);
                model.entries.insert((row, col), weight);
                *model.entries.get_mut(&(row, row)).unwrap() += increase;
            }
        }
        live.apply(&update).unwrap();
        let relaxation_proof = relaxation_proof(&live);
        let report = match by_push {
            true => live.push(&relaxation_proof, NO_LIMIT).unwrap(),
            false => live.relax(&relaxation_proof, NO_LIMIT).unwrap(),
        };
        assert_eq!(report.end, RelaxationEnd::Settled);
        assert!(live.is_settled() && live.residual_max() < threshold);
    }
    assert_true_residual(&live, &model);
    let (residual, _) = model.residual(&live.copy_x());
    assert!(residual.iter().all(|r| r.abs() < threshold * 1.001));
    let solution = model.solution();
    let gap = |row: usize| {
        let off_diagonal: f64 =
            (0..n).filter(|c| *c != row).map(|c| model.value(row, c).abs()).sum();
        model.value(row, row).abs() - off_diagonal
    };
    let min_gap = (0..n).map(gap).fold(f64::INFINITY, f64::min);
    assert!(min_gap > 0.0);
    for (row, solution) in solution.iter().enumerate() {
        let error = (live.x(row) - solution).abs();
        assert!(error <= 1.01 * threshold / min_gap, "row {row}: {error:e}, gap {min_gap:e}");
    }
}

#[test]
fn relaxation_matches_dense_lu_on_dominant_systems() {
    for (n, entries, seed) in [(1, 1, 1), (2, 4, 2), (30, 30, 3), (120, 700, 4)] {
        check_random_updates(n, entries, seed, true);
        check_random_updates(n, entries, seed + 10, false);
    }
}

/// Enough rows are active to trigger sweeps, and the system is large enough for prefetching.
#[test]
fn sweeps_settle_large_system_with_and_without_overlay() {
    let n = 40_000;
    let system = gallery::diagonally_dominant(n, 200_000, 6).unwrap();
    let mut live = LiveSystem::new(system, &vec![0.0; n], 1e-9, 1 << 20).unwrap();
    let mut steps = vec![];
    for round in 0..2 {
        let mut update = Update::default();
        for row in 0..n / 10 {
            update.edit_rhs(row * 7 % n, Change::Add(1.0), None);
            let off_diagonal = (row * 7 + 13) % n;
            if round == 1 && off_diagonal != row {
                update.edit_entry(row, off_diagonal, Change::Add(0.25), None);
                update.edit_entry(row, row, Change::Add(0.25), None);
            }
        }
        live.apply(&update).unwrap();
        assert_eq!(live.matrix().overlay_len() > 0, round == 1);
        let relaxation_proof = relaxation_proof(&live);
        let mut pushed = live.clone();
        let by_push = pushed.push(&relaxation_proof, NO_LIMIT).unwrap();
        let relaxed = live.relax(&relaxation_proof, NO_LIMIT).unwrap();
        assert_eq!((by_push.end, relaxed.end), (RelaxationEnd::Settled, RelaxationEnd::Settled));
        for state in [&mut pushed, &mut live] {
            let measured = state.measure();
            assert_eq!(measured.active_rows, 0);
            assert!(measured.drift_max < 1e-3 * 1e-9, "{measured:?}");
            assert!((0..n).all(|row| state.residual(row).abs() < 1e-9));
        }
        steps.push((by_push.steps, relaxed.steps));
    }
    assert!(
        steps.iter().all(|(push, relax)| push != relax),
        "`relax` must have used sweeps: {steps:?}"
    );
}

#[test]
fn hub_exceeding_budget_leaves_valid_state() {
    // Column 0 has an entry in every row.
    let n = 5_000;
    let mut arrays = (vec![], vec![], vec![]);
    for row in 0..n as u32 {
        let entries = [(row, 0, -0.4), (row, row, 2.0), (row, (row + 1) % n as u32, -0.5)];
        for (row, col, value) in entries {
            arrays.0.push(row);
            arrays.1.push(col);
            arrays.2.push(value);
        }
    }
    let (row_indices, col_indices, values) = arrays;
    let arrays = MatrixArrays::Coordinates { row_indices, col_indices, values };
    let system = LinearSystem::assemble(n, n, arrays, vec![0.0; n]).unwrap();
    let mut model = Model::from_system(&system);
    let mut live = live_system(system, &vec![0.0; n], 1e-9);
    let mut update = Update::default();
    update.edit_rhs(0, Change::Add(1.0), None);
    update.edit_rhs(1, Change::Add(1.0), None);
    model.b[0] = 1.0;
    model.b[1] = 1.0;
    live.apply(&update).unwrap();
    let relaxation_proof = relaxation_proof(&live);
    for budget in [0, 1, 2, 4_999, 5_000, 7_777, 20_000] {
        let report = live.push(&relaxation_proof, budget).unwrap();
        assert_eq!(report.end, RelaxationEnd::OverBudget, "budget {budget}");
        assert!(report.entries <= budget && !live.is_settled());
        assert_true_residual(&live, &model);
    }
    let report = live.relax(&relaxation_proof, 1_000).unwrap();
    assert_eq!(report.end, RelaxationEnd::OverBudget);
    assert!(report.entries <= 1_000);
    assert_true_residual(&live, &model);
    assert_eq!(live.relax(&relaxation_proof, NO_LIMIT).unwrap().end, RelaxationEnd::Settled);
    assert_true_residual(&live, &model);
    assert!(live.residual_max() < 1e-9);
}

#[test]
fn relaxation_rejects_stale_proof() {
    let system = gallery::diagonally_dominant(30, 100, 5).unwrap();
    let mut live = live_system(system, &[0.0; 30], 1e-9);
    let relaxation_proof = relaxation_proof(&live);
    let mut update = Update::default();
    update.edit_rhs(0, Change::Set(4.0), None);
    live.apply(&update).unwrap();
    assert!(
        live.push(&relaxation_proof, 10).is_ok(),
        "an update of b must not invalidate the proof"
    );
    let mut update = Update::default();
    update.edit_entry(0, 0, Change::Set(1e-3), None);
    live.apply(&update).unwrap();
    let error = RelaxationError::Stale { proven: 0, current: 1 };
    let before = format!("{live:?}");
    assert_eq!(live.push(&relaxation_proof, NO_LIMIT), Err(error));
    assert_eq!(live.relax(&relaxation_proof, NO_LIMIT), Err(error));
    assert_eq!(format!("{live:?}"), before);
}

fn dense(n: usize, values: &[f64], b: &[f64]) -> LinearSystem {
    let arrays = MatrixArrays::Dense { values: values.to_vec() };
    LinearSystem::assemble(n, n, arrays, b.to_vec()).unwrap()
}

/// A false relaxation proof must lead to a typed failure, never to a wrong solution.
#[test]
fn false_proof_gives_typed_failure_and_valid_state() {
    let diverging = dense(2, &[1.0, 3.0, 3.0, 1.0], &[1.0, 0.0]);
    let no_diagonal = dense(2, &[0.0, 1.0, 1.0, 0.0], &[1.0, 0.0]);
    let vanishing = dense(2, &[1e-310, 1.0, 1.0, 4.0], &[1.0, 0.0]);
    type Expected = fn(RelaxationEnd) -> bool;
    let cases: [(LinearSystem, Expected); 3] = [
        (diverging, |end| matches!(end, RelaxationEnd::Diverging { .. })),
        (no_diagonal, |end| end == RelaxationEnd::ZeroDiagonal { row: 0 }),
        (vanishing, |end| end == RelaxationEnd::NotFinite { row: 0 }),
    ];
    for (system, expected) in cases {
        let model = Model::from_system(&system);
        let mut live = live_system(system, &[0.0; 2], 1e-9);
        let relaxation_proof = relaxation_proof(&live);
        for _ in 0..2 {
            let report = live.push(&relaxation_proof, NO_LIMIT).unwrap();
            assert!(expected(report.end), "{report:?}");
            assert!(!live.is_settled());
            assert_true_residual(&live, &model);
        }
    }
    let n = 200;
    let values: Vec<f64> = (0..n * n).map(|k| if k / n == k % n { 1.0 } else { -0.1 }).collect();
    let system = dense(n, &values, &vec![1.0; n]);
    let model = Model::from_system(&system);
    let mut live = live_system(system, &vec![0.0; n], 1e-9);
    let relaxation_proof = relaxation_proof(&live);
    let report = live.relax(&relaxation_proof, NO_LIMIT).unwrap();
    assert!(matches!(report.end, RelaxationEnd::Diverging { .. }), "{report:?}");
    assert_true_residual(&live, &model);
}

#[test]
fn threshold_below_ulp_stops_at_rounding_limit() {
    let system = dense(2, &[3.0, 1.0, 1.0, 7.0], &[1.0, 1.0]);
    let model = Model::from_system(&system);
    let mut live = live_system(system, &[0.0; 2], 1e-300);
    let relaxation_proof = relaxation_proof(&live);
    for _ in 0..2 {
        let report = live.push(&relaxation_proof, 10_000).unwrap();
        match report.end {
            RelaxationEnd::RoundingLimit { rows } => assert_eq!(rows, live.active_rows()),
            // The residual may also round to exactly zero.
            end => assert!(
                matches!(end, RelaxationEnd::NeedsMeasurement) && live.is_settled(),
                "{end:?}"
            ),
        }
        assert!(live.residual_max() < 1e-15);
        assert_true_residual(&live, &model);
    }
}

#[test]
fn transient_huge_rhs_forces_measurement_before_settling() {
    let system = gallery::diagonally_dominant(100, 500, 5).unwrap();
    let mut model = Model::from_system(&system);
    let mut live = live_system(system, &[0.0; 100], 1e-9);
    let relaxation_proof = relaxation_proof(&live);
    for value in [1e12, 0.25] {
        let mut update = Update::default();
        update.edit_rhs(17, Change::Set(value), None);
        live.apply(&update).unwrap();
        model.b[17] = value;
        let mut report = live.push(&relaxation_proof, 10_000_000).unwrap();
        if value == 0.25 {
            assert_eq!(report.end, RelaxationEnd::NeedsMeasurement);
            live.measure();
            report = live.push(&relaxation_proof, 10_000_000).unwrap();
            assert_eq!(report.end, RelaxationEnd::Settled);
        }
    }
    assert_true_residual(&live, &model);
    let (residual, _) = model.residual(&live.copy_x());
    assert!(residual.iter().all(|r| r.abs() < 1.1e-9));
}

#[test]
fn transient_huge_entry_loses_no_residual_precision() {
    let system = gallery::diagonally_dominant(60, 300, 5).unwrap();
    let mut model = Model::from_system(&system);
    let x: Vec<f64> = (0..60).map(|row| 1.0 / (1.0 + row as f64)).collect();
    let mut live = live_system(system, &x, 1e-9);
    for value in [1e30, -3e25, 0.5, -1e30, 0.0, 1e-300] {
        let mut update = Update::default();
        update.edit_entry(3, 9, Change::Set(value), None);
        update.edit_rhs(5, Change::Set(value), None);
        live.apply(&update).unwrap();
        model.entries.insert((3, 9), value);
        model.b[5] = value;
        if value.abs() < 1e10 {
            assert_true_residual(&live, &model);
        }
    }
}

/// An entry whose product with `x` overflows f64 can be stored and then reverted with no lasting
/// effect.
#[test]
fn residual_overflow_is_reported_and_recoverable() {
    let system = dense(2, &[4.0, 1.0, 1.0, 4.0], &[1.0, 1.0]);
    let mut model = Model::from_system(&system);
    let mut live = live_system(system, &[1e300, 1.0], 1e-9);
    let mut set = |live: &mut LiveSystem, value| {
        let mut update = Update::default();
        update.edit_entry(1, 0, Change::Set(value), None);
        live.apply(&update).unwrap();
        model.entries.insert((1, 0), value);
    };
    set(&mut live, 1e30);
    assert!(!live.residual(1).is_finite() && !live.is_settled());
    assert!(!live.measure().residual_max.is_finite());
    let report = live.push(&relaxation_proof(&live), 100).unwrap();
    assert!(!matches!(report.end, RelaxationEnd::Settled), "{report:?}");
    live.replace_x(&[1e300, 1.0]).unwrap();
    set(&mut live, 1.0);
    assert_true_residual(&live, &model);
}

#[test]
fn measurement_reports_no_spurious_drift() {
    let system = gallery::poisson_2d(9, 3).unwrap();
    let mut live = live_system(system, &[0.0; 81], 1e-9);
    assert_eq!(live.measure().drift_max, 0.0);
    assert_eq!(live.measure_row(7), 0.0);
    let x = vec![0.5; 81];
    live.replace_x(&x).unwrap();
    assert_eq!(live.copy_x(), x);
    assert!(live.replace_x(&[f64::NAN; 81]).is_err() && live.replace_x(&[0.0; 3]).is_err());
    assert_eq!(live.copy_x(), x);
    let relaxation_proof = RelaxationProof::new(ProofBasis::SymmetricPositiveDefinite, 0).unwrap();
    assert_eq!(live.push(&relaxation_proof, NO_LIMIT).unwrap().end, RelaxationEnd::Settled);
    let measured = live.measure();
    assert!(measured.drift_max < 1e-15 && measured.residual_max < 1e-9, "{measured:?}");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// Covers arbitrary sparsity patterns, including indefinite, singular and disconnected systems,
    /// at scales from 10⁻⁴⁵ to 10²⁷.
    #[test]
    fn random_system_matches_model_after_merged_updates(
        n in 1..24usize,
        entries in proptest::collection::vec((any::<u16>(), any::<u16>(), -3..4i32), 0..80),
        scale in -150..90i32,
        seed in any::<u64>(),
    ) {
        let scale = 2f64.powi(scale);
        let mut values = vec![0.0; n * n];
        for (row, col, value) in entries {
            values[row as usize % n * n + col as usize % n] = f64::from(value) * scale;
        }
        let mut rng = TestRng::seeded(seed);
        let b: Vec<f64> = (0..n).map(|_| rng.number() * scale).collect();
        let x: Vec<f64> = (0..n).map(|_| rng.number()).collect();
        let system = dense(n, &values, &b);
        let mut model = Model::from_system(&system);
        let mut live = LiveSystem::new(system, &x, 1e-9, 1 << 20).unwrap();
        let (mut pending, mut touched) = (vec![], BTreeSet::new());
        for _ in 0..60 {
            let update = rng.random_update(&mut model);
            pending.push(drop_repeated_comparisons(&update, &mut touched));
            // Merged additions round differently from sequential ones, so the model reads the
            // values back, as a client would.
            if rng.below(3) > 0 {
                live.apply(&Update::merged(pending.drain(..))).unwrap();
                prop_assert!(model.sync_from(&live) <= 1e-14 * scale.max(8.0));
                touched.clear();
            }
        }
        live.apply(&Update::merged(pending)).unwrap();
        prop_assert!(model.sync_from(&live) <= 1e-14 * scale.max(8.0));
        let (expected, size) = model.residual(&x);
        for row in 0..n {
            let error = (live.residual(row) - expected[row]).abs();
            prop_assert!(error <= 1e-12 * size[row], "row {row}: error {error:e}, scale {:e}, drift {:e}", size[row], live.drift());
            for col in 0..n {
                let (found, current) = (live.matrix().value(row, col), model.value(row, col));
                prop_assert!((found - current).abs() <= 1e-14 * scale.max(8.0));
            }
        }
    }
}

//! Tests of `UpdatableFactor` against dense elimination with pivoting, and against a factorization
//! from scratch.

use proptest::prelude::*;
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};

use crate::advanced::LinearSystem;
use crate::direct::updatable::{
    FactorUpdateError, FactorUpdateLimits, FactorUpdatePlan, FactorizationError, UpdatableFactor,
};
use crate::tests::support::{Dense, dense_solution, power_grid, system_from_dense};
use crate::{CsrMatrix, gallery};

const LOOSE_LIMITS: FactorUpdateLimits =
    FactorUpdateLimits { max_memory_bytes: 1 << 32, max_flops: 1e12 };

fn plan(system: &LinearSystem) -> FactorUpdatePlan {
    FactorUpdatePlan::new(system.rows(), LOOSE_LIMITS).expect("the plan fits the loose limits")
}

fn factorize(system: &LinearSystem) -> Result<UpdatableFactor, FactorizationError> {
    UpdatableFactor::factorize(plan(system), system.rows(), system.rhs())
}

fn solution(factor: &mut UpdatableFactor) -> Vec<f64> {
    let mut x = vec![0.0; factor.order()];
    factor.solution(&mut x).expect("the solution is finite");
    x
}

fn bits(x: &[f64]) -> Vec<u64> {
    x.iter().map(|x| x.to_bits()).collect()
}

/// Returns a uniform random number in [−1, 1).
fn uniform(rng: &mut ChaCha8Rng) -> f64 {
    rng.next_u32() as f64 / 2.0_f64.powi(31) - 1.0
}

fn below(rng: &mut ChaCha8Rng, bound: usize) -> usize {
    rng.next_u32() as usize % bound
}

fn assert_close(found: &[f64], expected: &[f64], tolerance: f64, context: &str) {
    let scale = expected.iter().fold(0.0_f64, |scale, x| scale.max(x.abs()));
    for (row, (found, expected)) in found.iter().zip(expected).enumerate() {
        let gap = (found - expected).abs();
        assert!(gap <= tolerance * scale, "{context}: x[{row}] = {found}, expected {expected}");
    }
}

/// Graph shapes with different elimination trees and fill.
#[derive(Debug, Clone, Copy)]
enum Shape {
    Random,
    Chain,
    Tree,
    Grid,
    /// A hub, numbered in the middle, that is connected to every other node.
    Arrow,
    /// Several small components, and rows with only a diagonal entry.
    Scattered,
    Full,
}

fn edges(shape: Shape, n: usize, rng: &mut ChaCha8Rng) -> Vec<(usize, usize)> {
    let side = n.isqrt().max(1);
    match shape {
        Shape::Random => (0..2 * n).map(|_| (below(rng, n), below(rng, n))).collect(),
        Shape::Chain => (1..n).map(|i| (i - 1, i)).collect(),
        Shape::Tree => (1..n).map(|i| (below(rng, i), i)).collect(),
        Shape::Grid => {
            let right = (0..n).filter(|i| (i + 1) % side != 0).map(|i| (i, i + 1));
            right.chain((0..n).map(|i| (i, i + side))).filter(|&(_, to)| to < n).collect()
        }
        Shape::Arrow => (0..n).map(|i| (i, n / 2)).collect(),
        Shape::Scattered => (1..n).filter(|i| i % 5 > 1).map(|i| (i - 1, i)).collect(),
        Shape::Full => (0..n).flat_map(|i| (0..i).map(move |j| (i, j))).collect(),
    }
}

/// Returns a randomly permuted matrix that is dominant by rows, so that elimination needs no
/// pivoting in any order. If `indefinite`, the diagonal has mixed signs.
fn dominant(shape: Shape, n: usize, symmetric: bool, indefinite: bool, seed: u64) -> Dense {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    let mut permutation: Vec<usize> = (0..n).collect();
    (1..n).for_each(|i| permutation.swap(i, below(&mut rng, i + 1)));
    let mut dense = vec![vec![0.0; n]; n];
    for (a, b) in edges(shape, n, &mut rng) {
        let (a, b) = (permutation[a], permutation[b]);
        if a == b {
            continue;
        }
        let value = uniform(&mut rng);
        dense[a][b] = value;
        if symmetric {
            dense[b][a] = value;
        } else if below(&mut rng, 3) > 0 {
            dense[b][a] = uniform(&mut rng);
        }
    }
    for (row, entries) in dense.iter_mut().enumerate() {
        let off_diagonal: f64 = entries.iter().map(|value| value.abs()).sum();
        let sign = if indefinite && below(&mut rng, 3) == 0 { -1.0 } else { 1.0 };
        entries[row] = sign * (off_diagonal * (1.0 + 0.2 * uniform(&mut rng).abs()) + 0.1);
    }
    dense
}

fn shapes() -> impl Strategy<Value = Shape> {
    prop_oneof![
        Just(Shape::Random),
        Just(Shape::Chain),
        Just(Shape::Tree),
        Just(Shape::Grid),
        Just(Shape::Arrow),
        Just(Shape::Scattered),
        Just(Shape::Full),
    ]
}

fn random_rhs(n: usize, seed: u64) -> Vec<f64> {
    let mut rng = ChaCha8Rng::seed_from_u64(seed ^ 0x5eed);
    (0..n).map(|_| uniform(&mut rng)).collect()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(150))]

    #[test]
    fn solution_and_reads_match_dense_elimination(
        shape in shapes(),
        n in 1_usize..40,
        symmetric: bool,
        indefinite: bool,
        seed: u64,
    ) {
        let dense = dominant(shape, n, symmetric, indefinite, seed);
        let rhs = random_rhs(n, seed);
        let mut factor = factorize(&system_from_dense(&dense, rhs.clone())).expect("a dominant matrix needs no pivoting");
        let expected = dense_solution(&dense, &rhs).expect("a dominant matrix is nonsingular");
        let found = solution(&mut factor);
        assert_close(&found, &expected, 1e-11, "solution");
        // Reading entries one at a time, without a full solve, must give bit-identical values.
        let mut other = factorize(&system_from_dense(&dense, rhs)).expect("a dominant matrix needs no pivoting");
        for row in (0..n).rev() {
            prop_assert_eq!(other.read(row).unwrap().value.to_bits(), found[row].to_bits());
        }
    }

    #[test]
    fn matrix_and_rhs_updates_match_dense_elimination(
        shape in shapes(),
        n in 1_usize..30,
        symmetric: bool,
        indefinite: bool,
        seed: u64,
    ) {
        let mut dense = dominant(shape, n, symmetric, indefinite, seed);
        let mut rhs = random_rhs(n, seed);
        let system = system_from_dense(&dense, rhs.clone());
        let mut factor = factorize(&system).expect("a dominant matrix needs no pivoting");
        let mut rng = ChaCha8Rng::seed_from_u64(seed ^ 0xc4a);
        for _ in 0..40 {
            let (row, col) = (below(&mut rng, n), below(&mut rng, n));
            let delta = 0.05 * uniform(&mut rng);
            if below(&mut rng, 2) == 0 {
                rhs[row] += delta;
                factor.update_rhs(row, delta).unwrap();
            } else if dense[row][col] != 0.0 {
                // Preserve dominance, so that no pivot can vanish.
                let widen = if dense[row][row] < 0.0 { -0.05 } else { 0.05 };
                dense[row][row] += widen;
                dense[row][col] += delta;
                factor.update_entry(row, row, widen).unwrap();
                factor.update_entry(row, col, delta).unwrap();
            }
            let expected = dense_solution(&dense, &rhs).expect("a dominant matrix is nonsingular");
            let read = factor.read(row).unwrap().value;
            assert_close(&solution(&mut factor), &expected, 1e-10, "after an update");
            prop_assert_eq!(factor.read(row).unwrap().value.to_bits(), read.to_bits());
        }
        prop_assert!(factor.estimated_error() < 1e-12);
    }
}

/// A reference copy of the system, updated together with the factor.
struct Model {
    matrix: CsrMatrix,
    rhs: Vec<f64>,
}

impl Model {
    fn from_system(system: &LinearSystem) -> Self {
        Self { matrix: system.matrix().clone(), rhs: system.rhs().to_vec() }
    }

    fn system(&self) -> LinearSystem {
        LinearSystem::new(self.matrix.clone(), self.rhs.clone()).unwrap()
    }

    /// Returns the row, column and storage index of a uniformly chosen stored entry.
    fn random_entry(&self, rng: &mut ChaCha8Rng) -> (usize, usize, usize) {
        let entry = below(rng, self.matrix.nnz());
        let pointers = self.matrix.indptr();
        let row = pointers.raw_storage().partition_point(|&start| start as usize <= entry) - 1;
        (row, self.matrix.indices()[entry] as usize, entry)
    }
}

fn pegase() -> LinearSystem {
    power_grid("case9241pegase")
}

/// Applies `updates` random changes of relative size up to `size` to stored entries. Changes that
/// the factor rejects are not applied to the model.
fn apply_random_updates(
    model: &mut Model,
    factor: &mut UpdatableFactor,
    updates: usize,
    size: f64,
    seed: u64,
) {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    for _ in 0..updates {
        let (row, col, entry) = model.random_entry(&mut rng);
        let before = model.matrix.data()[entry];
        let after = before * (1.0 + size * uniform(&mut rng));
        if factor.update_entry(row, col, after - before).is_ok() {
            model.matrix.data_mut()[entry] = before + (after - before);
        }
    }
}

#[test]
fn many_updates_of_indefinite_grid_match_refactorization() {
    let system = pegase();
    let mut model = Model::from_system(&system);
    let mut factor = factorize(&system).unwrap();
    apply_random_updates(&mut model, &mut factor, 10_000, 1e-3, 1);
    let changed = model.system();
    let accuracy = factor.measure(changed.rows(), changed.rhs()).unwrap();
    assert!(accuracy.backward_error < 1e-10, "{accuracy:?}");
    let found = solution(&mut factor);
    factor.refactorize(changed.rows(), changed.rhs()).unwrap();
    assert_eq!(factor.estimated_error(), 0.0);
    assert_close(&found, &solution(&mut factor), 1e-7, "updated vs. refactorized");
}

#[test]
fn many_updates_of_asymmetric_grid_match_refactorization() {
    let system = gallery::convection_diffusion(24, 30.0, 3).unwrap();
    let mut model = Model::from_system(&system);
    // Shift the diagonal so that the matrix stays nonsingular under many updates.
    for row in 0..model.rhs.len() {
        *model.matrix.get_mut(row, row).unwrap() += 1.0;
    }
    let mut factor = factorize(&model.system()).unwrap();
    apply_random_updates(&mut model, &mut factor, 10_000, 0.02, 2);
    let changed = model.system();
    let found = solution(&mut factor);
    factor.refactorize(changed.rows(), changed.rhs()).unwrap();
    assert_close(&found, &solution(&mut factor), 1e-9, "updated vs. refactorized");
    let accuracy = factor.measure(changed.rows(), changed.rhs()).unwrap();
    assert!(accuracy.backward_error < 1e-14, "{accuracy:?}");
}

#[test]
fn pegase_9241_has_16_negative_pivots_and_short_paths() {
    let system = pegase();
    let plan = plan(&system);
    let forecast = plan.forecast();
    assert_eq!(forecast.order, 9_240);
    assert!(forecast.entries < 40_000, "{forecast:?}");
    assert!(forecast.mean_path_entries < 2_500.0, "{forecast:?}");
    let mut factor = UpdatableFactor::factorize(plan, system.rows(), system.rhs()).unwrap();
    assert_eq!(factor.negative_pivots(), 16);
    assert!(factor.memory_bytes() <= forecast.memory_bytes, "{forecast:?}");
    let accuracy = factor.measure(system.rows(), system.rhs()).unwrap();
    assert!(accuracy.backward_error < 1e-9 && accuracy.relative_residual < 1e-9, "{accuracy:?}");
    let touched = factor.update_rhs(17, 0.5).unwrap();
    assert!(touched > 0 && touched <= forecast.max_path_entries);
    let first = factor.read(17).unwrap();
    assert_eq!(first.touched_entries, touched);
    assert_eq!(factor.read(17).unwrap().touched_entries, 0, "a repeated read must be cached");
}

#[test]
fn acyclic_graphs_have_no_fill() {
    for shape in [Shape::Chain, Shape::Tree, Shape::Arrow] {
        let dense = dominant(shape, 60, true, false, 4);
        let forecast = plan(&system_from_dense(&dense, vec![1.0; 60])).forecast();
        // Supernodes store a few explicit zeros.
        assert!((59..120).contains(&forecast.entries), "{shape:?}: {forecast:?}");
    }
    let scalar = plan(&system_from_dense(&vec![vec![2.0]], vec![1.0])).forecast();
    assert_eq!((scalar.entries, scalar.max_path_columns), (0, 1));
}

#[test]
fn rejected_update_leaves_factor_unchanged() {
    let system = gallery::resistor_grid(12, 5).unwrap();
    let mut factor = factorize(&system).unwrap();
    let before = solution(&mut factor);
    let order = factor.order();
    // Adding `−1 / (A⁻¹)_ii` to `a_ii` makes `A` singular.
    for row in [0, 7, order / 2, order - 1] {
        let mut unit = vec![0.0; order];
        unit[row] = 1.0;
        let mut probe =
            factorize(&LinearSystem::new(system.matrix().clone(), unit).unwrap()).unwrap();
        let fatal = -1.0 / probe.read(row).unwrap().value;
        let error = factor.update_entry(row, row, fatal).unwrap_err();
        assert!(matches!(error, FactorUpdateError::VanishingPivot { .. }), "{error:?}");
        assert_eq!(bits(&solution(&mut factor)), bits(&before));
    }
    let far = (0..order)
        .flat_map(|row| (0..order).map(move |col| (row, col)))
        .find(|&(row, col)| {
            matches!(factor.update_entry(row, col, 0.0), Err(FactorUpdateError::OutsideFill { .. }))
        })
        .expect("a sparse factor has entries outside its fill");
    for error in [
        factor.update_entry(far.0, far.1, 0.5),
        factor.update_entry(order, 0, 1.0),
        factor.update_entry(0, order, 1.0),
        factor.update_entry(0, 0, f64::NAN),
        factor.update_entry(0, 0, f64::INFINITY),
        factor.update_entry(0, 0, 1e200),
    ] {
        error.unwrap_err();
    }
    for error in [
        factor.update_rhs(order, 1.0),
        factor.update_rhs(0, f64::NAN),
        factor.update_rhs(0, f64::NEG_INFINITY),
    ] {
        error.unwrap_err();
    }
    factor.read(order).unwrap_err();
    assert_eq!(bits(&solution(&mut factor)), bits(&before));
    // The factor must still apply valid updates correctly.
    let mut model = Model::from_system(&system);
    apply_random_updates(&mut model, &mut factor, 200, 0.1, 6);
    let changed = model.system();
    let accuracy = factor.measure(changed.rows(), changed.rhs()).unwrap();
    assert!(accuracy.backward_error < 1e-12, "{accuracy:?}");
}

#[test]
fn overflowing_rhs_update_is_rolled_back() {
    let system = system_from_dense(&vec![vec![1.0, 0.0], vec![-2.0, 1.0]], vec![0.0, 1e308]);
    let mut factor = factorize(&system).unwrap();
    let before = solution(&mut factor);
    let error = factor.update_rhs(0, 1.5e308).unwrap_err();
    assert_eq!(error, FactorUpdateError::Overflow { row: 0 });
    assert_eq!(bits(&solution(&mut factor)), bits(&before));
}

#[test]
fn entries_can_be_inserted_within_fill_pattern() {
    // In a ring, eliminating a node creates fill between its neighbors.
    let n = 12;
    let mut dense = dominant(Shape::Chain, n, true, false, 9);
    let ends: Vec<usize> =
        (0..n).filter(|&i| dense[i].iter().filter(|value| **value != 0.0).count() == 2).collect();
    dense[ends[0]][ends[1]] = 0.1;
    let rhs = random_rhs(n, 9);
    let mut factor = factorize(&system_from_dense(&dense, rhs.clone())).unwrap();
    let mut inserted = 0;
    for (row, entries) in dense.iter_mut().enumerate() {
        for (col, entry) in entries.iter_mut().enumerate() {
            if *entry == 0.0 && factor.update_entry(row, col, 0.02).is_ok() {
                *entry = 0.02;
                inserted += 1;
            }
        }
    }
    assert!(inserted > n, "only {inserted} entries were inserted");
    let expected = dense_solution(&dense, &rhs).unwrap();
    assert_close(&solution(&mut factor), &expected, 1e-12, "with new entries");
}

#[test]
fn matrices_that_need_pivoting_are_rejected() {
    let error =
        |dense: &Dense| factorize(&system_from_dense(dense, vec![1.0; dense.len()])).unwrap_err();
    let swap = vec![vec![0.0, 1.0], vec![1.0, 0.0]];
    assert!(matches!(error(&swap), FactorizationError::VanishingPivot { pivot: 0.0, .. }));
    let singular = vec![vec![1.0, 2.0], vec![2.0, 4.0]];
    assert!(matches!(error(&singular), FactorizationError::VanishingPivot { .. }));
    let empty_row = vec![vec![1.0, 1.0], vec![0.0, 0.0]];
    assert!(matches!(error(&empty_row), FactorizationError::VanishingPivot { .. }));
    // No pivot is zero, but the first is so small that rounding errors swamp the other entries.
    let growing = vec![vec![1e-13, 1.0, 0.3], vec![1.0, 1e-13, 0.7], vec![0.3, 0.7, 1e-13]];
    assert!(
        matches!(error(&growing), FactorizationError::Inaccurate { .. }),
        "{:?}",
        error(&growing)
    );
}

#[test]
fn plan_over_budget_is_rejected() {
    let system = gallery::poisson_2d(40, 1).unwrap();
    let forecast = plan(&system).forecast();
    let tight = FactorUpdateLimits { max_memory_bytes: forecast.peak_bytes - 1, ..LOOSE_LIMITS };
    let error = FactorUpdatePlan::new(system.rows(), tight).unwrap_err();
    let needed_bytes = forecast.peak_bytes;
    let limit_bytes = needed_bytes - 1;
    assert_eq!(error, FactorizationError::OutOfMemoryBudget { needed_bytes, limit_bytes });
    let slow = FactorUpdateLimits { max_flops: forecast.flops / 2.0, ..LOOSE_LIMITS };
    let error = FactorUpdatePlan::new(system.rows(), slow).unwrap_err();
    assert!(matches!(error, FactorizationError::OutOfWorkBudget { .. }));
    // A large random graph is rejected before the ordering, which would take minutes.
    let wide = gallery::diagonally_dominant(60_000, 300_000, 1).unwrap();
    let small = FactorUpdateLimits { max_memory_bytes: 64 << 20, ..LOOSE_LIMITS };
    let error = FactorUpdatePlan::new(wide.rows(), small).unwrap_err();
    assert!(matches!(error, FactorizationError::OutOfMemoryBudget { .. }));
}

#[test]
fn failed_refactorization_keeps_old_factor() {
    let system = gallery::poisson_2d(9, 1).unwrap();
    let mut factor = factorize(&system).unwrap();
    let before = solution(&mut factor);
    let n = factor.order();
    let other = gallery::poisson_2d(8, 1).unwrap();
    let error = factor.refactorize(other.rows(), other.rhs()).unwrap_err();
    assert_eq!(error, FactorizationError::DimensionMismatch { expected: 81, found: 64 });
    let dense = dominant(Shape::Full, n, true, false, 1);
    let full = system_from_dense(&dense, vec![1.0; n]);
    let error = factor.refactorize(full.rows(), full.rhs()).unwrap_err();
    assert!(matches!(error, FactorizationError::OutsideFill { .. }), "{error:?}");
    let mut zeroed = Model::from_system(&system);
    zeroed.matrix.data_mut().fill(0.0);
    let zeroed = zeroed.system();
    let error = factor.refactorize(zeroed.rows(), zeroed.rhs()).unwrap_err();
    assert!(matches!(error, FactorizationError::VanishingPivot { .. }), "{error:?}");
    assert_eq!(bits(&solution(&mut factor)), bits(&before));
}

#[test]
fn corrections_recover_accuracy_lost_to_pivot_growth() {
    // The tiny diagonal entries cost about seven digits of accuracy.
    let mut dense = dominant(Shape::Grid, 36, false, true, 11);
    for row in (0..36).step_by(7) {
        dense[row][row] = 1e-7;
    }
    let rhs = random_rhs(36, 11);
    let system = system_from_dense(&dense, rhs.clone());
    let mut factor = factorize(&system).expect("the factor is accurate enough for refinement");
    let before = factor.measure(system.rows(), system.rhs()).unwrap();
    assert!(before.backward_error > 1e-12, "the test needs an inaccurate factor: {before:?}");
    let uncorrected = solution(&mut factor);
    let mut x = uncorrected.clone();
    for _ in 0..3 {
        let mut residual: Vec<f64> = dense
            .iter()
            .zip(&rhs)
            .map(|(row, b)| b - row.iter().zip(&x).map(|(a, x)| a * x).sum::<f64>())
            .collect();
        factor.solve_correction(&mut residual).unwrap();
        x.iter_mut().zip(&residual).for_each(|(x, correction)| *x += correction);
    }
    let expected = dense_solution(&dense, &rhs).unwrap();
    assert_close(&x, &expected, 1e-13, "corrected");
    assert_eq!(
        bits(&solution(&mut factor)),
        bits(&uncorrected),
        "the factor's own solution must be unchanged"
    );
}

#[test]
fn refinement_compensates_for_perturbed_matrix() {
    let system = gallery::convection_diffusion(9, 20.0, 3).unwrap();
    let mut factor = factorize(&system).unwrap();
    let mut model = Model::from_system(&system);
    model.matrix.data_mut().iter_mut().enumerate().for_each(|(index, value)| {
        *value *= 1.0 + 1e-5 * (index as f64).sin();
    });
    let changed = model.system();
    let before = factor.refine(changed.rows(), changed.rhs()).unwrap();
    assert!(before.backward_error > 1e-8, "the test needs an inaccurate factor: {before:?}");
    factor.refine(changed.rows(), changed.rhs()).unwrap();
    factor.refine(changed.rows(), changed.rhs()).unwrap();
    let mut exact = factorize(&changed).unwrap();
    let expected = solution(&mut exact);
    for row in [40, 0, 17, 80] {
        let (read, expected) = (factor.read(row).unwrap().value, expected[row]);
        assert!(
            (read - expected).abs() <= 1e-12 * expected.abs(),
            "expected {expected}, found {read}"
        );
    }
    // Later updates preserve the refinement, up to their own size times the error in the factor.
    let mut rhs = changed.rhs().to_vec();
    rhs[30] += 1e-3;
    factor.update_rhs(30, 1e-3).unwrap();
    let after = factor.measure(changed.rows(), &rhs).unwrap();
    assert!(after.backward_error < 1e-3 * before.backward_error.max(1e-5), "{after:?}");
}

#[test]
fn same_updates_give_same_bits_regardless_of_reads() {
    let system = gallery::resistor_graph(300, 500, 2).unwrap();
    let (mut one, mut two) = (factorize(&system).unwrap(), factorize(&system).unwrap());
    for step in 0..100 {
        let row = step * 37 % one.order();
        one.update_rhs(row, 0.5).unwrap();
        two.update_rhs(row, 0.5).unwrap();
        one.update_entry(row, row, 0.25).unwrap();
        two.update_entry(row, row, 0.25).unwrap();
        // Read from only one of the two factors between updates.
        one.read(step).unwrap();
    }
    assert_eq!(bits(&solution(&mut one)), bits(&solution(&mut two)));
}

//! The kernel with partial pivoting. Its solves are not refined here.

use super::allocation::on_one_thread;
use super::problem::{Number, Problem};
use crate::direct::{Factor, FactorError, FactorOptions, FactorWorkspace, Recomputed};
use crate::sparse::csr::Rows;
use crate::sparse::pattern::SquarePattern;
use crate::sparse::size::MatrixSize;
use crate::sparse::view::{Field, MatrixView};
use crate::tests::oracle::TestRng;
use crate::{
    CancelToken, Complex64, Factorization, FactorizationCache, Options, Orientation, Reuse, gallery,
};

/// Returns a chain of equal entries, in which every matching meets a zero pivot. Only its last entry
/// differs and makes it regular, so it is too ill-conditioned for a replaced pivot.
pub(super) fn cancelling_chain<T: Number>() -> Problem<T> {
    let n: usize = 101;
    let entry = T::random(&mut TestRng::seeded(1));
    let positions =
        (0..n).flat_map(|row| (row.saturating_sub(1)..n.min(row + 2)).map(move |col| (row, col)));
    let (rows, cols): (Vec<_>, Vec<_>) = positions.unzip();
    let mut values = vec![entry; rows.len()];
    values[rows.len() - 1] = entry * (1.0 + 1e-5);
    Problem { n, rows, cols, values }
}

pub(super) fn is_pivoted<T>(lu: &Factorization<T>) -> bool {
    lu.factor().unwrap().is_pivoted()
}

fn pivoted_factor(max_memory_bytes: u64) -> Factor {
    let max_work = f64::INFINITY;
    let mut factor =
        Factor::new(FactorOptions { max_memory_bytes, max_work, ..Default::default() });
    factor.require_pivoting();
    factor
}

/// Factorizes `problem`, checks its solves, and returns what the setup has recomputed.
fn check<T: Number>(factor: &mut Factor, problem: &Problem<T>, rng: &mut TestRng) -> Recomputed {
    let matrix = Factorization::new(problem.matrix()).unwrap().to_matrix();
    let field = if size_of::<T>() == 8 { Field::Real } else { Field::Complex };
    let view =
        MatrixView::new(SquarePattern::of(&matrix), bytemuck::cast_slice(matrix.data()), field);

    factor.invalidate();
    let recomputed =
        factor.complete(view, &mut FactorWorkspace::default(), &CancelToken::new()).unwrap();

    let b = problem.right_hand_sides(rng, 1);
    for orientation in [Orientation::Normal, Orientation::Transposed] {
        // A transposed solve is one with the conjugate transpose.
        let conjugate = |values: &mut [T]| {
            if field == Field::Complex && orientation == Orientation::Transposed {
                let parts = bytemuck::cast_slice_mut::<T, f64>(values);
                parts.iter_mut().skip(1).step_by(2).for_each(|part| *part = -*part);
            }
        };

        let mut x = b.clone();
        conjugate(&mut x);
        let parts: &mut [f64] = bytemuck::cast_slice_mut(&mut x);
        let mut block = Vec::from_iter(parts.iter().map(|&part| [part, -2.0 * part, 0.0, 1.0]));
        factor.solve::<1>(parts.as_chunks_mut().0, orientation);
        factor.solve(&mut block, orientation);
        assert!(block.iter().zip(&*parts).all(|(row, &part)| row[..3] == [part, -2.0 * part, 0.0]));

        conjugate(&mut x);
        let error = problem.backward_error(orientation, &b, &x);
        assert!(error < 1e-10, "{error:e}");
    }
    recomputed
}

fn check_kernel<T: Number>(seeds: std::ops::Range<u64>) {
    for seed in seeds {
        let rng = &mut TestRng::seeded(seed);
        let (side, dimensions) = [(2, 1), (18, 1), (10, 2), (8, 3)][seed as usize % 4];
        let mut problem = Problem::<T>::grid(rng, side, dimensions, 0.3);
        let mut factor = pivoted_factor(u64::MAX);
        assert_eq!(check(&mut factor, &problem, rng), Recomputed::Analysis);
        problem.rescale(rng, 1.1);
        assert_eq!(check(&mut factor, &problem, rng), Recomputed::Values);
        assert!(dimensions == 3 || !factor.has_best_pivots(), "the pivots are reused");
        // No pivot that was large stays so.
        problem
            .values
            .iter_mut()
            .for_each(|value| *value = T::random(rng) * 1e2_f64.powf(rng.number()));
        assert_eq!(check(&mut factor, &problem, rng), Recomputed::Values);
    }
}

#[test]
fn real_factors_solve_with_new_and_with_reused_pivots() {
    check_kernel::<f64>(0..40);
}

#[test]
fn complex_factors_solve_with_new_and_with_reused_pivots() {
    check_kernel::<Complex64>(0..40);
}

#[test]
fn pivot_that_becomes_zero_is_not_reused() {
    let rng = &mut TestRng::seeded(1);
    let mut problem = Problem::<f64>::grid(rng, 20, 1, 10.0);
    let mut factor = pivoted_factor(u64::MAX);
    check(&mut factor, &problem, rng);
    let diagonal = problem.values.len() - problem.n;
    problem.values[diagonal..].fill(0.0);
    assert_eq!(check(&mut factor, &problem, rng), Recomputed::Values);
    assert!(factor.has_best_pivots());
}

#[test]
fn pattern_that_needed_partial_pivoting_does_not_repeat_its_attempts() {
    let mut problem = cancelling_chain::<Complex64>();
    let cache = FactorizationCache::new(u64::MAX);
    for expected in [Reuse::Nothing, Reuse::Analysis, Reuse::Analysis] {
        let cached = cache.factorize(problem.matrix(), &Options::default(), &CancelToken::new());
        let cached = cached.unwrap();
        assert!(is_pivoted(&cached.value));
        assert_eq!(cached.reuse, expected);
        problem.rescale(&mut TestRng::seeded(1), 1.1);
    }
}

#[test]
fn expensive_pivoting_ends_once_a_matrix_has_not_needed_it() {
    let rng = &mut TestRng::seeded(1);
    let mut factor = pivoted_factor(u64::MAX);
    for (diagonal, is_needed) in [(0.01, true), (100.0, false)] {
        let problem = Problem::<f64>::grid(rng, 15, 3, diagonal);
        check(&mut factor, &problem, rng);
        let size = MatrixSize { order: problem.n, nonzeros: problem.values.len() };
        assert_eq!(factor.restarted(size).is_some(), !is_needed);
    }
}

#[test]
fn dense_row_causes_little_fill() {
    let n = 3_000;
    let rng = &mut TestRng::seeded(1);
    let mut problem = Problem::<f64>::grid(rng, n, 1, 0.3);
    for other in 0..n {
        problem.rows.extend([n, other]);
        problem.cols.extend([other, n]);
        problem.values.extend([rng.number(), rng.number()]);
    }
    problem.n += 1;
    let mut factor = pivoted_factor(200 * problem.values.len() as u64);
    check(&mut factor, &problem, rng);
}

fn check_queue_with_normalization<T: Number>(weight: f64) {
    // Eliminating the balance equations makes the entries of the last row grow.
    let n = 3_000;
    let rng = &mut TestRng::seeded(1);
    let phase = T::random(rng);
    let moves = (1..n).flat_map(|state| [(state - 1, state, 0.9), (state, state - 1, 1.0)]);
    let balances = moves.flat_map(|(from, to, rate)| [(to, from, rate), (from, from, -rate)]);
    let sum = (0..n).map(|state| (n - 1, state, weight));
    let mut problem = Problem { n, rows: vec![], cols: vec![], values: vec![] };
    for (row, col, value) in balances.filter(|&(row, ..)| row != n - 1).chain(sum) {
        problem.rows.push(row);
        problem.cols.push(col);
        problem.values.push(phase * value);
    }
    let lu = Factorization::new(problem.matrix()).unwrap();
    assert!(is_pivoted(&lu));
    for orientation in [Orientation::Normal, Orientation::Transposed] {
        let b = problem.right_hand_sides(rng, 3);
        let x = lu.solve_with_bounds(&b, orientation, &CancelToken::new()).unwrap().x;
        assert!(problem.backward_error(orientation, &b, &x) < n as f64 * f64::EPSILON);
    }
    assert!(lu.memory_bytes() < 200 * problem.values.len() as u64, "{}", lu.memory_bytes());

    // By the matrix tree theorem, the determinant is (−1)ⁿ⁻¹ `weight` Σ 0.9ᵏ, times the phase of each row.
    let phase: Complex64 = phase.into();
    let determinant = lu.slogdet().unwrap();
    let sign = -(phase / phase.norm()).powi(n as i32);
    assert!((determinant.sign.into() - sign).norm() < 1e-9);
    assert!(
        (determinant.log_abs - n as f64 * phase.norm().ln() - (10.0 * weight).ln()).abs() < 1e-9
    );
}

#[test]
fn dense_row_that_would_become_a_pivot_causes_little_fill() {
    for weight in [1.0, 1e-25, 1e25] {
        check_queue_with_normalization::<f64>(weight);
        check_queue_with_normalization::<Complex64>(weight);
    }
}

#[test]
fn memory_prediction_tightly_bounds_what_is_allocated() {
    let systems = [
        gallery::convection_diffusion(100, 50.0, 1),
        gallery::diagonally_dominant(1_000, 5_000, 1),
    ];
    for system in systems.map(Result::unwrap) {
        on_one_thread(|| {
            let prepare = |factor: &mut Factor| factor.prepare(system.rows(), &CancelToken::new());
            let mut factor = pivoted_factor(u64::MAX);
            prepare(&mut factor).unwrap();
            let predicted = factor.next_step_bytes(system.order());
            let allocations = allocation_counter::measure(|| drop(prepare(&mut factor).unwrap()));
            let ratio = allocations.bytes_max as f64 / predicted as f64;
            assert!((0.5..=1.0).contains(&ratio), "{ratio}");
            assert!(factor.memory_bytes() <= predicted);
            let refused = prepare(&mut pivoted_factor(predicted / 2));
            assert!(matches!(refused, Err(FactorError::OutOfMemory { .. })));
        });
    }
}

#[test]
fn cancelled_factorization_resumes() {
    let matrix = gallery::poisson_2d(20, 1).unwrap().into_parts().0;
    let rows = Rows::from_matrix(&matrix);
    let cancel = CancelToken::new();
    let mut factor = pivoted_factor(u64::MAX);
    factor.prepare(rows, &cancel).unwrap();
    // The second round replays the pivots of the first.
    for _ in 0..2 {
        cancel.cancel();
        assert_eq!(factor.prepare(rows, &cancel), Err(FactorError::Cancelled));
        cancel.reset();
        factor.prepare(rows, &cancel).unwrap();
        assert!(factor.is_ready());
        factor.invalidate();
    }
}

//! Block and transposed solves, compared with dense elimination.

mod allocation;
mod backward_error;
mod budget;
mod cholesky;
mod history;
mod inputs;
mod inversion;
mod malformed;
mod options;
mod pivoting;
mod problem;
mod saddle_point;
mod triangular;
mod underflow;

use super::oracle::{Dense, TestRng, dense_solution, system_from_dense, to_dense};
use crate::{
    CancelToken, CsrMatrix, Error, ErrorKind, Factorization, Matrix, Options, Orientation, Refine,
    SolveOptions, Solver, Update, gallery,
};

fn factorize(a: impl Into<Matrix>, max_memory_bytes: u64) -> Result<Factorization, Error> {
    Factorization::new_with(
        a.into(),
        &Options { max_memory_bytes, ..Options::default() },
        &CancelToken::new(),
    )
}

fn sparse(dense: &Dense) -> CsrMatrix {
    system_from_dense(dense, vec![0.0; dense.len()]).into_parts().0
}

fn transpose(dense: &Dense) -> Dense {
    (0..dense.len()).map(|col| dense.iter().map(|row| row[col]).collect()).collect()
}

/// Checks `columns` solves with known integer solutions in both orientations. The entries of
/// `dense` must be exact in few bits.
fn check_solves(dense: &Dense, factorization: &Factorization, columns: usize, accuracy: f64) {
    let n = dense.len();
    let mut rng = TestRng::seeded(1);
    let cancel = CancelToken::new();
    for (orientation, a) in
        [(Orientation::Normal, dense.clone()), (Orientation::Transposed, transpose(dense))]
    {
        let exact = Vec::from_iter((0..n * columns).map(|_| rng.integer(9)));
        let product = |x: &[f64]| {
            Vec::from_iter(a.iter().map(|row| row.iter().zip(x).map(|(a, x)| a * x).sum::<f64>()))
        };
        let b = Vec::from_iter(exact.chunks(n).flat_map(product));
        let solution = factorization.solve_with_bounds(&b, orientation, &cancel).unwrap();
        assert_eq!((solution.x.len(), solution.error_bounds.len()), (b.len(), columns));
        for (index, (x, exact)) in solution.x.iter().zip(&exact).enumerate() {
            let bound = solution.error_bounds[index / n].absolute;
            assert!((x - exact).abs() <= bound && bound < accuracy, "{x} {exact} {bound}");
        }
        let last = (columns - 1) * n;
        let alone = factorization.solve_with_bounds(&b[last..], orientation, &cancel).unwrap();
        assert_eq!(alone.x, solution.x[last..], "a column depends on its neighbors");
    }
}

#[test]
fn random_matrices_with_any_diagonal_are_solved_within_their_bounds() {
    for seed in 0..300 {
        let mut rng = TestRng::seeded(seed);
        let n = 1 + rng.below(40);
        let mut dense = vec![vec![0.0; n]; n];
        let shift = rng.below(3);
        for (row, entries) in dense.iter_mut().enumerate() {
            (0..3).for_each(|_| entries[rng.below(n)] = rng.integer(4));
            // A tiny or zero diagonal needs pivoting.
            entries[row] = [0.0, 2f64.powi(-30), 1.0][rng.below(3)];
            entries[(row + shift) % n] = 16.0;
        }
        let factorization = factorize(sparse(&dense), u64::MAX).unwrap();
        check_solves(&dense, &factorization, 1 + rng.below(20), 1e-11);
    }
}

#[test]
fn extra_refinement_solves_ill_conditioned_systems_to_full_precision() {
    // A chain with one weak leak. The entries have so few bits that `b = A x` is exact.
    for (leak, shift) in [(-12, 0), (-20, 0), (-30, 0), (-30, 1)] {
        let n = 60;
        let mut rng = TestRng::seeded(2);
        let mut dense = vec![vec![0.0; n]; n];
        dense[0][0] = 2f64.powi(leak);
        for row in 1..n {
            let weight = 1.0 + rng.below(9) as f64;
            for (i, j) in [(row, row - 1), (row - 1, row)] {
                dense[i][i] += weight;
                dense[i][j] -= weight;
            }
            // A one-way link, so that the elimination has rounding errors.
            dense[row][row] += 2.0;
            dense[row][row / 2] -= 2.0;
        }
        dense.rotate_left(7 * shift);
        let exact = Vec::from_iter((0..11 * n).map(|_| rng.integer(9)));
        let product = |x: &[f64]| {
            Vec::from_iter(
                dense.iter().map(|row| row.iter().zip(x).map(|(a, x)| a * x).sum::<f64>()),
            )
        };
        let b = Vec::from_iter(exact.chunks(n).flat_map(product));
        let factorization = factorize(sparse(&dense), u64::MAX).unwrap();
        let solve = |b: &[f64]| {
            let mut x = vec![0.0; b.len()];
            let options = SolveOptions { refine: Refine::Extra, ..SolveOptions::default() };
            factorization.solve_with(b, &mut x, options, &CancelToken::new()).unwrap();
            x
        };
        let x = solve(&b);
        for (x, exact) in x.iter().zip(&exact) {
            assert!((x - exact).abs() < 2e-14, "{x} {exact} {leak}");
        }
        assert_eq!(Vec::from_iter(b.chunks(n).flat_map(solve)), x, "columns are independent");
    }
}

#[test]
fn matrix_whose_factor_does_not_fit_is_solved_by_iteration() {
    let dense = to_dense(&gallery::heat_step(30, 0.25, 1).unwrap());
    let factorization = factorize(sparse(&dense), 100_000).unwrap();
    assert!(factorization.is_iterative());
    check_solves(&dense, &factorization, 3, 1e-7);
}

#[test]
fn singular_matrices_are_rejected() {
    let mut laplacian = to_dense(&gallery::resistor_grid(12, 1).unwrap());
    for (row, entries) in laplacian.iter_mut().enumerate() {
        entries[row] -= entries.iter().sum::<f64>();
    }
    let zero_row = vec![vec![1.0, 2.0], vec![0.0, 0.0]];
    for dense in [laplacian, zero_row, vec![vec![1.0; 3]; 3], vec![vec![0.0; 2]; 2]] {
        let error = factorize(sparse(&dense), u64::MAX).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Singular, "{error}");
    }
}

#[test]
fn empty_extreme_and_invalid_input_is_handled() {
    let cancel = CancelToken::new();
    let normal = Orientation::Normal;
    let empty = factorize(Matrix::from_triplets::<u32>(0, []), u64::MAX).unwrap();
    assert!(empty.solve_with_bounds(&[], normal, &cancel).unwrap().x.is_empty());
    let penalty = factorize(sparse(&vec![vec![1e200, -1.0], vec![-1.0, 2.0]]), u64::MAX).unwrap();
    assert_eq!(penalty.solve_with_bounds(&[3e200, 0.0], normal, &cancel).unwrap().x, [3.0, 1.5]);
    for (factorization, b) in
        [(&empty, &[1.0][..]), (&penalty, &[1.0]), (&penalty, &[1.0, f64::NAN])]
    {
        let error = factorization.solve_with_bounds(b, normal, &cancel).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::InvalidSystem);
    }
    let tiny = factorize(sparse(&vec![vec![1e-200]]), u64::MAX).unwrap();
    assert_eq!(
        tiny.solve_with_bounds(&[1e200], normal, &cancel).unwrap_err().kind(),
        ErrorKind::Breakdown
    );
    cancel.cancel();
    assert_eq!(
        tiny.solve_with_bounds(&[1.0], normal, &cancel).unwrap_err().kind(),
        ErrorKind::Cancelled
    );
}

#[test]
fn solver_solves_blocks_with_its_current_matrix() {
    let system = gallery::convection_diffusion(8, 0.5, 1).unwrap();
    let mut dense = to_dense(&system);
    let (a, b) = system.into_parts();
    let mut solver = Solver::new(a, b.clone(), Options::default()).unwrap();
    for (row, col) in [(0, 0), (1, 0), (3, 60)] {
        let expected = dense_solution(&transpose(&dense), &b).unwrap();
        let x = solver.solve_block(&b, None, Orientation::Transposed).unwrap().x;
        assert!(x.iter().zip(expected).all(|(x, expected)| (x - expected).abs() < 1e-10));
        solver.apply(Update::new().add_entry(row, col, 0.5)).unwrap();
        dense[row][col] += 0.5;
    }
}

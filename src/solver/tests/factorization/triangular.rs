//! Substitution with the caller's triangular matrix, compared with exact products.

use crate::tests::oracle::TestRng;
use crate::{
    CancelToken, Complex64, DiagonalKind, Error, ErrorKind, MatrixRef, Scalar, Triangle,
    solve_triangular,
};

/// The largest magnitude of a random entry. It is small, so that all arithmetic is exact.
const MAX_INTEGER: usize = 9;

fn solve<T: Scalar>(
    entries: &[(usize, usize, T)],
    triangle: Triangle,
    diagonal: DiagonalKind,
    b: &[T],
    n: usize,
) -> Result<Vec<T>, Error> {
    let rows = Vec::from_iter(entries.iter().map(|&(row, _, _)| row));
    let cols = Vec::from_iter(entries.iter().map(|&(_, col, _)| col));
    let values = Vec::from_iter(entries.iter().map(|&(_, _, value)| value));
    let a = MatrixRef::from_coo(n, &rows, &cols, &values);
    let mut x = vec![T::default(); b.len()];
    solve_triangular(a, triangle, diagonal, b, &mut x, &CancelToken::new()).map(|()| x)
}

/// Returns the entries of a random triangular matrix of integers. Its diagonal is positive, and some of
/// its other positions occur more than once.
fn random_entries(rng: &mut TestRng, n: usize, triangle: Triangle) -> Vec<(usize, usize, f64)> {
    let mut entries = Vec::from_iter((0..n).map(|row| (row, row, 1.0 + rng.below(5) as f64)));
    for _ in 0..3 * (n - 1) {
        let later = 1 + rng.below(n - 1);
        let earlier = rng.below(later);
        let value = rng.integer(MAX_INTEGER);
        entries.push(match triangle {
            Triangle::Lower => (later, earlier, value),
            Triangle::Upper => (earlier, later, value),
        });
    }
    entries
}

/// Returns `A X`, where `x` holds the columns of length `n` one after another.
fn product(
    entries: &[(usize, usize, f64)],
    diagonal: DiagonalKind,
    x: &[f64],
    n: usize,
) -> Vec<f64> {
    let mut b = vec![0.0; x.len()];
    for (b, x) in b.chunks_mut(n).zip(x.chunks(n)) {
        for &(row, col, value) in entries {
            let is_unit = row == col && diagonal == DiagonalKind::Unit;
            b[row] += if is_unit { x[col] } else { value * x[col] };
        }
    }
    b
}

#[test]
fn integer_solutions_are_exact() {
    const RIGHT_HAND_SIDES: usize = 3;

    for seed in 0..200 {
        let mut rng = TestRng::seeded(seed);
        let n = 1 + rng.below(12);
        let triangle = [Triangle::Lower, Triangle::Upper][rng.below(2)];
        let diagonal = [DiagonalKind::Stored, DiagonalKind::Unit][rng.below(2)];
        let entries = random_entries(&mut rng, n, triangle);

        let exact = Vec::from_iter((0..RIGHT_HAND_SIDES * n).map(|_| rng.integer(MAX_INTEGER)));
        let b = product(&entries, diagonal, &exact, n);

        assert_eq!(solve(&entries, triangle, diagonal, &b, n).unwrap(), exact, "seed {seed}");
    }
}

#[test]
fn huge_complex_diagonal_does_not_overflow() {
    let pivot = Complex64::new(1e200, 1e200);
    let x = solve(&[(0, 0, pivot)], Triangle::Lower, DiagonalKind::Stored, &[pivot], 1);
    assert_eq!(x.unwrap(), [Complex64::ONE]);
}

#[test]
fn misplaced_entry_and_missing_diagonal_are_errors() {
    let kind = |entries: &[(usize, usize, f64)]| {
        let x = solve(entries, Triangle::Lower, DiagonalKind::Stored, &[1.0, 1.0], 2);
        x.err().map(|error| error.kind())
    };
    assert_eq!(kind(&[(0, 0, 1.0), (1, 1, 1.0), (0, 1, 0.0)]), None);
    assert_eq!(kind(&[(0, 0, 1.0), (1, 1, 1.0), (0, 1, 2.0)]), Some(ErrorKind::InvalidSystem));
    assert_eq!(kind(&[(0, 0, 1.0), (1, 0, 1.0)]), Some(ErrorKind::Singular));
}

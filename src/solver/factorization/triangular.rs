//! [`solve_triangular`]: forward and back substitution with the caller's matrix.

use super::matrix_ref::{MatrixRef, Triangle, parts};
use super::scalar::Scalar;
use super::stored::{StoredMatrix, check_finite, check_lengths};
use crate::error::{Diagnosis, Error};
use crate::sparse::csr::{SystemError, SystemField};
use crate::sparse::pattern::Adjacency;
use crate::types::cancel::CancelToken;
use crate::types::outcome::StopReason;

/// The diagonal of a triangular matrix.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DiagonalKind {
    /// The stored entries.
    Stored,
    /// Ones, whatever is stored.
    Unit,
}

/// Solves `A X = B` for a triangular n × n matrix. `b` holds the right-hand sides of length n one after
/// another, and `x` receives the solutions.
///
/// It costs a few passes over `A` to validate it, and one for each right-hand side. Substitution is
/// backward stable, so the solutions need no check.
///
/// # Errors
/// Fails if `a` or `b` is invalid, if `a` has a nonzero entry outside `triangle`, if a zero or tiny entry on
/// the diagonal makes `x` overflow, or if `cancel` is triggered. `x` is then unspecified.
///
/// # Examples
/// ```
/// use weir_solver::{CancelToken, DiagonalKind, Matrix, Triangle, solve_triangular};
///
/// let a = Matrix::from_triplets(2, [(0, 0, 2.0), (1, 0, 1.0), (1, 1, 4.0)]);
/// let mut x = [0.0; 2];
/// solve_triangular(a, Triangle::Lower, DiagonalKind::Stored, &[2.0, 9.0], &mut x, &CancelToken::new())?;
/// assert_eq!(x, [1.0, 2.0]);
/// # Ok::<(), weir_solver::Error>(())
/// ```
///
/// Source: Higham, *Accuracy and Stability of Numerical Algorithms*, 2nd ed., Theorem 8.5.
pub fn solve_triangular<'a, T: Scalar>(
    a: impl Into<MatrixRef<'a, T>>,
    triangle: Triangle,
    diagonal: DiagonalKind,
    b: &[T],
    x: &mut [T],
    cancel: &CancelToken,
) -> Result<(), Error> {
    let input = a.into().into_input().map_err(Diagnosis::System)?;
    let stored = StoredMatrix::new(&input).map_err(Diagnosis::System)?;
    let view = stored.view();
    check_lengths(view, parts(b).len(), parts(x).len())?;
    check_finite(SystemField::B, parts(b), view.field()).map_err(Diagnosis::System)?;

    let values = bytemuck::cast_slice(view.values());
    let matrix = Triangular { lists: view.lists(), values, triangle, diagonal };

    // An empty matrix has no right-hand sides, but chunks cannot have length 0.
    let n = view.order().max(1);
    for (b, x) in b.chunks(n).zip(x.chunks_mut(n)) {
        if cancel.is_cancelled() {
            return Err(Diagnosis::Cancelled.into());
        }
        let solve_row = |row: usize| matrix.solve_row(row, b[row], x);
        match triangle {
            Triangle::Lower => (0..n).try_for_each(solve_row)?,
            Triangle::Upper => (0..n).rev().try_for_each(solve_row)?,
        }
    }
    Ok(())
}

struct Triangular<'a, T> {
    lists: Adjacency<'a>,
    values: &'a [T],
    triangle: Triangle,
    diagonal: DiagonalKind,
}

impl<T: Scalar> Triangular<'_, T> {
    /// Computes `x[row]` from the entries of `x` that precede it in the substitution.
    #[inline(always)]
    fn solve_row(&self, row: usize, b: T, x: &mut [T]) -> Result<(), Error> {
        let mut rest = b;
        let mut pivot = T::default();
        for (&col, &value) in self.lists.cols(row).iter().zip(&self.values[self.lists.range(row)]) {
            let col = col as usize;
            if col == row {
                pivot = value;
            } else if (col < row) == (self.triangle == Triangle::Lower) {
                rest = rest - value * x[col];
            } else if value != T::default() {
                return Err(misplaced_entry(row, col));
            }
        }

        x[row] = match self.diagonal {
            DiagonalKind::Stored => rest.divide(pivot),
            DiagonalKind::Unit => rest,
        };
        if x[row].is_finite() { Ok(()) } else { Err(overflow(row)) }
    }
}

#[cold]
fn misplaced_entry(row: usize, col: usize) -> Error {
    let expected = "entries on only the given side of the diagonal".to_owned();
    let found = format!("one at ({row}, {col})");
    Diagnosis::System(vec![SystemError::new(SystemField::Values, expected, found)]).into()
}

#[cold]
fn overflow(row: usize) -> Error {
    let evidence = format!("so that x[{row}] is not finite");
    Diagnosis::Stopped(StopReason::Singular { evidence }).into()
}

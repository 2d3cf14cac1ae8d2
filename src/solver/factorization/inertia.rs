//! The inertia of a symmetric or Hermitian matrix.

use super::scalar::Scalar;
use super::{Factorization, NEVER_CANCELLED};
use crate::direct::{Asymmetry, find_asymmetry};
use crate::error::{Diagnosis, Error};
use crate::sparse::csr::Rows;
use crate::types::cancel::CancelToken;

/// The numbers of positive and of negative eigenvalues of a nonsingular symmetric matrix.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Inertia {
    /// The number of positive eigenvalues.
    pub positive: usize,
    /// The number of negative eigenvalues.
    pub negative: usize,
}

impl<T: Scalar> Factorization<T> {
    /// Counts the positive and the negative eigenvalues of a real symmetric or complex Hermitian `A`.
    ///
    /// The count is verified, which costs a few solves. Unless `A` is real and its factor has the
    /// form `L D Lᵀ`, it also costs up to five factorizations.
    ///
    /// # Errors
    /// Fails if `A` is not symmetric or Hermitian, if a factor does not fit in memory, or with
    /// [`PrecisionLimit`](crate::ErrorKind::PrecisionLimit) if no count can be verified.
    ///
    /// # Examples
    /// ```
    /// use weir_solver::{Factorization, Inertia, Matrix};
    ///
    /// let lu = Factorization::new(Matrix::from_triplets(3, [(0, 1, 2.0), (1, 0, 2.0), (2, 2, 5.0)]))?;
    /// assert_eq!(lu.inertia()?, Inertia { positive: 2, negative: 1 });
    /// # Ok::<(), weir_solver::Error>(())
    /// ```
    pub fn inertia(&self) -> Result<Inertia, Error> {
        self.inertia_with(&NEVER_CANCELLED)
    }

    /// Works like [`inertia`](Self::inertia).
    ///
    /// # Errors
    /// Also fails if `cancel` is triggered.
    pub fn inertia_with(&self, cancel: &CancelToken) -> Result<Inertia, Error> {
        let matrix = self.factored.view();
        if matrix.order() == 0 {
            return Ok(Inertia { positive: 0, negative: 0 });
        }
        // The real form of a Hermitian matrix is symmetric, and has each eigenvalue twice.
        let parts = matrix.field().parts();
        let real_form = T::IS_COMPLEX.then(|| matrix.to_real_form());
        let rows = real_form.as_ref().map(Rows::from_matrix).or(matrix.real_rows());
        let rows = rows.expect("a matrix is real or has a real form");
        if let Some(Asymmetry { row, col }) = find_asymmetry(rows.into(), &mut vec![]) {
            // Which of the two entries is found first depends on the zeros that the cache has added.
            return Err(not_self_adjoint::<T>(row.min(col) / parts, row.max(col) / parts));
        }
        let count = self.factored.require_factor(cancel)?.negative_eigenvalues(rows, cancel)?;
        let negative = count.ok_or(Diagnosis::Unverified { result: "the inertia" })? / parts;
        Ok(Inertia { positive: matrix.order() - negative, negative })
    }
}

fn not_self_adjoint<T: Scalar>(row: usize, col: usize) -> Error {
    let error = Error::from(Diagnosis::NotSymmetric { row, col });
    if !T::IS_COMPLEX {
        return error;
    }
    let message = format!(
        "the matrix is not Hermitian: entry ({row}, {col}) is not the conjugate of entry ({col}, {row})"
    );
    error.reworded(message, None)
}

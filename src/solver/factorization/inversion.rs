//! Selected inversion: the diagonal of `A⁻¹`, its entries on the pattern of `A`, or any others.
//!
//! Every selection is read from `A⁻ᵀ` on the pattern of `A`, which is padded with zeros as needed. The
//! Takahashi equations give that, or else one solve for each row.

use std::fmt;
use std::marker::PhantomData;

use sprs::CsMatI;

use super::check::SolveWorkspace;
use super::factored::{BLOCK_WIDTH, Factored};
use super::options::{Refine, SolveOptions};
use super::scalar::Scalar;
use super::stored::StoredMatrix;
use super::{Factorization, NEVER_CANCELLED, from_parts, to_csr};
use crate::direct::{FactorError, Graph};
use crate::error::{Diagnosis, Error};
use crate::sparse::view::MatrixView;
use crate::types::cancel::CancelToken;
use crate::types::options::OptionError;
use crate::types::orientation::Orientation;
use crate::types::outcome::MethodError;

/// The size of a factorization in bytes times its order, up to which n solves take about a second.
const MAX_QUICK_SOLVES_BYTES: f64 = 1e10;

/// The relative rounding error that the Takahashi equations may have, if solves would be quick or slow.
/// Among the pivots of a large indefinite mesh, some are small by chance, and cause errors of about 1e-7.
const QUICK_TOLERANCE: f64 = 1e-10;
const SLOW_TOLERANCE: f64 = 1e-6;

/// What a selected inversion does if it cannot use the Takahashi equations. That happens if `A` needs
/// partial pivoting, or they need too much memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Fallback {
    /// It solves for all n columns of the identity, which can take thousands of times as long.
    #[default]
    AnySolves,
    /// It does so only if that is expected to take less than a second. Otherwise it fails with
    /// [`PrecisionLimit`](crate::ErrorKind::PrecisionLimit) or
    /// [`MemoryBudget`](crate::ErrorKind::MemoryBudget), so that the caller can warn first.
    QuickSolves,
}

/// The options of a selected inversion.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct InversionOptions {
    /// What to do if the Takahashi equations cannot be used.
    pub fallback: Fallback,
    /// The limit on the memory of the factorization and the inversion together, in bytes. The default
    /// is the limit of the factorization.
    pub max_memory_bytes: Option<u64>,
}

/// The result of [`Factorization::inverse_diagonal`].
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct InverseDiagonal<T = f64> {
    /// The n diagonal entries of `A⁻¹`.
    pub values: Vec<T>,
    /// Whether they were computed by [solves](Fallback).
    pub used_solves: bool,
}

/// The result of [`Factorization::inverse_entries`].
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct InverseEntries<T = f64> {
    /// The entry of `A⁻¹` at each position.
    pub values: Vec<T>,
    /// Whether they were computed by [solves](Fallback).
    pub used_solves: bool,
}

/// The entries of `A⁻¹` or `A⁻ᵀ` on the pattern of `A`, from [`Factorization::selected_inverse`].
#[derive(Clone)]
pub struct SelectedInverse<T = f64> {
    matrix: StoredMatrix,
    used_solves: bool,
    scalar: PhantomData<T>,
}

impl<T> fmt::Debug for SelectedInverse<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SelectedInverse")
            .field("order", &self.matrix.view().order())
            .field("used_solves", &self.used_solves)
            .finish_non_exhaustive()
    }
}

impl<T: Scalar> SelectedInverse<T> {
    /// Returns the entry at the position of each value of `A`, in the order of
    /// [`refactorize`](Factorization::refactorize). It is 0 for a value in an ignored triangle.
    pub fn to_values(&self) -> Vec<T> {
        from_parts(self.matrix.gather())
    }

    /// Returns the entries in CSR form, with the pattern of [`Factorization::to_matrix`].
    pub fn to_matrix(&self) -> CsMatI<T, u32> {
        to_csr(&self.matrix)
    }

    /// Returns whether the entries were computed by [solves](Fallback).
    pub fn used_solves(&self) -> bool {
        self.used_solves
    }
}

impl<T: Scalar> Factorization<T> {
    /// Computes the diagonal of `A⁻¹`, at the cost and with the check of
    /// [`selected_inverse`](Self::selected_inverse).
    ///
    /// # Errors
    /// Fails like [`selected_inverse`](Self::selected_inverse).
    ///
    /// # Examples
    /// ```
    /// use weir_solver::{Factorization, MatrixRef};
    ///
    /// let lu = Factorization::new(MatrixRef::from_csr(2, &[0, 2, 4], &[0, 1, 0, 1], &[2.0, 1.0, 1.0, 1.0]))?;
    /// assert_eq!(lu.inverse_diagonal()?.values, [1.0, 2.0]);
    /// # Ok::<(), weir_solver::Error>(())
    /// ```
    pub fn inverse_diagonal(&self) -> Result<InverseDiagonal<T>, Error> {
        self.inverse_diagonal_with(InversionOptions::default(), &NEVER_CANCELLED)
    }

    /// Works like [`inverse_diagonal`](Self::inverse_diagonal).
    ///
    /// # Errors
    /// Also fails as `options` say, or if `cancel` is triggered.
    pub fn inverse_diagonal_with(
        &self,
        options: InversionOptions,
        cancel: &CancelToken,
    ) -> Result<InverseDiagonal<T>, Error> {
        let positions = Vec::from_iter((0..self.order() as u32).map(|row| (row, row)));
        let InverseEntries { values, used_solves } =
            self.inverse_entries(&positions, options, cancel)?;
        Ok(InverseDiagonal { values, used_solves })
    }

    /// Computes the entries of `A⁻¹` at any `positions`, each a row and a column, at the cost and with the
    /// check of [`selected_inverse`](Self::selected_inverse). Positions that connect distant unknowns
    /// add fill to the factor.
    ///
    /// # Errors
    /// Fails if an index is not less than n, or like [`selected_inverse_with`](Self::selected_inverse_with).
    ///
    /// # Examples
    /// ```
    /// use weir_solver::{CancelToken, Factorization, InversionOptions, MatrixRef};
    ///
    /// // ⎡1 −2  0⎤⁻¹   ⎡1 2 6⎤
    /// // ⎢0  1 −3⎥   = ⎢0 1 3⎥
    /// // ⎣0  0  1⎦     ⎣0 0 1⎦
    /// let a = MatrixRef::from_csr(3, &[0, 2, 4, 5], &[0, 1, 1, 2, 2], &[1.0, -2.0, 1.0, -3.0, 1.0]);
    /// let lu = Factorization::new(a)?;
    /// let entries = lu.inverse_entries(&[(0, 2), (2, 0)], InversionOptions::default(), &CancelToken::new())?;
    /// assert_eq!(entries.values, [6.0, 0.0]);
    /// # Ok::<(), weir_solver::Error>(())
    /// ```
    pub fn inverse_entries(
        &self,
        positions: &[(u32, u32)],
        options: InversionOptions,
        cancel: &CancelToken,
    ) -> Result<InverseEntries<T>, Error> {
        let padded = self.factored.padded_to(&transposed_pattern(positions, self.order())?)?;
        let (values, used_solves) = self.factored.transposed_inverse(&padded, options, cancel)?;

        let values: Vec<T> = from_parts(values);
        let lists = padded.view().lists();
        let entry =
            |&(row, col): &(u32, u32)| values[lists.find(col as usize, row).expect("it is padded")];
        Ok(InverseEntries { values: positions.iter().map(entry).collect(), used_solves })
    }

    /// Computes the entries of `A⁻¹` on the pattern of `A`, including its explicit zeros. With
    /// [`Orientation::Transposed`] they are those of `A⁻ᵀ`, which is the gradient of `log det A`.
    ///
    /// The Takahashi equations cost two to three numeric factorizations, and another factorization if
    /// the pattern of the factor lacks an entry. Their result must give the diagonals of `A A⁻¹` and
    /// `A⁻¹ A` to 10 digits of their terms. Unless `A` is symmetric positive definite, a second run with
    /// other rounding errors must also agree to 10 digits, or to 6 if solves would take more than a
    /// second. If not, the entries come from [solves](Fallback).
    ///
    /// # Errors
    /// Fails if the last refactorization has failed, or if one of those solves fails.
    ///
    /// # Examples
    /// ```
    /// use weir_solver::{Factorization, MatrixRef, Orientation};
    ///
    /// // ⎡2 1⎤⁻¹   ⎡0.5 −0.125⎤
    /// // ⎣0 4⎦   = ⎣0    0.25 ⎦
    /// let lu = Factorization::new(MatrixRef::from_csr(2, &[0, 2, 3], &[0, 1, 1], &[2.0, 1.0, 4.0]))?;
    /// assert_eq!(lu.selected_inverse(Orientation::Normal)?.to_values(), [0.5, -0.125, 0.25]);
    /// assert_eq!(lu.selected_inverse(Orientation::Transposed)?.to_values(), [0.5, 0.0, 0.25]);
    /// # Ok::<(), weir_solver::Error>(())
    /// ```
    ///
    /// Source: Erisman and Tinney, *On computing certain elements of the inverse of a sparse matrix*,
    /// Comm. ACM 18 (1975).
    pub fn selected_inverse(&self, orientation: Orientation) -> Result<SelectedInverse<T>, Error> {
        self.selected_inverse_with(orientation, InversionOptions::default(), &NEVER_CANCELLED)
    }

    /// Works like [`selected_inverse`](Self::selected_inverse).
    ///
    /// # Errors
    /// Also fails as `options` say, or if `cancel` is triggered.
    pub fn selected_inverse_with(
        &self,
        orientation: Orientation,
        options: InversionOptions,
        cancel: &CancelToken,
    ) -> Result<SelectedInverse<T>, Error> {
        let factored = &self.factored;
        let padded = match orientation {
            Orientation::Normal => {
                factored.padded_to(&Graph::transposed(factored.view().lists()))?
            }
            Orientation::Transposed => factored.matrix().clone(),
        };
        let (mut values, used_solves) = factored.transposed_inverse(&padded, options, cancel)?;
        if orientation == Orientation::Normal {
            transpose::<T>(padded.view(), bytemuck::cast_slice_mut(&mut values));
        }
        let matrix = padded.with_stored_values(values);
        Ok(SelectedInverse { matrix, used_solves, scalar: PhantomData })
    }
}

impl Factored {
    fn padded_to(&self, pattern: &Graph) -> Result<StoredMatrix, FactorError> {
        self.matrix().padded_to(pattern.lists()).ok_or(FactorError::TOO_LARGE)
    }

    /// Returns the values of `A⁻ᵀ` on the pattern of `padded`, and whether solves have given them.
    fn transposed_inverse(
        &self,
        padded: &StoredMatrix,
        options: InversionOptions,
        cancel: &CancelToken,
    ) -> Result<(Vec<f64>, bool), Error> {
        if padded.view().order() == 0 {
            return Ok((vec![], false));
        }
        let limit = options.max_memory_bytes.unwrap_or(self.max_memory_bytes());
        let error = match self.invert_factor(padded, limit, cancel) {
            Ok(values) => return Ok((values, false)),
            Err(error) => error,
        };
        // The solves fail too if the refactorization has failed or `cancel` is triggered.
        match options.fallback {
            Fallback::QuickSolves if self.has_slow_solves() => Err(error),
            Fallback::QuickSolves | Fallback::AnySolves => {
                Ok((self.solve_for_rows(padded.view(), cancel)?, true))
            }
        }
    }

    fn has_slow_solves(&self) -> bool {
        let bytes = self.memory_bytes() as f64 * self.view().order() as f64;
        self.is_iterative() || bytes > MAX_QUICK_SOLVES_BYTES
    }

    /// Uses the Takahashi equations, within a `limit` on all memory.
    fn invert_factor(
        &self,
        padded: &StoredMatrix,
        limit: u64,
        cancel: &CancelToken,
    ) -> Result<Vec<f64>, Error> {
        let factor = self.require_factor(cancel)?;
        let used = self.memory_bytes() + padded.memory_bytes();
        let tolerance = if self.has_slow_solves() { SLOW_TOLERANCE } else { QUICK_TOLERANCE };
        match factor.transposed_inverse(
            padded.view(),
            tolerance,
            limit.saturating_sub(used),
            cancel,
        ) {
            Ok(Some(values)) => Ok(values),
            Ok(None) => Err(Diagnosis::Unverified { result: "the selected inverse" }.into()),
            Err(FactorError::OutOfMemory { needed_bytes, .. }) => {
                let needed_bytes = needed_bytes.saturating_add(used);
                Err(FactorError::OutOfMemory { needed_bytes, limit_bytes: limit }.into())
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Returns the values of `A⁻ᵀ` on the pattern of `padded`. Its row i is the solution for `eᵢ`.
    fn solve_for_rows(&self, padded: MatrixView, cancel: &CancelToken) -> Result<Vec<f64>, Error> {
        let parts = padded.field().parts();
        let len = padded.real_order();
        let options = SolveOptions { refine: Refine::Lenient, ..SolveOptions::default() };
        let workspace = &mut SolveWorkspace::default();
        let mut values = Vec::with_capacity(padded.values().len());
        let mut b = vec![0.0; BLOCK_WIDTH * len];
        let mut x = b.clone();
        for first in (0..padded.order()).step_by(BLOCK_WIDTH) {
            let rows = first..padded.order().min(first + BLOCK_WIDTH);
            let b = &mut b[..rows.len() * len];
            let x = &mut x[..b.len()];
            b.fill(0.0);
            b.chunks_mut(len).zip(rows.clone()).for_each(|(column, row)| column[parts * row] = 1.0);
            self.solve(b, x, options, workspace, cancel)?;
            for (solution, row) in x.chunks(len).zip(rows) {
                for &col in padded.lists().cols(row) {
                    values.extend_from_slice(&solution[parts * col as usize..][..parts]);
                }
            }
        }
        Ok(values)
    }
}

/// Returns the transpose of the n × n pattern with these `positions`, with sorted lists and no duplicates.
fn transposed_pattern(positions: &[(u32, u32)], n: usize) -> Result<Graph, Error> {
    if let Some((row, col)) = positions.iter().find(|(row, col)| *row.max(col) as usize >= n) {
        let found = format!("({row}, {col}) for n = {n}");
        let error =
            OptionError { field: "positions", expected: "indices from 0 to n − 1", found };
        return Err(Diagnosis::Rejected(MethodError::Option(error)).into());
    }
    u32::try_from(positions.len()).map_err(|_| FactorError::TOO_LARGE)?;

    let (rows, cols): (Vec<u32>, Vec<u32>) = positions.iter().copied().unzip();
    let with_duplicates = Graph::transposed(Graph::from_edges(n, &rows, cols.into_iter()).lists());
    Ok(Graph::from_lists(n, |col, list| {
        list.extend(with_duplicates.lists().cols(col).chunk_by(u32::eq).map(|equal| equal[0]));
    }))
}

/// Transposes `values` on the symmetric pattern of `matrix`.
fn transpose<T>(matrix: MatrixView, values: &mut [T]) {
    let lists = matrix.lists();
    // The first entry of each row that has not been swapped.
    let mut cursors = lists.pointers.to_vec();
    for (entry, (row, &col)) in lists.entry_rows().zip(lists.indices).enumerate() {
        if col > row {
            values.swap(entry, cursors[col as usize] as usize);
            cursors[col as usize] += 1;
        }
    }
}

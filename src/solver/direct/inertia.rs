//! The number of negative eigenvalues of a real symmetric matrix.
//!
//! Let `F = L D Lᵀ` be a computed factorization of `A`. By Sylvester's law of inertia, `F` has as many
//! negative eigenvalues as `D`. But `F` differs from `A` by rounding errors, and by any perturbation of
//! the pivots, so the count is verified by iterative refinement:
//!
//! 1. A step of refinement multiplies the error by `G = I − F⁻¹ A`. If that converges, all eigenvalues of
//!    `G` are less than 1 in magnitude.
//! 2. The symmetric matrix `F + t (A − F) = F (I − t G)` is then nonsingular for all `t` from 0 to 1.
//! 3. No eigenvalue therefore passes through 0 on the way from `F` to `A`, and both have the same count.

use super::assessment::TestWorkspace;
use super::condition::random_values;
use super::determinant::Scaling;
use super::static_lu::StaticLu;
use super::{CholeskyError, EliminationOrder, Factor, FactorError, FactorOptions, FactorWorkspace};
use crate::sparse::assembly::assemble;
use crate::sparse::csr::{CsrMatrix, MatrixArrays, Rows};
use crate::sparse::view::MatrixView;
use crate::types::cancel::CancelToken;

/// The relative perturbations of the diagonal that are tried, so that no pivot is 0. A larger one
/// limits the rounding errors of the factor, and a smaller one admits a larger condition number.
const PERTURBATIONS: [f64; 4] = [1e-8, 1e-11, 1e-14, 1e-5];

/// Refinement is taken to converge if it reduces a random error of size 1 to this size within
/// [`MAX_STEPS`]. That misleads only if the error has almost no component along an eigenvector of `G` that
/// does not decay.
const CONVERGED_ERROR: f64 = 1e-18;
const MAX_STEPS: usize = 60;

impl Factor {
    /// Returns the number of negative eigenvalues of the symmetric `rows`, or `None` if it cannot be
    /// verified.
    ///
    /// It tries this factor, which must be complete, then the test for a quasidefinite matrix, and then
    /// factors of perturbed copies.
    ///
    /// # Errors
    /// Fails if another factor would exceed the memory limit of this one, or on cancellation.
    pub(crate) fn negative_eigenvalues(
        &self,
        rows: Rows,
        cancel: &CancelToken,
    ) -> Result<Option<usize>, FactorError> {
        if let Some(count) = self.verified_count(rows.into(), cancel)? {
            return Ok(Some(count));
        }

        let options = FactorOptions {
            max_memory_bytes: self.options.max_memory_bytes.saturating_sub(self.memory_bytes()),
            max_work: f64::INFINITY,
            ..self.options
        };
        if let Some(count) = count_if_quasidefinite(rows, options, cancel)? {
            return Ok(Some(count));
        }

        let scaling = Scaling::new(rows.into(), cancel);
        let diagonal_scales = Vec::from_iter((0..rows.count()).map(|row| scaling.unit(row, row)));
        for perturbation in PERTURBATIONS {
            let Some(perturbed) = perturbed_copy(rows, &diagonal_scales, perturbation) else {
                continue;
            };
            let mut factor = Self::new(options);
            if factor.compute_static(Rows::from_matrix(&perturbed).into(), cancel)?
                && let Some(count) = factor.verified_count(rows.into(), cancel)?
            {
                return Ok(Some(count));
            }
        }
        Ok(None)
    }

    /// Returns the number of negative eigenvalues of `D`. Returns `None` unless this factor has the form
    /// `L D Lᵀ`, and refinement with it converges for `matrix`.
    fn verified_count(
        &self,
        matrix: MatrixView,
        cancel: &CancelToken,
    ) -> Result<Option<usize>, FactorError> {
        let Some(count) = self.static_lu().and_then(StaticLu::negative_eigenvalues) else {
            return Ok(None);
        };

        let initial_error_sizes = vec![1.0; matrix.order()];
        let workspace = &mut TestWorkspace::default();
        let errors = self.refinement_errors(matrix, &initial_error_sizes, workspace);
        for error in errors.take(MAX_STEPS) {
            if cancel.is_cancelled() {
                return Err(FactorError::Cancelled);
            }
            if error <= CONVERGED_ERROR {
                return Ok(Some(count));
            }
        }
        Ok(None)
    }
}

/// Returns the number of negative eigenvalues if the matrix is quasidefinite, and otherwise `None`.
///
/// It is quasidefinite if the unknowns with a negative diagonal entry form a negative definite block, and
/// the others a positive definite one. The count is then the order of the first block, however
/// ill-conditioned the whole matrix is.
///
/// Source: Vanderbei, *Symmetric quasidefinite matrices*, SIAM J. Optim. 5 (1995).
fn count_if_quasidefinite(
    rows: Rows,
    options: FactorOptions,
    cancel: &CancelToken,
) -> Result<Option<usize>, FactorError> {
    let signs =
        Vec::from_iter((0..rows.count()).map(|row| rows.diagonal(row).unwrap_or(0.0).signum()));

    // Both blocks, with the negative one negated. This has a Cholesky factor if both are definite.
    let blocks = triplets(rows)
        .filter(|&(row, col, _)| signs[row as usize] == signs[col as usize])
        .map(|(row, col, value)| (row, col, signs[row as usize] * value));
    let Some(blocks) = from_triplets(rows.count(), blocks) else { return Ok(None) };

    let mut factor = Factor { options, ..Factor::cholesky(EliminationOrder::Auto) };
    let workspace = &mut FactorWorkspace::default();
    match factor.complete_cholesky(Rows::from_matrix(&blocks).into(), workspace, cancel) {
        Ok(()) => Ok(Some(signs.iter().filter(|sign| **sign < 0.0).count())),
        Err(CholeskyError::Factor(error)) => Err(error),
        Err(CholeskyError::NotSymmetric(_) | CholeskyError::NotPositiveDefinite { .. }) => Ok(None),
    }
}

/// Returns `(A + Aᵀ) / 2` with each diagonal entry moved away from 0, or `None` on overflow. A zero
/// becomes negative.
///
/// `diagonal_scales` has the size of each diagonal entry that equilibration would scale to 1. An entry
/// moves by `perturbation` times that size, times a pseudorandom factor from 0.5 to 1.5.
fn perturbed_copy(rows: Rows, diagonal_scales: &[f64], perturbation: f64) -> Option<CsrMatrix> {
    let halves = triplets(rows)
        .flat_map(|(row, col, value)| [(row, col, value / 2.0), (col, row, value / 2.0)]);
    let shifts = (0..).zip(diagonal_scales).zip(random_values()).map(|((row, scale), random)| {
        let shift = perturbation * scale * (1.0 + random / 2.0);
        let is_positive = rows.diagonal(row as usize).is_some_and(|diagonal| diagonal > 0.0);
        (row, row, if is_positive { shift } else { -shift })
    });
    from_triplets(rows.count(), halves.chain(shifts))
}

fn triplets(rows: Rows<'_>) -> impl Iterator<Item = (u32, u32, f64)> {
    let entries = rows.lists().entry_rows().zip(rows.indices()).zip(rows.values());
    entries.map(|((row, &col), &value)| (row, col, value))
}

/// Returns `None` if a value overflows.
fn from_triplets(n: usize, triplets: impl Iterator<Item = (u32, u32, f64)>) -> Option<CsrMatrix> {
    let (row_indices, col_indices, values) = triplets.collect();
    assemble(n, n, MatrixArrays::Coordinates { row_indices, col_indices, values }).ok()
}

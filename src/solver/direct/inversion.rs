//! Selected inversion with static pivots, and its checks. Unlike a solution, its result cannot be
//! refined.
//!
//! Every result must give the diagonal of `A A⁻¹` and `A⁻¹ A`. That suffices for a definite factor.
//! Otherwise a small pivot `p` can cause an error of `ε / p²` in an entry that this check multiplies by
//! `p`. The factor must then also solve accurately, and a second run with other rounding errors must agree.

use num_complex::Complex64;

use super::determinant::Scaling;
use super::static_lu::StaticLu;
use super::{Factor, FactorError, FactorOptions, FactorWorkspace, KernelError, Level};
use crate::sparse::view::{Field, MatrixView};
use crate::types::cancel::CancelToken;

/// The largest backward error of a solve, and of a diagonal entry of `A A⁻¹` or `A⁻¹ A`.
const MAX_BACKWARD_ERROR: f64 = 1e-10;

/// The second run computes this multiple of the inverse, so that every operation is rounded differently.
const SECOND_SCALE: f64 = std::f64::consts::SQRT_2;

/// Another factor may cost as much as this share of n single solves, but at least so many. Its inversion
/// costs twice as much again, and the solves would run in blocks, which are three times as fast.
const SOLVES_SHARE: f64 = 0.1;
const MIN_SOLVES: f64 = 200.0;

impl Factor {
    /// Returns the values of `A⁻ᵀ` on the pattern of `matrix`, which is the matrix of this ready factor
    /// with any explicit zeros. If this factor lacks one of them, or is unsuitable, others with static
    /// pivots are tried. Returns `None` if no result passes the check, or n solves would be cheaper.
    /// `tolerance` is the relative difference that two runs may have.
    ///
    /// # Errors
    /// Fails if it needs more than `max_bytes` in addition to this factor, or is cancelled.
    pub(crate) fn transposed_inverse(
        &self,
        matrix: MatrixView,
        tolerance: f64,
        max_bytes: u64,
        cancel: &CancelToken,
    ) -> Result<Option<Vec<f64>>, FactorError> {
        let solve = self.cost(matrix.into()).expect("the factor is ready").solve;
        let options = FactorOptions {
            max_memory_bytes: max_bytes,
            max_work: MIN_SOLVES.max(SOLVES_SHARE * matrix.order() as f64) * solve,
            retains_ordering: false,
            ..self.options
        };

        let invert = |factor: &Self, used_bytes: u64| -> Result<Option<Vec<f64>>, FactorError> {
            let Some(kernel) = factor.static_lu() else { return Ok(None) };
            options.check_memory(used_bytes + kernel.inversion_bytes(matrix))?;
            match factor.checked_inverse(kernel, matrix, tolerance, cancel) {
                Ok(values) => Ok(values),
                Err(error) => {
                    factor.fail_if_fatal(error)?;
                    Ok(None)
                }
            }
        };
        if let Some(values) = invert(self, 0)? {
            return Ok(Some(values));
        }

        let has_diagonal_failed = self.level > Level::Diagonal || self.is_regularized();
        let levels: &[Level] = if has_diagonal_failed {
            &[Level::Matched]
        } else {
            &[Level::Diagonal, Level::Matched]
        };
        for &level in levels {
            let mut factor = Self { level, ..Self::new(options) };
            if factor.compute_static(matrix, cancel)?
                && let Some(values) = invert(&factor, factor.memory_bytes())?
            {
                return Ok(Some(values));
            }
        }
        Ok(None)
    }

    /// Inverts with the `kernel` of this factor. Returns `None` if a check fails.
    fn checked_inverse(
        &self,
        kernel: &StaticLu,
        matrix: MatrixView,
        tolerance: f64,
        cancel: &CancelToken,
    ) -> Result<Option<Vec<f64>>, KernelError> {
        let is_definite = kernel.negative_eigenvalues() == Some(0);
        let scaling = (!is_definite).then(|| Scaling::new(matrix, cancel));
        let is_stable =
            |scaling| self.scaled_errors(matrix, scaling).backward <= MAX_BACKWARD_ERROR;
        if kernel.is_perturbed || !scaling.as_ref().is_none_or(is_stable) {
            return Ok(None);
        }

        let values = kernel.transposed_inverse(matrix, 1.0, cancel)?;
        if !is_transposed_inverse(matrix, &values) {
            return Ok(None);
        }

        if let Some(scaling) = &scaling {
            let second = kernel.transposed_inverse(matrix, SECOND_SCALE, cancel)?;
            if !runs_agree(matrix, scaling, &values, &second, tolerance) {
                return Ok(None);
            }
        }
        Ok(Some(values))
    }

    /// Analyzes and factorizes `matrix` without a test. Returns whether static pivots have given a
    /// factor within the limit on work.
    pub(super) fn compute_static(
        &mut self,
        matrix: MatrixView,
        cancel: &CancelToken,
    ) -> Result<bool, FactorError> {
        self.options.tries_natural_order = false;
        match self.analyze(matrix, cancel) {
            Ok(()) if !self.is_pivoted() => {}
            Ok(()) | Err(FactorError::TooExpensive(_)) => return Ok(false),
            Err(error) => return Err(error),
        }
        match self.compute(matrix, &mut FactorWorkspace::default(), cancel) {
            Ok(()) => Ok(true),
            Err(error) => {
                self.fail_if_fatal(error)?;
                Ok(false)
            }
        }
    }
}

/// The sum of the products of the entries of `A` and `A⁻ᵀ` in one row or column.
#[derive(Clone, Copy, Default)]
struct Sum {
    value: Complex64,
    size: f64,
}

/// Returns whether each row and each column of the elementwise product of `matrix` and `values` sums
/// to 1. A value that is not finite fails.
fn is_transposed_inverse(matrix: MatrixView, values: &[f64]) -> bool {
    let number = |parts: &[f64], entry: usize| match matrix.field() {
        Field::Real => Complex64::from(parts[entry]),
        Field::Complex => Complex64::new(parts[2 * entry], parts[2 * entry + 1]),
    };
    let lists = matrix.lists();
    let n = matrix.order();
    // The n rows, and then the n columns.
    let mut sums = vec![Sum::default(); 2 * n];
    for (entry, (row, &col)) in lists.entry_rows().zip(lists.indices).enumerate() {
        let product = number(matrix.values(), entry) * number(values, entry);
        for line in [row as usize, n + col as usize] {
            sums[line].value += product;
            sums[line].size += product.l1_norm();
        }
    }
    sums.iter().all(|sum| (sum.value - 1.0).l1_norm() / sum.size <= MAX_BACKWARD_ERROR)
}

/// Returns whether each difference between the two runs is small beside the largest of the `values` in
/// its row or column, for the scaled matrix.
fn runs_agree(
    matrix: MatrixView,
    scaling: &Scaling,
    values: &[f64],
    second: &[f64],
    tolerance: f64,
) -> bool {
    let lists = matrix.lists();
    let n = matrix.order();
    // The n rows, and then the n columns.
    let mut sizes = vec![0.0_f64; 2 * n];
    let mut errors = Vec::with_capacity(lists.indices.len());
    let positions =
        || lists.entry_rows().zip(lists.indices).map(|(row, &col)| (row as usize, col as usize));
    let parts = matrix.field().parts();
    for ((row, col), (value, second)) in
        positions().zip(values.chunks(parts).zip(second.chunks(parts)))
    {
        let unit = scaling.unit(row, col);
        let size = unit * value.iter().map(|part| part.abs()).sum::<f64>();
        let differences = value.iter().zip(second).map(|(part, other)| part - other / SECOND_SCALE);
        errors.push(unit * differences.map(f64::abs).sum::<f64>());
        for line in [row, n + col] {
            sizes[line] = sizes[line].max(size);
        }
    }

    let is_small = |((row, col), error): ((usize, usize), f64)| {
        error <= tolerance * sizes[row].max(sizes[n + col])
    };
    positions().zip(errors).all(is_small)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Matrix;
    use crate::sparse::csr::Rows;

    #[test]
    fn check_rejects_any_wrong_value() {
        let entries = [(0, 0, 2.0), (0, 1, 1.0), (1, 0, 3.0), (1, 1, 2.0)];
        let matrix = Matrix::from_triplets(2, entries).into_csr().unwrap();
        let view = Rows::from_matrix(&matrix).into();
        let exact = [2.0, -3.0, -1.0, 2.0];
        assert!(is_transposed_inverse(view, &exact));
        for (entry, scale) in (0..4).flat_map(|entry| [(entry, 1.0 + 1e-8), (entry, f64::INFINITY)])
        {
            let mut values = exact;
            values[entry] *= scale;
            assert!(!is_transposed_inverse(view, &values), "{values:?}");
        }
    }
}

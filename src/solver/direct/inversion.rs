//! Selected inversion with static pivots, and its check. Unlike a solution, its result cannot be
//! refined.

use num_complex::Complex64;

use super::determinant::Scaling;
use super::{Factor, FactorError, FactorOptions, FactorWorkspace, Level};
use crate::sparse::view::{Field, MatrixView};
use crate::types::cancel::CancelToken;

/// The largest backward error of an unrefined solve with the factor, and of a diagonal entry of `A A⁻¹`
/// or `A⁻¹ A`. The second alone would miss the cancellation after a tiny pivot, because it multiplies
/// the wrong entry by that pivot.
const MAX_BACKWARD_ERROR: f64 = 1e-10;

/// Another factor may cost as much as this share of n single solves, but at least so many. Its inversion
/// costs twice as much again, and the solves would run in blocks, which are three times as fast.
const SOLVES_SHARE: f64 = 0.1;
const MIN_SOLVES: f64 = 200.0;

impl Factor {
    /// Returns the values of `A⁻ᵀ` on the pattern of `matrix`, which is the matrix of this ready factor
    /// with any explicit zeros. If this factor lacks one of them, or is unsuitable, others with static
    /// pivots are tried. Returns `None` if no result passes the check, or n solves would be cheaper.
    ///
    /// # Errors
    /// Fails if it needs more than `max_bytes` in addition to this factor, or is cancelled.
    pub fn transposed_inverse(
        &self,
        matrix: MatrixView,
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
        let scaling = Scaling::new(matrix, cancel);
        let invert = |factor: &Self, used_bytes: u64| {
            let is_stable = !factor.is_perturbed()
                && factor.componentwise_error(matrix, &scaling) <= MAX_BACKWARD_ERROR;
            let Some(kernel) = factor.static_lu().filter(|_| is_stable) else { return Ok(None) };
            options.check_memory(used_bytes + kernel.inversion_bytes(matrix))?;
            match kernel.transposed_inverse(matrix, cancel) {
                Ok(values) => Ok(is_transposed_inverse(matrix, &values).then_some(values)),
                Err(error) => factor.fatal_error(error).map_or(Ok(None), Err),
            }
        };
        if let Some(values) = invert(self, 0)? {
            return Ok(Some(values));
        }
        let levels = [Level::Diagonal, Level::Matched];
        for level in levels.into_iter().skip(usize::from(self.level > Level::Diagonal)) {
            let mut factor = Self { level, ..Self::new(options) };
            if factor.compute_static(matrix, cancel)?
                && let Some(values) = invert(&factor, factor.memory_bytes())?
            {
                return Ok(Some(values));
            }
        }
        Ok(None)
    }

    /// Analyzes and factorizes `matrix` without a test. Returns whether static pivots have given a
    /// factor within the limit on work.
    pub(super) fn compute_static(
        &mut self,
        matrix: MatrixView,
        cancel: &CancelToken,
    ) -> Result<bool, FactorError> {
        match self.analyze(matrix, cancel) {
            Ok(()) if !self.is_pivoted() => {}
            Ok(()) | Err(FactorError::TooExpensive(_)) => return Ok(false),
            Err(error) => return Err(error),
        }
        match self.compute(matrix, &mut FactorWorkspace::default(), cancel) {
            Ok(()) => Ok(true),
            Err(error) => self.fatal_error(error).map_or(Ok(false), Err),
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

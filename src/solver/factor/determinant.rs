//! The determinant, as the product of the pivots.

use super::elimination::{Elimination, eliminate};
use super::static_lu::ComplexMatrix;
use super::{Factor, FactorError};
use crate::sparse::kernel::error_free;
use crate::sparse::system::Rows;
use crate::types::cancel::CancelToken;

pub use num_complex::Complex64;

/// The largest backward error of a factor whose pivots give the determinant. Unlike a solution, the
/// determinant cannot be refined.
const MAX_BACKWARD_ERROR: f64 = 1e-11;

/// The determinant `sign · exp(log_abs)`, in a form that neither overflows nor underflows.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct LogDeterminant<T = f64> {
    /// 1 or −1 for a real matrix, and a number of modulus 1 for a complex one.
    pub sign: T,
    /// The natural logarithm of the absolute value.
    pub log_abs: f64,
}

impl LogDeterminant<Complex64> {
    /// Multiplies the `pivots` and the sign of the `permutation`.
    pub(crate) fn from_pivots(pivots: &[Complex64], permutation: &[u32]) -> Self {
        let mut sign: Complex64 = pivots.iter().map(|pivot| pivot / pivot.norm()).product();
        let mut permutation = permutation.to_vec();
        for index in 0..permutation.len() {
            while let image = permutation[index] as usize
                && image != index
            {
                permutation.swap(index, image);
                sign = -sign;
            }
        }
        let log_abs =
            error_free::subtract_products(0.0, pivots.iter().map(|it| (it.norm().ln(), -1.0)));
        Self { sign: sign / sign.norm(), log_abs }
    }
}

/// How the rows of a matrix are read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Field {
    Real,
    /// They are the real form of a complex matrix.
    Complex,
}

impl Factor {
    /// Returns the determinant of the matrix `rows` of this ready factor. One solve with accurate static
    /// pivots. Otherwise the matrix is eliminated again, because faer's LU does not expose its pivots.
    pub fn determinant(
        &self,
        rows: Rows,
        field: Field,
        cancel: &CancelToken,
    ) -> Result<LogDeterminant<Complex64>, FactorError> {
        let multiply = |it: Elimination| LogDeterminant::from_pivots(&it.pivots, &it.pivot_cols);
        let is_accurate = self.componentwise_error(rows) <= MAX_BACKWARD_ERROR;
        match (self.static_lu().filter(|it| is_accurate && !it.is_perturbed), field) {
            // The determinant of a real form is the squared modulus of the complex one.
            (Some(it), Field::Real) if it.is_complex => {
                Ok(LogDeterminant { sign: Complex64::ONE, log_abs: 2.0 * it.determinant().log_abs })
            }
            (Some(it), _) if it.is_complex || field == Field::Real => Ok(it.determinant()),
            (_, Field::Real) => {
                eliminate(rows, |entry| rows.values[entry].into(), self.options, cancel)
                    .map(multiply)
            }
            (_, Field::Complex) => {
                let ComplexMatrix { pattern, parts: [p, q] } =
                    ComplexMatrix::from_real_form(rows).expect("the rows are a real form");
                eliminate(
                    pattern.rows(),
                    |entry| Complex64::new(p[entry], q[entry]),
                    self.options,
                    cancel,
                )
                .map(multiply)
            }
        }
    }
}

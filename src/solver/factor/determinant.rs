//! The determinant, as the product of the pivots.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use faer::dyn_stack::{MemBuffer, MemStack};
use faer::sparse::linalg::colamd;

use super::ordering::NONE;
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
        let is_accurate = self.componentwise_error(rows) <= MAX_BACKWARD_ERROR;
        match (self.static_lu().filter(|it| is_accurate && !it.is_perturbed), field) {
            // The determinant of a real form is the squared modulus of the complex one.
            (Some(it), Field::Real) if it.is_complex => {
                Ok(LogDeterminant { sign: Complex64::ONE, log_abs: 2.0 * it.determinant().log_abs })
            }
            (Some(it), _) => Ok(it.determinant()),
            (None, Field::Real) => self.eliminate(rows, |entry| rows.values[entry].into(), cancel),
            (None, Field::Complex) => {
                let ComplexMatrix { pattern, parts: [p, q] } =
                    ComplexMatrix::from_real_form(rows).expect("the rows are a real form");
                self.eliminate(pattern.rows(), |entry| Complex64::new(p[entry], q[entry]), cancel)
            }
        }
    }

    /// Eliminates row by row with partial pivoting, and stores only `U`.
    fn eliminate(
        &self,
        rows: Rows,
        value: impl Fn(usize) -> Complex64,
        cancel: &CancelToken,
    ) -> Result<LogDeterminant<Complex64>, FactorError> {
        let (n, control) = (rows.count(), colamd::Control::default());
        let (mut order, mut pivot_cols) = (vec![0; n], vec![0; n]);
        let mut memory = MemBuffer::new(colamd::order_scratch::<u32>(n, n, rows.indices.len()));
        let stack = MemStack::new(&mut memory);
        colamd::order(&mut order, &mut pivot_cols, super::pattern(rows), control, stack)
            .map_err(|_| FactorError::TOO_LARGE)?;
        let weights = column_weights(rows, |entry| value(entry).l1_norm());
        // For each column: its value in the current row, the last row that had it, and its step.
        let mut cells = vec![(Complex64::ZERO, NONE, NONE); n];
        let (mut upper, mut pivots, mut bytes) = (Vec::<Vec<(u32, Complex64)>>::new(), vec![], 0);
        for (step, row) in (0..).zip(order) {
            let (mut queue, mut free) = (BinaryHeap::new(), vec![]);
            let values = (rows.pointers[row as usize] as usize..).map(&value);
            let own = Vec::from_iter(rows.cols(row as usize).iter().copied().zip(values));
            let mut next = Some((&own, Complex64::ONE));
            while let Some((entries, multiple)) = next {
                for &(col, entry) in entries {
                    let (sum, mark, step) = &mut cells[col as usize];
                    if *mark != row {
                        (*sum, *mark) = (Complex64::ZERO, row);
                        if *step == NONE {
                            free.push(col)
                        } else {
                            queue.push(Reverse((*step, col)))
                        }
                    }
                    *sum += multiple * entry;
                }
                next = queue
                    .pop()
                    .map(|Reverse((step, col))| (&upper[step as usize], -cells[col as usize].0));
            }
            let size = |col: &u32| cells[*col as usize].0.l1_norm() * weights[*col as usize];
            let largest = free.iter().copied().max_by(|a, b| size(a).total_cmp(&size(b)));
            let col = largest.filter(|col| size(col) > 0.0).ok_or(FactorError::Singular(vec![]))?;
            (pivot_cols[row as usize], cells[col as usize].2) = (col, step);
            let (pivot, others) = (cells[col as usize].0, free.iter().filter(|it| **it != col));
            let inverse = pivot.finv();
            upper.push(others.map(|&it| (it, cells[it as usize].0 * inverse)).collect());
            pivots.push(pivot);
            bytes += 32 * free.len() as u64;
            self.options.check_memory(bytes)?;
            if cancel.is_cancelled() {
                return Err(FactorError::Cancelled);
            }
        }
        Ok(LogDeterminant::from_pivots(&pivots, &pivot_cols))
    }
}

/// Returns factors that equilibrate the columns, so that their scaling does not decide the pivots.
///
/// Source: Sinkhorn and Knopp, Pacific J. Math. 21 (1967).
fn column_weights(rows: Rows, size: impl Fn(usize) -> f64) -> Vec<f64> {
    let mut weights = vec![1.0; rows.count()];
    for _ in 0..50 {
        let mut sums = vec![0.0; rows.count()];
        for row in 0..rows.count() {
            let entries = (rows.pointers[row] as usize..).zip(rows.cols(row));
            let terms =
                entries.map(|(entry, &col)| (col as usize, size(entry) * weights[col as usize]));
            let norm: f64 = terms.clone().map(|it| it.1).sum();
            terms.for_each(|(col, term)| sums[col] += term / norm);
        }
        weights.iter_mut().zip(sums).filter(|it| it.1.is_normal()).for_each(|(it, sum)| *it /= sum);
    }
    weights
}

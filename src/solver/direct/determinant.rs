//! The determinant, as the product of the pivots.

use super::ordering::scaling_exponents;
use super::setup::perturbed;
use super::{Factor, FactorError, FactorOptions, FactorWorkspace, Kernel, Level, random_probe};
use crate::sparse::csr::Rows;
use crate::sparse::kernel::{error_free, max_abs};
use crate::sparse::view::MatrixView;
use crate::types::cancel::CancelToken;
use crate::types::orientation::Orientation;

pub use num_complex::Complex64;

/// The largest backward error of a factor whose pivots give the determinant. Unlike a solution, the
/// determinant cannot be refined.
const MAX_BACKWARD_ERROR: f64 = 1e-11;

/// The pivots of a matrix that appears singular are reliable if changing its entries by the first
/// fraction changes their product by less than the second. Rounding errors are 10⁴ times smaller.
const PERTURBATION: f64 = 1e-12;
const MAX_RESPONSE: f64 = 1e-4;

/// The largest exponent of a scaling, each half of which is within the range of an `f64`.
const MAX_EXPONENT: i64 = 2_000;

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

        // Each swap puts one element in its place, and flips the sign.
        let mut permutation = permutation.to_vec();
        for index in 0..permutation.len() {
            while let image = permutation[index] as usize
                && image != index
            {
                permutation.swap(index, image);
                sign = -sign;
            }
        }

        // The factors of −1 turn this into a compensated sum of the logarithms.
        let log_abs = error_free::subtract_products(
            0.0,
            pivots.iter().map(|pivot| (pivot.norm().ln(), -1.0)),
        );
        Self { sign: sign / sign.norm(), log_abs }
    }
}

impl Factor {
    /// Returns the determinant of `matrix`, of which this is the ready factor. Costs a weighted
    /// matching and one solve. If the factor is regularized, the matrix is factorized again after a
    /// matching. If a factor is inaccurate, the matrix is scaled and factorized with partial pivoting.
    pub(crate) fn determinant(
        &self,
        matrix: MatrixView,
        cancel: &CancelToken,
    ) -> Result<LogDeterminant<Complex64>, FactorError> {
        let options = FactorOptions { max_work: f64::INFINITY, ..self.options };
        let at_level = |level: Level| Self { level, ..Self::new(options) };
        if self.is_regularized() {
            let mut matched = at_level(Level::Matched);
            matched.complete(matrix, &mut FactorWorkspace::default(), cancel)?;
            return matched.determinant(matrix, cancel);
        }

        let scaling = Scaling::new(matrix, cancel);
        if !self.is_perturbed()
            && self.scaled_errors(matrix, &scaling).backward <= MAX_BACKWARD_ERROR
        {
            return Ok(self.product_of_pivots());
        }

        let values = scaling.apply(matrix);
        let scaled = MatrixView::new(matrix.pattern(), &values, matrix.field());
        let determinant = at_level(Level::Pivoted).untested_determinant(scaled, cancel)?;
        let LogDeterminant { sign, log_abs } = determinant.ok_or(FactorError::Singular(vec![]))?;
        Ok(LogDeterminant { sign, log_abs: log_abs - scaling.log_determinant() })
    }

    /// Returns the determinant of a `matrix` that has failed the test of its factors, or `None` unless
    /// its pivots are reliable. Those of a triangular matrix are, even if its inverse overflows.
    pub(crate) fn reliable_determinant(
        matrix: MatrixView,
        options: FactorOptions,
        cancel: &CancelToken,
    ) -> Result<Option<LogDeterminant<Complex64>>, FactorError> {
        let values = perturbed(matrix.values(), PERTURBATION);
        let neighbor = MatrixView::new(matrix.pattern(), &values, matrix.field());
        for level in [Level::Diagonal, Level::Pivoted] {
            let mut factor = Self { level, ..Self::new(options) };
            let Some(nearby) = factor.untested_determinant(neighbor, cancel)? else { continue };
            let Some(determinant) = factor.untested_determinant(matrix, cancel)? else { continue };
            let response = (determinant.sign - nearby.sign).norm()
                + (determinant.log_abs - nearby.log_abs).abs();
            if response < MAX_RESPONSE {
                return Ok(Some(determinant));
            }
        }
        Ok(None)
    }

    /// Factorizes `matrix`, and multiplies its pivots. Returns `None` if one is 0 or was replaced.
    fn untested_determinant(
        &mut self,
        matrix: MatrixView,
        cancel: &CancelToken,
    ) -> Result<Option<LogDeterminant<Complex64>>, FactorError> {
        if self.kernel.is_none() {
            self.analyze(matrix, cancel)?;
        }
        match self.compute(matrix, &mut FactorWorkspace::default(), cancel) {
            Ok(()) => Ok((!self.is_perturbed()).then(|| self.product_of_pivots())),
            Err(error) => {
                self.fail_if_fatal(error)?;
                Ok(None)
            }
        }
    }

    fn product_of_pivots(&self) -> LogDeterminant<Complex64> {
        let mut inverses = vec![];
        self.kernel().for_each_inverse_pivot(|inverse| inverses.push(inverse));
        let inverse = match self.kernel() {
            Kernel::Static(kernel) => LogDeterminant::from_pivots(&inverses, kernel.matching()),
            Kernel::Pivoted(kernel) => LogDeterminant::from_pivots(&inverses, &kernel.matching()),
        };
        LogDeterminant { sign: inverse.sign.conj(), log_abs: 0.0 - inverse.log_abs }
    }

    /// Returns the errors of a solve in which the matched entry of each row contributes most to `b`.
    /// They do not depend on the units of the rows and the columns.
    pub(super) fn scaled_errors(&self, matrix: MatrixView, scaling: &Scaling) -> ScaledErrors {
        let weight =
            |col: usize| times_power_of_two(1.0, scaling.cols[col / matrix.field().parts()]);
        let weights = Vec::from_iter((0..matrix.real_order()).map(weight));
        let probe = random_probe(&weights);
        let mut b = vec![0.0; probe.len()];
        matrix.for_each_entry(Orientation::Normal, |row, col, value| b[row] += value * probe[col]);
        if !weights.iter().all(|weight| weight.is_normal()) {
            return ScaledErrors { backward: f64::INFINITY, forward: f64::INFINITY };
        }
        let mut x = b.clone();
        self.solve(x.as_chunks_mut::<1>().0, Orientation::Normal);
        let backward = matrix.backward_error(&b, &x);
        x.iter_mut().zip(probe).for_each(|(entry, exact)| *entry = *entry / exact - 1.0);
        ScaledErrors { backward, forward: max_abs(&x) }
    }
}

/// The componentwise relative errors of a solve.
pub(super) struct ScaledErrors {
    pub backward: f64,
    pub forward: f64,
}

/// The powers of 2 that remove the units of the rows and the columns, which could hide an inaccurate pivot
/// or mislead partial pivoting.
pub(super) struct Scaling {
    rows: Vec<i64>,
    cols: Vec<i64>,
}

impl Scaling {
    /// Takes them from a weighted matching. They are 0 if none is found.
    pub(crate) fn new(matrix: MatrixView, cancel: &CancelToken) -> Self {
        let magnitudes =
            Vec::from_iter((0..matrix.nonzeros()).map(|entry| matrix.magnitude(entry)));
        match scaling_exponents(Rows::new(matrix.pattern(), &magnitudes), cancel) {
            Some((rows, cols)) => Self { rows, cols },
            None => Self { rows: vec![0; matrix.order()], cols: vec![0; matrix.order()] },
        }
    }

    /// Returns the scaled values of `matrix`.
    fn apply(&self, matrix: MatrixView) -> Vec<f64> {
        let mut values = matrix.values().to_vec();
        let positions = matrix.lists().entry_rows().zip(matrix.lists().indices);
        for (parts, (row, &col)) in values.chunks_mut(matrix.field().parts()).zip(positions) {
            let exponent = self.rows[row as usize] + self.cols[col as usize];
            for part in parts.iter_mut() {
                *part = times_power_of_two(*part, exponent);
            }
        }
        values
    }

    /// Multiplies each of `values` by the scale of its row.
    pub(crate) fn scale_rows(&self, values: &mut [f64]) {
        for (value, &exponent) in values.iter_mut().zip(&self.rows) {
            *value = times_power_of_two(*value, exponent);
        }
    }

    /// Returns the size of an entry at this position that would be scaled to 1.
    pub(crate) fn unit(&self, row: usize, col: usize) -> f64 {
        times_power_of_two(1.0, -self.rows[row] - self.cols[col])
    }

    fn log_determinant(&self) -> f64 {
        self.rows.iter().chain(&self.cols).sum::<i64>() as f64 * std::f64::consts::LN_2
    }
}

/// Multiplies by two factors, because one could overflow although the result does not.
fn times_power_of_two(value: f64, exponent: i64) -> f64 {
    let exponent = exponent.clamp(-MAX_EXPONENT, MAX_EXPONENT) as i32;
    value * 2_f64.powi(exponent / 2) * 2_f64.powi(exponent - exponent / 2)
}

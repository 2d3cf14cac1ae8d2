//! `A` or `Aᵀ` with what its refined solves and their error bounds need.
//!
//! With `s = maxᵢ |rᵢ| / ‖aᵢ‖₁`, the error of `x` is at most `s` times Skeel's condition number
//! `‖ |A⁻¹| |A| ‖∞`, and `s / ‖x‖∞` is a backward error. Neither depends on the scaling of the rows.
//!
//! That bound is often a thousand times the error, so it cannot decide which solutions to refine.
//! But for the row `w` of `A⁻¹` that attains the condition number, `wᵀ r` is the actual error of
//! the most sensitive entry of `x`. Evaluated as `wᵀ b − (Aᵀ w)ᵀ x`, it is free of the cancellation
//! in `r`, and costs two dot products.
//!
//! Source: Higham, *Accuracy and Stability of Numerical Algorithms*, 2nd ed., sections 7.2 and
//! 12.2.

use crate::factor::{Factor, InverseNorm, Refinement, subtract_scaled};
use crate::sparse::kernel::error_free::subtract_product;
use crate::sparse::kernel::larger;
use crate::sparse::system::{CsrMatrix, Rows};
use crate::sparse::{convergence, kernel, residual};
use crate::types::accuracy::{BoundKind, ErrorBound};
use crate::types::orientation::Orientation;

/// A solution is refined if its backward error, or the relative error of its most sensitive entry,
/// is larger than this.
const TARGET_BACKWARD_ERROR: f64 = 16.0 * f64::EPSILON;
const TARGET_ERROR: f64 = 1e-12;
/// Above this condition number every solution is refined, because one entry is too small a sample.
const MAX_UNREFINED_CONDITION: f64 = 1e6;
/// Number of consecutive rows that are sorted by length together.
const WINDOW: usize = 256;

#[derive(Debug)]
pub(super) struct Operator {
    pub matrix: CsrMatrix,
    orientation: Orientation,
    /// The rows, locally sorted by length so that the CPU predicts where each ends.
    checks: Vec<RowCheck>,
    /// The entries of the matrix in that order.
    cols: Vec<u32>,
    values: Vec<f64>,
    /// Skeel's condition number, without its row.
    condition: InverseNorm,
}

/// A row of the matrix, with its weights in a [`Measurement`].
#[derive(Debug)]
struct RowCheck {
    row: u32,
    len: u32,
    inverse_norm: f64,
    /// The entries of `w` and of `Aᵀ w`.
    b_weight: f64,
    x_weight: f64,
}

/// The norms of `K` solutions and their residuals.
pub(super) struct Measurement<const K: usize> {
    /// `maxᵢ |rᵢ| / ‖aᵢ‖₁`.
    scaled_residual: [f64; K],
    /// `‖r‖₁`, which is not finite if an entry of `b` or `x` is not.
    residual_sum: [f64; K],
    residual_square: [f64; K],
    x_max: [f64; K],
    /// `wᵀ r`, and the sum of the squares of its terms, which determines its rounding error.
    entry_error: [f64; K],
    entry_square: [f64; K],
}

impl Operator {
    /// Wraps `matrix`, which `factor` inverts in the given `orientation`. The transposed one costs
    /// two solves.
    pub fn new(matrix: CsrMatrix, factor: &Factor, orientation: Orientation) -> Self {
        let rows = Rows::from_matrix(&matrix);
        let norms = convergence::row_norms(rows);
        let condition = match orientation {
            Orientation::Normal => factor.condition().skeel.clone(),
            Orientation::Transposed => InverseNorm::estimate(&norms, 1, |x, orientation| {
                factor.solve(x.as_chunks_mut::<1>().0, orientation.flipped());
            }),
        };
        let product = transposed_product(rows, &condition.row);
        let mut order = Vec::from_iter(0..rows.count());
        order.chunks_mut(WINDOW).for_each(|it| it.sort_by_key(|&row| rows.cols(row).len()));
        let (mut cols, mut values) =
            (Vec::with_capacity(matrix.nnz()), Vec::with_capacity(matrix.nnz()));
        let check = |row: usize| {
            cols.extend_from_slice(rows.row(row).0);
            values.extend_from_slice(rows.row(row).1);
            let (len, inverse_norm) =
                (rows.cols(row).len() as u32, norms[row].recip().min(f64::MAX));
            let (b_weight, x_weight) = (condition.row[row], product[row]);
            RowCheck { row: row as u32, len, inverse_norm, b_weight, x_weight }
        };
        let checks = order.into_iter().map(check).collect();
        let condition = InverseNorm { row: vec![], ..condition };
        Self { matrix, orientation, checks, cols, values, condition }
    }

    /// Writes the solutions for the columns `b` to the n × `K` block `x`, and refines those that
    /// need it. Each column's result is independent of the other columns.
    pub fn solve<const K: usize>(
        &self,
        factor: &Factor,
        b: [&[f64]; K],
        x: &mut [[f64; K]],
    ) -> Measurement<K> {
        let b = b.map(|column| &column[..x.len()]);
        x.iter_mut().enumerate().for_each(|(row, x)| *x = gather(&b, row));
        factor.solve(x, self.orientation);
        let measured = self.measure(b, x);
        let mut refinements: [Refinement; K] = std::array::from_fn(|lane| {
            let (x_max, mut refinement) =
                (measured.x_max[lane], Refinement::after_solve(measured.x_max[lane]));
            let rounding = f64::EPSILON * measured.entry_square[lane].sqrt();
            refinement.is_done = self.condition.value <= MAX_UNREFINED_CONDITION
                && measured.scaled_residual[lane] <= TARGET_BACKWARD_ERROR * x_max
                && measured.entry_error[lane].abs() + rounding <= TARGET_ERROR * x_max;
            refinement
        });
        if refinements.iter().all(|it| it.is_done) {
            return measured;
        }
        let operator = (Rows::from_matrix(&self.matrix), self.orientation);
        factor.refine(operator, b, x, &mut refinements, u32::MAX);
        self.measure(b, x)
    }

    #[inline(always)]
    fn sorted_rows(&self) -> impl Iterator<Item = (&RowCheck, &[u32], &[f64])> {
        let (mut cols, mut values) = (&self.cols[..], &self.values[..self.cols.len()]);
        self.checks.iter().map(move |check| {
            let (own_cols, own_values);
            (own_cols, cols) = cols.split_at(check.len as usize);
            (own_values, values) = values.split_at(check.len as usize);
            kernel::prefetch(cols, kernel::PREFETCH_DISTANCE);
            kernel::prefetch(values, kernel::PREFETCH_DISTANCE);
            kernel::prefetch(std::slice::from_ref(check), kernel::PREFETCH_DISTANCE / 4);
            (check, own_cols, own_values)
        })
    }

    fn measure<const K: usize>(&self, b: [&[f64]; K], x: &[[f64; K]]) -> Measurement<K> {
        kernel::vectorized(
            #[inline(always)]
            || {
                let b = b.map(|column| &column[..x.len()]);
                let mut measured = Measurement::ZERO;
                for (check, cols, values) in self.sorted_rows() {
                    let b = gather(&b, check.row as usize);
                    let mut r = b;
                    for (&col, &a) in cols.iter().zip(values) {
                        subtract_scaled(&mut r, a, &x[col as usize]);
                    }
                    measured.add_row(check, b, x[check.row as usize], r);
                }
                measured
            },
        )
    }

    /// Returns the estimated error bound of one column, or `None` if it is not finite.
    pub fn error_bound<const K: usize>(
        &self,
        measured: &Measurement<K>,
        lane: usize,
    ) -> Option<ErrorBound> {
        let x_max = measured.residual_sum[lane].is_finite().then_some(measured.x_max[lane])?;
        let error = self.condition.error(measured.scaled_residual[lane], x_max);
        Some(match error.is_finite() {
            true => ErrorBound::new(BoundKind::Estimated, error, x_max),
            false => ErrorBound::NONE,
        })
    }

    /// Returns `‖b − A x‖₂` of the column `lane`, whose vectors are `b` and `x`.
    pub fn residual_norm<const K: usize>(
        &self,
        measured: &Measurement<K>,
        lane: usize,
        b: &[f64],
        x: &[f64],
    ) -> f64 {
        if measured.residual_square[lane].is_normal() || measured.residual_sum[lane] == 0.0 {
            return measured.residual_square[lane].sqrt();
        }
        let (rows, mut residual) = (Rows::from_matrix(&self.matrix), vec![[0.0]; x.len()]);
        residual::accurate_residual(rows, [b], x.as_chunks().0, &mut residual);
        // `norm2` rescales to avoid overflow and underflow.
        kernel::norm2(residual.as_flattened())
    }

    pub fn memory_bytes(&self) -> u64 {
        (24 * self.matrix.nnz() + 4 * self.matrix.rows() + size_of_val(&self.checks[..])) as u64
    }
}

impl<const K: usize> Measurement<K> {
    const ZERO: Self = Self {
        scaled_residual: [0.0; K],
        residual_sum: [0.0; K],
        residual_square: [0.0; K],
        x_max: [0.0; K],
        entry_error: [0.0; K],
        entry_square: [0.0; K],
    };

    #[inline(always)]
    fn add_row(&mut self, check: &RowCheck, b: [f64; K], x: [f64; K], r: [f64; K]) {
        for lane in 0..K {
            let (b, x, r) = (b[lane], x[lane], r[lane].abs());
            self.scaled_residual[lane] = larger(self.scaled_residual[lane], r * check.inverse_norm);
            self.residual_sum[lane] += r;
            self.residual_square[lane] += r * r;
            self.x_max[lane] = larger(self.x_max[lane], x.abs());
            let term = check.b_weight * b - check.x_weight * x;
            self.entry_error[lane] += term;
            self.entry_square[lane] += term * term;
        }
    }
}

/// Returns `Aᵀ w`, computed in twice the working precision.
fn transposed_product(rows: Rows, w: &[f64]) -> Vec<f64> {
    let mut sums = vec![(0.0, 0.0); w.len()];
    kernel::vectorized(
        #[inline(always)]
        || {
            for (row, w) in w.iter().enumerate() {
                for (col, a) in rows.entries(row) {
                    let (sum, error) = &mut sums[col as usize];
                    subtract_product(sum, error, a, -w);
                }
            }
        },
    );
    sums.into_iter().map(|(sum, error)| sum + error).collect()
}

#[inline(always)]
fn gather<const K: usize>(columns: &[&[f64]; K], row: usize) -> [f64; K] {
    std::array::from_fn(|lane| columns[lane][row])
}

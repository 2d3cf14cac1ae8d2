//! The matrix of one multigrid level, laid out for the smoother: f32 values, an implicit unit
//! diagonal and separate strict triangles.

use super::blocks::BlockedRows;
use super::budget::MemoryBudget;
use super::error::AmgError;
use crate::sparse::csr::Rows;
use crate::sparse::huge_pages;

/// Whether `A` is known to be symmetric.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Symmetry {
    /// Symmetric in pattern and values. Definiteness is checked during the setup.
    Symmetric,
    General,
}

/// Factor applied to all off-diagonal entries, so that rounding to f32 cannot make a nearly
/// singular matrix indefinite. Rounding moves eigenvalues by up to 2⁻²⁴ times a row's weight, and
/// this factor raises them by 2⁻²². As a result, coefficient jumps of 10⁶ or more cost extra
/// iterations.
const SHRINK_FACTOR: f64 = 1.0 - 1.0 / 4_194_304.0;

/// After a multigrid matrix is scaled to a unit diagonal, entries below this magnitude are dropped,
/// because the product of two would underflow f32.
const DROP_THRESHOLD: f64 = 1e-18;

/// Largest magnitude that multigrid accepts in a nonsymmetric matrix scaled to a unit diagonal,
/// chosen so that the product of two entries does not overflow f32.
const MAX_GENERAL_ENTRY: f64 = 1e18;

/// Largest off-diagonal magnitude that a positive definite matrix can have once scaled to a unit
/// diagonal: 1, with a margin for rounding.
const MAX_DEFINITE_ENTRY: f64 = 1.0 + 1e-12;

/// Largest fraction of the total off-diagonal magnitude that may come from positive entries. Beyond
/// it, constants no longer approximate the slowest error mode.
const MAX_POSITIVE_FRACTION: f64 = 0.3;

/// The number of rows that [`is_applicable`] reads.
const SAMPLE_ROWS: usize = 256;

/// Predicts from a sample of the rows whether the setup accepts a matrix with a positive diagonal.
pub(crate) fn is_applicable(rows: Rows) -> bool {
    let mut positive = 0.0;
    let mut total = 0.0;
    // An odd step does not resonate with the numbering of a grid.
    for row in (0..rows.count()).step_by((rows.count() / SAMPLE_ROWS) | 1) {
        let diagonal = rows.value_at(row, row as u32);
        for (col, value) in rows.entries(row).filter(|&(col, _)| col as usize != row) {
            let scaled = value / (diagonal * rows.value_at(col as usize, col)).sqrt();
            positive += scaled.max(0.0);
            total += scaled.abs();
        }
    }
    positive <= MAX_POSITIVE_FRACTION * total
}

/// A CSR matrix with f32 values.
#[derive(Debug, Clone, Default)]
pub(super) struct SparseRows {
    pub pointers: Vec<u32>,
    pub cols: Vec<u32>,
    pub values: Vec<f32>,
}

/// The n × n matrix of one multigrid level, stored as `I + L + U` with strictly triangular `L` and
/// `U`. The columns of each row are sorted.
#[derive(Debug, Clone)]
pub(super) struct LevelMatrix {
    pub lower: SparseRows,
    pub upper: SparseRows,
}

impl SparseRows {
    fn with_capacity(rows: usize, entries: usize) -> Self {
        let mut pointers = Vec::with_capacity(rows + 1);
        pointers.push(0);
        Self {
            pointers,
            cols: huge_pages::with_capacity(entries),
            values: huge_pages::with_capacity(entries),
        }
    }

    /// Returns the transpose, with sorted columns. `col_count` is the number of columns of `self`.
    pub(crate) fn transposed(&self, col_count: usize) -> Self {
        let mut pointers = vec![0_u32; col_count + 1];
        for &col in &self.cols {
            pointers[col as usize + 1] += 1;
        }
        for j in 0..col_count {
            pointers[j + 1] += pointers[j];
        }
        let mut next = pointers.clone();
        let entries = self.cols.len();
        let mut cols = huge_pages::filled(0_u32, entries);
        let mut values = huge_pages::filled(0.0_f32, entries);
        for row in 0..self.row_count() {
            let (row_cols, row_values) = self.row(row);
            for (&col, &value) in row_cols.iter().zip(row_values) {
                let slot = &mut next[col as usize];
                cols[*slot as usize] = row as u32;
                values[*slot as usize] = value;
                *slot += 1;
            }
        }
        Self { pointers, cols, values }
    }

    pub(crate) fn row_count(&self) -> usize {
        self.pointers.len() - 1
    }

    #[inline(always)]
    fn push(&mut self, col: u32, value: f32) {
        self.cols.push(col);
        self.values.push(value);
    }

    fn end_row(&mut self) {
        self.pointers.push(self.cols.len() as u32);
    }

    /// Returns the columns and values of one row.
    #[inline(always)]
    pub(crate) fn row(&self, row: usize) -> (&[u32], &[f32]) {
        let range = self.pointers[row] as usize..self.pointers[row + 1] as usize;
        (&self.cols[range.clone()], &self.values[range])
    }

    /// Returns the size in bytes of a matrix with `rows` rows and `entries` entries.
    pub(crate) fn bytes(rows: usize, entries: usize) -> u64 {
        8 * entries as u64 + 4 * (rows as u64 + 1)
    }
}

impl LevelMatrix {
    /// Returns `S A S` with `S = diag(A)^(−1/2)`, and the diagonal of `S` (length n). Two passes
    /// over `A`.
    ///
    /// # Errors
    /// Fails if a diagonal entry is not positive, an entry is too large relative to its diagonal
    /// entries, too much of the off-diagonal weight is positive, or the memory budget is exceeded.
    pub(crate) fn scaled(
        rows: Rows<'_>,
        symmetry: Symmetry,
        budget: &MemoryBudget,
    ) -> Result<(Self, Vec<f64>), AmgError> {
        let n = rows.count();
        budget.reserve(8 * n as u64)?;
        let mut scale: Vec<f64> = huge_pages::with_capacity(n);
        let mut lower = 0;
        for row in 0..n {
            let (cols, values) = rows.row(row);
            let index = lower_count(cols, row);
            let value = if cols.get(index) == Some(&(row as u32)) { values[index] } else { 0.0 };
            lower += index;
            let inverse_sqrt = 1.0 / value.sqrt();
            if value <= 0.0 || !inverse_sqrt.is_finite() {
                return Err(AmgError::NonPositiveDiagonal { row, value });
            }
            scale.push(inverse_sqrt);
        }

        let upper = rows.values().len() - n - lower;
        budget.reserve(SparseRows::bytes(n, lower) + SparseRows::bytes(n, upper))?;
        let mut matrix = Self {
            lower: SparseRows::with_capacity(n, lower),
            upper: SparseRows::with_capacity(n, upper),
        };

        let limit = match symmetry {
            Symmetry::Symmetric => MAX_DEFINITE_ENTRY,
            Symmetry::General => MAX_GENERAL_ENTRY,
        };
        let mut positive = 0.0;
        let mut negative = 0.0;
        for row in 0..n {
            let (cols, values) = rows.row(row);
            for (&col, &value) in cols.iter().zip(values) {
                if col as usize == row {
                    continue;
                }
                let scaled = value * scale[row] * scale[col as usize];
                if scaled.abs() < DROP_THRESHOLD {
                    continue;
                }
                if scaled.is_nan() || scaled.abs() > limit {
                    let col = col as usize;
                    let ratio = scaled.abs();
                    return Err(AmgError::LargeOffDiagonal { row, col, ratio, limit });
                }
                positive += scaled.max(0.0);
                negative -= scaled.min(0.0);
                matrix.push(row, col, scaled);
            }
            matrix.end_row();
        }

        let fraction = if positive > 0.0 { positive / (positive + negative) } else { 0.0 };
        if fraction > MAX_POSITIVE_FRACTION {
            return Err(AmgError::PositiveOffDiagonals { fraction, limit: MAX_POSITIVE_FRACTION });
        }
        Ok((matrix, scale))
    }

    /// Scales a Galerkin product to a unit diagonal. Returns the coarse matrix and the scale
    /// factors.
    ///
    /// # Errors
    /// Fails if a diagonal entry is not positive (the matrix is then neither an M-matrix nor
    /// positive definite), a scaled entry is out of range, or the memory budget is exceeded.
    pub(crate) fn from_product(
        product: &BlockedRows<f64>,
        n: usize,
        level: usize,
        budget: &MemoryBudget,
    ) -> Result<(Self, Vec<f64>), AmgError> {
        budget.reserve(8 * n as u64)?;
        let mut scale = Vec::with_capacity(n);
        let mut lower = 0;
        for row in 0..n {
            let (cols, values) = product.row(row);
            let diagonal_index = lower_count(cols, row);
            let pivot = match cols.get(diagonal_index) {
                Some(&col) if col as usize == row => values[diagonal_index],
                _ => 0.0,
            };
            if !(pivot > 0.0 && pivot.is_finite()) {
                return Err(AmgError::Indefinite { level, row, pivot });
            }
            lower += diagonal_index;
            scale.push(1.0 / pivot.sqrt());
        }

        let upper = product.entries() - n - lower;
        budget.reserve(SparseRows::bytes(n, lower) + SparseRows::bytes(n, upper))?;
        let mut matrix = Self {
            lower: SparseRows::with_capacity(n, lower),
            upper: SparseRows::with_capacity(n, upper),
        };

        for row in 0..n {
            let (cols, values) = product.row(row);
            for (&col, &value) in cols.iter().zip(values) {
                let scaled = value * scale[row] * scale[col as usize];
                if col as usize == row || scaled.abs() < DROP_THRESHOLD {
                    continue;
                }
                if scaled.is_nan() || scaled.abs() > MAX_GENERAL_ENTRY {
                    return Err(AmgError::Indefinite {
                        level,
                        row,
                        pivot: 1.0 / scale[row].powi(2),
                    });
                }
                matrix.push(row, col, scaled);
            }
            matrix.end_row();
        }
        Ok((matrix, scale))
    }

    #[inline(always)]
    fn push(&mut self, row: usize, col: u32, scaled: f64) {
        let value = (scaled * SHRINK_FACTOR) as f32;
        if (col as usize) < row { self.lower.push(col, value) } else { self.upper.push(col, value) }
    }

    fn end_row(&mut self) {
        self.lower.end_row();
        self.upper.end_row();
    }

    pub(crate) fn transposed(&self) -> Self {
        let n = self.rows();
        Self { lower: self.upper.transposed(n), upper: self.lower.transposed(n) }
    }

    pub(crate) fn rows(&self) -> usize {
        self.lower.pointers.len() - 1
    }

    /// Returns the number of entries in this multigrid level's matrix, including the implicit unit
    /// diagonal.
    pub(crate) fn entries(&self) -> usize {
        self.rows() + self.lower.cols.len() + self.upper.cols.len()
    }

    /// Returns the number of entries in one row, including the diagonal.
    #[inline(always)]
    pub(crate) fn row_entries(&self, row: usize) -> usize {
        let count = |triangle: &SparseRows| triangle.pointers[row + 1] - triangle.pointers[row];
        1 + (count(&self.lower) + count(&self.upper)) as usize
    }

    /// Iterates over the off-diagonal entries of one row in column order.
    #[inline(always)]
    pub(crate) fn off_diagonal(&self, row: usize) -> impl Iterator<Item = (u32, f32)> {
        let pairs =
            |(cols, values)| std::iter::zip(cols, values).map(|(&col, &value)| (col, value));
        pairs(self.lower.row(row)).chain(pairs(self.upper.row(row)))
    }

    /// Returns the bytes that [`scaled`](Self::scaled) or [`from_product`](Self::from_product)
    /// reserved for this matrix, excluding the scale factors.
    pub(crate) fn bytes(&self) -> u64 {
        let triangle =
            |triangle: &SparseRows| SparseRows::bytes(self.rows(), triangle.cols.capacity());
        triangle(&self.lower) + triangle(&self.upper)
    }
}

/// Returns how many of the sorted `cols` lie left of the diagonal.
fn lower_count(cols: &[u32], row: usize) -> usize {
    const MAX_LINEAR_SCAN_LEN: usize = 32;
    if cols.len() <= MAX_LINEAR_SCAN_LEN {
        cols.iter().map(|&col| usize::from((col as usize) < row)).sum()
    } else {
        cols.partition_point(|&col| (col as usize) < row)
    }
}

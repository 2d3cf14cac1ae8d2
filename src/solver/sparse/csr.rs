//! The linear system `A x = b`. It is validated once, on construction, so other code can assume
//! that it is well formed.

use std::ops::Range;

use crate::sparse::assembly::{self, check_values, matrix_errors};
use crate::sparse::pattern::{Adjacency, SquarePattern};
use crate::sparse::row_order::RowOrder;
use crate::sparse::stencils::Stencils;
use crate::types::outcome::Work;

/// An `sprs` matrix in CSR form with 32-bit indices, as the solver stores `A`. Columns ascend
/// within each row.
pub type CsrMatrix = sprs::CsMatI<f64, u32>;

/// The input arrays of a matrix, in one of four formats. Indices are zero-based and may be in any
/// order. Duplicates are summed.
#[derive(Debug, Clone, PartialEq)]
pub enum MatrixArrays {
    /// CSR: row `i` has the values `values[row_pointers[i]..row_pointers[i + 1]]`.
    CompressedRows {
        /// The offset in `values` at which each row starts, followed by the number of entries.
        row_pointers: Vec<u32>,
        /// The column of each of `values`.
        col_indices: Vec<u32>,
        /// The stored entries, row by row.
        values: Vec<f64>,
    },
    /// CSC: column `j` has the values `values[col_pointers[j]..col_pointers[j + 1]]`.
    CompressedColumns {
        /// The offset in `values` at which each column starts, followed by the number of entries.
        col_pointers: Vec<u32>,
        /// The row of each of `values`.
        row_indices: Vec<u32>,
        /// The stored entries, column by column.
        values: Vec<f64>,
    },
    /// COO: entry `k` is `values[k]` at `(row_indices[k], col_indices[k])`.
    Coordinates {
        /// The row of each of `values`.
        row_indices: Vec<u32>,
        /// The column of each of `values`.
        col_indices: Vec<u32>,
        /// The stored entries, in any order.
        values: Vec<f64>,
    },
    /// All `rows · cols` values in row-major order.
    Dense {
        /// Entry `(i, j)` is `values[i · cols + j]`.
        values: Vec<f64>,
    },
}

/// The part of the input for `A` or `b`, such as an index or value array, that a [`SystemError`]
/// refers to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[cfg_attr(feature = "serde", serde(rename_all = "snake_case"))]
pub enum SystemField {
    /// The number of rows of `A`.
    Rows,
    /// The number of columns of `A`.
    Cols,
    /// The values of the entries of `A`, in any format.
    Values,
    /// The row indices of the CSC or COO format.
    RowIndices,
    /// The column indices of the CSR or COO format.
    ColIndices,
    /// The row pointers of the CSR format.
    RowPointers,
    /// The column pointers of the CSC format.
    ColPointers,
    /// The right-hand side `b`.
    B,
}

/// A validation error in the input for `A` or `b`.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
#[error("{}: expected {expected}, found {found}", self.location())]
pub struct SystemError {
    /// The part of the input that is invalid.
    pub field: SystemField,
    /// The index of the invalid element, or `None` if the error concerns the whole field.
    pub index: Option<usize>,
    /// A description of the valid input.
    pub expected: String,
    /// The invalid value or length, as text.
    pub found: String,
}

impl SystemError {
    /// Creates a validation error about a whole field of the input for `A` or `b`, rather than one
    /// of its elements.
    pub(crate) fn new(field: SystemField, expected: String, found: String) -> Self {
        Self { field, index: None, expected, found }
    }

    /// Creates a validation error about the element at `index` of an input array for `A` or `b`.
    pub(crate) fn at(field: SystemField, index: usize, expected: String, found: String) -> Self {
        Self { field, index: Some(index), expected, found }
    }

    fn location(&self) -> String {
        match self.index {
            Some(index) => format!("{}[{index}]", self.field.as_str()),
            None => self.field.as_str().to_owned(),
        }
    }
}

impl SystemField {
    /// Returns the name that this part of the input for `A` or `b` has in a request.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Rows => "rows",
            Self::Cols => "cols",
            Self::Values => "values",
            Self::RowIndices => "row_indices",
            Self::ColIndices => "col_indices",
            Self::RowPointers => "row_pointers",
            Self::ColPointers => "col_pointers",
            Self::B => "b",
        }
    }
}

/// A validated system `A x = b`. `A` is n × n with n ≥ 1 and sorted rows, `b` has length n, and all
/// values are finite. `A` may be structurally singular, which the analysis reports.
#[derive(Debug, Clone, PartialEq)]
pub struct LinearSystem {
    matrix: CsrMatrix,
    /// The repeated row patterns of `matrix`, if it has any.
    stencils: Option<Stencils>,
    /// `None` if `matrix` has stencils.
    row_order: Option<RowOrder>,
    b: Vec<f64>,
}

impl LinearSystem {
    /// Builds a system from the arrays of a `rows` × `cols` matrix and a right-hand side. Nothing
    /// is allocated for a system that fails validation.
    ///
    /// # Errors
    /// Returns a nonempty list with the errors in all fields. See [`assembly::assemble`].
    pub fn assemble(
        rows: usize,
        cols: usize,
        arrays: MatrixArrays,
        b: Vec<f64>,
    ) -> Result<Self, Vec<SystemError>> {
        let mut errors = b_errors(rows, &b);
        if !errors.is_empty() {
            let mut all = matrix_errors(rows, cols, &arrays);
            all.append(&mut errors);
            return Err(all);
        }
        Ok(Self::new_unchecked(assembly::assemble(rows, cols, arrays)?, b))
    }

    /// Creates a system from an `sprs` matrix and a right-hand side. A CSC matrix is converted to
    /// CSR.
    ///
    /// # Errors
    /// Returns a nonempty list of errors if the matrix is empty or not square, `b` has the wrong
    /// length, or a value is not finite.
    pub fn new(matrix: CsrMatrix, b: Vec<f64>) -> Result<Self, Vec<SystemError>> {
        let mut errors = assembly::shape_errors(matrix.rows(), matrix.cols());
        check_values(SystemField::Values, matrix.data(), &mut errors);
        errors.append(&mut b_errors(matrix.rows(), &b));
        if !errors.is_empty() {
            return Err(errors);
        }
        let matrix = if matrix.is_csr() { matrix } else { matrix.to_csr() };
        // `sprs` lets the row pointers start at any offset.
        let matrix = if matrix.indptr().is_proper() { matrix } else { matrix.to_csc().to_csr() };
        Ok(Self::new_unchecked(matrix, b))
    }

    pub(crate) fn new_unchecked(matrix: CsrMatrix, b: Vec<f64>) -> Self {
        let Adjacency { pointers, indices } = SquarePattern::of(&matrix).lists();
        let stencils = Stencils::detect(pointers, indices);
        let row_order = stencils.is_none().then(|| RowOrder::by_length(pointers));
        Self { matrix, stencils, row_order, b }
    }

    /// Returns the n × n matrix `A`.
    pub fn matrix(&self) -> &CsrMatrix {
        &self.matrix
    }

    /// Returns the stored values of `A`, and `b`. They must stay finite.
    pub(crate) fn values_mut(&mut self) -> (&mut [f64], &mut [f64]) {
        (self.matrix.data_mut(), &mut self.b)
    }

    /// Splits the system into `A` and `b`.
    pub fn into_parts(self) -> (CsrMatrix, Vec<f64>) {
        (self.matrix, self.b)
    }

    /// Returns a view of `A` as raw CSR slices.
    pub fn rows(&self) -> Rows<'_> {
        let pattern = SquarePattern::of(&self.matrix);
        let pattern = self.row_order.as_ref().map_or(pattern, |order| pattern.in_order(order));
        Rows { stencils: self.stencils.as_ref(), ..Rows::new(pattern, self.matrix.data()) }
    }

    /// Returns the right-hand side `b`, of length n.
    pub fn b(&self) -> &[f64] {
        &self.b
    }

    /// Returns the number of unknowns, n.
    pub fn order(&self) -> usize {
        self.b.len()
    }

    /// Returns the number of stored entries of `A`, including explicit zeros.
    pub fn nonzeros(&self) -> usize {
        self.matrix.nnz()
    }

    /// Returns the work of one product with `A`.
    pub fn product_work(&self) -> Work {
        Work { nonzeros: self.nonzeros() as u64, flops: 2 * self.nonzeros() as u64 }
    }

    /// Returns the size of `A` and `b` in bytes.
    pub fn memory_bytes(&self) -> u64 {
        let stencils = self.stencils.as_ref().map_or(0, Stencils::memory_bytes);
        let row_order = self.row_order.as_ref().map_or(0, |order| order.offsets().len());
        let entries = self.nonzeros() * (size_of::<u32>() + size_of::<f64>());
        let pointers = (self.order() + 1) * size_of::<u32>();
        let b = self.order() * size_of::<f64>();
        (entries + pointers + b + row_order) as u64 + stencils
    }
}

/// A view of a square CSR matrix as raw slices, for loops that read every entry.
///
/// The kernels read these slices without bounds checks, so they cannot be replaced:
///
/// ```compile_fail,E0615
/// use weir_solver::{CsrMatrix, advanced::Rows};
///
/// let square = CsrMatrix::new((1, 1), vec![0, 1], vec![0], vec![1.0]);
/// let mut rows = Rows::from_matrix(&square);
/// rows.indices = &[2_000_000_000];
/// ```
#[derive(Debug, Clone, Copy)]
pub struct Rows<'a> {
    pattern: SquarePattern<'a>,
    /// One value per entry of `pattern`.
    values: &'a [f64],
    /// Repeated row patterns, if known. They let products skip the column indices.
    stencils: Option<&'a Stencils>,
}

impl<'a> Rows<'a> {
    /// Creates a view without stencils. Panics unless there is one value per entry.
    pub(crate) fn new(pattern: SquarePattern<'a>, values: &'a [f64]) -> Self {
        assert!(values.len() == pattern.lists().indices.len());
        Self { pattern, values, stencils: None }
    }

    /// Creates a view of a matrix.
    ///
    /// # Panics
    /// Panics unless it is square and in CSR form, and its first row pointer is 0.
    pub fn from_matrix(matrix: &'a CsrMatrix) -> Self {
        Self::new(SquarePattern::of(matrix), matrix.data())
    }

    /// Returns the n + 1 row pointers. Row `i` occupies `pointers[i]..pointers[i + 1]`.
    #[inline(always)]
    pub fn pointers(&self) -> &'a [u32] {
        self.lists().pointers
    }

    /// Returns the column of each entry.
    #[inline(always)]
    pub fn indices(&self) -> &'a [u32] {
        self.lists().indices
    }

    /// Returns the value of each entry.
    #[inline(always)]
    pub fn values(&self) -> &'a [f64] {
        self.values
    }

    pub(crate) fn pattern(&self) -> SquarePattern<'a> {
        self.pattern
    }

    #[inline(always)]
    pub(crate) fn lists(&self) -> Adjacency<'a> {
        self.pattern.lists()
    }

    pub(super) fn stencils(&self) -> Option<&'a Stencils> {
        self.stencils
    }

    /// Returns `Aᵀ` in CSR form, which is `A` in CSC form. O(nnz).
    pub(crate) fn transposed(&self) -> CsrMatrix {
        assembly::transposed(self.pattern, self.values)
    }

    /// Returns the number of rows.
    #[inline]
    pub fn count(&self) -> usize {
        self.pointers().len() - 1
    }

    /// Returns the column indices and values of a row.
    #[inline]
    pub fn row(&self, row: usize) -> (&'a [u32], &'a [f64]) {
        let range = self.lists().range(row);
        (&self.indices()[range.clone()], &self.values[range])
    }

    /// Calls `visit` once for each row of `range`, in any order, with its columns and values.
    #[inline(always)]
    pub(crate) fn for_each_row(
        self,
        range: Range<usize>,
        visit: impl FnMut(usize, &[u32], &[f64]),
    ) {
        self.pattern.for_each_row(range, self.values, visit);
    }

    /// Returns an iterator over the `(column, value)` pairs of a row.
    pub fn entries(&self, row: usize) -> impl Iterator<Item = (u32, f64)> + use<'a> {
        let (cols, values) = self.row(row);
        cols.iter().copied().zip(values.iter().copied())
    }

    /// Returns `aᵢᵢ`, or `None` if it is not stored. Uses a linear scan for short rows and a binary
    /// search for long rows.
    #[inline]
    pub fn diagonal(&self, row: usize) -> Option<f64> {
        const MAX_LINEAR_SCAN: usize = 32;
        let (cols, values) = self.row(row);
        let position = if cols.len() <= MAX_LINEAR_SCAN {
            // Branch-free, because the position of the diagonal is unpredictable.
            cols.iter().map(|&col| usize::from((col as usize) < row)).sum()
        } else {
            cols.partition_point(|&col| (col as usize) < row)
        };
        (cols.get(position) == Some(&(row as u32))).then(|| values[position])
    }

    /// Returns the value at `(row, col)`, or 0 if it is not stored. Uses a binary search in the
    /// row.
    pub fn value_at(&self, row: usize, col: u32) -> f64 {
        let (cols, values) = self.row(row);
        cols.binary_search(&col).map_or(0.0, |position| values[position])
    }

    /// Returns the column indices of a row.
    #[inline]
    pub fn cols(&self, row: usize) -> &'a [u32] {
        self.lists().cols(row)
    }
}

pub(crate) fn b_errors(rows: usize, b: &[f64]) -> Vec<SystemError> {
    let mut errors = vec![];
    if b.len() != rows {
        let expected = format!("length {rows} (one entry per row)");
        errors.push(SystemError::new(SystemField::B, expected, format!("length {}", b.len())));
    }
    check_values(SystemField::B, b, &mut errors);
    errors
}

#[cfg(test)]
mod tests {
    use super::*;

    fn two_by_two(values: &[f64]) -> MatrixArrays {
        MatrixArrays::Dense { values: values.to_vec() }
    }

    #[test]
    fn reports_matrix_and_b_errors_together() {
        let arrays = two_by_two(&[1.0, f64::INFINITY, 0.0, 1.0]);
        let errors = LinearSystem::assemble(2, 2, arrays, vec![1.0, 2.0, f64::NAN]).unwrap_err();
        let locations: Vec<_> = errors.iter().map(|error| (error.field, error.index)).collect();
        assert_eq!(
            locations,
            [(SystemField::Values, Some(1)), (SystemField::B, None), (SystemField::B, Some(2))]
        );
        assert_eq!(errors[0].to_string(), "values[1]: expected a finite number, found inf");
    }

    #[test]
    fn converts_csc_to_csr() {
        let by_columns =
            CsrMatrix::new_csc((2, 2), vec![0, 2, 3], vec![0, 1, 1], vec![1.0, 2.0, 3.0]);
        let system = LinearSystem::new(by_columns, vec![0.0; 2]).unwrap();
        assert_eq!(system.rows().pointers(), [0, 1, 3]);
        assert_eq!(system.rows().row(1), (&[0, 1][..], &[2.0, 3.0][..]));
        assert_eq!(system.rows().transposed(), system.matrix().transpose_view().to_csr());
    }

    #[test]
    fn rejects_rectangular_empty_and_non_finite_matrices() {
        let wide = CsrMatrix::zero((2, 3));
        assert_eq!(LinearSystem::new(wide, vec![0.0; 2]).unwrap_err()[0].field, SystemField::Cols);
        let empty = CsrMatrix::zero((0, 0));
        assert_eq!(LinearSystem::new(empty, vec![]).unwrap_err()[0].field, SystemField::Rows);
        let infinite = CsrMatrix::new((1, 1), vec![0, 1], vec![0], vec![f64::INFINITY]);
        assert_eq!(LinearSystem::new(infinite, vec![0.0]).unwrap_err()[0].index, Some(0));
    }
}

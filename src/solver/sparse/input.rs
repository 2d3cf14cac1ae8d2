//! The forms in which a caller supplies `A`.

use std::fmt::Display;

use sprs::{CsMatI, CsMatViewI, SpIndex, TriMatI};

use crate::sparse::assembly;
use crate::sparse::csr::{CsrMatrix, LinearSystem, MatrixArrays, SystemError, SystemField};

/// The matrix `A` as input to [`solve`](crate::solve) or [`Solver::new`](crate::Solver::new).
///
/// Build it from triplets or from raw CSR or CSC arrays, or pass an `sprs` matrix (`CsMat` in
/// either storage order, or `TriMat`; owned or borrowed) directly.
///
/// Indices count from 0, have any integer type, and may come in any order. Duplicates are summed,
/// as in SciPy. The arrays are validated when the matrix is used. Rows and entries are limited to
/// 2³² − 1 each.
///
/// ```
/// use weir_solver::{Matrix, Options, solve};
///
/// // ⎡2 1⎤
/// // ⎣0 4⎦
/// let forms = [
///     Matrix::from_triplets(2, [(0, 0, 2.0), (0, 1, 1.0), (1, 1, 4.0)]),
///     Matrix::from_csr(2, [0, 2, 3], [0, 1, 1], [2.0, 1.0, 4.0]),
///     Matrix::from_csc(2, [0, 1, 3], [0, 0, 1], [2.0, 1.0, 4.0]),
///     sprs::CsMat::new((2, 2), vec![0, 2, 3], vec![0, 1, 1], vec![2.0, 1.0, 4.0]).into(),
/// ];
/// for a in forms {
///     assert_eq!(solve(a, [4.0, 8.0], Options::default())?.x, [1.0, 2.0]);
/// }
/// # Ok::<(), weir_solver::Error>(())
/// ```
#[derive(Debug, Clone, PartialEq)]
pub struct Matrix {
    shape: (usize, usize),
    /// The input arrays, not yet validated, or an error if an index does not fit in a `u32`.
    arrays: Result<MatrixArrays, SystemError>,
}

impl Matrix {
    /// Creates an n × n matrix from `(row, column, value)` triplets (COO format).
    pub fn from_triplets<I>(n: usize, triplets: impl IntoIterator<Item = (I, I, f64)>) -> Self
    where
        I: TryInto<u32> + Copy + Display,
    {
        let (rows, cols, values): (Vec<I>, Vec<I>, Vec<f64>) = triplets.into_iter().collect();
        Self::from_coo(n, rows, cols, values)
    }

    /// Creates an n × n matrix from COO arrays of equal length: `values[k]` is in row `rows[k]` and
    /// column `cols[k]`.
    pub fn from_coo(
        n: usize,
        rows: impl IntoIterator<Item: TryInto<u32> + Copy + Display>,
        cols: impl IntoIterator<Item: TryInto<u32> + Copy + Display>,
        values: impl Into<Vec<f64>>,
    ) -> Self {
        let arrays = to_u32_indices(SystemField::RowIndices, rows).and_then(|row_indices| {
            let col_indices = to_u32_indices(SystemField::ColIndices, cols)?;
            Ok(MatrixArrays::Coordinates { row_indices, col_indices, values: values.into() })
        });
        Self { shape: (n, n), arrays }
    }

    /// Creates an n × n matrix from CSR arrays: row `i` has `values[k]` in column `indices[k]`, for
    /// `k` from `pointers[i]` to `pointers[i + 1] − 1`. `pointers` has length n + 1.
    pub fn from_csr(
        n: usize,
        pointers: impl IntoIterator<Item: TryInto<u32> + Copy + Display>,
        indices: impl IntoIterator<Item: TryInto<u32> + Copy + Display>,
        values: impl Into<Vec<f64>>,
    ) -> Self {
        let arrays = to_u32_indices(SystemField::RowPointers, pointers).and_then(|row_pointers| {
            let col_indices = to_u32_indices(SystemField::ColIndices, indices)?;
            Ok(MatrixArrays::CompressedRows { row_pointers, col_indices, values: values.into() })
        });
        Self { shape: (n, n), arrays }
    }

    /// Creates an n × n matrix from CSC arrays: column `j` has `values[k]` in row `indices[k]`, for
    /// `k` from `pointers[j]` to `pointers[j + 1] − 1`. `pointers` has length n + 1.
    pub fn from_csc(
        n: usize,
        pointers: impl IntoIterator<Item: TryInto<u32> + Copy + Display>,
        indices: impl IntoIterator<Item: TryInto<u32> + Copy + Display>,
        values: impl Into<Vec<f64>>,
    ) -> Self {
        let arrays = to_u32_indices(SystemField::ColPointers, pointers).and_then(|col_pointers| {
            let row_indices = to_u32_indices(SystemField::RowIndices, indices)?;
            Ok(MatrixArrays::CompressedColumns { col_pointers, row_indices, values: values.into() })
        });
        Self { shape: (n, n), arrays }
    }

    /// Validates and assembles the system with the right-hand side `b`.
    ///
    /// # Errors
    /// Returns a nonempty list of what is wrong with the matrix and with `b`.
    pub fn into_system(self, b: Vec<f64>) -> Result<LinearSystem, Vec<SystemError>> {
        let (rows, cols) = self.shape;
        LinearSystem::assemble(rows, cols, self.arrays.map_err(|error| vec![error])?, b)
    }

    /// Returns the shape and the arrays, which have not been validated.
    pub(crate) fn into_parts(self) -> ((usize, usize), Result<MatrixArrays, SystemError>) {
        (self.shape, self.arrays)
    }

    /// Validates and assembles the matrix.
    pub(crate) fn into_csr(self) -> Result<CsrMatrix, Vec<SystemError>> {
        let (rows, cols) = self.shape;
        assembly::assemble(rows, cols, self.arrays.map_err(|error| vec![error])?)
    }
}

pub(crate) fn to_u32_indices<I: TryInto<u32> + Copy + Display>(
    field: SystemField,
    indices: impl IntoIterator<Item = I>,
) -> Result<Vec<u32>, SystemError> {
    let expected = || format!("an integer from 0 to {}", u32::MAX);
    // Collecting into a `Result` would be several times slower.
    let mut invalid = None;
    let convert = |(position, index): (usize, I)| {
        index.try_into().unwrap_or_else(|_| {
            invalid.get_or_insert((position, index));
            0
        })
    };
    let converted = indices.into_iter().enumerate().map(convert).collect();
    invalid.map_or(Ok(converted), |(position, index)| {
        Err(SystemError::at(field, position, expected(), index.to_string()))
    })
}

impl<I: SpIndex, P: SpIndex> From<CsMatI<f64, I, P>> for Matrix {
    fn from(matrix: CsMatI<f64, I, P>) -> Self {
        let shape = matrix.shape();
        let (rows, _) = shape;
        let is_csr = matrix.is_csr();
        let pointers = matrix.proper_indptr().into_owned().into_iter().map(P::index);
        let (_, indices, values) = matrix.into_raw_storage();
        let indices = indices.into_iter().map(I::index);
        let square = if is_csr {
            Self::from_csr(rows, pointers, indices, values)
        } else {
            Self::from_csc(rows, pointers, indices, values)
        };
        Self { shape, ..square }
    }
}

impl<I: SpIndex, P: SpIndex> From<&CsMatI<f64, I, P>> for Matrix {
    fn from(matrix: &CsMatI<f64, I, P>) -> Self {
        matrix.clone().into()
    }
}

impl<I: SpIndex, P: SpIndex> From<CsMatViewI<'_, f64, I, P>> for Matrix {
    fn from(matrix: CsMatViewI<'_, f64, I, P>) -> Self {
        matrix.to_owned().into()
    }
}

impl<I: SpIndex> From<&TriMatI<f64, I>> for Matrix {
    fn from(matrix: &TriMatI<f64, I>) -> Self {
        let triplets =
            matrix.triplet_iter().map(|(value, (row, col))| (row.index(), col.index(), *value));
        Self { shape: matrix.shape(), ..Self::from_triplets(matrix.rows(), triplets) }
    }
}

impl<I: SpIndex> From<TriMatI<f64, I>> for Matrix {
    fn from(matrix: TriMatI<f64, I>) -> Self {
        Self::from(&matrix)
    }
}

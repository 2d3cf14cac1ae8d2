//! [`MatrixRef`]: the borrowed arrays of a matrix, as a factorization receives them.

use std::borrow::Cow;
use std::marker::PhantomData;
use std::ops::{Deref, Range};

use faer::sparse::{SparseColMat, SparseColMatRef, SparseRowMat, SparseRowMatRef};
use sprs::{CsMatBase, SpIndex, TriMatI};

use super::scalar::{Scalar, SparseIndex};
use crate::sparse::csr::{MatrixArrays, SystemError, SystemField};
use crate::sparse::input::{Matrix, to_u32_indices};
use crate::sparse::view::Field;

/// The borrowed arrays of a real or complex n × n matrix, as input to a
/// [`Factorization`](crate::Factorization).
///
/// Build it from CSR, CSC or COO arrays, or pass a reference to a matrix of `sprs` or `faer`, or a
/// [`Matrix`]. Indices count from 0 and may come in any order. Duplicates are summed. The arrays are
/// validated when the matrix is used. Indices of 64 bits are copied.
///
/// ```
/// use weir_solver::{Factorization, MatrixRef, faer, sprs};
///
/// // ⎡2 1⎤
/// // ⎣0 4⎦
/// let values = [2.0, 1.0, 4.0];
/// let from_sprs = sprs::CsMat::new((2, 2), vec![0, 2, 3], vec![0, 1, 1], values.to_vec());
/// let pattern = faer::sparse::SymbolicSparseColMat::<usize>::new_checked(2, 2, vec![0, 1, 3], None, vec![0, 0, 1]);
/// let from_faer = faer::sparse::SparseColMat::new(pattern, values.to_vec());
/// let forms = [
///     MatrixRef::from_csr(2, &[0, 2, 3], &[0, 1, 1], &values),
///     MatrixRef::from_csc(2, &[0, 1, 3], &[0, 0, 1], &values),
///     MatrixRef::from_coo(2, &[0, 0, 1], &[0, 1, 1], &values),
///     (&from_sprs).into(),
///     (&from_faer).into(),
/// ];
/// for a in forms {
///     let mut x = [4.0, 8.0];
///     Factorization::new(a)?.solve_in_place(&mut x)?;
///     assert_eq!(x, [1.0, 2.0]);
/// }
/// # Ok::<(), weir_solver::Error>(())
/// ```
#[derive(Debug, Clone)]
pub struct MatrixRef<'a, T = f64> {
    /// An error if an index does not fit in a `u32`.
    input: Result<Input<'a>, SystemError>,
    scalar: PhantomData<T>,
}

/// The arrays of a matrix, which have not been validated.
#[derive(Debug, Clone)]
pub(super) struct Input<'a> {
    pub structure: Structure<'a>,
    /// The parts of each value.
    pub values: Cow<'a, [f64]>,
    pub field: Field,
}

/// The positions of the values of a matrix, in their order.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Structure<'a> {
    pub shape: (usize, usize),
    pub format: Format,
    /// The pointers or, for coordinates, the rows.
    pub outer: Cow<'a, [u32]>,
    pub inner: Cow<'a, [u32]>,
    /// The triangle that defines a symmetric matrix. `None` if all values count.
    pub triangle: Option<Triangle>,
}

/// One side of the diagonal of a matrix.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Triangle {
    /// Below the diagonal.
    Lower,
    /// Above the diagonal.
    Upper,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Format {
    Csr,
    Csc,
    Coo,
}

impl<'a, T: Scalar> MatrixRef<'a, T> {
    /// Borrows CSR arrays: row `i` has `values[k]` in column `indices[k]`, for `k` from `pointers[i]`
    /// to `pointers[i + 1] − 1`. `pointers` has length n + 1.
    pub fn from_csr<I: SparseIndex>(
        n: usize,
        pointers: &'a [I],
        indices: &'a [I],
        values: &'a [T],
    ) -> Self {
        Self::new((n, n), Format::Csr, pointers, indices, values)
    }

    /// Borrows CSC arrays: column `j` has `values[k]` in row `indices[k]`, for `k` from `pointers[j]`
    /// to `pointers[j + 1] − 1`. `pointers` has length n + 1.
    pub fn from_csc<I: SparseIndex>(
        n: usize,
        pointers: &'a [I],
        indices: &'a [I],
        values: &'a [T],
    ) -> Self {
        Self::new((n, n), Format::Csc, pointers, indices, values)
    }

    /// Borrows COO arrays of equal length: `values[k]` is in row `rows[k]` and column `cols[k]`.
    pub fn from_coo<I: SparseIndex>(
        n: usize,
        rows: &'a [I],
        cols: &'a [I],
        values: &'a [T],
    ) -> Self {
        Self::new((n, n), Format::Coo, rows, cols, values)
    }

    /// Returns the symmetric matrix that the diagonal and one `triangle` of this one define, without
    /// conjugation. The values in the other triangle are ignored, but must be finite.
    ///
    /// # Examples
    /// ```
    /// use weir_solver::{Factorization, MatrixRef, Triangle};
    ///
    /// let upper = MatrixRef::from_csr(2, &[0, 2, 3], &[0, 1, 1], &[2.0, 1.0, -4.0]);
    /// let mut x = [3.0, -3.0];
    /// Factorization::new(upper.symmetric_from(Triangle::Upper))?.solve_in_place(&mut x)?;
    /// assert_eq!(x, [1.0, 1.0]);
    /// # Ok::<(), weir_solver::Error>(())
    /// ```
    pub fn symmetric_from(mut self, triangle: Triangle) -> Self {
        if let Ok(input) = &mut self.input {
            input.structure.triangle = Some(triangle);
        }
        self
    }

    /// Returns a matrix with the same indices and other `values`.
    pub fn with_values(mut self, values: &'a [T]) -> Self {
        if let Ok(input) = &mut self.input {
            input.values = parts(values).into();
        }
        self
    }

    fn new(
        shape: (usize, usize),
        format: Format,
        outer: &'a [impl SparseIndex],
        inner: &'a [impl SparseIndex],
        values: &'a [T],
    ) -> Self {
        let (outer_field, inner_field) = format.fields();
        let input = narrow(outer_field, outer).and_then(|outer| {
            let inner = narrow(inner_field, inner)?;
            let structure = Structure { shape, format, outer, inner, triangle: None };
            Ok(Input { structure, values: parts(values).into(), field: field::<T>() })
        });
        Self { input, scalar: PhantomData }
    }

    /// Copies a compressed matrix whose rows or columns occupy the given `ranges` of its arrays.
    fn from_ranges(
        shape: (usize, usize),
        format: Format,
        ranges: impl Iterator<Item = Range<usize>>,
        indices: &[impl SparseIndex],
        values: &[T],
    ) -> Self {
        let mut pointers = vec![0];
        let mut own_indices = vec![];
        let mut own_values = vec![];
        for range in ranges {
            own_indices.extend_from_slice(&indices[range.clone()]);
            own_values.extend_from_slice(&values[range]);
            pointers.push(own_indices.len());
        }
        let borrowed = MatrixRef::new(shape, format, &pointers, &own_indices, &own_values);
        let input = borrowed.input.map(|input| Input {
            structure: input.structure.to_static(),
            values: input.values.into_owned().into(),
            field: input.field,
        });
        Self { input, scalar: PhantomData }
    }

    pub(super) fn into_input(self) -> Result<Input<'a>, Vec<SystemError>> {
        self.input.map_err(|error| vec![error])
    }

    /// Views a compressed-column matrix of faer as CSC arrays, or its transpose as CSR arrays.
    fn from_faer<I: SparseIndex + faer::Index>(
        matrix: SparseColMatRef<'a, I, T>,
        shape: (usize, usize),
        format: Format,
    ) -> Self {
        let (pattern, values) = matrix.parts();
        let (_, cols, pointers, lengths, indices) = pattern.parts();
        let is_contiguous =
            lengths.is_none() && pointers[0].zx() == 0 && pointers[cols].zx() == indices.len();
        let ranges = (0..cols).map(|col| pattern.col_range(col));
        if is_contiguous {
            Self::new(shape, format, pointers, indices, values)
        } else {
            Self::from_ranges(shape, format, ranges, indices, values)
        }
    }
}

impl Format {
    /// Returns the names of the two index arrays.
    fn fields(self) -> (SystemField, SystemField) {
        match self {
            Self::Csr => (SystemField::RowPointers, SystemField::ColIndices),
            Self::Csc => (SystemField::ColPointers, SystemField::RowIndices),
            Self::Coo => (SystemField::RowIndices, SystemField::ColIndices),
        }
    }
}

impl Structure<'_> {
    pub(crate) fn to_static(&self) -> Structure<'static> {
        let outer = self.outer.to_vec().into();
        let inner = self.inner.to_vec().into();
        Structure { shape: self.shape, format: self.format, outer, inner, triangle: self.triangle }
    }

    /// Copies the indices into arrays that can be assembled.
    pub(crate) fn with_values(&self, values: Vec<f64>) -> MatrixArrays {
        let outer = self.outer.to_vec();
        let inner = self.inner.to_vec();
        match self.format {
            Format::Csr => {
                MatrixArrays::CompressedRows { row_pointers: outer, col_indices: inner, values }
            }
            Format::Csc => {
                MatrixArrays::CompressedColumns { col_pointers: outer, row_indices: inner, values }
            }
            Format::Coo => {
                MatrixArrays::Coordinates { row_indices: outer, col_indices: inner, values }
            }
        }
    }

    /// Calls `visit` with the row and the column of each value of valid arrays, in their order.
    #[inline(always)]
    pub(crate) fn for_each_position(&self, mut visit: impl FnMut(u32, u32)) {
        if self.format == Format::Coo {
            return self.outer.iter().zip(&*self.inner).for_each(|(&row, &col)| visit(row, col));
        }
        for (line, ends) in (0..).zip(self.outer.windows(2)) {
            for &index in &self.inner[ends[0] as usize..ends[1] as usize] {
                if self.format == Format::Csr { visit(line, index) } else { visit(index, line) }
            }
        }
    }
}

pub(super) fn field<T: Scalar>() -> Field {
    if T::IS_COMPLEX { Field::Complex } else { Field::Real }
}

/// Views numbers as their real and imaginary parts.
pub(super) fn parts<T: Scalar>(values: &[T]) -> &[f64] {
    bytemuck::cast_slice(values)
}

fn narrow<I: SparseIndex>(
    field: SystemField,
    indices: &[I],
) -> Result<Cow<'_, [u32]>, SystemError> {
    I::as_u32(indices)
        .map_or_else(|| to_u32_indices(field, indices.iter().copied()).map(Cow::Owned), Ok)
}

impl From<Matrix> for MatrixRef<'_> {
    fn from(matrix: Matrix) -> Self {
        let (shape, arrays) = matrix.into_parts();
        let to_input = |format, outer: Vec<u32>, inner: Vec<u32>, values: Vec<f64>| {
            let structure = Structure {
                shape,
                format,
                outer: outer.into(),
                inner: inner.into(),
                triangle: None,
            };
            Input { structure, values: values.into(), field: Field::Real }
        };

        let input = arrays.map(|arrays| match arrays {
            MatrixArrays::CompressedRows { row_pointers, col_indices, values } => {
                to_input(Format::Csr, row_pointers, col_indices, values)
            }
            MatrixArrays::CompressedColumns { col_pointers, row_indices, values } => {
                to_input(Format::Csc, col_pointers, row_indices, values)
            }
            MatrixArrays::Coordinates { row_indices, col_indices, values } => {
                to_input(Format::Coo, row_indices, col_indices, values)
            }
            MatrixArrays::Dense { .. } => unreachable!("a `Matrix` has no dense constructor"),
        });
        Self { input, scalar: PhantomData }
    }
}

impl<'a, T, I, P, Pointers, Indices, Values> From<&'a CsMatBase<T, I, Pointers, Indices, Values, P>>
    for MatrixRef<'a, T>
where
    T: Scalar,
    I: SparseIndex + SpIndex,
    P: SparseIndex + SpIndex,
    Pointers: Deref<Target = [P]>,
    Indices: Deref<Target = [I]>,
    Values: Deref<Target = [T]>,
{
    fn from(matrix: &'a CsMatBase<T, I, Pointers, Indices, Values, P>) -> Self {
        let format = if matrix.is_csr() { Format::Csr } else { Format::Csc };
        let shape = matrix.shape();
        let pointers = matrix.indptr();
        if pointers.is_proper() {
            Self::new(shape, format, pointers.into_raw_storage(), matrix.indices(), matrix.data())
        } else {
            Self::from_ranges(
                shape,
                format,
                pointers.iter_outer_sz(),
                matrix.indices(),
                matrix.data(),
            )
        }
    }
}

impl<'a, T: Scalar, I: SparseIndex + SpIndex> From<&'a TriMatI<T, I>> for MatrixRef<'a, T> {
    fn from(matrix: &'a TriMatI<T, I>) -> Self {
        Self::new(matrix.shape(), Format::Coo, matrix.row_inds(), matrix.col_inds(), matrix.data())
    }
}

impl<'a, T: Scalar, I: SparseIndex + faer::Index> From<SparseColMatRef<'a, I, T>>
    for MatrixRef<'a, T>
{
    fn from(matrix: SparseColMatRef<'a, I, T>) -> Self {
        Self::from_faer(matrix, matrix.shape(), Format::Csc)
    }
}

impl<'a, T: Scalar, I: SparseIndex + faer::Index> From<SparseRowMatRef<'a, I, T>>
    for MatrixRef<'a, T>
{
    fn from(matrix: SparseRowMatRef<'a, I, T>) -> Self {
        Self::from_faer(matrix.transpose(), matrix.shape(), Format::Csr)
    }
}

impl<'a, T: Scalar, I: SparseIndex + faer::Index> From<&'a SparseColMat<I, T>>
    for MatrixRef<'a, T>
{
    fn from(matrix: &'a SparseColMat<I, T>) -> Self {
        matrix.as_ref().into()
    }
}

impl<'a, T: Scalar, I: SparseIndex + faer::Index> From<&'a SparseRowMat<I, T>>
    for MatrixRef<'a, T>
{
    fn from(matrix: &'a SparseRowMat<I, T>) -> Self {
        matrix.as_ref().into()
    }
}

//! Conversion of input arrays to CSR form. All errors except an overflowing sum of duplicates are
//! found before anything is allocated (`validation`), and the conversion makes at most one extra
//! copy. The right-hand side is validated in `csr`.
//!
//! Explicit zeros are retained, because later updates refer to the sparsity pattern and may change
//! them. Zeros in a dense array are dropped.

mod validation;

pub use validation::matrix_errors;
pub(crate) use validation::{check_values, shape_errors};

use crate::sparse::csr::{CsrMatrix, MatrixArrays, SystemError, SystemField};
use crate::sparse::pattern::SquarePattern;

/// Validates the arrays of a `rows` × `cols` matrix and converts them to CSR form.
///
/// Indices may be in any order within a row or column. Duplicates are summed in input order, as in
/// SciPy's `sum_duplicates`. Takes O(nnz + rows) time if the rows are sorted; sorted CSR input is
/// moved without a copy. Nothing is allocated for a matrix that fails validation.
///
/// # Errors
/// Returns the first error of each kind for each field, in the order rows, cols, pointers, indices,
/// values.
pub fn assemble(
    rows: usize,
    cols: usize,
    arrays: MatrixArrays,
) -> Result<CsrMatrix, Vec<SystemError>> {
    let errors = matrix_errors(rows, cols, &arrays);
    if !errors.is_empty() {
        return Err(errors);
    }
    let compressed = match arrays {
        MatrixArrays::CompressedRows { row_pointers, col_indices, values } => {
            CompressedArrays { pointers: row_pointers, indices: col_indices, values }
        }
        MatrixArrays::CompressedColumns { col_pointers, row_indices, values } => {
            transpose(rows, &col_pointers, &row_indices, &values)
        }
        MatrixArrays::Coordinates { row_indices, col_indices, values } => {
            coo_to_csr(rows, row_indices, col_indices, values)
        }
        MatrixArrays::Dense { values } => dense_to_csr(rows, cols, values),
    };
    Ok(sum_duplicates(compressed)?.into_matrix(rows, cols))
}

/// Returns the transpose of the matrix with this `pattern` and these `values`. O(nnz + n).
pub(crate) fn transposed(pattern: SquarePattern, values: &[f64]) -> CsrMatrix {
    let lists = pattern.lists();
    let n = lists.count();
    transpose(n, lists.pointers, lists.indices, values).into_matrix(n, n)
}

/// Validated CSR or CSC arrays: `indices[pointers[i]..pointers[i + 1]]` belong to row (or column)
/// `i`.
struct CompressedArrays {
    pointers: Vec<u32>,
    indices: Vec<u32>,
    values: Vec<f64>,
}

impl CompressedArrays {
    /// Returns whether the indices of every row (or column) are strictly increasing.
    fn is_canonical(&self) -> bool {
        // They may fall only where a row starts. Counting needs no branch at the end of each row.
        let Self { pointers, indices, .. } = self;
        let falls = indices.windows(2).map(|pair| u32::from(pair[0] >= pair[1]));
        let starts = pointers.windows(2).filter(|ends| 0 < ends[0] && ends[0] < ends[1]);
        let is_fall = |start: usize| u32::from(indices[start - 1] >= indices[start]);
        falls.sum::<u32>() == starts.map(|ends| is_fall(ends[0] as usize)).sum::<u32>()
    }

    /// Wraps the arrays in a CSR matrix. The indices of each row must be strictly increasing.
    fn into_matrix(self, rows: usize, cols: usize) -> CsrMatrix {
        debug_assert!(self.pointers.len() == rows + 1 && self.is_canonical());
        let Self { pointers, indices, values } = self;
        // SAFETY: the arrays are consistent by the invariant of this type, and their rows are sorted.
        unsafe { CsrMatrix::new_unchecked(sprs::CSR, (rows, cols), pointers, indices, values) }
    }
}

/// Transposes compressed arrays (CSR to CSC, or the reverse). The counting sort is stable, so the
/// resulting indices are sorted.
///
/// O(nnz + `minor_dim`) time, where `minor_dim` is the exclusive upper bound of the indices.
fn transpose(
    minor_dim: usize,
    pointers: &[u32],
    indices: &[u32],
    values: &[f64],
) -> CompressedArrays {
    let mut next = start_offsets(minor_dim, indices);
    let mut transposed_indices = vec![0; indices.len()];
    let mut transposed_values = vec![0.0; values.len()];
    for (line, pair) in (0..).zip(pointers.windows(2)) {
        for entry in pair[0] as usize..pair[1] as usize {
            let slot = &mut next[indices[entry] as usize];
            transposed_indices[*slot as usize] = line;
            transposed_values[*slot as usize] = values[entry];
            *slot += 1;
        }
    }
    CompressedArrays {
        pointers: ends_to_pointers(next),
        indices: transposed_indices,
        values: transposed_values,
    }
}

/// Groups COO triplets by row, preserving the input order within each row.
fn coo_to_csr(
    rows: usize,
    row_indices: Vec<u32>,
    col_indices: Vec<u32>,
    values: Vec<f64>,
) -> CompressedArrays {
    let mut next = start_offsets(rows, &row_indices);
    let mut indices = vec![0; values.len()];
    let mut csr_values = vec![0.0; values.len()];
    for ((row, col), value) in row_indices.into_iter().zip(col_indices).zip(values) {
        let slot = &mut next[row as usize];
        indices[*slot as usize] = col;
        csr_values[*slot as usize] = value;
        *slot += 1;
    }
    CompressedArrays { pointers: ends_to_pointers(next), indices, values: csr_values }
}

/// Returns the start offset of each row (or column), as in a counting sort.
fn start_offsets(major_dim: usize, major_indices: &[u32]) -> Vec<u32> {
    let mut starts = vec![0u32; major_dim];
    for &line in major_indices {
        starts[line as usize] += 1;
    }
    let mut total = 0;
    for start in &mut starts {
        let count = std::mem::replace(start, total);
        total += count;
    }
    starts
}

/// Converts end offsets, which is what the start offsets have become after scattering, into
/// pointers.
fn ends_to_pointers(mut ends: Vec<u32>) -> Vec<u32> {
    ends.insert(0, 0);
    ends
}

/// Sorts each row by column and sums duplicates, in place.
fn sum_duplicates(mut rows: CompressedArrays) -> Result<CompressedArrays, Vec<SystemError>> {
    if rows.is_canonical() {
        return Ok(rows);
    }

    let mut scratch = vec![];
    let mut nnz = 0;
    for row in 0..rows.pointers.len() - 1 {
        let range = rows.pointers[row] as usize..rows.pointers[row + 1] as usize;
        sort_row(&mut rows.indices[range.clone()], &mut rows.values[range.clone()], &mut scratch);
        let row_start = nnz;
        for entry in range {
            let col = rows.indices[entry];
            let value = rows.values[entry];
            if nnz > row_start && rows.indices[nnz - 1] == col {
                rows.values[nnz - 1] += value;
                check_finite_sum(row, col, rows.values[nnz - 1])?;
            } else {
                rows.indices[nnz] = col;
                rows.values[nnz] = value;
                nnz += 1;
            }
        }
        // The row's range has already been read, so its pointer can be overwritten.
        rows.pointers[row] = row_start as u32;
    }

    *rows.pointers.last_mut().expect("there is always at least one row pointer") = nnz as u32;
    rows.indices.truncate(nnz);
    rows.values.truncate(nnz);
    if nnz < rows.indices.capacity() / 2 {
        rows.indices.shrink_to_fit();
        rows.values.shrink_to_fit();
    }
    Ok(rows)
}

fn check_finite_sum(row: usize, col: u32, sum: f64) -> Result<(), Vec<SystemError>> {
    if sum.is_finite() {
        return Ok(());
    }
    let expected = format!("a finite sum of the duplicates at ({row}, {col})");
    Err(vec![SystemError::new(SystemField::Values, expected, sum.to_string())])
}

/// Sorts a row by column. The sort is stable, so duplicates are summed in input order.
fn sort_row(indices: &mut [u32], values: &mut [f64], scratch: &mut Vec<(u32, f64)>) {
    if indices.is_sorted() {
        return;
    }
    scratch.clear();
    scratch.extend(indices.iter().copied().zip(values.iter().copied()));
    scratch.sort_by_key(|&(col, _)| col);
    for (entry, &(col, value)) in scratch.iter().enumerate() {
        indices[entry] = col;
        values[entry] = value;
    }
}

fn dense_to_csr(rows: usize, cols: usize, mut values: Vec<f64>) -> CompressedArrays {
    let entries = values.iter().filter(|&&value| value != 0.0).count();
    let mut pointers = Vec::with_capacity(rows + 1);
    let mut indices = Vec::with_capacity(entries);
    pointers.push(0);
    for row in values.chunks_exact(cols) {
        indices.extend((0..).zip(row).filter(|&(_, &value)| value != 0.0).map(|(col, _)| col));
        pointers.push(indices.len() as u32);
    }
    // Compact in place to avoid a second copy of a large dense matrix.
    values.retain(|&value| value != 0.0);
    values.shrink_to_fit();
    CompressedArrays { pointers, indices, values }
}

#[cfg(test)]
mod tests {
    use super::*;
    use SystemField as M;

    fn csr(row_pointers: &[u32], col_indices: &[u32], values: &[f64]) -> MatrixArrays {
        MatrixArrays::CompressedRows {
            row_pointers: row_pointers.to_vec(),
            col_indices: col_indices.to_vec(),
            values: values.to_vec(),
        }
    }

    fn csc(col_pointers: &[u32], row_indices: &[u32], values: &[f64]) -> MatrixArrays {
        MatrixArrays::CompressedColumns {
            col_pointers: col_pointers.to_vec(),
            row_indices: row_indices.to_vec(),
            values: values.to_vec(),
        }
    }

    fn coo(row_indices: &[u32], col_indices: &[u32], values: &[f64]) -> MatrixArrays {
        MatrixArrays::Coordinates {
            row_indices: row_indices.to_vec(),
            col_indices: col_indices.to_vec(),
            values: values.to_vec(),
        }
    }

    fn error_locations(rows: usize, cols: usize, arrays: MatrixArrays) -> Vec<(M, Option<usize>)> {
        let errors = assemble(rows, cols, arrays).expect_err("the arrays are invalid");
        errors.iter().map(|error| (error.field, error.index)).collect()
    }

    fn check(rows: usize, arrays: MatrixArrays, expected: &[(M, Option<usize>)]) {
        assert_eq!(error_locations(rows, rows, arrays), expected);
    }

    fn to_dense(matrix: &CsrMatrix) -> Vec<Vec<f64>> {
        matrix.to_dense().rows().into_iter().map(|row| row.to_vec()).collect()
    }

    #[test]
    fn all_formats_assemble_to_same_matrix() {
        // [[4, 1], [2, 3]]
        let expected = vec![vec![4.0, 1.0], vec![2.0, 3.0]];
        for arrays in [
            csr(&[0, 2, 4], &[0, 1, 0, 1], &[4.0, 1.0, 2.0, 3.0]),
            csc(&[0, 2, 4], &[0, 1, 0, 1], &[4.0, 2.0, 1.0, 3.0]),
            coo(&[1, 0, 1, 0, 0], &[1, 1, 0, 0, 0], &[3.0, 1.0, 2.0, 1.0, 3.0]),
            MatrixArrays::Dense { values: vec![4.0, 1.0, 2.0, 3.0] },
        ] {
            let matrix = assemble(2, 2, arrays).unwrap();
            assert_eq!(to_dense(&matrix), expected);
            assert_eq!(matrix.nnz(), 4);
        }
    }

    #[test]
    fn keeps_explicit_zeros_and_drops_dense_zeros() {
        assert_eq!(assemble(2, 2, coo(&[0, 1], &[0, 1], &[0.0, 1.0])).unwrap().nnz(), 2);
        let dense = MatrixArrays::Dense { values: vec![0.0, 1.0, -0.0, 1.0] };
        assert_eq!(assemble(2, 2, dense).unwrap().nnz(), 2);
    }

    #[test]
    fn pointers_are_checked_for_length_start_order_and_end() {
        check(2, csr(&[0, 2], &[0, 1], &[1.0, 1.0]), &[(M::RowPointers, None)]);
        check(2, csr(&[1, 1, 2], &[0, 1], &[1.0, 1.0]), &[(M::RowPointers, Some(0))]);
        check(2, csr(&[0, 3, 2], &[0, 1], &[1.0, 1.0]), &[(M::RowPointers, Some(2))]);
        check(2, csc(&[0, 1, 3], &[0, 1], &[1.0, 1.0]), &[(M::ColPointers, Some(2))]);
        check(2, csr(&[], &[], &[]), &[(M::RowPointers, None)]);
    }

    #[test]
    fn sorts_indices_and_sums_duplicates() {
        // [[4, 1], [0, 3]]
        for arrays in [
            csr(&[0, 3, 4], &[1, 0, 1, 1], &[0.5, 4.0, 0.5, 3.0]),
            csc(&[0, 1, 4], &[0, 1, 0, 1], &[4.0, 2.0, 1.0, 1.0]),
        ] {
            assert_eq!(to_dense(&assemble(2, 2, arrays).unwrap()), [[4.0, 1.0], [0.0, 3.0]]);
        }
    }

    #[test]
    fn indices_are_checked_for_range() {
        check(2, csr(&[0, 1, 2], &[0, 2], &[1.0, 1.0]), &[(M::ColIndices, Some(1))]);
        check(2, csc(&[0, 1, 2], &[2, 0], &[1.0, 1.0]), &[(M::RowIndices, Some(0))]);
        check(
            2,
            coo(&[0, 5], &[7, 0], &[1.0; 2]),
            &[(M::RowIndices, Some(1)), (M::ColIndices, Some(0))],
        );
    }

    #[test]
    fn lengths_must_agree() {
        check(2, csr(&[0, 1, 2], &[0, 1], &[1.0]), &[(M::ColIndices, None)]);
        check(2, coo(&[0], &[0, 1], &[1.0; 3]), &[(M::RowIndices, None), (M::ColIndices, None)]);
        check(2, MatrixArrays::Dense { values: vec![1.0; 3] }, &[(M::Values, None)]);
    }

    #[test]
    fn rejects_non_finite_values_and_sums() {
        check(2, csr(&[0, 1, 2], &[0, 1], &[1.0, f64::NAN]), &[(M::Values, Some(1))]);
        check(1, coo(&[0, 0], &[0, 0], &[f64::MAX, f64::MAX]), &[(M::Values, None)]);
        check(1, csr(&[0, 2], &[0, 0], &[f64::MAX, f64::MAX]), &[(M::Values, None)]);
    }

    #[test]
    fn rejects_empty_rectangular_and_oversized_shapes() {
        assert_eq!(error_locations(0, 0, coo(&[], &[], &[])), [(M::Rows, None), (M::Cols, None)]);
        assert_eq!(error_locations(2, 3, coo(&[0], &[0], &[1.0])), [(M::Cols, None)]);
        let huge = u32::MAX as usize + 1;
        assert_eq!(
            error_locations(huge, huge, coo(&[0], &[0], &[1.0])),
            [(M::Rows, None), (M::Cols, None)]
        );
        assert_eq!(
            error_locations(usize::MAX, usize::MAX, MatrixArrays::Dense { values: vec![] }),
            [(M::Rows, None), (M::Cols, None), (M::Values, None)]
        );
    }

    #[test]
    fn huge_row_count_is_rejected_before_allocation() {
        check(1_000_000_000, coo(&[0], &[0], &[1.0]), &[(M::Rows, None)]);
        check(1_000_000_000, csr(&[0, 1], &[0], &[1.0]), &[(M::RowPointers, None)]);
    }

    #[test]
    fn reports_all_errors_at_once() {
        // A 1000 × 1000 matrix with only four column pointers and a row index out of range.
        let arrays = csc(&[0, 2, 4, 5], &[0, 1, 1, 1000, 2], &[2.0, -1.0, -1.0, 2.0, 2.0]);
        check(1000, arrays, &[(M::ColPointers, None), (M::RowIndices, Some(3))]);
    }
}

//! Comparison of a matrix with an earlier one of the same order.

use super::Factorization;
use crate::factor::EntryChange;
use crate::sparse::assembly::CompressedArrays;
use crate::sparse::kernel;
use crate::sparse::system::{CsrMatrix, Rows};

/// Returns a cheap hash. It only decides which matrices are compared first.
pub(super) fn fingerprint(values: &[f64]) -> u64 {
    let term = |(index, value): (usize, &f64)| value.to_bits().rotate_left(index as u32);
    kernel::vectorized(
        #[inline(always)]
        || values.iter().enumerate().map(term).fold(0, u64::wrapping_add),
    )
}

/// Stores a zero in `matrix` wherever only `earlier` has an entry. Returns `false`, and changes
/// nothing, if that would add more than a third, or `earlier` lacks more than `max_new` entries.
pub(super) fn pad(matrix: &mut CsrMatrix, earlier: Rows, max_new: usize) -> bool {
    let (rows, n) = (Rows::from_matrix(matrix), matrix.rows());
    if (rows.pointers, rows.indices) == (earlier.pointers, earlier.indices) {
        return true;
    }
    let max_len =
        (earlier.indices.len() + max_new).min(matrix.nnz() * 4 / 3).min(u32::MAX as usize);
    let (mut pointers, mut indices, mut values) =
        (vec![0], Vec::with_capacity(max_len), Vec::with_capacity(max_len));
    for row in 0..n {
        let mut old = earlier.cols(row).iter().copied().peekable();
        for (col, value) in rows.entries(row) {
            while let Some(dropped) = old.next_if(|it| *it <= col).filter(|it| *it < col) {
                indices.push(dropped);
                values.push(0.0);
            }
            indices.push(col);
            values.push(value);
        }
        indices.extend(old);
        values.resize(indices.len(), 0.0);
        pointers.push(indices.len() as u32);
        let remaining = |it: Rows| it.indices.len() - it.pointers[row + 1] as usize;
        if indices.len() + remaining(rows).max(remaining(earlier)) > max_len {
            return false;
        }
    }
    *matrix = CompressedArrays { pointers, indices, values }.into_matrix(n, n);
    true
}

/// Returns the changes from `earlier` to `rows`, which covers its pattern, if an update of the factor
/// takes less than a quarter of a refactorization. It must also pay for checking the solutions.
pub(super) fn few_changes(earlier: &Factorization, rows: Rows) -> Option<Vec<EntryChange>> {
    let (factor, old) = (earlier.factor()?, earlier.matrix().data());
    if old.len() != rows.values.len() || earlier.refactorized().is_some() {
        return None;
    }
    let max_count =
        (factor.next_work(old.len()).nonzeros / factor.update_work(4)?.nonzeros) as usize;
    let change = |entry: usize| EntryChange {
        row: rows.pointers.partition_point(|&start| start as usize <= entry) as u32 - 1,
        col: rows.indices[entry],
        difference: rows.values[entry] - old[entry],
    };
    let changed =
        Vec::from_iter((0..old.len()).filter(|&it| old[it] != rows.values[it]).take(max_count));
    (changed.len() < max_count).then(|| changed.into_iter().map(change).collect())
}

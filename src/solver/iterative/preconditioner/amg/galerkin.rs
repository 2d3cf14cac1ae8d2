//! The Galerkin coarse-level operator `Qᵀ A P`, for the prolongation `P` and the restriction `Qᵀ`.
//! For symmetric `A`, `Q = P`.

use super::blocks::BlockedRows;
use super::budget::MemoryBudget;
use super::error::AmgError;
use super::level_matrix::{LevelMatrix, SparseRows};
use super::prolongation::Transfer;

/// Longest row that is sorted by insertion sort.
const MAX_INSERTION_SORT_LEN: usize = 48;

/// Computes `Qᵀ A P`, with `coarse_rows` rows and sorted columns, as two row-wise sparse products
/// (Gustavson 1978). The second product is accumulated in f64.
///
/// # Errors
/// Returns [`AmgError::OutOfMemoryBudget`], or any error from `check_entries`, which receives the
/// running entry count of the result.
pub(super) fn triple_product(
    matrix: &LevelMatrix,
    restriction: &Transfer,
    prolongation: &SparseRows,
    coarse_rows: usize,
    budget: &MemoryBudget,
    check_entries: impl Fn(u64) -> Result<(), AmgError>,
) -> Result<BlockedRows<f64>, AmgError> {
    let longest = prolongation.pointers.windows(2).fold(0, |len, ends| len.max(ends[1] - ends[0]));
    let product = BlockedRows::<f32>::compute(
        matrix.rows(),
        coarse_rows,
        budget,
        |row| matrix.row_entries(row) * longest as usize,
        |row, sum| {
            let own = (&[row as u32][..], &[1.0][..]);
            for (cols, values) in [matrix.lower.row(row), matrix.upper.row(row), own] {
                for (&col, value) in cols.iter().zip(values) {
                    let (cols, weights) = prolongation.row(col as usize);
                    cols.iter()
                        .zip(weights)
                        .for_each(|(&col, weight)| sum.add(col, value * weight));
                }
            }
        },
        |_| Ok(()),
    )?;

    let restriction_rows = &restriction.rows;
    let coarse = BlockedRows::<f64>::compute(
        coarse_rows,
        coarse_rows,
        budget,
        |row| {
            let (fine_rows, _) = restriction_rows.row(row);
            let row_len = |&fine: &u32| {
                let (cols, _) = product.row(fine as usize);
                cols.len()
            };
            fine_rows.iter().map(row_len).sum()
        },
        |row, sum| {
            let (fine, weights) = restriction_rows.row(row);
            for (&fine, &weight) in fine.iter().zip(weights) {
                let (cols, values) = product.row(fine as usize);
                for (&col, &value) in cols.iter().zip(values) {
                    sum.add(col, f64::from(weight) * f64::from(value));
                }
            }
            let (cols, values) = sum.current_row();
            sort_by_column(cols, values);
        },
        check_entries,
    )?;

    budget.release(product.bytes());
    Ok(coarse)
}

fn sort_by_column(cols: &mut [u32], values: &mut [f64]) {
    if cols.len() > MAX_INSERTION_SORT_LEN {
        let mut pairs: Vec<(u32, f64)> =
            std::iter::zip(cols.iter().copied(), values.iter().copied()).collect();
        pairs.sort_unstable_by_key(|&(col, _)| col);
        for (k, (col, value)) in pairs.into_iter().enumerate() {
            cols[k] = col;
            values[k] = value;
        }
        return;
    }
    for end in 1..cols.len() {
        let col = cols[end];
        let value = values[end];
        let mut k = end;
        while k > 0 && cols[k - 1] > col {
            cols[k] = cols[k - 1];
            values[k] = values[k - 1];
            k -= 1;
        }
        cols[k] = col;
        values[k] = value;
    }
}

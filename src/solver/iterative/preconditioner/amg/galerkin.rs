//! The Galerkin coarse-level operator `Qᵀ A P`, for the prolongation `P` and the restriction `Qᵀ`.
//! For symmetric `A`, `Q = P`.

use super::blocks::{BlockedRows, RowAccumulator};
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
    let prolonged = multiply_by_prolongation(matrix, prolongation, coarse_rows, budget)?;
    let coarse = restrict(&restriction.rows, &prolonged, coarse_rows, budget, check_entries)?;
    budget.release(prolonged.bytes());
    Ok(coarse)
}

/// Computes `A P`, whose columns are not sorted.
fn multiply_by_prolongation(
    matrix: &LevelMatrix,
    prolongation: &SparseRows,
    coarse_rows: usize,
    budget: &MemoryBudget,
) -> Result<BlockedRows<f32>, AmgError> {
    let row_lengths = prolongation.pointers.windows(2).map(|ends| ends[1] - ends[0]);
    let longest_row = row_lengths.max().unwrap_or(0) as usize;
    let max_entries = |row: usize| matrix.row_entries(row) * longest_row;

    let add_row = |row: usize, sum: &mut RowAccumulator<'_, f32>| {
        // A level matrix does not store its unit diagonal.
        let diagonal = (&[row as u32][..], &[1.0_f32][..]);
        for (fine_cols, values) in [matrix.lower.row(row), matrix.upper.row(row), diagonal] {
            for (&fine_col, &value) in fine_cols.iter().zip(values) {
                let (coarse_cols, weights) = prolongation.row(fine_col as usize);
                for (&coarse_col, &weight) in coarse_cols.iter().zip(weights) {
                    sum.add(coarse_col, value * weight);
                }
            }
        }
    };

    BlockedRows::<f32>::compute(
        matrix.rows(),
        coarse_rows,
        budget,
        max_entries,
        add_row,
        |_| Ok(()),
    )
}

/// Computes `Qᵀ (A P)` with sorted columns, from `restriction = Qᵀ` and `prolonged = A P`.
fn restrict(
    restriction: &SparseRows,
    prolonged: &BlockedRows<f32>,
    coarse_rows: usize,
    budget: &MemoryBudget,
    check_entries: impl Fn(u64) -> Result<(), AmgError>,
) -> Result<BlockedRows<f64>, AmgError> {
    let max_entries = |row: usize| {
        let (fine_rows, _) = restriction.row(row);
        let row_len = |&fine_row: &u32| {
            let (cols, _) = prolonged.row(fine_row as usize);
            cols.len()
        };
        fine_rows.iter().map(row_len).sum::<usize>()
    };

    let add_row = |row: usize, sum: &mut RowAccumulator<'_, f64>| {
        let (fine_rows, weights) = restriction.row(row);
        for (&fine_row, &weight) in fine_rows.iter().zip(weights) {
            let (cols, values) = prolonged.row(fine_row as usize);
            for (&col, &value) in cols.iter().zip(values) {
                sum.add(col, f64::from(weight) * f64::from(value));
            }
        }

        let (cols, values) = sum.current_row();
        sort_by_column(cols, values);
    };

    BlockedRows::<f64>::compute(
        coarse_rows,
        coarse_rows,
        budget,
        max_entries,
        add_row,
        check_entries,
    )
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

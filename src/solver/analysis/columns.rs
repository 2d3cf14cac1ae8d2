//! Sums over columns of a matrix that is stored by rows, without a transpose.

use super::dominance::LineSum;
use crate::sparse::kernel::prefetch;
use crate::sparse::system::Rows;

/// Matrices with fewer columns keep their sums in cache.
const MIN_PREFETCHED_COLUMNS: usize = 1 << 15;
/// How many entries ahead the sum of a column is asked for.
const PREFETCH_DISTANCE: usize = 32;

/// What stands in one column, gathered from the first row to the last.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct ColumnSum {
    /// Of the absolute values beside the diagonal.
    off_diagonal: f64,
    /// Stored entries, the diagonal included.
    entries: u32,
}

impl ColumnSum {
    pub fn entries(&self) -> usize {
        self.entries as usize
    }

    pub fn to_line_sum(&self, diagonal: f64) -> LineSum {
        LineSum::from_parts(diagonal, self.off_diagonal, self.entries())
    }

    #[inline(always)]
    fn add(&mut self, is_diagonal: bool, value: f64) {
        super::dominance::add_off_diagonal(&mut self.off_diagonal, is_diagonal, value);
        self.entries += 1;
    }
}

/// One for each column. One pass over the entries with 16 bytes of random access for each; 16 n bytes.
pub(crate) fn sums(rows: Rows<'_>) -> Vec<ColumnSum> {
    let mut sums = vec![ColumnSum::default(); rows.count()];
    match rows.count() >= MIN_PREFETCHED_COLUMNS {
        true => accumulate::<true>(rows, &mut sums),
        false => accumulate::<false>(rows, &mut sums),
    }
    sums
}

#[inline(always)]
fn accumulate<const PREFETCHED: bool>(rows: Rows<'_>, sums: &mut [ColumnSum]) {
    for row in 0..rows.count() {
        for k in rows.pointers[row] as usize..rows.pointers[row + 1] as usize {
            if PREFETCHED && let Some(&ahead) = rows.indices.get(k + PREFETCH_DISTANCE) {
                prefetch(sums, ahead as usize);
            }
            let col = rows.indices[k] as usize;
            sums[col].add(col == row, rows.values[k]);
        }
    }
}

//! Column sums of a CSR matrix, computed without a transpose.

use super::dominance::LineSum;
use crate::sparse::csr::Rows;
use crate::sparse::kernel::prefetch;

/// Minimum number of columns for prefetching. With fewer, the sums stay in cache.
const MIN_PREFETCHED_COLUMNS: usize = 1 << 15;
/// How many matrix entries ahead the column-sum pass prefetches the sum that it will add to.
const PREFETCH_DISTANCE: usize = 32;

/// The absolute off-diagonal sum and the entry count of one column of `A`, accumulated in row
/// order.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct ColumnSum {
    /// Sum of the absolute values of the off-diagonal entries.
    off_diagonal: f64,
    /// Number of stored entries, including the diagonal.
    entries: u32,
}

impl ColumnSum {
    pub(crate) fn entries(&self) -> usize {
        self.entries as usize
    }

    pub(crate) fn to_line_sum(self, diagonal: f64) -> LineSum {
        LineSum::from_parts(diagonal, self.off_diagonal, self.entries())
    }

    #[inline(always)]
    fn add(&mut self, is_diagonal: bool, value: f64) {
        super::dominance::add_off_diagonal(&mut self.off_diagonal, is_diagonal, value);
        self.entries += 1;
    }
}

/// Returns the absolute off-diagonal sum and the entry count of every column of `A`. One pass with
/// a 16-byte random access per entry; allocates 16 n bytes.
pub(crate) fn sums(rows: Rows<'_>) -> Vec<ColumnSum> {
    let mut sums = vec![ColumnSum::default(); rows.count()];
    if rows.count() >= MIN_PREFETCHED_COLUMNS {
        accumulate::<true>(rows, &mut sums);
    } else {
        accumulate::<false>(rows, &mut sums);
    }
    sums
}

#[inline(always)]
fn accumulate<const PREFETCHED: bool>(rows: Rows<'_>, sums: &mut [ColumnSum]) {
    for row in 0..rows.count() {
        for k in rows.pointers()[row] as usize..rows.pointers()[row + 1] as usize {
            if PREFETCHED && let Some(&ahead) = rows.indices().get(k + PREFETCH_DISTANCE) {
                prefetch(sums, ahead as usize);
            }
            let col = rows.indices()[k] as usize;
            sums[col].add(col == row, rows.values()[k]);
        }
    }
}

//! Passes over the rows in the order of their lengths, so that the processor predicts where each
//! ends. That halves the time of a pass over an irregular matrix, and changes no result.

use std::ops::Range;

use crate::sparse::kernel;
use crate::sparse::system::Rows;

/// Number of consecutive rows that are sorted together. Their entries stay in the L1 cache.
pub(crate) const BATCH_ROWS: usize = 256;

/// Returns the offsets of the rows of each batch, sorted by length. O(n).
pub(crate) fn sort_by_length(pointers: &[u32]) -> Vec<u8> {
    let mut order = vec![0; pointers.len() - 1];
    for (first, order) in (0..).step_by(BATCH_ROWS).zip(order.chunks_mut(BATCH_ROWS)) {
        let lengths = pointers[first..=first + order.len()]
            .windows(2)
            .map(|it| (it[1] - it[0]).min(30) as usize);
        let mut next = [0; 32];
        lengths.clone().for_each(|length| next[length + 1] += 1);
        (1..next.len()).for_each(|length| next[length] += next[length - 1]);
        for (offset, length) in lengths.enumerate() {
            order[next[length]] = offset as u8;
            next[length] += 1;
        }
    }
    order
}

impl Rows<'_> {
    /// Calls `visit` once for each row of `range`, in any order, with its columns and values.
    #[inline(always)]
    pub(crate) fn for_each_row(
        self,
        range: Range<usize>,
        mut visit: impl FnMut(usize, &[u32], &[f64]),
    ) {
        for first in range.clone().step_by(BATCH_ROWS) {
            let end = range.end.min(first + BATCH_ROWS);
            let (pointers, len) = (&self.pointers[first..=end], end - first);
            let is_batch = first % BATCH_ROWS == 0 && (len == BATCH_ROWS || end == self.count());
            let order = self.order.get(first..end).filter(|_| is_batch).unwrap_or(&NATURAL[..len]);
            assert!(pointers[len] as usize <= self.values.len().min(self.indices.len()));
            // Sorted rows are read in no order, so they prefetch the next batch.
            let (mut ahead, stride) =
                (pointers[len] as usize, (pointers[len] - pointers[0]) as usize / len + 1);
            for offset in order.iter().map(|&it| usize::from(it)) {
                kernel::prefetch(self.values, ahead);
                kernel::prefetch(self.indices, ahead);
                ahead += stride;
                // SAFETY: `order` is a permutation of this batch, whose row pointers ascend.
                let (row, cols, values) = unsafe {
                    let entries = *pointers.get_unchecked(offset) as usize
                        ..*pointers.get_unchecked(offset + 1) as usize;
                    (
                        first + offset,
                        self.indices.get_unchecked(entries.clone()),
                        self.values.get_unchecked(entries),
                    )
                };
                visit(row, cols, values);
            }
        }
    }
}

static NATURAL: [u8; BATCH_ROWS] = {
    let (mut order, mut offset) = ([0; BATCH_ROWS], 0);
    while offset < BATCH_ROWS {
        (order[offset], offset) = (offset as u8, offset + 1);
    }
    order
};

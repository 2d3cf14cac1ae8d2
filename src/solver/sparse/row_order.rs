//! The order of the rows by their lengths, in which the processor predicts where each ends. That
//! halves the time of a pass over an irregular matrix, and changes no result.

/// Number of consecutive rows that are sorted together. Their entries stay in the L1 cache.
pub(crate) const BATCH_ROWS: usize = 256;

/// Rows with at least this many entries are sorted as if they had the same length.
const MAX_SORTED_LEN: u32 = 30;

/// For each batch of rows, a permutation of their offsets in it. Unsafe code relies on that.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct RowOrder(Vec<u8>);

impl RowOrder {
    /// Sorts the rows of each batch by length. O(n).
    pub(crate) fn by_length(pointers: &[u32]) -> Self {
        let mut order = vec![0; pointers.len() - 1];
        for (first_row, batch) in (0..).step_by(BATCH_ROWS).zip(order.chunks_mut(BATCH_ROWS)) {
            let lengths = pointers[first_row..=first_row + batch.len()]
                .windows(2)
                .map(|ends| (ends[1] - ends[0]).min(MAX_SORTED_LEN) as usize);

            // A counting sort. The counts are shifted by one, so that their prefix sum is the position
            // of the first row of each length.
            let mut positions = [0_usize; MAX_SORTED_LEN as usize + 2];
            for length in lengths.clone() {
                positions[length + 1] += 1;
            }
            for length in 1..positions.len() {
                positions[length] += positions[length - 1];
            }

            for (offset, length) in lengths.enumerate() {
                batch[positions[length]] = offset as u8;
                positions[length] += 1;
            }
        }
        Self(order)
    }

    pub(crate) fn offsets(&self) -> &[u8] {
        &self.0
    }

    /// Returns the offsets of an unsorted batch of `len` rows.
    pub(crate) fn natural(len: usize) -> &'static [u8] {
        static NATURAL: [u8; BATCH_ROWS] = {
            let mut order = [0; BATCH_ROWS];
            let mut offset = 0;
            while offset < BATCH_ROWS {
                order[offset] = offset as u8;
                offset += 1;
            }
            order
        };
        &NATURAL[..len]
    }
}

//! The active set: the rows that need relaxing, as a hierarchical bit set that is traversed in
//! ascending order.

/// A subset of `0..n`, stored in three levels: one bit per row, one bit per nonzero word of `rows`,
/// and one bit per nonzero word of `words`. Insertion is O(1), and finding the next member is O(1 +
/// n / 2¹⁸).
///
/// Takes n / 8 bytes, plus 1/64 of that for the upper levels.
#[derive(Debug, Clone)]
pub(crate) struct ActiveRows {
    rows: Vec<u64>,
    words: Vec<u64>,
    blocks: Vec<u64>,
}

impl ActiveRows {
    /// Creates an empty subset of `0..n`.
    pub fn new(n: usize) -> Self {
        let rows = n.div_ceil(64);
        let words = rows.div_ceil(64);
        Self { rows: vec![0; rows], words: vec![0; words], blocks: vec![0; words.div_ceil(64)] }
    }

    /// Adds `row` if `is_active` is 1, and does nothing if it is 0.
    ///
    /// # Safety
    /// `row` must be below n, and `is_active` must be 0 or 1.
    #[inline(always)]
    pub unsafe fn mark(&mut self, row: u32, is_active: u64) {
        let row = row as usize;
        // SAFETY: the vectors have a bit for every row below n.
        unsafe {
            let word = self.rows.get_unchecked_mut(row / 64);
            let before = *word;
            *word = before | is_active << (row % 64);
            // A branch on `is_active` alone would be unpredictable. The upper levels change only if
            // the word was empty.
            if (before == 0) & (is_active != 0) {
                *self.words.get_unchecked_mut(row / 4_096) |= 1 << (row / 64 % 64);
                *self.blocks.get_unchecked_mut(row / 262_144) |= 1 << (row / 4_096 % 64);
            }
        }
    }

    pub fn insert(&mut self, row: usize) {
        assert!(row / 64 < self.rows.len(), "row {row} is out of range");
        // SAFETY: the assertion ensures that `row` falls in an existing word, possibly on an unused
        // bit of the last one.
        unsafe { self.mark(row as u32, 1) };
    }

    /// Removes `row` if it is present.
    #[inline(always)]
    pub fn remove(&mut self, row: usize) {
        let word = &mut self.rows[row / 64];
        *word &= !(1 << (row % 64));
        if *word == 0 {
            let word = &mut self.words[row / 4_096];
            *word &= !(1 << (row / 64 % 64));
            if *word == 0 {
                self.blocks[row / 262_144] &= !(1 << (row / 4_096 % 64));
            }
        }
    }

    /// Returns the smallest row index in the set that is at least `from`.
    #[inline(always)]
    pub fn next_from(&self, from: usize) -> Option<usize> {
        let word = first_bit(self.rows.get(from / 64).copied()?, from % 64);
        if let Some(bit) = word {
            return Some(from / 64 * 64 + bit);
        }
        self.next_word(from / 64 + 1)
    }

    fn next_word(&self, from: usize) -> Option<usize> {
        let found = first_bit(self.words.get(from / 64).copied()?, from % 64);
        let word = match found {
            Some(bit) => from / 64 * 64 + bit,
            None => self.next_block(from / 64 + 1)?,
        };
        Some(word * 64 + self.rows[word].trailing_zeros() as usize)
    }

    fn next_block(&self, from: usize) -> Option<usize> {
        let mut mask = u64::MAX << (from % 64);
        for block in from / 64..self.blocks.len() {
            if let Some(bit) = first_bit(self.blocks[block] & mask, 0) {
                let words = block * 64 + bit;
                return Some(words * 64 + self.words[words].trailing_zeros() as usize);
            }
            mask = u64::MAX;
        }
        None
    }

    /// Visits a sample of at most `max_rows` members, each with the number of members that it
    /// represents. Every member is visited with weight 1 if no 64-row word of the bit set holds
    /// more than its equal share of `max_rows`. O(n / 4,096 + `max_rows`).
    pub fn sample(&self, max_rows: usize, mut visit: impl FnMut(usize, f64)) {
        let filled: usize = self.words.iter().map(|word| word.count_ones() as usize).sum();
        let stride = filled.div_ceil(max_rows).max(1);
        let visited = filled.div_ceil(stride);
        let rows_per_word = max_rows / visited.max(1);
        let (mut skip, mut seen) = (0, 0);
        for (index, &words) in self.words.iter().enumerate() {
            let mut words = words;
            while words != 0 && skip < words.count_ones() {
                (0..skip).for_each(|_| words &= words - 1);
                let word = 64 * index + words.trailing_zeros() as usize;
                words &= words - 1;
                let count = self.rows[word].count_ones() as usize;
                let step = count.div_ceil(rows_per_word);
                // Rotate the offset within the word, so that a periodic structure does not bias the
                // sample.
                let first = seen % step;
                let taken = (count - first).div_ceil(step);
                let weight = (count * filled) as f64 / (taken * visited) as f64;
                let mut bits = self.rows[word];
                for position in 0..count {
                    if position % step == first {
                        visit(64 * word + bits.trailing_zeros() as usize, weight);
                    }
                    bits &= bits - 1;
                }
                skip = stride as u32 - 1;
                seen += 1;
            }
            skip = skip.saturating_sub(words.count_ones());
        }
    }

    /// Removes all rows. O(n / 64).
    pub fn clear(&mut self) {
        self.rows.fill(0);
        self.words.fill(0);
        self.blocks.fill(0);
    }

    /// Replaces the set with the rows below `n` for which `is_active` returns 1. It must return 0
    /// for all others. O(n).
    // Inlining keeps the accumulators of `is_active` in registers, which halves the time.
    #[inline(always)]
    pub fn rebuild(&mut self, n: usize, mut is_active: impl FnMut(usize) -> u64) {
        self.clear();
        for (word, bits) in self.rows.iter_mut().enumerate() {
            let rows = 64 * word..n.min(64 * word + 64);
            *bits = rows.enumerate().fold(0, |bits, (index, row)| bits | is_active(row) << index);
            if *bits != 0 {
                self.words[word / 64] |= 1 << (word % 64);
                self.blocks[word / 4_096] |= 1 << (word / 64 % 64);
            }
        }
    }

    pub fn is_empty(&self) -> bool {
        self.blocks.iter().all(|block| *block == 0)
    }

    /// Returns the number of rows in the set of rows that need relaxing. O(n / 4,096 + nonzero
    /// words).
    pub fn count(&self) -> usize {
        let mut count = 0;
        for (index, &filled) in self.words.iter().enumerate() {
            let mut filled = filled;
            while filled != 0 {
                let word = 64 * index + filled.trailing_zeros() as usize;
                count += self.rows[word].count_ones() as usize;
                filled &= filled - 1;
            }
        }
        count
    }

    pub fn memory_bytes(&self) -> usize {
        8 * (self.rows.capacity() + self.words.capacity() + self.blocks.capacity())
    }
}

#[inline(always)]
fn first_bit(word: u64, from: usize) -> Option<usize> {
    let rest = word & (u64::MAX << from);
    (rest != 0).then(|| rest.trailing_zeros() as usize)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    fn collect_rows(active: &ActiveRows) -> Vec<usize> {
        let mut rows: Vec<usize> = vec![];
        while let Some(row) = active.next_from(rows.last().map_or(0, |row| row + 1)) {
            rows.push(row);
        }
        rows
    }

    fn check_sample(active: &ActiveRows, expected: &BTreeSet<usize>, max_rows: usize) {
        let (mut rows, mut total_weight) = (vec![], 0.0);
        active.sample(max_rows, |row, weight| {
            rows.push(row);
            total_weight += weight;
        });
        assert!(rows.is_sorted_by(|a, b| a < b) && rows.len() <= max_rows);
        assert!(rows.iter().all(|row| expected.contains(row)));
        assert_eq!(rows.is_empty(), expected.is_empty());
        let words = expected.iter().map(|row| row / 64).collect::<BTreeSet<_>>().len();
        if 64 * words <= max_rows {
            assert!(rows.iter().eq(expected) && total_weight == expected.len() as f64);
        }
    }

    #[test]
    fn weighted_sample_represents_all_rows() {
        let mut active = ActiveRows::new(1_000_000);
        let is_member = |row: usize| row.is_multiple_of(7) || (300_000..400_000).contains(&row);
        active.rebuild(1_000_000, |row| u64::from(is_member(row)));
        let count = (0..1_000_000).filter(|row| is_member(*row)).count();
        let (mut total_weight, mut sum) = (0.0, 0.0);
        active.sample(1_024, |row, weight| {
            total_weight += weight;
            sum += weight * (row % 64) as f64;
        });
        let ratio = total_weight / count as f64;
        assert!((0.95..1.05).contains(&ratio), "{ratio}");
        let mean = sum / total_weight;
        assert!(
            (29.0..34.0).contains(&mean),
            "expected a mean bit position near 31.5, found {mean}"
        );
    }

    fn check(n: usize, steps: &[(usize, bool)]) {
        let (mut active, mut expected) = (ActiveRows::new(n), BTreeSet::new());
        for &(row, is_in) in steps {
            let row = row % n;
            if is_in {
                active.insert(row);
                expected.insert(row);
            } else {
                active.remove(row);
                expected.remove(&row);
            }
        }
        assert_eq!(collect_rows(&active), expected.iter().copied().collect::<Vec<_>>());
        for max_rows in [1, 2, 3, 64, 1_024] {
            check_sample(&active, &expected, max_rows);
        }
        assert_eq!((active.count(), active.is_empty()), (expected.len(), expected.is_empty()));
        active.clear();
        assert!(active.is_empty() && collect_rows(&active).is_empty());
        active.rebuild(n, |row| u64::from(expected.contains(&row)));
        assert_eq!(collect_rows(&active), expected.into_iter().collect::<Vec<_>>());
    }

    #[test]
    fn finds_rows_at_word_and_block_boundaries() {
        for n in [1, 63, 64, 65, 4_096, 4_097, 262_144, 262_145, 600_000] {
            let edges = [0, 63, 64, 4_095, 4_096, 262_143, 262_144, 524_288, n - 1];
            check(n, &edges.map(|row| (row, true)));
            let mut steps = edges.map(|row| (row, true)).to_vec();
            steps.extend(edges[1..].iter().map(|&row| (row, false)));
            check(n, &steps);
        }
    }

    #[test]
    fn marking_inactive_row_is_noop() {
        let mut active = ActiveRows::new(10);
        // SAFETY: 7 is below 10.
        unsafe { active.mark(7, 0) };
        assert!(active.is_empty());
    }

    proptest! {
        #[test]
        fn iterates_in_order_after_inserts_and_removals(
            n in 1..700_000usize,
            steps in proptest::collection::vec((any::<usize>(), any::<bool>()), 0..200),
        ) {
            check(n, &steps);
        }
    }
}

//! Tracks which entries of `x` changed between published states.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::accuracy::reduce;
use crate::sparse::kernel;

/// Number of candidates, beyond twice the requested count, at which the smallest changes are
/// dropped.
const SPARE_CANDIDATES: usize = 32;

/// A change of `x` is dense if at least this fraction of a sample of its entries differ.
const DENSE_FRACTION: f64 = 0.75;
const SAMPLED_ENTRIES: usize = 64;

/// Number of entries that are compared at once.
const CHUNK_ENTRIES: usize = 128;

/// The maximum number of entries of `x` in a preview, which holds only the largest changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PartialXLimit {
    /// Every entry that changed.
    All,
    /// At most this many entries: those with the largest absolute change.
    AtMost(u32),
}

/// The indices and new values of entries of `x`, in ascending order of index.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct ChangedEntries {
    /// Zero-based positions in `x`, in ascending order.
    pub indices: Vec<u32>,
    /// The new value for each of `indices`.
    pub values: Vec<f64>,
    /// Whether these are only the largest changes.
    pub is_truncated: bool,
    /// If the entries are listed in full and previews are limited, the indices of the largest changes.
    pub largest: Option<Vec<u32>>,
    /// The number of entries of `x` that were examined to find these.
    pub examined: usize,
    /// Whether these are all n entries, for subscribers that have none.
    pub is_whole: bool,
    /// Those of `indices` whose node has changed.
    pub relabeled: BTreeSet<u32>,
    /// Takes the place of `indices` and `values`, which are then empty, if most entries changed.
    pub dense: Option<DenseChange>,
}

/// Two states of `x` that differ in most entries. The changes are listed only on demand, and clones
/// share the states.
#[derive(Debug, Clone, PartialEq)]
pub struct DenseChange {
    before: Arc<Vec<f64>>,
    after: Arc<Vec<f64>>,
    preview_size: Option<usize>,
}

impl DenseChange {
    /// Returns the later state, of length n.
    pub fn x(&self) -> &Arc<Vec<f64>> {
        &self.after
    }

    /// Returns the new value of the entry at `index`, or `None` if it is unchanged or out of range.
    pub fn get(&self, index: u32) -> Option<f64> {
        let before = self.before.get(index as usize)?;
        let after = self.after[index as usize];
        (after.to_bits() != before.to_bits()).then_some(after)
    }

    /// Returns whether a preview has room for only some of the changes.
    pub fn has_limited_preview(&self) -> bool {
        self.preview_size.is_some()
    }

    /// Returns the ascending indices of the largest changes, if previews are limited. O(n).
    pub fn largest(&self) -> Option<Vec<u32>> {
        let mut largest = LargestChanges::new(self.preview_size?);
        largest.offer_all(&self.before, &self.after);
        Some(largest.into_indices())
    }
}

/// Finds the entries of `x` that changed since the previous state. Stores a copy of that state.
///
/// The first complete result, and the first one after a truncated result, has all n entries. A
/// subscriber that applies the results therefore has an exact copy of `x` after each complete one.
#[derive(Debug, Clone)]
pub struct ChangeTracker {
    /// The previous state. Empty until it is needed if previews have no entries.
    previous: Arc<Vec<f64>>,
    order: usize,
    limit: PartialXLimit,
    /// Whether subscribers have every entry of `previous`.
    is_in_sync: bool,
    relabeled: BTreeSet<u32>,
}

impl ChangeTracker {
    /// Creates a tracker that measures the first changes from `x`.
    pub fn new(x: Vec<f64>, limit: PartialXLimit) -> Self {
        let order = x.len();
        let previous = if limit == PartialXLimit::AtMost(0) { Vec::new() } else { x };
        Self {
            previous: Arc::new(previous),
            order,
            limit,
            is_in_sync: false,
            relabeled: BTreeSet::new(),
        }
    }

    /// Includes `positions`, whose nodes have changed, in the next complete result.
    pub fn relabel(&mut self, positions: &[u32]) {
        self.relabeled.extend(positions);
    }

    /// Returns whether subscribers take `position` for another node than it now has.
    pub fn is_relabeled(&self, position: u32) -> bool {
        self.relabeled.contains(&position)
    }

    /// Changes the length of `x`. The next complete result has every entry.
    pub fn resize(&mut self, order: usize) {
        self.order = order;
        self.is_in_sync = false;
        if !self.previous.is_empty() {
            Arc::make_mut(&mut self.previous).resize(order, 0.0);
        }
    }

    /// Returns the size of the tracker's copy of `x`, which is 8 bytes per unknown.
    pub fn memory_bytes(&self) -> u64 {
        8 * self.previous.len() as u64
    }

    /// Records that subscribers have received all of `x` by other means. O(n).
    pub fn mark_published(&mut self, x: &[f64]) {
        self.previous = Arc::new(x.to_vec());
        self.is_in_sync = true;
        self.relabeled.clear();
    }

    /// Returns the number of entries in a preview, or `None` if it has room for all.
    fn preview_size(&self) -> Option<usize> {
        match self.limit {
            PartialXLimit::AtMost(count) => Some(count as usize).filter(|size| *size < self.order),
            PartialXLimit::All => None,
        }
    }

    /// Returns the entries of `x` (length n) that changed most, up to the limit. O(n).
    pub fn take_largest(&mut self, x: impl Iterator<Item = f64>) -> ChangedEntries {
        let Some(count) = self.preview_size() else { return self.take_all(x) };
        let mut largest = LargestChanges::new(count);
        for (index, (current, previous)) in x.zip(Arc::make_mut(&mut self.previous)).enumerate() {
            largest.offer(index as u32, current - std::mem::replace(previous, current));
        }
        self.is_in_sync = false;
        let indices = largest.into_indices();
        let values = indices.iter().map(|&index| self.previous[index as usize]).collect();
        ChangedEntries {
            indices,
            values,
            is_truncated: true,
            examined: self.order,
            ..Default::default()
        }
    }

    /// Returns every entry of `x` (length n) that subscribers do not have. O(n).
    pub fn take_all(&mut self, x: impl Iterator<Item = f64>) -> ChangedEntries {
        self.compare(x.enumerate())
    }

    /// Like [`take_all`](Self::take_all), but lists no entry if most have changed.
    pub(crate) fn take_after_global_solve(&mut self, x: &[f64]) -> ChangedEntries {
        if !self.is_in_sync || !self.relabeled.is_empty() || !is_dense(&self.previous, x) {
            return self.take_all(x.iter().copied());
        }

        let after = Arc::new(x.to_vec());
        let before = std::mem::replace(&mut self.previous, Arc::clone(&after));
        let dense = DenseChange { before, after, preview_size: self.preview_size() };
        ChangedEntries { examined: x.len(), dense: Some(dense), ..ChangedEntries::default() }
    }

    /// Like [`take_all`](Self::take_all), if `x` has changed at most in `rows`. O(k log k) for k
    /// rows, unless subscribers lack earlier entries.
    pub(crate) fn take_among(
        &mut self,
        mut rows: Vec<u32>,
        x: impl Fn(usize) -> f64,
    ) -> ChangedEntries {
        if !self.is_in_sync {
            return self.take_all((0..self.order).map(x));
        }
        rows.extend(&self.relabeled);
        rows.sort_unstable();
        rows.dedup();
        self.compare(rows.into_iter().map(|row| (row as usize, x(row as usize))))
    }

    /// Compares entries of `x`, given in ascending order of index, with the previous state.
    fn compare(&mut self, entries: impl Iterator<Item = (usize, f64)>) -> ChangedEntries {
        let count = self.preview_size();
        let mut examined = 0;
        let mut largest = LargestChanges::new(count.unwrap_or(0));
        let mut indices = Vec::new();
        let mut values = Vec::new();

        let was_in_sync = std::mem::replace(&mut self.is_in_sync, true);
        let state = Arc::make_mut(&mut self.previous);
        state.resize(self.order, 0.0);
        let mut relabeled = std::mem::take(&mut self.relabeled);
        relabeled.split_off(&(self.order as u32));
        for &position in &relabeled {
            state[position as usize] = f64::NAN;
        }

        for (index, current) in entries {
            let previous = &mut state[index];
            examined += 1;
            if current.to_bits() != previous.to_bits() || !was_in_sync {
                largest.offer(index as u32, current - std::mem::replace(previous, current));
                indices.push(index as u32);
                values.push(current);
            }
        }

        let largest = count.map(|_| largest.into_indices());
        ChangedEntries {
            indices,
            values,
            is_truncated: false,
            largest,
            examined,
            is_whole: !was_in_sync,
            relabeled,
            dense: None,
        }
    }
}

/// Returns whether most entries seem to differ. A wrong answer costs only time, because both forms of a change
/// are exact.
fn is_dense(before: &[f64], after: &[f64]) -> bool {
    let sample = (0..SAMPLED_ENTRIES).map(|position| position * after.len() / SAMPLED_ENTRIES);
    let changed = sample.filter(|&index| before.get(index) != after.get(index)).count();
    changed as f64 >= DENSE_FRACTION * SAMPLED_ENTRIES as f64
}

/// Selects the `count` largest nonzero changes in linear time.
///
/// Only changes above a threshold become candidates. Whenever there are about twice as many
/// candidates as needed, the smaller half is dropped and the threshold rises to the smallest
/// remaining change.
struct LargestChanges {
    count: usize,
    threshold: f64,
    candidates: Vec<(f64, u32)>,
}

impl LargestChanges {
    fn new(count: usize) -> Self {
        let threshold = if count == 0 { f64::INFINITY } else { 0.0 };
        Self { count, threshold, candidates: Vec::new() }
    }

    #[inline]
    fn offer(&mut self, index: u32, change: f64) {
        if change.abs() > self.threshold {
            self.candidates.push((change.abs(), index));
            if self.candidates.len() >= 2 * self.count + SPARE_CANDIDATES {
                self.drop_smallest();
            }
        }
    }

    /// Offers the changes from `before` to `after`.
    fn offer_all(&mut self, before: &[f64], after: &[f64]) {
        let chunks = before.chunks(CHUNK_ENTRIES).zip(after.chunks(CHUNK_ENTRIES));
        kernel::vectorized(
            #[inline(always)]
            || {
                for (first, (before, after)) in (0..).step_by(CHUNK_ENTRIES).zip(chunks) {
                    let size = |[old, new]: [f64; 2]| (new - old).abs();
                    if reduce([before, after], kernel::larger, size) > self.threshold {
                        for (index, (old, new)) in (first..).zip(before.iter().zip(after)) {
                            self.offer(index, new - old);
                        }
                    }
                }
            },
        );
    }

    /// Retains the `count` largest candidates. Ties go to the lower index, for determinism.
    fn drop_smallest(&mut self) {
        let by_size = |(size, index): &(f64, u32), (other_size, other_index): &(f64, u32)| {
            other_size.total_cmp(size).then(index.cmp(other_index))
        };
        let (_, &mut (smallest_retained, _), _) =
            self.candidates.select_nth_unstable_by(self.count - 1, by_size);
        self.threshold = smallest_retained;
        self.candidates.truncate(self.count);
    }

    fn into_indices(mut self) -> Vec<u32> {
        if self.candidates.len() > self.count {
            self.drop_smallest();
        }
        let mut indices: Vec<u32> = self.candidates.iter().map(|&(_, index)| index).collect();
        indices.sort_unstable();
        indices
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const ORDER: usize = 90;

    /// Returns the indices of the `count` largest changes, by sorting all of them.
    fn largest_by_sorting(before: &[f64], after: &[f64], count: usize) -> Vec<u32> {
        let change = |index: &u32| (after[*index as usize] - before[*index as usize]).abs();
        let mut indices: Vec<u32> = (0..ORDER as u32).filter(|index| change(index) > 0.0).collect();
        indices.sort_by(|a, b| change(b).total_cmp(&change(a)));
        indices.truncate(count);
        indices.sort_unstable();
        indices
    }

    proptest! {
        #[test]
        fn previews_have_the_largest_changes_and_complete_results_reproduce_x(
            states in prop::collection::vec(
                (prop::collection::vec(-3i32..3, ORDER), any::<bool>()), 1..8),
            count in 0u32..20,
        ) {
            let mut before = vec![0.0; ORDER];
            let mut tracker = ChangeTracker::new(before.clone(), PartialXLimit::AtMost(count));
            let mut copy = vec![f64::NAN; ORDER];
            for (state, is_complete) in states {
                let x: Vec<f64> = state.into_iter().map(f64::from).collect();
                let changed = if is_complete {
                    tracker.take_all(x.iter().copied())
                } else {
                    tracker.take_largest(x.iter().copied())
                };
                let ChangedEntries { indices, values, is_truncated, largest, .. } = changed;
                prop_assert_eq!(is_truncated, !is_complete);
                for (&index, &value) in indices.iter().zip(&values) {
                    prop_assert_eq!(value, x[index as usize]);
                    copy[index as usize] = value;
                }
                prop_assert!(is_truncated || copy == x);
                let expected = largest_by_sorting(&before, &x, count as usize);
                prop_assert_eq!(largest.unwrap_or(indices), expected);
                before = x;
            }
        }

        #[test]
        fn dense_changes_give_the_entries_that_a_list_would_have(
            states in prop::collection::vec((prop::collection::vec(-9i32..9, 300), 0..300usize), 1..6),
            count in 0u32..20,
        ) {
            let mut x = vec![0.0; 300];
            let mut listing = ChangeTracker::new(x.clone(), PartialXLimit::AtMost(count));
            listing.mark_published(&x);
            let mut sharing = listing.clone();

            for (state, unchanged) in states {
                for (entry, value) in x.iter_mut().zip(state).skip(unchanged) {
                    *entry = f64::from(value);
                }
                let expected = listing.take_all(x.iter().copied());
                let mut found = sharing.take_after_global_solve(&x);
                // The sample decides between these shares.
                prop_assert!(found.dense.is_some() || expected.indices.len() < 285);
                prop_assert!(found.dense.is_none() || expected.indices.len() > 150);

                if let Some(dense) = found.dense.take() {
                    let entries = (0..301).filter_map(|index| Some((index, dense.get(index)?)));
                    (found.indices, found.values) = entries.unzip();
                    found.largest = dense.largest();
                }
                prop_assert_eq!(found, expected);
            }
        }
    }

    #[test]
    fn only_changes_follow_a_published_state() {
        let mut tracker = ChangeTracker::new(vec![0.0; 3], PartialXLimit::AtMost(3));
        tracker.mark_published(&[1.0, 2.0, 3.0]);
        let changes = tracker.take_largest([1.0, 5.0, 3.0].into_iter());
        assert_eq!((changes.indices, changes.is_truncated), (vec![1], false));
    }

    #[test]
    fn empty_previews_use_no_memory() {
        let mut tracker = ChangeTracker::new(vec![0.0; 5], PartialXLimit::AtMost(0));
        assert!(tracker.take_largest([1.0; 5].into_iter()).indices.is_empty());
        assert_eq!(tracker.memory_bytes(), 0);
    }
}

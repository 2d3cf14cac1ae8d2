//! The entries of `x` that a slow subscriber has not received yet: the union of the iteration
//! updates that it skipped.
//!
//! If iteration updates are limited in size, the entries that changed most are sent first.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use weir_solver::advanced::PartialXLimit;

use crate::protocol::frame::XPartial;

/// Maximum number of pending entries per subscriber (about 6 MB) if iteration updates are limited
/// in size, or twice that size limit if it is larger. Beyond it, the smallest changes are dropped.
const MAX_PENDING_ENTRIES: usize = 1 << 16;

/// The entries of `x` that differ from the values last sent to a subscriber.
#[derive(Debug)]
pub enum PendingEntries {
    /// Pending entries of a lossless stream (one with no limit on entries per frame), all of which
    /// go into the next iteration update.
    All(XPartial),
    Limited(LimitedEntries),
}

/// The changed entries of `x` that a slow subscriber has yet to receive, when each iteration update
/// carries only the `limit` largest changes.
#[derive(Debug)]
pub struct LimitedEntries {
    limit: usize,
    max_pending: usize,
    by_index: BTreeMap<u32, PendingEntry>,
    /// The entries of `by_index`, ordered by decreasing `|value − before|` (whose bits sort like
    /// the number), then by index.
    by_change: BTreeSet<(Reverse<u64>, u32)>,
    dropped: u64,
}

#[derive(Debug, Clone, Copy)]
struct PendingEntry {
    value: f64,
    /// The value of this entry of `x` that was last sent to the subscriber.
    before: f64,
}

impl PendingEntries {
    pub fn new(limit: PartialXLimit) -> Self {
        match limit {
            PartialXLimit::All => Self::All(XPartial::default()),
            PartialXLimit::AtMost(limit) => Self::Limited(LimitedEntries::new(limit as usize)),
        }
    }

    /// Returns whether the subscriber has been sent every changed entry of `x`, with none pending
    /// or dropped.
    pub fn is_in_sync(&self) -> bool {
        match self {
            Self::All(entries) => entries.indices.is_empty(),
            Self::Limited(entries) => entries.by_index.is_empty() && entries.dropped == 0,
        }
    }

    /// Merges in the entries of a newer iteration update.
    ///
    /// O(k log m) for k new and m pending entries. Without a limit on entries per frame it takes
    /// O(k + m), but there k is close to m.
    pub fn merge(&mut self, newer: &XPartial) {
        match self {
            Self::All(entries) => *entries = merge_sorted(entries, newer),
            Self::Limited(entries) => entries.merge(newer),
        }
    }

    /// Removes and returns the unsent entries of `x` that go into the subscriber's next iteration
    /// update. O(k log m) for k of m pending entries.
    pub fn take(&mut self) -> XPartial {
        match self {
            Self::All(entries) => std::mem::take(entries),
            Self::Limited(entries) => entries.take_largest(),
        }
    }

    /// Returns the number of unsent entries of `x` that the subscriber's next iteration update will
    /// carry.
    pub fn next_count(&self) -> usize {
        match self {
            Self::All(entries) => entries.indices.len(),
            Self::Limited(entries) => entries.limit.min(entries.by_index.len()),
        }
    }

    /// Returns the number of changed entries of `x` that the subscriber has not been sent: those
    /// still pending, plus dropped changes, which are never resent.
    pub fn withheld(&self) -> u64 {
        match self {
            Self::All(entries) => entries.indices.len() as u64,
            Self::Limited(entries) => entries.by_index.len() as u64 + entries.dropped,
        }
    }
}

impl LimitedEntries {
    fn new(limit: usize) -> Self {
        Self {
            limit,
            max_pending: MAX_PENDING_ENTRIES.max(2 * limit),
            by_index: BTreeMap::new(),
            by_change: BTreeSet::new(),
            dropped: 0,
        }
    }

    fn merge(&mut self, newer: &XPartial) {
        let XPartial { indices, values, previous } = newer;
        assert_eq!(
            previous.len(),
            indices.len(),
            "a size-limited update includes the previous values"
        );
        for ((&index, &value), &before) in indices.iter().zip(values).zip(previous) {
            let older = self.remove(index);
            let pending =
                PendingEntry { value, before: older.map_or(before, |older| older.before) };
            // The subscriber need not be sent an entry that returned to its last known value.
            if pending.value != pending.before {
                self.by_index.insert(index, pending);
                self.by_change.insert((pending.change(), index));
            }
        }
        while self.by_index.len() > self.max_pending {
            let (_, smallest) = self
                .by_change
                .pop_last()
                .expect("`by_index` and `by_change` hold the same entries");
            self.by_index.remove(&smallest);
            self.dropped += 1;
        }
    }

    fn remove(&mut self, index: u32) -> Option<PendingEntry> {
        let older = self.by_index.remove(&index)?;
        self.by_change.remove(&(older.change(), index));
        Some(older)
    }

    /// Removes and returns the `limit` unsent entries of `x` that changed most. Ties go to the
    /// lower index, for determinism.
    fn take_largest(&mut self) -> XPartial {
        let count = self.limit.min(self.by_change.len());
        let mut indices: Vec<u32> =
            std::iter::from_fn(|| self.by_change.pop_first()).take(count).map(|(_, i)| i).collect();
        indices.sort_unstable();
        let taken = indices.iter().map(|index| {
            let pending = self
                .by_index
                .remove(index)
                .expect("`by_index` and `by_change` hold the same entries");
            (pending.value, pending.before)
        });
        let (values, previous) = taken.unzip();
        XPartial { indices, values, previous }
    }
}

impl PendingEntry {
    fn change(self) -> Reverse<u64> {
        Reverse((self.value - self.before).abs().to_bits())
    }
}

/// Returns the union of two sorted entry lists, preferring values from `newer`.
///
/// `previous` is left empty: a lossless stream does not rank its entries.
fn merge_sorted(older: &XPartial, newer: &XPartial) -> XPartial {
    let mut union = XPartial::default();
    let (mut old, mut new) = (0, 0);
    while old < older.indices.len() || new < newer.indices.len() {
        let old_index = older.indices.get(old).copied().unwrap_or(u32::MAX);
        let new_index = newer.indices.get(new).copied().unwrap_or(u32::MAX);
        let takes_old = new >= newer.indices.len() || old_index < new_index;
        if takes_old && old < older.indices.len() {
            union.indices.push(old_index);
            union.values.push(older.values[old]);
            old += 1;
        } else {
            union.indices.push(new_index);
            union.values.push(newer.values[new]);
            old += usize::from(old < older.indices.len() && old_index == new_index);
            new += 1;
        }
    }
    union
}

#[cfg(test)]
mod tests {
    use super::*;

    fn partial(entries: &[(u32, f64, f64)]) -> XPartial {
        XPartial {
            indices: entries.iter().map(|entry| entry.0).collect(),
            values: entries.iter().map(|entry| entry.1).collect(),
            previous: entries.iter().map(|entry| entry.2).collect(),
        }
    }

    #[test]
    fn largest_changes_are_sent_first() {
        let mut pending = PendingEntries::new(PartialXLimit::AtMost(2));
        pending.merge(&partial(&[(1, 1.0, 0.0), (5, -5.0, 0.0), (9, 9.0, 0.0)]));
        pending.merge(&partial(&[(5, -4.0, -5.0), (7, 4.0, 0.0)]));
        assert_eq!(pending.take(), partial(&[(5, -4.0, 0.0), (9, 9.0, 0.0)]));
        assert_eq!(pending.withheld(), 2);
        assert_eq!(pending.take(), partial(&[(1, 1.0, 0.0), (7, 4.0, 0.0)]));
        assert!(pending.is_in_sync());
    }

    #[test]
    fn reverted_entry_is_not_pending() {
        let mut pending = PendingEntries::new(PartialXLimit::AtMost(2));
        pending.merge(&partial(&[(3, 2.0, 1.0)]));
        pending.merge(&partial(&[(3, 1.0, 2.0)]));
        assert!(pending.is_in_sync());
    }

    #[test]
    fn pending_entries_are_bounded_and_drops_are_counted() {
        let mut pending = PendingEntries::new(PartialXLimit::AtMost(1));
        for index in 0..MAX_PENDING_ENTRIES as u32 + 10 {
            pending.merge(&partial(&[(index, f64::from(index + 1), 0.0)]));
        }
        let PendingEntries::Limited(limited) = &pending else { panic!() };
        assert_eq!(
            (limited.by_index.len(), limited.by_change.len()),
            (MAX_PENDING_ENTRIES, MAX_PENDING_ENTRIES)
        );
        assert_eq!(limited.by_index.keys().next(), Some(&10), "the smallest changes were dropped");
        assert_eq!(pending.withheld(), MAX_PENDING_ENTRIES as u64 + 10);
        while !pending.take().indices.is_empty() {}
        assert_eq!(pending.withheld(), 10);
        assert!(!pending.is_in_sync(), "dropped changes are reported for the rest of the stream");
    }
}

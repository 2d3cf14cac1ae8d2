//! [`Contents`]: the entries of the cache, and the rules by which they are found and evicted.

use std::collections::VecDeque;

use super::demand::Demand;
use super::entry::{Entry, Key};
use crate::factorization::options::FactorizationOptions;
use crate::factorization::stored::StoredMatrix;

const MAX_ENTRIES: usize = 16;

/// The number of entries that no later matrix has resembled. Keeping more would slow down a program
/// whose patterns never return, because every factor would need fresh pages.
const MAX_UNUSED: usize = 3;

/// The number of calls after which such an entry is evicted in any case. If its matrix returns, it counts as
/// used, so it is factorized again at most once.
const MAX_UNUSED_CALLS: u64 = 16;

/// The number of patterns that may be added to that of an entry. Unrelated additions would
/// accumulate fill.
const MAX_UNIONS: u32 = 3;

/// A matrix may add at most `1 / NEW_ENTRIES_DIVISOR` of its entries to the pattern of an entry.
const NEW_ENTRIES_DIVISOR: usize = 16;

#[derive(Debug, Default)]
pub(super) struct Contents {
    max_bytes: u64,
    /// The number of matrices that were looked up.
    calls: u64,
    /// The most recently used come first.
    entries: VecDeque<Entry>,
    /// The fingerprints of the matrices that were overwritten last.
    overwritten: VecDeque<u64>,
    /// The orders and the numbers of entries of the unused matrices that were evicted last.
    evicted: VecDeque<(usize, usize)>,
}

impl Contents {
    pub(super) fn set_max_bytes(&mut self, max_bytes: u64) {
        self.max_bytes = max_bytes;
        self.evict();
    }

    pub(super) fn entries(&self) -> impl Iterator<Item = &Entry> {
        self.entries.iter()
    }

    /// Returns whether the matrix with this `key` was overwritten recently.
    pub(super) fn was_overwritten(&self, key: Key) -> bool {
        self.overwritten.contains(&key.fingerprint)
    }

    /// Returns whether an unused matrix of this size was evicted recently.
    pub(super) fn was_evicted(&self, order: usize, nonzeros: usize) -> bool {
        self.evicted.contains(&(order, nonzeros))
    }

    /// Makes room for the matrix with this `key`. It overwrites the `earlier` entry that was taken for it,
    /// unless one of the two is recurring.
    pub(super) fn make_room(&mut self, key: Key, earlier: Option<&Entry>) {
        match earlier {
            Some(entry) if entry.key == key => {}
            Some(entry) if entry.is_recurring || self.was_overwritten(key) => {
                self.insert(entry.clone())
            }
            Some(entry) => self.overwritten.push_front(entry.key.fingerprint),
            None => self.evict_unused(),
        }
    }

    /// Removes the entry that suits `matrix` best, and pads `matrix` with zeros to cover its pattern.
    pub(super) fn take_similar(
        &mut self,
        key: Key,
        demand: Demand,
        matrix: &mut StoredMatrix,
        options: FactorizationOptions,
    ) -> Option<Entry> {
        let is_candidate = |(_, entry): &(usize, &Entry)| {
            entry.key.field == key.field
                && entry.key.order == key.order
                && entry.cholesky_order() == demand.cholesky_order()
                && entry.factored.options().shares_factors_with(options)
                && entry.memory_bytes() <= options.max_memory_bytes
        };
        let mut candidates = Vec::from_iter(self.entries.iter().enumerate().filter(is_candidate));
        let nonzeros = matrix.layout().nonzeros();
        // An equal key comes first, then an equal number of entries, and a recurring matrix last.
        candidates.sort_by_key(|(_, entry)| {
            (entry.key != key, entry.nonzeros() != nonzeros, entry.is_recurring)
        });

        // `pad` changes `matrix` only if it succeeds, which ends the search.
        let (index, _) = candidates.into_iter().find(|(_, entry)| {
            let layout = entry.factored.matrix().layout();
            let max_new =
                if entry.unions < MAX_UNIONS { nonzeros / NEW_ENTRIES_DIVISOR } else { 0 };
            (entry.may_pad() || matrix.layout().has_pattern_of(layout))
                && matrix.pad(layout, max_new)
        })?;
        Some(Entry { is_used: true, ..self.entries.remove(index)? })
    }

    /// Makes room for one more unused entry.
    fn evict_unused(&mut self) {
        let unused = (0..self.entries.len())
            .filter(|&index| !self.entries[index].is_used)
            .nth(MAX_UNUSED - 1);
        self.evict_unused_at(unused);
    }

    /// Returns the number of a new call, and evicts an entry that has been unused for too long.
    pub(super) fn count_call(&mut self) -> u64 {
        self.calls += 1;
        let is_old = |entry: &Entry| !entry.is_used && self.calls - entry.call >= MAX_UNUSED_CALLS;
        self.evict_unused_at(self.entries.iter().rposition(is_old));
        self.calls
    }

    fn evict_unused_at(&mut self, index: Option<usize>) {
        if let Some(entry) = index.and_then(|index| self.entries.remove(index)) {
            self.evicted.push_front((entry.key.order, entry.nonzeros()));
            self.evicted.truncate(MAX_ENTRIES);
        }
    }

    pub(super) fn insert(&mut self, entry: Entry) {
        self.entries.push_front(entry);
        self.evict();
    }

    /// Enforces the limits. The most recently used entries that fit in memory remain.
    pub(super) fn evict(&mut self) {
        self.entries.truncate(MAX_ENTRIES);
        self.overwritten.truncate(MAX_ENTRIES);
        let mut free = self.max_bytes;
        self.entries.retain(|entry| {
            let bytes = entry.memory_bytes();
            let fits = bytes <= free;
            if fits {
                free -= bytes;
            }
            fits
        });
    }
}

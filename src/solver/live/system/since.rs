//! What has changed since a factor was true, or since the snapshot was taken that something is made for.

use std::collections::BTreeMap;

use crate::live::system::matrix::LiveMatrix;
use crate::live::system::{EntryChange, RhsChange};

/// Changed places that are remembered of a snapshot, as a part of the entries of `A`, and at least.
const PLACES_PART: usize = 8;
const PLACES_MIN: usize = 1_024;

/// Bytes of a place, with its share of the tree that holds it.
const PLACE_BYTES: usize = 48;

/// For each place that has changed, what was held there then. When there are too many they are forgotten.
#[derive(Debug, Default)]
pub(crate) struct Since {
    pub entries: BTreeMap<(u32, u32), f64>,
    pub rhs: BTreeMap<u32, f64>,
    entries_max: usize,
    rhs_max: usize,
    /// Too much has changed of `A`, and nothing is remembered any more.
    pub is_lost: bool,
    /// Too much has changed of `b`.
    pub rhs_is_lost: bool,
}

impl Since {
    pub fn up_to(entries_max: usize, rhs_max: usize) -> Self {
        Self { entries_max, rhs_max, ..Self::default() }
    }

    /// For a snapshot of a matrix with so many entries. What changes of `b` is not remembered.
    pub fn snapshot_of(nonzeros: usize) -> Self {
        Self::up_to((nonzeros / PLACES_PART).max(PLACES_MIN), 0)
    }

    pub fn rhs_changed(&mut self, change: &RhsChange) {
        if self.rhs_is_lost || self.is_lost {
            return;
        }
        self.rhs.entry(change.row as u32).or_insert(change.old);
        if self.rhs.len() > self.rhs_max {
            self.rhs.clear();
            self.rhs_is_lost = true;
        }
    }

    pub fn entry_changed(&mut self, change: &EntryChange) {
        if self.is_lost {
            return;
        }
        self.entries.entry((change.row as u32, change.col as u32)).or_insert(change.old);
        if self.entries.len() > self.entries_max {
            self.lose();
        }
    }

    /// Nothing of what was true then is to be used any more.
    pub fn lose(&mut self) {
        self.entries.clear();
        self.rhs.clear();
        self.is_lost = true;
    }

    /// The changes that led to `matrix`, one for each place; none where they are lost.
    pub fn changes(&self, matrix: &LiveMatrix) -> Option<Vec<EntryChange>> {
        let change = |(&(row, col), &old): (&(u32, u32), &f64)| {
            let (row, col) = (row as usize, col as usize);
            EntryChange { row, col, old, new: matrix.value(row, col), is_new: old == 0.0 }
        };
        (!self.is_lost).then(|| self.entries.iter().map(change).collect())
    }

    pub fn memory_bytes(&self) -> u64 {
        (PLACE_BYTES * (self.entries.len() + self.rhs.len())) as u64
    }
}

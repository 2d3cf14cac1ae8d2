//! What has changed since a factor was true, or since the snapshot was taken that something is made for.

use std::collections::BTreeMap;

use crate::live::system::matrix::LiveMatrix;
use crate::live::system::{EntryChange, RhsChange};

/// Changed places that are remembered of a snapshot, as a part of the entries of `A`, and at least.
const CAPACITY_DIVISOR: usize = 8;
const MIN_CAPACITY: usize = 1_024;

/// Bytes of a place, with its share of the tree that holds it.
const RECORD_BYTES: usize = 48;

/// For each place that has changed, what was held there then. When there are too many they are forgotten.
#[derive(Debug, Default)]
pub(crate) struct ChangeLog {
    pub entries: BTreeMap<(u32, u32), f64>,
    pub rhs: BTreeMap<u32, f64>,
    max_entries: usize,
    max_rhs: usize,
    /// Too much has changed of `A`, and nothing is remembered any more.
    pub is_invalid: bool,
    /// Too much has changed of `b`.
    pub is_rhs_invalid: bool,
}

impl ChangeLog {
    pub fn with_limits(max_entries: usize, max_rhs: usize) -> Self {
        Self { max_entries, max_rhs, ..Self::default() }
    }

    /// For a snapshot of a matrix with so many entries. What changes of `b` is not remembered.
    pub fn for_snapshot(nonzeros: usize) -> Self {
        Self::with_limits((nonzeros / CAPACITY_DIVISOR).max(MIN_CAPACITY), 0)
    }

    pub fn rhs_changed(&mut self, change: &RhsChange) {
        if self.is_rhs_invalid || self.is_invalid {
            return;
        }
        self.rhs.entry(change.row as u32).or_insert(change.old);
        if self.rhs.len() > self.max_rhs {
            self.rhs.clear();
            self.is_rhs_invalid = true;
        }
    }

    pub fn entry_changed(&mut self, change: &EntryChange) {
        if self.is_invalid {
            return;
        }
        self.entries.entry((change.row as u32, change.col as u32)).or_insert(change.old);
        if self.entries.len() > self.max_entries {
            self.invalidate();
        }
    }

    /// Nothing of what was true then is to be used any more.
    pub fn invalidate(&mut self) {
        self.entries.clear();
        self.rhs.clear();
        self.is_invalid = true;
    }

    /// The changes that led to `matrix`, one for each place; none where they are lost.
    pub fn changes(&self, matrix: &LiveMatrix) -> Option<Vec<EntryChange>> {
        let change = |(&(row, col), &old): (&(u32, u32), &f64)| {
            let (row, col) = (row as usize, col as usize);
            EntryChange { row, col, old, new: matrix.value(row, col), is_new: old == 0.0 }
        };
        (!self.is_invalid).then(|| self.entries.iter().map(change).collect())
    }

    pub fn memory_bytes(&self) -> u64 {
        (RECORD_BYTES * (self.entries.len() + self.rhs.len())) as u64
    }
}

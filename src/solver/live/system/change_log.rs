//! The log of entries that have changed since a factor was last current, or since a snapshot was
//! taken.

use std::collections::BTreeMap;

use crate::live::system::matrix::LiveMatrix;
use crate::live::system::{EntryChange, RhsChange};

/// While a background setup runs, up to nnz / `CAPACITY_DIVISOR` changed entries of `A` are logged
/// for replay, but at least `MIN_CAPACITY`.
const CAPACITY_DIVISOR: usize = 8;
const MIN_CAPACITY: usize = 1_024;

/// The memory for logging one changed entry of `A` or `b`, in bytes, including the B-tree overhead.
const RECORD_BYTES: usize = 48;

/// The original value of each changed entry of `A` and `b`. The records are discarded if they
/// exceed their limit.
#[derive(Debug, Default)]
pub(crate) struct ChangeLog {
    pub entries: BTreeMap<(u32, u32), f64>,
    pub rhs: BTreeMap<u32, f64>,
    max_entries: usize,
    max_rhs: usize,
    /// Whether the log was discarded, because too many entries of `A` changed or `invalidate` was
    /// called.
    pub is_invalid: bool,
    /// Whether so many entries of `b` changed that the log dropped their original values, so that
    /// all of `b` must be reread.
    pub is_rhs_invalid: bool,
}

impl ChangeLog {
    pub fn with_limits(max_entries: usize, max_rhs: usize) -> Self {
        Self { max_entries, max_rhs, ..Self::default() }
    }

    /// Creates a log for a snapshot of a matrix with `nonzeros` entries. Changes of `b` are not
    /// recorded.
    pub fn for_snapshot(nonzeros: usize) -> Self {
        Self::with_limits((nonzeros / CAPACITY_DIVISOR).max(MIN_CAPACITY), 0)
    }

    pub fn rhs_changed(&mut self, change: &RhsChange) {
        if self.is_rhs_invalid || self.is_invalid {
            return;
        }
        self.rhs.entry(change.row as u32).or_insert(change.old);
        if self.rhs.len() > self.max_rhs {
            self.invalidate_rhs();
        }
    }

    pub fn invalidate_rhs(&mut self) {
        self.rhs.clear();
        self.is_rhs_invalid = true;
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

    /// Discards the logged changes of `A` and `b` and stops logging, so the factor or snapshot that
    /// they were for can no longer be brought up to date.
    pub fn invalidate(&mut self) {
        self.entries.clear();
        self.rhs.clear();
        self.is_invalid = true;
    }

    /// Returns the net change of each entry up to the current `matrix`, or `None` if the log was
    /// discarded.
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

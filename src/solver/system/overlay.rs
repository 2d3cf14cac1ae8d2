//! The overlay: entries added to `A` since its compressed arrays were built, indexed both by row
//! and by column. `Storage` decides when to merge them.

use std::collections::BTreeMap;
use std::ops::Range;

/// New entries of `A`. No position is in both the overlay and the compressed arrays.
#[derive(Debug, Clone, Default)]
pub(crate) struct Overlay {
    /// The values of the newly added entries of `A`, keyed by `(row, col)` for access by row.
    rows: BTreeMap<(u32, u32), f64>,
    /// The values of the newly added entries of `A`, keyed by `(col, row)` for access by column.
    columns: BTreeMap<(u32, u32), f64>,
    /// One bit for each row, and for each column, that has an entry. They save most searches.
    bits: Vec<Occupancy>,
}

/// Which of 64 consecutive rows, and columns, have an entry.
#[derive(Debug, Clone, Copy, Default)]
struct Occupancy {
    rows: u64,
    columns: u64,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct OverlayEntry {
    pub row: u32,
    pub col: u32,
    pub value: f64,
}

/// The memory for one newly added entry of `A`, in bytes: 16 in each of two B-trees whose leaves
/// are at least half full.
const ENTRY_BYTES: usize = 80;

impl Overlay {
    pub(crate) fn len(&self) -> usize {
        self.rows.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Returns the entries added to `A` since its compressed arrays were built, in row-major order.
    pub(crate) fn entries(&self) -> impl Iterator<Item = OverlayEntry> + '_ {
        self.rows.iter().map(|(&(row, col), &value)| OverlayEntry { row, col, value })
    }

    /// Returns the value at `(row, col)` if it is in the overlay. O(log entries).
    pub(crate) fn get(&self, row: u32, col: u32) -> Option<f64> {
        self.rows.get(&(row, col)).copied()
    }

    /// Inserts or overwrites the value at `(row, col)` among the newly added entries of `A`. O(log
    /// entries).
    pub(crate) fn set(&mut self, row: u32, col: u32, value: f64) {
        self.rows.insert((row, col), value);
        self.columns.insert((col, row), value);
        let words = row.max(col) as usize / 64 + 1;
        self.bits.resize(self.bits.len().max(words), Occupancy::default());
        self.bits[row as usize / 64].rows |= 1 << (row % 64);
        self.bits[col as usize / 64].columns |= 1 << (col % 64);
    }

    /// Returns whether [`column`](Self::column) has entries, without its search.
    pub(crate) fn has_column(&self, col: usize) -> bool {
        self.bits.get(col / 64).is_some_and(|bits| bits.columns >> (col % 64) & 1 == 1)
    }

    /// Returns the `(column, value)` pairs of a row.
    #[inline]
    pub(crate) fn row(&self, row: usize) -> impl Iterator<Item = (u32, f64)> + '_ {
        let has_row = self.bits.get(row / 64).is_some_and(|bits| bits.rows >> (row % 64) & 1 == 1);
        let range = has_row.then(|| self.rows.range((row as u32, 0)..=(row as u32, u32::MAX)));
        range.unwrap_or_default().map(|(&(_, col), &value)| (col, value))
    }

    /// Returns the entries of some rows, in row-major order.
    pub(crate) fn rows(&self, rows: Range<usize>) -> impl Iterator<Item = OverlayEntry> + '_ {
        let range = (rows.start as u32, 0)..(rows.end as u32, 0);
        self.rows.range(range).map(|(&(row, col), &value)| OverlayEntry { row, col, value })
    }

    /// Returns the entries added to a column of `A` since its compressed arrays were built, ordered
    /// by row.
    pub(crate) fn column(&self, col: usize) -> impl Iterator<Item = OverlayEntry> + '_ {
        let range = (col as u32, 0)..=(col as u32, u32::MAX);
        self.columns.range(range).map(|(&(col, row), &value)| OverlayEntry { row, col, value })
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        ENTRY_BYTES * self.len() + 16 * self.bits.len()
    }
}

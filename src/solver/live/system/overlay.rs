//! Entries of `A` that have come since the compressed arrays were built, in order of their rows and, a second
//! time, of their columns. When they are merged into the arrays is the matrix's decision.

use std::collections::BTreeMap;

/// New entries. A place is held once and never in the compressed arrays, too.
#[derive(Debug, Clone, Default)]
pub(crate) struct Overlay {
    /// By row and column.
    rows: BTreeMap<(u32, u32), f64>,
    /// By column and row.
    columns: BTreeMap<(u32, u32), f64>,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct OverlayEntry {
    pub row: u32,
    pub col: u32,
    pub value: f64,
}

/// What an entry costs: twice 16 bytes in leaves that are at least half full.
const ENTRY_BYTES: usize = 80;

impl Overlay {
    pub fn len(&self) -> usize {
        self.rows.len()
    }

    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Every entry, by row and column.
    pub fn entries(&self) -> impl Iterator<Item = OverlayEntry> + '_ {
        self.rows.iter().map(|(&(row, col), &value)| OverlayEntry { row, col, value })
    }

    /// The value at a place, if it is held. O(log entries).
    pub fn get(&self, row: u32, col: u32) -> Option<f64> {
        self.rows.get(&(row, col)).copied()
    }

    /// Writes the value of a place, which is held from now on. O(log entries).
    pub fn set(&mut self, row: u32, col: u32, value: f64) {
        self.rows.insert((row, col), value);
        self.columns.insert((col, row), value);
    }

    /// Entries of a row, by column.
    pub fn row(&self, row: usize) -> impl Iterator<Item = OverlayEntry> + '_ {
        let range = (row as u32, 0)..=(row as u32, u32::MAX);
        self.rows.range(range).map(|(&(row, col), &value)| OverlayEntry { row, col, value })
    }

    /// Entries of a column, by row.
    pub fn column(&self, col: usize) -> impl Iterator<Item = OverlayEntry> + '_ {
        let range = (col as u32, 0)..=(col as u32, u32::MAX);
        self.columns.range(range).map(|(&(col, row), &value)| OverlayEntry { row, col, value })
    }

    pub fn memory_bytes(&self) -> usize {
        ENTRY_BYTES * self.len()
    }
}

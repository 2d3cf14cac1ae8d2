//! The stored `A` and `b`: compressed rows, an overlay for new entries, and on demand a second copy
//! by columns.

use std::ops::Range;

use super::overlay::Overlay;
use super::slices::Slices;
use crate::sparse::csr::{CsrMatrix, LinearSystem, Rows};
use crate::sparse::iterate::EntryDifference;
use crate::sparse::{huge_pages, kernel};
use crate::types::update::EntryIndex;

/// The overlay is merged when it exceeds 1 / `OVERLAY_DIVISOR` of the compressed entries, plus a
/// few. A merge then costs about two dozen memory accesses per new entry.
const OVERLAY_DIVISOR: usize = 16;
/// The number of entries that the overlay may have beyond that share.
const OVERLAY_ALLOWANCE: usize = 64;

/// A lookup prefetches the entries that begin this many slots after the one it finds.
const PREFETCH_AHEAD: usize = 256;
/// The number of cache lines of values that a lookup prefetches.
const PREFETCH_LINES: usize = 4;

/// An n × n system whose values can be changed, and whose matrix can gain entries.
///
/// Memory: 12 bytes per entry, as much again with the columns, and 80 per overlay entry.
#[derive(Debug, Clone)]
pub(crate) struct Storage {
    compressed: LinearSystem,
    overlay: Overlay,
    columns: Option<Columns>,
    pub(super) slices: Option<Slices>,
}

/// The compressed entries by columns.
#[derive(Debug, Clone)]
pub(crate) struct Columns {
    transposed: CsrMatrix,
    /// `1 / aᵢᵢ`, including the overlay.
    pub inverse_diagonal: Vec<f64>,
}

impl Columns {
    pub(crate) fn entries(&self) -> Rows<'_> {
        Rows::from_matrix(&self.transposed)
    }
}

impl Storage {
    pub(crate) fn new(compressed: LinearSystem) -> Self {
        Self { compressed, overlay: Overlay::default(), columns: None, slices: None }
    }

    pub(crate) fn order(&self) -> usize {
        self.compressed.order()
    }

    /// Returns the number of stored entries, including explicit zeros and the overlay.
    pub(crate) fn nonzeros(&self) -> usize {
        self.compressed.nonzeros() + self.overlay.len()
    }

    pub(crate) fn b(&self) -> &[f64] {
        self.compressed.b()
    }

    pub(crate) fn b_mut(&mut self) -> &mut [f64] {
        self.compressed.values_mut().1
    }

    /// Returns the system without the overlay.
    pub(crate) fn compressed(&self) -> &LinearSystem {
        &self.compressed
    }

    pub(crate) fn overlay(&self) -> &Overlay {
        &self.overlay
    }

    /// Returns the overlay as corrections to the compressed rows.
    pub(crate) fn corrections(&self) -> Vec<EntryDifference> {
        let entries = self.overlay.entries();
        entries
            .map(|entry| EntryDifference {
                row: entry.row,
                col: entry.col,
                difference: entry.value,
            })
            .collect()
    }

    /// Returns the value at `(row, col)` if it is stored. O(log(row length)).
    pub(crate) fn get(&self, row: usize, col: usize) -> Option<f64> {
        let rows = self.compressed.rows();
        // The edits of a large update ascend, with gaps that defeat the processor's prefetcher.
        let prefetch = |slot: &usize| {
            (0..PREFETCH_LINES).for_each(|line| self.prefetch(slot + PREFETCH_AHEAD + 8 * line))
        };
        let stored = slot(rows, row, col).inspect(prefetch).map(|slot| rows.values()[slot]);
        stored.or_else(|| self.overlay.get(row as u32, col as u32))
    }

    /// Returns the position of `(row, col)` among the compressed values.
    pub(crate) fn slot(&self, row: usize, col: usize) -> Option<usize> {
        slot(self.compressed.rows(), row, col)
    }

    /// Prefetches the compressed entry at `slot`, which may be out of range.
    #[inline]
    pub(crate) fn prefetch(&self, slot: usize) {
        kernel::prefetch(self.compressed.matrix().indices(), slot);
        kernel::prefetch(self.compressed.matrix().data(), slot);
    }

    /// Prefetches the start of row `index` in every copy, and of that column.
    pub(crate) fn prefetch_line(&self, index: usize) {
        self.prefetch(self.compressed.rows().pointers()[index] as usize);
        if let Some(columns) = &self.columns {
            let entries = columns.entries();
            kernel::prefetch(entries.indices(), entries.pointers()[index] as usize);
        }
        if let Some(slices) = &self.slices {
            slices.prefetch(index);
        }
    }

    /// Sets an entry, and returns its index in the compressed row, or where it would be inserted.
    pub(crate) fn set(&mut self, row: usize, col: usize, value: f64) -> usize {
        let rows = self.compressed.rows();
        let first = rows.pointers()[row] as usize;
        let found = rows.cols(row).binary_search(&(col as u32));
        let (Ok(index) | Err(index)) = found;
        if found.is_ok() {
            self.compressed.values_mut().0[first + index] = value;
            if let Some(slices) = &mut self.slices {
                slices.set(row, index, value);
            }
        } else {
            self.overlay.set(row as u32, col as u32, value);
        }
        let Some(columns) = &mut self.columns else { return index };
        if let Some(slot) = slot(columns.entries(), col, row) {
            columns.transposed.data_mut()[slot] = value;
        }
        if row == col {
            columns.inverse_diagonal[row] = 1.0 / value;
        }
        index
    }

    /// Returns the `(column, value)` pairs of a row, with those of the overlay last.
    pub(crate) fn row(&self, row: usize) -> impl Iterator<Item = (u32, f64)> + '_ {
        self.compressed.rows().entries(row).chain(self.overlay.row(row))
    }

    /// Returns the `(row, value)` pairs of a column.
    ///
    /// # Panics
    /// Panics unless the columns [were built](Self::build_columns).
    pub(crate) fn column(&self, col: usize) -> impl Iterator<Item = (u32, f64)> + '_ {
        let overlaid = self.overlay.column(col).map(|entry| (entry.row, entry.value));
        self.columns
            .as_ref()
            .expect("the columns were built")
            .entries()
            .entries(col)
            .chain(overlaid)
    }

    /// Iterates over the stored entries of row and column `index`. The columns must have been built.
    pub(crate) fn row_and_column(&self, index: usize) -> impl Iterator<Item = EntryIndex> {
        let in_row = move |(col, _)| EntryIndex { row: index, col: col as usize };
        let in_column = move |(row, _)| EntryIndex { row: row as usize, col: index };
        self.row(index).map(in_row).chain(self.column(index).map(in_column))
    }

    pub(crate) fn columns(&self) -> Option<&Columns> {
        self.columns.as_ref()
    }

    /// Builds the copy by columns unless it exists. O(nnz).
    pub(crate) fn build_columns(&mut self) {
        if self.columns.is_none() {
            let inverse = |row| 1.0 / self.get(row, row).unwrap_or(0.0);
            let inverse_diagonal = (0..self.order()).map(inverse).collect();
            let transposed = self.compressed.rows().transposed();
            huge_pages::collapse(transposed.data());
            huge_pages::collapse(transposed.indices());
            self.columns = Some(Columns { transposed, inverse_diagonal });
        }
    }

    /// Builds the copy in slices unless it exists. O(nnz).
    pub(crate) fn build_slices(&mut self) {
        self.slices.get_or_insert_with(|| Slices::new(self.compressed.rows()));
    }

    pub(crate) fn drop_columns(&mut self) {
        self.columns = None;
    }

    /// Returns the values of some compressed rows, for changes that bypass the columns.
    pub(crate) fn row_values_mut(&mut self, rows: Range<usize>) -> &mut [f64] {
        self.slices = None;
        let pointers = self.compressed.rows().pointers();
        let range = pointers[rows.start] as usize..pointers[rows.end] as usize;
        &mut self.compressed.values_mut().0[range]
    }

    pub(crate) fn should_merge(&self) -> bool {
        self.overlay.len() > self.compressed.nonzeros() / OVERLAY_DIVISOR + OVERLAY_ALLOWANCE
    }

    /// Merges the overlay into the compressed rows, and drops the columns if that changes anything.
    /// No value changes. O(nnz + n), or O(1) if the overlay is empty.
    pub(crate) fn merge(&mut self) {
        if !self.overlay.is_empty() {
            self.columns = None;
            *self = Self::new(self.to_system());
        }
    }

    pub(crate) fn into_system(mut self) -> LinearSystem {
        self.merge();
        self.compressed
    }

    /// Returns a copy of the system. Overlay entries that are 0 are omitted. O(nnz).
    pub(crate) fn to_system(&self) -> LinearSystem {
        if self.overlay.is_empty() {
            return self.compressed.clone();
        }

        let n = self.order();
        let rows = self.compressed.rows();
        let mut indices = huge_pages::with_capacity(self.nonzeros());
        let mut values = huge_pages::with_capacity(self.nonzeros());
        let mut added = self.overlay.entries().filter(|entry| entry.value != 0.0).peekable();
        let mut pointers = vec![0];

        for row in 0..n {
            let (mut cols, mut stored) = rows.row(row);
            while let Some(new) = added.next_if(|new| new.row == row as u32) {
                let before = cols.partition_point(|&col| col < new.col);
                indices.extend(cols[..before].iter().chain([&new.col]));
                values.extend(stored[..before].iter().chain([&new.value]));
                cols = &cols[before..];
                stored = &stored[before..];
            }
            indices.extend_from_slice(cols);
            values.extend_from_slice(stored);
            pointers.push(indices.len() as u32);
        }

        let matrix = CsrMatrix::new((n, n), pointers, indices, values);
        LinearSystem::new_unchecked(matrix, self.b().to_vec())
    }

    /// Returns the system without the zeros off its diagonal, and padded with the identity to `order`
    /// unknowns. O(nnz + n).
    pub(crate) fn rebuilt(&mut self, order: usize) -> LinearSystem {
        self.merge();
        let mut pointers = vec![0];
        let mut indices = vec![];
        let mut values = vec![];
        for row in 0..order {
            if row < self.order() {
                for (col, value) in self.row(row) {
                    if value != 0.0 || col == row as u32 {
                        indices.push(col);
                        values.push(value);
                    }
                }
            } else {
                indices.push(row as u32);
                values.push(1.0);
            }
            pointers.push(indices.len() as u32);
        }

        let mut b = self.b().to_vec();
        b.resize(order, 0.0);
        let matrix = CsrMatrix::new((order, order), pointers, indices, values);
        LinearSystem::new_unchecked(matrix, b)
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        let compressed = self.compressed.memory_bytes();
        compressed * (1 + u64::from(self.columns.is_some()))
            + self.overlay.memory_bytes() as u64
            + self.slices.as_ref().map_or(0, Slices::memory_bytes)
    }
}

fn slot(rows: Rows, row: usize, col: usize) -> Option<usize> {
    let index = rows.cols(row).binary_search(&(col as u32)).ok()?;
    Some(rows.pointers()[row] as usize + index)
}

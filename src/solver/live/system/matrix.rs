//! The mutable matrix of a live system: `A` in both compressed row and compressed column form, plus
//! an overlay for new entries that are in neither yet.

use crate::live::system::overlay::Overlay;
use crate::sparse::assembly::CompressedArrays;
use crate::sparse::stencils::Stencils;
use crate::sparse::system::{CsrMatrix, Rows};
use crate::sparse::{huge_pages, kernel};
use crate::types::update::EditError;

/// The maximum number of entries of a live matrix. The top bit of a column's end offset is used as
/// a flag.
pub const MAX_ENTRIES: usize = (1 << 31) - 1;

/// The overlay is merged when it exceeds 1 / `OVERLAY_DIVISOR` of the compressed entries. At that
/// size, a merge costs about two dozen memory accesses per new entry, and the overlay slows a push
/// or a product by a few percent.
const OVERLAY_DIVISOR: usize = 16;

/// Up to this many newly added entries of `A` stay in the overlay, because merging so few into the
/// compressed arrays is not worth a rebuild.
const MIN_MERGE_ENTRIES: usize = 64;

/// An n × n sparse matrix whose entries can be changed and added.
///
/// Memory: 24 bytes per entry (value and index, by row and by column), 8 per row, and 80 per
/// overlay entry. There is at most one overlay entry per [`OVERLAY_DIVISOR`] others. A merge frees
/// the columns before it copies the rows, so it needs no extra memory.
#[derive(Debug, Clone)]
pub struct LiveMatrix {
    row_pointers: Vec<u32>,
    col_indices: Vec<u32>,
    row_values: Vec<f64>,
    /// The repeated sparsity patterns of the compressed rows, if any.
    stencils: Option<Stencils>,
    column_pointers: Vec<u32>,
    column_entries: Vec<ColumnEntry>,
    overlay: Overlay,
    version: u64,
    max_entries: usize,
}

/// An entry of a column. Packed into 12 bytes, so that a short column fits in one cache line.
#[derive(Debug, Clone, Copy)]
#[repr(C, packed(4))]
pub(crate) struct ColumnEntry {
    pub row: u32,
    pub value: f64,
}

/// Where a matrix entry is stored: in the compressed rows, in the overlay of newly added entries,
/// or nowhere.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Slot {
    /// The matrix entry is in the compressed row arrays, at this index.
    Stored(u32),
    Overlaid,
    Absent,
}

impl LiveMatrix {
    /// Takes over the rows and builds the columns. O(nnz + n). `max_entries` limits how far updates
    /// may grow the matrix.
    ///
    /// # Errors
    /// `A` has more entries than `max_entries` or [`MAX_ENTRIES`].
    pub fn new(matrix: CsrMatrix, max_entries: usize) -> Result<Self, EditError> {
        let max_entries = max_entries.min(MAX_ENTRIES);
        if matrix.nnz() > max_entries {
            return Err(EditError::TooManyEntries { max_entries });
        }
        let (mut row_pointers, mut col_indices, mut row_values) = matrix.into_raw_storage();
        // Assembly may have left excess capacity.
        row_pointers.shrink_to_fit();
        col_indices.shrink_to_fit();
        row_values.shrink_to_fit();
        huge_pages::collapse(&row_pointers);
        huge_pages::collapse(&col_indices);
        huge_pages::collapse(&row_values);
        let mut live = Self {
            row_pointers,
            col_indices,
            row_values,
            stencils: None,
            column_pointers: vec![],
            column_entries: vec![],
            overlay: Overlay::default(),
            version: 0,
            max_entries,
        };
        live.index_rows();
        Ok(live)
    }

    /// Returns the number of rows.
    pub fn order(&self) -> usize {
        self.row_pointers.len() - 1
    }

    /// Returns the number of stored entries, including explicit zeros and the overlay.
    pub fn nonzeros(&self) -> usize {
        self.row_values.len() + self.overlay.len()
    }

    /// Returns the number of entry changes so far. Unlike the solver's version, it counts single
    /// entries of `A`, not updates. A relaxation proof is valid for only one matrix version.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// Returns the number of entries that are not yet in the compressed arrays.
    pub fn overlay_len(&self) -> usize {
        self.overlay.len()
    }

    /// Returns the value at `(row, col)`, or 0 if none is stored. O(log(row length)).
    pub fn value(&self, row: usize, col: usize) -> f64 {
        self.locate(row, col).1
    }

    /// Returns the `(column, value)` pairs of a row: first the compressed entries, then those in
    /// the overlay, each in ascending order.
    pub fn row(&self, row: usize) -> impl Iterator<Item = (u32, f64)> + '_ {
        let (cols, values) = self.stored_rows().row(row);
        let stored = cols.iter().copied().zip(values.iter().copied());
        stored.chain(self.overlay.row(row).map(|entry| (entry.col, entry.value)))
    }

    /// Returns the `(row, value)` pairs of a column: first the compressed entries, then those in
    /// the overlay, each in ascending order.
    pub fn column(&self, col: usize) -> impl Iterator<Item = (u32, f64)> + '_ {
        let stored = self.column_range(col).map(|slot| {
            let entry = self.column_entries[slot];
            (entry.row, entry.value)
        });
        stored.chain(self.overlay.column(col).map(|entry| (entry.row, entry.value)))
    }

    /// Returns the number of entries in a row. O(1 + its overlay entries).
    pub fn row_entries(&self, row: usize) -> usize {
        self.row_range(row).len() + self.overlay.row(row).count()
    }

    /// Computes `y = A x` in one pass over the entries.
    #[cfg(test)]
    pub fn product(&self, x: &[f64], y: &mut [f64]) {
        self.stored_rows().product(x, y);
        for entry in self.overlay.entries() {
            y[entry.row as usize] += entry.value * x[entry.col as usize];
        }
    }

    /// Computes `r = b − A x` in one pass over the entries, and returns `‖r‖₂`.
    pub(crate) fn residual(&self, x: &[f64], b: &[f64], r: &mut [f64]) -> f64 {
        let norm = self.stored_rows().residual(x, b, r);
        if self.overlay.is_empty() {
            return norm;
        }
        for entry in self.overlay.entries() {
            r[entry.row as usize] -= entry.value * x[entry.col as usize];
        }
        kernel::norm2(r)
    }

    /// Returns a CSR copy of the matrix. Overlay entries that are 0 are omitted. O(nnz).
    pub fn to_matrix(&self) -> CsrMatrix {
        let (pointers, indices, values) = match self.overlay.is_empty() {
            true => (self.row_pointers.clone(), self.col_indices.clone(), self.row_values.clone()),
            false => self.merged_rows(),
        };
        CompressedArrays { pointers, indices, values }.into_matrix(self.order(), self.order())
    }

    /// Returns the allocated memory in bytes.
    pub fn memory_bytes(&self) -> u64 {
        let words = self.row_pointers.capacity()
            + self.col_indices.capacity()
            + self.column_pointers.capacity();
        let entries = self.column_entries.capacity() * size_of::<ColumnEntry>();
        let values = self.row_values.capacity() * size_of::<f64>();
        let stencils = self.stencils.as_ref().map_or(0, Stencils::memory_bytes);
        (words * size_of::<u32>() + entries + values + self.overlay.memory_bytes()) as u64
            + stencils
    }

    /// Returns whether enough new entries have accumulated in the overlay to be worth merging into
    /// the compressed arrays of `A`.
    pub fn should_merge(&self) -> bool {
        self.overlay.len() > (self.row_values.len() / OVERLAY_DIVISOR).max(MIN_MERGE_ENTRIES)
    }

    /// Merges the overlay into the compressed arrays, dropping overlay entries that are 0. No value
    /// changes. O(nnz + n), or O(1) if the overlay is empty.
    pub fn merge(&mut self) {
        if self.overlay.is_empty() {
            return;
        }
        self.column_entries = vec![];
        let (pointers, indices, values) = self.merged_rows();
        self.overlay = Overlay::default();
        self.row_pointers = pointers;
        self.col_indices = indices;
        self.row_values = values;
        self.index_rows();
    }

    pub(crate) fn max_entries(&self) -> usize {
        self.max_entries
    }

    /// Returns where an entry is stored, and its value. Logarithmic in the sizes of its row and of
    /// the overlay.
    pub(crate) fn locate(&self, row: usize, col: usize) -> (Slot, f64) {
        let in_row = self.row_range(row);
        if let Ok(index) = self.col_indices[in_row.clone()].binary_search(&(col as u32)) {
            let slot = in_row.start + index;
            return (Slot::Stored(slot as u32), self.row_values[slot]);
        }
        match self.overlay.get(row as u32, col as u32) {
            Some(value) => (Slot::Overlaid, value),
            None => (Slot::Absent, 0.0),
        }
    }

    /// Returns the index in `column_entries` of an entry of the compressed rows. O(log(column
    /// length)).
    fn column_slot(&self, row: usize, col: usize) -> usize {
        let range = self.column_range(col);
        let entries = &self.column_entries[range.clone()];
        range.start + entries.partition_point(|entry| (entry.row as usize) < row)
    }

    /// Sets an entry. `slot` must have been located since the last merge. Logarithmic in the sizes
    /// of its column and of the overlay.
    pub(crate) fn set(&mut self, row: usize, col: usize, slot: Slot, value: f64) {
        self.version += 1;
        match slot {
            Slot::Stored(slot) => {
                self.row_values[slot as usize] = value;
                let column_slot = self.column_slot(row, col);
                self.column_entries[column_slot].value = value;
            }
            Slot::Overlaid | Slot::Absent => self.overlay.set(row as u32, col as u32, value),
        }
    }

    /// Replaces the values of the compressed rows, and returns the previous ones. The overlay must
    /// be empty. O(nnz + n).
    pub(crate) fn overwrite(&mut self, values: Vec<f64>) -> Vec<f64> {
        assert!(self.overlay.is_empty() && values.len() == self.row_values.len());
        self.version += values.len() as u64;
        let mut next = self.column_pointers.clone();
        for (&col, &value) in self.col_indices.iter().zip(&values) {
            self.column_entries[next[col as usize] as usize].value = value;
            next[col as usize] += 1;
        }
        std::mem::replace(&mut self.row_values, values)
    }

    /// Overwrites a compressed row with its values from the columns. Returns the previous values.
    pub(crate) fn restore_row_from_columns(&mut self, row: usize) -> Vec<f64> {
        let range = self.row_range(row);
        let previous = self.row_values[range.clone()].to_vec();
        for slot in range {
            let column_slot = self.column_slot(row, self.col_indices[slot] as usize);
            self.row_values[slot] = self.column_entries[column_slot].value;
        }
        previous
    }

    /// Overwrites the values of a compressed row without updating the columns.
    pub(crate) fn write_row(&mut self, row: usize, values: &[f64]) {
        let range = self.row_range(row);
        self.row_values[range].copy_from_slice(values);
    }

    /// Rebuilds the columns from the rows. The overlay must be empty. O(nnz + n).
    pub(crate) fn rebuild_columns(&mut self) {
        debug_assert!(self.overlay.is_empty(), "the overlay must be merged first");
        self.build_columns();
    }

    /// Adds `amount` to the first entry of a row in the row storage only, for fault injection.
    pub(crate) fn corrupt_row(&mut self, row: usize, amount: f64) {
        if let Some(slot) = self.row_range(row).next() {
            self.row_values[slot] += amount;
        }
    }

    /// Adds `amount` to the first entry of a column in the column storage only.
    #[cfg(test)]
    pub(crate) fn corrupt_column(&mut self, col: usize, amount: f64) {
        let slot = self.column_range(col).start;
        let corrupted = self.column_entries[slot].value + amount;
        self.column_entries[slot].value = corrupted;
    }

    pub(crate) fn stored_rows(&self) -> Rows<'_> {
        let stencils = self.stencils.as_ref();
        let rows = Rows::new(&self.row_pointers, &self.col_indices, &self.row_values);
        Rows { stencils, ..rows }
    }

    pub(crate) fn overlay(&self) -> &Overlay {
        &self.overlay
    }

    pub(crate) fn column_entries(&self) -> &[ColumnEntry] {
        &self.column_entries
    }

    /// Returns the range of a column in `column_entries`.
    pub(crate) fn column_range(&self, col: usize) -> std::ops::Range<usize> {
        self.column_pointers[col] as usize..self.column_pointers[col + 1] as usize
    }

    /// Returns the number of entries in a row, or `None` if more than `max_count` of them are in
    /// the overlay.
    pub(crate) fn row_len_up_to(&self, row: usize, max_count: usize) -> Option<usize> {
        let overlaid = self.overlay.row(row).take(max_count + 1).count();
        (overlaid <= max_count).then(|| self.row_range(row).len() + overlaid)
    }

    /// Returns the number of entries in a column, or `None` if more than `max_count` of them are in
    /// the overlay.
    pub(crate) fn column_len_up_to(&self, col: usize, max_count: usize) -> Option<usize> {
        let overlaid = self.overlay.column(col).take(max_count + 1).count();
        (overlaid <= max_count).then(|| self.column_range(col).len() + overlaid)
    }

    fn row_range(&self, row: usize) -> std::ops::Range<usize> {
        self.row_pointers[row] as usize..self.row_pointers[row + 1] as usize
    }

    /// Returns the CSR arrays with the nonzero overlay entries merged in.
    fn merged_rows(&self) -> (Vec<u32>, Vec<u32>, Vec<f64>) {
        let entries = self.row_values.len() + self.overlay.len();
        let mut pointers = Vec::with_capacity(self.row_pointers.len());
        let mut indices = Vec::with_capacity(entries);
        let mut values = Vec::with_capacity(entries);
        let mut added = self.overlay.entries().filter(|entry| entry.value != 0.0).peekable();
        pointers.push(0);
        for row in 0..self.order() {
            let (cols, stored) = self.stored_rows().row(row);
            for (&col, &value) in cols.iter().zip(stored) {
                while let Some(new) = added.next_if(|new| (new.row, new.col) < (row as u32, col)) {
                    indices.push(new.col);
                    values.push(new.value);
                }
                indices.push(col);
                values.push(value);
            }
            while let Some(new) = added.next_if(|new| new.row == row as u32) {
                indices.push(new.col);
                values.push(new.value);
            }
            pointers.push(indices.len() as u32);
        }
        (pointers, indices, values)
    }

    /// Rebuilds the structures derived from the rows: the stencils and the columns.
    fn index_rows(&mut self) {
        self.stencils = Stencils::detect(&self.row_pointers, &self.col_indices);
        self.build_columns();
    }

    fn build_columns(&mut self) {
        let entries = self.row_values.len();
        let mut next = column_starts(self.order(), &self.col_indices);
        self.column_entries = huge_pages::filled(ColumnEntry { row: 0, value: 0.0 }, entries);
        for row in 0..self.order() {
            for slot in self.row_range(row) {
                let index = &mut next[self.col_indices[slot] as usize];
                let value = self.row_values[slot];
                self.column_entries[*index as usize] = ColumnEntry { row: row as u32, value };
                *index += 1;
            }
        }
        // Each start has advanced to the end of its column, which is the start of the next.
        next.rotate_right(1);
        next[0] = 0;
        self.column_pointers = next;
    }
}

/// Returns the start offset of each column, followed by the total number of entries.
fn column_starts(order: usize, col_indices: &[u32]) -> Vec<u32> {
    let mut starts = vec![0u32; order + 1];
    for &col in col_indices {
        starts[col as usize] += 1;
    }
    let mut total = 0;
    for start in &mut starts {
        total += std::mem::replace(start, total);
    }
    starts
}

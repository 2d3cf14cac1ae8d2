//! The difference between the version that is being solved and the one that callers see.
//!
//! Engines and setups work on a system that does not change under them, so a stream of updates
//! cannot keep every solve from finishing. Their edits wait in a [`Backlog`].

use std::collections::{BTreeMap, BTreeSet};

use crate::sparse::csr::LinearSystem;
use crate::system::{Edits, Storage, System};
use crate::types::update::{BIndex, EntryIndex, PlannedEdit};

/// The edits that were accepted after the solve of an earlier version began. It has at most one
/// record per entry of the system.
///
/// A reader can have it [shown](Self::show) in the system. It must be [hidden](Self::hide) again before
/// the next edit or step.
#[derive(Debug, Clone, Default)]
pub(super) struct Backlog {
    /// The current `b`, or nothing if `rows`, which lists where it may differ, is empty.
    b: Vec<f64>,
    rows: BTreeSet<usize>,
    entries: BTreeMap<EntryIndex, f64>,
    /// The number of `entries` for which the system has no place yet.
    new_entries: usize,
    /// New values for all compressed entries. If present, `entries` and the overlay are empty.
    values: Option<Vec<f64>>,
    /// The edits that restore the earlier version. Present exactly while the backlog is shown.
    undo: Option<Edits>,
}

impl Backlog {
    pub(crate) fn is_empty(&self) -> bool {
        self.rows.is_empty() && !self.has_entries()
    }

    pub(crate) fn len(&self) -> usize {
        self.rows.len() + self.entries.len() + self.values().map_or(0, <[f64]>::len)
    }

    pub(crate) fn has_entries(&self) -> bool {
        !self.entries.is_empty() || self.values.is_some()
    }

    /// Returns the number of entries of the current `A` for which the system has no place yet.
    pub(crate) fn new_entries(&self) -> usize {
        self.new_entries
    }

    /// Iterates over the rows in which the current `b` may differ from the system's.
    pub(crate) fn edited_rows(&self) -> impl Iterator<Item = usize> {
        self.rows.iter().copied()
    }

    /// Iterates over the entries of `A` that were edited one by one.
    pub(crate) fn edited_entries(&self) -> impl Iterator<Item = EntryIndex> {
        self.entries.keys().copied()
    }

    /// Returns the current `A[row, col]` if it is stored.
    pub(crate) fn entry(&self, storage: &Storage, row: usize, col: usize) -> Option<f64> {
        if let Some(values) = self.values() {
            return storage.slot(row, col).map(|slot| values[slot]);
        }
        let edited = self.entries.get(&EntryIndex { row, col }).copied();
        edited.or_else(|| storage.get(row, col))
    }

    /// Returns the current `b`, if it may differ from the system's.
    pub(crate) fn b(&self) -> Option<&[f64]> {
        (!self.rows.is_empty()).then_some(&self.b)
    }

    pub(crate) fn values(&self) -> Option<&[f64]> {
        self.values.as_deref()
    }

    /// Returns the current values of the compressed entries, if those are all of the current `A`.
    pub(crate) fn values_on<'a>(&'a self, storage: &'a Storage) -> Option<&'a [f64]> {
        let is_compressed = self.entries.is_empty() && storage.overlay().is_empty();
        is_compressed.then(|| self.values().unwrap_or(storage.compressed().rows().values()))
    }

    pub(crate) fn replace_b(&mut self, b: Vec<f64>) {
        self.rows = (0..b.len()).collect();
        self.b = b;
    }

    /// Replaces the result of [`values_on`](Self::values_on).
    pub(crate) fn replace_values(&mut self, values: Vec<f64>) {
        self.values = Some(values);
    }

    /// Iterates over the positions and current values of the entries that may have changed.
    fn entries<'a>(&'a self, storage: &'a Storage) -> impl Iterator<Item = (EntryIndex, f64)> {
        let rows = storage.compressed().rows();
        let positions = (0..rows.count()).flat_map(move |row| {
            rows.cols(row).iter().map(move |&col| EntryIndex { row, col: col as usize })
        });
        let replaced = self.values().unwrap_or_default().iter().zip(positions);
        let replaced = replaced.map(|(&value, position)| (position, value));
        replaced.chain(self.entries.iter().map(|(&position, &value)| (position, value)))
    }

    pub(crate) fn add(&mut self, edits: &Edits, system: &System) {
        if self.rows.is_empty() && !edits.b.is_empty() {
            self.b = system.storage().b().to_vec();
        }
        for edit in &edits.b {
            self.b[edit.position.row] = edit.value;
            self.rows.insert(edit.position.row);
        }
        if self.values.is_some() && !edits.entries.is_empty() {
            self.entries = self.entries(system.storage()).collect();
            self.values = None;
        }
        self.entries.extend(edits.entries.iter().map(|edit| (edit.position, edit.value)));
        self.new_entries += edits.entries.iter().filter(|edit| !edit.slot).count();
    }

    /// Returns the edits that turn `system` into the current version.
    pub(crate) fn to_edits(&self, system: &System) -> Edits {
        let storage = system.storage();
        let b = |&row: &usize| PlannedEdit {
            position: BIndex { row },
            slot: (),
            current: storage.b()[row],
            value: self.b[row],
        };
        let entry = |(position, value): (EntryIndex, _)| {
            let stored = storage.get(position.row, position.col);
            PlannedEdit { position, slot: stored.is_some(), current: stored.unwrap_or(0.0), value }
        };
        let b = self.rows.iter().map(b).collect();
        let entries = self.entries(storage).map(entry).collect();
        let mut edits = Edits { b, entries };
        edits.retain_changes();
        edits
    }

    /// Returns a copy of the current version. O(nnz).
    pub(crate) fn to_system(&self, storage: &Storage) -> LinearSystem {
        if self.is_empty() {
            return storage.to_system();
        }

        let mut current = Storage::new(storage.to_system());
        current.b_mut().copy_from_slice(self.b().unwrap_or(storage.b()));
        for (position, value) in self.entries(storage) {
            current.set(position.row, position.col, value);
        }
        current.into_system()
    }

    /// Turns `system` into the current version, unless it is that already.
    pub(crate) fn show(&mut self, system: &mut System) {
        if self.undo.is_some() || self.is_empty() {
            return;
        }

        let mut edits = self.to_edits(system);
        system.write(&edits);
        self.new_entries = 0;

        edits.reverse();
        self.undo = Some(edits);
    }

    /// Turns `system` back into the version that is being solved. New entries remain as explicit zeros.
    pub(crate) fn hide(&mut self, system: &mut System) {
        if let Some(edits) = self.undo.take() {
            system.write(&edits);
        }
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        let values = self.b.len() + self.values().map_or(0, <[f64]>::len);
        let undone = self.undo.as_ref().map_or(0, |edits| edits.b.len() + edits.entries.len());
        (8 * values + 16 * self.rows.len() + 48 * self.entries.len() + 40 * undone) as u64
    }
}

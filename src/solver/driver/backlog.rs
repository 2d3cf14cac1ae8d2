//! The difference between the version that is being solved and the one that callers see.
//!
//! Engines and setups work on a system that does not change under them, so a stream of updates
//! cannot keep every solve from finishing. A reader of `x` or of its residual temporarily turns the
//! system into the current version, at a cost that follows the backlog.

use std::collections::{BTreeMap, BTreeSet};

use super::Driver;
use crate::accuracy::rounding::{add_up, mul_up};
use crate::analysis::Analysis;
use crate::sparse::csr::LinearSystem;
use crate::sparse::kernel;
use crate::system::{Edits, Storage, System};
use crate::types::update::{BIndex, EntryIndex, PlannedEdit};

/// The edits that were accepted after the solve of an earlier version began. It has at most one
/// record per entry of the system.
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
}

/// What a reader has changed in the system, to be undone before the next step.
#[derive(Debug, Clone, Default)]
pub(super) struct View {
    undo: Option<Edits>,
    /// The iterate, while the system holds a preview of the result of the engine.
    x: Option<Vec<f64>>,
}

/// The current version, for a reader that must not cause a new measurement.
pub(crate) struct CurrentSystem<'a> {
    /// It has the current `A`, but perhaps an earlier `b`.
    pub system: &'a System,
    pub b: &'a [f64],
    /// The [`System::quotient`] for the current `b`.
    pub quotient: f64,
    /// The entries that were read to compute it.
    pub measured_entries: u64,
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

    pub(crate) fn memory_bytes(&self) -> u64 {
        let values = self.b.len() + self.values().map_or(0, <[f64]>::len);
        (8 * values + 16 * self.rows.len() + 48 * self.entries.len()) as u64
    }
}

impl View {
    pub(crate) fn memory_bytes(&self) -> u64 {
        let undo = self.undo.as_ref().map_or(0, |edits| 40 * (edits.b.len() + edits.entries.len()));
        (undo + 8 * self.x.as_ref().map_or(0, Vec::len)) as u64
    }
}

impl Driver {
    /// Returns the system as callers see it: with the backlog applied and, before the solver is
    /// live, with the progress of the engine in `x`.
    pub(crate) fn current(&mut self) -> &mut System {
        if self.view.undo.is_none() && !self.backlog.is_empty() {
            let mut edits = self.backlog.to_edits(&self.system);
            self.system.write(&edits);
            edits.reverse();
            self.view.undo = Some(edits);
            self.backlog.new_entries = 0;
        }
        if !self.is_live() {
            self.show_preview();
        }
        &mut self.system
    }

    /// Returns the current version while an iteration solves an earlier one, if `A` has a scaling vector. A
    /// backlog of edits of `b` alone is not written, because that would require a new measurement.
    pub(crate) fn current_with_b(&mut self) -> Option<CurrentSystem<'_>> {
        // A measurement rewrites `r`. Only a run is unaffected by that, because it has its own copy.
        if self.system.scaling().is_none() || !self.is_live() || !self.iterative.is_running() {
            return None;
        }
        if self.backlog.has_entries() {
            self.current();
        }

        let measured_entries = self.system.measure_cost();
        let quotient = self.system.quotient()?;

        // The quotient is `max |rᵢ| / wᵢ`, and an edit of `bᵢ` changes `rᵢ` by the same amount.
        let old_b = self.system.storage().b();
        let b = self.b();
        let w = self.system.scaling()?.w();
        let changes = self.backlog.rows.iter().map(|&row| (b[row] - old_b[row]).abs() / w[row]);
        let change = mul_up(changes.fold(0.0, f64::max).next_up(), 1.0 + 4.0 * f64::EPSILON);
        let quotient = add_up(quotient, change);
        Some(CurrentSystem { system: &self.system, b, quotient, measured_entries })
    }

    /// Shows the progress of a live iteration in `x` until the next step or update. Returns whether
    /// one is running.
    pub(crate) fn show_progress(&mut self) -> bool {
        let is_running = self.iterative.is_running() && self.attempt.end.is_none();
        if is_running {
            self.knowledge.x_moves();
            self.current();
            self.show_preview();
        }
        is_running
    }

    fn show_preview(&mut self) {
        if self.view.x.is_none()
            && let Some(preview) = self.preview().filter(|x| kernel::max_abs(x).is_finite())
        {
            let iterate = std::mem::replace(self.system.x_mut(), preview);
            self.view.x = Some(iterate.clone());
            if !self.system.measure().norm.is_finite() {
                *self.system.x_mut() = iterate;
            }
        }
    }

    fn preview(&mut self) -> Option<Vec<f64>> {
        if self.is_surrogate_running() {
            Some(self.surrogate_mut().x())
        } else {
            self.iterative.preview(self.system.x())
        }
    }

    /// Returns whether [`current`](Self::current) would have to form a preview.
    pub(super) fn has_hidden_progress(&self) -> bool {
        let is_running = self.iterative.is_running() || self.is_surrogate_running();
        is_running && !self.is_live() && self.view.x.is_none()
    }

    /// Turns the system back into the version that is being solved.
    pub(super) fn hide_current(&mut self) {
        let View { undo, x } = std::mem::take(&mut self.view);
        if let Some(edits) = undo {
            self.system.write(&edits);
        }
        if let Some(x) = x {
            *self.system.x_mut() = x;
        }
    }

    /// Makes what callers see permanent. No step may follow.
    pub(super) fn keep_view(&mut self) {
        self.current();
        self.view = View::default();
        self.backlog = Backlog::default();
    }

    pub(crate) fn order(&self) -> usize {
        self.system.order()
    }

    pub(crate) fn nonzeros(&self) -> usize {
        self.system.nonzeros() + self.backlog.new_entries
    }

    pub(crate) fn b(&self) -> &[f64] {
        self.backlog.b().unwrap_or(self.system.storage().b())
    }

    /// Returns `A[row, col]` if it is stored.
    pub(crate) fn entry(&self, row: usize, col: usize) -> Option<f64> {
        if let Some(values) = self.backlog.values() {
            return self.system.storage().slot(row, col).map(|slot| values[slot]);
        }
        let edited = self.backlog.entries.get(&EntryIndex { row, col }).copied();
        edited.or_else(|| self.system.storage().get(row, col))
    }

    /// Returns the stored entries in the rows and columns `nodes`, which ascend. Some may repeat.
    pub(crate) fn incident_entries(&mut self, nodes: &[u32]) -> Vec<EntryIndex> {
        self.system.build_columns();
        let stored =
            nodes.iter().flat_map(|&node| self.system.storage().row_and_column(node as usize));
        let is_listed = |index: usize| nodes.binary_search(&(index as u32)).is_ok();
        let waiting = self
            .backlog
            .entries
            .keys()
            .filter(|entry| is_listed(entry.row) || is_listed(entry.col));
        stored.chain(waiting.copied()).collect()
    }

    pub(crate) fn x(&mut self) -> &[f64] {
        if self.is_live() { self.system.x() } else { self.current().x() }
    }

    /// See [`System::take_moved_rows`].
    pub(crate) fn take_moved_rows(&mut self) -> Option<Vec<u32>> {
        self.system.take_moved_rows()
    }

    /// Returns a copy of the current system. O(nnz).
    pub(crate) fn to_system(&self) -> LinearSystem {
        if self.backlog.is_empty() {
            return self.system.storage().to_system();
        }
        let mut storage = Storage::new(self.system.storage().to_system());
        storage.b_mut().copy_from_slice(self.b());
        for (position, value) in self.backlog.entries(self.system.storage()) {
            storage.set(position.row, position.col, value);
        }
        storage.into_system()
    }

    pub(crate) fn into_system(mut self) -> LinearSystem {
        self.keep_view();
        self.system.into_system()
    }

    /// Returns the analysis of the current `A`. O(nnz) after `A` has changed.
    pub(crate) fn analysis(&self) -> &Analysis {
        self.analysis.get_or_init(|| {
            if self.backlog.has_entries() || !self.system.storage().overlay().is_empty() {
                Analysis::new(&self.to_system())
            } else {
                Analysis::new(self.system.storage().compressed())
            }
        })
    }
}

//! The system as it was when a run began: what an `x` that is found later leaves of it, by the
//! residual of the present system and what has changed since.
//!
//! While changes never stop, the present system may never be solved. The end of a run can still solve the version
//! that the run started from.

use std::collections::BTreeMap;

use crate::live::report::Settlement;
use crate::live::system::{EntryChange, LiveSystem};
use crate::sparse::iterate::EntryDifference;
use crate::sparse::kernel;

/// Changed entries of `A` that are remembered, if the system has fewer rows.
const MIN_TRACKED_ENTRIES: usize = 1_024;

/// More than what rounding of a norm costs.
const ROUND_UP: f64 = 1.0 + 1e-9;

/// Bytes of a remembered entry, in its map and as a correction.
const ENTRY_BYTES: usize = 72;

/// A version of the system: `b` whole, and of `A` the entries that have changed since.
#[derive(Debug)]
pub(crate) struct StartSnapshot {
    version: u64,
    rhs: Vec<f64>,
    /// The residual norm that is certain to meet the tolerance of this version.
    threshold: f64,
    /// The places of `A` that have changed since; none after more places than are remembered.
    entries: Option<BTreeMap<(u32, u32), ChangedEntry>>,
    max_entries: usize,
    /// What the rows that are stored lack of this version.
    corrections: Vec<EntryDifference>,
    /// Entries in those rows.
    stored: usize,
}

/// An entry of `A` that has changed.
#[derive(Debug)]
struct ChangedEntry {
    /// What it was.
    original: f64,
    /// Where its correction is.
    index: usize,
    /// Whether the rows have it; else it waits in the overlay, and they are right without it.
    is_stored: bool,
}

impl StartSnapshot {
    /// From the present system, whose entries are all in the stored rows. O(n).
    pub fn new(system: &LiveSystem, version: u64, threshold: f64) -> Self {
        assert!(system.matrix().overlay_len() == 0, "a run departs from merged rows");
        Self {
            version,
            rhs: system.rhs().to_vec(),
            threshold,
            entries: Some(BTreeMap::new()),
            max_entries: system.order().max(MIN_TRACKED_ENTRIES),
            corrections: vec![],
            stored: system.matrix().stored_rows().values.len(),
        }
    }

    /// `b`.
    pub fn rhs(&self) -> &[f64] {
        &self.rhs
    }

    /// What makes the stored rows those of this version, after [`sync_after_merge`](Self::sync_after_merge). Empty once too
    /// many entries have changed.
    pub fn corrections(&self) -> &[EntryDifference] {
        &self.corrections
    }

    /// Follows one change of `A`. O(log of those remembered).
    pub fn entry_changed(&mut self, change: &EntryChange) {
        let EntryChange { row, col, old, new, is_new } = *change;
        let Some(entries) = &mut self.entries else { return };
        let (row, col) = (row as u32, col as u32);
        let index = self.corrections.len();
        let changed = entries.entry((row, col)).or_insert(ChangedEntry {
            original: old,
            index,
            is_stored: true,
        });
        changed.is_stored &= !is_new;
        let difference = if changed.is_stored { changed.original - new } else { 0.0 };
        let correction = EntryDifference { row, col, difference };
        match changed.index < index {
            true => self.corrections[changed.index] = correction,
            false => self.corrections.push(correction),
        }
        if entries.len() > self.max_entries {
            self.entries = None;
            self.corrections = vec![];
        }
    }

    /// Follows a merge of the overlay into the stored rows, if there was one. O(1), or O(log) for each
    /// entry remembered.
    pub fn sync_after_merge(&mut self, system: &LiveSystem) {
        let stored = system.matrix().stored_rows().values.len();
        if stored == self.stored {
            return;
        }
        self.stored = stored;
        for (&(row, col), changed) in self.entries.iter_mut().flatten() {
            changed.is_stored = true;
            let value = system.matrix().value(row as usize, col as usize);
            self.corrections[changed.index].difference = changed.original - value;
        }
    }

    /// Whether the `x` that is kept is certain to meet the tolerance of this version. `live` has been
    /// measured with it just now. One pass over the changed entries and the rows, and one over `A`
    /// unless the answer is no before.
    ///
    /// With `b₀`, `A₀` of this version, `b₀ − A₀ x = r + (b₀ − b) + (A − A₀) x`; what rounding can have
    /// done to `r` and to these sums is added to the norm.
    pub fn settlement(&self, system: &LiveSystem) -> Option<Settlement> {
        let (residual, rounding) = self.residual(system)?;
        let norm = kernel::norm2(&residual);
        if !self.is_met_by(norm + rounding) {
            return None;
        }
        let slack = kernel::norm2(&system.measurement_slacks(&system.copy_x()));
        let residual_norm =
            norm + rounding + (slack + system.drift() * (system.order() as f64).sqrt());
        self.is_met_by(residual_norm).then_some(Settlement {
            version: self.version,
            residual_norm: residual_norm * ROUND_UP,
            residual_threshold: self.threshold,
        })
    }

    fn is_met_by(&self, norm: f64) -> bool {
        norm * ROUND_UP <= self.threshold
    }

    /// `b₀ − A₀ x` of the `x` that is kept, and at least what rounding of the differences can have moved
    /// it by. None where entries have been forgotten.
    fn residual(&self, system: &LiveSystem) -> Option<(Vec<f64>, f64)> {
        let entries = self.entries.as_ref()?;
        let mut residual = system.copy_residual();
        let mut magnitude = 0.0;
        for ((r, before), current) in residual.iter_mut().zip(&self.rhs).zip(system.rhs()) {
            let change = before - current;
            if change != 0.0 {
                *r += change;
                magnitude += change.abs() + r.abs();
            }
        }
        for (&(row, col), changed) in entries {
            let (row, col) = (row as usize, col as usize);
            let term = (system.matrix().value(row, col) - changed.original) * system.x(col);
            residual[row] += term;
            magnitude += 2.0 * term.abs() + residual[row].abs() + f64::MIN_POSITIVE;
        }
        Some((residual, f64::EPSILON * magnitude + f64::MIN_POSITIVE))
    }

    pub fn memory_bytes(&self) -> u64 {
        let entries = self.entries.as_ref().map_or(0, BTreeMap::len);
        (8 * self.rhs.len() + ENTRY_BYTES * entries) as u64
    }
}

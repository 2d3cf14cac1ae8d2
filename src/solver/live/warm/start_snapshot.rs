//! The system as it was at the start of a run. Its residual for a later `x` is reconstructed from
//! the current residual and the changes since.
//!
//! Under a continuous stream of updates, the current version may never be solved, but a run can
//! still solve the version that it started from.

use std::collections::BTreeMap;

use crate::live::report::Settlement;
use crate::live::system::{EntryChange, LiveSystem};
use crate::sparse::iterate::EntryDifference;
use crate::sparse::kernel;

/// An iterative solve remembers the original values of up to n entries of `A` that change while it
/// runs, but at least this many.
const MIN_TRACKED_ENTRIES: usize = 1_024;

/// A factor that covers the rounding error of computing a norm.
const ROUND_UP: f64 = 1.0 + 1e-9;

/// The memory for remembering the original value of one changed entry of `A`, in bytes, including
/// its map record and its correction.
const ENTRY_BYTES: usize = 72;

/// An earlier version of the system: a copy of `b`, and the original values of the entries of `A`
/// that have changed since.
#[derive(Debug)]
pub(crate) struct StartSnapshot {
    version: u64,
    rhs: Vec<f64>,
    /// The residual norm that is certain to meet the tolerance for the system as it was when the
    /// iterative solve began.
    threshold: f64,
    /// The original values of the entries of `A` that have changed since the iterative solve began.
    /// `None` once there are more than `max_entries`.
    entries: Option<BTreeMap<(u32, u32), ChangedEntry>>,
    max_entries: usize,
    /// The differences to add to the current compressed rows to obtain `A` as it was when the
    /// iterative solve began.
    corrections: Vec<EntryDifference>,
    /// The number of entries in the compressed rows, used to detect a merge.
    stored: usize,
}

/// The original value of an entry of `A` that changed during an iterative solve, which lets the
/// solve continue on the matrix that it started with.
#[derive(Debug)]
struct ChangedEntry {
    /// The value that this entry of `A` had when the iterative solve began.
    original: f64,
    /// The index in `corrections` of the difference that restores this matrix entry's original
    /// value.
    index: usize,
    /// Whether the entry is in the compressed rows. An overlay entry needs no correction, because
    /// methods do not see it.
    is_stored: bool,
}

impl StartSnapshot {
    /// Saves `b` and starts recording changes of `A`, so that an iterative solve can keep working
    /// on this version of the system. The overlay must be empty. O(n).
    pub fn new(system: &LiveSystem, version: u64, threshold: f64) -> Self {
        assert!(
            system.matrix().overlay_len() == 0,
            "the overlay must be merged before a run starts"
        );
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

    /// Returns `b` as it was when the iterative solve began.
    pub fn rhs(&self) -> &[f64] {
        &self.rhs
    }

    /// Returns the differences that turn the compressed rows into this version of `A`. Call
    /// [`sync_after_merge`](Self::sync_after_merge) first. Empty once too many entries have
    /// changed.
    pub fn corrections(&self) -> &[EntryDifference] {
        &self.corrections
    }

    /// Records a change to an entry of `A`, with the difference that restores its value from the
    /// start of the iterative solve. O(log(tracked entries)).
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

    /// Updates the corrections if the overlay has been merged into the compressed rows. O(1)
    /// without a merge, otherwise one lookup per tracked entry.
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

    /// Returns a settlement if the current `x` is certain to meet the tolerance of this version.
    /// The residual of `system` must have just been measured. Costs O(n + changed entries), plus a
    /// pass over `A` unless the reconstructed residual already exceeds the threshold.
    ///
    /// With `b₀` and `A₀` from this version, `b₀ − A₀ x = r + (b₀ − b) + (A − A₀) x`. Bounds on the
    /// rounding errors of `r` and of these sums are added to the norm.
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

    /// Returns the residual of the current `x` for the snapshot's `A` and `b`, and a bound on the
    /// rounding error of reconstructing it. `None` if too many entries have changed.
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

//! Updates of so many values that the arrays of the system are overwritten.

use std::sync::OnceLock;

use super::Driver;
use super::selection::Deviation;
use crate::sparse::{kernel, scatter};
use crate::types::assignments::Assignments;

/// A change is a bulk change if it has more than one edit per this many entries of `A` and `b`. A
/// few passes over the system then cost less than the bookkeeping for each edit.
const BULK_DIVISOR: usize = 32;

impl Driver {
    /// Returns whether this many changed values are cheaper to write in bulk than as edits.
    pub(crate) fn is_bulk(&self, changes: usize) -> bool {
        BULK_DIVISOR * changes > self.nonzeros() + self.order()
    }

    /// Applies `assignments` in bulk. Returns `None`, and changes no value, if they must be applied
    /// as edits: they change too few values, add entries, or are invalid.
    pub(super) fn assign(&mut self, assignments: &Assignments) -> Option<()> {
        if !self.is_bulk(assignments.len()) {
            return None;
        }

        let b = scatter::onto_b(assignments, self.b())?;
        let changed_rows = count_changes(self.b(), &b);
        let (values, changed_entries) = match assignments.entries() {
            [] => (vec![], 0),
            _ => self.assigned_values(assignments)?,
        };
        if !self.is_bulk(changed_rows + changed_entries) {
            return None;
        }

        let b = (changed_rows > 0).then_some(b);
        let values = (changed_entries > 0).then_some(values);
        if !self.is_busy() {
            self.overwrite(values.as_deref(), b.as_deref());
            return Some(());
        }

        self.count_update(assignments.b().len(), assignments.entries().len());
        self.hide_current();
        if let Some(b) = b {
            self.ledger.set_b_norm(kernel::norm2(&b));
            self.backlog.replace_b(b);
        }
        if let Some(values) = values {
            self.analysis = OnceLock::new();
            self.backlog.replace_values(values);
        }
        Some(())
    }

    /// Returns the values of the compressed rows after `assignments`, and how many have changed.
    fn assigned_values(&mut self, assignments: &Assignments) -> Option<(Vec<f64>, usize)> {
        if !self.is_busy() {
            self.merged();
        }
        self.hide_current();
        let storage = self.system.storage();
        let rows = storage.compressed().rows();
        let old = self.backlog.values_on(storage)?;
        let new = scatter::onto_values(assignments, rows, old)?;
        let changes = count_changes(old, &new);
        Some((new, changes))
    }

    /// Replaces the values of `A` on the pattern of [`merged`](Self::merged), `b`, or both. They
    /// must be valid for a live system. O(nnz + n), or O(n) for `b` alone.
    pub(crate) fn overwrite(&mut self, values: Option<&[f64]>, b: Option<&[f64]>) {
        self.catch_up();
        self.count_update(b.map_or(0, <[f64]>::len), values.map_or(0, <[f64]>::len));
        self.write_bulk(values, b);
    }

    /// Writes new arrays to the system, and starts to solve the result.
    pub(super) fn write_bulk(&mut self, values: Option<&[f64]>, b: Option<&[f64]>) {
        let mut requirements = self.begin_version();
        let changes = self.system.residual_changes(values, b);
        if self.system.is_connected() {
            self.limit_part(&mut requirements.goal, self.system.total_change(&changes));
        } else {
            self.limit_residual(
                &mut requirements.goal,
                &Vec::from_iter(changes.into_iter().enumerate()),
            );
        }
        self.system.overwrite(values, b);
        self.ledger.set_b_norm(kernel::norm2(self.system.storage().b()));
        self.knowledge.residual_moves();
        if let Some(values) = values {
            requirements.edited_entries += values.len();
            self.system.restore_redundancy();
            self.matrix_changed(values.len(), Deviation::Unsuitable);
            self.analysis = OnceLock::new();
            self.direct.invalidate();
            self.iterative.expire_setup();
        }
        self.start_attempt(requirements);
    }
}

pub(crate) fn count_changes(old: &[f64], new: &[f64]) -> usize {
    kernel::vectorized(
        #[inline(always)]
        || old.iter().zip(new).map(|(old, new)| usize::from(old != new)).sum(),
    )
}

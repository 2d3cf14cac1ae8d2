//! Repair of a corrupted live system. Corrupted rows are restored from the columns, which are a
//! redundant copy, and the data derived from the rows can be rebuilt.

use crate::bounds::digest::RowDigest;
use crate::live::system::LiveSystem;
use crate::live::system::sliced::SlicedCopy;
use crate::types::memory_fault::{FaultTarget, MemoryFault};

/// How many rows of the system that failed their checksum were restored from the column copy of
/// `A`, and how many could not be.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RepairReport {
    /// The number of corrupted rows of `A` that were restored from the redundant column storage.
    pub repaired: usize,
    /// The number of rows that could not be restored, and the first of them. This happens if the
    /// corruption is in `b`, in an overlay entry, or in both copies.
    pub unrecoverable: usize,
    pub first_unrecoverable: Option<usize>,
}

impl LiveSystem {
    /// Restores the rows that fail their checksum from the columns. O(nnz). The tracked residual is
    /// not updated, so measure it afterwards.
    pub fn repair(&mut self) -> RepairReport {
        let mut report = RepairReport::default();
        for row in 0..self.order() {
            if self.is_intact(row) {
                continue;
            }
            let previous = self.matrix.restore_row_from_columns(row);
            if self.is_intact(row) {
                report.repaired += 1;
            } else {
                self.matrix.write_row(row, &previous);
                report.unrecoverable += 1;
                report.first_unrecoverable.get_or_insert(row);
            }
            self.sliced.row_changed(row);
        }
        report
    }

    /// Rebuilds the columns, the inverse diagonals and the residual from the rows, `b` and `x`.
    /// Non-finite entries of `x` become 0. O(nnz + n).
    pub fn rebuild(&mut self) {
        self.matrix.merge();
        self.matrix.rebuild_columns();
        self.sliced = SlicedCopy::NONE;
        self.sync_column_ranges();
        for (row, node) in self.nodes.iter_mut().enumerate() {
            node.set_diagonal(self.matrix.stored_rows().diagonal(row).unwrap_or(0.0));
            if !node.x.is_finite() {
                node.x = 0.0;
            }
        }
        self.measure();
    }

    pub(crate) fn is_intact(&self, row: usize) -> bool {
        self.nodes[row].digest == RowDigest::new(self.matrix.row(row), self.rhs[row])
    }

    /// Corrupts a value in memory, for fault injection.
    pub fn inject_fault(&mut self, fault: MemoryFault) {
        let row = fault.row % self.order();
        self.moved_rows = None;
        match fault.target {
            FaultTarget::Solution => self.nodes[row].x += fault.delta,
            FaultTarget::Matrix => self.matrix.corrupt_row(row, fault.delta),
            FaultTarget::Rhs => self.rhs[row] += fault.delta,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gallery;
    use crate::types::update::{Change, Update};

    const ORDER: usize = 300;

    fn live_system() -> LiveSystem {
        let system = gallery::diagonally_dominant(ORDER, 1_500, 3).unwrap();
        LiveSystem::new(system, &[0.5; ORDER], 1e-9, 10_000).unwrap()
    }

    fn corrupt(system: &mut LiveSystem, location: FaultTarget, row: usize) {
        system.inject_fault(MemoryFault { target: location, row, delta: 0.25 });
    }

    #[test]
    fn corrupted_entry_is_restored_exactly_from_columns() {
        let mut system = live_system();
        let before = system.to_system();
        corrupt(&mut system, FaultTarget::Matrix, 31);
        assert_ne!(system.to_system(), before);
        assert_eq!(system.repair(), RepairReport { repaired: 1, ..RepairReport::default() });
        assert_eq!(system.to_system(), before);
        assert_eq!(system.repair(), RepairReport::default());
    }

    #[test]
    fn corruption_without_redundant_copy_is_unrecoverable() {
        let mut system = live_system();
        corrupt(&mut system, FaultTarget::Rhs, 8);
        corrupt(&mut system, FaultTarget::Matrix, 9);
        let mut update = Update::default();
        // A new entry, which goes into the overlay.
        let col = (0..ORDER).find(|col| system.matrix().value(12, *col) == 0.0).unwrap();
        update.edit_entry(12, col, Change::Set(0.125), None);
        system.apply(&update).unwrap();
        let report = system.repair();
        assert_eq!(
            report,
            RepairReport { repaired: 1, unrecoverable: 1, first_unrecoverable: Some(8) }
        );
        assert!(!system.is_intact(8) && system.is_intact(9) && system.is_intact(12));
    }

    #[test]
    fn rebuild_restores_corrupted_columns() {
        let mut system = live_system();
        let before = system.matrix().column(7).collect::<Vec<_>>();
        system.matrix.corrupt_column(7, 3.0);
        assert_ne!(system.matrix().column(7).collect::<Vec<_>>(), before);
        system.nodes[5].x = f64::NAN;
        system.rebuild();
        assert_eq!(system.matrix().column(7).collect::<Vec<_>>(), before);
        assert!(system.x(5) == 0.0 && system.residual_norm().is_finite());
    }
}

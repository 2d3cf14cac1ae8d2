//! Detection and repair of corrupted memory. Each row has a checksum, and the copy of `A` by
//! columns restores a row that fails it.
//!
//! A corrupted entry of `x` is detectable in the rows that use it, until they are measured again. A
//! corrupted value of `A` or `b` stays detectable, as does an update that was accepted but not
//! stored.

use super::System;
use crate::accuracy::digest::RowDigest;
use crate::types::memory_fault::{FaultTarget, MemoryFault};
use crate::types::outcome::StopReason;
use crate::types::probe::{RowProbe, probe_row};

/// A probe may differ from the measured residual by this multiple of its rounding bound.
const PROBE_MARGIN: f64 = 4.0;

impl System {
    /// Computes the checksums, which are maintained from now on. O(nnz).
    pub(crate) fn enable_verification(&mut self) {
        self.digests = (0..self.order()).map(|row| self.digest(row)).collect();
    }

    /// Builds the second copy of `A` if verification is enabled.
    pub(crate) fn restore_redundancy(&mut self) {
        if !self.digests.is_empty() {
            self.storage.build_columns();
        }
    }

    fn digest(&self, row: usize) -> RowDigest {
        RowDigest::new(self.storage.row(row), self.storage.b()[row])
    }

    fn is_intact(&self, row: usize) -> bool {
        self.digests.get(row).is_none_or(|digest| *digest == self.digest(row))
    }

    /// Recomputes the residual of one row, which must agree with the measured one. O(its entries).
    pub(crate) fn probe(&self, row: usize) -> RowProbe {
        let terms = self.storage.row(row).map(|(col, a)| (a, self.x[col as usize]));
        let probe = probe_row(row, self.storage.b()[row], terms);
        // Both values have rounding errors. The comparison is false if either is NaN.
        let is_tracked = (self.r[row] - probe.residual).abs()
            <= PROBE_MARGIN * probe.rounding_bound() + f64::MIN_POSITIVE;
        RowProbe { is_tracked, is_intact: self.is_intact(row), ..probe }
    }

    /// Returns [`StopReason::Corrupted`] if a row fails its checksum. O(nnz).
    pub(crate) fn find_corruption(&self) -> Option<StopReason> {
        let mut corrupted = (0..self.order()).filter(|&row| !self.is_intact(row));
        corrupted
            .next()
            .map(|first_row| StopReason::Corrupted { rows: 1 + corrupted.count(), first_row })
    }

    /// Restores the rows that fail their checksum from the columns, and returns their number.
    /// Entries of `x` that are not finite become 0. O(nnz).
    ///
    /// # Errors
    /// Returns [`StopReason::Corrupted`] if `b`, the overlay or both copies are corrupted, or there
    /// is no second copy.
    pub(crate) fn repair(&mut self) -> Result<usize, StopReason> {
        let corrupted = Vec::from_iter((0..self.order()).filter(|&row| !self.is_intact(row)));
        for &row in &corrupted {
            let Some(columns) = self.storage.columns() else { break };
            let cols = self.storage.compressed().rows().cols(row).iter();
            let copy = Vec::from_iter(
                cols.map(|&col| columns.entries().value_at(col as usize, row as u32)),
            );
            self.storage.row_values_mut(row..row + 1).copy_from_slice(&copy);
        }
        self.x_mut().iter_mut().filter(|x| !x.is_finite()).for_each(|x| *x = 0.0);
        let remaining = (!corrupted.is_empty()).then(|| self.find_corruption()).flatten();
        remaining.map_or(Ok(corrupted.len()), Err)
    }

    /// Corrupts a value in memory, for fault injection.
    pub(crate) fn inject_fault(&mut self, MemoryFault { target, row, delta }: MemoryFault) {
        let row = row % self.order();
        self.moved_rows = None;
        let values = match target {
            FaultTarget::Solution => &mut self.x[row..],
            FaultTarget::Matrix => self.storage.row_values_mut(row..row + 1),
            FaultTarget::B => &mut self.storage.b_mut()[row..],
        };
        if let Some(value) = values.first_mut() {
            *value += delta;
        }
    }
}

//! Bulk changes: new values for much of `A` or `b`, without bookkeeping for each entry.

use super::watchdog::Watchdog;
use super::{LiveState, allows_factor_update};
use crate::live::factor_update::FactorUpdate;

/// Below this many unknowns every strategy is cheap, so that a bulk change needs no special plan.
const MIN_ORDER: usize = 500;

impl LiveState {
    /// Merges the new entries of `A` into its compressed arrays.
    pub fn merge(&mut self) {
        self.system.merge();
    }

    /// Overwrites the values of the compressed rows of `A`, and `b`, as one update. The values must
    /// be valid, and the overlay merged if `A` changes. O(nnz + n).
    pub fn overwrite(&mut self, values: Option<Vec<f64>>, rhs: Option<&[f64]>) {
        let last_settlement = self.settlement();
        let size = self.bulk_size(values.as_deref(), rhs);
        self.limit_residual(size, last_settlement.is_some_and(|it| it.version == self.version));
        self.warm.abandon();
        let previous = self.system.overwrite(values, rhs);
        (self.last_settlement, self.cached_sample) = (last_settlement, None);
        self.version += 1;
        if rhs.is_some() {
            self.pending.iter_mut().for_each(|pending| pending.change_log.invalidate_rhs());
            self.factor_update.iter_mut().for_each(|it| it.rhs_replaced());
            if self.tolerance.rhs_replaced(self.system.rhs()) {
                self.apply_row_threshold();
            }
        }
        let entries = previous.map_or(0, |previous| self.matrix_replaced(&previous));
        self.plan_for_bulk_changes(entries, rhs.map_or(0, <[f64]>::len));
        self.record_norm(self.system.residual_norm());
        self.warm.system_changed();
        self.relaxation_failed = false;
        self.watchdog = Watchdog::new(self.residual_norm_bound);
    }

    /// Returns the size of the update for the update tolerance.
    fn bulk_size(&self, values: Option<&[f64]>, rhs: Option<&[f64]>) -> Option<f64> {
        let (system, rows) = (&self.system, self.system.matrix().stored_rows());
        let rhs = rhs.unwrap_or_default().iter().zip(system.rhs()).map(|(new, old)| new - old);
        let entries = values.into_iter().flat_map(|values| {
            (0..rows.count()).flat_map(move |row| {
                let pairs = rows.entries(row).zip(&values[rows.pointers[row] as usize..]);
                pairs.map(move |((col, old), new)| (row, (new - old) * system.x(col as usize)))
            })
        });
        self.update_tolerance.size(rhs.enumerate().chain(entries))
    }

    /// Prepares the strategies if an update has changed most `entries` of `A`, or most of the `rhs`.
    pub(super) fn plan_for_bulk_changes(&mut self, entries: usize, rhs: usize) {
        let (order, nonzeros) = (self.order(), self.nonzeros());
        if order >= MIN_ORDER && 2 * rhs > order && allows_factor_update(self.options().method) {
            // However dominant the diagonal is, one solve with a factor may beat an iteration.
            let max_bytes = self.options().max_memory_bytes;
            self.factor_update.get_or_insert_with(|| FactorUpdate::new(max_bytes, nonzeros));
        }
        if order >= MIN_ORDER && 2 * entries > nonzeros {
            self.factor_update.iter_mut().for_each(FactorUpdate::expect_bulk_changes);
            self.warm.expire_factor();
        }
    }

    /// Updates what depends on the values of `A`, and returns how many of them have changed.
    fn matrix_replaced(&mut self, previous: &[f64]) -> usize {
        let matrix = self.system.matrix();
        let (mut count, mut perturbation) = (0, 0.0);
        for (old, new) in previous.iter().zip(matrix.stored_rows().values) {
            count += u64::from(old != new);
            perturbation += (new - old).abs();
        }
        self.pending.iter_mut().for_each(|pending| pending.change_log.invalidate());
        self.class_tracker.values_replaced(matrix);
        self.proof.values_replaced(matrix.stored_rows(), count);
        self.norm_estimate.entries_changed(count as usize, perturbation);
        self.warm.values_replaced(count, matrix.order());
        self.factor_update.iter_mut().for_each(|it| it.values_replaced(count));
        self.replace_row_stats(previous);
        count as usize
    }
}

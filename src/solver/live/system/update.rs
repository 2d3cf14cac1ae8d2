//! Applies an update: validates all of its edits, then writes them to `A`, `b` and `r`.

use super::{AppliedUpdate, EntryChange, INVERSE_SLACK, LiveSystem, MAX_OVERLAY_SCAN, RhsChange};
use crate::live::system::matrix::Slot;
use crate::types::update::{
    EditError, EntryIndex, PlannedEdit, RhsIndex, Update, UpdateError, UpdateField, plan_edits,
    push_error,
};

/// The largest tolerated ratio of a row's peak intermediate residual to the size of the result.
/// Beyond it, cancellation has lost too many digits and the row's residual is recomputed.
const MAX_CANCELLATION: f64 = 64.0;

impl LiveSystem {
    /// Applies an update atomically and adjusts `r`.
    ///
    /// Each edit costs O(1), plus a binary search in its row and column, plus sorting if the edits
    /// are unsorted. The overlay is merged when that pays off: O(nnz) once per nnz / 16 new
    /// entries.
    ///
    /// # Errors
    /// Returns the errors of the invalid edits, at most
    /// [`MAX_ERRORS`](crate::types::update::MAX_ERRORS). Nothing is changed in that case.
    pub fn apply(&mut self, update: &Update) -> Result<AppliedUpdate, Vec<UpdateError>> {
        let mut errors = vec![];
        let rhs = self.plan_rhs(update, &mut errors);
        let entries = self.plan_entries(update, &mut errors);
        if !errors.is_empty() {
            return Err(errors);
        }
        let applied = AppliedUpdate {
            rhs: rhs.into_iter().map(|planned| self.set_rhs(planned)).collect(),
            entries: entries.into_iter().map(|planned| self.set_entry(planned)).collect(),
        };
        if self.matrix.should_merge() {
            self.merge();
        }
        Ok(applied)
    }

    fn plan_rhs(
        &self,
        update: &Update,
        errors: &mut Vec<UpdateError>,
    ) -> Vec<PlannedEdit<RhsIndex, ()>> {
        let order = self.order();
        let check = |position: RhsIndex| check_row(position.row, order);
        plan_edits(
            UpdateField::Rhs,
            update.rhs(),
            check,
            |position| ((), self.rhs[position.row]),
            errors,
        )
    }

    fn plan_entries(
        &self,
        update: &Update,
        errors: &mut Vec<UpdateError>,
    ) -> Vec<PlannedEdit<EntryIndex, Slot>> {
        let order = self.order();
        let check = |position: EntryIndex| {
            check_row(position.row, order)?;
            match position.col < order {
                true => Ok(()),
                false => Err(EditError::ColOutOfRange { col: position.col, order }),
            }
        };
        let find = |position: EntryIndex| self.matrix.locate(position.row, position.col);
        let mut planned = plan_edits(UpdateField::Entries, update.entries(), check, find, errors);
        // Setting an absent entry to zero is a no-op.
        planned.retain(|planned| planned.slot != Slot::Absent || planned.value != 0.0);
        let capacity = self.matrix.max_entries() - self.matrix.nonzeros();
        let mut new = planned.iter().filter(|planned| planned.slot == Slot::Absent);
        if let Some(first_excess) = new.nth(capacity) {
            let position = first_excess.position;
            let index = update.entries().iter().position(|edit| edit.position == position);
            let index = index.expect("every planned edit comes from the update");
            let error = EditError::TooManyEntries { max_entries: self.matrix.max_entries() };
            push_error(errors, UpdateError { field: UpdateField::Entries, index, error });
        }
        planned
    }

    fn set_rhs(&mut self, planned: PlannedEdit<RhsIndex, ()>) -> RhsChange {
        let (row, old, new) = (planned.position.row, planned.current, planned.value);
        self.rhs[row] = new;
        self.rhs_max_bound = self.rhs_max_bound.max(new.abs());
        self.nodes[row].digest.update_rhs(old, new);
        self.update_residual(row, new - old, new.abs());
        RhsChange { row, old, new }
    }

    fn set_entry(&mut self, planned: PlannedEdit<EntryIndex, Slot>) -> EntryChange {
        let (EntryIndex { row, col }, old, new) =
            (planned.position, planned.current, planned.value);
        let is_new = planned.slot == Slot::Absent;
        self.matrix.set(row, col, planned.slot, new);
        self.sliced.row_changed(row);
        self.nodes[row].digest.update_entry(col, old, new);
        if is_new {
            self.nodes[col].mark_overlaid();
            raise_max_len(
                &mut self.max_row_entries,
                self.matrix.row_len_up_to(row, MAX_OVERLAY_SCAN),
            );
            let column_len = self.matrix.column_len_up_to(col, MAX_OVERLAY_SCAN);
            raise_max_len(&mut self.max_column_entries, column_len);
        }
        if row == col {
            self.nodes[row].set_diagonal(new);
            self.growth = self.growth.max(self.column_growth(col));
        } else {
            let growth = (new * self.nodes[col].inverse_diagonal()).abs() * INVERSE_SLACK;
            self.growth = self.growth.max(growth);
        }
        let x = self.nodes[col].x;
        self.update_residual(row, (old - new) * x, (new * x).abs());
        EntryChange { row, col, old, new, is_new }
    }

    /// Computes `r[row] += change`, or recomputes the row's residual if that would lose digits.
    /// `size` is the magnitude of the new term in `b` or `A x`.
    fn update_residual(&mut self, row: usize, change: f64, size: f64) {
        let node = &mut self.nodes[row];
        let magnitude = node.r.abs() + change.abs();
        node.r += change;
        self.resume_point = None;
        let result_size = node.r.abs() + size;
        // False for NaN, so that the row is recomputed.
        let is_safe = self.record_peak(row, magnitude) <= MAX_CANCELLATION * result_size;
        if is_safe {
            self.peak_magnitude = self.peak_magnitude.max(magnitude);
            self.drift += 4.0 * f64::EPSILON * magnitude;
        } else {
            self.recompute_row(row);
        }
        self.update_active(row);
    }
}

/// Updates `max`, a bound on the longest row or column of `A`, after an entry was inserted: raises
/// it to the new `length`, or by one if that is unknown.
fn raise_max_len(max: &mut usize, length: Option<usize>) {
    *max = length.map_or(*max + 1, |length| length.max(*max));
}

fn check_row(row: usize, order: usize) -> Result<(), EditError> {
    match row < order {
        true => Ok(()),
        false => Err(EditError::RowOutOfRange { row, order }),
    }
}

//! Validation of an update. Its result is the net change of each position.

use crate::types::update::{
    BIndex, EditError, EntryIndex, PlannedEdit, Update, UpdateError, UpdateField, plan_edits,
    push_error,
};

/// The largest number of entries of a matrix that accepts updates.
pub(crate) const MAX_ENTRIES: usize = (1 << 31) - 1;

/// Changes of `b` and of `A`. Each position occurs once, in ascending order.
#[derive(Debug, Clone, Default)]
pub(crate) struct Edits {
    pub b: Vec<PlannedEdit<BIndex, ()>>,
    /// The slot is whether the entry was stored before.
    pub entries: Vec<PlannedEdit<EntryIndex, bool>>,
}

impl Edits {
    /// Validates `update` for the system with the right-hand side `b`, whose stored entries are
    /// given by `entry`. It has `nonzeros` of them, and may grow to `max_entries`.
    ///
    /// # Errors
    /// Returns the errors of the invalid edits.
    pub(crate) fn plan(
        update: &Update,
        b: &[f64],
        entry: impl Fn(usize, usize) -> Option<f64>,
        nonzeros: usize,
        max_entries: usize,
    ) -> Result<Self, Vec<UpdateError>> {
        let order = b.len();
        let mut errors = vec![];
        let check_row =
            |row| if row < order { Ok(()) } else { Err(EditError::RowOutOfRange { row, order }) };

        let check = |BIndex { row }| check_row(row);
        let find = |BIndex { row }| ((), b[row]);
        let b = plan_edits(UpdateField::B, &update.b(), check, find, &mut errors);

        let check = |EntryIndex { row, col }| match check_row(row) {
            Ok(()) if col >= order => Err(EditError::ColOutOfRange { col, order }),
            checked => checked,
        };
        let find =
            |EntryIndex { row, col }| entry(row, col).map_or((false, 0.0), |value| (true, value));
        let mut entries =
            plan_edits(UpdateField::Entries, &update.entries(), check, find, &mut errors);
        entries.retain(|edit| edit.slot || edit.value != 0.0);

        let mut new = entries.iter().filter(|edit| !edit.slot);
        if let Some(excess) = new.nth(max_entries.saturating_sub(nonzeros)) {
            let index = update.entries().iter().position(|edit| edit.position == excess.position);
            let index = index.expect("every planned edit comes from the update");
            let error = EditError::TooManyEntries { max_entries };
            push_error(&mut errors, UpdateError { field: UpdateField::Entries, index, error });
        }
        if errors.is_empty() { Ok(Self { b, entries }) } else { Err(errors) }
    }

    /// Drops the edits that change no value.
    pub(crate) fn retain_changes(&mut self) {
        self.b.retain(|edit| edit.value != edit.current);
        self.entries.retain(|edit| edit.value != edit.current);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.b.is_empty() && self.entries.is_empty()
    }

    /// Returns the edited rows. A row can occur more than once.
    pub(crate) fn rows(&self) -> impl Iterator<Item = usize> {
        let entries = self.entries.chunk_by(|a, b| a.position.row == b.position.row);
        let b_rows = self.b.iter().map(|edit| edit.position.row);
        b_rows.chain(entries.map(|group| group[0].position.row))
    }

    /// Turns these edits into those that undo them.
    pub(crate) fn reverse(&mut self) {
        self.b.iter_mut().for_each(|edit| std::mem::swap(&mut edit.current, &mut edit.value));
        self.entries.iter_mut().for_each(|edit| std::mem::swap(&mut edit.current, &mut edit.value));
    }
}

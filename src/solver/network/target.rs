//! [`Target`]: the system to which a network applies its translated updates.

use crate::driver::Driver;
use crate::system::{Edits, MAX_ENTRIES, Storage};
use crate::types::update::{EntryIndex, Update, UpdateError};

/// A system that is being solved, or one on which a log is replayed.
pub(crate) trait Target {
    fn b(&self) -> &[f64];

    fn entry(&self, row: usize, col: usize) -> Option<f64>;

    /// Returns the stored entries in the rows and columns `nodes`, which ascend. Some may repeat.
    fn incident_entries(&mut self, nodes: &[u32]) -> Vec<EntryIndex>;

    /// Pads the system with the identity to `order` unknowns and applies `update`, atomically.
    fn apply(&mut self, update: &Update, order: usize) -> Result<(), Vec<UpdateError>>;
}

impl Target for Driver {
    fn b(&self) -> &[f64] {
        self.b()
    }

    fn entry(&self, row: usize, col: usize) -> Option<f64> {
        self.entry(row, col)
    }

    fn incident_entries(&mut self, nodes: &[u32]) -> Vec<EntryIndex> {
        self.incident_entries(nodes)
    }

    fn apply(&mut self, update: &Update, order: usize) -> Result<(), Vec<UpdateError>> {
        if order > self.order() {
            self.grow_for(update, order)?;
        }
        self.apply(update)
    }
}

/// A replay is abandoned after an error, so it need not undo the padding.
impl Target for Storage {
    fn b(&self) -> &[f64] {
        self.b()
    }

    fn entry(&self, row: usize, col: usize) -> Option<f64> {
        self.get(row, col)
    }

    fn incident_entries(&mut self, nodes: &[u32]) -> Vec<EntryIndex> {
        self.build_columns();
        nodes.iter().flat_map(|&node| self.row_and_column(node as usize)).collect()
    }

    fn apply(&mut self, update: &Update, order: usize) -> Result<(), Vec<UpdateError>> {
        if order > self.order() {
            *self = Self::new(self.rebuilt(order));
        }
        let entry = |row, col| self.get(row, col);
        let edits = Edits::plan(update, self.b(), entry, self.nonzeros(), MAX_ENTRIES)?;
        for edit in &edits.b {
            self.b_mut()[edit.position.row] = edit.value;
        }
        for edit in &edits.entries {
            self.set(edit.position.row, edit.position.col, edit.value);
        }
        Ok(())
    }
}

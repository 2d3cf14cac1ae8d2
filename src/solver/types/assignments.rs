//! New values for many entries of `A` and `b`, as flat arrays.

use super::update::{BIndex, Change, Edit, EntryIndex};

/// New values for entries of `b` and `A`, as flat arrays: the bulk form of [`set_b`] and
/// [`set_entry`]. See [`Update::with_assignments`].
///
/// [`set_b`]: crate::Update::set_b
/// [`set_entry`]: crate::Update::set_entry
/// [`Update::with_assignments`]: crate::Update::with_assignments
#[derive(Debug, Clone, Default, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Assignments {
    b: Vec<(u32, f64)>,
    entries: Vec<(u32, u32, f64)>,
}

impl Assignments {
    /// Creates assignments from pairs `(row, value)` for `b`, and triplets `(row, col, value)` for
    /// `A`. The last value for a position takes effect.
    pub fn new(b: Vec<(u32, f64)>, entries: Vec<(u32, u32, f64)>) -> Self {
        Self { b, entries }
    }

    /// Returns the pairs `(row, value)` for `b`.
    pub fn b(&self) -> &[(u32, f64)] {
        &self.b
    }

    /// Returns the triplets `(row, col, value)` for `A`.
    pub fn entries(&self) -> &[(u32, u32, f64)] {
        &self.entries
    }

    pub(crate) fn len(&self) -> usize {
        self.b.len() + self.entries.len()
    }

    pub(super) fn b_edits(&self) -> impl Iterator<Item = Edit<BIndex>> {
        self.b.iter().map(|&(row, value)| assignment(BIndex { row: row as usize }, value))
    }

    pub(super) fn entry_edits(&self) -> impl Iterator<Item = Edit<EntryIndex>> {
        self.entries.iter().map(|&(row, col, value)| {
            assignment(EntryIndex { row: row as usize, col: col as usize }, value)
        })
    }
}

fn assignment<Position>(position: Position, value: f64) -> Edit<Position> {
    Edit { position, change: Change::Set(value), old_value: None }
}

//! The stored form of an update's edits of `A` and `b`.

use serde::{Deserialize, Serialize};
use weir_solver::advanced::{BIndex, Edit, EntryIndex};
use weir_solver::{Assignments, Change};

use super::RecordError;
use super::values::{Array, IndexedValues};

/// The stored index of a position that was given by label, which is `usize::MAX` in an update.
const BY_LABEL: u32 = u32::MAX;

/// A table of edits of either `b` or `A`.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct StoredEdits {
    rows: Array<'static, u32>,
    /// Empty for `b`.
    #[serde(skip_serializing_if = "Array::is_empty")]
    cols: Array<'static, u32>,
    values: Array<'static, f64>,
    /// 1 if the value is added, and 0 if it is set.
    adds: Array<'static, u8>,
    #[serde(skip_serializing_if = "IndexedValues::is_empty")]
    old_values: IndexedValues,
}

#[derive(Serialize, Deserialize)]
pub(super) struct StoredAssignments {
    b: IndexedValues,
    /// This field and the next two are a table of entries of `A`.
    rows: Array<'static, u32>,
    cols: Array<'static, u32>,
    values: Array<'static, f64>,
}

impl StoredEdits {
    pub(super) fn of_b(edits: &[Edit<BIndex>]) -> Self {
        let rows = edits.iter().map(|edit| store_index(edit.position.row)).collect();
        Self::new(rows, Array::default(), edits)
    }

    pub(super) fn of_entries(edits: &[Edit<EntryIndex>]) -> Self {
        let rows = edits.iter().map(|edit| store_index(edit.position.row)).collect();
        let cols = edits.iter().map(|edit| store_index(edit.position.col)).collect();
        Self::new(rows, cols, edits)
    }

    fn new<Position>(
        rows: Array<'static, u32>,
        cols: Array<'static, u32>,
        edits: &[Edit<Position>],
    ) -> Self {
        let value = |edit: &Edit<Position>| match edit.change {
            Change::Set(value) | Change::Add(value) => value,
        };
        let adds = |edit: &Edit<Position>| u8::from(matches!(edit.change, Change::Add(_)));
        Self {
            rows,
            cols,
            values: edits.iter().map(value).collect(),
            adds: edits.iter().map(adds).collect(),
            old_values: IndexedValues::from_column(edits.iter().map(|edit| edit.old_value)),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    pub(super) fn into_b(self) -> Result<Vec<Edit<BIndex>>, RecordError> {
        self.decode(|_, row| BIndex { row })
    }

    pub(super) fn into_entries(mut self) -> Result<Vec<Edit<EntryIndex>>, RecordError> {
        let cols = std::mem::take(&mut self.cols).into_column(self.rows.len())?;
        self.decode(|edit, row| EntryIndex { row, col: load_index(cols[edit]) })
    }

    /// `position` receives the index of an edit, and its row.
    fn decode<Position>(
        self,
        position: impl Fn(usize, usize) -> Position,
    ) -> Result<Vec<Edit<Position>>, RecordError> {
        let rows = self.rows.into_vec();
        let values = self.values.into_column(rows.len())?;
        let adds = self.adds.into_column(rows.len())?;
        let old_values = self.old_values.into_column(rows.len())?;

        let edit = |index: usize| Edit {
            position: position(index, load_index(rows[index])),
            change: match adds[index] {
                0 => Change::Set(values[index]),
                _ => Change::Add(values[index]),
            },
            old_value: old_values[index],
        };
        Ok((0..rows.len()).map(edit).collect())
    }
}

impl StoredAssignments {
    pub(super) fn new(assignments: &Assignments) -> Self {
        let entries = assignments.entries();
        Self {
            b: assignments.b().iter().copied().collect(),
            rows: entries.iter().map(|&(row, _, _)| row).collect(),
            cols: entries.iter().map(|&(_, col, _)| col).collect(),
            values: entries.iter().map(|&(_, _, value)| value).collect(),
        }
    }

    pub(super) fn decode(self) -> Result<Assignments, RecordError> {
        let rows = self.rows.into_vec();
        let cols = self.cols.into_column(rows.len())?;
        let values = self.values.into_column(rows.len())?;
        let entries = (0..rows.len()).map(|index| (rows[index], cols[index], values[index]));
        Ok(Assignments::new(self.b.into_pairs()?, entries.collect()))
    }
}

/// An index that does not fit is out of range for every system, and remains so. Only a feed, which
/// has no system, stores such an update.
fn store_index(index: usize) -> u32 {
    u32::try_from(index).unwrap_or(BY_LABEL)
}

fn load_index(index: u32) -> usize {
    if index == BY_LABEL { usize::MAX } else { index as usize }
}

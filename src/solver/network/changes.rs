//! [`Changes`]: the edits of values in an update, validated and with indices in place of names.
//!
//! Nothing here changes the network. `plan.rs` applies the result, and a what-if case only reads it.

use std::borrow::Cow;
use std::collections::BTreeMap;

use super::edges::{EdgeValues, lookup};
use super::inputs::{InputChanges, Place};
use super::topology::Terminals;
use super::{Direction, Network, check_value};
use crate::error::{Diagnosis, Error};
use crate::types::network::{
    Coordinate, EdgeChange, Id, Limits, NetworkEdits, NetworkError, NetworkField,
};
use crate::types::update::{
    BIndex, Change, Edit, EditError, EntryIndex, Update, UpdateField, plan_edits,
};

/// The new values that an update assigns. Each list is sorted by position.
#[derive(Debug, Default)]
pub(crate) struct Changes {
    pub edges: Vec<(u32, EdgeValues)>,
    /// The shifts of edges as they were given.
    pub shifts: Vec<(u32, f64)>,
    /// Entries of the injection or, without edges, of `b`.
    pub b: Vec<(u32, f64)>,
    pub entries: Vec<(EntryIndex, f64)>,
    /// The limits of outputs, in a what-if case.
    pub limits: Vec<(u32, Limits)>,
    /// The other fields include the effect of these.
    pub inputs: InputChanges,
}

/// The edges that the edits so far have changed, by index.
#[derive(Default)]
struct EditedEdges {
    values: BTreeMap<u32, EdgeValues>,
    shifts: BTreeMap<u32, f64>,
}

impl Network {
    /// Validates the edits of edges, `b`, `A` and inputs. `current_b` and `current_entry` return the
    /// values before the update. `removed` has the places with inputs that it may have removed.
    pub(crate) fn changes(
        &self,
        update: &Update,
        removed: Vec<Place>,
        current_b: impl Fn(usize) -> f64,
        current_entry: impl Fn(EntryIndex) -> f64,
    ) -> Result<Changes, Error> {
        if !self.involves_inputs(update) {
            return self.own_changes(update, current_b, current_entry);
        }

        let current = |place: &Place| match *place {
            Place::B(row) => current_b(row as usize),
            Place::Entry(row, col) => {
                current_entry(EntryIndex { row: row as usize, col: col as usize })
            }
            Place::Edge(_) => unreachable!("the network has the weights"),
        };
        let own = |place: Place| self.inputs.own(&place).unwrap_or_else(|| current(&place));
        let own_b = |row| own(Place::B(row as u32));
        let mut changes = self.own_changes(update, own_b, |position| own(position.into()))?;

        let no_edits = NetworkEdits::default();
        let edits = update.network_edits().unwrap_or(&no_edits);
        self.combine_with_inputs(edits, removed, current, &mut changes)?;
        Ok(changes)
    }

    /// Returns whether the system has inputs, or `update` edits any.
    pub(super) fn involves_inputs(&self, update: &Update) -> bool {
        self.has_inputs() || update.input_edits().is_some()
    }

    /// Validates the edits of edges, `b` and `A`, as if there were no inputs.
    fn own_changes(
        &self,
        update: &Update,
        current_b: impl Fn(usize) -> f64,
        current_entry: impl Fn(EntryIndex) -> f64,
    ) -> Result<Changes, Error> {
        if self.has_edges() && update.edits_matrix() {
            return Err(matrix_edit_error().into());
        }
        let edge_changes = self.edge_changes(update)?;
        let update = self.resolve_labels(update)?;

        let order = self.order;
        let check_row =
            |row| if row < order { Ok(()) } else { Err(EditError::RowOutOfRange { row, order }) };
        let mut errors = vec![];

        let check_b = |BIndex { row }| check_row(row);
        let find_b = |BIndex { row }| ((), current_b(row));
        let b_edits = plan_edits(UpdateField::B, &update.b(), check_b, find_b, &mut errors);

        let check_entry = |EntryIndex { row, col }| {
            check_row(row)?;
            if col < order { Ok(()) } else { Err(EditError::ColOutOfRange { col, order }) }
        };
        let find_entry = |position| ((), current_entry(position));
        let entry_edits = plan_edits(
            UpdateField::Entries,
            &update.entries(),
            check_entry,
            find_entry,
            &mut errors,
        );
        if !errors.is_empty() {
            return Err(Diagnosis::Update(errors).into());
        }

        // A grounded node absorbs any flow, so its entry of `b` is ignored.
        let b = b_edits.iter().map(|edit| (edit.position.row as u32, edit.value));
        let b = b.filter(|&(node, _)| self.potential(node).is_none()).collect();
        let entries = entry_edits.iter().map(|edit| (edit.position, edit.value)).collect();
        Ok(Changes { b, entries, ..edge_changes })
    }

    /// Validates the edits of edges. Any such edit is an error if the system has no edges.
    pub(super) fn edge_changes(&self, update: &Update) -> Result<Changes, NetworkError> {
        let Some(edits) = update.network_edits() else { return Ok(Changes::default()) };

        let mut edited = EditedEdges::default();
        for (index, &(ref id, weight, offset)) in edits.edges.iter().enumerate() {
            let shift = lookup(&edits.shifts, index as u32);
            self.add_edge_change(id, EdgeChange { weight, shift, offset }, &mut edited)
                .map_err(|error| error.at(NetworkField::EdgeEdits, index))?;
        }

        Ok(Changes {
            edges: Vec::from_iter(edited.values),
            shifts: Vec::from_iter(edited.shifts),
            ..Changes::default()
        })
    }

    /// Validates a `change` of the edge `id`, and adds it to `edited`.
    fn add_edge_change(
        &self,
        id: &Id,
        change: EdgeChange,
        edited: &mut EditedEdges,
    ) -> Result<(), NetworkError> {
        // The sign of an offset or a shift depends on the direction of the edge.
        let is_directed = change.offset.is_some() || change.shift.is_some();
        let direction = if is_directed { Direction::Given } else { Direction::Either };
        let edges = self.require_edges()?;
        let edge = self.edge(id, direction)?;

        let values = edited.values.entry(edge as u32).or_insert(edges.values[edge]);
        if let Some(weight) = change.weight {
            values.weight = check_value(weight)?;
        }
        if let Some(offset) = change.offset {
            values.offset = check_value(offset)?;
        }
        if let Some(shift) = change.shift {
            edited.shifts.insert(edge as u32, check_value(shift)?);
            values.shift = self.total_shift(Terminals { shift, ..edges.topology.terminals[edge] });
        }
        Ok(())
    }

    /// Returns the edits of `A` and `b`, with indices in place of labels.
    ///
    /// # Errors
    /// Fails if a label does not exist, or a position is vacant.
    pub(super) fn resolve_labels<'u>(
        &self,
        update: &'u Update,
    ) -> Result<Cow<'u, Update>, NetworkError> {
        if self.has_vacancies() {
            self.check_edits_avoid_vacancies(update)?;
        }
        map_labels(update, |label| self.unknown(&label.into()))
    }

    /// Fails if an edit refers to a vacant position, unless it leaves `b` at 0 there.
    fn check_edits_avoid_vacancies(&self, update: &Update) -> Result<(), NetworkError> {
        for (index, edit) in update.b().iter().enumerate() {
            if !matches!(edit.change, Change::Set(0.0) | Change::Add(0.0)) {
                self.check_occupied(edit.position.row)
                    .map_err(|error| error.at(NetworkField::BEdits, index))?;
            }
        }

        for (index, edit) in update.entries().iter().enumerate() {
            for position in [edit.position.row, edit.position.col] {
                self.check_occupied(position)
                    .map_err(|error| error.at(NetworkField::Entries, index))?;
            }
        }
        Ok(())
    }

    /// Returns the edits of `A` and `b` without validating them. A label that does not exist yet gets
    /// an index that is out of range.
    pub fn index_edits<'u>(&self, update: &'u Update) -> Cow<'u, Update> {
        let find = |label: &str| self.labels.as_ref().and_then(|labels| labels.find(label));
        let indexed = map_labels(update, |label| Ok(find(label).unwrap_or(usize::MAX)));
        indexed.unwrap_or(Cow::Borrowed(update))
    }
}

/// Returns the edits of `A` and `b` of `update`, with the index that `find` returns for each label.
fn map_labels(
    update: &Update,
    find: impl Fn(&str) -> Result<usize, NetworkError>,
) -> Result<Cow<'_, Update>, NetworkError> {
    let Some(edits) = update.network_edits() else { return Ok(Cow::Borrowed(update)) };
    let mut b = update.b().into_owned();
    let mut entries = update.entries().into_owned();

    for &(coordinate, index, ref label) in &edits.labels {
        let entry = entries.get_mut(index).map(|Edit { position, .. }| position);
        let (field, placeholder) = match coordinate {
            Coordinate::B => {
                (NetworkField::BEdits, b.get_mut(index).map(|edit| &mut edit.position.row))
            }
            Coordinate::Row => (NetworkField::Entries, entry.map(|position| &mut position.row)),
            Coordinate::Col => (NetworkField::Entries, entry.map(|position| &mut position.col)),
        };

        let unknown = find(label).map_err(|error| error.at(field, index))?;
        let Some(placeholder) = placeholder else {
            return Err(NetworkError::new("an edit", "only its label").at(field, index));
        };
        *placeholder = unknown;
    }
    Ok(Cow::Owned(Update::from_edits(b, entries)))
}

pub(crate) fn matrix_edit_error() -> NetworkError {
    let expected = "edits of edges, because they define this system's matrix";
    NetworkError::new(expected, "an edit of the matrix").at(NetworkField::Entries, 0)
}

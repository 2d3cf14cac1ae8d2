//! The values that an update sets, each as the update refers to it.

use std::borrow::Cow;
use std::collections::BTreeMap;

use weir_solver::advanced::{Coordinate, Edit, OutputEdit, UpdateParts};
use weir_solver::{Change, EdgeChange, Id, NetworkEdits, Update};

/// The numbers of the variants are part of stored hashes.
#[derive(Clone, Copy)]
pub(super) enum Field {
    B,
    Entry,
    Weight,
    Offset,
    Shift,
    Limits,
    Input,
}

/// A value that an update sets.
pub(super) struct Target<'a> {
    pub field: Field,
    pub keys: [Key<'a>; 2],
}

#[derive(Clone, Copy)]
pub(super) enum Key<'a> {
    None,
    Index(usize),
    Name(&'a str),
}

impl<'a> Target<'a> {
    /// The number of different [forms](Self::form).
    pub(super) const FORMS: u8 = 9;

    fn of_input(name: &'a str) -> Self {
        Self { field: Field::Input, keys: [Key::Name(name), Key::None] }
    }

    fn of_id(field: Field, id: &'a Id) -> Self {
        let keys = match id {
            Id::Index(index) => [Key::Index(*index), Key::None],
            Id::Name(name) => [Key::Name(name), Key::None],
            Id::Pair(ends) => {
                let [from, to] = &**ends;
                [Key::Name(from.min(to)), Key::Name(from.max(to))]
            }
        };
        Self { field, keys }
    }

    /// Returns how the target is written. An index and a name may be the same target.
    pub(super) fn form(&self) -> u8 {
        let [first, second] = self.keys.map(|key| match key {
            Key::None => 0,
            Key::Index(_) => 1,
            Key::Name(_) => 2,
        });
        3 * first + second
    }
}

/// The labels of an update's edits of `A` and `b`.
struct Labels<'a>(BTreeMap<(u8, usize), &'a str>);

impl<'a> Labels<'a> {
    fn of(update: &'a Update) -> Self {
        let labels = update.network_edits().into_iter().flat_map(|edits| &edits.labels);
        Self(
            labels
                .map(|(coordinate, edit, label)| ((*coordinate as u8, *edit), &**label))
                .collect(),
        )
    }

    fn key(&self, coordinate: Coordinate, edit: usize, index: usize) -> Key<'a> {
        self.0.get(&(coordinate as u8, edit)).map_or(Key::Index(index), |label| Key::Name(label))
    }

    fn b(&self, edit: usize, row: usize) -> Target<'a> {
        Target { field: Field::B, keys: [self.key(Coordinate::B, edit, row), Key::None] }
    }

    fn entry(&self, edit: usize, row: usize, col: usize) -> Target<'a> {
        let keys = [self.key(Coordinate::Row, edit, row), self.key(Coordinate::Col, edit, col)];
        Target { field: Field::Entry, keys }
    }
}

pub(super) fn for_each_assignment(update: &Update, mut visit: impl FnMut(&Target<'_>)) {
    let labels = Labels::of(update);
    for (index, edit) in update.b().iter().enumerate() {
        if let Change::Set(_) = edit.change {
            visit(&labels.b(index, edit.position.row));
        }
    }
    for (index, edit) in update.entries().iter().enumerate() {
        if let Change::Set(_) = edit.change {
            visit(&labels.entry(index, edit.position.row, edit.position.col));
        }
    }

    let Some(edits) = update.network_edits() else { return };
    for (edge, weight, offset) in &edits.edges {
        for (field, value) in [(Field::Weight, weight), (Field::Offset, offset)] {
            if value.is_some() {
                visit(&Target::of_id(field, edge));
            }
        }
    }
    for &(edit, _) in &edits.shifts {
        visit(&Target::of_id(Field::Shift, &edits.edges[edit as usize].0));
    }
    for edit in &edits.outputs {
        if let OutputEdit::Limits(output, _) = edit {
            visit(&Target::of_id(Field::Limits, output));
        }
    }
    // Inputs with a time are ordered by that, across all senders.
    for (name, _) in edits.inputs.set.iter().filter(|_| edits.inputs.time.is_none()) {
        visit(&Target::of_input(name));
    }
}

/// Returns `update` without the assignments that fail `keep`. A compare-and-set checks itself.
pub(super) fn retain_assignments(
    update: &Update,
    mut keep: impl FnMut(&Target<'_>) -> bool,
) -> Update {
    let labels = Labels::of(update);
    let mut remaining = Update::new();
    let id = |key: Key<'_>| match key {
        Key::Name(name) => Id::from(name),
        Key::Index(index) => Id::Index(index),
        Key::None => unreachable!("an edit has a position"),
    };

    for (index, edit) in update.b().iter().enumerate() {
        let target = labels.b(index, edit.position.row);
        if !overwrites(edit) || keep(&target) {
            remaining.edit_b(id(target.keys[0]), edit.change, edit.old_value);
        }
    }
    for (index, edit) in update.entries().iter().enumerate() {
        let target = labels.entry(index, edit.position.row, edit.position.col);
        if !overwrites(edit) || keep(&target) {
            let [row, col] = target.keys.map(id);
            remaining.edit_entry(row, col, edit.change, edit.old_value);
        }
    }

    let Some(edits) = update.network_edits() else { return remaining };
    let shifts = BTreeMap::from_iter(edits.shifts.iter().copied());
    for ((edge, weight, offset), index) in edits.edges.iter().zip(0..) {
        let mut kept =
            |field, value: Option<f64>| value.filter(|_| keep(&Target::of_id(field, edge)));
        let change = EdgeChange {
            weight: kept(Field::Weight, *weight),
            shift: kept(Field::Shift, shifts.get(&index).copied()),
            offset: kept(Field::Offset, *offset),
        };
        if change != EdgeChange::default() {
            remaining.edit_edge(edge.clone(), change);
        }
    }

    let outputs = edits.outputs.iter().filter(|edit| match edit {
        OutputEdit::Limits(output, _) => keep(&Target::of_id(Field::Limits, output)),
        OutputEdit::Replace(_) => true,
    });
    let outputs = outputs.cloned().collect();
    let mut inputs = edits.inputs.clone();
    inputs.set.retain(|(name, _)| edits.inputs.time.is_some() || keep(&Target::of_input(name)));
    let others = NetworkEdits {
        inputs,
        outputs,
        structure: edits.structure.clone(),
        ..NetworkEdits::default()
    };
    let empty = Update::new();
    remaining.append(UpdateParts { network: Some(Cow::Owned(others)), ..empty.parts() }.into());
    remaining
}

fn overwrites<Position>(edit: &Edit<Position>) -> bool {
    matches!(edit.change, Change::Set(_)) && edit.old_value.is_none()
}

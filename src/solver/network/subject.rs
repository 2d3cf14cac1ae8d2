//! [`Subject`]: a part of a system that an update can change, named as users know it.

use std::borrow::Cow;

use super::names::NoSuggestions;
use super::{Direction, Network};
use crate::types::input::InputEdits;
use crate::types::network::{Coordinate, EdgeChange, Id};
use crate::types::update::{Change, Update};

/// The kinds of [`Subject`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "serde", serde(rename_all = "snake_case"))]
pub enum SubjectKind {
    /// An input, with the entries and edges on which it acts.
    Input,
    /// An entry of `b`, without its inputs.
    B,
    /// An edge that was switched, added or removed, or has another weight, shift or offset.
    Edge,
    /// An entry of `A`, without its inputs.
    Entry,
    /// Anything else, such as a new definition of the output.
    Other,
}

/// An input, an edge, or an entry of `A` or `b`. Unlike an index, it survives changes of the structure.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Subject {
    /// What the name refers to.
    pub kind: SubjectKind,
    /// The name of an input or an edge, or an entry such as `b[town]` or `A[2, 3]`.
    pub name: String,
}

/// What an edit sets its subject to. Repeating it changes nothing.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum AssignedValue {
    /// That of an input or an entry.
    Number(f64),
    /// Those of an edge.
    Edge(EdgeChange),
}

impl AssignedValue {
    fn of(change: Change) -> Option<Self> {
        match change {
            Change::Set(value) => Some(Self::Number(value)),
            Change::Add(_) => None,
        }
    }
}

impl Subject {
    pub(crate) fn new(kind: SubjectKind, name: &str) -> Self {
        Self { kind, name: name.to_owned() }
    }

    pub(crate) fn of_b(row: &Id) -> Self {
        Self { kind: SubjectKind::B, name: format!("b[{row}]") }
    }

    pub(crate) fn of_entry(row: &Id, col: &Id) -> Self {
        Self { kind: SubjectKind::Entry, name: format!("A[{row}, {col}]") }
    }

    /// Returns the subjects that `update` edits in a system with this `network`, each with its value if the
    /// edit is an assignment. O(edits · log n).
    pub fn edited_by(
        update: &Update,
        network: Option<&Network>,
    ) -> Vec<(Self, Option<AssignedValue>)> {
        let _guard = NoSuggestions::begin();
        let network = network.map_or_else(|| Cow::Owned(Network::empty(0)), Cow::Borrowed);
        let mut subjects = network.edited_values(update);
        let Some(edits) = update.network_edits() else { return subjects };

        let edge = |id| {
            let index = network.edge(id, Direction::Either).ok()?;
            Some(Self::new(SubjectKind::Edge, network.output_name(index)))
        };
        let mut shifts = edits.shifts.iter().peekable();
        for (position, (id, weight, offset)) in (0..).zip(&edits.edges) {
            let shift = shifts.next_if(|(item, _)| *item == position).map(|(_, shift)| *shift);
            let value = AssignedValue::Edge(EdgeChange { weight: *weight, shift, offset: *offset });
            subjects.extend(edge(id).map(|edge| (edge, Some(value))));
        }
        let removed = edits.structure.remove_edges.iter().filter_map(edge);
        let added =
            edits.structure.add_edges.iter().map(|edge| Self::new(SubjectKind::Edge, &edge.name));
        subjects.extend(removed.chain(added).map(|edge| (edge, None)));

        let InputEdits { remove, add, set, .. } = &edits.inputs;
        let input = |name: &String| Self::new(SubjectKind::Input, name);
        let defined = add.iter().map(|input| &input.name);
        subjects.extend(remove.iter().chain(defined).map(|name| (input(name), None)));
        subjects.extend(
            set.iter().map(|(name, value)| (input(name), Some(AssignedValue::Number(*value)))),
        );
        subjects
    }
}

impl Network {
    /// Returns the entries of `b` and `A` that `update` edits.
    fn edited_values(&self, update: &Update) -> Vec<(Subject, Option<AssignedValue>)> {
        let id = |index: usize| match self.labels().and_then(|labels| labels.get(index)) {
            Some(label) => Id::from(label.as_str()),
            None => Id::Index(index),
        };
        let edits_of_b = update.b();
        let mut rows = Vec::from_iter(edits_of_b.iter().map(|edit| id(edit.position.row)));
        let edits_of_matrix = update.entries();
        let entries =
            edits_of_matrix.iter().map(|edit| [edit.position.row, edit.position.col].map(id));
        let mut entries = Vec::from_iter(entries);

        for (coordinate, edit, label) in
            update.network_edits().iter().flat_map(|edits| &edits.labels)
        {
            let position = match coordinate {
                Coordinate::B => rows.get_mut(*edit),
                Coordinate::Row => entries.get_mut(*edit).map(|[row, _]| row),
                Coordinate::Col => entries.get_mut(*edit).map(|[_, col]| col),
            };
            if let Some(position) = position {
                *position = label.as_str().into();
            }
        }

        let entries = entries.iter().map(|[row, col]| Subject::of_entry(row, col));
        let changes = edits_of_b
            .iter()
            .map(|edit| edit.change)
            .chain(edits_of_matrix.iter().map(|edit| edit.change));
        rows.iter().map(Subject::of_b).chain(entries).zip(changes.map(AssignedValue::of)).collect()
    }
}

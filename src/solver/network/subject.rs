//! [`Subject`]: a part of a system that an update can change, named as users know it.

use std::borrow::Cow;

use super::names::NoSuggestions;
use super::{Direction, Network};
use crate::types::network::{Coordinate, Id};
use crate::types::update::Update;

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

    /// Returns the subjects that `update` edits in a system with this `network`. O(edits · log n).
    pub fn edited_by(update: &Update, network: Option<&Network>) -> Vec<Self> {
        let _guard = NoSuggestions::begin();
        let network = network.map_or_else(|| Cow::Owned(Network::empty(0)), Cow::Borrowed);
        let mut subjects = network.edited_values(update);
        let Some(edits) = update.network_edits() else { return subjects };

        let changed = edits.edges.iter().map(|(edge, ..)| edge);
        for id in changed.chain(&edits.structure.remove_edges) {
            let edge = network.edge(id, Direction::Either).ok();
            subjects
                .extend(edge.map(|edge| Self::new(SubjectKind::Edge, network.output_name(edge))));
        }
        let added = edits.structure.add_edges.iter();
        subjects.extend(added.map(|edge| Self::new(SubjectKind::Edge, &edge.name)));

        let inputs = &edits.inputs;
        let defined = inputs.add.iter().map(|input| &input.name);
        let names = inputs.set.iter().map(|(name, _)| name).chain(defined).chain(&inputs.remove);
        subjects.extend(names.map(|name| Self::new(SubjectKind::Input, name)));
        subjects
    }
}

impl Network {
    /// Returns the entries of `b` and `A` that `update` edits.
    fn edited_values(&self, update: &Update) -> Vec<Subject> {
        let id = |index: usize| match self.labels().and_then(|labels| labels.get(index)) {
            Some(label) => Id::from(label.as_str()),
            None => Id::Index(index),
        };
        let mut rows = Vec::from_iter(update.b().iter().map(|edit| id(edit.position.row)));
        let entries = update.entries();
        let entries = entries.iter().map(|edit| [edit.position.row, edit.position.col].map(id));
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
        rows.iter().map(Subject::of_b).chain(entries).collect()
    }
}

//! [`Subject`]: a part of a system that an update can change, named as users know it.

use super::inputs::Place;
use super::names::NoSuggestions;
use super::{Direction, Network};
use crate::system::Storage;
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
    /// The row of an entry, followed by its column if it is one of `A`.
    nodes: Vec<String>,
}

/// All that defines a [`Subject`] in one version. It differs from that of another if the subject has changed.
///
/// Its numbers are listed under names, such as the labels of nodes, because a replacement can renumber those.
#[derive(Debug, Clone, PartialEq)]
pub struct SubjectState(Vec<(String, f64)>);

impl Subject {
    pub(crate) fn new(kind: SubjectKind, name: &str) -> Self {
        Self { kind, name: name.to_owned(), nodes: vec![] }
    }

    pub(crate) fn of_b(row: &Id) -> Self {
        Self { kind: SubjectKind::B, name: format!("b[{row}]"), nodes: vec![row.to_string()] }
    }

    pub(crate) fn of_entry(row: &Id, col: &Id) -> Self {
        let nodes = vec![row.to_string(), col.to_string()];
        Self { kind: SubjectKind::Entry, name: format!("A[{row}, {col}]"), nodes }
    }
}

impl Network {
    /// Implements [`Replay::state_of`](super::Replay::state_of) for the `system` of this network.
    pub(super) fn state_of(&self, subject: &Subject, system: &Storage) -> Option<SubjectState> {
        let _guard = NoSuggestions::begin();
        let node = |position: usize| self.unknown_from_text(&subject.nodes[position]).ok();
        let value = match subject.kind {
            SubjectKind::Input => return self.state_of_input(&subject.name),
            SubjectKind::Edge => return self.state_of_edge(&subject.name),
            SubjectKind::Other => return None,
            SubjectKind::B => {
                let row = node(0)?;
                let b = self.edges.as_ref().map_or(system.b(), |edges| &edges.injection[..]);
                self.inputs.own(&Place::B(row as u32)).unwrap_or(b[row])
            }
            SubjectKind::Entry => {
                let row = node(0)?;
                let col = node(1)?;
                let own = self.inputs.own(&Place::Entry(row as u32, col as u32));
                own.or(system.get(row, col)).unwrap_or(0.0)
            }
        };
        Some(SubjectState(vec![(String::new(), value)]))
    }

    fn state_of_input(&self, name: &str) -> Option<SubjectState> {
        let label = |node: &u32| self.label(*node as usize);
        let describe = |(place, coefficient): &(Place, f64)| match place {
            Place::B(row) => (Subject::of_b(&label(row)).name, *coefficient),
            Place::Entry(row, col) => {
                (Subject::of_entry(&label(row), &label(col)).name, *coefficient)
            }
            Place::Edge(edge) => (edge.to_string(), *coefficient),
        };

        let declared = self.inputs.get(name)?;
        let mut numbers = Vec::from_iter(declared.terms.iter().map(describe));
        numbers.sort_by(|(place, _), (other, _)| place.cmp(other));
        numbers.push((String::new(), declared.value));
        Some(SubjectState(numbers))
    }

    /// Returns the state of the edge `name`, with its ends, of which a grounded one has no label.
    /// The weight is last.
    fn state_of_edge(&self, name: &str) -> Option<SubjectState> {
        let edges = self.edges.as_ref()?;
        let index = self.find_output(name)?;
        let values = edges.values.get(index)?;
        let describe = |node: u32| {
            let label = (node != edges.ground()).then(|| self.label(node as usize).to_string());
            (label.unwrap_or_default(), 0.0)
        };

        let ends = edges.topology.ends[index].map(describe);
        let values =
            [values.offset, values.shift, values.weight].map(|value| (String::new(), value));
        Some(SubjectState(ends.into_iter().chain(values).collect()))
    }

    /// Returns whether both networks have the edge `name`, and it differs at most in its weight.
    pub(crate) fn has_same_edge_but_for_weight(&self, other: &Self, name: &str) -> bool {
        let without_weight = |network: &Self| {
            let SubjectState(mut numbers) = network.state_of_edge(name)?;
            numbers.pop();
            Some(numbers)
        };
        without_weight(self).is_some_and(|own| Some(own) == without_weight(other))
    }

    /// Implements [`Replay::subjects_of`](super::Replay::subjects_of).
    pub(super) fn subjects_of(&self, update: &Update) -> Option<Vec<Subject>> {
        let _guard = NoSuggestions::begin();
        let mut subjects = self.edited_entries(update);
        let Some(edits) = update.network_edits() else { return Some(subjects) };
        let redefines_inputs = !(edits.inputs.add.is_empty() && edits.inputs.remove.is_empty());
        if redefines_inputs || edits.structure.first_field().is_some() {
            return None;
        }

        for (id, ..) in &edits.edges {
            let index = self.edge(id, Direction::Either).ok()?;
            subjects.push(Subject::new(SubjectKind::Edge, self.output_name(index)));
        }
        for (name, _) in &edits.inputs.set {
            subjects.push(Subject::new(SubjectKind::Input, name));
            for (place, _) in self.inputs.get(name)?.terms.iter() {
                if let Place::Edge(edge) = place {
                    subjects.push(Subject::new(SubjectKind::Edge, edge));
                }
            }
        }
        Some(subjects)
    }

    /// Returns the entries of `b` and `A` that `update` edits.
    fn edited_entries(&self, update: &Update) -> Vec<Subject> {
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
        rows.iter().map(Subject::of_b).chain(entries).collect()
    }
}

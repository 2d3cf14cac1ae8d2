//! [`Subject`]: a part of a system that an update can change, named as users know it.

use super::edges::EdgeValues;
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

/// An input, an edge, or an entry of `A` or `b`.
///
/// When versions are compared, the network of the last one names all subjects. The functions below take it
/// as `later`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Subject {
    /// What the name refers to.
    pub kind: SubjectKind,
    /// The name of an input or an edge, or an entry such as `b[town]` or `A[2, 3]`.
    pub name: String,
    /// The row of an entry in the later network, followed by its column if it is one of `A`.
    nodes: Vec<usize>,
}

/// All that defines a [`Subject`] in one version. It differs from that of another if the subject has changed.
#[derive(Debug, Clone, PartialEq)]
pub struct SubjectState(State);

#[derive(Debug, Clone, PartialEq)]
enum State {
    /// The value of an entry of `A` or `b`.
    Entry(f64),
    Input {
        value: f64,
        /// What the input acts on, unless the later network lacks it, with the coefficient.
        terms: Vec<(Option<Subject>, f64)>,
    },
    Edge {
        weight: f64,
        wiring: Wiring,
    },
}

/// An edge without its weight.
#[derive(Debug, Clone, PartialEq)]
struct Wiring {
    /// The position of each end in the later network, unless it was removed.
    ends: [Option<usize>; 2],
    offset: f64,
    shift: f64,
}

impl Subject {
    pub(crate) fn new(kind: SubjectKind, name: &str) -> Self {
        Self { kind, name: name.to_owned(), nodes: vec![] }
    }

    pub(crate) fn of_b(later: &Network, row: usize) -> Self {
        let name = format!("b[{}]", later.label(row));
        Self { kind: SubjectKind::B, name, nodes: vec![row] }
    }

    pub(crate) fn of_entry(later: &Network, row: usize, col: usize) -> Self {
        let name = format!("A[{}, {}]", later.label(row), later.label(col));
        Self { kind: SubjectKind::Entry, name, nodes: vec![row, col] }
    }
}

impl Network {
    /// Returns the position of `node` in another version of this network, if that has it. Nodes are matched
    /// by their labels if both versions have labels, and otherwise by their indices. O(log n).
    pub(crate) fn position_in(&self, other: &Self, node: usize) -> Option<usize> {
        if node >= self.order || self.is_vacant(node) {
            return None;
        }
        let _guard = NoSuggestions::begin();
        let id = if other.labels.is_some() { self.label(node) } else { Id::Index(node) };
        other.unknown(&id).ok()
    }

    /// Implements [`Replay::state_of`](super::Replay::state_of) for the `system` of this network.
    pub(super) fn state_of(
        &self,
        subject: &Subject,
        system: &Storage,
        later: &Self,
    ) -> Option<SubjectState> {
        let node = |index: usize| later.position_in(self, subject.nodes[index]);
        let state = match subject.kind {
            SubjectKind::Input => self.state_of_input(&subject.name, later)?,
            SubjectKind::Edge => {
                let (weight, wiring) = self.weight_and_wiring(&subject.name, later)?;
                State::Edge { weight, wiring }
            }
            SubjectKind::B => {
                let row = node(0)?;
                let b = self.edges.as_ref().map_or(system.b(), |edges| &edges.injection[..]);
                State::Entry(self.inputs.own(&Place::B(row as u32)).unwrap_or(b[row]))
            }
            SubjectKind::Entry => {
                let row = node(0)?;
                let col = node(1)?;
                let own = self.inputs.own(&Place::Entry(row as u32, col as u32));
                State::Entry(own.or(system.get(row, col)).unwrap_or(0.0))
            }
            SubjectKind::Other => return None,
        };
        Some(SubjectState(state))
    }

    fn state_of_input(&self, name: &str, later: &Self) -> Option<State> {
        let declared = self.inputs.get(name)?;
        let describe =
            |(place, coefficient): &(Place, f64)| (self.subject_at(place, later), *coefficient);

        let mut terms = Vec::from_iter(declared.terms.iter().map(describe));
        terms.sort_by(|(subject, _), (other, _)| subject.cmp(other));
        Some(State::Input { value: declared.value, terms })
    }

    fn subject_at(&self, place: &Place, later: &Self) -> Option<Subject> {
        let position = |node: &u32| self.position_in(later, *node as usize);
        Some(match place {
            Place::B(row) => Subject::of_b(later, position(row)?),
            Place::Entry(row, col) => Subject::of_entry(later, position(row)?, position(col)?),
            Place::Edge(edge) => Subject::new(SubjectKind::Edge, edge),
        })
    }

    fn weight_and_wiring(&self, edge: &str, later: &Self) -> Option<(f64, Wiring)> {
        let edges = self.edges.as_ref()?;
        let index = self.find_output(edge)?;
        let &EdgeValues { weight, offset, shift } = edges.values.get(index)?;

        // Ground follows the last node.
        let position = |node: u32| {
            if node == edges.ground() {
                Some(later.order)
            } else {
                self.position_in(later, node as usize)
            }
        };
        let ends = edges.topology.ends[index].map(position);
        Some((weight, Wiring { ends, offset, shift }))
    }

    /// Returns whether both networks have `edge`, and it differs at most in its weight.
    pub(crate) fn has_same_edge_but_for_weight(&self, later: &Self, edge: &str) -> bool {
        let wiring = |network: &Self| Some(network.weight_and_wiring(edge, later)?.1);
        wiring(self).is_some_and(|own| Some(own) == wiring(later))
    }

    /// Implements [`Replay::subjects_of`](super::Replay::subjects_of).
    pub(super) fn subjects_of(&self, update: &Update, later: &Self) -> Option<Vec<Subject>> {
        let _guard = NoSuggestions::begin();
        let places = self.edited_entries(update)?;
        let mut subjects =
            Vec::from_iter(places.iter().filter_map(|place| self.subject_at(place, later)));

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

    /// Returns the entries of `b` and `A` that `update` edits, or `None` if it has removed one of their labels.
    fn edited_entries(&self, update: &Update) -> Option<Vec<Place>> {
        let edits_of_b = update.b();
        let mut rows = Vec::from_iter(edits_of_b.iter().map(|edit| edit.position.row));
        let edits_of_matrix = update.entries();
        let entries = edits_of_matrix.iter().map(|edit| [edit.position.row, edit.position.col]);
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
                *position = self.unknown(&label.as_str().into()).ok()?;
            }
        }

        let entries = entries.iter().map(|&[row, col]| Place::Entry(row as u32, col as u32));
        Some(rows.iter().map(|&row| Place::B(row as u32)).chain(entries).collect())
    }
}

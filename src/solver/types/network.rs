//! The data that defines and edits a [`Network`](crate::Network).

use std::fmt;

/// Identifies an unknown, an edge or an output, by its zero-based index or by its name.
#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub enum Id {
    Index(usize),
    Name(String),
}

impl From<usize> for Id {
    fn from(index: usize) -> Self {
        Self::Index(index)
    }
}

impl From<&str> for Id {
    fn from(name: &str) -> Self {
        Self::Name(name.to_owned())
    }
}

impl From<String> for Id {
    fn from(name: String) -> Self {
        Self::Name(name)
    }
}

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Index(index) => index.fmt(f),
            Self::Name(name) => name.fmt(f),
        }
    }
}

/// The permitted range of an output, in its units. Both ends belong to the range.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Limits {
    pub min: Option<f64>,
    pub max: Option<f64>,
}

impl Limits {
    /// Returns the range from `−limit` to `limit`, such as the rating of a line.
    pub fn symmetric(limit: f64) -> Self {
        Self { min: Some(-limit), max: Some(limit) }
    }

    pub(crate) fn is_set(self) -> bool {
        self != Self::default()
    }

    /// Returns both ends, with an infinity for a missing one.
    pub(crate) fn range(self) -> [f64; 2] {
        [self.min.unwrap_or(f64::NEG_INFINITY), self.max.unwrap_or(f64::INFINITY)]
    }
}

/// A connection that carries the flow `weight · (x[from] − x[to]) + offset`.
///
/// An end that is `None` is ground, where `x` is 0. A weight of 0 takes the edge out of service,
/// offset included. An edge with the same node at both ends does not affect the system.
#[derive(Debug, Clone, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Edge {
    pub name: String,
    pub from: Option<Id>,
    pub to: Option<Id>,
    pub weight: f64,
    pub offset: f64,
    pub limits: Limits,
}

impl Edge {
    /// Creates an edge between two unknowns, without an offset or limits.
    pub fn new(name: &str, from: impl Into<Id>, to: impl Into<Id>, weight: f64) -> Self {
        Self { to: Some(to.into()), ..Self::to_ground(name, from, weight) }
    }

    /// Creates an edge from an unknown to ground, without an offset or limits.
    pub fn to_ground(name: &str, from: impl Into<Id>, weight: f64) -> Self {
        let (name, from, limits) = (name.to_owned(), Some(from.into()), Limits::default());
        Self { name, from, to: None, weight, offset: 0.0, limits }
    }

    /// Sets the limits of the flow.
    #[must_use]
    pub fn with_limits(self, limits: Limits) -> Self {
        Self { limits, ..self }
    }
}

/// A named quantity `Σ coefficient · x[unknown] + offset`.
#[derive(Debug, Clone, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Output {
    pub name: String,
    /// The unknowns with their coefficients.
    pub terms: Vec<(Id, f64)>,
    pub offset: f64,
    pub limits: Limits,
}

/// The input of [`Network::new`](crate::Network::new).
#[derive(Debug, Clone, Default, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct NetworkDefinition {
    /// The number of unknowns, n.
    pub order: usize,
    /// A distinct name for each unknown.
    pub labels: Option<Vec<String>>,
    /// The edges that define `A`. At each unknown, the flows that leave it sum to its injection.
    pub edges: Option<Vec<Edge>>,
    /// One value per unknown if there are edges, and otherwise empty.
    pub injection: Vec<f64>,
    /// Outputs in addition to the flows of the edges. Edges and outputs have distinct names.
    pub outputs: Vec<Output>,
}

/// The part of an [`Update`](crate::Update) that only a network can interpret.
#[derive(Debug, Clone, Default, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct NetworkEdits {
    /// The positions that were given by label, each with the index of its edit.
    pub(crate) labels: Vec<(Coordinate, usize, String)>,
    /// Edges with their new weights and offsets.
    pub(crate) edges: Vec<(Id, Option<f64>, Option<f64>)>,
    pub(crate) outputs: Vec<OutputEdit>,
    #[cfg_attr(feature = "serde", serde(default))]
    pub(crate) structure: StructureEdits,
}

/// The nodes and edges that an update removes and adds, in the order of these fields.
#[derive(Debug, Clone, Default, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub(crate) struct StructureEdits {
    pub remove_edges: Vec<Id>,
    pub remove_nodes: Vec<Id>,
    pub add_nodes: Vec<String>,
    pub add_edges: Vec<Edge>,
}

impl StructureEdits {
    /// Returns the length of each list.
    pub fn counts(&self) -> [(NetworkField, usize); 4] {
        [
            (NetworkField::RemoveEdges, self.remove_edges.len()),
            (NetworkField::RemoveNodes, self.remove_nodes.len()),
            (NetworkField::AddNodes, self.add_nodes.len()),
            (NetworkField::AddEdges, self.add_edges.len()),
        ]
    }

    /// Returns the first list that is not empty.
    pub fn first_field(&self) -> Option<NetworkField> {
        self.counts().into_iter().find(|it| it.1 > 0).map(|it| it.0)
    }

    pub fn append(&mut self, later: Self) {
        self.remove_edges.extend(later.remove_edges);
        self.remove_nodes.extend(later.remove_nodes);
        self.add_nodes.extend(later.add_nodes);
        self.add_edges.extend(later.add_edges);
    }
}

impl NetworkEdits {
    /// Returns an upper bound on what the new outputs add to
    /// [`Network::memory_bytes`](crate::Network::memory_bytes).
    pub fn output_bytes(&self) -> u64 {
        let outputs = self.outputs.iter().flat_map(|edit| match edit {
            OutputEdit::Replace(outputs) => &outputs[..],
            OutputEdit::Limits(..) => &[],
        });
        outputs.map(|output| (112 + output.name.len() + 16 * output.terms.len()) as u64).sum()
    }
}

#[derive(Debug, Clone, Copy, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub(crate) enum Coordinate {
    Rhs,
    Row,
    Col,
}

#[derive(Debug, Clone, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub(crate) enum OutputEdit {
    Replace(Vec<Output>),
    Limits(Id, Limits),
}

/// An invalid element of a network's definition, of an update or of a query.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[error(
    "{}[{index}]: expected {expected}, found {found}{}",
    .field.as_str(),
    .closest.as_ref().map(|name| format!("; did you mean `{name}`?")).unwrap_or_default()
)]
pub struct NetworkError {
    pub field: NetworkField,
    /// The position of the element in the list that `field` names.
    pub index: usize,
    pub expected: String,
    pub found: String,
    /// Whether the element refers to a label, edge or output by a name that does not exist.
    pub is_unknown_name: bool,
    /// The existing name that is most similar to an unknown one.
    pub closest: Option<String>,
}

impl NetworkError {
    pub(crate) fn new(expected: impl ToString, found: impl ToString) -> Self {
        let (field, expected, found) =
            (NetworkField::Selection, expected.to_string(), found.to_string());
        Self { field, index: 0, expected, found, is_unknown_name: false, closest: None }
    }

    pub(crate) fn at(self, field: NetworkField, index: usize) -> Self {
        Self { field, index, ..self }
    }
}

/// The list that contains the element of a [`NetworkError`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub enum NetworkField {
    /// The labels of a definition.
    Labels,
    /// The edges of a definition.
    Edges,
    /// The injection of a definition.
    Injection,
    /// The outputs of a definition.
    Outputs,
    /// An update's edits of `b`.
    Rhs,
    /// An update's edits of `A`.
    Entries,
    /// An update's edits of edges.
    EdgeEdits,
    /// The outputs that an update installs.
    NewOutputs,
    /// An update's edits of limits.
    LimitEdits,
    /// The outputs or unknowns that a query selects.
    Selection,
    /// The edges that an update removes.
    RemoveEdges,
    /// The nodes that an update removes.
    RemoveNodes,
    /// The nodes that an update adds.
    AddNodes,
    /// The edges that an update adds.
    AddEdges,
}

impl NetworkField {
    /// Returns the name of the list, as messages print it.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Labels => "labels",
            Self::Edges => "edges",
            Self::Injection => "injection",
            Self::Outputs | Self::NewOutputs => "outputs",
            Self::Rhs => "rhs",
            Self::Entries => "entries",
            Self::EdgeEdits => "edge_updates",
            Self::LimitEdits => "limits",
            Self::Selection => "selection",
            Self::RemoveEdges => "remove_edges",
            Self::RemoveNodes => "remove_nodes",
            Self::AddNodes => "add_nodes",
            Self::AddEdges => "add_edges",
        }
    }
}

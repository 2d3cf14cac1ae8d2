//! The data that defines and edits a [`Network`](crate::Network).

use std::fmt;

use crate::types::input::{Input, InputEdits, OwnValue};

/// Maximum length of a name, in bytes.
pub(crate) const MAX_NAME_BYTES: usize = 256;

/// Estimated memory of an edge with its entries of `A`, without its name.
const BYTES_PER_EDGE: usize = 164;

/// Estimated memory of an output, without its name and its terms.
const BYTES_PER_OUTPUT: usize = 112;

/// Estimated memory of one term of an output.
const BYTES_PER_TERM: usize = 16;

/// Identifies an unknown, an edge or an output, by its zero-based index or by its name.
#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema), schemars(untagged, inline))]
pub enum Id {
    /// A zero-based index.
    Index(usize),
    /// A label, or the name of an edge or output.
    Name(String),
    /// The only edge from the first of these labels to the second. Where the direction does not
    /// matter, as for a weight or a removal, it may also be the only one in the other direction.
    #[cfg_attr(feature = "schemars", schemars(skip))]
    Pair(Box<[String; 2]>),
}

/// In JSON, an ID is a number, a string or an array of two strings. Binary formats need a tag.
#[cfg(feature = "serde")]
const _: () = {
    use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

    #[derive(Serialize, Deserialize)]
    #[serde(remote = "Id")]
    enum Tagged {
        Index(usize),
        Name(String),
        Pair(Box<[String; 2]>),
    }

    impl Serialize for Id {
        fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
            match self {
                _ if !serializer.is_human_readable() => Tagged::serialize(self, serializer),
                Self::Index(index) => index.serialize(serializer),
                Self::Name(name) => name.serialize(serializer),
                Self::Pair(ends) => ends.serialize(serializer),
            }
        }
    }

    /// An untagged enum would format an error for each variant that does not match.
    struct Untagged;

    impl<'de> de::Visitor<'de> for Untagged {
        type Value = Id;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("an index, a name or a pair of labels")
        }

        fn visit_u64<E: de::Error>(self, index: u64) -> Result<Id, E> {
            usize::try_from(index).map(Id::Index).map_err(E::custom)
        }

        fn visit_str<E>(self, name: &str) -> Result<Id, E> {
            Ok(name.into())
        }

        fn visit_seq<A: de::SeqAccess<'de>>(self, ends: A) -> Result<Id, A::Error> {
            Deserialize::deserialize(de::value::SeqAccessDeserializer::new(ends)).map(Id::Pair)
        }
    }

    impl<'de> Deserialize<'de> for Id {
        fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
            if deserializer.is_human_readable() {
                deserializer.deserialize_any(Untagged)
            } else {
                Tagged::deserialize(deserializer)
            }
        }
    }
};

impl From<(&str, &str)> for Id {
    fn from((from, to): (&str, &str)) -> Self {
        Self::Pair(Box::new([from.to_owned(), to.to_owned()]))
    }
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
            Self::Pair(ends) => write!(f, "({}, {})", ends[0], ends[1]),
        }
    }
}

/// The permitted range of an output, in its units. Both ends belong to the range.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Limits {
    /// The smallest permitted value, or `None` for no lower limit.
    pub min: Option<f64>,
    /// The largest permitted value, or `None` for no upper limit.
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

/// A connection that carries the flow `weight · (x[from] − x[to] − shift) + offset`.
///
/// An end that is `None` is ground, where `x` is 0. A weight of 0 takes the edge out of service,
/// offset included. An edge with the same node at both ends does not affect the system.
#[derive(Debug, Clone, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Edge {
    /// The name by which updates and queries refer to the edge and its flow.
    pub name: String,
    /// The node that a positive flow leaves, or `None` for ground.
    pub from: Option<Id>,
    /// The node that a positive flow enters, or `None` for ground.
    pub to: Option<Id>,
    /// The flow per unit of difference in `x`, such as a conductance.
    pub weight: f64,
    /// In the units of `x`, such as the voltage of a source in series.
    pub shift: f64,
    /// A constant flow, such as the current of a source in parallel.
    pub offset: f64,
    /// The permitted range of the flow. It is monitored, and does not constrain the solution.
    pub limits: Limits,
}

impl Edge {
    /// Creates an edge between two unknowns, without an offset or limits.
    pub fn new(name: &str, from: impl Into<Id>, to: impl Into<Id>, weight: f64) -> Self {
        Self { to: Some(to.into()), ..Self::to_ground(name, from, weight) }
    }

    /// Creates an edge from an unknown to ground, without an offset or limits.
    pub fn to_ground(name: &str, from: impl Into<Id>, weight: f64) -> Self {
        let name = name.to_owned();
        let from = Some(from.into());
        let limits = Limits::default();
        Self { name, from, to: None, weight, shift: 0.0, offset: 0.0, limits }
    }

    /// Sets the limits of the flow.
    #[must_use]
    pub fn with_limits(self, limits: Limits) -> Self {
        Self { limits, ..self }
    }
}

/// A node whose entry of `x` is fixed. It absorbs any flow, so its entry of `b` is ignored.
#[derive(Debug, Clone, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct Ground {
    /// The node to fix, by its label or zero-based index.
    pub node: Id,
    /// The value of `x` at the node.
    pub potential: f64,
}

impl<T: Into<Id>> From<T> for Ground {
    fn from(node: T) -> Self {
        Self { node: node.into(), potential: 0.0 }
    }
}

/// A named quantity `Σ coefficient · x[unknown] + offset`.
#[derive(Debug, Clone, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Output {
    /// The name by which updates and queries refer to the output.
    pub name: String,
    /// The unknowns with their coefficients.
    pub terms: Vec<(Id, f64)>,
    /// The constant term, in the units of the output.
    pub offset: f64,
    /// The permitted range of the value. It is monitored, and does not constrain the solution.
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
    /// The edges that define `A`. At each unknown, the flows that leave it sum to its entry of `b`.
    pub edges: Option<Vec<Edge>>,
    /// One value per unknown if there are edges, and otherwise empty.
    pub b: Vec<f64>,
    /// The grounded nodes, if there are edges.
    pub ground: Vec<Ground>,
    /// Outputs in addition to the flows of the edges. Edges and outputs have distinct names.
    pub outputs: Vec<Output>,
    /// The inputs. `edges` and `b` have their own values, without these.
    #[cfg_attr(feature = "serde", serde(default))]
    pub inputs: Vec<Input>,
    /// Without edges, the nonzero own values of the entries to which `inputs` add.
    /// [`Network::include_inputs`](crate::Network::include_inputs) takes them from a system.
    #[cfg_attr(feature = "serde", serde(default))]
    pub own_values: Vec<OwnValue>,
}

/// New parameters of an [`Edge`]. Those that are `None` do not change.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct EdgeChange {
    /// Replaces [`Edge::weight`]. 0 takes the edge out of service.
    pub weight: Option<f64>,
    /// Replaces [`Edge::shift`], in the units of `x`.
    pub shift: Option<f64>,
    /// Replaces [`Edge::offset`], in the units of the flow.
    pub offset: Option<f64>,
}

/// The part of an [`Update`](crate::Update) that only a network can interpret.
#[derive(Debug, Clone, Default, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct NetworkEdits {
    /// The positions that were given by label, each with the index of its edit.
    pub labels: Vec<(Coordinate, usize, String)>,
    /// Edges with their new weights and offsets.
    pub edges: Vec<(Id, Option<f64>, Option<f64>)>,
    /// The edits of outputs and limits, in order.
    pub outputs: Vec<OutputEdit>,
    /// The nodes and edges that are removed and added.
    #[cfg_attr(feature = "serde", serde(default))]
    pub structure: StructureEdits,
    /// New shifts, each with the index of its item in `edges`, in ascending order.
    #[cfg_attr(feature = "serde", serde(default))]
    pub shifts: Vec<(u32, f64)>,
    /// The inputs that are removed, defined and set.
    #[cfg_attr(feature = "serde", serde(default))]
    pub inputs: InputEdits,
}

/// The nodes and edges that an update removes and adds, in the order of these fields.
#[derive(Debug, Clone, Default, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct StructureEdits {
    /// The edges to remove.
    pub remove_edges: Vec<Id>,
    /// The nodes to remove.
    pub remove_nodes: Vec<Id>,
    /// The labels of the new nodes.
    pub add_nodes: Vec<String>,
    /// The grounded nodes among the new ones.
    pub ground: Vec<Ground>,
    /// The new edges.
    pub add_edges: Vec<Edge>,
}

impl StructureEdits {
    /// Returns the length of each list.
    pub(crate) fn counts(&self) -> [(NetworkField, usize); 5] {
        [
            (NetworkField::RemoveEdges, self.remove_edges.len()),
            (NetworkField::RemoveNodes, self.remove_nodes.len()),
            (NetworkField::AddNodes, self.add_nodes.len()),
            (NetworkField::NewGround, self.ground.len()),
            (NetworkField::AddEdges, self.add_edges.len()),
        ]
    }

    /// Returns the first list that is not empty.
    pub(crate) fn first_field(&self) -> Option<NetworkField> {
        self.counts().into_iter().find(|&(_, count)| count > 0).map(|(field, _)| field)
    }

    pub(crate) fn append(&mut self, later: Self) {
        self.remove_edges.extend(later.remove_edges);
        self.remove_nodes.extend(later.remove_nodes);
        self.add_nodes.extend(later.add_nodes);
        self.ground.extend(later.ground);
        self.add_edges.extend(later.add_edges);
    }
}

impl NetworkEdits {
    /// Returns the labels of the nodes that are added.
    pub fn added_nodes(&self) -> &[String] {
        &self.structure.add_nodes
    }

    /// Returns the nodes that are removed, each by its index or label.
    pub fn removed_nodes(&self) -> &[Id] {
        &self.structure.remove_nodes
    }

    /// Returns whether the edits give a limit to any edge or output, new or existing.
    pub fn sets_limits(&self) -> bool {
        let sets_limit = |edit: &OutputEdit| match edit {
            OutputEdit::Replace(outputs) => outputs.iter().any(|output| output.limits.is_set()),
            OutputEdit::Limits(_, limits) => limits.is_set(),
        };
        self.outputs.iter().any(sets_limit)
            || self.structure.add_edges.iter().any(|edge| edge.limits.is_set())
    }

    /// Estimates the memory for the new labels, inputs, outputs and edges, with the entries of the edges.
    pub fn added_bytes(&self) -> u64 {
        let labels = self.added_nodes().iter().map(String::len);
        let edges = self.structure.add_edges.iter().map(|edge| BYTES_PER_EDGE + edge.name.len());
        let outputs = self.outputs.iter().flat_map(|edit| match edit {
            OutputEdit::Replace(outputs) => &outputs[..],
            OutputEdit::Limits(..) => &[],
        });
        let outputs = outputs.map(|output| {
            BYTES_PER_OUTPUT + output.name.len() + BYTES_PER_TERM * output.terms.len()
        });
        (labels.chain(edges).chain(outputs).sum::<usize>() + self.inputs.added_bytes()) as u64
    }
}

/// The part of an edit's position that a label stands for.
#[derive(Debug, Clone, Copy, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub enum Coordinate {
    /// The row of an edit of `b`.
    B,
    /// The row of an edit of `A`.
    Row,
    /// The column of an edit of `A`.
    Col,
}

/// An edit of a network's outputs.
#[derive(Debug, Clone, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub enum OutputEdit {
    /// Replaces all outputs that are not edges.
    Replace(Vec<Output>),
    /// Replaces both limits of an edge or another output.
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
    /// The list of the definition, update or query that contains the invalid element.
    pub field: NetworkField,
    /// The position of the element in the list that `field` names.
    pub index: usize,
    /// A description of the valid input.
    pub expected: String,
    /// What was given instead, as text.
    pub found: String,
    /// Whether the element refers to a label, edge or output by a name that does not exist.
    pub is_unknown_name: bool,
    /// The existing name that is most similar to an unknown one.
    pub closest: Option<String>,
}

impl NetworkError {
    /// Creates an error for the first item of a selection.
    pub fn new(expected: impl ToString, found: impl ToString) -> Self {
        let field = NetworkField::Selection;
        let expected = expected.to_string();
        let found = found.to_string();
        Self { field, index: 0, expected, found, is_unknown_name: false, closest: None }
    }

    /// Locates the error.
    #[must_use]
    pub fn at(self, field: NetworkField, index: usize) -> Self {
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
    /// The `b` of a definition.
    B,
    /// The grounded nodes of a definition.
    Ground,
    /// The outputs of a definition.
    Outputs,
    /// An update's edits of `b`.
    BEdits,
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
    /// The nodes that an update grounds.
    NewGround,
    /// The edges that an update adds.
    AddEdges,
    /// The inputs of a definition.
    Inputs,
    /// The inputs that an update removes.
    RemoveInputs,
    /// The inputs that an update defines.
    AddInputs,
    /// The values that an update gives to inputs.
    InputValues,
}

impl NetworkField {
    /// Returns the name of the list, as messages print it.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Labels => "labels",
            Self::Edges => "edges",
            Self::B | Self::BEdits => "b",
            Self::Ground | Self::NewGround => "ground",
            Self::Outputs | Self::NewOutputs => "outputs",
            Self::Entries => "entries",
            Self::EdgeEdits => "edge_updates",
            Self::LimitEdits => "limits",
            Self::Selection => "selection",
            Self::RemoveEdges => "remove_edges",
            Self::RemoveNodes => "remove_nodes",
            Self::AddNodes => "add_nodes",
            Self::AddEdges => "add_edges",
            Self::Inputs | Self::InputValues => "inputs",
            Self::RemoveInputs => "remove_inputs",
            Self::AddInputs => "add_inputs",
        }
    }
}

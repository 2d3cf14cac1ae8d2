//! The stored form of an update's labels, and of its edits of edges, nodes and outputs.

use serde::{Deserialize, Serialize};
use weir_solver::advanced::{Coordinate, OutputEdit, StructureEdits};
use weir_solver::{Edge, Ground, Id, Limits, NetworkEdits, Output};

use super::RecordError;
use super::inputs::StoredInputEdits;
use super::values::IndexedValues;

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct StoredNetworkEdits<'a> {
    #[serde(borrow, skip_serializing_if = "Vec::is_empty")]
    labels: Vec<StoredLabel<'a>>,
    /// This field and the next three are a table of edits of edges.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    edges: Vec<StoredId<'a>>,
    #[serde(skip_serializing_if = "IndexedValues::is_empty")]
    weights: IndexedValues,
    #[serde(skip_serializing_if = "IndexedValues::is_empty")]
    offsets: IndexedValues,
    #[serde(skip_serializing_if = "IndexedValues::is_empty")]
    shifts: IndexedValues,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    outputs: Vec<StoredOutputEdit<'a>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    remove_edges: Vec<StoredId<'a>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    remove_nodes: Vec<StoredId<'a>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    add_nodes: Vec<&'a str>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    ground: Vec<StoredGround<'a>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    add_edges: Vec<StoredEdge<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    inputs: Option<StoredInputEdits<'a>>,
}

/// A label, with the index of the edit whose position it gives.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum StoredLabel<'a> {
    B(usize, &'a str),
    Row(usize, &'a str),
    Col(usize, &'a str),
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum StoredId<'a> {
    Index(usize),
    Name(&'a str),
    Pair(&'a str, &'a str),
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum StoredOutputEdit<'a> {
    Replace(#[serde(borrow)] Vec<StoredOutput<'a>>),
    Limits { output: StoredId<'a>, min: Option<f64>, max: Option<f64> },
}

#[derive(Serialize, Deserialize)]
pub(super) struct StoredOutput<'a> {
    name: &'a str,
    terms: Vec<(StoredId<'a>, f64)>,
    offset: f64,
    min: Option<f64>,
    max: Option<f64>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct StoredGround<'a> {
    #[serde(borrow)]
    node: StoredId<'a>,
    potential: f64,
}

#[derive(Serialize, Deserialize)]
struct StoredEdge<'a> {
    name: &'a str,
    from: Option<StoredId<'a>>,
    to: Option<StoredId<'a>>,
    weight: f64,
    shift: f64,
    offset: f64,
    min: Option<f64>,
    max: Option<f64>,
}

impl<'a> StoredNetworkEdits<'a> {
    pub(super) fn new(edits: &'a NetworkEdits) -> Self {
        let NetworkEdits { labels, edges, outputs, structure, shifts, inputs } = edits;
        let StructureEdits { remove_edges, remove_nodes, add_nodes, ground, add_edges } = structure;
        Self {
            labels: labels.iter().map(StoredLabel::new).collect(),
            edges: edges.iter().map(|(edge, _, _)| StoredId::new(edge)).collect(),
            weights: IndexedValues::from_column(edges.iter().map(|&(_, weight, _)| weight)),
            offsets: IndexedValues::from_column(edges.iter().map(|&(_, _, offset)| offset)),
            shifts: shifts.iter().copied().collect(),
            outputs: outputs.iter().map(StoredOutputEdit::new).collect(),
            remove_edges: remove_edges.iter().map(StoredId::new).collect(),
            remove_nodes: remove_nodes.iter().map(StoredId::new).collect(),
            add_nodes: add_nodes.iter().map(String::as_str).collect(),
            ground: ground.iter().map(StoredGround::new).collect(),
            add_edges: add_edges.iter().map(StoredEdge::new).collect(),
            inputs: (!inputs.is_empty()).then(|| StoredInputEdits::new(inputs)),
        }
    }

    pub(super) fn decode(self) -> Result<NetworkEdits, RecordError> {
        let weights = self.weights.into_column(self.edges.len())?;
        let offsets = self.offsets.into_column(self.edges.len())?;
        let edges = self.edges.into_iter().enumerate();
        let edges = edges.map(|(index, edge)| (edge.decode(), weights[index], offsets[index]));

        let structure = StructureEdits {
            remove_edges: self.remove_edges.into_iter().map(StoredId::decode).collect(),
            remove_nodes: self.remove_nodes.into_iter().map(StoredId::decode).collect(),
            add_nodes: self.add_nodes.into_iter().map(String::from).collect(),
            ground: self.ground.into_iter().map(StoredGround::decode).collect(),
            add_edges: self.add_edges.into_iter().map(StoredEdge::decode).collect(),
        };
        Ok(NetworkEdits {
            labels: self.labels.into_iter().map(StoredLabel::decode).collect(),
            edges: edges.collect(),
            outputs: self.outputs.into_iter().map(StoredOutputEdit::decode).collect(),
            structure,
            shifts: self.shifts.into_pairs()?,
            inputs: self.inputs.map(StoredInputEdits::decode).unwrap_or_default(),
        })
    }
}

impl<'a> StoredLabel<'a> {
    fn new((coordinate, edit, label): &'a (Coordinate, usize, String)) -> Self {
        match coordinate {
            Coordinate::B => Self::B(*edit, label),
            Coordinate::Row => Self::Row(*edit, label),
            Coordinate::Col => Self::Col(*edit, label),
        }
    }

    fn decode(self) -> (Coordinate, usize, String) {
        match self {
            Self::B(edit, label) => (Coordinate::B, edit, label.to_owned()),
            Self::Row(edit, label) => (Coordinate::Row, edit, label.to_owned()),
            Self::Col(edit, label) => (Coordinate::Col, edit, label.to_owned()),
        }
    }
}

impl<'a> StoredId<'a> {
    pub(super) fn new(id: &'a Id) -> Self {
        match id {
            Id::Index(index) => Self::Index(*index),
            Id::Name(name) => Self::Name(name),
            Id::Pair(ends) => Self::Pair(&ends[0], &ends[1]),
        }
    }

    pub(super) fn decode(self) -> Id {
        match self {
            Self::Index(index) => index.into(),
            Self::Name(name) => name.into(),
            Self::Pair(from, to) => (from, to).into(),
        }
    }
}

impl<'a> StoredOutputEdit<'a> {
    fn new(edit: &'a OutputEdit) -> Self {
        match *edit {
            OutputEdit::Replace(ref outputs) => {
                Self::Replace(outputs.iter().map(StoredOutput::new).collect())
            }
            OutputEdit::Limits(ref output, Limits { min, max }) => {
                Self::Limits { output: StoredId::new(output), min, max }
            }
        }
    }

    fn decode(self) -> OutputEdit {
        match self {
            Self::Replace(outputs) => {
                OutputEdit::Replace(outputs.into_iter().map(StoredOutput::decode).collect())
            }
            Self::Limits { output, min, max } => {
                OutputEdit::Limits(output.decode(), Limits { min, max })
            }
        }
    }
}

impl<'a> StoredOutput<'a> {
    pub(super) fn new(output: &'a Output) -> Self {
        let &Output { ref name, ref terms, offset, limits: Limits { min, max } } = output;
        let terms = terms.iter().map(|(node, factor)| (StoredId::new(node), *factor)).collect();
        Self { name, terms, offset, min, max }
    }

    pub(super) fn decode(self) -> Output {
        let Self { name, terms, offset, min, max } = self;
        let terms = terms.into_iter().map(|(node, factor)| (node.decode(), factor)).collect();
        Output { name: name.to_owned(), terms, offset, limits: Limits { min, max } }
    }
}

impl<'a> StoredGround<'a> {
    pub(super) fn new(Ground { node, potential }: &'a Ground) -> Self {
        Self { node: StoredId::new(node), potential: *potential }
    }

    pub(super) fn decode(self) -> Ground {
        Ground { node: self.node.decode(), potential: self.potential }
    }
}

impl<'a> StoredEdge<'a> {
    fn new(edge: &'a Edge) -> Self {
        let &Edge { ref name, ref from, ref to, weight, shift, offset, limits } = edge;
        let Limits { min, max } = limits;
        let from = from.as_ref().map(StoredId::new);
        let to = to.as_ref().map(StoredId::new);
        Self { name, from, to, weight, shift, offset, min, max }
    }

    fn decode(self) -> Edge {
        let Self { name, from, to, weight, shift, offset, min, max } = self;
        let from = from.map(StoredId::decode);
        let to = to.map(StoredId::decode);
        Edge { name: name.to_owned(), from, to, weight, shift, offset, limits: Limits { min, max } }
    }
}

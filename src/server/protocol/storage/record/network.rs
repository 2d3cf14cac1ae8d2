//! The stored form of a session's labels, edges and outputs.

use serde::{Deserialize, Serialize};
use weir_solver::advanced::OwnValue;
use weir_solver::{Edge, Id, Limits, Network, NetworkDefinition};

use super::RecordError;
use super::inputs::StoredInput;
use super::network_edits::{StoredGround, StoredOutput};
use super::values::{Array, IndexedValues};

/// The stored index of an end of an edge that is no node.
const NO_NODE: u32 = u32::MAX;

#[derive(Serialize, Deserialize)]
pub(super) struct StoredNetwork<'a> {
    #[serde(borrow)]
    labels: Option<Vec<&'a str>>,
    edges: Option<StoredEdges<'a>>,
    injections: Array<'a, f64>,
    ground: Vec<StoredGround<'a>>,
    outputs: Vec<StoredOutput<'a>>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    inputs: Vec<StoredInput<'a>>,
    /// The row, the column unless it is of `b`, and the value.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    own_values: Vec<(u32, Option<u32>, f64)>,
}

/// A table of edges.
#[derive(Serialize, Deserialize)]
struct StoredEdges<'a> {
    #[serde(borrow)]
    names: Vec<&'a str>,
    from: Array<'a, u32>,
    to: Array<'a, u32>,
    weights: Array<'a, f64>,
    shifts: Array<'a, f64>,
    offsets: Array<'a, f64>,
    min: IndexedValues,
    max: IndexedValues,
}

impl<'a> StoredNetwork<'a> {
    pub(super) fn new(definition: &'a NetworkDefinition) -> Self {
        let NetworkDefinition { order: _, labels, edges, b, ground, outputs, inputs, own_values } =
            definition;
        Self {
            labels: labels.as_ref().map(|labels| labels.iter().map(String::as_str).collect()),
            edges: edges.as_deref().map(StoredEdges::new),
            injections: Array::borrowed(b),
            ground: ground.iter().map(StoredGround::new).collect(),
            outputs: outputs.iter().map(StoredOutput::new).collect(),
            inputs: inputs.iter().map(StoredInput::new).collect(),
            own_values: own_values.iter().map(|own| (own.row, own.col, own.value)).collect(),
        }
    }

    /// Returns the network of a system with `order` unknowns.
    pub(super) fn decode(self, order: usize) -> Result<Network, RecordError> {
        let own_values = self.own_values.into_iter();
        let own_values = own_values.map(|(row, col, value)| OwnValue { row, col, value });
        let definition = NetworkDefinition {
            order,
            labels: self.labels.map(|labels| labels.into_iter().map(String::from).collect()),
            edges: self.edges.map(StoredEdges::decode).transpose()?,
            b: self.injections.into_vec(),
            ground: self.ground.into_iter().map(StoredGround::decode).collect(),
            outputs: self.outputs.into_iter().map(StoredOutput::decode).collect(),
            inputs: self.inputs.into_iter().map(StoredInput::decode).collect(),
            own_values: own_values.collect(),
        };
        Network::restore(definition).map_err(RecordError::malformed)
    }
}

impl<'a> StoredEdges<'a> {
    fn new(edges: &'a [Edge]) -> Self {
        Self {
            names: edges.iter().map(|edge| edge.name.as_str()).collect(),
            from: edges.iter().map(|edge| store_end(edge.from.as_ref())).collect(),
            to: edges.iter().map(|edge| store_end(edge.to.as_ref())).collect(),
            weights: edges.iter().map(|edge| edge.weight).collect(),
            shifts: edges.iter().map(|edge| edge.shift).collect(),
            offsets: edges.iter().map(|edge| edge.offset).collect(),
            min: IndexedValues::from_column(edges.iter().map(|edge| edge.limits.min)),
            max: IndexedValues::from_column(edges.iter().map(|edge| edge.limits.max)),
        }
    }

    fn decode(self) -> Result<Vec<Edge>, RecordError> {
        let count = self.names.len();
        let from = self.from.into_column(count)?;
        let to = self.to.into_column(count)?;
        let weights = self.weights.into_column(count)?;
        let shifts = self.shifts.into_column(count)?;
        let offsets = self.offsets.into_column(count)?;
        let min = self.min.into_column(count)?;
        let max = self.max.into_column(count)?;

        let edge = |(index, name): (usize, &str)| Edge {
            name: name.to_owned(),
            from: load_end(from[index]),
            to: load_end(to[index]),
            weight: weights[index],
            shift: shifts[index],
            offset: offsets[index],
            limits: Limits { min: min[index], max: max[index] },
        };
        Ok(self.names.into_iter().enumerate().map(edge).collect())
    }
}

fn store_end(end: Option<&Id>) -> u32 {
    match end {
        None => NO_NODE,
        Some(Id::Index(index)) => *index as u32,
        Some(Id::Name(_) | Id::Pair(_)) => unreachable!("a network's definition has only indices"),
    }
}

fn load_end(end: u32) -> Option<Id> {
    (end != NO_NODE).then_some(Id::Index(end as usize))
}

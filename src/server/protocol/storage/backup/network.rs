//! The labels, edges and outputs of a session in a backup.

use serde::{Deserialize, Serialize};
use weir_solver::advanced::OwnValue;
use weir_solver::{Edge, Ground, Id, Input, Limits, Network, NetworkDefinition, Output};

use super::error::BackupError;

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct BackupNetwork {
    labels: Option<Vec<String>>,
    edges: Option<Vec<BackupEdge>>,
    injections: Vec<f64>,
    ground: Vec<BackupGround>,
    outputs: Vec<BackupOutput>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    inputs: Vec<BackupInput>,
    /// The row, the column or null for `b`, and the value.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    own_values: Vec<(u32, Option<u32>, f64)>,
}

/// Its lists may be empty but not missing, so that it has enough values to pay for its memory.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct BackupInput {
    name: String,
    value: f64,
    b: Vec<(u32, f64)>,
    entries: Vec<(u32, u32, f64)>,
    edges: Vec<u32>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    binary: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    expected: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    min_reporters: Option<u16>,
}

/// Its ends may be null but not missing, so that it has enough values to pay for its memory.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct BackupEdge {
    name: String,
    #[serde(deserialize_with = "Option::deserialize")]
    from: Option<u32>,
    #[serde(deserialize_with = "Option::deserialize")]
    to: Option<u32>,
    weight: f64,
    #[serde(default, skip_serializing_if = "is_zero")]
    shift: f64,
    #[serde(default, skip_serializing_if = "is_zero")]
    offset: f64,
    #[serde(skip_serializing_if = "Option::is_none")]
    min: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    max: Option<f64>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct BackupGround {
    node: u32,
    potential: f64,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct BackupOutput {
    name: String,
    /// Pairs of an index and a coefficient.
    terms: Vec<(u32, f64)>,
    offset: f64,
    #[serde(skip_serializing_if = "Option::is_none")]
    min: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    max: Option<f64>,
}

impl BackupNetwork {
    pub(crate) fn new(network: &Network) -> Self {
        let NetworkDefinition { order: _, labels, edges, b, ground, outputs, inputs, own_values } =
            network.definition();
        let encode = |Ground { node, potential }| BackupGround { node: to_index(node), potential };
        Self {
            labels,
            edges: edges.map(|edges| edges.into_iter().map(BackupEdge::new).collect()),
            injections: b,
            ground: ground.into_iter().map(encode).collect(),
            outputs: outputs.into_iter().map(BackupOutput::new).collect(),
            inputs: inputs.into_iter().map(BackupInput::new).collect(),
            own_values: own_values.into_iter().map(|own| (own.row, own.col, own.value)).collect(),
        }
    }

    pub(crate) fn decode(self, order: usize) -> Result<Network, BackupError> {
        let decode = |BackupGround { node, potential }| Ground { node: to_id(node), potential };
        let own_values = self.own_values.into_iter();
        let own_values = own_values.map(|(row, col, value)| OwnValue { row, col, value });
        let definition = NetworkDefinition {
            order,
            labels: self.labels,
            edges: self.edges.map(|edges| edges.into_iter().map(BackupEdge::decode).collect()),
            b: self.injections,
            ground: self.ground.into_iter().map(decode).collect(),
            outputs: self.outputs.into_iter().map(BackupOutput::decode).collect(),
            inputs: self.inputs.into_iter().map(BackupInput::decode).collect(),
            own_values: own_values.collect(),
        };
        Network::restore(definition).map_err(BackupError::invalid)
    }
}

impl BackupEdge {
    fn new(edge: Edge) -> Self {
        let Edge { name, from, to, weight, shift, offset, limits: Limits { min, max } } = edge;
        Self {
            name,
            from: from.map(to_index),
            to: to.map(to_index),
            weight,
            shift,
            offset,
            min,
            max,
        }
    }

    fn decode(self) -> Edge {
        let Self { name, from, to, weight, shift, offset, min, max } = self;
        let limits = Limits { min, max };
        Edge { name, from: from.map(to_id), to: to.map(to_id), weight, shift, offset, limits }
    }
}

impl BackupOutput {
    fn new(output: Output) -> Self {
        let Output { name, terms, offset, limits: Limits { min, max } } = output;
        let terms = terms.into_iter().map(|(node, value)| (to_index(node), value)).collect();
        Self { name, terms, offset, min, max }
    }

    fn decode(self) -> Output {
        let Self { name, terms, offset, min, max } = self;
        let terms = terms.into_iter().map(|(node, value)| (to_id(node), value)).collect();
        Output { name, terms, offset, limits: Limits { min, max } }
    }
}

impl BackupInput {
    fn new(input: Input) -> Self {
        let Input { name, value, b, entries, edges, binary, expected, min_reporters } = input;
        let entries =
            entries.into_iter().map(|(row, col, value)| (to_index(row), to_index(col), value));
        Self {
            name,
            value: value.expect("a network's definition has all values"),
            b: b.into_iter().map(|(row, value)| (to_index(row), value)).collect(),
            entries: entries.collect(),
            edges: edges.into_iter().map(to_index).collect(),
            binary,
            expected,
            min_reporters,
        }
    }

    fn decode(self) -> Input {
        let Self { name, value, b, entries, edges, binary, expected, min_reporters } = self;
        let entries = entries.into_iter().map(|(row, col, value)| (to_id(row), to_id(col), value));
        Input {
            name,
            value: Some(value),
            b: b.into_iter().map(|(row, value)| (to_id(row), value)).collect(),
            entries: entries.collect(),
            edges: edges.into_iter().map(to_id).collect(),
            binary,
            expected,
            min_reporters,
        }
    }
}

fn is_zero(value: &f64) -> bool {
    value.to_bits() == 0
}

fn to_index(id: Id) -> u32 {
    let Id::Index(index) = id else { unreachable!("a network's definition has only indices") };
    index as u32
}

fn to_id(index: u32) -> Id {
    Id::Index(index as usize)
}

//! The labels, edges and outputs of a session in a backup.

use serde::{Deserialize, Serialize};
use weir_solver::{Edge, Ground, Id, Limits, Network, NetworkDefinition, Output};

use super::error::BackupError;

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct BackupNetwork {
    labels: Option<Vec<String>>,
    edges: Option<Vec<BackupEdge>>,
    injections: Vec<f64>,
    ground: Vec<BackupGround>,
    outputs: Vec<BackupOutput>,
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
        let NetworkDefinition { order: _, labels, edges, b, ground, outputs } =
            network.definition();
        let encode = |Ground { node, potential }| BackupGround { node: to_index(node), potential };
        Self {
            labels,
            edges: edges.map(|edges| edges.into_iter().map(BackupEdge::new).collect()),
            injections: b,
            ground: ground.into_iter().map(encode).collect(),
            outputs: outputs.into_iter().map(BackupOutput::new).collect(),
        }
    }

    pub(crate) fn decode(self, order: usize) -> Result<Network, BackupError> {
        let decode = |BackupGround { node, potential }| Ground { node: to_id(node), potential };
        let definition = NetworkDefinition {
            order,
            labels: self.labels,
            edges: self.edges.map(|edges| edges.into_iter().map(BackupEdge::decode).collect()),
            b: self.injections,
            ground: self.ground.into_iter().map(decode).collect(),
            outputs: self.outputs.into_iter().map(BackupOutput::decode).collect(),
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

//! Networks and their edits, in the JSON of `src/network.js`.

use serde::{Deserialize, Serialize};
use weir_solver::{Edge, Error, Id, Limits, Network, NetworkDefinition, Output, Update};

use crate::request::ChangeKind;

#[derive(Serialize, Deserialize)]
#[serde(remote = "Id", untagged)]
enum UntaggedId {
    Index(usize),
    Name(String),
}

/// An index as a number, or a name as a string.
#[derive(Serialize, Deserialize)]
pub struct IdJson(#[serde(with = "UntaggedId")] pub Id);

pub fn into_ids(ids: Vec<IdJson>) -> Vec<Id> {
    ids.into_iter().map(|id| id.0).collect()
}

#[derive(Serialize, Deserialize)]
pub struct NetworkJson {
    labels: Option<Vec<String>>,
    edges: Option<Vec<EdgeJson>>,
    outputs: Vec<OutputJson>,
}

#[derive(Serialize, Deserialize)]
struct EdgeJson {
    name: String,
    from: Option<IdJson>,
    to: Option<IdJson>,
    weight: f64,
    offset: f64,
    min: Option<f64>,
    max: Option<f64>,
}

#[derive(Serialize, Deserialize)]
struct OutputJson {
    name: String,
    indices: Vec<IdJson>,
    values: Vec<f64>,
    offset: f64,
    min: Option<f64>,
    max: Option<f64>,
}

impl NetworkJson {
    /// Validates the network. `b` is its injection if it has edges.
    pub fn into_network(self, b: &[f64]) -> Result<Network, Error> {
        let edge = |EdgeJson { name, from, to, weight, offset, min, max }| {
            let (from, to) = (from.map(|id| id.0), to.map(|id| id.0));
            Edge { name, from, to, weight, offset, limits: Limits { min, max } }
        };
        let output = |OutputJson { name, indices, values, offset, min, max }| {
            let terms = into_ids(indices).into_iter().zip(values).collect();
            Output { name, terms, offset, limits: Limits { min, max } }
        };
        Network::new(NetworkDefinition {
            order: b.len(),
            labels: self.labels,
            injection: if self.edges.is_some() { b.to_vec() } else { Vec::new() },
            edges: self.edges.map(|edges| edges.into_iter().map(edge).collect()),
            outputs: self.outputs.into_iter().map(output).collect(),
        })
    }
}

impl From<NetworkDefinition> for NetworkJson {
    fn from(network: NetworkDefinition) -> Self {
        let edge = |Edge { name, from, to, weight, offset, limits: Limits { min, max } }| {
            EdgeJson { name, from: from.map(IdJson), to: to.map(IdJson), weight, offset, min, max }
        };
        let output = |Output { name, terms, offset, limits: Limits { min, max } }| {
            let (indices, values) = terms.into_iter().map(|(id, it)| (IdJson(id), it)).unzip();
            OutputJson { name, indices, values, offset, min, max }
        };
        Self {
            labels: network.labels,
            edges: network.edges.map(|edges| edges.into_iter().map(edge).collect()),
            outputs: network.outputs.into_iter().map(output).collect(),
        }
    }
}

/// An edit that may have labels.
#[derive(Deserialize)]
#[serde(untagged)]
pub enum Edit {
    Edge { edge: IdJson, weight: Option<f64>, offset: Option<f64> },
    Entries { change: ChangeKind, rows: Vec<IdJson>, cols: Option<Vec<IdJson>>, values: Vec<f64> },
}

pub fn into_update(edits: Vec<Edit>) -> Update {
    let mut update = Update::new();
    for edit in edits {
        match edit {
            Edit::Edge { edge, weight, offset } => update.edit_edge(edge.0, weight, offset),
            Edit::Entries { change, rows, cols, values } => {
                let mut cols = cols.into_iter().flatten();
                for (row, value) in rows.into_iter().zip(values) {
                    match cols.next() {
                        Some(col) => update.edit_entry_at(row.0, col.0, change.of(value), None),
                        None => update.edit_rhs_at(row.0, change.of(value), None),
                    }
                }
            }
        }
    }
    update
}

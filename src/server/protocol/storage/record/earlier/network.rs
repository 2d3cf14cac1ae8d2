//! Networks and their edits in formats 12 and 16.

use serde::Deserialize;
use weir_solver::advanced::{Coordinate, InputEdits, OutputEdit, StructureEdits};
use weir_solver::{Edge, Ground, Id, Limits, NetworkDefinition, NetworkEdits, Output};

use super::convert_all;

#[derive(Deserialize)]
pub(super) struct OldNetwork {
    order: usize,
    labels: Option<Vec<String>>,
    edges: Option<Vec<OldEdge>>,
    b: Vec<f64>,
    ground: Vec<OldGround>,
    outputs: Vec<OldOutput>,
}

#[derive(Deserialize)]
pub(super) struct OldNetworkEdits {
    labels: Vec<(OldCoordinate, usize, String)>,
    edges: Vec<(OldId, Option<f64>, Option<f64>)>,
    outputs: Vec<OldOutputEdit>,
    remove_edges: Vec<OldId>,
    remove_nodes: Vec<OldId>,
    add_nodes: Vec<String>,
    ground: Vec<OldGround>,
    add_edges: Vec<OldEdge>,
    shifts: Vec<(u32, f64)>,
}

#[derive(Deserialize)]
enum OldCoordinate {
    B,
    Row,
    Col,
}

#[derive(Deserialize)]
enum OldOutputEdit {
    Replace(Vec<OldOutput>),
    Limits { output: OldId, min: Option<f64>, max: Option<f64> },
}

#[derive(Deserialize)]
enum OldId {
    Index(usize),
    Name(String),
    Pair([String; 2]),
}

#[derive(Deserialize)]
struct OldEdge {
    name: String,
    from: Option<OldId>,
    to: Option<OldId>,
    weight: f64,
    shift: f64,
    offset: f64,
    min: Option<f64>,
    max: Option<f64>,
}

#[derive(Deserialize)]
struct OldGround {
    node: OldId,
    potential: f64,
}

#[derive(Deserialize)]
struct OldOutput {
    name: String,
    terms: Vec<(OldId, f64)>,
    offset: f64,
    min: Option<f64>,
    max: Option<f64>,
}

impl From<OldNetwork> for NetworkDefinition {
    fn from(OldNetwork { order, labels, edges, b, ground, outputs }: OldNetwork) -> Self {
        let edges = edges.map(convert_all);
        Self {
            order,
            labels,
            edges,
            b,
            ground: convert_all(ground),
            outputs: convert_all(outputs),
            ..Self::default()
        }
    }
}

impl From<OldNetworkEdits> for NetworkEdits {
    fn from(old: OldNetworkEdits) -> Self {
        let labels = old.labels.into_iter();
        let edges = old.edges.into_iter();
        Self {
            inputs: InputEdits::default(),
            labels: labels.map(|(part, edit, label)| (part.into(), edit, label)).collect(),
            edges: edges.map(|(edge, weight, offset)| (edge.into(), weight, offset)).collect(),
            outputs: convert_all(old.outputs),
            structure: StructureEdits {
                remove_edges: convert_all(old.remove_edges),
                remove_nodes: convert_all(old.remove_nodes),
                add_nodes: old.add_nodes,
                ground: convert_all(old.ground),
                add_edges: convert_all(old.add_edges),
            },
            shifts: old.shifts,
        }
    }
}

impl From<OldCoordinate> for Coordinate {
    fn from(old: OldCoordinate) -> Self {
        match old {
            OldCoordinate::B => Self::B,
            OldCoordinate::Row => Self::Row,
            OldCoordinate::Col => Self::Col,
        }
    }
}

impl From<OldOutputEdit> for OutputEdit {
    fn from(old: OldOutputEdit) -> Self {
        match old {
            OldOutputEdit::Replace(outputs) => Self::Replace(convert_all(outputs)),
            OldOutputEdit::Limits { output, min, max } => {
                Self::Limits(output.into(), Limits { min, max })
            }
        }
    }
}

impl From<OldId> for Id {
    fn from(old: OldId) -> Self {
        match old {
            OldId::Index(index) => Self::Index(index),
            OldId::Name(name) => Self::Name(name),
            OldId::Pair(ends) => Self::Pair(Box::new(ends)),
        }
    }
}

impl From<OldEdge> for Edge {
    fn from(OldEdge { name, from, to, weight, shift, offset, min, max }: OldEdge) -> Self {
        let from = from.map(Id::from);
        let to = to.map(Id::from);
        Self { name, from, to, weight, shift, offset, limits: Limits { min, max } }
    }
}

impl From<OldGround> for Ground {
    fn from(OldGround { node, potential }: OldGround) -> Self {
        Self { node: node.into(), potential }
    }
}

impl From<OldOutput> for Output {
    fn from(OldOutput { name, terms, offset, min, max }: OldOutput) -> Self {
        let terms = terms.into_iter().map(|(node, factor)| (node.into(), factor)).collect();
        Self { name, terms, offset, limits: Limits { min, max } }
    }
}

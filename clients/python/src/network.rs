//! Conversion of networks and updates from dictionaries that have the form of the HTTP API.

use pyo3::prelude::*;
use weir_solver::{Change, Edge, Id, Limits, NetworkDefinition, Output, Update};

/// An index, or a label or name.
#[derive(FromPyObject, IntoPyObject)]
pub enum PyId {
    Name(String),
    Index(usize),
}

impl From<PyId> for Id {
    fn from(id: PyId) -> Self {
        match id {
            PyId::Name(name) => Self::Name(name),
            PyId::Index(index) => Self::Index(index),
        }
    }
}

impl From<Id> for PyId {
    fn from(id: Id) -> Self {
        match id {
            Id::Name(name) => Self::Name(name),
            Id::Index(index) => Self::Index(index),
        }
    }
}

/// The name, ends, weight, offset and limits of an edge.
pub type EdgeRow = (String, Option<PyId>, Option<PyId>, f64, f64, Option<f64>, Option<f64>);

pub fn edge_row(Edge { name, from, to, weight, offset, limits }: Edge) -> EdgeRow {
    (name, from.map(PyId::from), to.map(PyId::from), weight, offset, limits.min, limits.max)
}

pub fn ids(given: Vec<PyId>) -> Vec<Id> {
    given.into_iter().map(Id::from).collect()
}

#[derive(FromPyObject, IntoPyObject)]
#[pyo3(from_item_all)]
pub struct Definition {
    #[pyo3(default)]
    labels: Option<Vec<String>>,
    #[pyo3(default)]
    edges: Option<Edges>,
    outputs: Vec<OutputFields>,
}

impl Definition {
    pub fn edge_count(&self) -> usize {
        self.edges.as_ref().map_or(0, |edges| edges.name.len())
    }

    pub fn complete(self, order: usize, injection: Vec<f64>) -> NetworkDefinition {
        let (edges, outputs) = (self.edges.map(Edges::into_rows), outputs(self.outputs));
        NetworkDefinition { order, labels: self.labels, edges, injection, outputs }
    }
}

impl From<NetworkDefinition> for Definition {
    fn from(NetworkDefinition { labels, edges, outputs, .. }: NetworkDefinition) -> Self {
        let columns = |edges: Vec<Edge>| {
            let (name, from, to, weight, offset, min, max) =
                edges.into_iter().map(edge_row).collect();
            Edges { name, from, to, weight, offset, min, max }
        };
        let fields = |Output { name, terms, offset, limits: Limits { min, max } }| {
            let (indices, values) = terms.into_iter().map(|(id, it)| (PyId::from(id), it)).unzip();
            OutputFields { name, indices, values, offset, min, max }
        };
        Self {
            labels,
            edges: edges.map(columns),
            outputs: outputs.into_iter().map(fields).collect(),
        }
    }
}

/// Columns of equal length.
#[derive(FromPyObject, IntoPyObject)]
#[pyo3(from_item_all)]
struct Edges {
    name: Vec<String>,
    from: Vec<Option<PyId>>,
    to: Vec<Option<PyId>>,
    weight: Vec<f64>,
    offset: Vec<f64>,
    min: Vec<Option<f64>>,
    max: Vec<Option<f64>>,
}

impl Edges {
    fn into_rows(self) -> Vec<Edge> {
        let rows = self.name.into_iter().zip(self.from.into_iter().zip(self.to)).enumerate();
        rows.map(|(k, (name, (from, to)))| Edge {
            name,
            from: from.map(Id::from),
            to: to.map(Id::from),
            weight: self.weight[k],
            offset: self.offset[k],
            limits: Limits { min: self.min[k], max: self.max[k] },
        })
        .collect()
    }
}

#[derive(FromPyObject, IntoPyObject)]
#[pyo3(from_item_all)]
struct OutputFields {
    name: String,
    indices: Vec<PyId>,
    values: Vec<f64>,
    offset: f64,
    #[pyo3(default)]
    min: Option<f64>,
    #[pyo3(default)]
    max: Option<f64>,
}

fn outputs(given: Vec<OutputFields>) -> Vec<Output> {
    let output = |OutputFields { name, indices, values, offset, min, max }| {
        let terms = ids(indices).into_iter().zip(values).collect();
        Output { name, terms, offset, limits: Limits { min, max } }
    };
    given.into_iter().map(output).collect()
}

/// An update or a what-if case.
#[derive(FromPyObject)]
#[pyo3(from_item_all)]
pub struct Document {
    /// Must be present, because PyO3 cannot derive a type whose fields are all optional.
    pub name: Option<String>,
    #[pyo3(default)]
    edge_updates: Vec<EdgeUpdate>,
    #[pyo3(default)]
    delta_costs: RhsIncrements,
    #[pyo3(default)]
    rhs_updates: Vec<RhsUpdate>,
    #[pyo3(default)]
    delta_matrix: MatrixIncrements,
    #[pyo3(default)]
    matrix_updates: Vec<MatrixUpdate>,
    #[pyo3(default)]
    outputs: Option<Vec<OutputFields>>,
    #[pyo3(default)]
    limits: Vec<LimitUpdate>,
    #[pyo3(default)]
    remove_edges: Vec<PyId>,
    #[pyo3(default)]
    remove_nodes: Vec<PyId>,
    #[pyo3(default)]
    add_nodes: Vec<String>,
    #[pyo3(default)]
    add_edges: Option<Edges>,
}

#[derive(FromPyObject)]
#[pyo3(from_item_all)]
struct EdgeUpdate {
    edge: PyId,
    #[pyo3(default)]
    weight: Option<f64>,
    #[pyo3(default)]
    offset: Option<f64>,
}

#[derive(Default, FromPyObject)]
#[pyo3(from_item_all)]
struct RhsIncrements {
    indices: Vec<PyId>,
    values: Vec<f64>,
}

#[derive(FromPyObject)]
#[pyo3(from_item_all)]
struct RhsUpdate {
    index: PyId,
    new_value: f64,
}

#[derive(Default, FromPyObject)]
#[pyo3(from_item_all)]
struct MatrixIncrements {
    rows: Vec<PyId>,
    cols: Vec<PyId>,
    values: Vec<f64>,
}

#[derive(FromPyObject)]
#[pyo3(from_item_all)]
struct MatrixUpdate {
    row: PyId,
    col: PyId,
    new_value: f64,
}

#[derive(FromPyObject)]
#[pyo3(from_item_all)]
struct LimitUpdate {
    output: PyId,
    #[pyo3(default)]
    min: Option<f64>,
    #[pyo3(default)]
    max: Option<f64>,
}

impl From<Document> for Update {
    fn from(document: Document) -> Self {
        let mut update = document.remove_edges.into_iter().fold(Self::new(), Self::remove_edge);
        update = document.remove_nodes.into_iter().fold(update, Self::remove_node);
        update = document.add_nodes.into_iter().fold(update, Self::add_node);
        update =
            document.add_edges.into_iter().flat_map(Edges::into_rows).fold(update, Self::add_edge);
        for EdgeUpdate { edge, weight, offset } in document.edge_updates {
            update.edit_edge(edge.into(), weight, offset);
        }
        let RhsIncrements { indices, values } = document.delta_costs;
        for (row, value) in indices.into_iter().zip(values) {
            update.edit_rhs_at(row.into(), Change::Add(value), None);
        }
        for RhsUpdate { index, new_value } in document.rhs_updates {
            update.edit_rhs_at(index.into(), Change::Set(new_value), None);
        }
        let MatrixIncrements { rows, cols, values } = document.delta_matrix;
        for ((row, col), value) in rows.into_iter().zip(cols).zip(values) {
            update.edit_entry_at(row.into(), col.into(), Change::Add(value), None);
        }
        for MatrixUpdate { row, col, new_value } in document.matrix_updates {
            update.edit_entry_at(row.into(), col.into(), Change::Set(new_value), None);
        }
        if let Some(given) = document.outputs {
            update.replace_outputs(outputs(given));
        }
        for LimitUpdate { output, min, max } in document.limits {
            update.edit_limits(output.into(), Limits { min, max });
        }
        update
    }
}

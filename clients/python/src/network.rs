//! Conversion of networks and updates from dictionaries that have the form of the HTTP API.

use pyo3::prelude::*;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use weir_solver::{Edge, EdgeChange, Ground, Id, Limits, NetworkDefinition, Output, Update};

/// An argument or a result that is converted by its serde implementation.
pub(crate) struct Json<T>(pub T);

impl<T: DeserializeOwned> FromPyObject<'_, '_> for Json<T> {
    type Error = PyErr;

    fn extract(object: Borrowed<'_, '_, PyAny>) -> PyResult<Self> {
        Ok(Self(pythonize::depythonize(&object)?))
    }
}

impl<'py, T: Serialize> IntoPyObject<'py> for Json<T> {
    type Target = PyAny;
    type Output = Bound<'py, PyAny>;
    type Error = PyErr;

    fn into_pyobject(self, py: Python<'py>) -> PyResult<Self::Output> {
        Ok(pythonize::pythonize(py, &self.0)?)
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Definition {
    labels: Option<Vec<String>>,
    edges: Option<Edges>,
    #[serde(default)]
    ground: Vec<Ground>,
    outputs: Vec<OutputFields>,
}

impl Definition {
    pub(crate) fn edge_count(&self) -> usize {
        self.edges.as_ref().map_or(0, |edges| edges.name.len())
    }

    pub(crate) fn complete(self, order: usize, b: Vec<f64>) -> NetworkDefinition {
        let edges = self.edges.map(Edges::into_rows);
        let outputs = outputs(self.outputs);
        NetworkDefinition { order, labels: self.labels, edges, b, ground: self.ground, outputs }
    }
}

impl From<NetworkDefinition> for Definition {
    fn from(NetworkDefinition { labels, edges, ground, outputs, .. }: NetworkDefinition) -> Self {
        let edge_row = |Edge { name, from, to, weight, shift, offset, limits }| {
            (name, from, to, weight, shift, offset, limits.min, limits.max)
        };
        let columns = |edges: Vec<Edge>| {
            let (name, from, to, weight, shift, offset, min, max) =
                edges.into_iter().map(edge_row).collect();
            Edges { name, from, to, weight, shift, offset, min, max }
        };
        let fields = |Output { name, terms, offset, limits: Limits { min, max } }| {
            let (indices, values) = terms.into_iter().unzip();
            OutputFields { name, indices, values, offset, min, max }
        };
        Self {
            labels,
            ground,
            edges: edges.map(columns),
            outputs: outputs.into_iter().map(fields).collect(),
        }
    }
}

/// Columns of equal length.
#[derive(Serialize, Deserialize)]
struct Edges {
    name: Vec<String>,
    from: Vec<Option<Id>>,
    to: Vec<Option<Id>>,
    weight: Vec<f64>,
    shift: Vec<f64>,
    offset: Vec<f64>,
    min: Vec<Option<f64>>,
    max: Vec<Option<f64>>,
}

impl Edges {
    fn into_rows(self) -> Vec<Edge> {
        let rows = self.name.into_iter().zip(self.from.into_iter().zip(self.to)).enumerate();
        rows.map(|(k, (name, (from, to)))| Edge {
            name,
            from,
            to,
            shift: self.shift[k],
            weight: self.weight[k],
            offset: self.offset[k],
            limits: Limits { min: self.min[k], max: self.max[k] },
        })
        .collect()
    }
}

#[derive(Serialize, Deserialize)]
struct OutputFields {
    name: String,
    indices: Vec<Id>,
    values: Vec<f64>,
    offset: f64,
    min: Option<f64>,
    max: Option<f64>,
}

fn outputs(given: Vec<OutputFields>) -> Vec<Output> {
    let output = |OutputFields { name, indices, values, offset, min, max }| {
        let terms = indices.into_iter().zip(values).collect();
        Output { name, terms, offset, limits: Limits { min, max } }
    };
    given.into_iter().map(output).collect()
}

/// An update or a what-if case.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Document {
    pub name: Option<String>,
    edge_updates: Vec<EdgeUpdate>,
    delta_costs: BIncrements,
    b_updates: Vec<BUpdate>,
    delta_matrix: MatrixIncrements,
    matrix_updates: Vec<MatrixUpdate>,
    outputs: Option<Vec<OutputFields>>,
    limits: Vec<LimitUpdate>,
    remove_edges: Vec<Id>,
    remove_nodes: Vec<Id>,
    add_nodes: Vec<String>,
    ground: Vec<Ground>,
    add_edges: Option<Edges>,
}

#[derive(Deserialize)]
struct EdgeUpdate {
    edge: Id,
    weight: Option<f64>,
    shift: Option<f64>,
    offset: Option<f64>,
}

#[derive(Default, Deserialize)]
struct BIncrements {
    indices: Vec<Id>,
    values: Vec<f64>,
}

#[derive(Deserialize)]
struct BUpdate {
    index: Id,
    new_value: f64,
}

#[derive(Default, Deserialize)]
struct MatrixIncrements {
    rows: Vec<Id>,
    cols: Vec<Id>,
    values: Vec<f64>,
}

#[derive(Deserialize)]
struct MatrixUpdate {
    row: Id,
    col: Id,
    new_value: f64,
}

#[derive(Deserialize)]
struct LimitUpdate {
    output: Id,
    min: Option<f64>,
    max: Option<f64>,
}

impl From<Document> for Update {
    fn from(document: Document) -> Self {
        let mut update = Self::new();
        document.remove_edges.into_iter().fold(&mut update, Self::remove_edge);
        document.remove_nodes.into_iter().fold(&mut update, Self::remove_node);
        document.add_nodes.into_iter().fold(&mut update, Self::add_node);
        document.ground.into_iter().fold(&mut update, Self::ground);
        document.add_edges.into_iter().flat_map(Edges::into_rows).fold(&mut update, Self::add_edge);
        for EdgeUpdate { edge, weight, shift, offset } in document.edge_updates {
            update.edit_edge(edge, EdgeChange { weight, shift, offset });
        }

        let BIncrements { indices, values } = document.delta_costs;
        for (row, value) in indices.into_iter().zip(values) {
            update.add_b(row, value);
        }
        for BUpdate { index, new_value } in document.b_updates {
            update.set_b(index, new_value);
        }

        let MatrixIncrements { rows, cols, values } = document.delta_matrix;
        for ((row, col), value) in rows.into_iter().zip(cols).zip(values) {
            update.add_entry(row, col, value);
        }
        for MatrixUpdate { row, col, new_value } in document.matrix_updates {
            update.set_entry(row, col, new_value);
        }

        if let Some(given) = document.outputs {
            update.replace_outputs(outputs(given));
        }
        for LimitUpdate { output, min, max } in document.limits {
            update.set_limits(output, Limits { min, max });
        }

        update
    }
}

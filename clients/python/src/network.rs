//! Conversion of networks from dictionaries that have the form of the HTTP API.

use pyo3::prelude::*;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use weir_solver::advanced::{EdgeColumns, InputDocument, OutputDocument};
use weir_solver::{Ground, Input, Network, NetworkDefinition, Output};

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
    edges: Option<EdgeColumns>,
    #[serde(default)]
    ground: Vec<Ground>,
    outputs: Vec<OutputDocument>,
    #[serde(default)]
    inputs: Vec<InputDocument>,
}

impl Definition {
    pub(crate) fn edge_count(&self) -> usize {
        self.edges.as_ref().map_or(0, EdgeColumns::count)
    }

    pub(crate) fn complete(self, order: usize, b: Vec<f64>) -> NetworkDefinition {
        let edges = self.edges.map(EdgeColumns::into_edges);
        let outputs = self.outputs.into_iter().map(Output::from).collect();
        NetworkDefinition {
            order,
            labels: self.labels,
            edges,
            b,
            ground: self.ground,
            outputs,
            inputs: self.inputs.into_iter().map(Input::from).collect(),
            ..NetworkDefinition::default()
        }
    }
}

impl From<&Network> for Definition {
    fn from(network: &Network) -> Self {
        let NetworkDefinition { labels, edges, ground, outputs, .. } = network.definition();
        let edges = edges.map(EdgeColumns::from_iter);
        let outputs = outputs.into_iter().map(OutputDocument::from).collect();
        Self { labels, edges, ground, outputs, inputs: InputDocument::list(network) }
    }
}

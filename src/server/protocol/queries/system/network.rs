//! A session's labels, edges, inputs and outputs, in the form of a solve request.

use schemars::JsonSchema;
use serde::Serialize;
use weir_solver::advanced::InputDocument;
use weir_solver::{Edge, Ground, Id, Network, NetworkDefinition, Output};

#[derive(Serialize, JsonSchema)]
pub struct NetworkResponse {
    /// The label of each unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    labels: Option<Vec<String>>,
    /// Present instead of `matrix` if the system is built from edges.
    #[serde(skip_serializing_if = "Option::is_none")]
    edges: Option<EdgesResponse>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    ground: Vec<Ground>,
    /// The outputs that are not edges.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    outputs: Vec<OutputResponse>,
    /// The other fields have their own values, without these inputs.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    inputs: Vec<InputDocument>,
}

/// One element per edge in each array. In `from` and `to`, `null` is ground.
#[derive(Default, Serialize, JsonSchema)]
#[schemars(inline)]
struct EdgesResponse {
    name: Vec<String>,
    from: Vec<Option<Id>>,
    to: Vec<Option<Id>>,
    weight: Vec<f64>,
    /// Omitted if all are 0.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    shift: Vec<f64>,
    offset: Vec<f64>,
    min: Vec<Option<f64>>,
    max: Vec<Option<f64>>,
}

#[derive(Serialize, JsonSchema)]
#[schemars(inline)]
struct OutputResponse {
    name: String,
    indices: Vec<Id>,
    values: Vec<f64>,
    offset: f64,
    #[serde(skip_serializing_if = "Option::is_none")]
    min: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    max: Option<f64>,
}

impl From<&Network> for NetworkResponse {
    fn from(network: &Network) -> Self {
        let NetworkDefinition { labels, edges, ground, outputs, .. } = network.definition();
        let outputs = outputs.into_iter().map(|Output { name, terms, offset, limits }| {
            let (indices, values) = terms.into_iter().unzip();
            OutputResponse { name, indices, values, offset, min: limits.min, max: limits.max }
        });
        Self {
            labels,
            ground,
            edges: edges.map(EdgesResponse::new),
            outputs: outputs.collect(),
            inputs: InputDocument::list(network),
        }
    }
}

impl EdgesResponse {
    fn new(edges: Vec<Edge>) -> Self {
        let mut columns = Self::default();
        let has_shifts = edges.iter().any(|edge| edge.shift != 0.0);
        for Edge { name, from, to, weight, shift, offset, limits } in edges {
            columns.shift.extend(has_shifts.then_some(shift));
            columns.name.push(name);
            columns.from.push(from);
            columns.to.push(to);
            columns.weight.push(weight);
            columns.offset.push(offset);
            columns.min.push(limits.min);
            columns.max.push(limits.max);
        }
        columns
    }
}

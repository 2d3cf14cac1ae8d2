//! Schemas of edges, outputs and limits.

use schemars::JsonSchema;
use serde_json::{Value, json};
use weir_solver::Network;

use crate::protocol::costs::MAX_EDITS;

/// The label of an unknown, or the name of an edge or output.
#[derive(JsonSchema)]
#[schemars(inline)]
pub struct Name(#[schemars(length(min = 1, max = Network::MAX_NAME_BYTES))] pub String);

/// A zero-based index, or a label or name.
#[derive(JsonSchema)]
#[schemars(untagged)]
pub enum Id {
    Index(u32),
    Name(#[schemars(length(min = 1, max = Network::MAX_NAME_BYTES))] String),
}

/// An index or a name, or the labels of the two ends of an edge.
#[derive(JsonSchema)]
#[schemars(untagged)]
pub enum EdgeId {
    Id(Id),
    Ends([Name; 2]),
}

/// A node whose entry of `x` is fixed, by default at 0. Its entry of `b` is ignored.
#[derive(JsonSchema)]
#[schemars(untagged, deny_unknown_fields)]
pub enum GroundedNode {
    Id(Id),
    At { node: Id, potential: f64 },
}

/// The edges of a network, with one element per edge in each array. An edge carries the flow
/// `weight · (x[from] − x[to] − shift) + offset`. In `from` and `to`, `null` is ground.
#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
pub struct Edges {
    /// By default "0", "1" and so on, but "FROM-TO" in `add_edges`.
    pub name: Option<Vec<Name>>,
    pub from: Vec<Option<Id>>,
    pub to: Vec<Option<Id>>,
    /// 0 takes an edge out of service, including its offset.
    pub weight: Vec<f64>,
    pub shift: Option<Vec<f64>>,
    pub offset: Option<Vec<f64>>,
    pub min: Option<Vec<Option<f64>>>,
    pub max: Option<Vec<Option<f64>>>,
    /// Short for `min` = −`limit` and `max` = `limit`.
    pub limit: Option<Vec<Option<f64>>>,
}

/// The quantity `Σ values[k] · x[indices[k]] + offset`.
#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
pub struct Output {
    pub name: Name,
    pub indices: Vec<Id>,
    pub values: Vec<f64>,
    pub offset: Option<f64>,
    pub min: Option<f64>,
    pub max: Option<f64>,
    /// Short for `min` = −`limit` and `max` = `limit`.
    pub limit: Option<f64>,
}

/// Sets the weight of an edge, its offset, or both. Weight 0 takes the edge out of service.
#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
pub struct EdgeUpdate {
    pub edge: EdgeId,
    pub weight: Option<f64>,
    pub offset: Option<f64>,
}

/// Replaces both limits of an edge or output. A limit that is not given is removed.
#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
pub struct LimitUpdate {
    pub output: EdgeId,
    pub min: Option<f64>,
    pub max: Option<f64>,
    /// Short for `min` = −`limit` and `max` = `limit`.
    pub limit: Option<f64>,
}

/// New outputs or limits for a live session. They are applied atomically.
#[derive(JsonSchema)]
#[schemars(example = Self::example())]
#[schemars(extend("anyOf" = [{ "required": ["outputs"] }, { "required": ["limits"] }]))]
#[schemars(deny_unknown_fields)]
pub struct OutputsRequest {
    /// Replaces all outputs that are not edges.
    #[schemars(length(max = Network::MAX_OUTPUTS))]
    pub outputs: Option<Vec<Output>>,
    /// Applied after `outputs`.
    #[schemars(length(max = MAX_EDITS))]
    pub limits: Option<Vec<LimitUpdate>>,
}

impl OutputsRequest {
    /// Returns an example that defines a difference of two unknowns and limits it.
    pub fn example() -> Value {
        json!({
            "outputs": [{ "name": "spread", "indices": [0, 1], "values": [1, -1] }],
            "limits": [{ "output": "spread", "limit": 2 }],
        })
    }
}

//! Schemas of cost updates, cost reports and agent registration.

use schemars::JsonSchema;
use serde_json::{Value, json};

use crate::ids::{FeedName, SessionName};
use crate::protocol::costs::report::MAX_TIMESTAMP_MS;
use crate::protocol::costs::{EDIT_FIELDS, MAX_EDITS, MAX_NAME_BYTES, MAX_UPDATES};
use crate::protocol::keys::{Hex, Signature};
use crate::protocol::request::network::{
    EdgeId, EdgeUpdate, Edges, GroundedNode, Id, LimitUpdate, Name,
};

/// A request body that modifies a live system: one update of `A` or `b`, one agent's report of
/// values for `b`, or an array of them.
#[derive(JsonSchema)]
#[schemars(untagged)]
pub enum CostRequest {
    Update(Box<CostUpdate>),
    Report(Box<CostReport>),
    /// Independent updates: each gets its own acknowledgement.
    Array(#[schemars(length(max = MAX_UPDATES))] Vec<CostItem>),
}

#[derive(JsonSchema)]
#[schemars(untagged, inline)]
pub enum CostItem {
    Update(Box<CostUpdate>),
    Report(Box<CostReport>),
}

/// An update to `b` or `A` in a live session. It is applied atomically.
#[derive(JsonSchema)]
#[schemars(example = Self::example())]
#[schemars(extend("anyOf" = EDIT_FIELDS.map(|field| json!({ "required": [field] }))))]
#[schemars(deny_unknown_fields)]
pub struct CostUpdate {
    #[schemars(extend("enum" = ["cost_update", null]))]
    pub r#type: Option<String>,
    /// The target session. Required unless the URL names a session or `feed` is given.
    pub session_id: Option<SessionName>,
    /// Sends the update to all sessions that follow this feed, instead of to one session.
    pub feed: Option<FeedName>,
    /// The time at which the update was sent, as an RFC 3339 string or milliseconds since the Unix
    /// epoch. With `update_id`, it lets the server reject a duplicate that arrives after the ID has
    /// been forgotten.
    pub timestamp: Option<Time>,
    #[schemars(flatten)]
    pub edits: Edits,
    /// The sender's name. Together with `sequence` or `update_id` it forms an idempotency key, so
    /// that a retried update is applied only once.
    #[schemars(length(min = 1, max = MAX_NAME_BYTES))]
    pub source_node: Option<String>,
    pub sequence: Option<u64>,
    /// An ID for the update that is unique within `source_node`, for use as an idempotency key
    /// instead of `sequence`.
    #[schemars(length(min = 1, max = MAX_NAME_BYTES))]
    pub update_id: Option<String>,
    pub propagation_depth: Option<u32>,
    #[schemars(range(min = 0, max = 1))]
    pub computation_confidence: Option<f64>,
}

#[derive(JsonSchema)]
pub struct Edits {
    /// Values to add to entries of `b`. They are applied before `b_updates`.
    pub delta_costs: Option<SparseVector>,
    /// New values for entries of `b`.
    #[schemars(length(max = MAX_EDITS))]
    pub b_updates: Option<Vec<BUpdate>>,
    /// Values to add to entries of `A`, which need not be stored yet. They are applied before
    /// `matrix_updates`.
    pub delta_matrix: Option<SparseMatrix>,
    /// New values for entries of `A`, which need not be stored yet. A value of 0 removes the entry.
    #[schemars(length(max = MAX_EDITS))]
    pub matrix_updates: Option<Vec<MatrixUpdate>>,
    /// New weights and offsets, for a system that is built from edges. Such a system takes no edits
    /// of `A`.
    #[schemars(length(max = MAX_EDITS))]
    pub edge_updates: Option<Vec<EdgeUpdate>>,
    /// New limits for edges and outputs.
    pub limits: Option<Vec<LimitUpdate>>,
    /// Edges to remove. This field and the next four are applied first, in this order.
    pub remove_edges: Option<Vec<EdgeId>>,
    /// Nodes to remove, with their edges or else their rows and columns.
    pub remove_nodes: Option<Vec<Id>>,
    /// The labels of new nodes. Their rows, columns and entries of `b` are 0.
    pub add_nodes: Option<Vec<Name>>,
    /// The grounded nodes among `add_nodes`.
    pub ground: Option<Vec<GroundedNode>>,
    pub add_edges: Option<Edges>,
}

impl CostUpdate {
    /// Returns an example update of both `b` and `A`.
    pub fn example() -> Value {
        json!({
            "delta_costs": { "indices": [0, 2], "values": [0.01, -0.003] },
            "matrix_updates": [{ "row": 0, "col": 1, "old_value": -1, "new_value": -1.01 }],
            "source_node": "meter-7",
            "sequence": 1,
        })
    }
}

#[derive(JsonSchema)]
#[schemars(untagged, inline)]
pub enum Time {
    Text(String),
    Milliseconds(f64),
}

/// Indices or labels of entries of `b`, and one value for each.
#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
pub struct SparseVector {
    pub indices: Vec<Id>,
    pub values: Vec<f64>,
}

/// Positions in `A`, and one value for each.
#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
pub struct SparseMatrix {
    pub rows: Vec<Id>,
    pub cols: Vec<Id>,
    pub values: Vec<f64>,
}

/// Sets one entry of `b`.
#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
pub struct BUpdate {
    pub index: Id,
    /// The value that the client expects this entry of `b` to have now. The update is rejected if
    /// it differs.
    pub old_value: Option<f64>,
    pub new_value: f64,
}

/// Sets one entry of `A`.
#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
pub struct MatrixUpdate {
    pub row: Id,
    pub col: Id,
    /// The value that the client expects this entry of `A` to have now. The update is rejected if
    /// it differs.
    pub old_value: Option<f64>,
    pub new_value: f64,
}

/// An agent's current values for entries of `b`. The session merges the values of all agents.
#[derive(JsonSchema)]
#[schemars(extend("anyOf" = [{ "required": ["local_costs"] }, { "required": ["withdraw"] }]))]
#[schemars(deny_unknown_fields)]
pub struct CostReport {
    #[schemars(extend("const" = "cost_report"))]
    pub r#type: String,
    /// The session whose `b` the agent reports values for. Required unless the URL names one.
    pub session_id: Option<SessionName>,
    #[schemars(length(min = 1, max = MAX_NAME_BYTES))]
    pub node_id: String,
    /// The time at which the report was sent, as an RFC 3339 string or milliseconds since the Unix
    /// epoch. A report that is older than the agent's latest is rejected.
    #[schemars(extend("minimum" = 0, "maximum" = MAX_TIMESTAMP_MS))]
    pub timestamp: Option<Time>,
    /// Distinct entries of `b`, and the agent's values for them.
    pub local_costs: Option<SparseVector>,
    /// Whether to withdraw all values that the agent has reported earlier.
    pub withdraw: Option<bool>,
    /// The weight of this agent's report when several agents' values for an entry of `b` are
    /// merged; 1 by default.
    #[schemars(range(min = 0, max = 1))]
    pub computation_confidence: Option<f64>,
    /// The agent's network latency. Accepted for compatibility, but has no effect.
    pub network_latency: Option<f64>,
    /// Ed25519 signature of the report, in hexadecimal. Required if the server has a fixed list of
    /// agents.
    pub signature: Option<Signature>,
}

/// A request to register an agent by name and public key, so that it may sign its reports of
/// entries of `b`.
#[derive(JsonSchema)]
#[schemars(example = Self::example())]
pub struct JoinRequest {
    #[schemars(length(min = 1, max = MAX_NAME_BYTES))]
    pub node_id: String,
    /// Ed25519 public key, in hexadecimal.
    pub public_key: Hex<32>,
    /// The agent's roles. Accepted for compatibility, but has no effect.
    pub roles: Option<Vec<String>>,
    /// The agent's capacity. Accepted for compatibility, but has no effect.
    #[schemars(range(min = 0))]
    pub capacity: Option<f64>,
}

impl JoinRequest {
    /// Returns an example request with a valid public key.
    pub fn example() -> Value {
        let key = "d75a980182b10ab7d54bfed3c964073a0ee172f3daa62325af021a68f707511a";
        json!({ "node_id": "meter-7", "public_key": key })
    }
}

//! A scenario's script: requests at fixed times, as an alternative to a randomized client.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::scenario::duration::ScenarioDuration;
use crate::scenario::node_name::{self, NodeName};
use crate::scenario::serde_defaults::is_default;

/// One request of a script. It is sent once, at `at` or as soon as the session is open and a node is
/// running, even if earlier ones have no response yet.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ScriptStep {
    /// Time at which the request is due.
    pub at: ScenarioDuration,
    /// What the client requests.
    pub action: Action,
    /// Name of the client. Defaults to that of the session.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client: Option<String>,
    /// The node that receives the request. Defaults to the session's `node`.
    #[serde(
        default,
        deserialize_with = "node_name::deserialize",
        skip_serializing_if = "is_default"
    )]
    #[schemars(with = "NodeName")]
    pub node: Option<u16>,
    /// For `solve` and `subscribe`: the delay after each batch of frames.
    #[serde(default, skip_serializing_if = "is_default")]
    pub pause: ScenarioDuration,
    /// For `send`: the WebSocket message, of any type but `solve_request`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message: Option<Map<String, Value>>,
}

/// What a step of a script does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Action {
    /// Solves the system once, and reads the stream to its end.
    Solve,
    /// Opens a live session that has the name of the scenario's session.
    Open,
    /// Reads the session's stream, resuming after the last frame that this client has read.
    Subscribe,
    /// Closes the client's stream or WebSocket.
    Disconnect,
    /// Adds 0.5 to `b[0]`, with an idempotency key.
    Update,
    /// Publishes such an update to the session's `feed`.
    Publish,
    /// Reads the solution.
    Read,
    /// Verifies the solution on random rows.
    Verify,
    /// Requests a certificate of the current version.
    Certify,
    /// Deletes the session.
    Delete,
    /// Sends `message` over the client's WebSocket. The first such step opens it, at its `node`.
    Send,
}

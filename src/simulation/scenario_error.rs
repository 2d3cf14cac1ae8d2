//! Why a scenario is refused.

use weir_solver::ParseNameError;
use weir_solver::advanced::OptionError;

/// What is wrong with a scenario file.
#[derive(Debug, thiserror::Error)]
pub enum ScenarioError {
    /// Names line and column.
    #[error("{0}")]
    Yaml(#[from] serde_saphyr::Error),
    #[error("nodes must be 1 to {limit}, found {found}")]
    NodeCount { found: u16, limit: u16 },
    #[error("{field} names node {node}, the last one is node {last}")]
    UnknownNode { field: String, node: u16, last: u16 },
    #[error(
        "a scenario has up to {limit} sessions, and at least one or something to `expect`, found {found}"
    )]
    SessionCount { found: usize, limit: usize },
    #[error("two sessions are named `{name}`")]
    DuplicateName { name: String },
    #[error("node.workers and node.heavy_workers must be 1 to 64")]
    Workers,
    #[error("session `{session}`: costs.{field} must be {expected}")]
    Costs { session: String, field: &'static str, expected: &'static str },
    #[error("session `{session}`: `agents` needs {requirement}")]
    Agents { session: String, requirement: &'static str },
    #[error("faults: a node without `store` has no store to fail")]
    NeedsStore,
    #[error("faults: `{kind}` takes several nodes and a `store`")]
    NeedsCluster { kind: &'static str },
    #[error("faults: `{kind}` of node {node} cannot have node {peer} as its `peer`")]
    Peer { kind: &'static str, node: u16, peer: u16 },
    #[error("max_nodes must be {min} to {limit}, found {found}")]
    MaxNodes { found: u16, min: u16, limit: u16 },
    #[error("session `{session}`: other nodes and unnamed updates need client.reconnects_after")]
    NeedsReconnect { session: String },
    #[error("{field}.max_count must be 1 to {limit}, found {found}")]
    RandomFaultCount { field: &'static str, found: u32, limit: u32 },
    #[error("`validators` takes several nodes and a `store`")]
    Validators,
    #[error("lies take `validators: true` and at least 4 nodes")]
    Byzantine,
    #[error(
        "session `{session}`: with `validators` it needs client.reconnects_after, and no unnamed updates, memory_faults or agents"
    )]
    UnknownVersions { session: String },
    #[error("link.latency_min is longer than link.latency_max")]
    Latency,
    #[error("session `{session}`: {error}")]
    Name { session: String, error: ParseNameError },
    #[error("session `{session}`: {error}")]
    Option { session: String, error: OptionError },
}

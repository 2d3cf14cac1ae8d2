//! The error types for invalid scenarios.

use serde_saphyr::{MessageFormatter, UserMessageFormatter};
use weir_protocol::parse::spelling::closest;
use weir_solver::ParseNameError;
use weir_solver::advanced::OptionError;

/// An error in a scenario file, with its line.
#[derive(Debug, thiserror::Error)]
#[error("line {line}: {error}")]
pub struct InvalidScenario {
    pub line: u64,
    pub error: ScenarioError,
}

impl From<serde_saphyr::Error> for InvalidScenario {
    fn from(error: serde_saphyr::Error) -> Self {
        let message = match &error {
            serde_saphyr::Error::SerdeUnknownField { field, expected, .. } => {
                describe_unknown("field", field, expected)
            }
            serde_saphyr::Error::SerdeUnknownVariant { variant, expected, .. } => {
                describe_unknown("value", variant, expected)
            }
            _ => {
                let message = UserMessageFormatter.format_message(&error);
                let column = error.location().map_or(1, |location| location.column());
                format!(
                    "{message} at column {column}; check the indentation, and see \"Scenario files\" in the manual"
                )
            }
        };
        let line = error.location().map_or(1, |location| location.line());
        Self { line, error: ScenarioError::Yaml(message) }
    }
}

fn describe_unknown(noun: &str, found: &str, expected: &[&str]) -> String {
    match closest(found, expected) {
        Some(name) => format!("unknown {noun} `{found}`; did you mean `{name}`?"),
        None => format!("unknown {noun} `{found}`; use one of {}", expected.join(", ")),
    }
}

/// A syntax or validation error in a scenario.
#[derive(Debug, thiserror::Error)]
pub enum ScenarioError {
    #[error("{0}")]
    Yaml(String),
    #[error("`nodes` must be 1 to {limit}, found {found}")]
    NodeCount { found: u16, limit: u16 },
    #[error(
        "{field} refers to node {node}, but the last node is {last}; use a lower index or \
         increase `nodes` (indices start at 0)"
    )]
    UnknownNode { field: String, node: u16, last: u16 },
    #[error("expected 1 to {limit} `sessions` (or none, if `expect` is set), found {found}")]
    SessionCount { found: usize, limit: usize },
    #[error("two sessions are named `{name}`; give each session a unique `name`")]
    DuplicateName { name: String },
    #[error("`node.{field}` must be 1 to 64, found {found}")]
    Workers { field: &'static str, found: u16 },
    #[error("`node.cpu_costs.{field}` must be {expected}")]
    CpuCost { field: &'static str, expected: &'static str },
    #[error("`node.store.replicas` must be 0 to {limit}, found {found}")]
    Replicas { found: u8, limit: u8 },
    #[error("session `{session}`: `costs.{field}` must be {expected}, found {found}")]
    Costs { session: String, field: &'static str, expected: &'static str, found: String },
    #[error("session `{session}`: `agents` requires {requirement}")]
    Agents { session: String, requirement: &'static str },
    #[error("session `{session}`: `inputs` requires {requirement}")]
    Inputs { session: String, requirement: &'static str },
    #[error("session `{session}`: a `network` requires {requirement}")]
    Network { session: String, requirement: &'static str },
    #[error("session `{session}`: a `history` requires {requirement}")]
    History { session: String, requirement: &'static str },
    #[error(
        "session `{session}`: the replay takes {needed:.1?}; raise `time_limit` or its `speed`"
    )]
    LongReplay { session: String, needed: std::time::Duration },
    #[error("session `{session}`: `reuse` requires {requirement}")]
    Reuse { session: String, requirement: &'static str },
    #[error("session `{session}`: {requirement}")]
    Script { session: String, requirement: &'static str },
    #[error("`node.{field}` must be at least 1 ms, found {found}")]
    Interval { field: &'static str, found: String },
    #[error("session `{session}`: `users` must be at least 1")]
    NoUsers { session: String },
    #[error("`{kind}` requires a store; set `node.store`")]
    NeedsStore { kind: &'static str },
    #[error(
        "`{kind}` requires several nodes and a store; set `nodes` to at least 2 and set \
         `node.store`"
    )]
    NeedsCluster { kind: &'static str },
    #[error("`{kind}` requires nodes of two versions; set `previous_version: true`")]
    NeedsPreviousVersion { kind: &'static str },
    #[error(
        "`{kind}` on node {node} cannot have node {peer} as its `peer`; remove `peer`, or \
         name a different node in a `cut`, `one_way_cut` or `lost_replies` fault"
    )]
    Peer { kind: &'static str, node: u16, peer: u16 },
    #[error("a `cost_storm` requires {requirement}")]
    Storm { requirement: &'static str },
    #[error(
        "`{kind}` has a field that belongs to another kind of fault; see \"Fault\" in the reference \
         of scenario files, and remove it"
    )]
    ForeignField { kind: &'static str },
    #[error(
        "`false_reports` requires a `duration`, and a session whose `agents` has more than {agent} \
         `honest` ones (indices start at 0)"
    )]
    FalseReports { agent: u8 },
    #[error(
        "the storms offer up to {found} requests, but the limit is {limit}; lower a `rate`, \
         `verifications` or a `duration`"
    )]
    StormSize { found: u64, limit: u64 },
    #[error(
        "`random_storms` requires a session with `costs` or `agents` that is not a `network`; add one"
    )]
    RandomStorms,
    #[error("an objective requires {requirement}")]
    Objective { requirement: &'static str },
    #[error("{field} refers to the session `{name}`, which does not exist; use one of {known}")]
    UnknownSession { field: &'static str, name: String, known: String },
    #[error("`max_nodes` must be {min} to {limit} (at least `nodes`), found {found}")]
    MaxNodes { found: u16, min: u16, limit: u16 },
    #[error(
        "session `{session}`: `subscriber_node`, `sender_node`, `load_balanced`, \
         `unkeyed_every`, `replace_every` and `assign_every` require a client that reconnects; \
         set `client.reconnects_after`"
    )]
    NeedsReconnect { session: String },
    #[error("`{field}.max_count` must be 1 to {limit}, found {found}")]
    RandomFaultCount { field: &'static str, found: u32, limit: u32 },
    #[error(
        "`validators` requires several nodes and a store; set `nodes` to at least 2 and set \
         `node.store`"
    )]
    Validators,
    #[error(
        "Byzantine faults require `validators: true` and at least 4 nodes; set `validators` and \
         `nodes`, or remove these faults"
    )]
    Byzantine,
    #[error(
        "session `{session}`: with `validators`, the client must know which update produced each \
         version; set `client.reconnects_after`, and remove `costs.unkeyed_every` and \
         `memory_faults`"
    )]
    UnknownVersions { session: String },
    #[error(
        "`link.latency_min` ({min}) must not exceed `link.latency_max` ({max}); lower the minimum \
         or raise the maximum"
    )]
    Latency { min: String, max: String },
    #[error("session `{session}`: `{field}`: {error}")]
    Name { session: String, field: &'static str, error: ParseNameError },
    #[error("session `{session}`: {error}")]
    Option { session: String, error: OptionError },
}

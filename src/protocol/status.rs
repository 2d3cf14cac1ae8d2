//! What a session and a node say about themselves when asked.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use weir_solver::{MethodName, PreconditionerName};

use crate::ids::{FrameSequence, SessionId, SystemVersion};
use crate::policy::access::Tenant;
use crate::policy::residuals::{ResidualHistory, Trend, TrendDirection};
use crate::protocol::certification::{Contradiction, ValidatorStatus};
use crate::protocol::feeds::FeedCursor;
use crate::protocol::frame::EndReason;
use crate::protocol::timestamp::Timestamp;

/// `GET /api/v1/status/{id}`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct SessionStatus {
    pub session_id: SessionId,
    /// Whose session it is, where the server knows several tenants.
    #[serde(default, skip_serializing_if = "Tenant::is_default")]
    #[schemars(with = "String")]
    pub tenant: Tenant,
    /// The server that has it, where several share a store.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
    pub state: SessionState,
    /// Why it ended, once it has.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub end_reason: Option<EndReason>,
    pub system_version: SystemVersion,
    /// Whether `x` solves the system as it is at this version.
    pub settled: bool,
    /// The latest version that `x` is known to solve.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub settled_version: Option<SystemVersion>,
    /// What keeps the system from being solved before it is changed again.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unsolvable_reason: Option<String>,
    /// Present while this status may be stale: the lease of the session's server expired this many milliseconds ago, and
    /// another server may have taken the session over.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub outdated_ms: Option<u32>,
    /// The feeds that it follows.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub feeds: Vec<FeedCursor>,
    /// Whether all of it would outlast the server; absent where it is not to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub durability: Option<SessionDurability>,
    pub sequence: FrameSequence,
    pub opened_at: Timestamp,
    pub elapsed_ms: f64,
    pub unknowns: usize,
    pub nonzeros: usize,
    pub method: MethodName,
    pub preconditioner: PreconditionerName,
    pub iteration: u64,
    /// True `‖b − A x‖₂` of the last announced state.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub residual_norm: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub relative_residual: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub convergence_rate: Option<f64>,
    /// Where the residual norm went over the last states.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub residual_trend: Option<ResidualTrend>,
    pub tolerance: f64,
    pub flops: u64,
    pub subscribers: usize,
    pub memory_usage_mb: f64,
}

/// `GET /api/v1/sessions/{id}/residuals`: the states that a session has announced last, oldest first.
#[derive(Debug, Clone, PartialEq, Serialize, JsonSchema)]
pub struct ResidualHistoryResponse {
    /// Iterations of all methods, of each state.
    pub iterations: Vec<u64>,
    /// True `‖b − A x‖₂` of each state.
    pub residual_norms: Vec<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub trend: Option<ResidualTrend>,
}

impl From<&ResidualHistory> for ResidualHistoryResponse {
    fn from(history: &ResidualHistory) -> Self {
        Self {
            iterations: history.iter().map(|state| state.iteration).collect(),
            residual_norms: history.iter().map(|state| state.residual_norm).collect(),
            trend: history.trend().map(Into::into),
        }
    }
}

/// Where a residual norm went.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ResidualTrend {
    /// `falling`, `flat` or `rising`.
    pub direction: TrendDirection,
    /// The factor from one announced state to the next.
    pub factor: f64,
    /// States that it is read from.
    pub states: usize,
}

impl From<Trend> for ResidualTrend {
    fn from(trend: Trend) -> Self {
        let Trend { direction, factor, states } = trend;
        Self { direction, factor, states }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum SessionState {
    Running,
    /// Its system is solved, and it takes changes.
    Live,
    /// It is in the store alone, and goes on when it is wanted.
    Evicted,
    Ended,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum SessionDurability {
    Durable,
    /// Its latest changes are on their way to the store.
    Pending,
    /// The store has failed.
    NotDurable,
}

/// What a node holds and has done since it started.
#[derive(Debug, Clone, PartialEq, Serialize, JsonSchema)]
pub struct NodeStatus {
    pub draining: bool,
    pub uptime_ms: u64,
    pub running_sessions: usize,
    pub max_running_sessions: usize,
    pub ended_sessions: usize,
    /// Running ones that rest and are kept, and may be moved to the store where room is needed.
    pub idle_sessions: usize,
    /// Live sessions that are in the store alone.
    pub evicted_sessions: usize,
    pub memory_usage_mb: f64,
    pub memory_limit_mb: f64,
    pub opened_sessions_total: u64,
    pub rejected_sessions_total: u64,
    /// Where sessions are kept; absent where they are not.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub store: Option<StoreStatus>,
    /// What the recorder counted; absent in a simulated world, where the trace has it all.
    #[serde(flatten, skip_serializing_if = "Option::is_none")]
    pub totals: Option<NodeTotals>,
}

/// `GET /api/v1/health`.
#[derive(Debug, Clone, PartialEq, Serialize, JsonSchema)]
pub struct Health {
    pub status: HealthStatus,
    /// Of the server.
    pub version: &'static str,
    pub node: NodeStatus,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum HealthStatus {
    Ok,
    /// It takes sessions and cannot keep all of them.
    Degraded,
    /// It shuts down.
    Draining,
}

impl From<NodeStatus> for Health {
    fn from(node: NodeStatus) -> Self {
        let is_degraded = |store: &StoreStatus| store.failing || store.unreadable_sessions > 0;
        let status = match &node.store {
            _ if node.draining => HealthStatus::Draining,
            Some(store) if is_degraded(store) => HealthStatus::Degraded,
            Some(_) | None => HealthStatus::Ok,
        };
        Self { status, version: env!("CARGO_PKG_VERSION"), node }
    }
}

/// `GET /api/v1/status`.
#[derive(Debug, Clone, PartialEq, Serialize, JsonSchema)]
pub struct NodeOverview {
    /// For callers who may read the figures of the node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<NodeStatus>,
    /// Of this server, oldest first, then those of the others that share its store.
    pub sessions: Vec<SessionStatus>,
    /// Servers whose sessions are missing, because they have not answered.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unreachable_nodes: Vec<String>,
}

/// `POST /api/v1/sessions/{id}/link`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
pub struct SessionLink {
    /// A page that shows the session.
    pub url: String,
    /// What stands for a key as `?link=` in addresses of the session; absent where nobody needs a key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub link: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<Timestamp>,
}

/// How the keeping of sessions goes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
pub struct StoreStatus {
    /// `sync` or `interval`.
    pub durability: &'static str,
    /// Whether what it was given last could not be kept.
    pub failing: bool,
    /// Sessions that were kept and cannot be gone on with. What is kept of them is left as it is.
    pub unreadable_sessions: usize,
    pub restored_sessions: usize,
    /// What may cost sessions, as the store is set up.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// `GET /api/v1/swarm`.
#[derive(Debug, Clone, PartialEq, Serialize, JsonSchema)]
pub struct SwarmStatus {
    /// The server that was asked first; none where no others can share its store.
    pub nodes: Vec<SwarmNode>,
    /// Where the server was given a list of them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub validators: Vec<ValidatorStatus>,
    /// Validators that this server has caught since it started, each with its first case.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub contradictions: Vec<Contradiction>,
    /// For callers who may read the figures of the node, where others can share its store.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rejected_links: Option<RejectedLinks>,
    /// Present while other servers may have taken over this server's sessions: the milliseconds since its lease expired.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub outdated_ms: Option<u32>,
}

/// Connections with other servers that this one has ended since it started, by the reason.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, JsonSchema)]
pub struct RejectedLinks {
    /// No lease shows the key of the other side.
    pub unknown_key: u64,
    /// The other side speaks a version that is not understood.
    pub version_mismatch: u64,
    /// A message was too long, or could not be read.
    pub malformed_message: u64,
}

/// A server that holds a lease.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
pub struct SwarmNode {
    pub address: String,
    /// The machine, as it calls itself.
    pub host: String,
    /// For callers who may read the figures of the node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sessions: Option<usize>,
    /// How long others wait for it if it does not renew its lease, in milliseconds.
    pub lease_remaining_ms: u64,
    /// Whether it is the server that was asked.
    pub is_self: bool,
}

/// Counts since the node started.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, JsonSchema)]
pub struct NodeTotals {
    pub quanta_total: u64,
    pub updates_total: u64,
    /// Updates of costs.
    pub costs_accepted_total: u64,
    pub worker_failures_total: u64,
    /// Sessions that had gone astray and were brought back.
    pub corrections_total: u64,
    /// Whole systems that it was sent as a validator. More than one for each session means that it has missed updates, or
    /// lacks memory.
    pub replicas_fetched_total: u64,
    /// Times that a session could not be kept any more.
    pub store_failures_total: u64,
    pub frames_conflated_total: u64,
    pub subscribers_stalled_total: u64,
    pub records_dropped_total: u64,
}

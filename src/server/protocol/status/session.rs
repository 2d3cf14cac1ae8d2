//! The status of one session, its residual history and its link.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use weir_policy::access::Tenant;
use weir_policy::ids::{FrameSequence, SessionId, SessionName, SystemVersion};
use weir_policy::residuals::{ResidualHistory, Trend, TrendDirection};
use weir_solver::{MethodName, Network, PreconditionerName};

use super::{
    AgentStatus, ListPosition, MembershipStatus, SessionNode, SessionTakeover, VerificationStatus,
};
use crate::feeds::FeedCursor;
use crate::json::is_default;
use crate::problem::warning::Warning;
use crate::retention::HistoryStatus;
use crate::stream::frame::{EndReason, StreamError};
use crate::values::timestamp::Timestamp;

/// A snapshot of one solver session for status requests: its state, system version, method,
/// residual and resource usage.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct SessionStatus {
    /// The name that the session's creator chose, or else its internal ID.
    pub session_id: SessionName,
    /// The ID that the server assigned, which is never reused. Certificates, signed links and
    /// signed reports refer to it. It is accepted wherever a `session_id` is.
    pub internal_id: SessionId,
    /// Whether the session was created to accept updates.
    pub live: bool,
    /// Whether the session lasts until it is deleted, or has used up its `time_budget_ms`.
    pub persistent: bool,
    /// The tenant that owns the session. Absent for the default tenant.
    #[serde(default, skip_serializing_if = "Tenant::is_default")]
    #[schemars(with = "String")]
    pub tenant: Tenant,
    /// The node that owns the session. Present only in a cluster, and not for a signed link.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
    /// Present if the owner has taken the session over from another node, and has not evicted it
    /// since. Absent for a signed link.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub takeover: Option<SessionTakeover>,
    /// The owner, followed by the validators if the session is certified and is neither evicted nor
    /// ended. Nodes that only relay requests are not listed.
    pub swarm_nodes: Vec<SessionNode>,
    /// Absent if no agent has joined, and for the holder of a signed link.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub membership: Option<MembershipStatus>,
    /// The active and the departed agents, ordered by name. They are listed only in the response of
    /// `GET /api/v1/sessions/{id}`, and not after the session has ended.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub agents: Vec<AgentStatus>,
    /// Present if `agents` is missing because the session is too busy or cannot be restored.
    #[serde(default, skip_serializing_if = "is_default")]
    pub agents_unavailable: bool,
    pub state: SessionState,
    /// The reason why the session ended, if it has.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub end_reason: Option<EndReason>,
    pub system_version: SystemVersion,
    /// Whether `x` meets the tolerance at `system_version`.
    pub settled: bool,
    /// Present if the session may have missed updates of a feed, so that `x` may solve a different
    /// system than its publishers intended. It remains until the system is replaced.
    #[serde(default, skip_serializing_if = "is_default")]
    pub missed_feed_updates: bool,
    /// Number of inputs whose state is not good. Present if there are any.
    #[serde(default, skip_serializing_if = "is_default")]
    pub doubtful_inputs: usize,
    /// The latest system version for which `x` is known to meet the tolerance.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub settled_version: Option<SystemVersion>,
    /// The reason why the current system cannot be solved. It applies until a further update
    /// changes the system.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unsolvable_reason: Option<String>,
    /// The same reason, with its type, category and hint.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unsolvable_problem: Option<StreamError>,
    /// Milliseconds since the lease of the session's node expired. Present only while this status
    /// may be stale, because another node may have taken over the session.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub outdated_ms: Option<u32>,
    /// The feeds (shared logs of updates) that the session follows, with its read position in each.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub feeds: Vec<FeedCursor>,
    /// Whether all accepted updates would survive a restart. Absent if the session is not
    /// persisted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub durability: Option<SessionDurability>,
    /// Absent if the session has no history.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub history: Option<HistoryStatus>,
    pub sequence: FrameSequence,
    pub opened_at: Timestamp,
    /// Time at which a client last updated, read or subscribed to the session. Status requests do
    /// not count.
    pub last_activity: Timestamp,
    /// Time at which the session ends by its time limit or, unless it is used, by its idle timeout.
    /// Absent if it has neither, or has ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<Timestamp>,
    pub elapsed_ms: f64,
    pub unknowns: usize,
    pub nonzeros: usize,
    /// Absent if the system has no labels, edges or outputs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub network: Option<NetworkStatus>,
    pub method: MethodName,
    pub preconditioner: PreconditionerName,
    pub iteration: u64,
    /// The residual norm `‖b − A x‖₂` of the last published state.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub residual_norm: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub relative_residual: Option<f64>,
    /// Present if `residual_norm` and `relative_residual` are upper bounds instead of measurements.
    #[serde(default, skip_serializing_if = "is_default")]
    pub residual_is_bound: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub convergence_rate: Option<f64>,
    /// Whether the residual norm has been falling, flat or rising over the session's recent
    /// progress updates, and how fast.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub residual_trend: Option<ResidualTrend>,
    pub verification_state: VerificationStatus,
    pub tolerance: f64,
    pub flops: u64,
    /// Time that workers have spent on the session since it was opened or last restored. Absent if 0.
    #[serde(default, skip_serializing_if = "is_default")]
    pub solver_time_ms: f64,
    /// The share of one core that it has taken in about the last minute. Absent if 0.
    #[serde(default, skip_serializing_if = "is_default")]
    pub solver_load: f64,
    pub subscribers: usize,
    pub memory_usage_mb: f64,
    /// The warnings about the request that has created the session, such as the ignored columns of
    /// a table. Only the response to that request has them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<Warning>,
}

impl SessionStatus {
    /// Returns the number of edges and other outputs.
    pub fn output_count(&self) -> usize {
        self.network.map_or(0, |network| network.edges + network.outputs)
    }

    /// Returns an upper bound on the total length of `count` distinct labels or names.
    pub fn max_name_bytes(&self, count: usize) -> u64 {
        ((count * Network::MAX_NAME_BYTES) as u64).min((1e6 * self.memory_usage_mb) as u64)
    }

    /// Returns an upper bound on the memory for a copy of all labels.
    pub fn max_label_bytes(&self) -> u64 {
        (self.unknowns * size_of::<String>()) as u64 + self.max_name_bytes(self.unknowns)
    }

    pub fn position(&self) -> ListPosition {
        let has_ended = self.state == SessionState::Ended;
        ListPosition { has_ended, name: self.session_id, session: self.internal_id }
    }
}

/// What a session has besides `A` and `b`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NetworkStatus {
    /// Whether the unknowns have labels.
    pub labels: bool,
    pub edges: usize,
    /// Number of outputs that are not edges.
    pub outputs: usize,
}

impl From<&Network> for NetworkStatus {
    fn from(network: &Network) -> Self {
        let labels = network.labels().is_some();
        let edges = network.edge_count();
        Self { labels, edges, outputs: network.output_count() - edges }
    }
}

/// The convergence history of a session: the iteration count and residual norm of its most recent
/// progress updates, oldest first.
#[derive(Debug, Clone, PartialEq, Serialize, JsonSchema)]
pub struct ResidualHistoryResponse {
    /// The iteration count at each point of the residual history, summed over all methods.
    pub iterations: Vec<u64>,
    /// The true residual norm `‖b − A x‖₂` at each point of the session's recent history, oldest
    /// first.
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

/// Whether a solve's residual norm has recently been falling, flat or rising, and by what factor
/// per progress update.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ResidualTrend {
    /// Whether the residual norm is `falling`, `flat` or `rising`.
    pub direction: TrendDirection,
    /// Fitted average factor by which the residual norm changes from one published state to the
    /// next.
    pub factor: f64,
    /// Number of recently published residual norms from which the trend is computed.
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
    /// The session is live and has no solver work pending. It accepts updates, and is `running`
    /// while it solves them.
    Live,
    /// The session exists only in the store, and is restored on the next request.
    Evicted,
    Ended,
    /// The session's stored records are damaged, so it can only be salvaged or deleted.
    Damaged,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum SessionDurability {
    Durable,
    /// The latest updates have yet to be written to the store.
    Pending,
}

/// A shareable link to one session.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
pub struct SessionLink {
    /// URL of a page that shows the session.
    pub url: String,
    /// A token that can be used instead of an API key, by passing it as `?link=` in the session's
    /// URLs. Absent if the server requires no authentication.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub link: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<Timestamp>,
}

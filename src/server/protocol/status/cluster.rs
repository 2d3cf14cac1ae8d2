//! The overview of a cluster that `weir status` and the status page show.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use weir_policy::formats::FormatRange;

use crate::status::HealthStatus;
use crate::values::timestamp::Timestamp;
use crate::verification::certification::ValidatorStatus;

/// The nodes, validators and recent latencies of a cluster or a standalone server.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ClusterStatus {
    /// The responding node, followed by the others that hold a lease.
    pub nodes: Vec<ClusterNode>,
    /// The nodes that have stopped or failed within the last hour, most recent first.
    pub departed_nodes: Vec<DepartedNode>,
    /// The format that a node must support to join. It rises when a feature of a later format is first
    /// used. Absent for a standalone server.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub store_format: Option<u8>,
    pub validators: Vec<ValidatorStatus>,
    /// Number of validators that must sign a certificate. Absent without validators.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub quorum: Option<usize>,
    /// Length of the period that `latencies` covers.
    pub latency_window_ms: u64,
    /// One entry for each operation, over all nodes that responded.
    pub latencies: Vec<Latency>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ClusterNode {
    /// The name by which statuses, logs and alerts refer to the node. See `--node-name`.
    pub name: String,
    /// The address at which other nodes reach this one. Absent for a standalone server.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    pub host: String,
    /// The store formats that the node's version supports. Absent for a standalone server.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub formats: Option<FormatRange>,
    /// Whether this is the responding node.
    pub is_self: bool,
    /// Absent if the node did not respond.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub report: Option<NodeReport>,
}

/// A node that no longer holds a lease.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DepartedNode {
    pub name: String,
    pub address: String,
    pub host: String,
    /// Time since the responding node noticed its departure.
    pub ago_ms: u64,
}

/// A node's condition and load.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct NodeReport {
    pub status: HealthStatus,
    pub version: String,
    pub uptime_ms: u64,
    pub sessions: SessionCounts,
    /// Number of streams that clients have open on this node.
    pub subscribers: usize,
    /// Number of active agents of the sessions in memory.
    #[serde(default)]
    pub agents: usize,
    /// Memory used by sessions.
    pub memory_bytes: u64,
    pub memory_limit_bytes: u64,
    /// Size of the live sessions that this node has in the store.
    #[serde(default)]
    pub stored_bytes: u64,
    /// The size at which it rejects new ones.
    #[serde(default)]
    pub stored_limit_bytes: u64,
    /// Age of the oldest update whose solution is not settled, or 0 if there is none.
    pub staleness_ms: f64,
    /// The node's takeovers within the last hour, most recent first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub takeovers: Vec<Takeover>,
    /// The node's unresolved error reports.
    pub alerts: Vec<AlertStatus>,
    /// Warnings about store settings that could cause sessions to be lost.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// Sessions that a node has taken over from another at about the same time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Takeover {
    /// The name of the previous owner. Absent if that has released the sessions, as in a shutdown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    pub sessions: usize,
    /// Time at which the first of them was taken over.
    pub timestamp: Timestamp,
}

/// Number of a node's sessions in each state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SessionCounts {
    pub active: usize,
    /// Sessions that are in memory, but can be evicted to make room.
    pub idle: usize,
    pub evicted: usize,
    /// Sessions that have ended, and whose solution is still readable.
    pub ended: usize,
}

/// An error that needs an operator's attention.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AlertStatus {
    pub name: String,
    pub severity: Severity,
    pub summary: String,
    /// Details of the latest occurrence.
    pub description: String,
    /// What to do about it.
    pub hint: String,
    pub occurrences: u64,
    /// Time of the first occurrence.
    pub since: Timestamp,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    Warning,
    Critical,
}

/// The recent latency of one operation. Percentiles are interpolated from histogram buckets.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Latency {
    pub operation: TimedOperation,
    pub target_ms: f64,
    /// Number of samples. Without any, the remaining fields are absent.
    pub count: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub p50_ms: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub p99_ms: Option<f64>,
    /// The fraction of the samples that met the target.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub within_target: Option<f64>,
}

/// An operation that has a latency target.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
// The aliases are the names in the recordings and histogram logs of earlier versions.
#[serde(rename_all = "snake_case")]
pub enum TimedOperation {
    /// From the arrival of a request for a stream or WebSocket to the start of the response.
    #[serde(alias = "stream_open")]
    InitialConnection,
    /// One iteration of a solver.
    #[serde(alias = "iteration")]
    IterationUpdate,
    /// From the arrival of an update at its session to a settled solution that includes it.
    #[serde(alias = "update_settle")]
    CostPropagation,
    /// One verification of a solution.
    #[serde(alias = "verification")]
    VerificationProbe,
    /// From proposing a solution to the validators until a quorum has signed it.
    #[serde(alias = "consensus")]
    SwarmConsensus,
}

impl TimedOperation {
    pub const ALL: [Self; 5] = [
        Self::InitialConnection,
        Self::IterationUpdate,
        Self::CostPropagation,
        Self::VerificationProbe,
        Self::SwarmConsensus,
    ];

    /// Returns the operation's name in JSON and in histogram logs.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::InitialConnection => "initial_connection",
            Self::IterationUpdate => "iteration_update",
            Self::CostPropagation => "cost_propagation",
            Self::VerificationProbe => "verification_probe",
            Self::SwarmConsensus => "swarm_consensus",
        }
    }

    pub fn title(self) -> &'static str {
        match self {
            Self::InitialConnection => "Initial connection",
            Self::IterationUpdate => "Iteration update",
            Self::CostPropagation => "Cost propagation",
            Self::VerificationProbe => "Verification probe",
            Self::SwarmConsensus => "Swarm consensus",
        }
    }

    /// Returns the latency that no operation should exceed.
    pub fn maximum(self) -> Duration {
        Duration::from_millis(match self {
            Self::InitialConnection => 500,
            Self::IterationUpdate => 5,
            Self::CostPropagation => 10,
            Self::VerificationProbe => 20,
            Self::SwarmConsensus => 50,
        })
    }

    /// Returns the percentage of operations that must be within the [`maximum`](Self::maximum).
    pub fn sla_percent(self) -> f64 {
        match self {
            Self::InitialConnection => 99.9,
            Self::IterationUpdate => 99.5,
            Self::CostPropagation => 99.0,
            Self::VerificationProbe => 98.0,
            Self::SwarmConsensus => 95.0,
        }
    }

    pub fn target(self) -> Duration {
        Duration::from_millis(match self {
            Self::InitialConnection => 100,
            Self::IterationUpdate => 1,
            Self::CostPropagation => 2,
            Self::VerificationProbe => 5,
            Self::SwarmConsensus => 10,
        })
    }
}

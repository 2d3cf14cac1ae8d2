//! The nodes and validators of a cluster, as one node sees them.

use schemars::JsonSchema;
use serde::Serialize;

use crate::verification::certification::{Contradiction, ValidatorStatus};

/// The status of the cluster, as seen by the responding node.
#[derive(Debug, Clone, PartialEq, Serialize, JsonSchema)]
pub struct SwarmStatus {
    /// The nodes of the cluster, starting with the responding node. Empty if the server has no
    /// shared store.
    pub nodes: Vec<SwarmNode>,
    /// The validators, which check and sign solutions, with their keys and known addresses. Present
    /// if the server was started with a validator list.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub validators: Vec<ValidatorStatus>,
    /// Validators that this node has caught signing contradictory votes since it started, each with
    /// the first such case.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub contradictions: Vec<Contradiction>,
    /// Counts of rejected cluster connections. Present if the server has a shared store and the
    /// caller has the `metrics` permission.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rejected_links: Option<RejectedLinks>,
    /// Milliseconds since this node's lease expired. Present only while other nodes may have taken
    /// over its sessions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub outdated_ms: Option<u32>,
}

/// Number of connections with other nodes that this node has rejected since it started, by reason.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, JsonSchema)]
pub struct RejectedLinks {
    /// Connections rejected because the peer's key does not appear in any node's lease.
    pub unknown_key: u64,
    /// Connections rejected because the peer supports none of this node's formats.
    pub version_mismatch: u64,
    /// Connections rejected because a message was too long or could not be decoded.
    pub malformed_message: u64,
}

/// A server in the cluster, with its address, its number of sessions and the time left on the lease
/// that makes it a member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
pub struct SwarmNode {
    /// The name by which statuses, logs and alerts refer to the node.
    pub name: String,
    pub address: String,
    /// The node's host name.
    pub host: String,
    /// Number of sessions on the node. Present if the caller has the `metrics` permission.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sessions: Option<usize>,
    /// Milliseconds until the node's lease expires, unless it is renewed.
    pub lease_remaining_ms: u64,
    /// Whether this is the responding node.
    pub is_self: bool,
}

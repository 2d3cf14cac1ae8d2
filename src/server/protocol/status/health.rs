//! The health of one server: its load, its store and its counters.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A server's current load, and its counters since startup.
#[derive(Debug, Clone, PartialEq, Serialize, JsonSchema)]
pub struct NodeStatus {
    pub draining: bool,
    pub uptime_ms: u64,
    pub running_sessions: usize,
    pub max_running_sessions: usize,
    pub ended_sessions: usize,
    /// Number of running sessions that are idle and persisted, and can therefore be evicted to free
    /// memory.
    pub idle_sessions: usize,
    /// Number of live sessions that have been evicted to the store.
    pub evicted_sessions: usize,
    pub memory_usage_mb: f64,
    pub memory_limit_mb: f64,
    /// Size of the live sessions that this server has in its store. At `stored_limit_mb`, it rejects
    /// new ones.
    pub stored_mb: f64,
    pub stored_limit_mb: f64,
    pub opened_sessions_total: u64,
    pub rejected_sessions_total: u64,
    /// The status of the persistent store. Absent if persistence is disabled.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub store: Option<StoreStatus>,
    /// Event counters since startup. Absent in simulations, which record a full trace instead.
    #[serde(flatten, skip_serializing_if = "Option::is_none")]
    pub totals: Option<NodeTotals>,
}

/// The response to a health check: the server's condition and, for an authorized caller, its
/// software version and load.
#[derive(Debug, Clone, PartialEq, Serialize, JsonSchema)]
pub struct Health {
    pub status: HealthStatus,
    /// The server's software version. Present if the caller has the `metrics` permission.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<&'static str>,
    /// The server's load. Present if the caller has the `metrics` permission.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<NodeStatus>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum HealthStatus {
    Ok,
    /// The server accepts sessions, but the store is failing, has unsafe settings, or holds unreadable
    /// sessions or damaged feeds, or the access file is invalid.
    Degraded,
    /// The server's lease has expired, so it serves none of its persisted sessions.
    LeaseExpired,
    /// The server has just started, and Redis or its replicas are not available yet.
    WaitingForStore,
    /// The server has just started, and requests wait until it has restored its sessions.
    Restoring,
    /// The server is shutting down.
    Draining,
}

impl Health {
    /// Creates the detailed response. `outdated_ms` is the time since the node's lease expired.
    pub fn new(node: NodeStatus, outdated_ms: Option<u32>) -> Self {
        let is_degraded = |store: &StoreStatus| {
            store.failing
                || store.unsafe_settings
                || store.unreadable_sessions > 0
                || !store.damaged_feeds.is_empty()
        };
        let status = if node.draining {
            HealthStatus::Draining
        } else if outdated_ms.is_some() {
            HealthStatus::LeaseExpired
        } else if node.store.as_ref().is_some_and(is_degraded) {
            HealthStatus::Degraded
        } else {
            HealthStatus::Ok
        };
        Self { status, version: Some(env!("CARGO_PKG_VERSION")), node: Some(node) }
    }
}

/// The health of the store that persists a server's sessions: its durability mode, whether writes
/// are failing, and how many sessions were restored or unreadable.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
pub struct StoreStatus {
    /// When updates are persisted: before they are acknowledged (`sync`), or periodically
    /// (`interval`).
    pub durability: &'static str,
    /// Whether the latest write or lease renewal failed or hangs, or the node's lease has expired.
    pub failing: bool,
    /// Whether the settings of Redis have changed, so that it can lose acknowledged writes. `warnings`
    /// says what to correct.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub unsafe_settings: bool,
    /// Number of persisted sessions that could not be restored. Their data is left untouched in the
    /// store.
    pub unreadable_sessions: usize,
    /// The feeds that have lost updates to damage, until they are deleted. Each is given as
    /// `TENANT/NAME`, or as its file while its name is unknown.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub damaged_feeds: Vec<String>,
    pub restored_sessions: usize,
    /// Warnings about store settings that could cause sessions to be lost.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// Counts of a server's work and failures since it started, such as accepted updates, corrections
/// and failed writes to the store.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, JsonSchema)]
pub struct NodeTotals {
    /// Number of cost updates accepted.
    pub costs_accepted_total: u64,
    pub worker_failures_total: u64,
    /// Number of automatic corrections of drifting, stagnating or diverging solves since the server
    /// started.
    pub corrections_total: u64,
    /// Number of complete systems received as a validator. More than one per session indicates
    /// missed updates or insufficient memory.
    pub replicas_fetched_total: u64,
    /// Number of times that persisting a session failed.
    pub store_failures_total: u64,
    pub frames_conflated_total: u64,
    pub subscribers_stalled_total: u64,
}

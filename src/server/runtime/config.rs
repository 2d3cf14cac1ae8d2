//! Node settings and their defaults. Only `cli` reads them from flags and environment variables.

use std::sync::Arc;
use std::time::Duration;

use weir_policy::durability::Durability;
use weir_policy::formats::{FORMATS, FormatRange};
use weir_policy::reports::membership::DEFAULT_MAX_AGENTS;
use weir_policy::roster::Roster;
use weir_policy::tenant_quota::SharedQuotas;

/// The thread counts, resource limits and timeouts of a node.
#[derive(Debug, Clone)]
pub struct NodeConfig {
    /// Number of worker threads for ordinary time slices of a solve (see `quantum`).
    pub workers: u16,
    /// Number of worker threads for one tenant's long setups, such as factorizations, and again for
    /// its steps that take longer than a time slice (`quantum`). Each kind has one more, which is
    /// reserved for other tenants.
    pub heavy_workers: u16,
    /// Number of threads that serve connections and run sessions.
    pub event_loops: u16,
    /// Maximum number of concurrently running sessions.
    pub max_running_sessions: usize,
    /// Size of this node's stored sessions beyond which it rejects new live sessions.
    pub max_stored_bytes: u64,
    /// Maximum number of active agents per session.
    pub max_agents: usize,
    /// Maximum number of subscriber streams of session output that may be open on a node at once,
    /// across all connections.
    pub max_streams: usize,
    /// Maximum number of ended sessions retained so that their solutions can be read.
    pub max_ended_sessions: usize,
    /// Memory limit for all sessions combined.
    pub max_memory_bytes: u64,
    /// Memory limit for decoded requests and for responses, in addition to `max_memory_bytes`.
    pub max_request_memory_bytes: u64,
    /// The limits for each tenant, which can change while the node runs.
    pub quotas: SharedQuotas,
    /// Memory limit for the copies of sessions' `A` and `b` that a validator holds to check
    /// solutions, in addition to `max_memory_bytes`.
    pub max_replica_bytes: u64,
    /// Memory limit for each tenant's feeds, if they are held in memory and not in a shared store.
    pub max_local_feed_bytes: u64,
    /// Time slice for which a worker runs a solve before yielding. At least one iteration always
    /// runs.
    pub quantum: Duration,
    /// Idle time after which a heartbeat is sent on a stream.
    pub heartbeat_interval: Duration,
    /// Size of each session's buffer of recent frames, which are replayed to subscribers that
    /// reconnect.
    pub max_history_bytes: usize,
    /// Time after which a subscriber that consumes no frames is disconnected.
    pub stall_timeout: Duration,
    /// Maximum duration of a one-time solve.
    pub max_session_duration: Duration,
    /// Time without activity after which a live session (one that stays open for updates) is ended,
    /// or evicted if it is persistent.
    pub session_idle_timeout: Duration,
    /// Idle time after which a durable live session may be evicted to the store to free capacity.
    /// It is restored on the next request.
    pub evictable_after: Duration,
    /// Time for which the solution of an ended session remains readable.
    pub ended_session_retention: Duration,
    /// Time for which a restored session that was opened by its subscriber waits for that
    /// subscriber to reconnect.
    pub linger: Duration,
    /// A fixed list of agents and their public keys. If set, only these agents may send reports,
    /// and the reports must be signed.
    pub agents: Option<Arc<Roster>>,
    /// Whether accepted updates are written to the store before they are acknowledged, or within a
    /// fixed interval afterward. It has no effect without a store.
    pub durability: Durability,
    /// Time allowed for subscribers to receive their end frames during shutdown.
    pub drain_timeout: Duration,
    /// The formats that the node supports. Only a simulation of another version changes them.
    pub formats: FormatRange,
}

impl NodeConfig {
    /// Returns the default settings for a machine with `cores` cores.
    pub fn for_cores(cores: usize) -> Self {
        let cores = u16::try_from(cores.clamp(1, 256)).expect("clamped to 256");
        Self {
            workers: cores,
            heavy_workers: cores,
            event_loops: cores.div_ceil(2).min(8),
            max_running_sessions: 2_000,
            max_stored_bytes: 10 << 30,
            max_agents: DEFAULT_MAX_AGENTS,
            max_streams: 1_000,
            max_ended_sessions: 1_000,
            max_memory_bytes: 8 << 30,
            max_request_memory_bytes: 4 << 30,
            quotas: SharedQuotas::default(),
            max_replica_bytes: 2 << 30,
            max_local_feed_bytes: 512 << 20,
            quantum: Duration::from_micros(500),
            heartbeat_interval: Duration::from_secs(15),
            max_history_bytes: 128 << 10,
            stall_timeout: Duration::from_secs(30),
            max_session_duration: Duration::from_secs(3_600),
            session_idle_timeout: Duration::from_secs(3_600),
            evictable_after: Duration::from_secs(10),
            ended_session_retention: Duration::from_secs(600),
            linger: Duration::from_secs(60),
            agents: None,
            durability: Durability::Sync,
            drain_timeout: Duration::from_secs(30),
            formats: FORMATS,
        }
    }
}

//! The settings of a node, with the plan's figures as defaults. `cli` reads them from flags and
//! environment; nobody else does.

use std::sync::Arc;
use std::time::Duration;

use crate::policy::durability::Durability;
use crate::policy::roster::Roster;

/// How a node uses its machine and what it allows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeConfig {
    /// Workers for short quanta, one thread each.
    pub workers: u16,
    /// Workers for set-ups and single steps longer than a quantum, one thread each.
    pub heavy_workers: u16,
    /// Threads on which sessions live. With a thousand of them that change ten times a second on two cores, one
    /// thread was at its limit while the other core rested for a third of its time.
    pub session_threads: u16,
    /// Sessions at work at the same time (plan 1.4).
    pub max_running_sessions: usize,
    /// Streams that are followed at the same time (plan 1.4), over whatever connection.
    pub max_streams: usize,
    /// Ended sessions whose solution can still be read.
    pub max_ended_sessions: usize,
    /// Bytes that all sessions together may hold.
    pub max_memory_bytes: u64,
    /// Bytes that a validator may hold beside that, in copies of systems.
    pub max_replica_bytes: u64,
    /// Work between two looks at the mailbox: this long or one iteration, whichever is more.
    pub quantum: Duration,
    /// Silence after which a stream gets a heartbeat (plan 1.4).
    pub heartbeat_interval: Duration,
    /// Of the latest frames of a session, kept for listeners that come again.
    pub max_history_bytes: usize,
    /// A listener that takes nothing for this long is ended.
    pub stall_timeout: Duration,
    /// A session ends after this long (plan 1.4).
    pub max_session_duration: Duration,
    /// A live session of which nobody has wanted anything for this long ends (plan 7.4).
    pub session_idle_timeout: Duration,
    /// A live session that is kept, and of which nobody has wanted anything for this long, may be moved to
    /// the store when room is needed; it comes back when it is wanted.
    pub evictable_after: Duration,
    /// An ended session's solution stays readable for this long.
    pub ended_session_retention: Duration,
    /// A session that was opened for its listener and restored waits this long for it to come back.
    pub linger: Duration,
    /// With a list, only these agents may report, and they must sign.
    pub agents: Option<Arc<Roster>>,
    /// When accepted changes are kept, where a store was given.
    pub durability: Durability,
    /// Streams get this long to take their end frames when the node shuts down (plan 1.4).
    pub drain_timeout: Duration,
}

impl NodeConfig {
    /// The defaults on a machine with this many cores.
    pub fn for_cores(cores: usize) -> Self {
        let cores = u16::try_from(cores.clamp(1, 256)).expect("clamped to 256");
        Self {
            workers: cores,
            heavy_workers: cores,
            session_threads: (cores / 4).max(2).min(cores),
            max_running_sessions: 1_000,
            max_streams: 1_000,
            max_ended_sessions: 1_000,
            max_memory_bytes: 8 << 30,
            max_replica_bytes: 2 << 30,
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
            durability: Durability::Interval(Duration::from_millis(50)),
            drain_timeout: Duration::from_secs(30),
        }
    }
}

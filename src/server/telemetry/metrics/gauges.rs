//! The metrics that are read from the node at each scrape, instead of being counted from events.

use prometheus::{Gauge, GaugeVec};
use weir_protocol::status::cluster::{NodeReport, SessionCounts};

use crate::metrics::registrar::Registrar;

/// A node's current state.
#[derive(Debug, Clone, PartialEq)]
pub struct Gauges {
    pub report: NodeReport,
    pub max_sessions: usize,
    pub max_subscribers: usize,
    pub is_draining: bool,
    pub has_lease_expired: bool,
    pub peers: usize,
    pub validators: usize,
    pub reachable_validators: usize,
}

type Read = fn(&Gauges) -> f64;

#[rustfmt::skip]
const GAUGES: [(&str, Read, &str); 14] = [
    ("weir_oldest_unsettled_update_age_seconds", |node| node.report.staleness_ms / 1e3,
        "Age of the oldest update whose solution is not settled, or 0. Unsolvable systems do not count."),
    ("weir_sessions_limit", |node| node.max_sessions as f64,
        "Maximum number of active and idle sessions."),
    ("weir_session_memory_bytes", |node| node.report.memory_bytes as f64,
        "Memory used by sessions."),
    ("weir_session_memory_limit_bytes", |node| node.report.memory_limit_bytes as f64,
        "Memory limit for sessions."),
    ("weir_stored_bytes", |node| node.report.stored_bytes as f64,
        "Size of the live sessions that this node has in the store."),
    ("weir_stored_limit_bytes", |node| node.report.stored_limit_bytes as f64,
        "Size of the stored sessions at which this node rejects new ones."),
    ("weir_agents", |node| node.report.agents as f64,
        "Active agents of the sessions in this node's memory."),
    ("weir_subscribers", |node| node.report.subscribers as f64,
        "Streams that clients have open on this node."),
    ("weir_subscribers_limit", |node| node.max_subscribers as f64, "Maximum number of streams."),
    ("weir_draining", |node| node.is_draining.into(), "1 while the node is shutting down."),
    ("weir_lease_expired", |node| node.has_lease_expired.into(),
        "1 while the node's lease has expired, so that it serves none of its persisted sessions."),
    ("weir_peers", |node| node.peers as f64,
        "Other nodes that held a lease at this node's last renewal."),
    ("weir_validators", |node| node.validators as f64, "Validators in the validator list."),
    ("weir_validators_reachable", |node| node.reachable_validators as f64,
        "Validators that hold a lease and have proved their identity to this node."),
];

pub(crate) struct GaugeMetrics {
    sessions: GaugeVec,
    others: [(Gauge, Read); GAUGES.len()],
}

impl GaugeMetrics {
    pub(crate) fn new(registrar: &mut Registrar) -> Self {
        let help = "Sessions on this node: active, idle (can be evicted), evicted or ended.";
        Self {
            sessions: registrar.gauges("weir_sessions", &["state"], help),
            others: GAUGES.map(|(name, read, help)| (registrar.gauge(name, help), read)),
        }
    }

    pub(crate) fn set(&self, gauges: &Gauges) {
        let SessionCounts { active, idle, evicted, ended } = gauges.report.sessions;
        let states = [("active", active), ("idle", idle), ("evicted", evicted), ("ended", ended)];
        for (state, count) in states {
            self.sessions.with_label_values(&[state]).set(count as f64);
        }
        for (gauge, read) in &self.others {
            gauge.set(read(gauges));
        }
    }
}

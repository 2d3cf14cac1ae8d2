//! What a node reports about itself and its cluster: health, metrics and status.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use rustix::system::uname;
use weir_policy::access::Permission;
use weir_policy::quorum::quorum_size;
use weir_protocol::status::cluster::{
    ClusterNode, ClusterStatus, DepartedNode, NodeReport, SessionCounts,
};
use weir_protocol::status::{Health, NodeStatus, StoreStatus};
use weir_runtime::environment::Environment;
use weir_runtime::event::Event;
use weir_runtime::measurement::Measurement;
use weir_runtime::moment::Moment;
use weir_runtime::origin::Scope;
use weir_session::error::NodeError;
use weir_store::StorageError;
use weir_telemetry::{Gauges, LATENCY_WINDOW, LatencyCounts, Telemetry};

use crate::Node;
use crate::messages::GetNodeStatus;

const STORE_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Duration of one call to the store beyond which the store counts as failing.
const STALL_LIMIT: Duration = Duration::from_secs(5);
/// How long the status lists a takeover, or a node that has left the cluster.
const HISTORY_RETENTION: Duration = Duration::from_secs(3_600);

impl Node {
    /// Reports what the store's thread cannot: that it is blocked, or that the lease has expired.
    pub(crate) fn watch_store(&self) {
        let Some(store) = &self.inner.store else { return };
        let health = Arc::downgrade(&store.health);
        let activity = store.store_activity.clone();
        let Environment { clock, recorder, .. } = self.inner.environment.clone();

        actix_rt::spawn(async move {
            let mut had_lease = true;
            loop {
                clock.sleep(STORE_CHECK_INTERVAL).await;
                let Some(health) = health.upgrade() else { return };
                let now = clock.now().since(Moment::default());
                let stall = || StorageError::new(format!("no response for over {STALL_LIMIT:?}"));
                health.update(&recorder, |failures| {
                    failures.stall = activity.exceeds(STALL_LIMIT, now).then(stall)
                });

                let has_lease = health.outdated_for(now).is_none();
                if has_lease != had_lease {
                    had_lease = has_lease;
                    recorder.record(if has_lease {
                        Event::LeaseRegained
                    } else {
                        Event::LeaseExpired
                    });
                }
            }
        });
    }

    /// Returns the node's session counts, memory usage, event counters and store status.
    ///
    /// # Errors
    /// [`NodeError::Forbidden`], [`NodeError::Stopped`].
    pub async fn health(&self) -> Result<NodeStatus, NodeError> {
        self.require(Permission::Metrics)?;
        let status = self.inner.directory.send(GetNodeStatus).await?;
        let store = self.inner.store.as_ref().map(|store| StoreStatus {
            durability: store.durability.as_str(),
            failing: store.health.is_failing() || self.outdated_ms().is_some(),
            unsafe_settings: store.health.is_unsafe(),
            unreadable_sessions: store.unreadable.count(),
            damaged_feeds: self.inner.feeds.damaged_feeds(),
            restored_sessions: store.restored.load(Ordering::Relaxed),
            warnings: self.store_warnings(),
        });
        Ok(NodeStatus { totals: self.telemetry().map(Telemetry::totals), store, ..status })
    }

    /// Returns this node's metrics in the Prometheus text format. O(sessions).
    ///
    /// # Errors
    /// [`NodeError::Forbidden`], or [`NodeError::Stopped`], also in a simulation.
    pub async fn metrics(&self) -> Result<String, NodeError> {
        let status = self.health().await?;
        let validators = self.validators();
        let gauges = Gauges {
            max_sessions: status.max_running_sessions,
            max_subscribers: self.inner.stream_limit.max_streams(),
            is_draining: status.draining,
            has_lease_expired: self.outdated_ms().is_some(),
            peers: self.membership().map_or(0, |membership| membership.others.len()),
            validators: validators.len(),
            reachable_validators: validators
                .iter()
                .filter(|validator| validator.address.is_some())
                .count(),
            report: self.to_report(status),
        };
        Ok(self.telemetry().ok_or(NodeError::Stopped)?.render(&gauges))
    }

    /// Asks every node of the cluster for its report.
    ///
    /// # Errors
    /// [`NodeError::Forbidden`], [`NodeError::Stopped`].
    pub async fn cluster_status(&self) -> Result<ClusterStatus, NodeError> {
        let (report, mut latencies) = self.report().await?;
        let own = self.membership().map(|membership| membership.own);
        let standalone_name = || self.telemetry().map_or("", Telemetry::instance).to_owned();
        let store = self.inner.store.as_ref().filter(|_| own.is_some());
        let mut nodes = vec![ClusterNode {
            formats: own.as_ref().map(|own| own.formats),
            address: own.as_ref().map(|own| own.address.to_string()),
            name: own.map_or_else(standalone_name, |own| own.name),
            host: uname().nodename().to_string_lossy().into_owned(),
            is_self: true,
            report: Some(report),
        }];

        for (peer, reply) in self.peer_reports().await {
            let (report, counts) = reply.unzip();
            latencies = latencies.merge(counts.unwrap_or_default());
            let address = Some(peer.address.to_string());
            nodes.push(ClusterNode {
                name: peer.name,
                address,
                host: peer.host,
                formats: Some(peer.formats),
                is_self: false,
                report,
            });
        }
        // This node stays first.
        nodes[1..].sort_by(|a, b| a.name.cmp(&b.name));

        let validators = self.validators();
        Ok(ClusterStatus {
            nodes,
            departed_nodes: self.departed_nodes(),
            store_format: store.map(|store| store.health.required_format()),
            quorum: (!validators.is_empty()).then(|| quorum_size(validators.len())),
            validators,
            latency_window_ms: LATENCY_WINDOW.as_millis() as u64,
            latencies: latencies.summarize(),
        })
    }

    fn departed_nodes(&self) -> Vec<DepartedNode> {
        let Some(store) = &self.inner.store else { return vec![] };
        let departed = store.health.departed();
        let now = self.inner.environment.clock.now();
        let recent = departed.iter().filter(|(_, left_at)| now.since(*left_at) < HISTORY_RETENTION);
        recent
            .map(|(peer, left_at)| DepartedNode {
                name: peer.name.clone(),
                address: peer.address.to_string(),
                host: peer.host.clone(),
                ago_ms: now.since(*left_at).as_millis() as u64,
            })
            .collect()
    }

    pub(crate) async fn report(&self) -> Result<(NodeReport, LatencyCounts), NodeError> {
        let report = self.to_report(self.health().await?);
        Ok((report, self.telemetry().map(Telemetry::recent_latencies).unwrap_or_default()))
    }

    fn to_report(&self, status: NodeStatus) -> NodeReport {
        let inner = &self.inner;
        let bytes = |megabytes: f64| (megabytes * 1e6).round() as u64;
        let now = inner.environment.clock.now();
        let staleness = inner.index.stale_since().map_or(Duration::ZERO, |since| now.since(since));
        let takeovers = inner
            .store
            .as_ref()
            .map(|store| store.health.takeovers().within(HISTORY_RETENTION, now));

        NodeReport {
            takeovers: takeovers.unwrap_or_default(),
            agents: inner.index.active_agents(),
            warnings: self.store_warnings(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            uptime_ms: status.uptime_ms,
            sessions: SessionCounts {
                active: status.running_sessions.saturating_sub(status.idle_sessions),
                idle: status.idle_sessions,
                evicted: status.evicted_sessions,
                ended: status.ended_sessions,
            },
            subscribers: inner.stream_limit.open_streams(),
            memory_bytes: bytes(status.memory_usage_mb),
            memory_limit_bytes: bytes(status.memory_limit_mb),
            stored_bytes: bytes(status.stored_mb),
            stored_limit_bytes: bytes(status.stored_limit_mb),
            staleness_ms: staleness.as_secs_f64() * 1e3,
            alerts: self.telemetry().map(Telemetry::alerts).unwrap_or_default(),
            status: Health::new(status, self.outdated_ms()).status,
        }
    }

    /// Returns the node's metrics, logs, alerts and traces, or `None` in a simulation.
    pub fn telemetry(&self) -> Option<&Telemetry> {
        self.telemetry.as_deref()
    }

    /// Adds an event to the node's event stream.
    pub fn record(&self, scope: &Scope, event: Event) {
        self.inner.environment.recorder.record_in(scope, event);
    }

    pub fn measure(&self, measurement: Measurement) {
        self.inner.environment.recorder.measure(measurement);
    }
}

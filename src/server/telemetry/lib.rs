//! A server's metrics, logs, alerts and traces, all derived from the node's events.
//!
//! Each event is handled on the thread that records it, so counters are exact. That thread never
//! waits for I/O: every destination has a bounded queue and a background task, and what does not
//! fit is dropped and counted.

#![warn(clippy::print_stderr, clippy::print_stdout)]

mod alarm_alerts;
mod alertmanager;
mod alerts;
mod destination;
mod histograms;
pub mod http_client;
mod latency;
mod latency_log;
mod lock;
mod log_line;
mod log_text;
mod logs;
mod metrics;
pub mod output_metrics;
mod recording_queue;
mod repeats;
mod traces;

use std::sync::{Arc, Weak};
use std::time::Duration;

use alerts::Alerts;
pub use destination::{Destination, InvalidUrl};
pub use histograms::{HistogramError, LatencyHistograms, LatencySummary, MeasuredLatency, Verdict};
use latency::RecentLatencies;
pub use latency::{LatencyCounts, WINDOW as LATENCY_WINDOW};
pub use latency_log::{LatencyClock, LatencyLog};
use logs::Logs;
pub use logs::{LogFormat, LogWriter};
use metrics::Metrics;
pub use metrics::{Gauges, MetricInfo};
use recording_queue::RecordingQueue;
use traces::Traces;
pub use traces::{Sampling, TraceExporter};
use weir_protocol::status::NodeTotals;
use weir_protocol::status::cluster::AlertStatus;
use weir_runtime::clock::Clock;
use weir_runtime::origin::{Scope, SpanIds};
use weir_runtime::recorder::{EventSink, Record};
use weir_runtime::recording::Recording;

/// Maximum time for which a shutdown waits for alerts and spans to be delivered.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);
const FLUSH_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Where a node's telemetry goes. By default it is only available to be read.
pub struct TelemetryConfig {
    /// The node's name in logs, alerts and spans, such as `host:port`.
    pub instance: String,
    pub log: Option<LogWriter>,
    /// The endpoint that accepts alerts, `/api/v2/alerts` of an Alertmanager.
    pub alertmanager: Option<Destination>,
    /// Interval at which all alerts are sent. A one-off alert resolves after five intervals.
    pub alert_interval: Duration,
    pub traces: Option<TraceExporter>,
    pub recording: Option<Recording>,
}

impl Default for TelemetryConfig {
    fn default() -> Self {
        Self {
            instance: String::new(),
            log: None,
            alertmanager: None,
            alert_interval: Duration::from_secs(60),
            traces: None,
            recording: None,
        }
    }
}

/// The event sink of a server.
pub struct Telemetry {
    instance: String,
    clock: Clock,
    metrics: Metrics,
    latencies: RecentLatencies,
    logs: Logs,
    alerts: Arc<Alerts>,
    traces: Option<Arc<Traces>>,
    recording: Option<RecordingQueue>,
}

impl Telemetry {
    /// Starts the background tasks on the current thread, which must run an actix system.
    pub fn start(config: TelemetryConfig, clock: Clock) -> Arc<Self> {
        let TelemetryConfig { instance, log, alertmanager, alert_interval, traces, recording } =
            config;
        let metrics = Metrics::new();

        let delivery = alertmanager.as_ref().map(|_| metrics.delivery("alertmanager"));
        let alerts = Arc::new(Alerts::new(clock.clone(), alert_interval, delivery));
        if let Some(destination) = alertmanager {
            let alerts = Arc::clone(&alerts);
            let instance = instance.clone();
            actix_rt::spawn(alertmanager::send_alerts(alerts, destination, instance));
        }

        let telemetry = Arc::new(Self {
            instance: instance.clone(),
            latencies: RecentLatencies::default(),
            logs: Logs::new(instance.clone(), log, &metrics),
            alerts,
            traces: traces
                .map(|exporter| exporter.start(instance, &clock, metrics.delivery("otlp"))),
            recording: recording.map(|recording| {
                RecordingQueue::start(recording, &clock, metrics.dropped("recording"))
            }),
            metrics,
            clock: clock.clone(),
        });
        actix_rt::spawn(Self::run_ticks(Arc::downgrade(&telemetry), clock));
        telemetry
    }

    async fn run_ticks(telemetry: Weak<Self>, clock: Clock) {
        loop {
            clock.sleep(latency::SNAPSHOT_INTERVAL).await;
            let Some(telemetry) = telemetry.upgrade() else { return };
            telemetry.latencies.push(telemetry.metrics.latency_counts());
            telemetry.logs.end_window();
            telemetry.alerts.remove_ended();
        }
    }

    /// Returns the node's name.
    pub fn instance(&self) -> &str {
        &self.instance
    }

    /// Returns all metrics in the Prometheus text format.
    pub fn render(&self, gauges: &Gauges) -> String {
        self.logs.count_dropped();
        self.metrics.render(gauges, self.alerts.sessions_without_quorum())
    }

    /// Describes every metric, for the manual.
    pub fn metric_reference() -> Vec<MetricInfo> {
        Metrics::new().into_reference()
    }

    pub fn totals(&self) -> NodeTotals {
        self.metrics.totals()
    }

    /// Returns the latencies of the last [`LATENCY_WINDOW`].
    pub fn recent_latencies(&self) -> LatencyCounts {
        self.latencies.since_oldest(self.metrics.latency_counts())
    }

    /// Returns the alerts that have not been resolved.
    pub fn alerts(&self) -> Vec<AlertStatus> {
        self.alerts.unresolved()
    }

    /// Returns the IDs of a request's span, or `None` if the request is not traced. `request` returns
    /// its `traceparent` header, which decides that if it is valid, and the sampling to use otherwise.
    pub fn request_span<'h>(
        &self,
        request: impl FnOnce() -> (Option<&'h str>, Sampling),
    ) -> Option<SpanIds> {
        self.traces.as_ref()?;
        let (traceparent, sampling) = request();
        traces::request_span(traceparent, sampling)
    }

    /// Returns the IDs of a new span within `parent`, or `None` if this node exports no traces.
    pub fn child_span(&self, parent: SpanIds) -> Option<SpanIds> {
        self.traces.as_ref().map(|_| traces::child_span(parent))
    }

    /// Delivers what is still queued, and ends the recording.
    /// An unreachable destination delays this by at most 2 s.
    pub async fn flush(&self) {
        self.logs.end_window();
        self.alerts.wake_sender();
        if let Some(traces) = &self.traces {
            traces.wake_sender();
        }

        let is_delivered = || {
            self.alerts.is_delivered()
                && self.traces.as_ref().is_none_or(|traces| traces.is_delivered())
        };
        self.clock.timeout(FLUSH_TIMEOUT, self.wait_until(is_delivered)).await;
        if let Some(recording) = &self.recording {
            recording.stop().await;
        }
    }

    async fn wait_until(&self, condition: impl Fn() -> bool) {
        while !condition() {
            self.clock.sleep(FLUSH_POLL_INTERVAL).await;
        }
    }
}

impl EventSink for Telemetry {
    fn accept(&self, record: Record, scope: &Scope) {
        self.metrics.observe(&record.event);
        self.logs.observe(&record.event, scope);
        self.alerts.observe(&record.event, scope);
        if let Some(traces) = &self.traces {
            traces.observe(&record.event, scope);
        }
        if let Some(recording) = &self.recording {
            recording.push(&record, scope);
        }
    }
}

impl std::fmt::Debug for Telemetry {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Telemetry").finish_non_exhaustive()
    }
}

//! Prometheus metrics: counts each event, and renders the text format.

mod catalog;
mod gauges;
mod process;
mod registrar;

use std::time::Duration;

use catalog::{AUTHENTICATION_FAILURES, Catalog};
use gauges::GaugeMetrics;
pub use gauges::Gauges;
use prometheus::core::{Collector, Metric};
use prometheus::{Histogram, IntCounter, IntCounterVec, TextEncoder};
pub use registrar::MetricInfo;
use registrar::Registrar;
use weir_policy::scheduling::Lane;
use weir_protocol::problem::ProblemKind;
use weir_protocol::status::NodeTotals;
use weir_protocol::status::cluster::TimedOperation;
use weir_runtime::event::{Event, LeaveReason, ServedRequest};
use weir_runtime::measurement::{LatencySample, Measurement, StoreOperation};
use weir_solver::advanced::Strategy;

use crate::destination::Delivery;
use crate::latency::{CumulativeCounts, LatencyCounts};

/// The `method` of an incremental solve in which no strategy has changed `x`.
const NO_STRATEGY: &str = "none";

pub(crate) struct Metrics {
    registrar: Registrar,
    catalog: Catalog,
    gauges: GaugeMetrics,
}

impl Metrics {
    pub(crate) fn new() -> Self {
        let mut registrar = Registrar::default();
        let gauges = GaugeMetrics::new(&mut registrar);
        let catalog = Catalog::new(&mut registrar);
        registrar.add_process_metrics();
        catalog.build.with_label_values(&[env!("CARGO_PKG_VERSION")]).set(1.0);
        let strategies = Strategy::ALL.map(Strategy::as_str);
        for method in catalog::methods().chain(strategies).chain([NO_STRATEGY]) {
            catalog.solves.with_label_values(&[method, "converged"]);
        }
        for lane in [Lane::Brief, Lane::Short, Lane::Heavy, Lane::Setup] {
            catalog.queue_duration.with_label_values(&[lane.as_str()]);
        }
        for operation in StoreOperation::ALL {
            catalog.store_duration.with_label_values(&[operation.as_str()]);
        }
        Self { registrar, catalog, gauges }
    }

    pub(crate) fn observe(&self, event: &Event) {
        let metrics = &self.catalog;
        match event {
            Event::Measured(measurement) => self.measure(*measurement),
            Event::RequestServed(request) => self.count_request(request),
            Event::MessageDenied(problem, _) => self.count_denial(*problem),
            Event::QuantumStarted { lane, waited, .. } => self.time_wait(*lane, *waited),
            Event::SetupStarted { waited, .. } => self.time_wait(Lane::Setup, *waited),
            Event::QuantumDone { elapsed, .. } => {
                metrics.quanta.inc();
                metrics.busy_seconds.inc_by(elapsed.as_secs_f64());
            }
            Event::SetupDone { elapsed, .. } => metrics.busy_seconds.inc_by(elapsed.as_secs_f64()),
            Event::QuantumFailed { .. } | Event::SetupFailed { .. } => metrics.worker_panics.inc(),
            Event::CostsAccepted { updates, .. } => metrics.updates_applied.inc_by(*updates),
            Event::FeedGap { count, .. } => metrics.feed_gaps.inc_by(*count),
            Event::SessionOpened { .. } => metrics.sessions_opened.inc(),

            Event::SessionEnded { reason, .. } => count(&metrics.sessions_ended, reason.as_str()),
            Event::SessionRestored { is_takeover, .. } => {
                metrics.sessions_restored.inc();
                metrics.takeovers.inc_by((*is_takeover).into());
            }
            Event::StoreErased => metrics.store_erasures.inc(),
            Event::SessionLost { .. } => metrics.sessions_lost.inc(),
            Event::RestoreFailed { .. } => metrics.restore_failures.inc(),
            Event::SlowIteration { .. } => metrics.slow_iterations.inc(),
            Event::DriftDetected { kind, .. } => count(&metrics.drift, kind.as_str()),
            Event::Corrected { correction, .. } => count(&metrics.corrections, correction.as_str()),
            Event::FramesConflated { count, .. } => metrics.frames_conflated.inc_by(*count),
            Event::SubscriberLeft { cause, .. } => {
                metrics.subscribers_dropped.inc_by((*cause == LeaveReason::Stalled).into());
            }
            Event::StoreFailing { .. } => metrics.store_failing.set(1.0),
            Event::StoreRecovered => metrics.store_failing.set(0.0),
            Event::StoreUnsafe { .. } => metrics.store_unsafe.set(1.0),
            Event::StoreSafe => metrics.store_unsafe.set(0.0),
            Event::DurabilityLost { .. } => metrics.durability_lost.inc(),
            Event::PeerLost { .. } => metrics.peers_lost.inc(),
            Event::LinkRejected { .. } => metrics.links_rejected.inc(),
            Event::ValidatorContradicted { .. } => metrics.contradictions.inc(),
            Event::ReplicaFetched { .. } => metrics.replicas_fetched.inc(),
            Event::ReplicaMismatch { .. } => metrics.replica_mismatches.inc(),
            Event::TlsCertificateChecked { expires_at } => {
                let seconds = expires_at.unix_microseconds as f64 / 1e6;
                metrics.certificate_expiry.with_label_values::<&str>(&[]).set(seconds);
            }
            Event::SubscriberJoined { .. }
            | Event::SessionRejected { .. }
            | Event::Prepared { .. }
            | Event::MethodSwitched { .. }
            | Event::HeartbeatSent { .. }
            | Event::SessionEvicted { .. }
            | Event::SessionRemoved { .. }
            | Event::CopySaved { .. }
            | Event::CopyFailed { .. }
            | Event::DrainStarted { .. }
            | Event::PeerFound { .. }
            | Event::LeaseExpired
            | Event::LeaseRegained
            | Event::Relayed { .. }
            | Event::SolutionConfirmed { .. }
            | Event::QuorumMissed { .. }
            | Event::QuorumRecovered { .. }
            | Event::AlarmsRaised { .. }
            | Event::AlarmsActive { .. }
            | Event::ValidatorUnverified { .. }
            | Event::ValidatorsMissing { .. }
            | Event::AccessSuspended
            | Event::AccessResumed
            | Event::LedgerFailed { .. } => {}
        }
    }

    fn measure(&self, measurement: Measurement) {
        let metrics = &self.catalog;
        if let Some(LatencySample { operation, elapsed, count }) = measurement.latency() {
            time_many(self.histogram(operation), elapsed, count);
        }
        match measurement {
            Measurement::Solve { method, outcome, elapsed } => {
                metrics.solves.with_label_values(&[method.as_str(), outcome]).inc();
                time(&metrics.solve_duration, elapsed);
            }
            Measurement::IncrementalSolve { strategy, is_solved } => {
                let outcome = if is_solved { "converged" } else { "unsolvable" };
                let strategy = strategy.map_or(NO_STRATEGY, Strategy::as_str);
                metrics.solves.with_label_values(&[strategy, outcome]).inc();
            }
            Measurement::Iterations { method, count, .. } => {
                metrics.iterations.with_label_values(&[method.as_str()]).inc_by(count);
            }
            Measurement::UpdatesAcknowledged { accepted, duplicate } => {
                metrics.updates_accepted.inc_by(accepted);
                metrics.updates_duplicate.inc_by(duplicate);
            }
            Measurement::UpdateRejected(problem) => {
                count(&metrics.updates_rejected, problem.code())
            }
            Measurement::AgentReports(reports) => metrics.agent_reports.inc_by(reports),
            Measurement::AgentChanged(state) => count(&metrics.agent_changes, state.as_str()),
            Measurement::Verification { outcome, .. } => {
                count(&metrics.verifications, outcome.as_str());
            }
            Measurement::Certificate { .. } => metrics.certificates.inc(),
            Measurement::SessionRejected { reason } => count(&metrics.sessions_rejected, reason),
            Measurement::QuotaExceeded(kind) => count(&metrics.quota_exceeded, kind.as_str()),
            Measurement::QueryFactorized => metrics.query_factorizations.inc(),
            Measurement::BallotFailed => metrics.quorums_missed.inc(),
            Measurement::StoreCall { operation, elapsed, has_failed } => {
                time(&metrics.store_duration.with_label_values(&[operation.as_str()]), elapsed);
                if has_failed {
                    count(&metrics.store_errors, operation.as_str());
                }
            }
            Measurement::RelayedRequest { .. } => metrics.relayed_requests.inc(),
            Measurement::SubscriberLag { is_slow: true } => metrics.slow_subscribers.inc(),
            Measurement::SubscriberLag { is_slow: false } => metrics.slow_subscribers.dec(),
            Measurement::StreamOpened { .. }
            | Measurement::UpdatesSettled { .. }
            | Measurement::TracedUpdateSettled { .. } => {}
        }
    }

    fn count_request(&self, request: &ServedRequest) {
        let metrics = &self.catalog;
        let mut digits = itoa::Buffer::new();
        let labels = [request.route, request.method, digits.format(request.status)];
        metrics.requests.with_label_values(&labels).inc();
        time(&metrics.request_duration.with_label_values(&[request.route]), request.elapsed);
        if let Some(problem) = request.problem {
            self.count_denial(problem);
        }
    }

    fn count_denial(&self, problem: ProblemKind) {
        if problem == ProblemKind::QuotaExceeded {
            self.catalog.rate_limited.inc();
        } else if AUTHENTICATION_FAILURES.contains(&problem) {
            count(&self.catalog.authentication_failures, problem.code());
        }
    }

    pub(crate) fn render(&self, gauges: &Gauges, sessions_without_quorum: usize) -> String {
        self.gauges.set(gauges);
        self.catalog.sessions_without_quorum.set(sessions_without_quorum as f64);
        let text = TextEncoder::new().encode_to_string(&self.registrar.registry.gather());
        text.expect("`gather` returns only families that have a name and a metric")
    }

    pub(crate) fn into_reference(self) -> Vec<MetricInfo> {
        self.registrar.reference
    }

    pub(crate) fn delivery(&self, destination: &str) -> Delivery {
        let failures = self.catalog.export_failures.with_label_values(&[destination]);
        Delivery { dropped: self.dropped(destination), failures }
    }

    pub(crate) fn dropped(&self, destination: &str) -> IntCounter {
        self.catalog.dropped.with_label_values(&[destination])
    }

    pub(crate) fn suppressed_lines(&self) -> IntCounter {
        self.catalog.suppressed_lines.clone()
    }

    pub(crate) fn latency_counts(&self) -> LatencyCounts {
        LatencyCounts(
            TimedOperation::ALL.map(|operation| cumulative_counts(self.histogram(operation))),
        )
    }

    /// Records the queueing delay of a job. An inline run has no queue.
    fn time_wait(&self, lane: Lane, waited: Duration) {
        if lane != Lane::Inline {
            time(&self.catalog.queue_duration.with_label_values(&[lane.as_str()]), waited);
        }
    }

    fn histogram(&self, operation: TimedOperation) -> &Histogram {
        match operation {
            TimedOperation::InitialConnection => &self.catalog.initial_connection,
            TimedOperation::IterationUpdate => &self.catalog.iteration_update,
            TimedOperation::CostPropagation => &self.catalog.cost_propagation,
            TimedOperation::VerificationProbe => &self.catalog.verification_probe,
            TimedOperation::SwarmConsensus => &self.catalog.swarm_consensus,
        }
    }

    pub(crate) fn totals(&self) -> NodeTotals {
        let metrics = &self.catalog;
        NodeTotals {
            costs_accepted_total: metrics.updates_applied.get(),
            worker_failures_total: metrics.worker_panics.get(),
            corrections_total: sum(&metrics.corrections),
            replicas_fetched_total: metrics.replicas_fetched.get(),
            store_failures_total: metrics.durability_lost.get(),
            frames_conflated_total: metrics.frames_conflated.get(),
            subscribers_stalled_total: metrics.subscribers_dropped.get(),
        }
    }
}

fn count(counters: &IntCounterVec, label: &str) {
    counters.with_label_values(&[label]).inc();
}

fn sum(counters: &IntCounterVec) -> u64 {
    let families = counters.collect();
    let metrics = families.iter().flat_map(|family| family.get_metric());
    metrics.map(|metric| metric.get_counter().get_value() as u64).sum()
}

fn time(histogram: &Histogram, elapsed: Duration) {
    histogram.observe(elapsed.as_secs_f64());
}

fn time_many(histogram: &Histogram, elapsed: Duration, count: u64) {
    if count == 1 {
        time(histogram, elapsed);
        return;
    }
    // A local histogram allocates, but uses atomic operations only when it is dropped.
    let local = histogram.local();
    let seconds = elapsed.as_secs_f64();
    for _ in 0..count {
        local.observe(seconds);
    }
}

fn cumulative_counts(histogram: &Histogram) -> CumulativeCounts {
    let metric = histogram.metric();
    let buckets = metric.get_histogram().get_bucket();
    let total = metric.get_histogram().get_sample_count();
    std::array::from_fn(|index| {
        buckets.get(index).map_or(total, |bucket| bucket.cumulative_count())
    })
}

//! The name, labels and description of every metric that is counted from events.
//!
//! A label's values must come from a fixed set, so that clients cannot add series.

use prometheus::{Counter, Gauge, GaugeVec, Histogram, HistogramVec, IntCounter, IntCounterVec};
use weir_policy::correction::DriftKind;
use weir_policy::reports::membership::AgentState;
use weir_policy::tenant_quota::QuotaKind;
use weir_protocol::problem::ProblemKind;
use weir_protocol::stream::frame::EndReason;
use weir_runtime::measurement::{StoreOperation, VerificationOutcome};
use weir_solver::MethodName;
use weir_solver::advanced::Correction;

use crate::metrics::registrar::Registrar;

pub(crate) const AUTHENTICATION_FAILURES: [ProblemKind; 3] = [
    ProblemKind::AuthenticationRequired,
    ProblemKind::InvalidCredentials,
    ProblemKind::InsufficientPermissions,
];

/// The end reasons and rejections whose series exist from the start. Others appear when they first
/// occur.
const USUAL_ENDS: [EndReason; 8] = [
    EndReason::Converged,
    EndReason::Deleted,
    EndReason::Expired,
    EndReason::Idle,
    EndReason::Evicted,
    EndReason::Moved,
    EndReason::MemoryBudget,
    EndReason::InternalError,
];
const USUAL_REJECTIONS: [ProblemKind; 7] = [
    ProblemKind::InvalidCosts,
    ProblemKind::TooManyUpdates,
    ProblemKind::StoreUnavailable,
    ProblemKind::StoreFull,
    ProblemKind::LeaseExpired,
    ProblemKind::OwnerUnreachable,
    ProblemKind::OutcomeUnknown,
];

/// Returns the methods that a solve can run, which excludes the automatic choice.
pub(crate) fn methods() -> impl Iterator<Item = &'static str> {
    MethodName::ALL
        .into_iter()
        .filter(|method| *method != MethodName::Hybrid)
        .map(MethodName::as_str)
}

/// Defines [`Catalog`], with a field for each call to a [`Registrar`].
macro_rules! catalog {
    ($($field:ident: $kind:ty = $create:ident $arguments:tt;)*) => {
        pub(crate) struct Catalog {
            $(pub $field: $kind,)*
        }

        impl Catalog {
            pub(crate) fn new(registrar: &mut Registrar) -> Self {
                Self { $($field: registrar.$create $arguments,)* }
            }
        }
    };
}

catalog! {
    updates_accepted: IntCounter = counter("weir_updates_accepted_total",
        "Updates acknowledged as accepted to the clients of this node.");
    updates_duplicate: IntCounter = counter("weir_updates_duplicate_total",
        "Updates acknowledged as retries of ones that had been applied.");
    updates_rejected: IntCounterVec = counter_by(("weir_updates_rejected_total", "reason"), USUAL_REJECTIONS.map(ProblemKind::code),
        "Updates rejected, by the error code that the client received. A request that fails before its body is read does not count.");
    updates_applied: IntCounter = counter("weir_updates_applied_total",
        "Updates applied to the sessions of this node, including relayed and feed updates, but not replacements.");
    cost_propagation: Histogram = histogram("weir_cost_propagation_duration_seconds",
        "Time from the arrival of an update at its session to a settled solution that includes it.");
    agent_reports: IntCounter = counter("weir_agent_reports_total",
        "Agents' reports with values that the sessions of this node have applied.");
    agent_changes: IntCounterVec = counter_by(("weir_agent_changes_total", "state"), AgentState::ALL.map(AgentState::as_str),
        "Agents that have joined a session (active), or have left, expired or been removed.");
    feed_gaps: IntCounter = counter("weir_feed_gaps_total",
        "Places in a feed at which a session may have missed updates.");
    sessions_opened: IntCounter = counter("weir_sessions_opened_total",
        "Sessions opened, including restored ones.");
    sessions_rejected: IntCounterVec = counter_by(("weir_sessions_rejected_total", "reason"), ["overloaded", "quota", "draining"],
        "New sessions that neither this node nor any other admitted.");
    sessions_ended: IntCounterVec = counter_by(("weir_sessions_ended_total", "reason"), USUAL_ENDS.map(EndReason::as_str),
        "Sessions that ended on this node, by the reason in their end frame.");
    sessions_restored: IntCounter = counter("weir_sessions_restored_total",
        "Sessions restored from the store, including takeovers.");
    takeovers: IntCounter = counter("weir_takeovers_total",
        "Sessions taken over from another node.");
    restore_failures: IntCounter = counter("weir_restore_failures_total",
        "Attempts to restore a stored session that found it unreadable.");
    sessions_lost: IntCounter = counter("weir_sessions_lost_total",
        "Sessions that this node has stopped because Redis lacks a durable version of them.");
    store_erasures: IntCounter = counter("weir_store_erasures_total",
        "Times that Redis has lost all of its data.");
    solves: IntCounterVec = counters("weir_solves_total", &["method", "outcome"],
        "Solves from scratch by method, and incremental solves by strategy. The outcome is converged, unsolvable or an end reason.");
    solve_duration: Histogram = histogram("weir_solve_duration_seconds",
        "Time from opening a session to the end of its solve from scratch.");
    iterations: IntCounterVec = counter_by(("weir_iterations_total", "method"), methods(),
        "Solver iterations.");
    iteration_update: Histogram = histogram("weir_iteration_update_duration_seconds",
        "Mean time per iteration, sampled when a state is published.");
    slow_iterations: IntCounter = counter("weir_slow_iterations_total",
        "Iterations that took over 10 ms and ten times their session's usual time.");
    query_factorizations: IntCounter = counter("weir_query_factorizations_total",
        "What-if queries, sensitivities and block solves that found no cached factorization.");
    quanta: IntCounter = counter("weir_worker_quanta_total",
        "Time slices that solver workers have run.");
    busy_seconds: Counter = seconds_counter("weir_worker_busy_seconds_total",
        "Time that solver workers have spent on time slices and setups.");
    queue_duration: HistogramVec = histogram_by(("weir_worker_queue_duration_seconds", "lane"),
        "Queueing delay: the time that a time slice or setup waited for a worker of its lane.");
    worker_panics: IntCounter = counter("weir_worker_panics_total",
        "Panics of solver workers.");
    verifications: IntCounterVec = counter_by(("weir_verifications_total", "outcome"), VerificationOutcome::ALL.map(VerificationOutcome::as_str),
        "Verifications of solutions: passed, unconverged or faulty.");
    verification_probe: Histogram = histogram("weir_verification_probe_duration_seconds",
        "Time for one verification, including the wait for a worker.");
    drift: IntCounterVec = counter_by(("weir_drift_total", "kind"), DriftKind::ALL.map(DriftKind::as_str),
        "Drift detected in solves.");
    corrections: IntCounterVec = counter_by(("weir_corrections_total", "action"), Correction::ALL.map(Correction::as_str),
        "Corrections of drifting, stagnating or diverging solves.");
    initial_connection: Histogram = histogram("weir_initial_connection_duration_seconds",
        "Time from the arrival of a request for a stream or WebSocket to the start of the response.");
    slow_subscribers: Gauge = gauge("weir_slow_subscribers",
        "Subscribers of this node's sessions that recently read nothing or had frames conflated.");
    frames_conflated: IntCounter = counter("weir_frames_conflated_total",
        "Frames merged into later ones because a subscriber was behind.");
    subscribers_dropped: IntCounter = counter("weir_subscribers_dropped_total",
        "Subscribers disconnected for reading too slowly.");
    requests: IntCounterVec = counters("weir_http_requests_total", &["route", "method", "status"],
        "HTTP requests. The route is a path template, or unmatched. The status is 499 if the client left before the response.");
    request_duration: HistogramVec = histogram_by(("weir_http_request_duration_seconds", "route"),
        "Time from the arrival of a request to the start of its response.");
    authentication_failures: IntCounterVec = counter_by(("weir_authentication_failures_total", "reason"), AUTHENTICATION_FAILURES.map(ProblemKind::code),
        "Requests and messages denied for their credential or its permissions.");
    rate_limited: IntCounter = counter("weir_rate_limited_total",
        "Requests and messages denied by a rate limit.");
    quota_exceeded: IntCounterVec = counter_by(("weir_quota_exceeded_total", "quota"), QuotaKind::ALL.map(QuotaKind::as_str),
        "Requests, updates and restores rejected, and sessions stopped, by a tenant's quota on this node.");
    store_failing: Gauge = gauge("weir_store_failing",
        "1 while writes to the store or lease renewals fail or hang.");
    store_unsafe: Gauge = gauge("weir_store_unsafe",
        "1 while the settings of Redis can lose acknowledged writes, unless its URL accepts that.");
    store_duration: HistogramVec = histogram_by(("weir_store_operation_duration_seconds", "operation"),
        "Duration of calls to the store.");
    store_errors: IntCounterVec = counter_by(("weir_store_errors_total", "operation"), StoreOperation::ALL.map(StoreOperation::as_str),
        "Failed calls to the store.");
    durability_lost: IntCounter = counter("weir_durability_lost_total",
        "Times that a session could no longer be persisted.");
    peers_lost: IntCounter = counter("weir_peers_lost_total",
        "Times that another node lost or released its lease.");
    relayed_requests: IntCounter = counter("weir_relayed_requests_total",
        "Requests that this node served for the clients of other nodes.");
    links_rejected: IntCounter = counter("weir_links_rejected_total",
        "Connections with other nodes closed for an unknown key, version or message.");
    certificates: IntCounter = counter("weir_certificates_total",
        "Quorum certificates obtained for the sessions of this node.");
    swarm_consensus: Histogram = histogram("weir_swarm_consensus_duration_seconds",
        "Time from proposing a solution to the validators until a quorum has signed it.");
    quorums_missed: IntCounter = counter("weir_quorums_missed_total",
        "Periodic ballots that closed without a quorum.");
    sessions_without_quorum: Gauge = gauge("weir_sessions_without_quorum",
        "Sessions whose latest periodic ballot had no quorum.");
    contradictions: IntCounter = counter("weir_validator_contradictions_total",
        "Validators caught signing contradictory votes.");
    replicas_fetched: IntCounter = counter("weir_replicas_fetched_total",
        "Whole systems that this validator has received.");
    replica_mismatches: IntCounter = counter("weir_replica_mismatches_total",
        "Replicas found to differ from their session's system.");
    certificate_expiry: GaugeVec = gauges("weir_tls_certificate_expiry_timestamp_seconds", &[],
        "Unix time at which the TLS certificate expires. Absent without TLS.");
    build: GaugeVec = gauges("weir_build_info", &["version"],
        "Always 1. The label has the version of weir.");
    dropped: IntCounterVec = counter_by(("weir_telemetry_dropped_total", "destination"), ["log", "alertmanager", "otlp", "recording"],
        "Log lines, alerts, spans and recorded events that never reached their destination.");
    export_failures: IntCounterVec = counter_by(("weir_telemetry_export_failures_total", "destination"), ["alertmanager", "otlp"],
        "Failed attempts to send alerts or spans.");
    suppressed_lines: IntCounter = counter("weir_log_lines_suppressed_total",
        "Repeated log lines that were not written.");
}

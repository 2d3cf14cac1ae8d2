//! The fields of a workflow that need no code of their own.

/// A field under `spec` that sets a flag of `weir serve`: its path, the flag, the unit that is
/// appended to its value, and what it controls.
pub(crate) type FlagField = (&'static str, &'static str, &'static str, &'static str);

pub(crate) const FLAG_FIELDS: [FlagField; 17] = [
    (
        "streaming.protocol",
        "stream-format",
        "",
        "the format of a stream, unless the client chooses",
    ),
    ("streaming.compression", "compression", "", "for clients that accept it"),
    ("streaming.heartbeat_interval", "heartbeat", "", "on idle streams"),
    ("streaming.max_session_duration", "max-session-duration", "", "for one-time solves"),
    ("verification.enabled", "verification", "", "automatic checks, unless a session chooses"),
    ("verification.interval", "verification-interval", "", "iterations between those, at first"),
    ("verification.probe_count", "probe-count", "", "for a verification that a client requests"),
    (
        "verification.tolerance",
        "tolerance",
        "",
        "for solving and verifying, unless a session chooses",
    ),
    ("verification.auto_correction", "auto-correction", "", "unless a session chooses"),
    ("monitoring.metrics_endpoint", "metrics-path", "", "where Prometheus reads the metrics"),
    ("monitoring.health_check", "health-path", "", "the readiness probe"),
    ("monitoring.log_level", "log-level", "", "the least severe level that is logged"),
    ("monitoring.tracing", "tracing", "", "whether traces go to OTEL_EXPORTER_OTLP_ENDPOINT"),
    (TOKENS, "accept-tokens", "", "whether the identity providers of the access file are used"),
    (REQUESTS, "user-requests", "/1h", "per user and node, except for administrators"),
    (SESSIONS, "tenant-sessions", "", "per tenant and node"),
    (SESSIONS, "user-streams", "", "so that one user can follow them all"),
];

pub(crate) const TOKENS: &str = "authentication.flow_nexus_integration";
pub(crate) const REQUESTS: &str = "rate_limiting.requests_per_hour";
pub(crate) const SESSIONS: &str = "rate_limiting.concurrent_sessions";

/// Fields under `spec` that state how weir always works: the path, the only value that can be
/// honored, and why.
pub(crate) const FIXED_FIELDS: [(&str, &str, &str); 3] = [
    ("topology", "mesh", "nodes that share a Redis store all connect to each other"),
    ("swarm.cost_propagation", "true", "every node relays updates to the owner of their session"),
    (
        "swarm.network_partition_handling",
        "true",
        "a node that loses its lease in Redis stops serving, and the others take over",
    ),
];

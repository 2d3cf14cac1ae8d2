//! Schemas of requests for individual entries of a solution, for block solves, and for verification.

use schemars::JsonSchema;
use serde_json::{Value, json};

use crate::ids::SessionName;
use crate::policy::verification::{DEFAULT_PROBES, MAX_PROBES};
use crate::protocol::block::MAX_COLUMNS;
use crate::protocol::certificate::MAX_NONCE_CHARS;
use crate::protocol::certification::{DEFAULT_TIMEOUT, MAX_TIMEOUT};
use crate::protocol::entries::{self, MAX_ENTRIES, MAX_TIME_BUDGET};
use crate::protocol::request::network::Id;
use crate::protocol::request::solve::{Matrix, Vector};
use crate::protocol::schema::non_null;
use crate::protocol::verification::MAX_ROWS;

/// Right-hand sides to solve for with a session's matrix.
#[derive(JsonSchema)]
#[schemars(example = Self::example())]
pub struct BlockSolveRequest {
    /// The right-hand sides. Each has one entry per unknown.
    #[schemars(length(min = 1, max = MAX_COLUMNS))]
    pub vectors: Vec<Vec<f64>>,
}

impl BlockSolveRequest {
    /// Returns an example request for two columns of the inverse of a 3 × 3 matrix.
    pub fn example() -> Value {
        json!({ "vectors": [[1, 0, 0], [0, 1, 0]] })
    }
}

/// A system or the ID of a live session, and the entries of its solution to compute.
#[derive(JsonSchema)]
#[schemars(example = Self::example())]
#[schemars(extend("anyOf" = [{ "required": ["entries"] }, { "required": ["options"] }]))]
pub struct EntriesRequest {
    pub session_id: Option<SessionName>,
    #[schemars(transform = non_null)]
    pub matrix: Option<Matrix>,
    #[schemars(transform = non_null)]
    pub vector: Option<Vector>,
    #[schemars(flatten)]
    pub top_level: EntriesOptions,
    pub options: Option<EntriesOptions>,
}

impl EntriesRequest {
    /// Returns an example request for the middle entry of a small system.
    pub fn example() -> Value {
        let matrix = json!([[4, -1, 0], [-1, 4, -1], [0, -1, 4]]);
        json!({ "matrix": matrix, "vector": [1, 2, 3], "entries": [1], "accuracy": 1e-6 })
    }
}

/// A system as uploaded files, and the entries of its solution to compute.
#[derive(JsonSchema)]
pub struct EntriesUpload {
    #[schemars(extend("contentMediaType" = "text/x-matrix-market"))]
    pub matrix: String,
    #[schemars(transform = non_null, extend("contentMediaType" = "text/x-matrix-market"))]
    pub vector: Option<String>,
    pub options: EntriesOptions,
}

/// Which individual entries of the solution `x` to compute, how accurately, and within which work,
/// time and memory limits.
#[derive(JsonSchema)]
pub struct EntriesOptions {
    /// Zero-based indices of the entries of the solution `x` to compute, or labels of a session.
    #[schemars(transform = non_null, length(min = 1, max = MAX_ENTRIES))]
    pub entries: Option<Vec<Id>>,
    /// The target error bound for each requested entry of `x`, either relative to the entry or
    /// absolute. A plain number is relative.
    #[schemars(extend("default" = 1e-3))]
    pub accuracy: Option<Accuracy>,
    /// The probability with which each error bound must hold. If omitted, bounds are proven where
    /// possible.
    #[schemars(range(min = 0.5), extend("exclusiveMaximum" = 1))]
    pub confidence: Option<f64>,
    /// Seed for the random walks, which are used only if `confidence` is set.
    #[schemars(extend("default" = defaults().solver.seed))]
    pub seed: Option<u64>,
    /// Limit on the number of matrix and factor entries read or written. A full solve checks it
    /// only between steps.
    #[schemars(range(min = 1), extend("default" = defaults().solver.max_entries))]
    pub max_touched_entries: Option<u64>,
    /// Time limit for computing the requested entries of `x`, in milliseconds. When it expires, the
    /// best estimates so far are returned.
    #[schemars(range(min = 1, max = MAX_TIME_BUDGET.as_millis() as u64))]
    #[schemars(extend("default" = defaults().time_budget.as_millis() as u64))]
    pub time_budget_ms: Option<u64>,
    /// Memory limit for factors and vectors, in bytes.
    #[schemars(range(min = 1), extend("default" = defaults().solver.max_memory_bytes))]
    pub max_memory_bytes: Option<u64>,
}

fn defaults() -> entries::EntriesOptions {
    entries::EntriesOptions::default()
}

#[derive(JsonSchema)]
#[schemars(untagged, inline, deny_unknown_fields)]
pub enum Accuracy {
    Number(Fraction),
    Relative {
        relative: Fraction,
    },
    Absolute {
        #[schemars(extend("exclusiveMinimum" = 0))]
        absolute: f64,
    },
}

#[derive(JsonSchema)]
#[schemars(inline, extend("exclusiveMinimum" = 0, "exclusiveMaximum" = 1))]
pub struct Fraction(pub f64);

/// A request to verify a session's `x` by recomputing rows of the residual `b − A x`: a random
/// sample (the default), the given `rows`, or all rows (`exhaustive`).
#[derive(JsonSchema)]
#[schemars(example = Self::example())]
pub struct VerifyRequest {
    pub session_id: SessionName,
    /// Number of probes. Each probe checks a random sample of up to 100 rows.
    #[schemars(range(min = 1, max = MAX_PROBES), extend("default" = DEFAULT_PROBES))]
    pub probe_count: Option<u32>,
    #[schemars(length(min = 1, max = MAX_ROWS))]
    pub rows: Option<Vec<Id>>,
    #[schemars(extend("default" = false))]
    pub exhaustive: Option<bool>,
    /// Whether to also have the validators sign a certificate for `x` the next time that it meets
    /// the tolerance.
    #[schemars(extend("default" = false))]
    pub certificate: Option<bool>,
    /// A value that the validators include in the signed statement, which proves that the
    /// certificate is fresh.
    #[schemars(length(max = MAX_NONCE_CHARS))]
    pub nonce: Option<String>,
    /// With `certificate`: the maximum time to wait for a solved state and for the validators'
    /// votes, in milliseconds.
    #[schemars(range(min = 1, max = MAX_TIMEOUT.as_millis() as u64))]
    #[schemars(extend("default" = DEFAULT_TIMEOUT.as_millis() as u64))]
    pub wait_ms: Option<u64>,
    /// Whether to include the solution `x` in the certificate.
    #[schemars(extend("default" = false))]
    pub include_solution: Option<bool>,
}

impl VerifyRequest {
    /// Returns an example request that checks a random sample of rows.
    pub fn example() -> Value {
        json!({ "session_id": "6f9f1c9e-5b0a-4c7e-8f57-0c9d7a1b2c3d", "probe_count": 20 })
    }
}

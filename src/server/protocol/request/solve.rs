//! Schemas of a linear system and the options for solving it.

use schemars::JsonSchema;
use serde_json::{Value, json};
use weir_solver::{MethodName, PreconditionerName, Sweep};

use crate::ids::{FeedName, SessionName};
use crate::policy::cost_merge::CostAggregation;
use crate::policy::verification::DEFAULT_INTERVAL;
use crate::protocol::feeds::MAX_FEEDS_PER_SESSION;
use crate::protocol::follow::MAX_FOLLOWED_ENTRIES;
use crate::protocol::options::RequestOptions;
use crate::protocol::request::network::{Edges, GroundedNode, Id, Output};
use crate::protocol::schema::non_null;
use crate::protocol::stream_options::{MAX_FLUSH_INTERVAL, MAX_TIME_BUDGET};

/// A linear system `A x = b`, and how to solve it.
#[derive(JsonSchema)]
#[schemars(example = Self::example())]
#[schemars(extend("anyOf" = [{ "required": ["matrix"] }, { "required": ["edges"] }]))]
pub struct SolveRequest {
    #[schemars(transform = non_null, extend("const" = "solve_request"))]
    pub r#type: Option<String>,
    /// The same as the option `session_id`.
    pub session_id: Option<SessionName>,
    /// The same as the option `persistent`.
    pub persistent: Option<bool>,
    #[schemars(transform = non_null)]
    pub matrix: Option<Matrix>,
    /// Instead of `matrix`: the edges of a network. `vector` is then the injection at each node.
    pub edges: Option<Edges>,
    pub vector: Vector,
    /// A distinct label for each unknown, which requests can use instead of its index.
    /// An empty one marks a vacant position.
    #[schemars(inner(length(max = weir_solver::Network::MAX_NAME_BYTES)))]
    pub labels: Option<Vec<String>>,
    /// The grounded nodes of a system with `edges`.
    pub ground: Option<Vec<GroundedNode>>,
    /// Named linear functions of `x`, in addition to the flows on `edges`.
    pub outputs: Option<Vec<Output>>,
    pub method: Option<MethodName>,
    pub options: Option<Options>,
    pub initial_guess: Option<Vector>,
    /// Has no effect. Accepted so that the response of `GET /api/v1/sessions/{id}/system` is a
    /// valid request.
    pub system_version: Option<u64>,
}

impl SolveRequest {
    /// Returns an example request whose solution is `[2.5, 4, 3.5]`.
    pub fn example() -> Value {
        let options = json!({ "tolerance": 1e-8 });
        json!({ "matrix": Matrix::example(), "vector": [1, 2, 3], "method": "hybrid", "options": options })
    }
}

/// A system `A x = b` that replaces the system of a session.
#[derive(JsonSchema)]
#[schemars(example = Self::example())]
#[schemars(extend("anyOf" = [{ "required": ["matrix"] }, { "required": ["edges"] }]))]
pub struct System {
    /// Has no effect. Accepted so that the response of `GET` is a valid request.
    pub system_version: Option<u64>,
    #[schemars(transform = non_null)]
    pub matrix: Option<Matrix>,
    /// Instead of `matrix`: the edges of a network. `vector` is then the injection at each node.
    pub edges: Option<Edges>,
    pub vector: Vector,
    /// A distinct label for each unknown, which requests can use instead of its index.
    /// An empty one marks a vacant position.
    #[schemars(inner(length(max = weir_solver::Network::MAX_NAME_BYTES)))]
    pub labels: Option<Vec<String>>,
    /// The grounded nodes of a system with `edges`.
    pub ground: Option<Vec<GroundedNode>>,
    /// Named linear functions of `x`, in addition to the flows on `edges`.
    pub outputs: Option<Vec<Output>>,
}

impl System {
    /// Returns the system of [`SolveRequest::example`].
    pub fn example() -> Value {
        json!({ "matrix": Matrix::example(), "vector": [1, 2, 3] })
    }
}

/// A linear system as uploaded files: `matrix` and `vector`, or the resistor network that `edges`,
/// `ground` and `inject` describe.
#[derive(JsonSchema)]
#[schemars(extend("anyOf" = [{ "required": ["matrix"] }, { "required": ["edges", "inject"] }]))]
pub struct SystemUpload {
    /// A Matrix Market or Harwell-Boeing file, optionally compressed with gzip.
    #[schemars(transform = non_null, extend("contentMediaType" = "text/x-matrix-market"))]
    pub matrix: Option<String>,
    /// The right-hand side: Matrix Market, or one number per line.
    #[schemars(transform = non_null, extend("contentMediaType" = "text/x-matrix-market"))]
    pub vector: Option<String>,
    /// The `x` to start from, in the same formats as `vector`. The default is zero.
    #[schemars(transform = non_null, extend("contentMediaType" = "text/x-matrix-market"))]
    pub initial_guess: Option<String>,
    /// A CSV table with the columns `from`, `to` and either `weight` or its inverse `ohm`, and
    /// optionally `name`, `offset`, `min`, `max` and `limit`. The unknowns are the potentials of
    /// the ungrounded nodes, in order of first appearance, and are labeled with their names.
    #[schemars(transform = non_null, extend("contentMediaType" = "text/csv"))]
    pub edges: Option<String>,
    /// The nodes of `edges` that are at potential 0, one per part.
    #[schemars(transform = non_null)]
    pub ground: Option<Vec<String>>,
    /// The current or power to inject into nodes of `edges`, one `NODE=AMOUNT` per part.
    #[schemars(transform = non_null)]
    pub inject: Option<Vec<String>>,
    #[schemars(transform = non_null)]
    pub options: Option<Options>,
}

impl SystemUpload {
    /// The matrix of [`SolveRequest::example`] as a Matrix Market file.
    pub const EXAMPLE_MATRIX: &str = "%%MatrixMarket matrix coordinate real symmetric\n3 3 5\n1 1 2\n2 1 -1\n2 2 2\n3 2 -1\n3 3 2\n";
}

/// A dense vector of finite numbers.
#[derive(JsonSchema)]
pub struct Vector(pub Vec<f64>);

/// A dense matrix, as an array of rows of equal length.
#[derive(JsonSchema)]
pub struct DenseRows(#[schemars(length(min = 1))] pub Vec<Vec<f64>>);

/// The square matrix `A`: arrays in CSR, CSC or coordinate form, or dense rows.
#[derive(JsonSchema)]
#[schemars(untagged, example = Self::example())]
pub enum Matrix {
    Object(Box<MatrixObject>),
    Rows(DenseRows),
}

impl Matrix {
    fn example() -> Value {
        let data = json!({
            "values": [2, -1, -1, 2, -1, -1, 2],
            "row_indices": [0, 1, 0, 1, 2, 1, 2],
            "col_pointers": [0, 2, 5, 7],
        });
        json!({ "rows": 3, "cols": 3, "format": "csc", "data": data })
    }
}

/// A matrix given by its dimensions and the arrays in `data`. The names of the arrays determine the
/// storage format; `format` and `nnz` are only checked against them.
#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
pub struct MatrixObject {
    #[schemars(transform = non_null)]
    pub rows: Option<u32>,
    #[schemars(transform = non_null)]
    pub cols: Option<u32>,
    pub nnz: Option<u64>,
    /// The storage format: `csr`, `csc`, `coo` or `dense`. If it does not match the arrays, it is
    /// ignored with a warning.
    pub format: Option<String>,
    pub data: MatrixData,
}

#[derive(JsonSchema)]
#[schemars(untagged, inline)]
pub enum MatrixData {
    Arrays(MatrixArrays),
    Flat(Vector),
    Rows(DenseRows),
}

/// `values` with `col_indices` and `row_pointers` (CSR), with `row_indices` and `col_pointers`
/// (CSC), with `row_indices` and `col_indices` (coordinates), or alone (dense). Indices may be in
/// any order; duplicates are summed.
#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
pub struct MatrixArrays {
    pub values: MatrixValues,
    /// Zero-based row index of each value.
    #[schemars(transform = non_null)]
    pub row_indices: Option<Vec<u32>>,
    /// Zero-based column index of each value.
    #[schemars(transform = non_null)]
    pub col_indices: Option<Vec<u32>>,
    /// Offset in `values` at which each row starts, followed by the total number of values.
    #[schemars(transform = non_null)]
    pub row_pointers: Option<Vec<u32>>,
    /// Offset in `values` at which each column starts, followed by the total number of values.
    #[schemars(transform = non_null)]
    pub col_pointers: Option<Vec<u32>>,
}

#[derive(JsonSchema)]
#[schemars(untagged, inline)]
pub enum MatrixValues {
    Flat(Vector),
    Rows(DenseRows),
}

/// How to solve a system and what to stream. Unknown fields are ignored, with a warning in the
/// first frame.
#[derive(JsonSchema)]
pub struct Options {
    /// A name for the session, unique within the tenant: a UUID, or up to 64 letters, digits, `_`,
    /// `-` or `.`. Repeating the request returns the existing session. By default, the server
    /// assigns an ID.
    pub session_id: Option<SessionName>,
    /// Whether the session is exempt from the idle and duration limits, and ends only when it is
    /// deleted. Implies `live`, and requires a server with a store.
    #[schemars(extend("default" = defaults().stream.persistent))]
    pub persistent: Option<bool>,
    /// The part of `x` that this subscriber receives: `all`, a list of indices, the `largest`
    /// changes of each frame, or only `progress`. With the first two, its copy is exact whenever a
    /// frame says that `x` is settled. The default is `all`, or `largest` if the request sets
    /// `max_x_partial_entries` to a number or `include_solution` to false.
    pub follow: Option<Follow>,
    pub method: Option<MethodName>,
    /// The preconditioner, chosen automatically by default. `ilu` is ILU(0), or IC(0) with `cg`.
    /// `amg` is algebraic multigrid, for heat, network and diffusion problems.
    pub preconditioner: Option<PreconditionerName>,
    pub sweep: Option<Sweep>,
    /// Relative residual tolerance. The solve has converged when `‖b − A x‖₂ ≤ tolerance · ‖b‖₂`
    /// and each row's residual is also small relative to that row's own scale, or when rounding
    /// errors prevent a smaller residual.
    #[schemars(extend("exclusiveMinimum" = 0, "exclusiveMaximum" = 1))]
    #[schemars(extend("default" = defaults().solve.tolerance))]
    pub tolerance: Option<f64>,
    /// A second tolerance for live sessions, so that small updates are not lost below `tolerance`.
    /// Each row that an update reaches is solved until its residual is at most this fraction of the
    /// update's mean size, or as small as rounding errors allow. 0 disables this criterion: updates
    /// are then cheaper, but those below `tolerance` do not change `x`.
    #[schemars(range(min = 0), extend("exclusiveMaximum" = 1))]
    #[schemars(extend("default" = defaults().solve.update_tolerance))]
    pub update_tolerance: Option<f64>,
    /// Maximum total number of iterations, over all methods used.
    #[schemars(range(min = 1), extend("default" = defaults().solve.max_iterations))]
    pub max_iterations: Option<u64>,
    /// The damping factor of `jacobi` or `gauss_seidel`.
    #[schemars(extend("exclusiveMinimum" = 0, "exclusiveMaximum" = 2))]
    #[schemars(extend("default" = defaults().solve.damping))]
    pub damping: Option<f64>,
    /// The restart length of `gmres`.
    #[schemars(range(min = 1, max = 1_000), extend("default" = defaults().solve.restart))]
    pub restart: Option<u32>,
    /// Whether a solve that drifts, stagnates or diverges may be corrected, with another method if
    /// necessary.
    #[schemars(extend("default" = defaults().solve.auto_correction))]
    pub auto_correction: Option<bool>,
    /// Memory limit for a method's factors, basis and vectors, in bytes. A method that would need
    /// more is rejected.
    #[schemars(range(min = 1), extend("default" = defaults().solve.max_memory_bytes))]
    pub max_memory_bytes: Option<u64>,
    /// Time limit for the whole session, including a live one, in milliseconds. It is checked
    /// between solver steps.
    #[schemars(range(min = 1, max = MAX_TIME_BUDGET.as_millis() as u64))]
    pub time_budget_ms: Option<u64>,
    /// Maximum number of entries of `x` in a truncated `iteration_update` frame; 16 by default.
    /// Frames are truncated during a solve from scratch, and for subscribers that follow the
    /// `largest` changes. With `all`, none is.
    pub max_x_partial_entries: Option<EntryLimit>,
    /// Number of iterations between `iteration_update` frames. `auto` sends them as often as the
    /// residual can be computed at little extra cost.
    pub update_every: Option<UpdateInterval>,
    /// Whether a subscriber that follows the `largest` changes also receives the `solution` and
    /// `snapshot` frames, which hold all of `x`.
    #[schemars(extend("default" = defaults().stream.include_solution))]
    pub include_solution: Option<bool>,
    /// Time for which frames are buffered before they are written, in milliseconds. Larger values
    /// mean fewer writes but higher latency.
    #[schemars(range(min = 1, max = MAX_FLUSH_INTERVAL.as_millis() as u64))]
    pub flush_interval_ms: Option<u64>,
    /// Names of the feeds (logs of updates that several sessions share) whose updates the session
    /// applies. Implies `live`.
    #[schemars(length(max = MAX_FEEDS_PER_SESSION))]
    pub feeds: Option<Vec<FeedName>>,
    /// Time for which a session that was opened by a streaming request waits for its subscriber to
    /// reconnect, in milliseconds.
    #[schemars(range(min = 1, max = MAX_TIME_BUDGET.as_millis() as u64))]
    pub linger_ms: Option<u64>,
    /// How a live session merges the values that agents report for an entry of `b`.
    #[schemars(extend("default" = defaults().stream.cost_aggregation.as_str()))]
    #[schemars(extend("enum" = aggregations()))]
    pub cost_aggregation: Option<String>,
    /// Whether the session stays open after it is solved, and accepts updates.
    #[schemars(extend("default" = defaults().stream.live))]
    pub live: Option<bool>,
    /// Whether validators certify the session's solutions. Implies `live`.
    #[schemars(extend("default" = defaults().stream.swarm_enabled))]
    pub swarm_enabled: Option<bool>,
    /// Fraction of validators that must confirm a solution for its `convergence_signal` to report
    /// `converged`; by default, the quorum. A certificate always requires exactly the quorum.
    #[schemars(range(max = 1), extend("exclusiveMinimum" = 0))]
    pub swarm_agreement: Option<f64>,
    /// Whether the session automatically checks its `x` by recomputing rows of the residual
    /// `b − A x`.
    #[schemars(extend("default" = defaults().stream.verification_enabled))]
    pub verification_enabled: Option<bool>,
    /// Initial number of iterations between automatic verifications. The interval shrinks after a
    /// failure and grows after a success.
    #[schemars(range(min = 1), extend("default" = DEFAULT_INTERVAL.get()))]
    pub verification_interval: Option<u64>,
}

#[derive(JsonSchema)]
#[schemars(untagged, inline)]
pub enum Follow {
    /// A keyword, or comma-separated indices or labels.
    Text(#[schemars(length(min = 1))] String),
    Indices(#[schemars(length(max = MAX_FOLLOWED_ENTRIES))] Vec<Id>),
}

#[derive(JsonSchema)]
#[schemars(untagged, inline)]
pub enum EntryLimit {
    AtMost(u32),
    All(#[schemars(extend("const" = "all"))] String),
}

#[derive(JsonSchema)]
#[schemars(untagged, inline)]
pub enum UpdateInterval {
    Every(#[schemars(range(min = 1))] u64),
    Auto(#[schemars(extend("const" = "auto"))] String),
}

fn defaults() -> RequestOptions {
    RequestOptions::default()
}

/// Returns the valid values of `cost_aggregation`, including `null`.
fn aggregations() -> Vec<Option<&'static str>> {
    CostAggregation::ALL.into_iter().map(|it| Some(it.as_str())).chain([None]).collect()
}

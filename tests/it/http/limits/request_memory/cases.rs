//! The most amplifying request of each endpoint and MCP tool: the one that makes the server use the
//! most memory for its size.

use std::fmt::Display;

use serde_json::{Value, json};
use weir_protocol::storage::backup::EXPORT_MEDIA_TYPE;

use crate::support::http::request_memory::{diagonal_system, long_name};

const OK: &str = "HTTP/1.1 200";
const TOOL_OK: &str = r#""isError":false"#;
/// The hint for a request that exceeds the budget by itself.
const TOO_LARGE: &str = "--max-request-memory";
const OUTPUTS_FRAME: &str = r#""type":"outputs""#;

/// The endpoints that read no body, and whose response does not grow with a system or a parameter.
const WITHOUT_AMPLIFICATION: &[&str] = &[
    "GET /",
    "HEAD /",
    "GET /status",
    "GET /livez",
    "GET /health",
    "HEAD /health",
    "GET /metrics",
    "GET /api/v1/health",
    "HEAD /api/v1/health",
    "HEAD /livez",
    "HEAD /metrics",
    "HEAD /api/v1/sessions/{id}",
    // It has the handler of `GET`, which has a case.
    "HEAD /api/v1/sessions/{id}/solution",
    "GET /api/v1/cluster",
    "GET /api/v1/swarm",
    "GET /api/v1/swarm/agents",
    "DELETE /api/v1/swarm/agents/{node_id}",
    "GET /api/v1/feeds",
    "DELETE /api/v1/feeds/{name}",
    "GET /api/v1/openapi.json",
    "GET /api/v1/docs",
    "GET /api/v1/docs/scalar.js",
    "GET /client/{path}",
    "GET /pages/{path}",
    "GET /examples/{file}",
    "GET /problems/{code}",
    "GET /.well-known/oauth-protected-resource",
    "GET /.well-known/oauth-protected-resource/mcp",
    "GET /api/v1/backup-manifest",
    "GET /api/v1/sessions",
    "GET /api/v1/status",
    "GET /api/v1/status/{id}",
    "GET /api/v1/sessions/{id}",
    "GET /api/v1/sessions/{id}/residuals",
    "GET /api/v1/sessions/{id}/options",
    "PATCH /api/v1/sessions/{id}/options",
    "POST /api/v1/sessions/{id}/link",
    "DELETE /api/v1/sessions/{id}/agents/{node_id}",
    "DELETE /api/v1/sessions/{id}",
];

/// The endpoints that only a backup or a restore uses. They may exceed the budget, so a tenant has no access.
const ONLY_FOR_BACKUPS: [&str; 3] = [
    "GET /api/v1/feeds/{name}/export",
    "POST /api/v1/import/feed",
    "POST /api/v1/import/agent-keys",
];

pub(crate) struct Case {
    /// The method and the path template, or the name of a tool.
    pub operation: String,
    /// The method and the actual path, with its query.
    pub line: String,
    /// With `GET`, a WebSocket message.
    pub body: String,
    pub content_type: &'static str,
    /// The text in the response that shows that the server has done the work, or refused it.
    pub expected: &'static str,
    /// The number of clients that send the request.
    pub clients: usize,
}

impl Case {
    /// Creates a request for the session `grid`.
    pub(crate) fn new(template: &str, body: impl Display, expected: &'static str) -> Self {
        let line = template
            .replace("{id}", "grid")
            .replace("{path}", "index.js")
            .replace("{file}", "ieee118.json")
            .replace(['{', '}'], "");
        let operation = template.split('?').next().unwrap().to_owned();
        let clients = if expected == TOO_LARGE { 1 } else { super::CLIENTS };
        Self {
            operation,
            line,
            body: body.to_string(),
            content_type: "application/json",
            expected,
            clients,
        }
    }

    /// Redirects the request to the session `star`.
    fn for_star(self) -> Self {
        Self { line: self.line.replace("grid", "star"), ..self }
    }

    /// Redirects the request to the session `meters`.
    fn for_meters(self) -> Self {
        Self { line: self.line.replace("grid", "meters"), ..self }
    }

    fn tool(name: &str, arguments: impl Display, expected: &'static str) -> Self {
        let params = format!(r#"{{"name": "{name}", "arguments": {arguments}}}"#);
        let call =
            format!(r#"{{"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": {params}}}"#);
        Self { operation: name.to_owned(), ..Self::new("POST /mcp", call, expected) }
    }
}

/// Returns a JSON array with `count` copies of `item`.
fn array(item: &str, count: usize) -> String {
    format!("[{}{item}]", format!("{item},").repeat(count - 1))
}

/// Returns this many what-if cases, each of which cuts one edge of each of the 20 chains.
pub(crate) fn cut_all_chains(cases: usize) -> Value {
    let outages = Vec::from_iter((0..20).map(|chain| json!({ "edge": 100 * chain, "weight": 0 })));
    json!(vec![json!({ "edge_updates": outages }); cases])
}

/// Returns one node with `count` edges to ground, each with a long name and a flow of 1.
pub(crate) fn star(count: usize, limit: f64) -> Value {
    let edges = json!({
        "name": Vec::from_iter((0..count).map(long_name)), "from": vec![0; count],
        "to": vec![Value::Null; count], "weight": vec![1; count], "limit": vec![limit; count],
    });
    json!({ "edges": edges, "vector": [count] })
}

/// Returns a system of one unknown, with `count` inputs that have long names.
pub(crate) fn named_inputs(count: usize) -> Value {
    let inputs = Vec::from_iter((0..count).map(|index| json!({ "name": long_name(index) })));
    json!({ "matrix": [[1]], "vector": [1], "inputs": inputs })
}

/// Returns the fields of a system in which six bytes of text make an edge.
fn parallel_edges(count: usize) -> String {
    let zeros = array("0", count);
    let ones = array("1", count);
    format!(r#""vector": [0, 0], "edges": {{"from": {zeros}, "to": {ones}, "weight": {ones}}}"#)
}

/// Returns all cases. The last ones delete the sessions `star` and `grid`.
pub(crate) fn all() -> Vec<Case> {
    let others = WITHOUT_AMPLIFICATION.iter().map(|operation| Case::new(operation, "", "HTTP/1.1"));
    let forbidden = ONLY_FOR_BACKUPS.map(|operation| Case::new(operation, "", "HTTP/1.1 403"));
    reads().into_iter().chain(uploads()).chain(forbidden).chain(tools()).chain(others).collect()
}

fn reads() -> Vec<Case> {
    let watch = json!({ "type": "subscribe", "session_id": "star", "outputs": vec![0; 10_000] });
    let repeated = |count| json!({ "cases": [{}], "report": { "entries": vec![0; count] } });
    let indices = format!("GET /api/v1/sessions/{{id}}/solution?indices={}0", "0,".repeat(3_999));
    let all_rows = json!({ "session_id": "grid", "rows": Vec::from_iter(0..2_000) });

    vec![
        Case::new(&indices, "", OK),
        Case::new("GET /api/v1/sessions/{id}/system", "", OK),
        // A node draws one picture at a time, and sends a tenant four downloads.
        Case { clients: 1, ..Case::new("GET /api/v1/sessions/{id}/picture", "", OK) },
        Case { clients: 4, ..Case::new("GET /api/v1/sessions/{id}/outputs", "", OK).for_star() },
        Case { clients: 4, ..Case::new("GET /api/v1/sessions/{id}/inputs", "", OK).for_meters() },
        Case { clients: 4, ..Case::new("GET /api/v1/sessions/{id}/alarms", "", OK).for_star() },
        Case { clients: 4, ..Case::new("GET /api/v1/sessions/{id}/export", "", OK) },
        Case::new("GET /api/v1/sessions/{id}/metrics", "", TOO_LARGE).for_star(),
        // This server has no store. `reads_of_a_history_stay_within_the_budget` has one.
        Case::new("GET /api/v1/sessions/{id}/history", "", "not-in-history"),
        Case::new("GET /api/v1/sessions/{id}/causes?output=0", "", "not-in-history"),
        // This server has no validators. With them, `x` is sent like a solution.
        Case::new("GET /api/v1/sessions/{id}/certificate?include_solution=1", "", "not-certified"),
        Case::new("GET /api/v1/sessions/{id}/stream?outputs=limits", "", OUTPUTS_FRAME).for_star(),
        Case::new("POST /api/v1/sessions/{id}/stream?outputs=limits", "[0]", OUTPUTS_FRAME)
            .for_star(),
        Case::new("GET /ws/solver", watch, OUTPUTS_FRAME),
        Case::new(
            "POST /api/v1/sessions/{id}/what-if",
            json!({ "cases": cut_all_chains(256) }),
            "islands",
        ),
        Case::new("POST /api/v1/sessions/{id}/what-if", repeated(65_536), TOO_LARGE),
        Case::new(
            "POST /api/v1/sessions/{id}/sensitivities",
            json!({ "output": 0, "largest": 65_536 }),
            OK,
        ),
        Case::new("POST /api/v1/verify", all_rows, OK),
    ]
}

fn uploads() -> Vec<Case> {
    let system = format!("{{{}}}", parallel_edges(250_000));
    let message = format!(r#"{{"type": "solve_request", {}}}"#, parallel_edges(250_000));
    let outside = array("9999", 32);
    let ones = array("1", 32);
    let rejected = format!(
        r#"{{"session_id": "grid", "delta_costs": {{"indices": {outside}, "values": {ones}}}}}"#
    );
    let vectors = |count| format!(r#"{{"vectors": {}}}"#, array(&array("1", 2_000), count));
    let terms = array("1", 400_000);
    let outputs =
        format!(r#"{{"outputs": [{{"name": "a", "indices": {terms}, "values": {terms}}}]}}"#);
    let values = Value::from_iter((0..150_000).map(|index| (format!("{index:x}"), 1)));

    vec![
        Case::new("POST /api/v1/sessions/{id}/inputs", values, TOO_LARGE),
        Case {
            content_type: "application/x-ndjson",
            ..Case::new("POST /api/v1/sessions/{id}/inputs", "1\n".repeat(50_000), "rejected")
        },
        Case::new("POST /api/v1/sessions", &system, TOO_LARGE),
        Case::new("POST /api/v1/solve-stream", &system, TOO_LARGE),
        Case::new("GET /api/v1/solve-stream", message, TOO_LARGE),
        Case::new("PUT /api/v1/sessions/{id}/system", &system, TOO_LARGE),
        Case {
            content_type: "application/x-ndjson",
            ..Case::new(
                "POST /api/v1/sessions/{id}/history",
                format!(r#"{{"system": {system}}}"#),
                TOO_LARGE,
            )
        },
        Case::new("PUT /api/v1/sessions/{id}/outputs", outputs, TOO_LARGE),
        Case::new("POST /api/v1/sessions/{id}/costs", array(&rejected, 600), OK),
        Case {
            content_type: "application/x-ndjson",
            ..Case::new("POST /api/v1/sessions/{id}/costs", "1\n".repeat(50_000), "rejected")
        },
        Case {
            content_type: EXPORT_MEDIA_TYPE,
            ..Case::new("POST /api/v1/import", "0,".repeat(2 << 20), TOO_LARGE)
        },
        Case::new("POST /api/v1/swarm/costs", array(&rejected, 3_000), TOO_LARGE),
        Case::new("POST /api/v1/sessions/{id}/solve", vectors(100), OK),
        Case::new("POST /api/v1/sessions/{id}/solve", vectors(500), TOO_LARGE),
        Case::new("POST /api/v1/entries", entries_of_diagonal(50_000), OK),
        Case::new(
            "POST /api/v1/swarm/join",
            format!(r#"{{"capabilities": {}}}"#, array("\"\"", 100_000)),
            "HTTP/1.1 422",
        ),
    ]
}

fn tools() -> Vec<Case> {
    let nested = array("[[[[1]]]]", 100_000);
    let row = array("1", 300);
    let edges = array(r#"{"from":"a","to":"b","weight":1}"#, 11_000);

    vec![
        // This fails only after the list has become columns, and those a network.
        Case::tool(
            "sublinear_solver_stream",
            format!(r#"{{"edges": {edges}, "inject": [], "entries": [2]}}"#),
            "less than 2",
        ),
        Case::tool(
            "sublinear_solver_stream",
            format!("{{{}}}", parallel_edges(250_000)),
            TOO_LARGE,
        ),
        Case::tool("analyze_matrix", format!(r#"{{"matrix": {}}}"#, array(&row, 300)), TOOL_OK),
        Case::tool(
            "update_session",
            format!(r#"{{"session_id": "grid", "b_updates": {nested}}}"#),
            TOO_LARGE,
        ),
        Case::tool(
            "what_if",
            json!({ "session_id": "grid", "cases": cut_all_chains(32) }),
            "the call succeeded",
        ),
        Case::tool(
            "sensitivities",
            json!({ "session_id": "grid", "output": "0", "largest": 50 }),
            "the call succeeded",
        ),
        Case::tool(
            "solver_verification",
            json!({ "session_id": "grid", "exhaustive": true }),
            TOOL_OK,
        ),
        Case::tool("read_entries", json!({ "session_id": "grid" }), TOOL_OK),
        Case::tool("read_entries", json!({ "session_id": "star" }), "Violations of limits"),
        Case::tool("list_alarms", json!({ "session_id": "star" }), TOOL_OK),
        Case::tool("list_sessions", "{}", TOOL_OK),
        Case::tool("delete_session", json!({ "session_id": "star" }), TOOL_OK),
    ]
}

/// Returns a request for one entry of a [`diagonal_system`].
pub(super) fn entries_of_diagonal(order: usize) -> Value {
    let mut request = diagonal_system(order);
    request["entries"] = json!([0]);
    request
}

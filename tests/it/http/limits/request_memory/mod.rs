//! No request takes a server beyond its budget for request memory.

mod cases;
mod charges;
mod subscriptions;

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use cases::{Case, cut_all_chains};
use serde_json::{Value, json};
use tempfile::TempDir;
use weir_http::router::ALL_ROUTES_DOCUMENT;

use crate::support::http::access::{ApiKey, access_yaml, problem_code};
use crate::support::http::client::{Response, get, request};
use crate::support::http::process::{MemoryPeak, Process};
use crate::support::http::request_memory::chains;
use crate::support::http::websocket::client::masked;
use crate::support::wait::eventually;

const MIB: u64 = 1 << 20;
/// A tenant's part of the 64 MiB for requests and the 16 MiB for bodies, out of 256 MiB.
const BUDGET: u64 = 40 * MIB;
/// How far the peak may exceed the budget: for connections, threads, code and the allocator.
const MARGIN: u64 = 8 * MIB;
/// The number of clients that send the same request, and then stop reading.
const CLIENTS: usize = 12;

/// A small server. Its tenant `greedy` has a quota and the session `grid`. The tenant `polite` has
/// neither.
struct Server {
    process: Process,
    _directory: TempDir,
}

fn key(tenant: &str) -> ApiKey {
    ApiKey::new("user", tenant, "solve, change, metrics")
}

/// Returns the bytes that the tenant `greedy` sends for `case`: an HTTP request, or a WebSocket
/// handshake and one message.
fn encode_request(case: &Case) -> Vec<u8> {
    const FINAL_TEXT_FRAME: u8 = 0x81;
    let Case { line, body, content_type, .. } = case;
    let accept = if line == "POST /mcp" { "application/json, text/event-stream" } else { "*/*" };
    let start = format!(
        "{line} HTTP/1.1\r\nhost: localhost\r\naccept: {accept}\r\nauthorization: {}\r\n",
        key("greedy").header()
    );

    let is_websocket = line.starts_with("GET") && !body.is_empty();
    if is_websocket {
        let head = format!(
            "{start}connection: upgrade\r\nupgrade: websocket\r\nsec-websocket-version: 13\r\n\
             sec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n"
        );
        [head.into_bytes(), masked(FINAL_TEXT_FRAME, body.as_bytes())].concat()
    } else {
        let length = body.len();
        let request = format!(
            "{start}connection: close\r\ncontent-type: {content_type}\r\n\
             content-length: {length}\r\n\r\n{body}"
        );
        request.into_bytes()
    }
}

impl Server {
    fn start(grid: &Value) -> Self {
        Self::with_store(grid, "none")
    }

    fn with_store(grid: &Value, store: &str) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("access.yaml");
        let settings = "limits: {user: {requests: off, streams: off}, address: {requests: off}}\n\
                        quotas: {tenants: {greedy: {memory: 16MiB}}}";
        std::fs::write(&file, access_yaml(&[&key("greedy"), &key("polite")], settings)).unwrap();

        let flags = format!(
            "--store {store} --memory-limit 256MiB --workers 2 --http-threads 2 --access {}",
            file.display()
        );
        // Huge pages would round the heap of every thread up.
        let prelude = "export MIMALLOC_ALLOW_THP=0 WEIR_LOG_LEVEL=error";
        let process = Process::start_with_shell_prelude(prelude, &Vec::from_iter(flags.split(' ')));
        let server = Self { process, _directory: directory };
        server.open("greedy", "grid", grid);
        server
    }

    fn send(&self, tenant: &str, line: &str, body: &str) -> Response {
        let headers =
            [("authorization", &*key(tenant).header()), ("content-type", "application/json")];
        request(self.process.address, line, &headers, body.as_bytes())
    }

    fn open(&self, tenant: &str, name: &str, system: &Value) {
        let line = format!("POST /api/v1/sessions?live=true&session_id={name}");
        let opened = self.send(tenant, &line, &system.to_string());
        assert!(opened.status == 201, "{}", opened.text());
        self.send(tenant, &format!("GET /api/v1/sessions/{name}/solution?settled=1&indices=0"), "");
    }

    fn link(&self) -> String {
        let link = self.send("greedy", "POST /api/v1/sessions/grid/link", "").json();
        link["link"].as_str().unwrap().to_owned()
    }

    /// Sends the request of `case`, and reads until the expected text or a rejection. Returns the
    /// connection, and what was read.
    fn stall(&self, case: &Case) -> (TcpStream, String) {
        let mut socket = TcpStream::connect(self.process.address).unwrap();
        socket.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
        socket.write_all(&encode_request(case)).unwrap();

        // The second marker matches with an uppercase or a lowercase first letter.
        let markers = [case.expected, "nsufficient", "/problems/busy"];
        let mut text = String::new();
        let mut buffer = vec![0; 1 << 16];
        while !markers.iter().any(|marker| text.contains(*marker)) {
            let Ok(count @ 1..) = socket.read(&mut buffer) else { break };
            text += &String::from_utf8_lossy(&buffer[..count]);
        }
        (socket, text)
    }

    /// Resets the peak memory of the process to its current size.
    fn reset_peak(&self) -> MemoryPeak {
        std::fs::write(format!("/proc/{}/clear_refs", self.process.id()), "5").unwrap();
        MemoryPeak::start(self.process.id())
    }

    /// Returns the router's endpoints and the MCP tools.
    fn operations(&self) -> BTreeSet<String> {
        let paths = ALL_ROUTES_DOCUMENT["paths"].as_object().unwrap();
        let endpoints = paths.iter().flat_map(|(path, methods)| {
            methods
                .as_object()
                .unwrap()
                .keys()
                .map(move |method| format!("{} {path}", method.to_uppercase()))
        });

        let list = json!({ "jsonrpc": "2.0", "id": 1, "method": "tools/list" });
        let (socket, start) = self.stall(&Case::new("POST /mcp", list, "HTTP/1.1 200"));
        let mut lines = BufReader::new(start.as_bytes().chain(socket)).lines();
        let listed: Value =
            lines.find_map(|line| line.unwrap().strip_prefix("data: ")?.parse().ok()).unwrap();
        let tools = listed["result"]["tools"].as_array().unwrap().iter();
        endpoints.chain(tools.map(|tool| tool["name"].as_str().unwrap().to_owned())).collect()
    }
}

#[track_caller]
fn assert_within_budget(peak: &MemoryPeak, name: &str) {
    let growth = peak.growth();
    assert!(growth <= BUDGET + MARGIN, "{name}: the peak grew by {} MiB", growth / MIB);
}

#[test]
fn every_endpoint_and_tool_stays_within_the_budget() {
    let server = Server::start(&chains());
    let cases = cases::all();
    let covered = BTreeSet::from_iter(cases.iter().map(|case| case.operation.clone()));
    let operations = server.operations();
    let different = Vec::from_iter(operations.symmetric_difference(&covered));
    assert!(different.is_empty(), "add or remove the most amplifying request of {different:?}");

    server.open("greedy", "star", &cases::star(1_000, 0.5));
    server.open("greedy", "meters", &cases::named_inputs(1_000));
    for case in &cases {
        let peak = server.reset_peak();
        let (first, text) = eventually("the previous clients have released their memory", || {
            Some(server.stall(case)).filter(|(_, text)| {
                !text.contains("retry when other") && !text.contains("/problems/busy")
            })
        });
        assert_within_budget(&peak, &case.operation);
        assert!(text.contains(case.expected), "{}: {text:.900}", case.operation);

        let mut stalled = vec![first];
        while stalled.len() < case.clients {
            stalled.push(server.stall(case).0);
            assert_within_budget(&peak, &case.operation);
        }
    }
}

#[test]
fn reads_of_a_history_stay_within_the_budget() {
    let store = tempfile::tempdir().unwrap();
    let mut grid = chains();
    grid["options"]["history"] = json!("1h");
    grid["options"]["history_bytes"] = json!(16 * MIB);
    let server = Server::with_store(&grid, store.path().to_str().unwrap());
    let outages = cut_all_chains(1)[0].to_string();
    assert_eq!(server.send("greedy", "POST /api/v1/sessions/grid/costs", &outages).status, 200);

    for path in ["history", "causes?output=1", "solution?at=0", "outputs?at=0", "system?at=0"] {
        let case = Case::new(&format!("GET /api/v1/sessions/{{id}}/{path}"), "", "HTTP/1.1 200");
        let peak = server.reset_peak();
        let _first = eventually("the previous clients have released their memory", || {
            Some(server.stall(&case)).filter(|(_, text)| text.contains(case.expected))
        });
        let _others = Vec::from_iter((1..CLIENTS).map(|_| server.stall(&case)));
        assert_within_budget(&peak, path);
    }
}

#[test]
fn what_if_is_charged_for_the_labels_of_its_islands() {
    let server = Server::start(&chains());
    let peak = server.reset_peak();
    let body = json!({ "cases": cut_all_chains(256) }).to_string();
    let send = || server.send("greedy", "POST /api/v1/sessions/grid/what-if", &body);
    let mut lines = send().unchecked().frames();
    assert_eq!(lines.nth(1).unwrap()["island_count"], 20);
    assert_within_budget(&peak, "what-if");

    let others = [send(), send()];
    assert_eq!((others[1].status, others[1].header("retry-after")), (503, Some("1")));
}

#[test]
fn watches_of_links_leave_memory_for_their_tenant_and_tenants_for_each_other() {
    let star = cases::star(3_000, 0.5);
    let server = Server::start(&star);
    server.open("polite", "grid", &star);
    let path = "/api/v1/sessions/grid/stream?outputs=limits";
    let link = server.link();
    let peak = server.reset_peak();

    let open_until_rejected = |watch: &dyn Fn() -> Response| {
        let watches = Vec::from_iter(
            (0..CLIENTS).map(|_| watch()).take_while(|response| response.status == 200),
        );
        assert!((1..CLIENTS).contains(&watches.len()), "{} watches", watches.len());
        watches
    };
    let watch = |tenant| server.send(tenant, &format!("GET {path}"), "");

    // A link exhausts only its own share, and so does its tenant.
    let by_link =
        open_until_rejected(&|| get(server.process.address, &format!("{path}&link={link}")));
    let by_key = open_until_rejected(&|| watch("greedy"));
    let frame =
        watch("polite").unchecked().frames().find(|frame| frame["type"] == "outputs").unwrap();
    assert_eq!(frame["outputs"].as_array().unwrap().len(), 3_000);
    assert_within_budget(&peak, "watches");

    drop((by_link, by_key));
    eventually("the memory is released", || (watch("greedy").status == 200).then_some(()));
}

#[test]
fn watch_reports_a_lack_of_memory_and_then_catches_up() {
    let server = Server::start(&cases::star(3_000, 1.5));
    server.open("greedy", "violated", &cases::star(1_000, 0.5));
    let watch = |name| {
        server.send("greedy", &format!("GET /api/v1/sessions/{name}/stream?outputs=limits"), "")
    };
    let mut reports = watch("grid")
        .unchecked()
        .frames()
        .filter(|frame| frame["type"] == "outputs" || frame["type"] == "error");
    assert_eq!(reports.next().unwrap()["outputs"], json!([]));

    let others = Vec::from_iter((0..64).map(|_| watch("violated")));
    // This doubles every flow, which violates all 3,000 limits.
    let update = r#"{"delta_costs": {"indices": [0], "values": [3000]}}"#;
    assert_eq!(server.send("greedy", "POST /api/v1/sessions/grid/costs", update).status, 200);
    assert_eq!(problem_code(&reports.next().unwrap()["problem"]), "insufficient-memory");

    drop(others);
    assert_eq!(reports.next().unwrap()["outputs"].as_array().unwrap().len(), 3_000);
}

#[test]
fn entries_of_an_uploaded_system_count_toward_the_quota() {
    let server = Server::start(&cases::star(1, 2.0));
    let body = cases::entries_of_diagonal(80_000).to_string();
    let send = |tenant| server.send(tenant, "POST /api/v1/entries", &body);
    let rejected = send("greedy");
    assert_eq!(rejected.header("retry-after"), None);
    assert_eq!(problem_code(&rejected.json()), "insufficient-memory");
    assert_eq!(send("polite").status, 200);
}

#[test]
fn outputs_of_a_network_with_an_island_build_no_large_factor() {
    const NODES: u64 = 4_800;
    // Each node has three edges to pseudorandom neighbors. Of the last two edges, one grounds node 0,
    // and the other forms an island of two more nodes.
    let neighbor = |edge: u64| (edge + 1 + edge.pow(3) % 1_000_003 % (NODES - 1)) % NODES;
    let from = (0..3 * NODES).map(|edge| edge % NODES).chain([0, NODES]);
    let to = (0..3 * NODES).map(|edge| Some(neighbor(edge))).chain([None, Some(NODES + 1)]);
    let from = Vec::from_iter(from);
    let to = Vec::from_iter(to);
    let edges = json!({ "weight": vec![1; from.len()], "from": from, "to": to });

    let server = Server::start(&cases::star(1, 2.0));
    server.open(
        "polite",
        "grid",
        &json!({ "edges": edges, "vector": vec![1; NODES as usize + 2] }),
    );
    let peak = server.reset_peak();

    let ground_edge = 3 * NODES;
    let read = server
        .send(
            "polite",
            &format!(
                "GET /api/v1/sessions/grid/outputs?settled=0&wait_ms=60000&names={ground_edge}"
            ),
            "",
        )
        .json();
    assert!((read["outputs"][0]["value"].as_f64().unwrap() - NODES as f64).abs() < 1e-3, "{read}");
    assert_within_budget(&peak, "outputs");
}

//! Tests agents that report entries of `b`. The matrix is the identity, so `x` equals `b`.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};
use weir_protocol::keys::SigningKey;

use crate::http::access::{ApiKey, AuthServer, UNLIMITED, problem_code};
use crate::http::client::{get, post_json, request};
use crate::http::process::Process;
use crate::http::server::TestServer;
use crate::http::websocket::client::Socket;

/// A session and the address of the server through which it is accessed.
pub struct Session {
    pub server: SocketAddr,
    id: Value,
}

impl Session {
    pub fn open(server: SocketAddr, aggregation: Option<&str>) -> Self {
        let body = json!({
            "matrix": [[1, 0], [0, 1]], "vector": [1, 1], "options": {"live": true},
            "flow_nexus": {"cost_aggregation": aggregation},
        });
        Self {
            server,
            id: post_json(server, "/api/v1/sessions", &body.to_string()).json()["session_id"]
                .take(),
        }
    }

    pub fn path(&self) -> String {
        format!("/api/v1/sessions/{}", self.id.as_str().unwrap())
    }

    pub fn send(&self, body: &Value) -> Value {
        post_json(self.server, &format!("{}/costs", self.path()), &body.to_string()).json()
    }

    #[track_caller]
    pub fn assert_accepted(&self, body: &Value) {
        let response = self.send(body);
        assert_eq!(response["status"], "accepted", "{response}");
    }

    #[track_caller]
    pub fn assert_first_cost(&self, first_cost: f64) {
        let state = get(self.server, &format!("{}/solution?settled=1", self.path())).json();
        assert!((state["x"][0].as_f64().unwrap() - first_cost).abs() < 1e-6, "{state}");
    }
}

/// Returns an agent's registration. Its secret key is the byte `secret`, repeated 32 times.
fn agent(name: &str, secret: u8) -> Value {
    json!({"node_id": name, "public_key": SigningKey::from_secret([secret; 32]).verifying_key()})
}

pub fn join(server: SocketAddr, name: &str, secret: u8) -> Value {
    post_json(server, "/api/v1/swarm/join", &agent(name, secret).to_string()).json()
}

pub fn report(name: &str, timestamp: u64, first_cost: f64) -> Value {
    let costs = json!({"indices": [0], "values": [first_cost]});
    json!({"type": "cost_report", "node_id": name, "timestamp": timestamp, "local_costs": costs})
}

pub fn withdrawal(name: &str) -> Value {
    json!({"type": "cost_report", "node_id": name, "withdraw": true})
}

fn with_field(mut body: Value, field: &str, value: impl Into<Value>) -> Value {
    body[field] = value.into();
    body
}

/// Formats a problem document as its status, its code and the pointer to the first invalid field.
pub fn problem_summary(problem: &Value) -> String {
    let pointer = problem["errors"][0]["pointer"].as_str().unwrap_or_default();
    format!("{} {} {pointer}", problem["status"], problem_code(problem))
}

#[test]
fn latest_reports_are_merged_by_the_session_aggregation() {
    let server = TestServer::start();
    for (aggregation, merged) in [
        (None, 11.5),
        (Some("sum"), 95.0),
        (Some("median"), 2.0),
        (Some("trimmed_mean"), 4.0),
        (Some("last"), 1.0),
    ] {
        let session = Session::open(server.address, aggregation);
        let reports = [
            (0, 500.0, 1.0),
            (1, 90.0, 0.25),
            (2, 9.0, 0.0),
            (3, 2.0, 0.75),
            (4, -7.0, 0.25),
            (0, 1.0, 0.75),
        ];
        for (agent, value, confidence) in reports {
            session.assert_accepted(&with_field(
                report(&agent.to_string(), 1, value),
                "computation_confidence",
                confidence,
            ));
        }
        session.assert_first_cost(merged);
    }
}

#[test]
fn report_with_every_field_is_accepted_without_joining() {
    let server = TestServer::start();
    let session = Session::open(server.address, None);
    let report = json!({
        "type": "cost_report",
        "session_id": session.id,
        "node_id": "node-abc123",
        "timestamp": 1_758_310_011_605_u64,
        "local_costs": {"indices": [0], "values": [2.5]},
        "computation_confidence": 0.9,
        "network_latency": 12.5,
    });
    let response = post_json(server.address, "/api/v1/swarm/costs", &report.to_string()).json();
    assert_eq!((&response["status"], response.get("warnings")), (&json!("accepted"), None));
    session.assert_first_cost(2.5);
    assert_eq!(get(server.address, "/api/v1/swarm/agents").json()["agents"], json!([]));
}

#[test]
fn reports_are_accepted_in_arrays_ndjson_and_websockets() {
    let server = TestServer::start();
    let session = Session::open(server.address, Some("sum"));
    let [in_array, in_line, in_socket] = [1, 2, 4].map(|agent: u8| {
        with_field(
            report(&agent.to_string(), 1_758_310_011_605, agent.into()),
            "session_id",
            session.id.clone(),
        )
    });
    let update = json!({"b_updates": [{"index": 0, "new_value": 100}]});
    let duplicate = with_field(in_array.clone(), "timestamp", "2025-09-19T19:26:51.605Z");
    let unknown = signed(&session, report("stranger", 1, 8.0), 9);
    let response = session.send(&json!([update, in_array, update, unknown, duplicate]));
    assert_eq!([&response["accepted"], &response["duplicates"]], [2, 1], "{response}");
    assert_eq!(
        problem_summary(&response["results"][2]["problem"]),
        "409 reported-costs /2/b_updates/0/index"
    );
    assert_eq!(problem_summary(&response["results"][3]["problem"]), "403 unknown-agent /3/node_id");
    let (headers, line) = ([("content-type", "application/x-ndjson")], format!("{in_line}\n"));
    request(server.address, "POST /api/v1/swarm/costs", &headers, line.as_bytes()).text();
    assert_eq!(Socket::open(server.address).request(&in_socket)["status"], "accepted");
    session.assert_first_cost(7.0);
}

#[test]
fn invalid_report_is_rejected_by_field_and_changes_nothing() {
    let server = TestServer::start();
    let session = Session::open(server.address, None);
    join(server.address, "a", 1);
    session.assert_accepted(&report("a", 5, 3.0));
    let costs = |row: u32, value: Value| json!({"indices": [0, row], "values": [9, value]});
    for (field, value, problem, subpath) in [
        ("node_id", Value::Null, "422 invalid-request", ""),
        ("type", json!("cost_update"), "422 invalid-request", ""),
        ("local_costs", Value::Null, "422 invalid-request", ""),
        ("local_costs", costs(1, json!("NaN")), "422 invalid-request", "/values/1"),
        ("local_costs", costs(1, json!(1e99)), "422 invalid-costs", "/values/1"),
        ("local_costs", costs(2, json!(1)), "422 invalid-costs", "/indices/1"),
        ("local_costs", costs(0, json!(1)), "422 invalid-costs", "/indices/1"),
        ("delta_costs", costs(1, json!(1)), "422 invalid-request", ""),
        ("computation_confidence", json!(1.5), "422 invalid-request", ""),
        ("timestamp", json!("noon"), "422 invalid-request", ""),
        ("timestamp", json!(1.7e15), "422 invalid-request", ""),
        ("timestamp", json!("2200-01-01T00:00:00Z"), "422 invalid-request", ""),
        ("timestamp", json!(4), "409 update-too-old", ""),
        ("signature", json!("ab"), "422 invalid-request", ""),
        ("signature", json!("ab".repeat(64)), "403 invalid-signature", ""),
    ] {
        let response = session.send(&with_field(report("a", 9, 9.0), field, value));
        assert_eq!(problem_summary(&response), format!("{problem} /{field}{subpath}"));
    }
    assert_eq!(session.send(&report("b", 1, 5.0))["system_version"], 2);
    session.assert_first_cost(4.0);
}

#[test]
fn withdrawal_frees_the_agent_slot_and_its_entries() {
    let server = TestServer::start();
    let session = Session::open(server.address, Some("sum"));
    let names = Vec::from_iter((0..=64).map(|agent| format!("meter-{agent}")));
    session.send(&names[..64].iter().map(|name| report(name, 1, 1.0)).collect());
    assert_eq!(
        problem_summary(&session.send(&report("meter-64", 1, 5.0))),
        "409 too-many-agents /node_id"
    );
    session.assert_first_cost(64.0);
    session.send(&names[1..64].iter().map(|name| withdrawal(name)).collect());
    session.assert_accepted(&report("meter-64", 1, 5.0));
    let update = json!({"delta_costs": {"indices": [1, 0], "values": [1, 2]}});
    let problem = session.send(&update);
    assert_eq!(problem_summary(&problem), "409 reported-costs /delta_costs/indices/1");
    assert_eq!(problem["errors"][0]["found"], "entry 0, reported by `meter-0`, `meter-64`");
    session.send(&json!([withdrawal("meter-0"), withdrawal("meter-64"), update]));
    session.assert_first_cost(7.0);
}

#[test]
fn agent_names_and_keys_map_one_to_one() {
    let server = TestServer::start();
    let session = Session::open(server.address, Some("sum"));
    let send = |body: Value| post_json(server.address, "/api/v1/swarm/join", &body.to_string());
    assert_eq!(
        send(with_field(with_field(agent("a/é", 1), "roles", ["reporter"]), "capacity", 8)).status,
        200
    );
    assert_eq!(send(agent("a/é", 1)).status, 200);
    assert_eq!(problem_summary(&join(server.address, "a/é", 2)), "409 agent-conflict /node_id");
    assert_eq!(problem_summary(&join(server.address, "b", 1)), "409 agent-conflict /public_key");
    assert_eq!(
        problem_summary(&send(with_field(agent("b", 2), "public_key", "00".repeat(32))).json()),
        "422 invalid-request /public_key"
    );
    let first = signed(&session, report("a/é", 1, 3.0), 1);
    let renamed = signed(&session, report("b", 1, 4.0), 1);
    session.assert_accepted(&first);
    assert_eq!(
        request(server.address, "DELETE /api/v1/swarm/agents/a%2F%C3%A9", &[], b"").status,
        204
    );
    join(server.address, "b", 1);
    assert_eq!(
        get(server.address, "/api/v1/swarm/agents").json()["agents"],
        json!([agent("b", 1)])
    );
    assert_eq!(problem_summary(&session.send(&renamed)), "409 agent-conflict /node_id");
    assert_eq!(problem_summary(&session.send(&first)), "403 unknown-agent /node_id");
    session.assert_accepted(&withdrawal("a/é"));
    session.assert_accepted(&renamed);
    session.assert_first_cost(4.0);
}

#[test]
fn agents_are_isolated_by_tenant() {
    let [grid, heat] =
        ["grid", "heat"].map(|tenant| ApiKey::new("operator", tenant, "solve, change"));
    let server = AuthServer::start(&[&grid, &heat], UNLIMITED);
    let session = Session { server: server.inner.address, id: server.open(&grid).into() };
    let costs = format!("POST {}/costs", session.path());
    let post_as = |line, key: &ApiKey, body: Value| {
        server.request(line, Some(&key.header()), &body.to_string()).status
    };
    for (key, secret, status) in [(&heat, 1, 403), (&grid, 2, 200)] {
        assert_eq!(post_as("POST /api/v1/swarm/join", key, agent("a", secret)), 200);
        assert_eq!(post_as(&costs, &grid, signed(&session, report("a", 1, 1.0), secret)), status);
    }
}

/// Signs a report with PyNaCl, using the code example in the manual.
pub fn signed(session: &Session, report: Value, secret: u8) -> Value {
    let manual = include_str!("../../../docs/server/agent-reports.md");
    let (_, section) = manual.split_once("## Signed reports").unwrap();
    let sign = section.split("```").find_map(|block| block.strip_prefix("python")).unwrap();
    let script = format!(
        "{sign}import json, sys\nprint(json.dumps(sign(json.loads(sys.argv[1]), 32 * '{secret:02x}')))"
    );
    let report = with_field(report, "session_id", session.id.clone()).to_string();
    let python = concat!(env!("CARGO_MANIFEST_DIR"), "/.tools/python/bin/python");
    let output = Command::new(python).args(["-c", &script, &report]).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    serde_json::from_slice(&output.stdout).unwrap()
}

fn write_agent_list(dir: &Path, agents: Value) -> String {
    let file = dir.join("agents.json");
    std::fs::write(&file, json!({"agents": agents}).to_string()).unwrap();
    file.to_str().unwrap().to_owned()
}

#[test]
fn agent_list_prevents_forged_altered_and_replayed_reports() {
    let dir = tempfile::tempdir().unwrap();
    let list = write_agent_list(dir.path(), json!([agent("é", 1), agent("b", 2)]));
    let server = Process::start(&["--store", "none", "--agents", &list]);
    let [session, other] = [(); 2].map(|()| Session::open(server.address, None));
    assert_eq!(join(server.address, "b", 2)["signature_required"], true);
    assert_eq!(problem_summary(&join(server.address, "c", 3)), "403 agent-list-read-only /node_id");
    assert_eq!(request(server.address, "DELETE /api/v1/swarm/agents/b", &[], b"").status, 403);
    assert_eq!(
        problem_summary(&session.send(&signed(&session, report("c", 1, 9.0), 3))),
        "403 unknown-agent /node_id"
    );
    assert_eq!(problem_summary(&session.send(&report("c", 1, 9.0))), "403 unknown-agent /node_id");
    let costs = |indices: [u32; 2], last: f64| json!({"indices": indices, "values": [0.1, last]});
    let first =
        signed(&session, with_field(report("é", 7, 0.0), "local_costs", costs([1, 0], 3.0)), 1);
    session.assert_accepted(&first);
    for forged in [
        withdrawal("é"),
        signed(&session, report("é", 8, 9.0), 2),
        with_field(signed(&other, report("é", 8, 9.0), 1), "session_id", Value::Null),
        with_field(first.clone(), "node_id", "b"),
        with_field(first.clone(), "timestamp", 8),
        with_field(first.clone(), "withdraw", true),
        with_field(first.clone(), "computation_confidence", 0.5),
        with_field(first.clone(), "local_costs", costs([0, 1], 3.0)),
        with_field(first.clone(), "local_costs", costs([1, 0], 9.0)),
    ] {
        assert_eq!(
            problem_summary(&session.send(&forged)),
            "403 invalid-signature /signature",
            "{forged}"
        );
    }
    assert_eq!(session.send(&first)["status"], "duplicate");
    assert_eq!(
        problem_summary(&session.send(&signed(&session, report("é", 7, 9.0), 1))),
        "409 update-too-old /timestamp"
    );
    session.assert_accepted(&signed(&session, with_field(withdrawal("é"), "timestamp", 7.5), 1));
    assert_eq!(problem_summary(&session.send(&first)), "409 update-too-old /timestamp");
    session.assert_first_cost(3.0);
}

#[test]
fn invalid_agent_list_fails_startup() {
    let dir = tempfile::tempdir().unwrap();
    for (agents, expected) in [
        (json!([]), "an array that is not empty"),
        (json!([agent("a", 1), agent("b", 1)]), "/agents/1/public_key"),
        (json!([agent("a", 1), agent("a", 2)]), "/agents/1/node_id"),
        (json!([agent("a", 1), agent("a", 1)]), "a unique agent name"),
        (json!([with_field(agent("a", 1), "public_key", "abc")]), "found 3 digits"),
    ] {
        let mut command = Command::new(env!("CARGO_BIN_EXE_weir"));
        command.args([
            "serve",
            "--port",
            "0",
            "--parent",
            "0",
            "--agents",
            &write_agent_list(dir.path(), agents),
        ]);
        let output = command.output().unwrap();
        let stderr = String::from_utf8(output.stderr).unwrap();
        assert!(output.status.code() == Some(2) && stderr.contains(expected), "{stderr}");
    }
}

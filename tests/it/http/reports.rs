//! Agents join and report costs. The systems are identities, so `x` shows `b`.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};
use weir::protocol::keys::SigningKey;

use crate::http::access::{Guarded, Key, UNLIMITED, code_of};
use crate::http::client::{get, post_json, request};
use crate::http::process::Process;
use crate::http::server::TestServer;
use crate::http::websocket::client::Socket;

/// A session, and the server at which it is asked.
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
    pub fn accepts(&self, body: &Value) {
        let answer = self.send(body);
        assert_eq!(answer["status"], "accepted", "{answer}");
    }

    #[track_caller]
    pub fn holds(&self, first_cost: f64) {
        let state = get(self.server, &format!("{}/solution?settled=1", self.path())).json();
        assert!((state["x"][0].as_f64().unwrap() - first_cost).abs() < 1e-6, "{state}");
    }
}

/// The secret key is 32 times this byte.
fn agent(name: &str, secret: u8) -> Value {
    json!({"node_id": name, "public_key": SigningKey::from_secret([secret; 32]).public()})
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

fn with(mut body: Value, member: &str, value: impl Into<Value>) -> Value {
    body[member] = value.into();
    body
}

/// The status and code of a problem, and the member at fault.
pub fn fault(problem: &Value) -> String {
    let member = problem["errors"][0]["pointer"].as_str().unwrap_or_default();
    format!("{} {} {member}", problem["status"], code_of(problem))
}

#[test]
fn the_last_report_of_each_agent_is_merged_as_the_session_says() {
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
            join(server.address, &agent.to_string(), agent);
            session.accepts(&with(
                report(&agent.to_string(), 1, value),
                "computation_confidence",
                confidence,
            ));
        }
        session.holds(merged);
    }
}

#[test]
fn a_report_goes_wherever_an_update_goes() {
    let server = TestServer::start();
    let session = Session::open(server.address, Some("sum"));
    let [in_array, in_line, in_socket] = [1, 2, 4].map(|agent| {
        join(server.address, &agent.to_string(), agent);
        with(
            report(&agent.to_string(), 1_758_310_011_605, agent.into()),
            "session_id",
            session.id.clone(),
        )
    });
    let update = json!({"rhs_updates": [{"index": 0, "new_value": 100}]});
    let again = with(in_array.clone(), "timestamp", "2025-09-19T19:26:51.605Z");
    let answer = session.send(&json!([update, in_array, update, report("nobody", 1, 8.0), again]));
    assert_eq!([&answer["accepted"], &answer["duplicates"]], [2, 1], "{answer}");
    assert_eq!(
        fault(&answer["results"][2]["problem"]),
        "409 reported-costs /2/rhs_updates/0/index"
    );
    assert_eq!(fault(&answer["results"][3]["problem"]), "403 unknown-agent /3/node_id");
    let (lines, line) = ([("content-type", "application/x-ndjson")], format!("{in_line}\n"));
    request(server.address, "POST /api/v1/swarm/costs", &lines, line.as_bytes()).text();
    assert_eq!(Socket::open(server.address).ask(&in_socket)["status"], "accepted");
    session.holds(7.0);
}

#[test]
fn a_bad_report_is_refused_by_member_and_changes_nothing() {
    let server = TestServer::start();
    let session = Session::open(server.address, None);
    join(server.address, "a", 1);
    session.accepts(&report("a", 5, 3.0));
    let costs = |row: u32, value: Value| json!({"indices": [0, row], "values": [9, value]});
    for (member, value, problem, within) in [
        ("node_id", json!("b"), "403 unknown-agent", ""),
        ("node_id", Value::Null, "422 invalid-request", ""),
        ("type", json!("cost_update"), "422 invalid-request", ""),
        ("local_costs", Value::Null, "422 invalid-request", ""),
        ("local_costs", costs(1, json!("NaN")), "422 invalid-request", "/values/1"),
        ("local_costs", costs(1, json!(1e29)), "422 invalid-costs", "/values/1"),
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
        let answer = session.send(&with(report("a", 9, 9.0), member, value));
        assert_eq!(fault(&answer), format!("{problem} /{member}{within}"));
    }
    join(server.address, "b", 2);
    assert_eq!(session.send(&report("b", 1, 5.0))["system_version"], 2);
    session.holds(4.0);
}

#[test]
fn agents_that_withdraw_free_their_places_and_entries() {
    let server = TestServer::start();
    let session = Session::open(server.address, Some("sum"));
    let names = Vec::from_iter((0..=64).map(|agent| format!("meter-{agent}")));
    (0..).zip(&names).for_each(|(secret, name)| drop(join(server.address, name, secret)));
    session.send(&names[..64].iter().map(|name| report(name, 1, 1.0)).collect());
    assert_eq!(fault(&session.send(&report("meter-64", 1, 5.0))), "409 too-many-agents /node_id");
    session.holds(64.0);
    session.send(&names[1..64].iter().map(|name| withdrawal(name)).collect());
    session.accepts(&report("meter-64", 1, 5.0));
    let update = json!({"delta_costs": {"indices": [1, 0], "values": [1, 2]}});
    let problem = session.send(&update);
    assert_eq!(fault(&problem), "409 reported-costs /delta_costs/indices/1");
    assert_eq!(problem["errors"][0]["found"], "entry 0, reported by `meter-0`, `meter-64`");
    session.send(&json!([withdrawal("meter-0"), withdrawal("meter-64"), update]));
    session.holds(7.0);
}

#[test]
fn a_name_has_one_key_and_a_key_has_one_voice() {
    let server = TestServer::start();
    let session = Session::open(server.address, Some("sum"));
    let send = |body: Value| post_json(server.address, "/api/v1/swarm/join", &body.to_string());
    assert_eq!(send(with(with(agent("a/é", 1), "roles", ["reporter"]), "capacity", 8)).status, 200);
    assert_eq!(send(agent("a/é", 1)).status, 200);
    assert_eq!(fault(&join(server.address, "a/é", 2)), "409 agent-conflict /node_id");
    assert_eq!(fault(&join(server.address, "b", 1)), "409 agent-conflict /public_key");
    assert_eq!(
        fault(&send(with(agent("b", 2), "public_key", "00".repeat(32))).json()),
        "422 invalid-request /public_key"
    );
    session.accepts(&report("a/é", 1, 3.0));
    assert_eq!(
        request(server.address, "DELETE /api/v1/swarm/agents/a%2F%C3%A9", &[], b"").status,
        204
    );
    join(server.address, "b", 1);
    assert_eq!(
        get(server.address, "/api/v1/swarm/agents").json()["agents"],
        json!([agent("b", 1)])
    );
    assert_eq!(fault(&session.send(&report("b", 1, 4.0))), "409 agent-conflict /node_id");
    assert_eq!(fault(&session.send(&report("a/é", 2, 4.0))), "403 unknown-agent /node_id");
    session.accepts(&withdrawal("a/é"));
    session.accepts(&report("b", 1, 4.0));
    session.holds(4.0);
}

#[test]
fn the_agents_of_one_tenant_are_strangers_to_another() {
    let [grid, heat] = ["grid", "heat"].map(|tenant| Key::new("anna", tenant, "solve, change"));
    let guarded = Guarded::start(&[&grid, &heat], UNLIMITED);
    let costs = format!("POST /api/v1/sessions/{}/costs", guarded.open(&grid));
    let ask = |line, key: &Key, body: Value| {
        guarded.ask(line, Some(&key.header()), &body.to_string()).status
    };
    for (key, secret, status) in [(&heat, 1, 403), (&grid, 2, 200)] {
        assert_eq!(ask("POST /api/v1/swarm/join", key, agent("a", secret)), 200);
        assert_eq!(ask(&costs, &grid, report("a", 1, 1.0)), status);
    }
}

/// Signed by PyNaCl, with the lines of the guide.
fn signed(session: &Session, report: Value, secret: u8) -> Value {
    let guide = include_str!("../../../src/http/openapi/guide/reports-of-many-agents.md");
    let sign = guide.split("```").find_map(|block| block.strip_prefix("python")).unwrap();
    let script = format!(
        "{sign}import json, sys\nprint(json.dumps(sign(json.loads(sys.argv[1]), 32 * '{secret:02x}')))"
    );
    let report = with(report, "session_id", session.id.clone()).to_string();
    let python = concat!(env!("CARGO_MANIFEST_DIR"), "/.tools/python/bin/python");
    let output = Command::new(python).args(["-c", &script, &report]).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    serde_json::from_slice(&output.stdout).unwrap()
}

fn write_list(folder: &Path, agents: Value) -> String {
    let file = folder.join("agents.json");
    std::fs::write(&file, json!({"agents": agents}).to_string()).unwrap();
    file.to_str().unwrap().to_owned()
}

#[test]
fn with_a_list_no_report_can_be_forged_altered_or_replayed() {
    let folder = tempfile::tempdir().unwrap();
    let list = write_list(folder.path(), json!([agent("é", 1), agent("b", 2)]));
    let server = Process::start(&["--store", "none", "--agents", &list]);
    let [session, other] = [(); 2].map(|()| Session::open(server.address, None));
    assert_eq!(join(server.address, "b", 2)["signature_required"], true);
    assert_eq!(fault(&join(server.address, "c", 3)), "403 agent-list-read-only /node_id");
    assert_eq!(request(server.address, "DELETE /api/v1/swarm/agents/b", &[], b"").status, 403);
    assert_eq!(
        fault(&session.send(&signed(&session, report("c", 1, 9.0), 3))),
        "403 unknown-agent /node_id"
    );
    let costs = |indices: [u32; 2], last: f64| json!({"indices": indices, "values": [0.1, last]});
    let first = signed(&session, with(report("é", 7, 0.0), "local_costs", costs([1, 0], 3.0)), 1);
    session.accepts(&first);
    for forged in [
        withdrawal("é"),
        signed(&session, report("é", 8, 9.0), 2),
        with(signed(&other, report("é", 8, 9.0), 1), "session_id", Value::Null),
        with(first.clone(), "node_id", "b"),
        with(first.clone(), "timestamp", 8),
        with(first.clone(), "withdraw", true),
        with(first.clone(), "computation_confidence", 0.5),
        with(first.clone(), "local_costs", costs([0, 1], 3.0)),
        with(first.clone(), "local_costs", costs([1, 0], 9.0)),
    ] {
        assert_eq!(fault(&session.send(&forged)), "403 invalid-signature /signature", "{forged}");
    }
    assert_eq!(session.send(&first)["status"], "duplicate");
    assert_eq!(
        fault(&session.send(&signed(&session, report("é", 7, 9.0), 1))),
        "409 update-too-old /timestamp"
    );
    session.accepts(&signed(&session, with(withdrawal("é"), "timestamp", 7.5), 1));
    assert_eq!(fault(&session.send(&first)), "409 update-too-old /timestamp");
    session.holds(3.0);
}

#[test]
fn a_bad_list_refuses_the_start() {
    let folder = tempfile::tempdir().unwrap();
    for (agents, told) in [
        (json!([]), "at least one agent"),
        (json!([agent("a", 1), agent("b", 1)]), "/agents/1/public_key"),
        (json!([agent("a", 1), agent("a", 2)]), "/agents/1/node_id"),
        (json!([agent("a", 1), agent("a", 1)]), "each agent once"),
        (json!([with(agent("a", 1), "public_key", "abc")]), "found 3 digits"),
    ] {
        let mut command = Command::new(env!("CARGO_BIN_EXE_weir"));
        command.args([
            "serve",
            "--port",
            "0",
            "--parent",
            "0",
            "--agents",
            &write_list(folder.path(), agents),
        ]);
        let output = command.output().unwrap();
        let said = String::from_utf8(output.stderr).unwrap();
        assert!(output.status.code() == Some(2) && said.contains(told), "{said}");
    }
}

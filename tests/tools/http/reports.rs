//! Tests agents that sign their reports with PyNaCl. The matrix is the identity, so `x` equals `b`.

use std::process::Command;

use serde_json::{Value, json};

use crate::support::http::access::{ApiKey, AuthServer, UNLIMITED};
use crate::support::http::client::{get, post_json, request};
use crate::support::http::process::Process;
use crate::support::http::reports::{
    Session, agent, join, problem_summary, report, with_field, withdrawal, write_agent_list,
};
use crate::support::http::server::TestServer;
use crate::support::http::websocket::client::Socket;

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

    let headers = [("content-type", "application/x-ndjson")];
    let line = format!("{in_line}\n");
    request(server.address, "POST /api/v1/swarm/costs", &headers, line.as_bytes()).text();
    assert_eq!(Socket::open(server.address).request(&in_socket)["status"], "accepted");
    session.assert_first_cost(7.0);
}

#[test]
fn agent_names_and_keys_map_one_to_one() {
    let server = TestServer::start();
    let session = Session::open(server.address, Some("sum"));
    let send = |body: Value| post_json(server.address, "/api/v1/swarm/join", &body.to_string());

    assert_eq!(send(agent("a/é", 1)).status, 200);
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

/// Signs a report with PyNaCl, using the code example in the manual. The secret key is the byte
/// `secret`, repeated 32 times, as in [`agent`].
pub(crate) fn signed(session: &Session, report: Value, secret: u8) -> Value {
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

#[test]
fn function_of_the_manual_signs_inputs_beside_labels() {
    let server = TestServer::start();
    let system = json!({
        "matrix": [[1]], "vector": [0], "labels": ["north"], "options": {"live": true},
        "inputs": [{"name": "é", "b": {"north": 1}}, {"name": "z", "b": {"north": 10}}],
    });
    let mut opened = post_json(server.address, "/api/v1/sessions", &system.to_string()).json();
    let session = Session { server: server.address, id: opened["session_id"].take() };
    join(server.address, "meter", 1);

    let report = json!({
        "type": "cost_report", "node_id": "meter", "timestamp": 1, "inputs": {"é": 1, "z": 2},
        "local_costs": {"indices": ["north"], "values": [300]},
    });
    session.assert_accepted(&signed(&session, report, 1));
    session.assert_first_cost(321.0);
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
        with_field(first.clone(), "time_to_live_ms", 100),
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

    let renewal = with_field(report("é", 0, 3.0), "time_to_live_ms", 60_000);
    session.assert_accepted(&signed(&session, with_field(renewal, "timestamp", 7.25), 1));
    session.assert_accepted(&signed(&session, with_field(withdrawal("é"), "timestamp", 7.5), 1));
    assert_eq!(problem_summary(&session.send(&first)), "409 update-too-old /timestamp");
    session.assert_first_cost(3.0);
}

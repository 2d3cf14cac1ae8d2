//! Tests agents that report entries of `b`. The matrix is the identity, so `x` equals `b`.

use std::process::Command;

use serde_json::{Value, json};

use crate::support::http::client::{get, post_json};
use crate::support::http::process::Process;
use crate::support::http::reports::{
    Session, agent, join, problem_summary, report, with_field, withdrawal, write_agent_list,
};
use crate::support::http::server::TestServer;

#[test]
fn latest_reports_are_merged_by_the_session_aggregation() {
    let server = TestServer::start();
    // The last report replaces the first, which leaves the values 90, 9, 2, −7 and 1. Only the
    // weighted average uses the confidences.
    let reports = [
        ("0", 500.0, 1.0),
        ("1", 90.0, 0.25),
        ("2", 9.0, 0.0),
        ("3", 2.0, 0.75),
        ("4", -7.0, 0.25),
        ("0", 1.0, 0.75),
    ];
    for (aggregation, merged) in [
        (None, 2.0),
        (Some("weighted_average"), 11.5),
        (Some("sum"), 95.0),
        (Some("median"), 2.0),
        (Some("trimmed_mean"), 4.0),
        (Some("last"), 1.0),
    ] {
        let session = Session::open(server.address, aggregation);
        for (agent, value, confidence) in reports {
            let report = with_field(report(agent, 1, value), "computation_confidence", confidence);
            session.assert_accepted(&report);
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
fn invalid_report_is_rejected_by_field_and_changes_nothing() {
    let server = TestServer::start();
    let session = Session::open(server.address, None);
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
    ] {
        let response = session.send(&with_field(report("a", 9, 9.0), field, value));
        assert_eq!(problem_summary(&response), format!("{problem} /{field}{subpath}"));
    }

    join(server.address, "a", 1);
    let forged = with_field(report("a", 9, 9.0), "signature", "ab".repeat(64));
    assert_eq!(problem_summary(&session.send(&forged)), "403 invalid-signature /signature");

    assert_eq!(session.send(&report("b", 1, 5.0))["system_version"], 2);
    session.assert_first_cost(4.0);
}

#[test]
fn withdrawal_frees_the_agent_slot_and_its_entries() {
    let server = Process::start(&["--store", "none", "--max-agents", "64"]);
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
    // The sum of no reports is 0, and the update adds 2.
    session.assert_first_cost(2.0);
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

#[test]
fn update_with_an_invalid_timestamp_is_rejected() {
    let server = TestServer::start();
    let session = Session::open(server.address, None);
    let update = json!({
        "source_node": "a", "update_id": "first", "timestamp": "yesterday",
        "delta_costs": {"indices": [0], "values": [1]},
    });
    assert_eq!(problem_summary(&session.send(&update)), "422 invalid-request /timestamp");
    session.assert_first_cost(1.0);
}

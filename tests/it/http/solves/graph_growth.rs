//! A graph grows within the memory that is free at the time of each update.

use std::net::SocketAddr;

use serde_json::{Value, json};

use crate::support::http::access::problem_code;
use crate::support::http::client::{Response, post_json, request};
use crate::support::http::feeds::COSTS;
use crate::support::http::networks::{Session, grid};
use crate::support::http::process::Process;
use crate::support::http::systems::poisson;
use crate::support::wait::eventually;

/// Enough nodes to need half of the server's memory, by the estimate for growth.
const MANY_NODES: usize = 4_500;

/// Starts a server whose memory the live session `other` fills to more than a half.
fn crowded_server() -> Process {
    let server = Process::start(&["--store", "none", "--max-memory", "8MB"]);
    let other = poisson(90, "cg", json!({ "live": true, "session_id": "other", "tolerance": 0.1 }));
    assert_eq!(post_json(server.address, "/api/v1/sessions?wait_ms=60000", &other).status, 201);
    server
}

fn delete_other(address: SocketAddr) {
    assert_eq!(request(address, "DELETE /api/v1/sessions/other", &[], b"").status, 204);
}

/// Returns an update that attaches a chain of `count` new nodes to `north`, with a load at its end.
fn chain(count: usize) -> Value {
    let labels = Vec::from_iter((0..count).map(|index| format!("n{index}")));
    let previous = [&["north".to_owned()], &labels[..count - 1]].concat();
    json!({
        "add_nodes": labels,
        "add_edges": { "from": labels, "to": previous, "weight": vec![1; count] },
        "delta_costs": { "indices": [labels[count - 1]], "values": [1] },
        "source_node": "test", "sequence": count,
    })
}

fn send(session: &Session, update: &Value) -> Response {
    post_json(session.0, &format!("{}/costs", session.1), &update.to_string())
}

/// Asserts that the load of [`chain`] reaches ground.
#[track_caller]
fn assert_chain_is_solved(session: &Session) {
    let response = session.get("/outputs?settled=1&names=G");
    assert_eq!(response["converged"], true, "{response}");
    assert!((response["outputs"][0]["value"].as_f64().unwrap() - 1.5).abs() < 1e-3, "{response}");
}

#[test]
fn growth_is_retryable_until_memory_is_free() {
    let server = crowded_server();
    let session = Session::open(server.address, &grid());
    let response = send(&session, &chain(MANY_NODES));
    assert_eq!(response.status, 503);
    assert!(response.header("retry-after").is_some());
    assert_eq!(problem_code(&response.json()), "insufficient-memory");
    assert_eq!(session.get("")["unknowns"], 2);

    delete_other(server.address);
    let response = eventually("the memory is released", || {
        Some(send(&session, &chain(MANY_NODES))).filter(|response| response.status != 503)
    });
    assert_eq!(response.json()["system_version"], 1);
    assert_chain_is_solved(&session);
}

#[test]
fn growth_beyond_the_whole_limit_is_rejected_for_good() {
    let server = crowded_server();
    let session = Session::open(server.address, &grid());
    let response = send(&session, &chain(4 * MANY_NODES));
    assert_eq!(response.status, 422);
    assert_eq!(problem_code(&response.json()), "invalid-costs");
}

#[test]
fn replaced_system_gains_entries_once_memory_is_free() {
    const ORDER: usize = 230;
    let server = crowded_server();
    let session = Session::open(server.address, &grid());
    let rows = Vec::from_iter(0..ORDER);
    let data = json!({ "row_indices": rows, "col_indices": rows, "values": vec![1; ORDER] });
    let matrix = json!({ "rows": ORDER, "cols": ORDER, "data": data });
    let replaced = session.put("/system", json!({ "matrix": matrix, "vector": vec![0; ORDER] }));
    assert_eq!(replaced["status"], "accepted", "{replaced}");

    delete_other(server.address);
    let positions = 0..ORDER * ORDER;
    let entries = json!({
        "rows": Vec::from_iter(positions.clone().map(|position| position / ORDER)),
        "cols": Vec::from_iter(positions.map(|position| position % ORDER)),
        "values": vec![0.001; ORDER * ORDER],
    });
    let response = session.update(json!({ "delta_matrix": entries }));
    assert_eq!(response["status"], "accepted", "{response}");
}

#[test]
fn feed_update_is_not_lost_for_lack_of_free_memory() {
    let server = crowded_server();
    let mut system = grid();
    system["options"]["feeds"] = json!(["topology"]);
    let session = Session::open(server.address, &system);
    let mut update = chain(MANY_NODES);
    update["feed"] = json!("topology");
    assert_eq!(post_json(server.address, COSTS, &update.to_string()).status, 200);
    delete_other(server.address);
    assert_chain_is_solved(&session);
}

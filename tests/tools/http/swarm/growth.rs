//! Tests of sessions that outgrow their node's free memory after admission. No persisted session
//! may be lost as a result.

use std::io::Write;
use std::process::{Command, Stdio};

use serde_json::json;

use crate::http::swarm::node::{LONG_LEASE, Node, SHORT_LEASE, idempotency_key};
use crate::support::http::client::{get, request};
use crate::support::http::systems::{IDENTITY, poisson};
use crate::support::redis::Redis;
use crate::support::wait::eventually;

/// Returns the request for a grid system that needs 0.3 MB at admission and 0.8 MB once it is
/// factorized.
fn grid(method: &str) -> String {
    poisson(40, method, json!({ "live": true }))
}

fn node_with_memory(redis: &Redis, flags: &str, memory: &str) -> Node {
    Node::start(redis, &format!("{flags} --max-memory {memory} --evictable-after 1h"))
}

/// A session, and the solution that it must have on every node.
struct SolvedSession {
    path: String,
    x: Vec<f64>,
}

/// Opens a grid session and applies one update.
fn open_updated_grid(node: &Node, method: &str) -> SolvedSession {
    let path = node.open(&grid(method));
    let response = node.retry_on_503(|| node.add(&path, idempotency_key(1))).json();
    assert_eq!(response["durability"], "durable", "{response}");
    let x = node.solution(&path);
    SolvedSession { path, x }
}

#[track_caller]
fn check_solution(node: &Node, session: &SolvedSession) {
    let found = node.solution(&session.path);
    assert_eq!(found.len(), session.x.len());
    assert!(found.iter().zip(&session.x).all(|(found, expected)| (found - expected).abs() < 1e-4));
}

#[test]
fn sessions_that_outgrow_their_node_move_to_one_with_capacity() {
    let redis = Redis::start();
    let small = node_with_memory(&redis, LONG_LEASE, "1200KiB");
    let large = Node::start(&redis, LONG_LEASE);
    let x = open_updated_grid(&large, "direct").x;
    let sessions = [(); 4]
        .map(|()| SolvedSession { path: open_updated_grid(&small, "direct").path, x: x.clone() });
    eventually("a session moves to the large node", || {
        for session in sessions.iter() {
            check_solution(&small, session);
        }
        let mut statuses = sessions.iter().map(|session| small.get(&session.path).json());
        statuses.find(|status| status["owner"] == large.name() && status["system_version"] != 1)
    });
}

#[test]
fn drain_loses_no_session_when_successor_is_short_of_memory() {
    let redis = Redis::start();
    // Because of its long lease, the large node does not take over sessions on its own.
    let [mut owner, _large] = [LONG_LEASE; 2].map(|flags| Node::start(&redis, flags));
    let small = node_with_memory(&redis, SHORT_LEASE, "3MiB");
    let sessions: Vec<_> = ["hybrid", "direct"]
        .repeat(4)
        .into_iter()
        .map(|method| open_updated_grid(&owner, method))
        .collect();
    owner.drain();
    for session in &sessions {
        assert_eq!(
            small.retry_on_503(|| small.add(&session.path, idempotency_key(1))).json()["status"],
            "duplicate"
        );
    }
    for session in sessions.iter() {
        check_solution(&small, session);
    }
}

#[test]
fn oversized_session_reports_error_and_waits_for_a_larger_node() {
    let redis = Redis::start();
    let mut owner = Node::start(&redis, LONG_LEASE);
    let tiny = node_with_memory(&redis, SHORT_LEASE, "400KiB");
    let session = open_updated_grid(&owner, "hybrid");
    let frames = tiny.get(&format!("{}/stream", session.path)).frames();
    owner.drain();
    assert_eq!(frames.last().unwrap()["reason"], "memory_budget");
    let problem = get(tiny.address, &format!("{}/solution", session.path)).json();
    assert_eq!(problem["type"], "/problems/insufficient-memory");
    assert!(problem["detail"].as_str().unwrap().contains("400 KiB"), "{problem}");
    assert!(problem["retry_after_s"].is_null() && problem["hint"].is_string(), "{problem}");

    // A rejected line must not end an NDJSON update stream.
    let line = |path: &str| {
        let costs = json!({ "indices": [0], "values": [1] });
        format!("{}\n", json!({ "session_id": path.rsplit('/').next(), "delta_costs": costs }))
    };
    let other = tiny.open(IDENTITY);
    let mut curl = Command::new("curl")
        .args(["-sN", "-T", "-", "-X", "POST", "-H", "content-type: application/x-ndjson"])
        .arg(format!("http://{}/api/v1/swarm/costs", tiny.address))
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .spawn()
        .unwrap();
    let mut lines = curl.stdin.take().unwrap();
    for count in 1..=3 {
        lines.write_all((line(&session.path) + &line(&other)).as_bytes()).unwrap();
        eventually("the next line is applied", || (tiny.additions(&other) == count).then_some(()));
    }
    drop(lines);
    assert!(curl.wait().unwrap().success());

    owner.restart();
    check_solution(&tiny, &session);
}

#[test]
fn oversized_session_is_restored_when_memory_is_freed() {
    let redis = Redis::start();
    let node = node_with_memory(&redis, LONG_LEASE, "1200KiB");
    let SolvedSession { path: first, x } = open_updated_grid(&node, "direct");
    let second = node.open(&grid("direct"));
    let (waiting, staying) = eventually("one session is out of memory", || {
        [(&first, &second), (&second, &first)].into_iter().find(|(session, _)| {
            node.add(session, idempotency_key(1)).json()["type"] == "/problems/insufficient-memory"
        })
    });
    // A browser's `EventSource` does not reconnect after an error status.
    let last_event = format!("{}:1", waiting.rsplit('/').next().unwrap());
    let headers = [("accept", "text/event-stream"), ("last-event-id", &last_event)];
    assert_eq!(request(node.address, &format!("GET {waiting}/stream"), &headers, b"").status, 200);
    assert_eq!(request(node.address, &format!("DELETE {staying}"), &[], b"").status, 204);
    assert_eq!(node.retry_on_503(|| node.add(waiting, idempotency_key(1))).status, 200);
    check_solution(&node, &SolvedSession { path: waiting.clone(), x });
}

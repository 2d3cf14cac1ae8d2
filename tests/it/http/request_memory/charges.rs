//! What a server rejects, and what it still serves, if it has almost no memory for requests.

use std::io::Write;

use flate2::Compression;
use flate2::write::GzEncoder;
use serde_json::json;

use super::cases::{chains, entries_of_diagonal};
use crate::http::access::problem_code;
use crate::http::client::{Response, get, post_json, request};
use crate::http::server::TestServer;
use crate::http::swarm::certificates::ValidatorDir;
use crate::http::swarm::node::{IDENTITY, LONG_LEASE, Node};
use crate::http::websocket::client::Socket;
use crate::storage::Redis;

/// Starts a server with the session `a`.
fn start(budget: u64) -> TestServer {
    let server = TestServer::with_config(|_, node| node.max_request_memory_bytes = budget);
    assert_eq!(post_json(server.address, "/api/v1/sessions?session_id=a", IDENTITY).status, 201);
    server
}

#[track_caller]
fn assert_lacks_memory(response: Response) {
    assert_eq!(response.status, 503);
    assert_eq!(problem_code(&response.json()), "insufficient-memory");
}

#[test]
fn decompressed_text_is_charged() {
    let mut encoder = GzEncoder::new(vec![], Compression::fast());
    encoder.write_all((" ".repeat(2 << 20) + IDENTITY).as_bytes()).unwrap();
    let headers = [("content-type", "application/json"), ("content-encoding", "gzip")];
    let (server, body) = (start(1 << 20), encoder.finish().unwrap());
    assert_lacks_memory(request(server.address, "POST /api/v1/sessions", &headers, &body));
}

#[test]
fn long_list_of_sessions_is_charged() {
    let server = start(0);
    (0..200).for_each(|_| drop(post_json(server.address, "/api/v1/sessions", IDENTITY)));
    assert_lacks_memory(get(server.address, "/api/v1/sessions?limit=1000"));
    assert_lacks_memory(get(server.address, "/api/v1/status"));
    assert_eq!(get(server.address, "/api/v1/sessions?limit=10").status, 200);
}

#[test]
fn update_stream_continues_without_memory() {
    let server = start(0);
    let lines = "{\"delta_costs\": {\"indices\": [0], \"values\": [1]}}\n".repeat(500);
    let headers = [("content-type", "application/x-ndjson")];
    let response =
        request(server.address, "POST /api/v1/sessions/a/costs", &headers, lines.as_bytes());
    assert_eq!(response.frames().filter(|it| it["status"] == "accepted").count(), 500);
}

#[test]
fn large_websocket_reply_is_charged() {
    let redis = Redis::start();
    let validators = ValidatorDir::new(1);
    let owner = Node::start(&redis, &format!("{LONG_LEASE} {}", validators.flags(0)));
    let relay = Node::start(&redis, &format!("{LONG_LEASE} --max-request-memory 64KiB"));
    relay.await_nodes(2);
    let mut system = entries_of_diagonal(30_000);
    system["options"] = json!({ "swarm_enabled": true });
    let session = owner.open(&system.to_string());
    let verify = json!({
        "type": "verify", "session_id": session.rsplit('/').next(),
        "certificate": true, "include_solution": true, "wait_ms": 15_000,
    });
    let reply = |node: &Node| Socket::open(node.address).request(&verify);
    assert_eq!(problem_code(&reply(&relay)["problem"]), "insufficient-memory");
    assert_eq!(reply(&owner)["certificate"]["x"].as_array().map(Vec::len), Some(30_000));
}

#[test]
fn owner_is_charged_for_exports_and_relayed_copies() {
    let redis = Redis::start();
    let owner = Node::start(&redis, &format!("{LONG_LEASE} --max-request-memory 64KiB"));
    let relay = Node::start(&redis, &format!("{LONG_LEASE} --max-sessions 0"));
    relay.await_nodes(2);
    let mut system = chains();
    system["options"] = json!({ "live": true });
    let session = relay.open(&system.to_string());
    assert_lacks_memory(get(owner.address, &format!("{session}/export")));
    for part in ["export", "system", "outputs", "solution"] {
        assert_lacks_memory(get(relay.address, &format!("{session}/{part}")));
    }
}

#[test]
fn one_output_does_not_multiply_the_estimate_of_a_matrix() {
    let (server, mut system) = (start(1 << 20), entries_of_diagonal(10_000));
    system["outputs"] = json!([{ "name": "first", "indices": [0], "values": [1] }]);
    assert_eq!(post_json(server.address, "/api/v1/sessions", &system.to_string()).status, 201);
}

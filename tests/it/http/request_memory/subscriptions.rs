//! The lists that a subscription holds stay charged until it ends.

use std::net::SocketAddr;

use serde_json::{Value, json};

use super::cases::entries_of_diagonal;
use crate::http::access::problem_code;
use crate::http::client::{Response, post_json, request};
use crate::http::server::TestServer;
use crate::http::swarm::node::{LONG_LEASE, Node, eventually};
use crate::http::websocket::client::Socket;
use crate::storage::Redis;

const BUDGET: usize = 16 << 20;
const NAME_COUNT: usize = 2_000;
const NAME_BYTES: usize = 250;
/// The number of lists of [`names`] whose text alone fills the part of the budget for responses.
const MAX_LISTS: usize = BUDGET / 4 * 3 / (NAME_COUNT * NAME_BYTES);

/// Returns the names in a different order for each `rotation`.
fn names(rotation: usize) -> Vec<String> {
    let name = |index: usize| format!("{:n>NAME_BYTES$}", (index + rotation) % NAME_COUNT);
    (0..NAME_COUNT).map(name).collect()
}

/// Opens the session `a`, whose unknowns and outputs both have the [`names`].
fn open(address: SocketAddr) {
    let mut system = entries_of_diagonal(NAME_COUNT);
    system["labels"] = json!(names(0));
    let path = "/api/v1/sessions?session_id=a&live=true&wait_ms=60000";
    assert_eq!(post_json(address, path, &system.to_string()).status, 201);
    let output = |name| json!({ "name": name, "indices": [0], "values": [1] });
    let outputs =
        json!({ "outputs": Vec::from_iter(names(0).into_iter().map(output)) }).to_string();
    let headers = [("content-type", "application/json")];
    let line = "PUT /api/v1/sessions/a/outputs?wait_ms=60000";
    assert_eq!(request(address, line, &headers, outputs.as_bytes()).status, 200);
}

fn start() -> TestServer {
    let server = TestServer::with_config(|_, node| node.max_request_memory_bytes = BUDGET as u64);
    open(server.address);
    server
}

fn follow(address: SocketAddr, format: &str) -> Result<Response, Value> {
    let headers = [("content-type", "application/json"), ("accept", format)];
    let body = json!(names(0)).to_string();
    let response = request(address, "POST /api/v1/sessions/a/stream", &headers, body.as_bytes());
    if response.status == 200 { Ok(response) } else { Err(response.json()) }
}

fn subscribe(address: SocketAddr, mut message: Value) -> Result<Socket, Value> {
    message["type"] = json!("subscribe");
    message["session_id"] = json!("a");
    let mut socket = Socket::open(address);
    let mut reply = socket.request(&message);
    if reply["type"] == "subscribed" { Ok(socket) } else { Err(reply["problem"].take()) }
}

/// Asserts that at most `max_count` subscriptions fit, and that closing them makes room again.
#[track_caller]
fn assert_bounded<T>(max_count: usize, subscribe: impl Fn(usize) -> Result<T, Value>) {
    let mut open = vec![];
    let problem = loop {
        match subscribe(open.len()) {
            Ok(subscription) => open.push(subscription),
            Err(problem) => break problem,
        }
        assert!(open.len() <= max_count, "the subscriptions exceed the budget");
    };
    assert_eq!(problem_code(&problem), "insufficient-memory");
    assert!(!open.is_empty() && problem["retry_after_s"].is_number(), "{problem}");
    drop(open);
    eventually("the memory is released", || subscribe(0).ok());
}

#[test]
fn followed_labels_of_a_stream_are_charged() {
    for format in ["application/x-ndjson", "text/event-stream"] {
        let server = start();
        assert_bounded(MAX_LISTS, |_| follow(server.address, format));
    }
}

#[test]
fn followed_labels_of_a_websocket_are_charged() {
    let server = start();
    assert_bounded(MAX_LISTS, |_| subscribe(server.address, json!({ "follow": names(0) })));
}

#[test]
fn watched_names_are_charged_besides_their_values() {
    let server = start();
    assert_bounded(MAX_LISTS / 2, |count| {
        let message = json!({ "follow": "progress", "outputs": names(count) });
        let mut socket = subscribe(server.address, message)?;
        socket.next_of_type("outputs");
        Ok(socket)
    });
}

#[test]
fn followed_labels_of_a_relayed_stream_are_charged_on_the_owner() {
    let redis = Redis::start();
    let owner = Node::start(&redis, &format!("{LONG_LEASE} --max-request-memory 16MiB"));
    let relay = Node::start(&redis, &format!("{LONG_LEASE} --max-sessions 0"));
    relay.await_nodes(2);
    open(owner.address);
    assert_bounded(MAX_LISTS, |_| follow(relay.address, "application/x-ndjson"));
}

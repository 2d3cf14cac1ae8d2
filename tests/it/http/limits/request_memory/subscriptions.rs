//! The lists that a subscription holds stay charged until it ends.

use serde_json::json;

use crate::support::http::request_memory::{
    BUDGET, MAX_LISTS, assert_bounded, follow, names, open, subscribe,
};
use crate::support::http::server::TestServer;

fn start() -> TestServer {
    let server = TestServer::with_config(|_, node| node.max_request_memory_bytes = BUDGET as u64);
    open(server.address);
    server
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

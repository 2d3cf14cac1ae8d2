//! Sessions and requests for the tests of the WebSocket API.

pub(crate) mod client;

use serde_json::{Value, json};

use crate::support::http::client::post_json;
use crate::support::http::server::TestServer;
use crate::support::http::systems::poisson;

/// Opens a live session with 36 unknowns and no subscribers, and returns its ID.
pub(crate) fn live_session(server: &TestServer) -> String {
    let options = json!({"live": true, "tolerance": 1e-9});
    let body = poisson(6, "hybrid", options);
    let opened = post_json(server.address, "/api/v1/sessions", &body);
    assert_eq!(opened.status, 201);
    opened.json()["session_id"].as_str().unwrap().to_owned()
}

/// Converts an HTTP solve request body into a `solve_request` message.
pub(crate) fn solve_request(body: &str, request_id: Value) -> Value {
    let mut message: Value = serde_json::from_str(body).unwrap();
    message["type"] = json!("solve_request");
    message["request_id"] = request_id;
    message
}

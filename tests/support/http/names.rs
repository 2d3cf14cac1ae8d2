//! Requests for named sessions.

use std::net::SocketAddr;

use serde_json::{Value, json};

use crate::support::http::client::{Response, get, post_json, request};

/// Returns a request for a session whose solution is `[first, 1]`.
pub(crate) fn system(name: &str, first: i64, options: Value) -> String {
    let matrix = [[1, 0], [0, 1]];
    json!({"session_id": name, "matrix": matrix, "vector": [first, 1], "options": options})
        .to_string()
}

pub(crate) fn create(address: SocketAddr, name: &str, first: i64, options: Value) -> Response {
    post_json(address, "/api/v1/sessions", &system(name, first, options))
}

pub(crate) fn delete(address: SocketAddr, name: &str) -> u16 {
    request(address, &format!("DELETE /api/v1/sessions/{name}"), &[], b"").status
}

/// Adds 1 to `b[0]`.
pub(crate) fn add(address: SocketAddr, name: &str) -> Response {
    let update = json!({"session_id": name, "delta_costs": {"indices": [0], "values": [1]}});
    post_json(address, "/api/v1/swarm/costs", &update.to_string())
}

pub(crate) fn first_entry(address: SocketAddr, name: &str) -> Value {
    let state = get(address, &format!("/api/v1/sessions/{name}/solution?settled=1")).json();
    assert_eq!(state["settled"], true, "{state}");
    state["x"][0].clone()
}

/// Returns the `session_id` of every session, reading `limit` at a time.
pub(crate) fn list_names(address: SocketAddr, limit: usize) -> Vec<String> {
    let mut names = vec![];
    let mut after = String::new();
    loop {
        let page = get(address, &format!("/api/v1/sessions?limit={limit}{after}")).json();
        let sessions = page["sessions"].as_array().unwrap();
        assert!(sessions.len() <= limit, "{page}");
        names.extend(
            sessions.iter().map(|session| session["session_id"].as_str().unwrap().to_owned()),
        );
        let Some(next) = page["next"].as_str() else { return names };
        after = format!("&after={next}");
    }
}

pub(crate) fn persistent() -> Value {
    json!({"persistent": true})
}

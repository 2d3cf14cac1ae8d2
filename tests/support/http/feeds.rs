//! Requests that publish to, list and delete feeds.

use std::net::SocketAddr;

use serde_json::{Value, json};

use crate::support::http::client::{get, request};

pub(crate) const COSTS: &str = "/api/v1/swarm/costs";

/// Returns a request for a session that follows `feeds`. The matrix is the identity, so `x` equals
/// `b`.
pub(crate) fn system_with_feeds(feeds: Value) -> String {
    json!({"matrix": [[1, 0], [0, 1]], "vector": [0, 1], "options": {"feeds": feeds}}).to_string()
}

/// Returns a feed update that adds `amount` to `b[0]`.
pub(crate) fn increment(feed: &str, amount: i64, sequence: Option<u64>) -> Value {
    json!({
        "type": "cost_update", "feed": feed, "source_node": "test", "sequence": sequence,
        "delta_costs": {"indices": [0], "values": [amount]},
    })
}

/// Returns the problem document in the session's first `error` frame.
pub(crate) fn first_error(address: SocketAddr, session: &str) -> Value {
    let mut frames = get(address, &format!("{session}/stream")).frames();
    frames.find(|frame| frame["type"] == "error").unwrap()["problem"].take()
}

/// Returns the names of the default tenant's feeds.
pub(crate) fn feed_names(address: SocketAddr) -> Vec<String> {
    let list = get(address, "/api/v1/feeds").json();
    let feeds = list["feeds"].as_array().unwrap_or_else(|| panic!("{list}"));
    feeds.iter().map(|feed| feed["feed"].as_str().unwrap().to_owned()).collect()
}

pub(crate) fn delete_feed(address: SocketAddr, name: &str) -> u16 {
    request(address, &format!("DELETE /api/v1/feeds/{name}"), &[], b"").status
}

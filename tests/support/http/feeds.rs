//! Requests that publish to, list and delete feeds.

use std::net::SocketAddr;

use serde_json::{Value, json};
use weir_store::feed_log::MAX_FEED_BYTES;

use crate::support::http::access::problem_code;
use crate::support::http::client::{get, post_json, request};
use crate::support::wait::eventually;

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

/// What a [`bulk`] update adds to `b[0]`.
pub(crate) const BULK_AMOUNT: i64 = 1 << 15;
/// A number of [`bulk`] updates that do not fit into one feed.
pub(crate) const OVERFLOWING_UPDATES: i64 = 50;

/// Returns an update of the feed `prices` with the largest possible number of edits.
pub(crate) fn bulk() -> Value {
    let edits = BULK_AMOUNT as usize;
    json!({"feed": "prices", "delta_costs": {"indices": vec![0; edits], "values": vec![1; edits]}})
}

/// Publishes [`OVERFLOWING_UPDATES`], and retries those that are rejected for a follower.
pub(crate) fn overflow_feed(address: SocketAddr) {
    let update = bulk().to_string();
    for _ in 0..OVERFLOWING_UPDATES {
        let response = eventually("the followers catch up", || {
            Some(post_json(address, COSTS, &update)).filter(|response| response.status != 429)
        });
        let acknowledgement = response.json();
        assert_eq!(acknowledgement["status"], "accepted", "{acknowledgement}");
    }
    assert_is_full(address);
}

/// Publishes [`bulk`] updates until one is rejected for `follower`, and returns the number of the others.
pub(crate) fn publish_until_held_by(address: SocketAddr, follower: &str) -> i64 {
    let update = bulk().to_string();
    for accepted in 0..OVERFLOWING_UPDATES {
        let response = post_json(address, COSTS, &update);
        if response.status != 200 {
            let status = response.status;
            let problem = response.json();
            assert_eq!((status, &*problem_code(&problem)), (429, "follower-behind"), "{problem}");
            assert!(problem["detail"].as_str().unwrap().contains(&format!("`{follower}`")));
            assert_is_full(address);
            return accepted;
        }
    }
    panic!("the feed has dropped updates that `{follower}` has not read");
}

/// Asserts that the first feed is within its limit, and has no room for two [`bulk`] updates.
fn assert_is_full(address: SocketAddr) {
    let bytes = get(address, "/api/v1/feeds").json()["feeds"][0]["bytes"].as_u64().unwrap();
    assert!((MAX_FEED_BYTES - (1 << 20)..=MAX_FEED_BYTES).contains(&(bytes as usize)), "{bytes}");
}

/// Asserts that a session has the solution `x[0] = expected`, and has missed no update.
pub(crate) fn assert_complete(address: SocketAddr, session: &str, expected: i64) {
    let solution = eventually("the session is restored", || {
        let response = get(address, &format!("{session}/solution?settled=1"));
        (response.status != 503).then(|| response.json())
    });
    assert_eq!(solution["x"][0].as_f64().map(f64::round), Some(expected as f64), "{solution}");
    assert_eq!(solution.get("missed_feed_updates"), None);
}

/// Asserts that the follower in a saved store has its saved update and `count` [`bulk`] ones.
pub(crate) fn assert_saved_follower_has(address: SocketAddr, count: i64) {
    let export = eventually("the session is exported", || {
        let response = get(address, "/api/v1/sessions/follower/export");
        (response.status != 503).then(|| response.text())
    });
    let session: Value = serde_json::from_str(export.lines().nth(1).unwrap()).unwrap();
    assert_eq!(session["b"], json!([3.25 + (count * BULK_AMOUNT) as f64, 2.0]));
    assert_eq!(session["feeds"], json!([{"name": "prices", "missed_updates": false}]));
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

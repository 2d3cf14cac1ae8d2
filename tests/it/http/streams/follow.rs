//! What subscribers receive for each value of `follow`, compared with reads of the solution.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use serde_json::{Value, json};

use crate::support::http::client::{get, post_json};
use crate::support::http::server::TestServer;
use crate::support::http::systems::poisson;
use crate::support::http::websocket::client::Socket;

const SIDE: usize = 12;
const PATH: &str = "/api/v1/sessions/mesh";

/// The entries of `x` that a subscriber holds, by index.
type Entries = BTreeMap<usize, f64>;

fn to_vec<T: serde::de::DeserializeOwned>(value: &Value) -> Vec<T> {
    serde_json::from_value(value.clone()).unwrap()
}

fn open(address: SocketAddr, method: &str) {
    let body = poisson(SIDE, method, json!({"live": true, "session_id": "mesh"}));
    assert_eq!(post_json(address, "/api/v1/sessions?wait_ms=60000", &body).status, 201);
}

fn read_x(address: SocketAddr) -> Vec<f64> {
    to_vec(&get(address, &format!("{PATH}/solution?settled=1")).json()["x"])
}

/// Adds to one entry of `b`, and returns the solution.
fn add(address: SocketAddr, index: usize, value: f64) -> Vec<f64> {
    let update = json!({"delta_costs": {"indices": [index], "values": [value]}});
    assert_eq!(post_json(address, &format!("{PATH}/costs"), &update.to_string()).status, 200);
    read_x(address)
}

/// Applies the entries of `x` that a frame carries.
fn apply(entries: &mut Entries, frame: &Value) {
    if frame["x"].is_array() {
        let indices = frame.get("indices").map_or_else(|| (0..SIDE * SIDE).collect(), to_vec);
        *entries = std::iter::zip(indices, to_vec(&frame["x"])).collect();
    } else if let Some(changes) = frame.get("x_partial") {
        entries.extend(std::iter::zip(
            to_vec::<usize>(&changes["indices"]),
            to_vec::<f64>(&changes["values"]),
        ));
    }
}

/// Applies frames until one says that `version` is settled, and returns that frame.
fn read_until_settled(
    frames: &mut impl Iterator<Item = Value>,
    entries: &mut Entries,
    version: usize,
) -> Value {
    let settled = frames
        .inspect(|frame| apply(entries, frame))
        .find(|frame| frame["settled_version"] == version);
    settled.expect("the stream stays open")
}

#[test]
fn early_and_late_subscribers_hold_exactly_what_they_follow() {
    let all: Vec<usize> = (0..SIDE * SIDE).collect();
    let choices = [("", &all[..]), ("?follow=100,3,100", &[3, 100]), ("?follow=progress", &[])];
    for method in ["direct", "cg"] {
        let server = TestServer::start();
        open(server.address, method);
        let mut subscribers = vec![];
        let mut x = read_x(server.address);
        for version in 0..8 {
            for (query, indices) in choices {
                let frames = get(server.address, &format!("{PATH}/stream{query}")).frames();
                subscribers.push((frames, Entries::new(), indices));
            }
            for (frames, entries, indices) in &mut subscribers {
                read_until_settled(frames, entries, version);
                assert_eq!(
                    *entries,
                    indices.iter().map(|&index| (index, x[index])).collect(),
                    "{method}"
                );
            }
            // Every other update undoes the previous one, so that entries return to earlier values.
            let change = if version % 2 == 0 { 1.0 } else { -1.0 };
            x = add(server.address, 17 * (version / 2), change);
        }
    }
}

#[test]
fn truncated_update_says_so_and_carries_the_entries_that_moved_most() {
    let server = TestServer::start();
    open(server.address, "direct");
    let before = read_x(server.address);
    let mut frames = get(server.address, &format!("{PATH}/stream?follow=largest")).frames();
    read_until_settled(&mut frames, &mut Entries::new(), 0);

    let after = add(server.address, 100, 1e-3);
    let mut received = Entries::new();
    let frame = read_until_settled(&mut frames, &mut received, 1);
    assert_eq!(frame["x_partial"]["truncated"], true);

    let moved = |index: &usize| (after[*index] - before[*index]).abs();
    let mut indices: Vec<usize> = (0..SIDE * SIDE).collect();
    indices.sort_by(|a, b| moved(b).total_cmp(&moved(a)));
    assert_eq!(indices[0], 100);
    assert_eq!(received, indices[..16].iter().map(|&index| (index, after[index])).collect());
}

#[test]
fn subscriber_that_is_interrupted_anywhere_in_its_catch_up_resumes_exactly() {
    let server = TestServer::start();
    open(server.address, "direct");
    add(server.address, 0, 1.0);
    add(server.address, 1, 1.0);
    let expected: Entries = add(server.address, 2, 1.0).into_iter().enumerate().collect();

    for received in 1.. {
        let mut entries = Entries::new();
        let mut next = 0;
        for frame in get(server.address, &format!("{PATH}/stream")).frames().take(received) {
            apply(&mut entries, &frame);
            next = frame["sequence"].as_u64().unwrap() + 1;
            if frame.get("settled_version").is_some() {
                // The whole catch-up was received, so every interruption has been tried.
                assert_eq!(entries, expected);
                return;
            }
        }

        let mut frames =
            get(server.address, &format!("{PATH}/stream?from_sequence={next}")).frames();
        let settled = frames
            .by_ref()
            .inspect(|frame| apply(&mut entries, frame))
            .find_map(|frame| frame["settled_version"].as_u64());
        assert_eq!((settled, &entries), (Some(3), &expected), "after {received} frames");
    }
}

#[test]
fn subscriber_that_is_interrupted_at_a_frame_that_is_no_longer_retained_resumes_exactly() {
    let server = TestServer::with_config(|_, node| node.max_history_bytes = 16 << 20);
    let system = r#"{"matrix": [[2, 0], [0, 2]], "vector": [2, 4]}"#;
    let creation = "/api/v1/sessions?live=true&session_id=mesh&wait_ms=60000";
    assert_eq!(post_json(server.address, creation, system).status, 201);
    let stream = format!("{PATH}/stream");
    let _standing_subscriber = get(server.address, &stream);

    // Each call causes an `error` frame, and leaves `x[1]` as it is.
    let mut version = 0;
    let mut make_singular_and_repair = || {
        for value in [0, 2] {
            let update = json!({"matrix_updates": [{"row": 0, "col": 0, "new_value": value}]});
            post_json(server.address, &format!("{PATH}/costs"), &update.to_string());
            get(server.address, &format!("{PATH}/solution?settled=1"));
            version += 1;
        }
    };
    let oldest_retained_error = || {
        let mut catch_up = get(server.address, &stream).frames();
        catch_up.find(|frame| frame["type"] == "error").unwrap()["sequence"].as_u64().unwrap()
    };

    make_singular_and_repair();
    let last_received = oldest_retained_error();
    while oldest_retained_error() == last_received {
        make_singular_and_repair();
    }

    let mut entries = Entries::new();
    let resumed = get(server.address, &format!("{stream}?from_sequence={}", last_received + 1));
    read_until_settled(&mut resumed.frames(), &mut entries, version);
    assert_eq!(entries, Entries::from([(0, 1.0), (1, 2.0)]));
}

#[test]
fn websocket_subscriber_follows_a_list() {
    let server = TestServer::start();
    open(server.address, "direct");
    let x = add(server.address, 5, 1.0);
    let mut socket = Socket::open(server.address);
    socket.send_json(&json!({"type": "subscribe", "session_id": "mesh", "follow": [7, 5]}));
    let snapshot = socket.next_of_type("snapshot");
    assert_eq!((&snapshot["indices"], &snapshot["x"]), (&json!([5, 7]), &json!([x[5], x[7]])));
}

#[test]
fn invalid_follow_is_rejected() {
    let server = TestServer::start();
    open(server.address, "direct");
    for (follow, status) in [("some", 422), ("1,-2", 400), ("", 400), ("144", 422)] {
        assert_eq!(
            get(server.address, &format!("{PATH}/stream?follow={follow}")).status,
            status,
            "{follow}"
        );
    }
    for follow in [json!([144]), json!(vec![0; 10_001]), json!(true)] {
        let body = poisson(SIDE, "direct", json!({"follow": follow}));
        assert_eq!(post_json(server.address, "/api/v1/solve-stream", &body).status, 422);
    }
}

//! Watches on each transport, compared with flows that are worked out by hand.

use std::net::SocketAddr;

use serde_json::{Value, json};

use crate::support::http::client::{get, post_json, request};
use crate::support::http::server::TestServer;
use crate::support::http::websocket::client::Socket;

const PATH: &str = "/api/v1/sessions/grid";

/// Opens a network in which `L1` and `L2` share the flow from `north` 2 to 1. Of that, 0.5 goes on
/// to `end` over the bridges `B1` and `B2`, and the rest to ground.
fn open() -> TestServer {
    let server = TestServer::start();
    let body = json!({
        "labels": ["north", "south", "spur", "end"], "vector": [0.9, 0, 0, -0.5],
        "edges": {
            "name": ["L1", "L2", "G", "B1", "B2"], "from": [0, 0, 1, 1, 2], "to": [1, 1, null, 2, 3],
            "weight": [10, 5, 20, 1, 1], "limit": [0.8, 0.8, 0.7, null, 1],
        },
        "options": {"live": true, "session_id": "grid"},
    });
    let response = post_json(server.address, "/api/v1/sessions?wait_ms=60000", &body.to_string());
    assert_eq!(response.status, 201);
    server
}

fn update(address: SocketAddr, update: Value) {
    assert_eq!(post_json(address, &format!("{PATH}/costs"), &update.to_string()).status, 200);
}

fn set_edge(address: SocketAddr, edge: &str, weight: f64) {
    update(address, json!({"edge_updates": [{"edge": edge, "weight": weight}]}));
}

fn inject(address: SocketAddr, bus: &str, change: f64) {
    update(address, json!({"delta_costs": {"indices": [bus], "values": [change]}}));
    assert_eq!(get(address, &format!("{PATH}/outputs?settled=1")).status, 200);
}

fn put_outputs(address: SocketAddr, body: Value) {
    let line = format!("PUT {PATH}/outputs");
    let headers = [("content-type", "application/json")];
    assert_eq!(request(address, &line, &headers, body.to_string().as_bytes()).status, 200);
}

/// Summarizes an `outputs` frame as its version and each output's name, value and state.
fn summary(frame: &Value) -> String {
    let describe = |output: &Value| {
        let value =
            output["value"].as_f64().map_or("null".to_owned(), |value| format!("{value:.2}"));
        format!(" {} {value} {}", output["name"], output["state"]).replace('"', "")
    };
    let outputs: String = frame["outputs"].as_array().unwrap().iter().map(describe).collect();
    format!("{}:{outputs}", frame["system_version"])
}

/// Returns a function that waits for the next `outputs` frame and summarizes it.
fn watch(address: SocketAddr, query: &str) -> impl FnMut() -> String + use<> {
    let response = get(address, &format!("{PATH}/stream?follow=progress&{query}"));
    assert_eq!(response.status, 200);
    let mut frames = response.frames();
    move || summary(&frames.find(|frame| frame["type"] == "outputs").unwrap())
}

#[test]
fn limits_watch_reports_only_changes_of_state() {
    let server = open();
    let address = server.address;
    let mut next = watch(server.address, "outputs=limits");
    assert_eq!(next(), "0:");
    set_edge(address, "L1", 0.0);
    assert_eq!(next(), "1: L2 0.90 violated");
    assert_eq!(watch(address, "outputs=limits")(), "1: L2 0.90 violated");
    inject(address, "north", 0.05);
    set_edge(address, "L1", 5.0);
    assert!(next().starts_with("3: L2 0.4"));
    put_outputs(address, json!({"limits": [{"output": "B1", "limit": 0.1}]}));
    assert_eq!(next(), "4: B1 0.50 violated");
    put_outputs(address, json!({"limits": [{"output": "B1"}]}));
    assert_eq!(next(), "5: B1 null within");
}

#[test]
fn unbalanced_island_is_undetermined_and_the_rest_is_still_watched() {
    let server = open();
    let address = server.address;
    let mut next = watch(server.address, "outputs=limits");
    assert_eq!(next(), "0:");
    set_edge(address, "B1", 0.0);
    assert_eq!(next(), "1: G 0.90 violated B2 null undetermined");
    set_edge(address, "L1", 0.0);
    assert_eq!(next(), "2: L2 0.90 violated");
    set_edge(address, "B1", 1.0);
    assert_eq!(next(), "3: G 0.40 within B2 0.50 within");
}

#[test]
fn dead_band_delays_the_end_of_a_violation() {
    let server = open();
    let address = server.address;
    set_edge(address, "L1", 0.0);
    inject(address, "north", 0.01);
    let mut next = watch(address, "outputs=L2&dead_band=0.1");
    assert_eq!(next(), "2: L2 0.91 violated");
    inject(address, "north", -0.16);
    assert_eq!(next(), "3: L2 0.75 violated");
    inject(address, "north", -0.1);
    assert_eq!(next(), "4: L2 0.65 within");
}

#[test]
fn more_watches_than_a_session_has_query_slots_all_get_their_alert() {
    let server = open();
    let mut watches = Vec::from_iter((0..80).map(|_| watch(server.address, "outputs=limits")));
    for next in watches.iter_mut() {
        assert_eq!(next(), "0:");
    }
    set_edge(server.address, "L1", 0.0);
    for next in watches.iter_mut() {
        assert_eq!(next(), "1: L2 0.90 violated");
    }
}

#[test]
fn resumed_event_stream_starts_with_the_current_outputs() {
    let server = open();
    inject(server.address, "north", 0.3);
    let first_outputs = |headers: &[(&str, &str)]| {
        let line = format!("GET {PATH}/stream?outputs=L1");
        let lines = request(server.address, &line, headers, b"").lines();
        let mut event = lines.skip_while(|line| line != "event: outputs").skip(1);
        let id = event.next().unwrap().strip_prefix("id: ").unwrap().to_owned();
        (id, serde_json::from_str::<Value>(&event.next().unwrap()["data: ".len()..]).unwrap())
    };
    let accept = ("accept", "text/event-stream");
    let (id, frame) = first_outputs(&[accept]);
    let (resumed_id, resumed) = first_outputs(&[accept, ("last-event-id", &id)]);
    assert!(summary(&frame).starts_with("1: L1 0.80"));
    assert_eq!((resumed_id, &resumed["outputs"]), (id, &frame["outputs"]));
    assert_eq!(resumed["session_id"], "grid");
}

#[test]
fn watch_that_resumes_after_an_unknown_frame_starts_over() {
    let server = open();
    let path = format!("{PATH}/stream?outputs=L1&from_sequence=999999");
    let mut frames = get(server.address, &path).frames();

    assert_eq!(frames.next().unwrap()["type"], "session_opened");
    let outputs = frames.find(|frame| frame["type"] == "outputs").unwrap();
    let status = get(server.address, PATH).json();
    assert!(outputs["sequence"].as_u64().unwrap() <= status["sequence"].as_u64().unwrap());
}

#[test]
fn websocket_watch_reports_a_removed_output_and_continues() {
    let server = open();
    let define = |name: &str| {
        let output = json!({"name": name, "indices": ["south"], "values": [20]});
        put_outputs(server.address, json!({"outputs": [output]}));
    };
    define("a,b");
    get(server.address, &format!("{PATH}/outputs?settled=1"));
    let mut socket = Socket::open(server.address);
    socket.send_json(&json!({"type": "subscribe", "session_id": "grid", "outputs": ["a,b", 1]}));
    assert_eq!(summary(&socket.next_of_type("outputs")), "1: a,b 0.40 within L2 0.30 within");
    define("other");
    let error = socket.next_of_type("error");
    assert!(error["problem"]["type"].as_str().unwrap().ends_with("unknown-name"), "{error}");
    define("a,b");
    assert_eq!(summary(&socket.next_of_type("outputs")), "3: a,b 0.40 within L2 0.30 within");
}

#[test]
fn invalid_watch_is_rejected_before_the_stream_starts() {
    let server = open();
    let stream = |query: &str| get(server.address, &format!("{PATH}/stream?{query}"));
    let unknown = stream("outputs=L1,l2");
    assert_eq!(unknown.status, 422);
    assert!(unknown.text().contains("`L2`"));
    for query in ["outputs=", "dead_band=1", "outputs=L1&dead_band=-1", "outputs=L1&dead_band=nan"]
    {
        let problem = stream(query).json();
        assert!(problem["type"].as_str().unwrap().ends_with("invalid-query"), "{query}");
    }
    let mut socket = Socket::open(server.address);
    for (outputs, dead_band) in
        [(json!(["L22"]), 0), (json!([]), 0), (json!("L1"), 0), (json!([0]), -1)]
    {
        let request = json!({"type": "subscribe", "session_id": "grid", "outputs": outputs, "dead_band": dead_band});
        assert_eq!(socket.request(&request)["problem"]["status"], 422, "{request}");
    }
}

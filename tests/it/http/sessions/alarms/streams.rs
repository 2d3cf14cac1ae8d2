//! Tests of alarms in streams, and of the watches that rely on them.

use serde_json::{Value, json};

use crate::support::http::alarms::{excursions, open_lines, summary, switch};
use crate::support::http::client::get;
use crate::support::http::networks::Session;
use crate::support::http::server::TestServer;
use crate::support::http::websocket::client::Socket;

/// Subscribes, and iterates over the frames of one type.
fn frames(
    session: &Session,
    query: &str,
    kind: &'static str,
) -> impl Iterator<Item = Value> + use<> {
    let response = get(session.0, &format!("{}/stream?follow=progress&{query}", session.1));
    assert_eq!(response.status, 200);
    response.frames().filter(move |frame| frame["type"] == kind)
}

/// Returns the version of an `outputs` frame, and its states.
fn states(frame: Value) -> (u64, Vec<String>) {
    let outputs = frame["outputs"].as_array().unwrap().iter();
    let states = outputs.map(|output| output["state"].as_str().unwrap().to_owned());
    (frame["system_version"].as_u64().unwrap(), states.collect())
}

/// Returns what [`states`] gives for the frames of so many `excursions`.
fn expected_states(excursions: u64) -> Vec<(u64, Vec<String>)> {
    let state = |version| if version % 2 == 1 { "violated" } else { "within" };
    (1..=2 * excursions).map(|version| (version, vec![state(version).to_owned()])).collect()
}

#[test]
fn stream_continues_after_an_alarm_and_has_every_later_one() {
    let server = TestServer::start();
    let session = open_lines(server.address, json!({}));
    session.apply_all(excursions(100));
    assert_eq!(session.alarms().len(), 200);

    let stream = frames(&session, "alarms_after=30&outputs=limits", "alarms");
    session.apply_all(excursions(100));
    let streamed = stream.flat_map(|mut frame| frame["alarms"].take().as_array().unwrap().clone());
    assert_eq!(Vec::from_iter(streamed.take(370)), session.alarms()[30..]);
}

#[test]
fn websocket_streams_alarms() {
    let server = TestServer::start();
    let session = open_lines(server.address, json!({}));
    let mut socket = Socket::open(server.address);
    socket.send_json(&json!({"type": "subscribe", "session_id": "grid", "alarms_after": 0}));
    session.apply("/costs", switch("L1", 0.0));
    assert_eq!(summary(&socket.next_of_type("alarms")["alarms"][0]), "1: L2 100.00 violated");
}

#[test]
fn watch_reports_every_overload_of_a_batch() {
    let server = TestServer::start();
    let session = open_lines(server.address, json!({}));
    let mut watch = frames(&session, "outputs=limits", "outputs").map(states);
    assert_eq!(watch.next(), Some((0, vec![])));

    session.apply_all(excursions(700));
    assert_eq!(Vec::from_iter(watch.take(1_400)), expected_states(700));
}

#[test]
fn resumed_watch_reports_the_overloads_that_ended_while_it_was_away() {
    let server = TestServer::start();
    let session = open_lines(server.address, json!({}));
    assert_eq!(session.get("/solution")["converged"], true);
    let next = session.get("")["sequence"].as_u64().unwrap() + 1;

    session.apply_all(excursions(2));
    assert_eq!(session.alarms().len(), 4);

    let query = format!("outputs=limits&from_sequence={next}");
    let mut watch = frames(&session, &query, "outputs").map(states);
    assert_eq!(watch.next(), Some((4, vec![])));
    assert_eq!(Vec::from_iter(watch.take(4)), expected_states(2));
}

#[test]
fn watch_and_stream_that_are_behind_the_log_say_so() {
    let server = TestServer::start();
    let session = open_lines(server.address, json!({}));
    let next = session.get("")["sequence"].as_u64().unwrap() + 1;
    for _ in 0..3 {
        session.apply_all(excursions(1_700));
    }
    assert_eq!(session.get("/alarms?after=10200")["last_id"], 10_200);

    let first = frames(&session, "alarms_after=0", "alarms").next().unwrap();
    assert_eq!([&first["missed"], &first["alarms"][0]["id"]], [196, 197]);

    let watch = frames(&session, &format!("outputs=limits&from_sequence={next}"), "outputs");
    let flags = watch.take(3).map(|frame| frame["missed_changes"] == true);
    assert_eq!(Vec::from_iter(flags), [false, true, false]);
}

#[test]
fn alarms_and_the_frames_of_skipped_versions_count_the_doubtful_inputs() {
    let server = TestServer::start();
    let session = open_lines(server.address, json!({}));
    let mut watch = frames(&session, "outputs=limits", "outputs");
    assert_eq!(watch.next().unwrap()["doubtful_inputs"], Value::Null);

    session.apply("/costs", json!({"add_inputs": [{"name": "load", "min_reporters": 2}]}));
    session.apply_all(excursions(20));
    assert!(watch.take(40).chain(session.alarms()).all(|item| item["doubtful_inputs"] == 1));
}

//! Those who listen badly: who leave, who read slowly, who stop reading.

use std::io::Read;
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::http::client::{get, post_json, request};
use crate::http::server::TestServer;
use crate::http::streaming::MENDED;
use crate::http::systems::endless;

/// Asks for a session's status until `enough`, and returns it.
#[allow(clippy::disallowed_methods, reason = "the deadline of a test against a real server")]
pub fn await_status(
    server: &TestServer,
    session: &str,
    limit: Duration,
    enough: impl Fn(&Value) -> bool,
) -> Value {
    let start = Instant::now();
    loop {
        let status = get(server.address, &format!("/api/v1/status/{session}")).json();
        if enough(&status) {
            return status;
        }
        assert!(start.elapsed() < limit, "after {limit:?}: {status}");
    }
}

fn resident_bytes() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find(|line| line.starts_with("VmRSS")).unwrap();
    1_024 * line.split_whitespace().nth(1).unwrap().parse::<u64>().unwrap()
}

#[test]
fn a_client_that_leaves_stops_its_work() {
    let server = TestServer::start();
    let response = post_json(server.address, "/api/v1/solve-stream", &endless(30));
    let session = response.header("weir-session-id").unwrap().to_owned();
    let mut frames = response.frames();
    assert_eq!(frames.next().unwrap()["type"], "session_opened");
    assert_eq!(frames.next().unwrap()["type"], "iteration_update");
    drop(frames);
    let ended = await_status(&server, &session, Duration::from_secs(3), |status| {
        status["state"] == "ended"
    });
    assert_eq!(ended["end_reason"], "subscriber_disconnected");
}

#[test]
fn a_session_that_lingers_waits_for_its_listener_and_ends_when_it_stays_away() {
    let server = TestServer::start();
    for (linger_ms, comes_again) in [(60_000, true), (50, false)] {
        let options = serde_json::json!({ "live": true, "linger_ms": linger_ms });
        let body = crate::http::systems::poisson(6, "hybrid", options);
        let response = post_json(server.address, "/api/v1/solve-stream", &body);
        let session = response.header("weir-session-id").unwrap().to_owned();
        let mut frames = response.frames();
        let seen = frames.find(|frame| frame["type"] == "solution").unwrap();
        drop(frames);
        let limit = Duration::from_secs(5);
        if comes_again {
            await_status(&server, &session, limit, |status| status["subscribers"] == 0);
            let from = seen["sequence"].as_u64().unwrap() + 1;
            let path = format!("/api/v1/sessions/{session}/stream?from_sequence={from}");
            let mut frames = get(server.address, &path).frames();
            let update = r#"{"rhs_updates": [{"index": 0, "new_value": 3}]}"#;
            let costs = format!("/api/v1/sessions/{session}/costs");
            assert_eq!(post_json(server.address, &costs, update).status, 200);
            assert!(frames.any(|frame| frame["settled_version"] == 1));
        } else {
            let ended = await_status(&server, &session, limit, |status| status["state"] == "ended");
            assert_eq!(ended["end_reason"], "subscriber_disconnected");
        }
    }
}

#[test]
fn a_reader_that_pauses_slows_nobody_and_misses_no_fact() {
    // It pauses for as long as the session needs here.
    let long = Duration::from_secs(100);
    let server = TestServer::with(|_, node| node.stall_timeout = 2 * long);
    let response = post_json(server.address, "/api/v1/solve-stream", &endless(50));
    let session = response.header("weir-session-id").unwrap().to_owned();
    let mut frames = response.frames();
    assert_eq!(frames.next().unwrap()["type"], "session_opened");

    // 2,500 unknowns are about 60 kB an update: 1,000 of them fill every buffer on the way.
    await_status(&server, &session, long, |status| status["iteration"].as_u64() >= Some(1_000));
    let before = resident_bytes();
    let other: Vec<Value> =
        post_json(server.address, "/api/v1/solve-stream", MENDED).frames().collect();
    assert_eq!(other.last().unwrap()["reason"], "converged");
    await_status(&server, &session, long, |status| status["iteration"].as_u64() >= Some(11_000));
    let grown = resident_bytes().saturating_sub(before);
    // 10,000 updates are 500 MB as numbers and 600 MB as text. The queue may hold 3 MB of numbers, two
    // quanta 15 MB, and the allocator keeps some of what one thread took and another gave back.
    assert!(grown < 192 << 20, "10,000 updates grew the process by {grown} bytes");

    let deleted = request(server.address, &format!("DELETE /api/v1/sessions/{session}"), &[], b"");
    assert_eq!(deleted.status, 204);
    let (mut last_sequence, mut skipped, mut kinds) = (1, 0, vec![]);
    for frame in frames {
        let sequence = frame["sequence"].as_u64().unwrap();
        assert!(sequence > last_sequence, "{sequence} after {last_sequence}");
        last_sequence = sequence;
        skipped += frame["skipped"].as_u64().unwrap_or(0);
        kinds.push(frame["type"].as_str().unwrap().to_owned());
    }
    assert!(skipped > 500, "the updates that were merged are counted: {skipped}");
    assert_eq!(kinds.last().unwrap(), "end");
}

#[test]
fn a_reader_that_stops_is_cut_off_and_its_session_ends() {
    let server = TestServer::with(|_, node| node.stall_timeout = Duration::from_millis(500));
    let response = post_json(server.address, "/api/v1/solve-stream", &endless(50));
    let session = response.header("weir-session-id").unwrap().to_owned();
    let ended = await_status(&server, &session, Duration::from_secs(60), |status| {
        status["state"] == "ended"
    });
    assert_eq!(ended["end_reason"], "subscriber_disconnected");
    // The connection is over, whatever is still on the way: it ends without an orderly last chunk.
    let mut rest = vec![];
    let mut response = response;
    assert!(response.read_to_end(&mut rest).is_err(), "the stream was cut in the middle");
}

#[test]
fn two_listeners_of_one_session_get_the_same_facts() {
    let server = TestServer::start();
    let created = post_json(server.address, "/api/v1/sessions", &endless(20));
    let location = created.header("location").unwrap().to_owned();
    let stream = format!("{location}/stream");
    let mut first = get(server.address, &stream).frames();
    let mut second = get(server.address, &stream).frames();
    assert_eq!(first.next().unwrap(), second.next().unwrap());
    assert_eq!(request(server.address, &format!("DELETE {location}"), &[], b"").status, 204);
    let (first, second) = (first.last().unwrap(), second.last().unwrap());
    assert_eq!(first["reason"], "deleted");
    assert_eq!(first, second);
}

#[test]
fn a_listener_that_comes_again_gets_only_what_it_has_not_had() {
    let server = TestServer::start();
    let created = post_json(server.address, "/api/v1/sessions", MENDED);
    let session = created.json()["session_id"].as_str().unwrap().to_owned();
    let path = format!("/api/v1/sessions/{session}/stream");
    // The first sees updates as they come; whoever comes after the end gets the facts alone.
    assert_eq!(get(server.address, &path).frames().last().unwrap()["type"], "end");
    let all: Vec<Value> = get(server.address, &path).frames().collect();
    let end = all.last().unwrap();
    assert_eq!(end["type"], "end");
    let again = |last_event_id: &str| {
        let headers = [("last-event-id", last_event_id)];
        request(server.address, &format!("GET {path}"), &headers, b"")
    };

    let last = end["sequence"].as_u64().unwrap();
    assert_eq!(again(&format!("{session}:{last}")).status, 204);
    assert_eq!(again(&format!("{session}:{}", last + 1)).status, 204);
    let missed: Vec<Value> = again(&format!("{session}:{}", last - 1)).frames().collect();
    assert_eq!(missed, std::slice::from_ref(end));
    // What this session never said counts for nothing.
    let foreign = "01234567-89ab-4def-8123-456789abcdef";
    for id in [format!("{foreign}:{last}"), last.to_string(), format!("{session}:x")] {
        let response = again(&id);
        assert_eq!(response.status, 200, "{id}");
        assert_eq!(response.frames().collect::<Vec<_>>(), all, "{id}");
    }
}

#[test]
fn what_was_missed_comes_again_and_what_is_no_longer_kept_is_named() {
    let options = serde_json::json!({"live": true, "tolerance": 1e-9});
    let body = crate::http::systems::poisson(6, "hybrid", options);
    let change = |server: &TestServer, session: &str, value: usize| {
        let update = format!(r#"{{"rhs_updates": [{{"index": 3, "new_value": {value}}}]}}"#);
        let path = format!("/api/v1/sessions/{session}/costs");
        assert_eq!(post_json(server.address, &path, &update).status, 200);
    };
    for (history, is_kept) in [(512 << 10, true), (4_000, false)] {
        let server = TestServer::with(|_, node| node.history_bytes_max = history);
        let opened = post_json(server.address, "/api/v1/sessions", &body).json();
        let session = opened["session_id"].as_str().unwrap().to_owned();
        let stream = format!("/api/v1/sessions/{session}/stream");
        let mut frames = get(server.address, &stream).frames();
        let solved = frames.find(|frame| frame["type"] == "solution").unwrap();
        let had = solved["sequence"].as_u64().unwrap();
        drop(frames);
        (1..=20).for_each(|value| change(&server, &session, value));
        let status = await_status(&server, &session, Duration::from_secs(20), |status| {
            status["state"] == "live" && status["system_version"] == 20
        });
        let last = status["sequence"].as_u64().unwrap();

        let id = format!("{session}:{had}");
        let again =
            request(server.address, &format!("GET {stream}"), &[("last-event-id", &id)], b"");
        let by_number = get(server.address, &format!("{stream}?from_sequence={}", had + 1));
        let mut read = vec![];
        for (mut one, mut other) in [(again.frames(), by_number.frames())] {
            while read.last().is_none_or(|frame: &Value| {
                frame["sequence"].as_u64() < Some(last) || !is_kept && frame["type"] != "gap"
            }) {
                let mut frame = one.next().unwrap();
                let mut same = other.next().unwrap();
                if ["snapshot", "gap"].iter().any(|name| frame["type"] == *name) {
                    // Made for each of them.
                    frame["timestamp"] = Value::Null;
                    same["timestamp"] = Value::Null;
                }
                assert_eq!(frame, same);
                read.push(frame);
            }
        }
        let sequences: Vec<u64> =
            read.iter().map(|frame| frame["sequence"].as_u64().unwrap()).collect();
        if is_kept {
            assert!(sequences.into_iter().eq(had + 1..=last), "nothing is missing");
            continue;
        }
        assert!(sequences.is_sorted() && sequences[0] > had);
        let [.., snapshot, gap] = read.as_slice() else { panic!("{read:?}") };
        assert_eq!(
            (&gap["from_sequence"], &gap["continues_after"]),
            (&(had + 1).into(), &last.into())
        );
        assert_eq!(
            (&snapshot["type"], &snapshot["system_version"]),
            (&"snapshot".into(), &20.into())
        );
        let solution = get(server.address, &format!("/api/v1/sessions/{session}/solution")).json();
        assert_eq!(snapshot["x"], solution["x"]);
    }
    let server = TestServer::start();
    let wrong = get(
        server.address,
        "/api/v1/sessions/01234567-89ab-4def-8123-456789abcdef/stream?from_sequence=x",
    );
    assert_eq!(wrong.json()["errors"][0]["pointer"], "?from_sequence");
}

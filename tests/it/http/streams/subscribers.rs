//! Tests subscribers that disconnect, read slowly, stall or resume.

use std::io::Read;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::support::http::client::{get, post_json, request};
use crate::support::http::process::Process;
use crate::support::http::server::TestServer;
use crate::support::http::systems::{SPEC_EXAMPLE, long_running, poisson};

/// Polls a session's status until `predicate` holds, and returns that status. Panics after
/// `timeout`.
#[allow(
    clippy::disallowed_methods,
    reason = "a test against a real server needs a wall-clock deadline"
)]
pub(crate) fn await_status(
    server: SocketAddr,
    session: &str,
    timeout: Duration,
    predicate: impl Fn(&Value) -> bool,
) -> Value {
    let start = Instant::now();
    loop {
        let status = get(server, &format!("/api/v1/status/{session}")).json();
        if predicate(&status) {
            return status;
        }
        assert!(start.elapsed() < timeout, "timed out after {timeout:?}: {status}");
    }
}

fn resident_bytes(process: &Process) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{}/status", process.id())).unwrap();
    let line = status.lines().find(|line| line.starts_with("VmRSS")).unwrap();
    1_024 * line.split_whitespace().nth(1).unwrap().parse::<u64>().unwrap()
}

#[test]
fn client_disconnect_cancels_its_solve() {
    let server = TestServer::start();
    let response = post_json(server.address, "/api/v1/solve-stream", &long_running(30));
    let session = response.header("weir-session-id").unwrap().to_owned();
    let mut frames = response.frames();
    assert_eq!(frames.next().unwrap()["type"], "session_opened");
    assert_eq!(frames.next().unwrap()["type"], "iteration_update");
    drop(frames);
    let ended = await_status(server.address, &session, Duration::from_secs(3), |status| {
        status["state"] == "ended"
    });
    assert_eq!(ended["end_reason"], "subscriber_disconnected");
}

#[test]
fn lingering_session_ends_unless_its_subscriber_reconnects() {
    let server = TestServer::start();
    for (linger_ms, reconnects) in [(60_000, true), (50, false)] {
        let options = json!({ "live": true, "linger_ms": linger_ms });
        let body = poisson(6, "hybrid", options);
        let response = post_json(server.address, "/api/v1/solve-stream", &body);
        let session = response.header("weir-session-id").unwrap().to_owned();
        let mut frames = response.frames();
        let solution = frames.find(|frame| frame["type"] == "solution").unwrap();
        drop(frames);

        let timeout = Duration::from_secs(5);
        if reconnects {
            await_status(server.address, &session, timeout, |status| status["subscribers"] == 0);
            let from = solution["sequence"].as_u64().unwrap() + 1;
            let path = format!("/api/v1/sessions/{session}/stream?from_sequence={from}");
            let mut frames = get(server.address, &path).frames();
            let update = r#"{"b_updates": [{"index": 0, "new_value": 3}]}"#;
            let costs = format!("/api/v1/sessions/{session}/costs");
            assert_eq!(post_json(server.address, &costs, update).status, 200);
            assert!(frames.any(|frame| frame["settled_version"] == 1));
        } else {
            let ended = await_status(server.address, &session, timeout, |status| {
                status["state"] == "ended"
            });
            assert_eq!(ended["end_reason"], "subscriber_disconnected");
        }
    }
}

#[test]
fn paused_subscriber_blocks_no_one_and_gets_conflated_updates() {
    // The stall timeout must exceed the pause, whose length depends on the speed of the machine.
    let timeout = Duration::from_secs(100);
    let flags = "--store none --stall-timeout 200s --workers 2 --http-threads 2";
    let server = Process::start(&Vec::from_iter(flags.split(' ')));
    let response = post_json(server.address, "/api/v1/solve-stream", &long_running(50));
    let session = response.header("weir-session-id").unwrap().to_owned();
    let mut frames = response.frames();
    assert_eq!(frames.next().unwrap()["type"], "session_opened");

    // With 2,500 unknowns an iteration update is about 60 kB, so 1,000 of them fill all buffers
    // between the session and the client.
    await_status(server.address, &session, timeout, |status| {
        status["iteration"].as_u64() >= Some(1_000)
    });
    let before = resident_bytes(&server);
    let other: Vec<Value> =
        post_json(server.address, "/api/v1/solve-stream", SPEC_EXAMPLE).frames().collect();
    assert_eq!(other.last().unwrap()["reason"], "converged");
    await_status(server.address, &session, timeout, |status| {
        status["iteration"].as_u64() >= Some(7_000)
    });
    let growth = resident_bytes(&server).saturating_sub(before);
    // 6,000 updates take 300 MB in binary and 360 MB as text. The queue may hold 3 MB and two
    // quanta 15 MB, and the allocator retains some memory that one thread allocated and another
    // freed.
    assert!(growth < 192 << 20, "memory grew by {growth} bytes over 6,000 updates");

    let deleted = request(server.address, &format!("DELETE /api/v1/sessions/{session}"), &[], b"");
    assert_eq!(deleted.status, 204);
    let mut last_sequence = 1;
    let mut skipped = 0;
    let mut kinds = vec![];
    for frame in frames {
        let sequence = frame["sequence"].as_u64().unwrap();
        assert!(sequence > last_sequence, "{sequence} after {last_sequence}");
        last_sequence = sequence;
        skipped += frame["skipped"].as_u64().unwrap_or(0);
        kinds.push(frame["type"].as_str().unwrap().to_owned());
    }
    assert!(skipped > 500, "conflated updates are counted: {skipped}");
    assert_eq!(kinds.last().unwrap(), "end");
}

#[test]
fn stalled_subscriber_is_disconnected_and_its_session_ends() {
    let server = TestServer::with_config(|_, node| node.stall_timeout = Duration::from_millis(500));
    let response = post_json(server.address, "/api/v1/solve-stream", &long_running(50));
    let session = response.header("weir-session-id").unwrap().to_owned();
    let ended = await_status(server.address, &session, Duration::from_secs(60), |status| {
        status["state"] == "ended"
    });
    assert_eq!(ended["end_reason"], "subscriber_disconnected");
    // The server aborted the connection, so any buffered data ends without a terminating chunk.
    let mut rest = vec![];
    let mut response = response;
    assert!(response.read_to_end(&mut rest).is_err(), "the stream is truncated");
}

#[test]
fn two_subscribers_get_the_same_first_and_last_frames() {
    let server = TestServer::start();
    let created = post_json(server.address, "/api/v1/sessions", &long_running(20));
    let location = created.header("location").unwrap().to_owned();
    let stream = format!("{location}/stream");
    let mut first = get(server.address, &stream).frames();
    let mut second = get(server.address, &stream).frames();
    assert_eq!(first.next().unwrap(), second.next().unwrap());
    assert_eq!(request(server.address, &format!("DELETE {location}"), &[], b"").status, 204);
    let first = first.last().unwrap();
    let second = second.last().unwrap();
    assert_eq!(first["reason"], "deleted");
    assert_eq!(first, second);
}

#[test]
fn resumed_stream_sends_only_missed_frames() {
    let server = TestServer::start();
    let created = post_json(server.address, "/api/v1/sessions", SPEC_EXAMPLE);
    let session = created.json()["session_id"].as_str().unwrap().to_owned();
    let path = format!("/api/v1/sessions/{session}/stream");
    // The first subscriber may see iteration updates. Those that subscribe after the end get only
    // the retained frames.
    assert_eq!(get(server.address, &path).frames().last().unwrap()["type"], "end");
    let all: Vec<Value> = get(server.address, &path).frames().collect();
    let end = all.last().unwrap();
    assert_eq!(end["type"], "end");
    let resume = |last_event_id: &str| {
        let headers = [("last-event-id", last_event_id)];
        request(server.address, &format!("GET {path}"), &headers, b"")
    };

    let last = end["sequence"].as_u64().unwrap();
    assert_eq!(resume(&format!("{session}:{last}")).status, 204);
    assert_eq!(resume(&format!("{session}:{}", last + 1)).status, 204);
    let missed: Vec<Value> = resume(&format!("{session}:{}", last - 1)).frames().collect();
    assert_eq!(missed, std::slice::from_ref(end));

    // A polyfill sends the ID in the URL, perhaps with a cache buster. The header is more recent.
    let in_url = format!("GET {path}?lastEventId={session}%3A{}&_=17", last - 1);
    assert_eq!(Vec::from_iter(request(server.address, &in_url, &[], b"").frames()), missed);
    let header = format!("{session}:{last}");
    assert_eq!(request(server.address, &in_url, &[("last-event-id", &header)], b"").status, 204);

    // An event ID that this session did not issue is ignored.
    let other_session = "01234567-89ab-4def-8123-456789abcdef";
    for id in [format!("{other_session}:{last}"), last.to_string(), format!("{session}:x")] {
        let response = resume(&id);
        assert_eq!(response.status, 200, "{id}");
        assert_eq!(response.frames().collect::<Vec<_>>(), all, "{id}");
    }
}

/// A live session whose subscriber has disconnected after the first solution, and missed 20 updates.
struct Interrupted {
    server: TestServer,
    session: String,
    /// The sequence numbers of the first and the last frame that the subscriber has missed.
    first_missed: u64,
    last_missed: u64,
}

impl Interrupted {
    const UPDATES: u64 = 20;

    fn start(max_history_bytes: usize) -> Self {
        let server = TestServer::with_config(|_, node| node.max_history_bytes = max_history_bytes);
        let body = poisson(6, "hybrid", json!({"live": true, "tolerance": 1e-9}));
        let opened = post_json(server.address, "/api/v1/sessions", &body).json();
        let session = opened["session_id"].as_str().unwrap().to_owned();

        let mut frames =
            get(server.address, &format!("/api/v1/sessions/{session}/stream")).frames();
        let solution = frames.find(|frame| frame["type"] == "solution").unwrap();
        drop(frames);

        let costs = format!("/api/v1/sessions/{session}/costs");
        for value in 1..=Self::UPDATES {
            let update = json!({"b_updates": [{"index": 3, "new_value": value}]});
            assert_eq!(post_json(server.address, &costs, &update.to_string()).status, 200);
        }
        let status = await_status(server.address, &session, Duration::from_secs(20), |status| {
            status["state"] == "live" && status["system_version"] == Self::UPDATES
        });

        let first_missed = sequence_of(&solution) + 1;
        Self { server, session, first_missed, last_missed: sequence_of(&status) }
    }

    /// Resumes the stream both by event ID and by sequence number, and asserts that the frames are the
    /// same. Returns them, up to the first for which `is_last` holds.
    fn resume_until(&self, is_last: impl Fn(&Value) -> bool) -> Vec<Value> {
        let address = self.server.address;
        let stream = format!("/api/v1/sessions/{}/stream", self.session);
        let event_id = format!("{}:{}", self.session, self.first_missed - 1);
        let headers = [("last-event-id", event_id.as_str())];
        let mut by_event_id = request(address, &format!("GET {stream}"), &headers, b"").frames();
        let mut by_sequence =
            get(address, &format!("{stream}?from_sequence={}", self.first_missed)).frames();

        let mut received = vec![];
        loop {
            let mut frame = by_event_id.next().unwrap();
            let mut other_frame = by_sequence.next().unwrap();
            if frame["type"] == "snapshot" || frame["type"] == "gap" {
                // These frames are generated per subscriber, so their timestamps differ.
                frame["timestamp"] = Value::Null;
                other_frame["timestamp"] = Value::Null;
            }
            assert_eq!(frame, other_frame);

            let is_complete = is_last(&frame);
            received.push(frame);
            if is_complete {
                return received;
            }
        }
    }
}

fn sequence_of(frame_or_status: &Value) -> u64 {
    frame_or_status["sequence"].as_u64().unwrap()
}

#[test]
fn resumed_stream_replays_history() {
    let interrupted = Interrupted::start(512 << 10);
    let missed = interrupted.first_missed..=interrupted.last_missed;

    let received = interrupted.resume_until(|frame| sequence_of(frame) >= interrupted.last_missed);

    assert!(received.iter().map(sequence_of).eq(missed), "no frame is missing");
}

#[test]
fn resumed_stream_reports_a_gap_if_the_history_is_too_short() {
    let interrupted = Interrupted::start(4_000);

    let received = interrupted.resume_until(|frame| {
        frame["type"] == "gap" && sequence_of(frame) >= interrupted.last_missed
    });

    let sequences: Vec<u64> = received.iter().map(sequence_of).collect();
    assert!(sequences.is_sorted());
    assert!(sequences[0] >= interrupted.first_missed);
    let gap = received.last().unwrap();
    assert_eq!(gap["from_sequence"], interrupted.first_missed);
    assert_eq!(gap["continues_after"], interrupted.last_missed);

    let snapshot = received.iter().find(|frame| frame["type"] == "snapshot").unwrap();
    assert_eq!(snapshot["system_version"], Interrupted::UPDATES);
    let path = format!("/api/v1/sessions/{}/solution", interrupted.session);
    assert_eq!(snapshot["x"], get(interrupted.server.address, &path).json()["x"]);
}

#[test]
fn invalid_sequence_to_resume_from_is_rejected() {
    let server = TestServer::start();
    let path = "/api/v1/sessions/01234567-89ab-4def-8123-456789abcdef/stream?from_sequence=x";
    assert_eq!(get(server.address, path).json()["errors"][0]["pointer"], "?from_sequence");
}

//! Tests of WebSocket close codes, resource limits, and unresponsive or slow clients.

use std::time::Duration;

use serde_json::{Value, json};

use super::{FIN, session_message};
use crate::support::http::client::get;
use crate::support::http::server::TestServer;
use crate::support::http::systems::long_running;
use crate::support::http::websocket::client::{
    BINARY, CLOSE, CONTINUE, PING, PONG, Socket, TEXT, masked,
};
use crate::support::http::websocket::{live_session, solve_request};

// Close codes.
const NORMAL_CLOSURE: u16 = 1000;
const GOING_AWAY: u16 = 1001;
const PROTOCOL_ERROR: u16 = 1002;
const UNSUPPORTED_DATA: u16 = 1003;
const NO_STATUS: u16 = 1005;
const INVALID_PAYLOAD: u16 = 1007;
const MESSAGE_TOO_BIG: u16 = 1009;
const TRY_AGAIN_LATER: u16 = 1013;

/// Sends `bytes` on a new socket, asserts that the server closes it with `code`, and returns the reason.
fn assert_closes(server: &TestServer, bytes: &[u8], code: u16) -> String {
    let mut socket = Socket::open(server.address);
    socket.send_bytes(bytes);
    let (found, reason) = socket.await_close();
    assert_eq!(found, code, "{reason}");
    assert!(reason.len() <= 123, "the close reason must fit in a control frame");
    reason
}

#[test]
fn protocol_violations_close_with_their_code() {
    const RESERVED_BIT: u8 = 0x40;
    const RESERVED_OPCODE: u8 = 3;
    let server = TestServer::start();
    assert_closes(&server, &masked(FIN | BINARY, b"{}"), UNSUPPORTED_DATA);
    assert_closes(&server, &masked(BINARY, b"{}"), UNSUPPORTED_DATA);
    assert_closes(&server, &masked(FIN | TEXT, b"\"\xFF\""), INVALID_PAYLOAD);

    let unmasked = vec![FIN | TEXT, 2, b'{', b'}'];
    let with_reserved_bit = masked(FIN | RESERVED_BIT | TEXT, b"{}");
    let with_reserved_opcode = masked(FIN | RESERVED_OPCODE, b"{}");
    let continuation_without_start = masked(FIN | CONTINUE, b"{}");
    let fragmented_ping = masked(PING, b"");
    let oversized_ping = masked(FIN | PING, &[0; 126]);
    let truncated_close_code = masked(FIN | CLOSE, &[3]);
    let started_twice = [masked(TEXT, b"{"), masked(FIN | TEXT, b"}")].concat();
    for bytes in [
        unmasked,
        with_reserved_bit,
        with_reserved_opcode,
        continuation_without_start,
        fragmented_ping,
        oversized_ping,
        truncated_close_code,
        started_twice,
    ] {
        assert_closes(&server, &bytes, PROTOCOL_ERROR);
    }
}

#[test]
fn client_close_code_is_echoed() {
    let server = TestServer::start();
    assert_closes(&server, &masked(FIN | CLOSE, &NORMAL_CLOSURE.to_be_bytes()), NORMAL_CLOSURE);
    assert_closes(&server, &masked(FIN | CLOSE, b""), NO_STATUS);
    let with_reason = [&4001u16.to_be_bytes()[..], b"done here"].concat();
    assert_eq!(assert_closes(&server, &masked(FIN | CLOSE, &with_reason), 4001), "done here");

    // Requests sent before the close frame get their responses first.
    let session = live_session(&server);
    let mut socket = Socket::open(server.address);
    let verify = session_message("verify", &session).to_string();
    let mut bytes = masked(FIN | TEXT, verify.as_bytes());
    bytes.extend(masked(FIN | CLOSE, &NORMAL_CLOSURE.to_be_bytes()));
    socket.send_bytes(&bytes);
    assert_eq!(socket.json()["type"], "verification_result");
    assert_eq!(socket.await_close().0, NORMAL_CLOSURE);
}

#[test]
fn oversized_message_is_rejected_before_its_payload() {
    const MASKED_WITH_64_BIT_LENGTH: u8 = 0x80 | 127;
    let server = TestServer::with_config(|http, _| http.max_body_bytes = 100_000);
    let frame_header = |first: u8, length: u64| {
        let mut head = vec![first, MASKED_WITH_64_BIT_LENGTH];
        head.extend(length.to_be_bytes());
        head
    };
    assert_closes(&server, &frame_header(FIN | TEXT, 100_001), MESSAGE_TOO_BIG);
    assert_closes(&server, &frame_header(TEXT, u64::MAX >> 1), MESSAGE_TOO_BIG);

    let mut fragments = masked(TEXT, &[b' '; 60_000]);
    fragments.extend(masked(CONTINUE, &[b' '; 40_000]));
    fragments.extend(frame_header(FIN | CONTINUE, 1));
    assert_closes(&server, &fragments, MESSAGE_TOO_BIG);

    let mut socket = Socket::open(server.address);
    let padded = format!(r#"{{"type": "ping"{}}}"#, " ".repeat(100_000 - 16));
    assert_eq!(padded.len(), 100_000);
    socket.send(&padded);
    assert_eq!(socket.json()["type"], "pong");
}

#[test]
fn incoming_messages_share_one_memory_budget() {
    let server = TestServer::with_config(|http, _| {
        http.max_body_bytes = 2 << 20;
        http.max_total_body_bytes = 1 << 20;
    });
    let ping = |bytes: usize| {
        let text = format!(r#"{{"type": "ping"{}}}"#, " ".repeat(bytes - 16));
        masked(FIN | TEXT, text.as_bytes())
    };
    assert_closes(&server, &ping(1_500 << 10)[..1_200 << 10], TRY_AGAIN_LATER);
    // Each processed message frees its share of the budget.
    let mut socket = Socket::open(server.address);
    for _ in 0..5 {
        socket.send_bytes(&ping(900 << 10));
        assert_eq!(socket.json()["type"], "pong");
    }
}

#[test]
fn subscriptions_per_socket_are_limited() {
    let server = TestServer::with_config(|http, _| http.max_subscriptions = 2);
    let sessions: Vec<String> = (0..3).map(|_| live_session(&server)).collect();
    let mut socket = Socket::open(server.address);
    assert_eq!(socket.request(&session_message("subscribe", &sessions[0]))["type"], "subscribed");
    assert_eq!(socket.request(&session_message("subscribe", &sessions[1]))["type"], "subscribed");
    let rejected = socket.request(&session_message("subscribe", &sessions[2]));
    assert_eq!(rejected["problem"]["type"], "/problems/too-many-subscriptions");
    let rejected = socket.request(&solve_request(&long_running(4), Value::Null));
    assert_eq!(rejected["problem"]["type"], "/problems/too-many-subscriptions");
    assert_eq!(
        socket.request(&session_message("unsubscribe", &sessions[0]))["type"],
        "unsubscribed"
    );
    assert_eq!(socket.request(&session_message("subscribe", &sessions[2]))["type"], "subscribed");

    // The end of a session also frees a subscription slot.
    socket.send_json(&session_message("cancel", &sessions[1]));
    assert_eq!(socket.next_of_type("end")["session_id"], sessions[1].as_str());
    assert_eq!(socket.request(&session_message("subscribe", &sessions[0]))["type"], "subscribed");
}

#[test]
fn unresponsive_client_is_disconnected() {
    let server = TestServer::with_config(|http, _| {
        http.ping_interval = Duration::from_millis(50);
        http.keep_alive = Duration::from_millis(300);
    });
    let mut silent = Socket::open(server.address);
    let mut pings = 0;
    while let Some(frame) = silent.frame() {
        assert_eq!(frame.opcode, PING);
        pings += 1;
    }
    assert!(pings >= 2, "expected at least 2 pings, found {pings}");

    // A client that responds to pings stays connected far longer.
    let mut responsive = Socket::open(server.address);
    for _ in 0..20 {
        let ping = responsive.frame().expect("a responsive client should stay connected");
        assert_eq!(ping.opcode, PING);
        responsive.send_bytes(&masked(FIN | PONG, &ping.payload));
    }
}

#[test]
fn stalled_client_is_disconnected_without_blocking_others() {
    let server = TestServer::with_config(|_, node| node.stall_timeout = Duration::from_millis(500));
    // On a busy machine, the stalled client can be disconnected before the others have subscribed.
    let mut system: Value = serde_json::from_str(&long_running(20)).unwrap();
    system["options"]["linger_ms"] = json!(30_000);

    let mut stalled = Socket::open(server.address);
    stalled.send_json(&solve_request(&system.to_string(), Value::Null));
    let session = stalled.json()["session_id"].as_str().unwrap().to_owned();

    // The stalled client stops reading, while other subscribers of the same session continue.
    let mut lines = get(server.address, &format!("/api/v1/sessions/{session}/stream")).frames();
    let mut other = Socket::open(server.address);
    assert_eq!(other.request(&session_message("subscribe", &session))["type"], "subscribed");

    let mut first_iteration = None;
    let mut is_disconnected = false;
    while !is_disconnected {
        for _ in 0..200 {
            let http_frame = lines.next().expect("the HTTP stream should continue");
            let socket_frame = other.next_of_type("iteration_update");
            first_iteration = first_iteration.or(http_frame["iteration"].as_u64());
            assert!(socket_frame["iteration"].as_u64() >= first_iteration);
        }
        let status = get(server.address, &format!("/api/v1/status/{session}")).json();
        assert_eq!(status["state"], "running", "{status}");
        is_disconnected = status["subscribers"] == 2;
    }

    // When the stalled client reads again, its data ends abruptly at an arbitrary byte.
    while let Some(frame) = stalled.frame() {
        assert_ne!(
            frame.opcode, CLOSE,
            "a stalled client should be disconnected without a close frame"
        );
    }
}

#[test]
fn drain_sends_end_frames_and_closes_sockets() {
    let mut server = TestServer::start();
    let mut idle = Socket::open(server.address);
    assert_eq!(idle.request(&json!({"type": "ping"}))["type"], "pong");
    let mut busy = Socket::open(server.address);
    busy.send_json(&solve_request(&long_running(20), Value::Null));
    busy.next_of_type("iteration_update");
    server.begin_drain();
    assert_eq!(busy.next_of_type("end")["reason"], "draining");
    assert_eq!(busy.await_close().0, GOING_AWAY);
    assert_eq!(
        idle.await_close(),
        (GOING_AWAY, "the server is shutting down; reconnect later or to another node".to_owned())
    );
}

//! What a socket does not take, and how it says so: close codes, limits, clients that are silent or slow.

use std::time::Duration;

use serde_json::{Value, json};

use super::client::{BINARY, CLOSE, CONTINUE, PING, Socket, TEXT, masked};
use super::{about, live_session, solve_request};
use crate::http::client::get;
use crate::http::server::TestServer;
use crate::http::systems::endless;

fn check(server: &TestServer, bytes: &[u8], code: u16) -> String {
    let mut socket = Socket::open(server.address);
    socket.send_bytes(bytes);
    let (found, said) = socket.closed();
    assert_eq!(found, code, "{said}");
    assert!(said.len() <= 123, "it fits a control frame");
    said
}

#[test]
fn breaches_of_the_protocol_close_with_their_code() {
    let server = TestServer::start();
    check(&server, &masked(0x80 | BINARY, b"{}"), 1003);
    check(&server, &masked(BINARY, b"{}"), 1003);
    check(&server, &masked(0x80 | TEXT, b"\"\xFF\""), 1007);
    check(&server, &[0x81, 2, b'{', b'}'], 1002);
    check(&server, &masked(0xC0 | TEXT, b"{}"), 1002);
    check(&server, &masked(0x80 | 3, b"{}"), 1002);
    check(&server, &masked(0x80 | CONTINUE, b"{}"), 1002);
    check(&server, &masked(PING, b""), 1002);
    check(&server, &masked(0x80 | PING, &[0; 126]), 1002);
    check(&server, &masked(0x80 | CLOSE, &[3]), 1002);
    let twice = [masked(TEXT, b"{"), masked(0x80 | TEXT, b"}")].concat();
    check(&server, &twice, 1002);
}

#[test]
fn a_client_that_closes_is_answered_with_its_code() {
    let server = TestServer::start();
    check(&server, &masked(0x80 | CLOSE, &1000u16.to_be_bytes()), 1000);
    check(&server, &masked(0x80 | CLOSE, b""), 1005);
    let reasoned = [&4001u16.to_be_bytes()[..], b"done here"].concat();
    assert_eq!(check(&server, &masked(0x80 | CLOSE, &reasoned), 4001), "done here");
    // What was asked before is answered first.
    let session = live_session(&server);
    let mut socket = Socket::open(server.address);
    let verify = about("verify", &session).to_string();
    let mut bytes = masked(0x80 | TEXT, verify.as_bytes());
    bytes.extend(masked(0x80 | CLOSE, &1000u16.to_be_bytes()));
    socket.send_bytes(&bytes);
    assert_eq!(socket.json()["type"], "verification_result");
    assert_eq!(socket.closed().0, 1000);
}

#[test]
fn a_message_that_is_too_large_is_refused_before_it_comes() {
    let server = TestServer::with(|http, _| http.body_bytes_max = 100_000);
    let announced = |first: u8, length: u64| {
        let mut head = vec![first, 0x80 | 127];
        head.extend(length.to_be_bytes());
        head
    };
    check(&server, &announced(0x80 | TEXT, 100_001), 1009);
    check(&server, &announced(TEXT, u64::MAX >> 1), 1009);
    let mut fragments = masked(TEXT, &[b' '; 60_000]);
    fragments.extend(masked(CONTINUE, &[b' '; 40_000]));
    fragments.extend(announced(0x80 | CONTINUE, 1));
    check(&server, &fragments, 1009);
    let mut socket = Socket::open(server.address);
    let padded = format!(r#"{{"type": "ping"{}}}"#, " ".repeat(100_000 - 16));
    assert_eq!(padded.len(), 100_000);
    socket.send(&padded);
    assert_eq!(socket.json()["type"], "pong");
}

#[test]
fn messages_that_are_being_read_share_one_budget() {
    let server = TestServer::with(|http, _| {
        http.body_bytes_max = 2 << 20;
        http.bodies_bytes_max = 1 << 20;
    });
    let ping = |bytes: usize| {
        let text = format!(r#"{{"type": "ping"{}}}"#, " ".repeat(bytes - 16));
        masked(0x80 | TEXT, text.as_bytes())
    };
    check(&server, &ping(1_500 << 10)[..1_200 << 10], 1013);
    // What has been read makes room for the next.
    let mut socket = Socket::open(server.address);
    for _ in 0..5 {
        socket.send_bytes(&ping(900 << 10));
        assert_eq!(socket.json()["type"], "pong");
    }
}

#[test]
fn a_socket_follows_so_many_sessions_and_no_more() {
    let server = TestServer::with(|http, _| http.subscriptions_max = 2);
    let sessions: Vec<String> = (0..3).map(|_| live_session(&server)).collect();
    let mut socket = Socket::open(server.address);
    assert_eq!(socket.ask(&about("subscribe", &sessions[0]))["type"], "subscribed");
    assert_eq!(socket.ask(&about("subscribe", &sessions[1]))["type"], "subscribed");
    let refused = socket.ask(&about("subscribe", &sessions[2]));
    assert_eq!(refused["problem"]["type"], "/problems/too-many-subscriptions");
    let refused = socket.ask(&solve_request(&endless(4), Value::Null));
    assert_eq!(refused["problem"]["type"], "/problems/too-many-subscriptions");
    assert_eq!(socket.ask(&about("unsubscribe", &sessions[0]))["type"], "unsubscribed");
    assert_eq!(socket.ask(&about("subscribe", &sessions[2]))["type"], "subscribed");
    // The end of a session makes room, too.
    socket.send_json(&about("cancel", &sessions[1]));
    assert_eq!(socket.next_of("end")["session_id"], sessions[1].as_str());
    assert_eq!(socket.ask(&about("subscribe", &sessions[0]))["type"], "subscribed");
}

#[test]
fn a_client_that_shows_no_life_is_let_go() {
    let server = TestServer::with(|http, _| {
        http.ping_interval = Duration::from_millis(50);
        http.keep_alive = Duration::from_millis(300);
    });
    let mut silent = Socket::open(server.address);
    let mut pings = 0;
    while let Some(frame) = silent.frame() {
        assert_eq!(frame.opcode, PING);
        pings += 1;
    }
    assert!(pings >= 2, "it was asked {pings} times");
    // One that answers is kept far longer.
    let mut lively = Socket::open(server.address);
    for _ in 0..20 {
        let ping = lively.frame().expect("it is kept");
        assert_eq!(ping.opcode, PING);
        lively.send_bytes(&masked(0x8A, &ping.payload));
    }
}

#[test]
fn a_client_that_takes_nothing_is_cut_off_and_holds_nobody_up() {
    let server = TestServer::with(|_, node| node.stall_timeout = Duration::from_millis(500));
    let mut stalled = Socket::open(server.address);
    stalled.send_json(&solve_request(&endless(20), Value::Null));
    let session = stalled.json()["session_id"].as_str().unwrap().to_owned();
    // It reads no more; another listener of the same session goes on meanwhile.
    let mut lines = get(server.address, &format!("/api/v1/sessions/{session}/stream")).frames();
    let mut other = Socket::open(server.address);
    assert_eq!(other.ask(&about("subscribe", &session))["type"], "subscribed");
    let (mut began, mut is_cut) = (None, false);
    while !is_cut {
        for _ in 0..200 {
            let of_lines = lines.next().expect("the stream goes on");
            let of_socket = other.next_of("iteration_update");
            began = began.or(of_lines["iteration"].as_u64());
            assert!(of_socket["iteration"].as_u64() >= began);
        }
        let status = get(server.address, &format!("/api/v1/status/{session}")).json();
        assert_eq!(status["state"], "running", "{status}");
        is_cut = status["subscribers"] == 2;
    }
    // What it finds when it reads again breaks off, at whatever byte.
    while let Some(frame) = stalled.frame() {
        assert_ne!(frame.opcode, CLOSE, "it took too little to be told");
    }
}

#[test]
fn when_the_server_stops_sockets_get_their_ends_and_are_closed() {
    let mut server = TestServer::start();
    let mut idle = Socket::open(server.address);
    assert_eq!(idle.ask(&json!({"type": "ping"}))["type"], "pong");
    let mut busy = Socket::open(server.address);
    busy.send_json(&solve_request(&endless(20), Value::Null));
    busy.next_of("iteration_update");
    server.begin_drain();
    assert_eq!(busy.next_of("end")["reason"], "draining");
    assert_eq!(busy.closed().0, 1001);
    assert_eq!(idle.closed(), (1001, "the server is shutting down".to_owned()));
}

//! Tests which update streams may pause, with the headers that proxies send.

use std::io::Write;
use std::net::TcpStream;
use std::time::Duration;

use serde_json::{Value, json};
use weir_http::access::AnonymousClients;

use crate::support::http::client::{Response, get};
use crate::support::http::monitoring::{ADD_ONE, open};
use crate::support::http::server::TestServer;

const LINE_BYTES: usize = 20_000;
const BURST_LINES: usize = 200;
const CHUNKED: &str = "transfer-encoding: chunked\r\n";
const FORWARDED: &str = "x-forwarded-for: 192.0.2.7\r\n";
const CLOSE: &str = "connection: close\r\n";

/// Returns a server on which other request bodies may pause for 2 s.
fn start_server() -> TestServer {
    TestServer::with_config(|http, _| {
        http.anonymous_clients = AnonymousClients::All;
        http.body_idle_timeout = Duration::from_secs(2);
    })
}

/// Sends `count` whole lines to `session`, and leaves the request open.
fn send_lines(
    server: &TestServer,
    session: &str,
    headers: &[&str],
    count: usize,
) -> (TcpStream, impl Iterator<Item = Value> + use<>) {
    let mut body = format!("{ADD_ONE:LINE_BYTES$}\n").repeat(count);
    if headers.contains(&CHUNKED) {
        body = format!("{:x}\r\n{body}\r\n", body.len());
    }
    let target = format!("POST {session}/costs");
    let request = format!(
        "{target} HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/x-ndjson\r\n{}\r\n{body}",
        headers.concat()
    );

    let mut socket = TcpStream::connect(server.address).unwrap();
    socket.set_read_timeout(Some(Duration::from_secs(120))).unwrap();
    socket.write_all(request.as_bytes()).unwrap();
    let responses = Response::read_from(&target, socket.try_clone().unwrap()).frames();
    (socket, responses)
}

/// Waits until a burst with `headers` has ended with the hint, and returns its number of updates.
fn await_stall(server: &TestServer, session: &str, headers: &[&str]) -> f64 {
    let (_socket, mut responses) = send_lines(server, session, headers, BURST_LINES);
    let end = responses.find(|line| line["type"] == "end").unwrap();
    assert_eq!(end["problem"]["type"], "/problems/body-timeout");
    assert!(end["problem"]["hint"].as_str().unwrap().contains("grpc_pass"), "{end}");
    end["accepted"].as_f64().unwrap()
}

#[test]
fn stall_at_the_end_of_a_line_ends_the_stream_with_a_hint() {
    let server = start_server();
    let session = open(server.address, "grid");
    let read_x = || {
        let solution = get(server.address, &format!("{session}/solution?settled=1")).json();
        solution["x"][0].as_f64().unwrap()
    };

    for headers in [&[CHUNKED, FORWARDED, CLOSE][..], &["content-length: 9000000\r\n"]] {
        let before = read_x();
        let accepted = await_stall(&server, &session, headers);
        assert!((read_x() - before - accepted).abs() < 0.5, "{headers:?}");
    }
}

#[test]
fn streams_that_cannot_have_stalled_may_pause() {
    let server = start_server();
    let session = open(server.address, "grid");
    let cases: [(&[&str], usize); 3] = [
        (&[CHUNKED, CLOSE], BURST_LINES),
        (&[CHUNKED, FORWARDED], BURST_LINES),
        (&[CHUNKED, FORWARDED, CLOSE], 2),
    ];
    let paused = cases.map(|(headers, count)| {
        let (socket, mut responses) = send_lines(&server, &session, headers, count);
        assert_eq!(responses.nth(count - 1).unwrap()["status"], "accepted");
        (socket, responses, count)
    });

    // The pauses last for longer than this stream's.
    await_stall(&server, &session, &[CHUNKED, FORWARDED, CLOSE]);

    for (mut socket, mut responses, count) in paused {
        socket.write_all(b"0\r\n\r\n").unwrap();
        let end = json!({ "type": "end", "accepted": count, "duplicates": 0, "rejected": 0 });
        assert_eq!(responses.next().unwrap(), end);
    }
}

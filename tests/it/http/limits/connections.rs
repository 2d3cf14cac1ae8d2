//! Tests of the timeouts and limits that protect a server process from stalled connections.

use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};

use crate::support::http::client::{get, post_json};
use crate::support::http::connections::{
    PARTIAL_HEADERS, UPDATE, authenticated, connect, connect_from, fetch, stalled,
};
use crate::support::http::process::{OPERATOR_KEY, Process};
use crate::support::http::systems::IDENTITY;
use crate::support::http::tls::{Certificate, tunnel};
use crate::support::wait::eventually;

#[track_caller]
fn assert_closed(mut socket: &TcpStream) {
    let read = socket.read_to_end(&mut vec![]).map_err(|error| error.kind());
    assert!(matches!(read, Ok(_) | Err(ErrorKind::ConnectionReset)), "{read:?}");
}

/// Checks that connections with incomplete headers are closed, but not idle ones or streams.
fn check_header_timeout(server: SocketAddr) {
    let session = post_json(server, "/api/v1/sessions", IDENTITY).json();
    let session = format!("/api/v1/sessions/{}", session["session_id"].as_str().unwrap());
    let mut frames = get(server, &format!("{session}/stream")).frames();
    let mut idle = connect(server);
    fetch(&mut idle, "/livez", "");

    let mut first = connect(server);
    first.write_all(PARTIAL_HEADERS).unwrap();
    let second = stalled(connect(server));
    let mut trickling = stalled(connect(server));
    eventually("a connection that sends one byte at a time is closed", || {
        trickling.write_all(b"x").err()
    });
    assert_closed(&first);
    assert_closed(&second);

    // The older connections have outlived the timeout.
    fetch(&mut idle, "/livez", "");
    assert_eq!(post_json(server, &format!("{session}/costs"), UPDATE).status / 100, 2);
    assert!(frames.any(|frame| frame["settled_version"] == 1));
}

#[test]
fn incomplete_headers_time_out_on_every_request() {
    let server = Process::start(&["--store", "none", "--header-timeout", "1s"]);
    check_header_timeout(server.address);
}

#[test]
fn incomplete_headers_and_handshakes_time_out_with_tls() {
    let certificate = Certificate::first();
    let flags = ["--store", "none", "--header-timeout", "1s"];
    let server = Process::start(&[flags, certificate.args()].concat());
    let mut handshake = connect(server.address);
    // The start of a TLS handshake record.
    handshake.write_all(&[22, 3, 1]).unwrap();
    check_header_timeout(tunnel(server.address, &certificate));
    assert_closed(&handshake);
}

#[test]
fn incomplete_pipelined_headers_time_out() {
    let server = Process::start(&["--store", "none", "--keep-alive", "300ms"]);
    let mut socket = connect(server.address);
    socket.write_all(&[PARTIAL_HEADERS, b"no\r\n\r\n", PARTIAL_HEADERS].concat()).unwrap();
    assert_closed(&socket);
}

/// The parts of HTTP/2 (RFC 9113) that the next test needs.
mod http2 {
    pub(super) const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
    /// The headers of `GET http://localhost/livez`, encoded with HPACK.
    pub(super) const GET_LIVEZ: &[u8] = b"\x82\x86\x04\x06/livez\x01\x09localhost";

    // Frame types.
    pub(super) const DATA: u8 = 0;
    pub(super) const HEADERS: u8 = 1;
    pub(super) const SETTINGS: u8 = 4;
    pub(super) const PING: u8 = 6;

    // Flags.
    pub(super) const ACK: u8 = 0b001;
    pub(super) const END_STREAM: u8 = 0b001;
    pub(super) const END_HEADERS: u8 = 0b100;

    /// Encodes a frame of fewer than 256 bytes. Stream 0 is the connection itself.
    pub(super) fn frame(kind: u8, flags: u8, stream: u8, payload: &[u8]) -> Vec<u8> {
        let head = [0, 0, payload.len() as u8, kind, flags, 0, 0, 0, stream];
        [&head[..], payload].concat()
    }
}

#[test]
fn http2_pings_do_not_keep_a_connection_without_requests_open() {
    let server = Process::start(&["--store", "none", "--keep-alive", "1s"]);
    let mut socket = connect(server.address);
    let settings = http2::frame(http2::SETTINGS, 0, 0, b"");
    let flags = http2::END_STREAM | http2::END_HEADERS;
    let request = http2::frame(http2::HEADERS, flags, 1, http2::GET_LIVEZ);
    socket.write_all(&[http2::PREFACE.to_vec(), settings, request].concat()).unwrap();

    let mut head = [0_u8; 9];
    let mut pings = 0;
    let mut body = vec![];
    while socket.read_exact(&mut head).is_ok() {
        let length = u16::from_be_bytes([head[1], head[2]]);
        let kind = head[3];
        let mut payload = vec![0; usize::from(length)];
        socket.read_exact(&mut payload).unwrap();

        if kind == http2::DATA {
            body.extend(payload);
        } else if kind == http2::PING {
            pings += 1;
            assert!(pings < 10, "the connection should have been closed");
            // The server may be closing the connection.
            let _ = socket.write_all(&http2::frame(http2::PING, http2::ACK, 0, &payload));
        }
    }

    assert_eq!(body, b"yes\n");
    assert_closed(&socket);
}

#[test]
fn connections_per_address_are_limited_except_for_trusted_proxies() {
    let server = Process::start_with_shell_prelude(
        &format!("export WEIR_KEY={OPERATOR_KEY} WEIR_MAX_CONNECTIONS_PER_ADDRESS=3"),
        &["--store", "none", "--header-timeout", "60s", "--trusted-proxy", "127.0.0.3"],
    );
    let from = |host: u8| connect_from([127, 0, 0, host], server.address);

    // The stalled connections of an address give way to its new ones.
    let strangers = [(); 3].map(|()| stalled(from(2)));
    let clients = [(); 3].map(|()| authenticated(from(2)));
    for stranger in &strangers {
        assert_closed(stranger);
    }

    // The trusted proxy has no limit, and another address has a limit of its own.
    let _proxied = [(); 10].map(|()| authenticated(from(3))).map(authenticated);
    authenticated(from(4));

    // An idle connection gives way, and a busy one does not.
    let [first, idle, third] = clients;
    let _busy = [first, third].map(uploading);
    let _newcomer = uploading(from(2));
    assert_closed(&idle);
    assert_closed(&from(2));
}

/// Starts an update stream, and waits for the response to begin.
fn uploading(mut socket: TcpStream) -> TcpStream {
    let head = format!(
        "POST /api/v1/swarm/costs HTTP/1.1\r\nhost: localhost\r\ntransfer-encoding: chunked\r\n\
         authorization: Bearer {OPERATOR_KEY}\r\ncontent-type: application/x-ndjson\r\n\r\n\
         3\r\n{{}}\n\r\n"
    );
    socket.write_all(head.as_bytes()).unwrap();
    let mut status = [0; 12];
    socket.read_exact(&mut status).unwrap();
    assert_eq!(&status, b"HTTP/1.1 200");
    socket
}

#[test]
fn idle_authenticated_connections_block_no_probe_or_client() {
    let server = Process::start_with_shell_prelude(
        &format!("ulimit -n 256; export WEIR_KEY={OPERATOR_KEY}"),
        &["--store", "none"],
    );
    let _idle = [(); 200].map(|()| authenticated(connect(server.address)));
    assert_eq!(get(server.address, "/livez").status, 200);
}

#[test]
fn localhost_is_not_limited_without_authentication() {
    let server = Process::start(&["--store", "none", "--max-connections-per-address", "1"]);
    for mut socket in [(); 5].map(|()| connect(server.address)) {
        fetch(&mut socket, "/livez", "");
    }
}

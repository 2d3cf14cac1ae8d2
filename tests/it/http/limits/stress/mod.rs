//! Tests of the server against well-known failure modes: hostile clients and resource exhaustion.

mod randomized;
mod store_failures;

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Barrier;
use std::time::Duration;

use serde_json::{Value, json};
use weir_runtime::clock::Clock;

use crate::support::http::client::{get, post_json};
use crate::support::http::process::{Process, limit_file_size};
use crate::support::http::server::TestServer;
use crate::support::http::systems::poisson;
use crate::support::http::websocket::client::Socket;

/// Returns the resident set size of a process, in bytes.
fn resident_bytes(process: &Process) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{}/status", process.id())).unwrap();
    let line = status.lines().find(|line| line.starts_with("VmRSS:")).unwrap();
    1024 * line.split_whitespace().nth(1).unwrap().parse::<u64>().unwrap()
}

/// Opens a live session and returns its path.
fn open(address: SocketAddr, system: &Value) -> String {
    let opened = post_json(address, "/api/v1/sessions?wait_ms=10000", &system.to_string());
    assert_eq!(opened.status, 201);
    opened.header("location").unwrap().to_owned()
}

#[test]
fn declared_but_unsent_body_uses_no_memory() {
    const CONNECTIONS: usize = 1_000;
    let server = Process::start(&["--store", "none"]);
    assert_eq!(get(server.address, "/api/v1/health").status, 200);
    let before = resident_bytes(&server);

    let connections: Vec<TcpStream> = (0..CONNECTIONS)
        .map(|_| {
            let mut socket = TcpStream::connect(server.address).unwrap();
            let head = format!(
                "POST /api/v1/solve-stream HTTP/1.1\r\nhost: {}\r\ncontent-type: application/json\r\n\
                 content-length: {}\r\n\r\n{{",
                server.address,
                50 << 20
            );
            socket.write_all(head.as_bytes()).unwrap();
            socket
        })
        .collect();

    // By the time its threads have served these requests, the server has read all of the request
    // heads above.
    for _ in 0..10 {
        assert_eq!(get(server.address, "/api/v1/health").status, 200);
    }
    let growth = resident_bytes(&server).saturating_sub(before);
    assert!(growth < 64 << 20, "{growth} bytes for {CONNECTIONS} connections");
    drop(connections);
}

/// Sends `first`, then `more` at short intervals until the response contains `expected`.
fn trickle(mut socket: TcpStream, first: &[u8], more: &[u8], expected: &[u8]) {
    socket.write_all(first).unwrap();
    socket.set_read_timeout(Some(Duration::from_millis(100))).unwrap();
    let clock = Clock::system();
    let mut buffer = vec![0; 4_096];
    let mut received = vec![];
    let start = clock.now();
    while memchr::memmem::find(&received, expected).is_none() {
        // Writes may fail once the server has responded.
        let _ = socket.write_all(more);
        if let Ok(bytes) = socket.read(&mut buffer) {
            received.extend_from_slice(&buffer[..bytes]);
        }
        assert!(
            clock.now().since(start) < Duration::from_secs(15),
            "the server did not time out; received: {}",
            received.escape_ascii()
        );
    }
}

#[test]
fn trickled_input_times_out_on_every_transport() {
    let server =
        TestServer::with_config(|http, _| http.body_idle_timeout = Duration::from_millis(600));
    let request = |path: &str, headers: &str| {
        format!("POST {path} HTTP/1.1\r\nhost: {}\r\n{headers}\r\n\r\n", server.address)
    };
    let connect = || TcpStream::connect(server.address).unwrap();
    let timeout = b"/problems/body-timeout";
    let body = "content-type: application/json\r\ncontent-length: 1000000";
    trickle(connect(), request("/api/v1/solve-stream", body).as_bytes(), b" ", timeout);

    let padding = [b' '; 40_000];
    let lines = "content-type: application/x-ndjson\r\ntransfer-encoding: chunked";
    let mut first = request("/api/v1/swarm/costs", lines).into_bytes();
    first.extend(format!("{:x}\r\n", padding.len()).into_bytes());
    first.extend(padding);
    first.extend(b"\r\n");
    trickle(connect(), &first, b"1\r\n \r\n", timeout);

    // Header of a 1,000,000-byte text frame with a zero mask.
    let head = [0x81, 0xFF, 0, 0, 0, 0, 0, 0x0F, 0x42, 0x40, 0, 0, 0, 0];
    let policy_violation: u16 = 1008;
    trickle(
        Socket::open(server.address).into_stream(),
        &[&head, &padding[..]].concat(),
        b" ",
        &policy_violation.to_be_bytes(),
    );
}

#[test]
fn verify_succeeds_right_after_b_becomes_zero() {
    let server = TestServer::start();
    let session = open(
        server.address,
        &json!({"matrix": [[2, -1], [-1, 2]], "vector": [1, 1], "options": {"live": true}}),
    );
    let id = session.rsplit('/').next().unwrap();
    for round in 0..40 {
        let value = f64::from(round % 2);
        let updates = [0, 1].map(|index| json!({"index": index, "new_value": value}));
        let path = format!("{session}/costs");
        assert_eq!(
            post_json(server.address, &path, &json!({"b_updates": updates}).to_string()).status,
            200
        );
        let check = json!({"session_id": id, "exhaustive": true}).to_string();
        assert_eq!(post_json(server.address, "/api/v1/verify", &check).status, 200);
    }
}

#[test]
fn unneeded_body_is_not_read_to_the_end() {
    let server = TestServer::with_config(|http, _| http.max_body_bytes = 1 << 20);
    // The cases: body too large, unsupported media type, unknown endpoint, and an endpoint that
    // takes no body.
    for (request_line, kind) in [
        ("POST /api/v1/solve-stream", "json"),
        ("POST /api/v1/solve-stream", "pdf"),
        ("POST /api/v1/nothing", "json"),
        ("GET /api/v1/health", "json"),
    ] {
        let mut socket = TcpStream::connect(server.address).unwrap();
        let head = format!(
            "{request_line} HTTP/1.1\r\nhost: {}\r\ncontent-type: application/{kind}\r\n\
             transfer-encoding: chunked\r\n\r\n",
            server.address
        );
        socket.write_all(head.as_bytes()).unwrap();
        let chunk = format!("100000\r\n{}\r\n", " ".repeat(1 << 20));
        // Socket buffers plus one second of transfer amount to far less than 100 GB.
        let sent = (0..100_000).take_while(|_| socket.write_all(chunk.as_bytes()).is_ok()).count();
        assert!(sent < 100_000, "the server read 100 GB for {request_line}");
    }
}

#[test]
fn incomplete_messages_do_not_exhaust_body_budget() {
    let server = TestServer::with_config(|http, _| {
        http.max_body_bytes = 1 << 20;
        http.max_total_body_bytes = 4 << 20;
    });

    let upgrade = "GET /ws/solver HTTP/1.1\r\nhost: localhost\r\nconnection: upgrade\r\nupgrade: websocket\r\n\
                   sec-websocket-version: 13\r\nsec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n";
    let sockets = (0..20).map(|_| {
        let mut socket = TcpStream::connect(server.address).unwrap();
        socket.write_all(upgrade.as_bytes()).unwrap();
        let mut response = [0; 1_024];
        assert!(socket.read(&mut response).unwrap() > 0);
        // Send a ping and the first byte of a 1,000,000-byte text frame together. The pong shows
        // that the server has received both.
        socket.write_all(b"\x89\x80\0\0\0\0\x81\xff\0\0\0\0\0\x0f\x42\x40\0\0\0\0 ").unwrap();
        assert!(socket.read(&mut response).unwrap() > 0);
        socket
    });
    let _sockets: Vec<_> = sockets.collect();

    let system = json!({"matrix": [[4, 1], [1, 3]], "vector": [1, 2]}).to_string();
    assert_eq!(post_json(server.address, "/api/v1/sessions", &system).status, 201);

    // HTTP bodies that lack only their last byte must not block small requests either.
    let bodies = (0..5).map(|_| {
        let mut socket = TcpStream::connect(server.address).unwrap();
        let head = "POST /api/v1/sessions HTTP/1.1\r\nhost: localhost\r\n\
                    content-type: application/json\r\ncontent-length: 1000000\r\n\r\n";
        socket.write_all(head.as_bytes()).unwrap();
        socket.write_all(&[b' '; 999_999]).unwrap();
        socket
    });
    let _bodies: Vec<_> = bodies.collect();
    assert_eq!(post_json(server.address, "/api/v1/sessions", &system).status, 201);
}

#[test]
fn http_1_0_response_is_not_chunked() {
    let server = TestServer::start();
    let mut socket = TcpStream::connect(server.address).unwrap();
    let system = r#"{"matrix": [[4, 1], [1, 3]], "vector": [1, 2]}"#;
    let request = format!(
        "POST /api/v1/solve-stream HTTP/1.0\r\ncontent-type: application/json\r\ncontent-length: {}\r\n\r\n{system}",
        system.len()
    );
    socket.write_all(request.as_bytes()).unwrap();
    let mut response = String::new();
    socket.read_to_string(&mut response).unwrap();
    let (head, body) = response.split_once("\r\n\r\n").unwrap();
    assert!(!head.contains("transfer-encoding"), "{head}");
    let last: Value = serde_json::from_str(body.lines().last().unwrap()).unwrap();
    assert_eq!(last["type"], "end", "{body}");
}

#[test]
fn large_solutions_do_not_block_other_requests() {
    const SUBSCRIBERS: usize = 60;
    /// Bytes that each subscriber reads: less than one solution of 90,000 unknowns.
    const BYTES: usize = 1_350_000;

    let server = Process::start(&["--store", "none"]);
    let options = json!({"live": true, "max_x_partial_entries": "all"});
    let system = poisson(300, "hybrid", options);
    let opened = post_json(server.address, "/api/v1/sessions?wait_ms=20000", &system);
    let request = format!(
        "GET {}/stream HTTP/1.1\r\nhost: localhost\r\n\r\n",
        opened.header("location").unwrap()
    );

    let address = server.address;
    let barrier = Barrier::new(SUBSCRIBERS + 1);
    let subscribe = || {
        let mut socket = TcpStream::connect(address).unwrap();
        barrier.wait();
        socket.write_all(request.as_bytes()).unwrap();
        let mut chunk = vec![0; 1 << 16];
        let mut bytes = 0;
        while bytes < BYTES {
            bytes += socket.read(&mut chunk).unwrap();
        }
    };

    // Health checks must interleave with the solutions, however slow the machine is.
    let mut health_checks = 0;
    std::thread::scope(|scope| {
        let subscribers: Vec<_> = (0..SUBSCRIBERS).map(|_| scope.spawn(subscribe)).collect();
        barrier.wait();
        while !subscribers.iter().all(|subscriber| subscriber.is_finished()) {
            assert_eq!(get(address, "/api/v1/health").status, 200);
            health_checks += 1;
        }
    });

    assert!(
        health_checks >= 8,
        "too few health checks ({health_checks}) while {SUBSCRIBERS} subscribers were served"
    );
}

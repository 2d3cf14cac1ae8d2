//! Tests of the server against well-known failure modes: hostile clients, resource exhaustion and
//! storage failures.

mod randomized;

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Barrier;
use std::time::Duration;

use rustix::process::{Pid, Resource, Rlimit, Signal, getrlimit, prlimit};
use serde_json::{Value, json};
use weir_runtime::clock::Clock;

use crate::support::http::client::{get, post_json, request};
use crate::support::http::process::Process;
use crate::support::http::server::TestServer;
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

fn post_update(address: SocketAddr, session: &str, update: &Value) -> (u16, Value) {
    let path = format!("{session}/costs?wait_ms=10000");
    let response = post_json(address, &path, &update.to_string());
    (response.status, response.json())
}

fn solution(address: SocketAddr, session: &str) -> Value {
    get(address, &format!("{session}/solution?settled=1")).json()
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

/// Sends `first`, then `more` at short intervals until the response contains `code`.
fn trickle(mut socket: TcpStream, first: &[u8], more: &[u8], code: &[u8]) {
    socket.write_all(first).unwrap();
    socket.set_read_timeout(Some(Duration::from_millis(100))).unwrap();
    let clock = Clock::system();
    let mut buffer = vec![0; 4_096];
    let mut received = vec![];
    let start = clock.now();
    while memchr::memmem::find(&received, code).is_none() {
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
    first.extend([b"9c40\r\n", &padding[..], b"\r\n"].concat());
    trickle(connect(), &first, b"1\r\n \r\n", timeout);

    // Header of a 1,000,000-byte text frame with a zero mask.
    let head = [0x81, 0xFF, 0, 0, 0, 0, 0, 0x0F, 0x42, 0x40, 0, 0, 0, 0];
    trickle(
        Socket::open(server.address).into_stream(),
        &[&head, &padding[..]].concat(),
        b" ",
        &1008_u16.to_be_bytes(),
    );
}

#[test]
fn temporarily_singular_session_survives_restart() {
    let dir = tempfile::tempdir().unwrap();
    let store = dir.path().join("store");
    let args = ["--durability", "sync", "--store", store.to_str().unwrap()];
    let mut server = Process::start(&args);
    let system = json!({
        "matrix": [[4, 1, 0], [1, 3, 0], [0, 0, 5]], "vector": [1, 2, 10], "options": {"live": true}
    });
    let sessions: Vec<String> = (0..3).map(|_| open(server.address, &system)).collect();
    let set = |value: f64| json!({"matrix_updates": [{"row": 2, "col": 2, "new_value": value}]});
    assert_eq!(post_update(server.address, &sessions[0], &set(0.0)).0, 200);
    // Set the whole matrix to zero in one session, and to nearly zero in another.
    let set_all = |value: f64| {
        let positions = [(0, 0), (0, 1), (1, 0), (1, 1), (2, 2)];
        let updates =
            positions.map(|(row, col)| json!({"row": row, "col": col, "new_value": value}));
        json!({"matrix_updates": updates, "b_updates": [{"index": 0, "new_value": value}]})
    };
    assert_eq!(post_update(server.address, &sessions[1], &set_all(0.0)).0, 200);
    assert_eq!(post_update(server.address, &sessions[2], &set_all(1e-200)).0, 200);
    // A value that is invalid in a new session is also invalid in an update, which is rejected as a
    // whole.
    let (status, problem) = post_update(
        server.address,
        &sessions[0],
        &json!({"b_updates": [{"index": 0, "new_value": 1e101}]}),
    );
    assert_eq!((status, &problem["errors"][0]["pointer"]), (422, &json!("/b_updates/0/new_value")));
    server.signal(Signal::TERM);
    assert!(server.wait().unwrap().success());

    let server = Process::start(&args);
    for session in &sessions {
        let (status, response) = post_update(server.address, session, &set(5.0));
        assert_eq!(status, 200, "{response}");
    }
    let found = solution(server.address, &sessions[0]);
    assert_eq!((&found["settled"], &found["x"][2]), (&json!(true), &json!(2.0)), "{found}");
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

/// Limits the size of the files that the server writes. `None` restores the hard limit.
fn limit_file_size(server: &Process, bytes: Option<u64>) {
    let pid = Pid::from_raw(server.id().cast_signed()).unwrap();
    let maximum = getrlimit(Resource::Fsize).maximum;
    prlimit(Some(pid), Resource::Fsize, Rlimit { current: bytes.or(maximum), maximum }).unwrap();
}

#[test]
fn durability_recovers_after_full_disk() {
    let dir = tempfile::tempdir().unwrap();
    let store = dir.path().join("store");
    let args = ["--durability", "sync", "--store", store.to_str().unwrap()];
    let mut server = Process::start(&args);
    let system = |size: f64| json!({"matrix": [[size, -1], [-1, size]], "vector": [1, 1], "options": {"live": true}});
    let session = open(server.address, &system(2.0));
    let add = json!({"delta_costs": {"indices": [0], "values": [1.0]}});
    let mut update_count = 0.0;
    let durability =
        |response: &Value| response["durability"].as_str().unwrap_or_default().to_owned();

    // A session that is too large to persist must not affect the others.
    limit_file_size(&server, Some(100_000));
    let large = crate::support::http::systems::poisson(120, "hybrid", json!({"live": true}));
    assert_eq!(post_json(server.address, "/api/v1/sessions", &large).status, 201);
    for _ in 0..20 {
        assert_eq!(durability(&post_update(server.address, &session, &add).1), "durable");
        update_count += 1.0;
    }

    limit_file_size(&server, Some(0));
    for _ in 0..20 {
        let (status, response) = post_update(server.address, &session, &add);
        assert_eq!((status, durability(&response).as_str()), (200, "not_durable"), "{response}");
        update_count += 1.0;
    }

    limit_file_size(&server, None);
    let clock = Clock::system();
    let start = clock.now();
    loop {
        let (_, response) = post_update(server.address, &session, &add);
        update_count += 1.0;
        if durability(&response) == "durable" {
            break;
        }
        assert!(
            clock.now().since(start) < Duration::from_secs(60),
            "durability did not recover: {response}"
        );
    }

    server.signal(Signal::TERM);
    assert!(server.wait().unwrap().success());
    let server = Process::start(&args);
    let found = solution(server.address, &session);
    // x = [2 1; 1 2] b / 3
    let expected = (2.0 * (1.0 + update_count) + 1.0) / 3.0;
    assert!(
        (found["x"][0].as_f64().unwrap() - expected).abs() < 1e-6,
        "expected {expected}, found {found}"
    );
}

#[test]
fn removed_store_files_are_reported_and_rewritten() {
    let dir = tempfile::tempdir().unwrap();
    let store = dir.path().join("store");
    let server = Process::start(&["--durability", "sync", "--store", store.to_str().unwrap()]);
    let system = json!({"matrix": [[4, 1], [1, 3]], "vector": [1, 2], "options": {"live": true}});
    let session = open(server.address, &system);
    let add = json!({"delta_costs": {"indices": [0], "values": [1]}});
    let durability = || post_update(server.address, &session, &add).1["durability"].clone();
    assert_eq!(durability(), "durable");
    let clock = Clock::system();
    let limit = Duration::from_secs(60);
    let await_durable = || {
        let start = clock.now();
        while durability() != "durable" {
            assert!(clock.now().since(start) < limit, "durability did not recover");
        }
    };
    std::fs::remove_file(store.join("journal-0")).unwrap();
    assert_eq!(durability(), "not_durable");
    await_durable();

    // Unlike a removal, this is atomic, and so cannot collide with a compaction.
    std::fs::rename(&store, dir.path().join("moved")).unwrap();
    assert_eq!(durability(), "not_durable");
    assert_eq!(get(server.address, "/api/v1/health").json()["status"], "degraded");
    std::fs::create_dir(&store).unwrap();
    await_durable();

    drop(server);
    let server = Process::start(&["--store", store.to_str().unwrap()]);
    assert_eq!(get(server.address, &session).status, 200);
}

#[test]
fn idle_connections_leave_file_descriptors_for_the_store() {
    const FILES: usize = 200;
    let dir = tempfile::tempdir().unwrap();
    let store = dir.path().to_str().unwrap();
    let server = Process::start_with_shell_prelude(
        &format!("ulimit -n {FILES}"),
        &["--durability", "sync", "--store", store],
    );
    let system = json!({"matrix": [[4, 1], [1, 3]], "vector": [1, 2], "options": {"live": true}});
    let session = open(server.address, &system);

    let mut sender = TcpStream::connect(server.address).unwrap();
    let body = r#"{"delta_costs": {"indices": [0], "values": [1]}}"#;
    let request = format!(
        "POST {session}/costs HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json\r\n\
         content-length: {}\r\n\r\n{body}",
        body.len()
    );

    let mut idle = vec![];
    for _ in 0..20 {
        idle.extend((0..2 * FILES / 20).map(|_| TcpStream::connect(server.address).unwrap()));
        sender.write_all(request.as_bytes()).unwrap();
        let mut response = vec![0; 4_096];
        let read = sender.read(&mut response).unwrap();
        let response = String::from_utf8_lossy(&response[..read]);
        assert!(
            response.contains(r#""durability":"durable""#),
            "{response} (idle connections: {})",
            idle.len()
        );
    }
}

#[test]
fn subscriber_reconnecting_after_restart_receives_gap() {
    let dir = tempfile::tempdir().unwrap();
    let store = dir.path().join("store");
    // The history is too small to hold all frames since the restart.
    let args = ["--store", store.to_str().unwrap(), "--history-size", "1KiB"];
    let mut server = Process::start(&args);
    let system = json!({"matrix": [[4, 1], [1, 3]], "vector": [1, 2], "options": {"live": true}});
    let session = open(server.address, &system);
    let stream = get(server.address, &format!("{session}/stream"));
    server.signal(Signal::TERM);
    let last = stream.frames().last().unwrap();
    assert_eq!(last["reason"], "draining");
    assert!(server.wait().unwrap().success());

    let server = Process::start(&args);
    let add = json!({"delta_costs": {"indices": [0], "values": [1]}});
    let update_count = 3;
    for _ in 0..update_count {
        assert_eq!(post_update(server.address, &session, &add).0, 200);
    }
    let id = format!("{}:{}", session.rsplit('/').next().unwrap(), last["sequence"]);
    let request_line = format!("GET {session}/stream");
    let mut frames =
        request(server.address, &request_line, &[("last-event-id", &id)], b"").frames();
    // Every sequence number belongs either to a frame or to a gap.
    let mut seen = vec![];
    let mut snapshot = Value::Null;
    let gap = loop {
        let frame = frames.next().unwrap();
        match frame["type"].as_str().unwrap() {
            "gap" => break frame,
            "snapshot" => snapshot = frame,
            _ => seen.push(frame["sequence"].as_u64().unwrap()),
        }
    };
    assert_eq!(gap["from_sequence"], seen[0], "{gap}");
    assert!(gap["continues_after"].as_u64() >= seen.last().copied(), "{gap}");
    // x = [3 -1; -1 4] b / 11
    let expected = (3.0 * f64::from(1 + update_count) - 2.0) / 11.0;
    assert!((snapshot["x"][0].as_f64().unwrap() - expected).abs() < 1e-6, "{snapshot}");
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
    let system = crate::support::http::systems::poisson(300, "hybrid", options);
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

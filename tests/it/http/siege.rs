//! What a hostile network and a bad day have done to servers of this kind: each once more, against the built binary.

mod drawn;

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::process::Command;
use std::sync::Barrier;
use std::time::Duration;

use serde_json::{Value, json};
use weir::runtime::clock::Clock;

use crate::http::client::{get, post_json, request};
use crate::http::process::Process;
use crate::http::server::TestServer;
use crate::http::websocket::client::Socket;

/// Bytes that a process has in memory.
fn resident_bytes(process: &Process) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{}/status", process.id())).unwrap();
    let line = status.lines().find(|line| line.starts_with("VmRSS:")).unwrap();
    1024 * line.split_whitespace().nth(1).unwrap().parse::<u64>().unwrap()
}

/// Opens a live session; its address.
fn open(address: SocketAddr, system: &Value) -> String {
    let opened = post_json(address, "/api/v1/sessions?wait_ms=10000", &system.to_string());
    assert_eq!(opened.status, 201);
    opened.header("location").unwrap().to_owned()
}

fn change(address: SocketAddr, session: &str, update: &Value) -> (u16, Value) {
    let path = format!("{session}/costs?wait_ms=10000");
    let response = post_json(address, &path, &update.to_string());
    (response.status, response.json())
}

fn solution(address: SocketAddr, session: &str) -> Value {
    get(address, &format!("{session}/solution?settled=1")).json()
}

#[test]
fn what_is_announced_and_not_sent_takes_no_memory() {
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
    // It has read all of them when it answers the next on as many threads.
    for _ in 0..10 {
        assert_eq!(get(server.address, "/api/v1/health").status, 200);
    }
    let grown = resident_bytes(&server).saturating_sub(before);
    assert!(grown < 64 << 20, "{grown} bytes for {CONNECTIONS} connections");
    drop(connections);
}

/// Sends `first`, then `more` again and again, never idle for long, until the response contains `code`.
fn trickle(mut socket: TcpStream, first: &[u8], more: &[u8], code: &[u8]) {
    socket.write_all(first).unwrap();
    socket.set_read_timeout(Some(Duration::from_millis(100))).unwrap();
    let (clock, mut answer, mut said) = (Clock::system(), vec![0; 4_096], vec![]);
    let begun = clock.now();
    while memchr::memmem::find(&said, code).is_none() {
        // What comes after the answer may be refused.
        let _ = socket.write_all(more);
        if let Ok(bytes) = socket.read(&mut answer) {
            said.extend_from_slice(&answer[..bytes]);
        }
        assert!(
            clock.now().since(begun) < Duration::from_secs(15),
            "no timeout: {}",
            said.escape_ascii()
        );
    }
}

#[test]
fn what_trickles_is_ended_whatever_it_comes_by() {
    let server = TestServer::with(|http, _| http.body_idle_limit = Duration::from_millis(600));
    let request = |path: &str, headers: &str| {
        format!("POST {path} HTTP/1.1\r\nhost: {}\r\n{headers}\r\n\r\n", server.address)
    };
    let connect = || TcpStream::connect(server.address).unwrap();
    let timeout = b"/problems/body-timeout";
    let body = "content-type: application/json\r\ncontent-length: 1000000";
    trickle(connect(), request("/api/v1/solve-stream", body).as_bytes(), b" ", timeout);

    let held = [b' '; 40_000];
    let lines = "content-type: application/x-ndjson\r\ntransfer-encoding: chunked";
    let mut first = request("/api/v1/swarm/costs", lines).into_bytes();
    first.extend([b"9c40\r\n", &held[..], b"\r\n"].concat());
    trickle(connect(), &first, b"1\r\n \r\n", timeout);

    // A text of a million bytes, masked with zeros.
    let head = [0x81, 0xFF, 0, 0, 0, 0, 0, 0x0F, 0x42, 0x40, 0, 0, 0, 0];
    trickle(
        Socket::open(server.address).into_stream(),
        &[&head, &held[..]].concat(),
        b" ",
        &1008_u16.to_be_bytes(),
    );
}

#[test]
fn a_session_that_is_singular_for_the_moment_outlasts_its_server() {
    let folder = tempfile::tempdir().unwrap();
    let store = folder.path().join("store");
    let arguments = ["--durability", "sync", "--store", store.to_str().unwrap()];
    let mut server = Process::start(&arguments);
    let system = json!({
        "matrix": [[4, 1, 0], [1, 3, 0], [0, 0, 5]], "vector": [1, 2, 10], "options": {"live": true}
    });
    let sessions: Vec<String> = (0..3).map(|_| open(server.address, &system)).collect();
    let set = |value: f64| json!({"matrix_updates": [{"row": 2, "col": 2, "new_value": value}]});
    assert_eq!(change(server.address, &sessions[0], &set(0.0)).0, 200);
    // All of it vanishes, and almost all.
    let all = |value: f64| {
        let places = [(0, 0), (0, 1), (1, 0), (1, 1), (2, 2)];
        let updates = places.map(|(row, col)| json!({"row": row, "col": col, "new_value": value}));
        json!({"matrix_updates": updates, "rhs_updates": [{"index": 0, "new_value": value}]})
    };
    assert_eq!(change(server.address, &sessions[1], &all(0.0)).0, 200);
    assert_eq!(change(server.address, &sessions[2], &all(1e-200)).0, 200);
    // What could not be opened is not accepted either, and nothing of it counts.
    let (status, problem) = change(
        server.address,
        &sessions[0],
        &json!({"rhs_updates": [{"index": 0, "new_value": 1e31}]}),
    );
    assert_eq!(
        (status, &problem["errors"][0]["pointer"]),
        (422, &json!("/rhs_updates/0/new_value"))
    );
    server.signal("-TERM");
    assert!(server.wait().unwrap().success());

    let server = Process::start(&arguments);
    for session in &sessions {
        let (status, answer) = change(server.address, session, &set(5.0));
        assert_eq!(status, 200, "{answer}");
    }
    let found = solution(server.address, &sessions[0]);
    assert_eq!((&found["settled"], &found["x"][2]), (&json!(true), &json!(2.0)), "{found}");
}

#[test]
fn a_check_of_costs_that_have_just_become_zero_is_answered() {
    let server = TestServer::start();
    let session = open(
        server.address,
        &json!({"matrix": [[2, -1], [-1, 2]], "vector": [1, 1], "options": {"live": true}}),
    );
    let id = session.rsplit('/').next().unwrap();
    for turn in 0..40 {
        let value = f64::from(turn % 2);
        let updates = [0, 1].map(|index| json!({"index": index, "new_value": value}));
        let path = format!("{session}/costs");
        assert_eq!(
            post_json(server.address, &path, &json!({"rhs_updates": updates}).to_string()).status,
            200
        );
        let check = json!({"session_id": id, "exhaustive": true}).to_string();
        assert_eq!(post_json(server.address, "/api/v1/verify", &check).status, 200);
    }
}

/// No file of the server may be longer than so many bytes, or "unlimited".
fn limit_files(server: &Process, bytes: &str) {
    let limit = format!("--fsize={bytes}:unlimited");
    let done = Command::new("prlimit").args(["--pid", &server.id().to_string(), &limit]).status();
    assert!(done.unwrap().success());
}

#[test]
fn a_disk_that_was_full_keeps_everything_again_when_it_is_not() {
    let folder = tempfile::tempdir().unwrap();
    let store = folder.path().join("store");
    let arguments = ["--durability", "sync", "--store", store.to_str().unwrap()];
    let mut server = Process::start(&arguments);
    let system = |size: f64| json!({"matrix": [[size, -1], [-1, size]], "vector": [1, 1], "options": {"live": true}});
    let session = open(server.address, &system(2.0));
    let add = json!({"delta_costs": {"indices": [0], "values": [1.0]}});
    let mut changes = 0.0;
    let durability = |answer: &Value| answer["durability"].as_str().unwrap_or_default().to_owned();
    // One that finds no room is no harm to others.
    limit_files(&server, "100000");
    let large = crate::http::systems::poisson(120, "hybrid", json!({"live": true}));
    assert_eq!(post_json(server.address, "/api/v1/sessions", &large).status, 201);
    for _ in 0..20 {
        assert_eq!(durability(&change(server.address, &session, &add).1), "durable");
        changes += 1.0;
    }
    limit_files(&server, "0");
    for _ in 0..20 {
        let (status, answer) = change(server.address, &session, &add);
        assert_eq!((status, durability(&answer).as_str()), (200, "not_durable"), "{answer}");
        changes += 1.0;
    }
    limit_files(&server, "unlimited");
    let clock = Clock::system();
    let begun = clock.now();
    loop {
        let (_, answer) = change(server.address, &session, &add);
        changes += 1.0;
        if durability(&answer) == "durable" {
            break;
        }
        assert!(
            clock.now().since(begun) < Duration::from_secs(60),
            "it is never kept again: {answer}"
        );
    }
    server.signal("-TERM");
    assert!(server.wait().unwrap().success());
    let server = Process::start(&arguments);
    let found = solution(server.address, &session);
    // x = [2 1; 1 2] b / 3
    let known = (2.0 * (1.0 + changes) + 1.0) / 3.0;
    assert!((found["x"][0].as_f64().unwrap() - known).abs() < 1e-6, "{known}: {found}");
}

#[test]
fn what_was_removed_from_the_store_is_written_again_or_told() {
    let folder = tempfile::tempdir().unwrap();
    let store = folder.path().join("store");
    let server = Process::start(&["--durability", "sync", "--store", store.to_str().unwrap()]);
    let system = json!({"matrix": [[4, 1], [1, 3]], "vector": [1, 2], "options": {"live": true}});
    let session = open(server.address, &system);
    let add = json!({"delta_costs": {"indices": [0], "values": [1]}});
    let durability = || change(server.address, &session, &add).1["durability"].clone();
    assert_eq!(durability(), "durable");
    let file = store.join(session.rsplit('/').next().unwrap());
    let older = std::fs::read(&file).unwrap();
    assert_eq!(durability(), "durable");
    let (clock, limit) = (Clock::system(), Duration::from_secs(60));
    let await_kept = || {
        let begun = clock.now();
        while durability() != "durable" {
            assert!(clock.now().since(begun) < limit, "it is never kept again");
        }
    };
    std::fs::write(&file, older).unwrap();
    assert_eq!(durability(), "not_durable", "after the file of before");
    await_kept();
    std::fs::remove_file(&file).unwrap();
    assert_eq!(durability(), "not_durable");
    await_kept();
    assert!(file.exists());
    std::fs::remove_dir_all(&store).unwrap();
    assert_eq!(durability(), "not_durable");
    assert_eq!(get(server.address, "/api/v1/health").json()["status"], "degraded");
    std::fs::create_dir(&store).unwrap();
    await_kept();
    assert!(file.exists());
}

#[test]
fn idle_connections_leave_the_store_its_files() {
    const FILES: usize = 200;
    let folder = tempfile::tempdir().unwrap();
    let store = folder.path().to_str().unwrap();
    let server = Process::start_after(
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
        let mut answer = vec![0; 4_096];
        let read = sender.read(&mut answer).unwrap();
        let answer = String::from_utf8_lossy(&answer[..read]);
        assert!(answer.contains(r#""durability":"durable""#), "{answer} beside {}", idle.len());
    }
}

#[test]
fn a_listener_that_comes_back_after_a_restart_is_told_what_it_has_missed() {
    let folder = tempfile::tempdir().unwrap();
    let store = folder.path().join("store");
    // The history is too short for all frames since the restart.
    let arguments = ["--store", store.to_str().unwrap(), "--history-size", "1KiB"];
    let mut server = Process::start(&arguments);
    let system = json!({"matrix": [[4, 1], [1, 3]], "vector": [1, 2], "options": {"live": true}});
    let session = open(server.address, &system);
    let stream = get(server.address, &format!("{session}/stream"));
    server.signal("-TERM");
    let last = stream.frames().last().unwrap();
    assert_eq!(last["reason"], "draining");
    assert!(server.wait().unwrap().success());

    let server = Process::start(&arguments);
    let add = json!({"delta_costs": {"indices": [0], "values": [1]}});
    let changes = 3;
    for _ in 0..changes {
        assert_eq!(change(server.address, &session, &add).0, 200);
    }
    let id = format!("{}:{}", session.rsplit('/').next().unwrap(), last["sequence"]);
    let again = format!("GET {session}/stream");
    let mut frames = request(server.address, &again, &[("last-event-id", &id)], b"").frames();
    // Each number is that of a frame, or in a gap.
    let (mut seen, mut snapshot) = (vec![], Value::Null);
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
    let known = (3.0 * f64::from(1 + changes) - 2.0) / 11.0;
    assert!((snapshot["x"][0].as_f64().unwrap() - known).abs() < 1e-6, "{snapshot}");
}

#[test]
fn a_body_that_nobody_wants_is_not_read_on() {
    let server = TestServer::with(|http, _| http.body_bytes_max = 1 << 20);
    // Too large, of no known type, for nobody, with a question that needs none.
    for (asked, kind) in [
        ("POST /api/v1/solve-stream", "json"),
        ("POST /api/v1/solve-stream", "pdf"),
        ("POST /api/v1/nothing", "json"),
        ("GET /api/v1/health", "json"),
    ] {
        let mut socket = TcpStream::connect(server.address).unwrap();
        let head = format!(
            "{asked} HTTP/1.1\r\nhost: {}\r\ncontent-type: application/{kind}\r\n\
             transfer-encoding: chunked\r\n\r\n",
            server.address
        );
        socket.write_all(head.as_bytes()).unwrap();
        let chunk = format!("100000\r\n{}\r\n", " ".repeat(1 << 20));
        // What buffers take on the way, and what goes through within a second, is far less.
        let sent = (0..100_000).take_while(|_| socket.write_all(chunk.as_bytes()).is_ok()).count();
        assert!(sent < 100_000, "100 GB are read for {asked}");
    }
}

#[test]
fn messages_that_are_announced_and_not_sent_leave_room_for_others() {
    let server = TestServer::with(|http, _| {
        (http.body_bytes_max, http.bodies_bytes_max) = (1 << 20, 4 << 20);
    });
    let upgrade = "GET /ws/solver HTTP/1.1\r\nhost: localhost\r\nconnection: upgrade\r\nupgrade: websocket\r\n\
                   sec-websocket-version: 13\r\nsec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n";
    let sockets = (0..20).map(|_| {
        let mut socket = TcpStream::connect(server.address).unwrap();
        socket.write_all(upgrade.as_bytes()).unwrap();
        let mut answer = [0; 1_024];
        assert!(socket.read(&mut answer).unwrap() > 0);
        // A text of 1,000,000 bytes, of which one comes, and a ping that is not answered before it.
        socket.write_all(b"\x89\x80\0\0\0\0\x81\xff\0\0\0\0\0\x0f\x42\x40\0\0\0\0 ").unwrap();
        assert!(socket.read(&mut answer).unwrap() > 0);
        socket
    });
    let _sockets: Vec<_> = sockets.collect();
    let system = json!({"matrix": [[4, 1], [1, 3]], "vector": [1, 2]}).to_string();
    assert_eq!(post_json(server.address, "/api/v1/sessions", &system).status, 201);
    // Nor do bodies that come but for their end keep small ones out.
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
fn a_client_of_http_1_0_gets_no_chunks() {
    let server = TestServer::start();
    let mut socket = TcpStream::connect(server.address).unwrap();
    let system = r#"{"matrix": [[4, 1], [1, 3]], "vector": [1, 2]}"#;
    let request = format!(
        "POST /api/v1/solve-stream HTTP/1.0\r\ncontent-type: application/json\r\ncontent-length: {}\r\n\r\n{system}",
        system.len()
    );
    socket.write_all(request.as_bytes()).unwrap();
    let mut answer = String::new();
    socket.read_to_string(&mut answer).unwrap();
    let (head, body) = answer.split_once("\r\n\r\n").unwrap();
    assert!(!head.contains("transfer-encoding"), "{head}");
    let last: Value = serde_json::from_str(body.lines().last().unwrap()).unwrap();
    assert_eq!(last["type"], "end", "{body}");
}

#[test]
fn nobody_waits_for_the_solutions_of_others() {
    const LISTENERS: usize = 40;
    /// Less than two solutions of 40,000 unknowns.
    const BYTES: usize = 1_200_000;
    let server = Process::start(&["--store", "none"]);
    let options = json!({"live": true, "max_x_partial_entries": "all"});
    let system = crate::http::systems::poisson(200, "hybrid", options);
    let opened = post_json(server.address, "/api/v1/sessions?wait_ms=20000", &system);
    let request = format!(
        "GET {}/stream HTTP/1.1\r\nhost: localhost\r\n\r\n",
        opened.header("location").unwrap()
    );
    let (address, begun) = (server.address, Barrier::new(LISTENERS + 1));
    let listen = || {
        let mut socket = TcpStream::connect(address).unwrap();
        begun.wait();
        socket.write_all(request.as_bytes()).unwrap();
        let (mut piece, mut bytes) = (vec![0; 1 << 16], 0);
        while bytes < BYTES {
            bytes += socket.read(&mut piece).unwrap();
        }
    };
    // However slow the machine is, checks and solutions take turns.
    let mut answered = 0;
    std::thread::scope(|scope| {
        let listeners: Vec<_> = (0..LISTENERS).map(|_| scope.spawn(listen)).collect();
        begun.wait();
        while !listeners.iter().all(|listener| listener.is_finished()) {
            assert_eq!(get(address, "/api/v1/health").status, 200);
            answered += 1;
        }
    });
    assert!(answered >= 8, "{answered} checks while {LISTENERS} joined");
}

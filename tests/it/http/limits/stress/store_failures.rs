//! Tests of a server with a store: a full disk, removed files, a lack of file descriptors, and restarts
//! in unusual states.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

use rustix::process::Signal;
use serde_json::{Value, json};

use super::{limit_file_size, open};
use crate::support::http::client::{get, post_json, request};
use crate::support::http::process::Process;
use crate::support::http::systems::poisson;
use crate::support::wait::eventually;

struct UpdateResponse {
    status: u16,
    body: Value,
}

fn post_update(address: SocketAddr, session: &str, update: &Value) -> UpdateResponse {
    let path = format!("{session}/costs?wait_ms=10000");
    let response = post_json(address, &path, &update.to_string());
    UpdateResponse { status: response.status, body: response.json() }
}

fn solution(address: SocketAddr, session: &str) -> Value {
    get(address, &format!("{session}/solution?settled=1")).json()
}

#[test]
fn durability_recovers_after_full_disk() {
    let dir = tempfile::tempdir().unwrap();
    let store = dir.path().join("store");
    let args = ["--store", store.to_str().unwrap()];
    let mut server = Process::start(&args);
    let system =
        json!({"matrix": [[2.0, -1], [-1, 2.0]], "vector": [1, 1], "options": {"live": true}});
    let session = open(server.address, &system);
    let add = json!({"delta_costs": {"indices": [0], "values": [1.0]}});
    let mut update_count = 0.0;

    // A session that is too large to persist must not affect the others.
    limit_file_size(&server, Some(100_000));
    let large = poisson(120, "hybrid", json!({"live": true}));
    assert_eq!(post_json(server.address, "/api/v1/sessions", &large).status, 507);
    for _ in 0..20 {
        assert_eq!(post_update(server.address, &session, &add).body["durability"], "durable");
        update_count += 1.0;
    }

    // The first update is in doubt, and is persisted with the recovery. The others are rejected.
    limit_file_size(&server, Some(0));
    assert_eq!(post_update(server.address, &session, &add).status, 503);
    update_count += 1.0;
    for _ in 0..20 {
        assert_eq!(post_update(server.address, &session, &add).status, 507);
    }

    limit_file_size(&server, None);
    eventually("updates are accepted again", || {
        (post_update(server.address, &session, &add).status == 200).then_some(())
    });
    update_count += 1.0;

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
    let server = Process::start(&["--store", store.to_str().unwrap()]);
    let system = json!({"matrix": [[4, 1], [1, 3]], "vector": [1, 2], "options": {"live": true}});
    let session = open(server.address, &system);
    let add = json!({"delta_costs": {"indices": [0], "values": [1]}});
    let status_of_new_update = || post_update(server.address, &session, &add).status;
    assert_eq!(status_of_new_update(), 200);
    let await_durable =
        || eventually("the store recovers", || (status_of_new_update() == 200).then_some(()));

    std::fs::remove_file(store.join("journal-0")).unwrap();
    assert_eq!(status_of_new_update(), 503);
    await_durable();

    // Unlike a removal, this is atomic, and so cannot collide with a compaction.
    std::fs::rename(&store, dir.path().join("moved")).unwrap();
    assert_eq!(status_of_new_update(), 503);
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
    let server =
        Process::start_with_shell_prelude(&format!("ulimit -n {FILES}"), &["--store", store]);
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
fn temporarily_singular_session_survives_restart() {
    let dir = tempfile::tempdir().unwrap();
    let store = dir.path().join("store");
    let args = ["--store", store.to_str().unwrap()];
    let mut server = Process::start(&args);
    let system = json!({
        "matrix": [[4, 1, 0], [1, 3, 0], [0, 0, 5]], "vector": [1, 2, 10], "options": {"live": true}
    });
    let sessions: Vec<String> = (0..3).map(|_| open(server.address, &system)).collect();

    let set = |value: f64| json!({"matrix_updates": [{"row": 2, "col": 2, "new_value": value}]});
    assert_eq!(post_update(server.address, &sessions[0], &set(0.0)).status, 200);

    // Set the whole matrix to zero in one session, and to nearly zero in another.
    let set_all = |value: f64| {
        let positions = [(0, 0), (0, 1), (1, 0), (1, 1), (2, 2)];
        let updates =
            positions.map(|(row, col)| json!({"row": row, "col": col, "new_value": value}));
        json!({"matrix_updates": updates, "b_updates": [{"index": 0, "new_value": value}]})
    };
    assert_eq!(post_update(server.address, &sessions[1], &set_all(0.0)).status, 200);
    assert_eq!(post_update(server.address, &sessions[2], &set_all(1e-200)).status, 200);

    // A value that is invalid in a new session is also invalid in an update, which is rejected as a
    // whole.
    let UpdateResponse { status, body: problem } = post_update(
        server.address,
        &sessions[0],
        &json!({"b_updates": [{"index": 0, "new_value": 1e101}]}),
    );
    assert_eq!((status, &problem["errors"][0]["pointer"]), (422, &json!("/b_updates/0/new_value")));
    server.signal(Signal::TERM);
    assert!(server.wait().unwrap().success());

    let server = Process::start(&args);
    for session in &sessions {
        let UpdateResponse { status, body: response } =
            post_update(server.address, session, &set(5.0));
        assert_eq!(status, 200, "{response}");
    }
    let found = solution(server.address, &sessions[0]);
    assert_eq!((&found["settled"], &found["x"][2]), (&json!(true), &json!(2.0)), "{found}");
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
        assert_eq!(post_update(server.address, &session, &add).status, 200);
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

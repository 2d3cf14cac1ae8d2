//! Tests that sessions survive kills under load and graceful restarts, and that corrupt records are
//! detected.

use std::io::{BufRead, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::time::Duration;

use rustix::process::Signal;
use serde_json::{Value, json};
use weir_policy::durability::Durability;
use weir_policy::ids::{SessionId, SystemVersion};
use weir_protocol::solve::request_encoder::json_request;
use weir_runtime::storage::folder::FolderStorage;
use weir_runtime::storage::{Storage, StorageWrite};
use weir_solver::gallery;

use crate::http::streams::subscribers::await_status;
use crate::shared_storage::SharedStorage;
use crate::support::http::client::{get, post_json, request};
use crate::support::http::persistence::{
    ORDER, ReferenceSystem, Sender, TOLERANCE, check_solution, kill_under_load, open_request,
};
use crate::support::http::process::Process;
use crate::support::http::server::TestServer;
use crate::support::http::websocket::client::Socket;
use crate::support::http::websocket::live_session;
use crate::support::wait::eventually;

fn path_str(path: &Path) -> &str {
    path.to_str().unwrap()
}

/// The store is stalled, so every session that gets an update is slow to acknowledge it.
#[test]
fn slow_sessions_do_not_delay_the_updates_of_others_on_their_stream_or_socket() {
    const SESSIONS_PER_CONNECTION: usize = 70;
    let directory = tempfile::tempdir().unwrap();
    let storage = SharedStorage::in_folder(directory.path());
    let server = TestServer::with_storage(Some(Box::new(storage.clone())), |_, node| {
        node.durability = Durability::Sync;
    });
    let sessions = Vec::from_iter((0..2 * SESSIONS_PER_CONNECTION).map(|_| live_session(&server)));
    let (on_socket, on_stream) = sessions.split_at(SESSIONS_PER_CONNECTION);

    let mut socket = Socket::open(server.address);
    let mut stream = TcpStream::connect(server.address).unwrap();
    let head = "POST /api/v1/swarm/costs HTTP/1.1\r\nhost: localhost\r\n\
                content-type: application/x-ndjson\r\ntransfer-encoding: chunked\r\n\r\n";
    stream.write_all(head.as_bytes()).unwrap();

    let update = |session: &str| {
        let edits = json!([{"index": 0, "new_value": 2}]);
        json!({"type": "cost_update", "session_id": session, "b_updates": edits})
    };
    let await_solution = |session: &str| {
        let is_solved = |status: &Value| status["settled_version"] == 1;
        await_status(server.address, session, Duration::from_secs(30), is_solved);
    };

    let stall = storage.stall();
    for (socket_session, stream_session) in on_socket.iter().zip(on_stream) {
        socket.send_json(&update(socket_session));
        await_solution(socket_session);

        let line = format!("{}\n", update(stream_session));
        write!(stream, "{:x}\r\n{line}\r\n", line.len()).unwrap();
        await_solution(stream_session);
    }

    drop(stall);
    for _ in on_socket {
        assert_eq!(socket.json()["status"], "accepted");
    }
}

#[test]
fn acknowledged_updates_apply_once_across_kills_with_folder_store() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("sessions");
    kill_under_load(&["--store", path_str(&file), "--durability", "sync"]);
}

#[test]
fn sessions_and_streams_resume_after_graceful_restart() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("sessions");
    let args = ["--store", path_str(&file)];
    let system = gallery::diagonally_dominant(ORDER, 1_000, 5).unwrap();
    let mut reference = ReferenceSystem::new(&system);
    let mut server = Process::start(&args);
    let opened = post_json(server.address, "/api/v1/sessions", &open_request(&system)).json();
    let session = opened["session_id"].as_str().unwrap().to_owned();
    let finite = json!({ "tolerance": 1e-6 });
    let finite = String::from_utf8(json_request(&system, "hybrid", &finite)).unwrap();
    let ended = post_json(server.address, "/api/v1/sessions", &finite).json();
    let deleted = post_json(server.address, "/api/v1/sessions", &open_request(&system)).json();
    let path = format!("DELETE /api/v1/sessions/{}", deleted["session_id"].as_str().unwrap());
    assert_eq!(request(server.address, &path, &[], b"").status, 204);

    let stream = format!("/api/v1/sessions/{session}/stream");
    let mut frames = get(server.address, &stream).frames();
    let mut sender = Sender::new(0);
    let mut was_pending = false;
    for _ in 0..5 {
        let update = sender.random_update();
        let text = sender.request_body(&session, &update);
        let response = post_json(server.address, "/api/v1/swarm/costs", &text).json();
        assert_eq!(response["status"], "accepted");
        // While a write takes longer than the interval, the response waits for the store.
        if response["durability"] != "durable" {
            assert_eq!(response["durability"], "pending");
            assert_eq!(response["durable_within_ms"], 50);
            was_pending = true;
        }
        reference.apply(&update);
    }
    assert!(was_pending);
    let seen = loop {
        let frame = frames.next().unwrap();
        if frame["settled_version"] == 5 {
            break frame["sequence"].as_u64().unwrap();
        }
    };
    server.signal(Signal::TERM);
    let last = frames.last().unwrap();
    assert_eq!((&last["type"], &last["reason"]), (&"end".into(), &"draining".into()));
    assert!(server.wait().unwrap().success());

    let mut server = Process::start(&args);
    let stderr = server
        .stderr()
        .lines()
        .map(Result::unwrap)
        .find(|line| line.contains("store_loaded"))
        .unwrap();
    assert!(
        stderr.contains("sessions restored: 1, expired: 0, unreadable (left in the store): 0"),
        "{stderr}"
    );
    for removed in [&ended, &deleted] {
        let id = removed["session_id"].as_str().unwrap();
        assert_eq!(get(server.address, &format!("/api/v1/status/{id}")).status, 404);
    }
    let id = format!("{session}:{seen}");
    let resumed = request(server.address, &format!("GET {stream}"), &[("last-event-id", &id)], b"");
    let mut frames = resumed.frames();
    let mut read: Vec<Value> = vec![];
    while ["gap", "solution"].iter().any(|name| read.iter().all(|frame| frame["type"] != *name)) {
        read.push(frames.next().unwrap());
    }
    let find = |name: &str| read.iter().find(|frame| frame["type"] == name).unwrap();
    assert!(find("session_opened")["sequence"].as_u64() > last["sequence"].as_u64());
    assert_eq!(find("restored")["durable_version"], 5);
    assert_eq!(find("restored")["epoch"], 1);
    assert_eq!(find("gap")["from_sequence"], seen + 1);
    let solution = find("solution");
    let x: Vec<f64> =
        solution["x"].as_array().unwrap().iter().map(|x| x.as_f64().unwrap()).collect();
    let reported = solution["relative_residual"].as_f64().unwrap();
    assert!((reference.relative_residual(&x) - reported).abs() <= 0.01 * reported.max(TOLERANCE));
    check_solution(server.address, &session, &reference);
    await_live(server.address, &session);
    let check = json!({ "session_id": session, "exhaustive": true }).to_string();
    let checked = post_json(server.address, "/api/v1/verify", &check).json();
    assert_eq!(checked["verified"], true, "{checked}");
}

fn await_live(address: SocketAddr, session: &str) {
    eventually("the session is live", || {
        let status = get(address, &format!("/api/v1/status/{session}")).json();
        (status["state"] == "live").then_some(())
    });
}

#[test]
fn corrupt_records_are_reported_and_never_served() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("sessions");
    let args = ["--store", path_str(&file), "--durability", "sync"];
    let system = gallery::diagonally_dominant(ORDER, 1_000, 5).unwrap();
    let mut server = Process::start(&args);
    let sessions: Vec<String> = (0..4)
        .map(|_| {
            let opened =
                post_json(server.address, "/api/v1/sessions", &open_request(&system)).json();
            opened["session_id"].as_str().unwrap().to_owned()
        })
        .collect();
    for session in &sessions {
        let mut sender = Sender::new(0);
        for _ in 0..3 {
            let update = sender.random_update();
            let text = sender.request_body(session, &update);
            let response = post_json(server.address, "/api/v1/swarm/costs", &text).json();
            assert_eq!(response["durability"], "durable");
        }
    }
    server.kill();

    let mut storage = FolderStorage::open(&file).unwrap();
    let ids: Vec<SessionId> = sessions.iter().map(|id| id.parse().unwrap()).collect();
    let mut stored: Vec<_> =
        ids.iter().map(|&id| storage.acquire(id, false).unwrap().acquired().unwrap()).collect();
    // Corrupt three sessions: a flipped bit, a missing update, and an update from another session.
    // The fourth stays intact.
    let middle = stored[0].checkpoint.len() / 2;
    stored[0].checkpoint[middle] ^= 1;
    stored[1].updates.remove(1);
    stored[2].updates[1] = stored[3].updates[1].clone();
    let mut writes = vec![];
    for (&session, stored) in ids.iter().zip(&stored) {
        writes.push(StorageWrite::Checkpoint {
            session,
            epoch: 1,
            version: SystemVersion(0),
            is_persistent: false,
            record: stored.checkpoint.clone(),
        });
        writes.extend((1..).zip(&stored.updates).map(|(number, record)| StorageWrite::Updates {
            session,
            number,
            version: None,
            record: record.clone(),
        }));
    }
    storage.commit(&writes).unwrap();
    drop(storage);

    let mut server = Process::start(&args);
    let lines = server.stderr().lines().map(Result::unwrap);
    let stderr: Vec<String> = lines
        .filter(|line| line.contains("store_loaded") || line.contains("ERROR"))
        .take(4)
        .collect();
    assert!(
        stderr.iter().any(|line| line.contains("restored: 1, expired: 0, unreadable (left in the store): 3")),
        "{stderr:?}"
    );
    for (session, error) in sessions.iter().zip([
        "invalid checkpoint: checksum mismatch",
        "the update log has a gap: version 1 is followed by version 3",
        "invalid update record 1: the record has the wrong kind or belongs to another session",
    ]) {
        let line = stderr.iter().find(|line| line.contains(session.as_str())).unwrap();
        assert!(line.contains(error), "{line}");
        assert_eq!(get(server.address, &format!("/api/v1/status/{session}")).status, 404);
    }
    let health = get(server.address, "/api/v1/health").json();
    assert_eq!(health["status"], "degraded");
    assert_eq!(health["node"]["store"]["unreadable_sessions"], 3);
    await_live(server.address, &sessions[3]);
    server.kill();
    let mut storage = FolderStorage::open(&file).unwrap();
    assert_eq!(storage.sessions().unwrap().len(), 4, "unreadable sessions must stay in the store");
}

#[test]
fn session_with_an_unsuitable_preconditioner_still_waits_for_an_update_after_a_restart() {
    let directory = tempfile::tempdir().unwrap();
    let flags = ["--store", directory.path().to_str().unwrap(), "--durability", "sync"];
    let set_diagonal = |server: &Process, value: f64| {
        let update = json!({"matrix_updates": [{"row": 0, "col": 0, "new_value": value}]});
        let path = "/api/v1/sessions/plate/costs";
        assert_eq!(post_json(server.address, path, &update.to_string()).status, 200);
    };
    let solution =
        |server: &Process| get(server.address, "/api/v1/sessions/plate/solution?settled=1").json();
    let mut server = Process::start(&flags);
    let request = json!({
        "session_id": "plate",
        "matrix": [[2, -1], [-1, 2]],
        "vector": [3, 0],
        "method": "bicgstab",
        "options": {"live": true, "preconditioner": "amg"},
    });
    assert_eq!(post_json(server.address, "/api/v1/sessions", &request.to_string()).status, 201);
    assert_eq!(solution(&server)["settled"], true);
    set_diagonal(&server, -2.0);
    server.kill();

    let server = Process::start(&flags);
    assert_ne!(solution(&server)["settled"], true);
    set_diagonal(&server, 3.5);
    let x: Vec<f64> = serde_json::from_value(solution(&server)["x"].clone()).unwrap();
    assert!((x[0] - 1.0).abs() < 1e-6 && (x[1] - 0.5).abs() < 1e-6, "{x:?}");
}

//! Tests that sessions survive kills under load and graceful restarts, and that corrupt records are
//! detected. Also tests that a stalled store delays only the acknowledgements of updates.

use std::io::{BufRead, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::time::Duration;

use rustix::process::Signal;
use serde_json::{Value, json};
use weir_policy::durability::Durability;
use weir_policy::ids::{SessionId, SystemVersion};
use weir_protocol::solve::request_encoder::json_request;
use weir_solver::advanced::LinearSystem;
use weir_solver::gallery;
use weir_store::folder::FolderStorage;
use weir_store::{SessionLog, StorageWrite, StoredSession};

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

/// Creates a session from the request `body`, and returns its ID.
fn open(address: SocketAddr, body: &str) -> String {
    let opened = post_json(address, "/api/v1/sessions", body).json();
    opened["session_id"].as_str().unwrap().to_owned()
}

fn await_live(address: SocketAddr, session: &str) {
    eventually("the session is live", || {
        let status = get(address, &format!("/api/v1/status/{session}")).json();
        (status["state"] == "live").then_some(())
    });
}

#[track_caller]
fn assert_unknown(address: SocketAddr, session: &str) {
    assert_eq!(get(address, &format!("/api/v1/status/{session}")).status, 404);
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
    let store = dir.path().join("sessions");
    kill_under_load(&["--store", path_str(&store), "--durability", "sync"]);
}

/// Opens a session that is not live and one that is then deleted, and returns their IDs.
fn open_transient_sessions(address: SocketAddr, system: &LinearSystem) -> [String; 2] {
    let single_solve = json_request(system, "hybrid", &json!({ "tolerance": 1e-6 }));
    let not_live = open(address, &String::from_utf8(single_solve).unwrap());

    let deleted = open(address, &open_request(system));
    let deletion = format!("DELETE /api/v1/sessions/{deleted}");
    assert_eq!(request(address, &deletion, &[], b"").status, 204);
    [not_live, deleted]
}

/// Sends `count` random updates, and applies them to `reference` too. Asserts that at least one is
/// acknowledged before it is durable.
fn send_pending_updates(
    address: SocketAddr,
    session: &str,
    count: u64,
    reference: &mut ReferenceSystem,
) {
    let mut sender = Sender::new(0);
    let mut was_pending = false;
    for _ in 0..count {
        let update = sender.random_update();
        let text = sender.request_body(session, &update);
        let response = post_json(address, "/api/v1/swarm/costs", &text).json();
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
}

/// Resumes a stream after the frame `last_seen`, and reads until it has a `gap` and a `solution`.
fn resume_stream(address: SocketAddr, session: &str, last_seen: u64) -> Vec<Value> {
    let line = format!("GET /api/v1/sessions/{session}/stream");
    let event_id = format!("{session}:{last_seen}");
    let mut frames = request(address, &line, &[("last-event-id", &event_id)], b"").frames();

    let mut received = vec![];
    let mut has_gap = false;
    let mut has_solution = false;
    while !(has_gap && has_solution) {
        let frame = frames.next().unwrap();
        has_gap |= frame["type"] == "gap";
        has_solution |= frame["type"] == "solution";
        received.push(frame);
    }
    received
}

/// Asserts that a `solution` frame reports the true residual of its `x`, to within 1%.
fn assert_true_residual(solution: &Value, reference: &ReferenceSystem) {
    let x: Vec<f64> = serde_json::from_value(solution["x"].clone()).unwrap();
    let reported = solution["relative_residual"].as_f64().unwrap();
    assert!((reference.relative_residual(&x) - reported).abs() <= 0.01 * reported.max(TOLERANCE));
}

#[test]
fn sessions_and_streams_resume_after_graceful_restart() {
    const UPDATES: u64 = 5;
    let dir = tempfile::tempdir().unwrap();
    let store = dir.path().join("sessions");
    let args = ["--store", path_str(&store), "--durability", "interval"];
    let system = gallery::diagonally_dominant(ORDER, 1_000, 5).unwrap();
    let mut reference = ReferenceSystem::new(&system);

    let mut server = Process::start(&args);
    let session = open(server.address, &open_request(&system));
    let transient_sessions = open_transient_sessions(server.address, &system);
    let mut frames = get(server.address, &format!("/api/v1/sessions/{session}/stream")).frames();
    send_pending_updates(server.address, &session, UPDATES, &mut reference);
    let settled = frames.find(|frame| frame["settled_version"] == UPDATES).unwrap();
    let last_seen = settled["sequence"].as_u64().unwrap();

    server.signal(Signal::TERM);
    let end = frames.last().unwrap();
    assert_eq!(end["type"], "end");
    assert_eq!(end["reason"], "draining");
    assert!(server.wait().unwrap().success());

    // Only the live session is restored.
    let mut server = Process::start(&args);
    let log = server.stderr();
    let summary =
        log.lines().map(Result::unwrap).find(|line| line.contains("store_loaded")).unwrap();
    assert!(
        summary.contains("sessions restored: 1, unreadable (left in the store): 0"),
        "{summary}"
    );
    for transient in &transient_sessions {
        assert_unknown(server.address, transient);
    }

    // Its stream continues with higher sequence numbers, and reports the gap.
    let resumed = resume_stream(server.address, &session, last_seen);
    let frame_of_type = |name: &str| resumed.iter().find(|frame| frame["type"] == name).unwrap();
    assert!(frame_of_type("session_opened")["sequence"].as_u64() > end["sequence"].as_u64());
    assert_eq!(frame_of_type("restored")["durable_version"], UPDATES);
    assert_eq!(frame_of_type("restored")["epoch"], 1);
    assert_eq!(frame_of_type("gap")["from_sequence"], last_seen + 1);
    assert_true_residual(frame_of_type("solution"), &reference);

    // Its solution includes every update.
    check_solution(server.address, &session, &reference);
    await_live(server.address, &session);
    let verify = json!({ "session_id": session, "exhaustive": true }).to_string();
    let result = post_json(server.address, "/api/v1/verify", &verify).json();
    assert_eq!(result["verified"], true, "{result}");
}

fn send_durable_updates(address: SocketAddr, session: &str, count: u64) {
    let mut sender = Sender::new(0);
    for _ in 0..count {
        let update = sender.random_update();
        let text = sender.request_body(session, &update);
        let response = post_json(address, "/api/v1/swarm/costs", &text).json();
        assert_eq!(response["durability"], "durable");
    }
}

/// Returns the writes that replace all records of `session` with those in `stored`.
fn rewrite(session: SessionId, stored: &StoredSession) -> Vec<StorageWrite> {
    let mut writes = vec![StorageWrite::Checkpoint {
        session,
        epoch: 1,
        version: SystemVersion(0),
        record: stored.checkpoint.clone(),
        archive: None,
    }];
    for (number, record) in (1..).zip(&stored.updates) {
        writes.push(StorageWrite::Updates {
            session,
            number,
            version: None,
            record: record.clone(),
        });
    }
    writes
}

/// Corrupts the first three sessions in the store, each in another way.
fn corrupt_all_but_the_last(store: &Path, sessions: &[String; 4]) {
    let mut storage = FolderStorage::open(store).unwrap();
    let ids: [SessionId; 4] = sessions.each_ref().map(|id| id.parse().unwrap());
    let allow_takeover = false;
    let mut records =
        ids.map(|id| storage.acquire(id, allow_takeover).unwrap().acquired().unwrap());

    let [flipped_bit, missing_update, foreign_update, intact] = &mut records;
    let middle = flipped_bit.checkpoint.len() / 2;
    flipped_bit.checkpoint[middle] ^= 1;
    missing_update.updates.remove(1);
    foreign_update.updates[1] = intact.updates[1].clone();

    let mut writes = vec![];
    for (&session, stored) in ids.iter().zip(&records) {
        writes.extend(rewrite(session, stored));
    }
    storage.commit(&writes).unwrap();
}

#[test]
fn corrupt_records_are_reported_and_never_served() {
    let dir = tempfile::tempdir().unwrap();
    let store = dir.path().join("sessions");
    let args = ["--store", path_str(&store), "--durability", "sync"];
    let system = gallery::diagonally_dominant(ORDER, 1_000, 5).unwrap();

    let mut server = Process::start(&args);
    let sessions = [(); 4].map(|()| open(server.address, &open_request(&system)));
    for session in &sessions {
        send_durable_updates(server.address, session, 3);
    }
    server.kill();

    corrupt_all_but_the_last(&store, &sessions);
    let [flipped_bit, missing_update, foreign_update, intact] = &sessions;

    // The log has a summary, and an error for each corrupt session.
    let mut server = Process::start(&args);
    let lines = server.stderr().lines().map(Result::unwrap);
    let log: Vec<String> = lines
        .filter(|line| line.contains("store_loaded") || line.contains("ERROR"))
        .take(4)
        .collect();
    let summary = "restored: 1, unreadable (left in the store): 3";
    assert!(log.iter().any(|line| line.contains(summary)), "{log:?}");
    for (session, error) in [
        (flipped_bit, "invalid checkpoint: checksum mismatch"),
        (missing_update, "the update log has a gap: version 1 is followed by version 3"),
        (
            foreign_update,
            "invalid update record 1: the record has the wrong kind or belongs to another session",
        ),
    ] {
        let line = log.iter().find(|line| line.contains(session.as_str())).unwrap();
        assert!(line.contains(error), "{line}");
        assert_eq!(get(server.address, &format!("/api/v1/status/{session}")).status, 503);
    }

    let health = get(server.address, "/api/v1/health").json();
    assert_eq!(health["status"], "degraded");
    assert_eq!(health["node"]["store"]["unreadable_sessions"], 3);
    await_live(server.address, intact);

    server.kill();
    let mut storage = FolderStorage::open(&store).unwrap();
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

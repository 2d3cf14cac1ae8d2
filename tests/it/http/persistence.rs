//! Tests that sessions survive kills under load and graceful restarts, and that corrupt records are
//! detected.

use std::io::BufRead;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use rustix::process::Signal;
use serde_json::{Value, json};
use weir_policy::ids::SessionId;
use weir_protocol::request_encoder::json_request;
use weir_runtime::storage::folder::FolderStorage;
use weir_runtime::storage::{Storage, StorageWrite};
use weir_solver::advanced::LinearSystem;
use weir_solver::gallery;

use crate::folder::await_unlocked;
use crate::http::client::{get, post_json, request, try_post_json};
use crate::http::process::Process;
use crate::storage::Redis;
use crate::support::to_dense;
use crate::sweep::sample_or_full;

pub const ORDER: usize = 200;
const TOLERANCE: f64 = 1e-10;
const SENDERS: usize = 3;

/// The senders' own copy of the system.
struct ReferenceSystem {
    dense: Vec<Vec<f64>>,
    b: Vec<f64>,
}

impl ReferenceSystem {
    fn new(system: &LinearSystem) -> Self {
        Self { dense: to_dense(system), b: system.b().to_vec() }
    }

    fn apply(&mut self, update: &Update) {
        self.b[update.row] += update.added;
        self.dense[update.row][update.row] = update.diagonal;
    }

    /// Returns `‖b − A x‖₂ / ‖b‖₂`.
    fn relative_residual(&self, x: &[f64]) -> f64 {
        let residual = self.dense.iter().zip(&self.b).map(|(row, b)| {
            b - row.iter().zip(x).map(|(value, unknown)| value * unknown).sum::<f64>()
        });
        let norm = |values: &mut dyn Iterator<Item = f64>| {
            values.map(|value| value * value).sum::<f64>().sqrt()
        };
        norm(&mut residual.into_iter()) / norm(&mut self.b.iter().copied())
    }
}

/// An update whose loss or duplication would show in the solution.
#[derive(Debug, Clone)]
struct Update {
    sequence: u64,
    row: usize,
    added: f64,
    diagonal: f64,
}

/// A client that sends updates one at a time, for rows that no other sender touches.
struct Sender {
    name: String,
    rows: std::ops::Range<usize>,
    rng: ChaCha8Rng,
    sequence: u64,
    /// Updates that are acknowledged but not yet applied to the reference system.
    acknowledged: Vec<Update>,
    /// The update that was sent but not acknowledged.
    in_flight: Option<Update>,
    last: Option<Update>,
    system_version: u64,
}

impl Sender {
    fn new(number: usize) -> Self {
        let rows = number * ORDER / SENDERS..(number + 1) * ORDER / SENDERS;
        Self {
            name: format!("sender-{number}"),
            rows,
            rng: ChaCha8Rng::seed_from_u64(number as u64),
            sequence: 0,
            acknowledged: vec![],
            in_flight: None,
            last: None,
            system_version: 0,
        }
    }

    fn random_update(&mut self) -> Update {
        self.sequence += 1;
        Update {
            sequence: self.sequence,
            row: self.rng.random_range(self.rows.clone()),
            added: self.rng.random_range(1.0..2.0)
                * if self.sequence.is_multiple_of(2) { 1.0 } else { -1.0 },
            diagonal: self.rng.random_range(50.0..60.0),
        }
    }

    fn request_body(&self, session: &str, update: &Update) -> String {
        let Update { sequence, row, added, diagonal } = update;
        json!({
            "session_id": session,
            "source_node": self.name,
            "sequence": sequence,
            "delta_costs": { "indices": [row], "values": [added] },
            "matrix_updates": [{ "row": row, "col": row, "new_value": diagonal }],
        })
        .to_string()
    }

    /// Sends updates until the server goes away or `stop` is set.
    fn send(&mut self, address: SocketAddr, session: &str, stop: &AtomicBool) {
        while !stop.load(Ordering::Relaxed) {
            let update = match self.in_flight.take() {
                Some(update) => update,
                None => self.random_update(),
            };
            let text = self.request_body(session, &update);
            let Some(response) = try_post_json(address, "/api/v1/swarm/costs", &text) else {
                self.in_flight = Some(update);
                return;
            };
            self.record_ack(update, &response, "accepted");
        }
    }

    fn record_ack(&mut self, update: Update, response: &Value, expected: &str) {
        assert_eq!(response["status"], expected, "response to {update:?}: {response}");
        assert_eq!(response["durability"], "durable", "{response}");
        let version = response["system_version"].as_u64().unwrap();
        assert!(
            version > self.system_version,
            "version {version} does not exceed {}",
            self.system_version
        );
        self.system_version = version;
        self.acknowledged.push(update.clone());
        self.last = Some(update);
    }

    /// Resends the last acknowledged update, which must be a duplicate, and the in-flight update,
    /// which must be applied exactly once. Then applies all acknowledged updates to `reference`.
    fn resend_and_check(
        &mut self,
        address: SocketAddr,
        session: &str,
        reference: &mut ReferenceSystem,
    ) {
        if let Some(last) = &self.last {
            let text = self.request_body(session, last);
            let response = post_json(address, "/api/v1/swarm/costs", &text).json();
            assert_eq!(response["status"], "duplicate", "{response}");
            assert_eq!(response["system_version"], self.system_version, "{response}");
        }
        if let Some(update) = self.in_flight.take() {
            let text = self.request_body(session, &update);
            let response = post_json(address, "/api/v1/swarm/costs", &text).json();
            let expected = if response["status"] == "duplicate" { "duplicate" } else { "accepted" };
            self.record_ack(update, &response, expected);
        }
        self.acknowledged.drain(..).for_each(|update| reference.apply(&update));
    }
}

/// Returns the request body that opens a live session for `system`.
pub fn open_request(system: &LinearSystem) -> String {
    let options = json!({ "live": true, "tolerance": TOLERANCE });
    String::from_utf8(json_request(system, "hybrid", &options)).unwrap()
}

/// Waits for a converged solution and checks its residual against the reference system.
fn check_solution(address: SocketAddr, session: &str, reference: &ReferenceSystem) {
    let x = loop {
        let state = get(address, &format!("/api/v1/sessions/{session}/solution")).json();
        if state["converged"] == true {
            break state["x"].as_array().unwrap().iter().map(|x| x.as_f64().unwrap()).collect();
        }
    };
    let x: Vec<f64> = x;
    let residual = reference.relative_residual(&x);
    assert!(residual <= 1.01 * TOLERANCE, "{residual:e}");
}

fn sequence_and_version(address: SocketAddr, session: &str) -> (u64, u64) {
    let status = get(address, &format!("/api/v1/status/{session}")).json();
    assert!(status["state"] != "ended", "{status}");
    (status["sequence"].as_u64().unwrap(), status["system_version"].as_u64().unwrap())
}

#[allow(
    clippy::disallowed_methods,
    reason = "the server is killed after a random wall-clock delay"
)]
fn kill_under_load(args: &[&str]) {
    let kills = sample_or_full(25, 200);
    let system = gallery::diagonally_dominant(ORDER, 1_000, 5).unwrap();
    let mut reference = ReferenceSystem::new(&system);
    let mut server = Process::start(args);
    let opened = post_json(server.address, "/api/v1/sessions", &open_request(&system)).json();
    let session = opened["session_id"].as_str().unwrap().to_owned();
    // The session is only guaranteed to be durable once its first update is acknowledged.
    let mut senders: Vec<Sender> = (0..SENDERS).map(Sender::new).collect();
    let first = senders[0].random_update();
    senders[0].in_flight = Some(first);
    senders[0].resend_and_check(server.address, &session, &mut reference);

    let mut rng = ChaCha8Rng::seed_from_u64(1);
    let mut sequence = 0;
    let mut acknowledged = 0;
    for kill in 0..kills {
        let address = server.address;
        let stop = AtomicBool::new(false);
        let (session, stop) = (session.as_str(), &stop);
        std::thread::scope(|scope| {
            for sender in &mut senders {
                scope.spawn(move || sender.send(address, session, stop));
            }
            std::thread::sleep(Duration::from_micros(rng.random_range(0..60_000)));
            server.kill();
            stop.store(true, Ordering::Relaxed);
        });
        acknowledged += senders.iter().map(|sender| sender.acknowledged.len()).sum::<usize>();
        server = Process::start(args);
        let (current, version) = sequence_and_version(server.address, session);
        assert!(
            current > sequence,
            "frame sequence {current} does not exceed {sequence} after kill {kill}"
        );
        sequence = current;
        let newest = senders.iter().map(|sender| sender.system_version).max().unwrap();
        assert!(version > newest, "version {version} does not exceed {newest} after kill {kill}");
        senders
            .iter_mut()
            .for_each(|it| it.resend_and_check(server.address, session, &mut reference));
        check_solution(server.address, session, &reference);
    }
    assert!(acknowledged > kills, "too little load; acknowledged updates: {acknowledged}");
}

fn path_str(path: &Path) -> &str {
    path.to_str().unwrap()
}

#[test]
fn acknowledged_updates_apply_once_across_kills_with_folder_store() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("sessions");
    kill_under_load(&["--store", path_str(&file), "--durability", "sync"]);
}

#[test]
fn acknowledged_updates_apply_once_across_kills_with_redis() {
    let redis = Redis::start();
    // A fixed advertised address identifies each restarted server as the same node.
    let store = ["--store", &redis.address(), "--advertise", "127.0.0.1:9"];
    kill_under_load(&[&store[..], &["--durability", "sync"]].concat());
}

#[test]
fn redis_outage_is_reported_and_durability_recovers() {
    let mut redis = Redis::start();
    let address = redis.address();
    let args = ["--store", &address, "--advertise", "127.0.0.1:9", "--durability", "sync"];
    let mut server = Process::start(&args);
    let system = gallery::diagonally_dominant(ORDER, 1_000, 5).unwrap();
    let opened = post_json(server.address, "/api/v1/sessions", &open_request(&system)).json();
    let session = opened["session_id"].as_str().unwrap().to_owned();
    let mut frames = get(server.address, &format!("/api/v1/sessions/{session}/stream")).frames();
    let mut sender = Sender::new(0);
    let mut send = || {
        let update = sender.random_update();
        let text = sender.request_body(&session, &update);
        post_json(server.address, "/api/v1/swarm/costs", &text).json()["durability"].clone()
    };
    let health = || get(server.address, "/api/v1/health").json()["status"].clone();
    assert_eq!((send(), health()), ("durable".into(), "ok".into()));
    let open_another =
        || post_json(server.address, "/api/v1/sessions", &open_request(&system)).json();
    let delete = |session: &Value| {
        let path = format!("DELETE /api/v1/sessions/{}", session["session_id"].as_str().unwrap());
        request(server.address, &path, &[], b"")
    };
    let durable = open_another();
    assert_eq!(
        (&opened["durability"], &durable["durability"]),
        (&json!("durable"), &json!("durable"))
    );
    redis.kill();
    for _ in 0..2 {
        let problem = delete(&durable).json();
        assert_eq!(problem["type"], "/problems/store-unavailable", "{problem}");
    }
    // Another node could start and take over, so a lone node does not acknowledge the update either.
    assert_eq!((send(), health()), (Value::Null, "lease_expired".into()));
    assert_eq!(open_another()["type"], "/problems/lease-expired");
    redis.restart();
    for is_durable in [false, true] {
        let event = frames.find(|frame| frame["type"] == "durability").unwrap();
        assert_eq!(event["durable"], is_durable, "{event}");
    }
    crate::http::swarm::node::eventually("the node is healthy", || {
        (health() == "ok").then_some(())
    });
    assert_eq!(delete(&durable).status, 404);
    assert_eq!((send(), health()), ("durable".into(), "ok".into()));
    server.kill();
    let server = Process::start(&args);
    let sessions = get(server.address, "/api/v1/status").json()["sessions"].clone();
    assert_eq!(sessions.as_array().unwrap().len(), 1, "{sessions}");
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
    let (mut sender, mut was_pending) = (Sender::new(0), false);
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
    let stderr =
        server.stderr().lines().map(Result::unwrap).find(|it| it.contains("store_loaded")).unwrap();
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
    while get(address, &format!("/api/v1/status/{session}")).json()["state"] != "live" {}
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
            is_persistent: false,
            record: stored.checkpoint.clone(),
        });
        writes.extend((1..).zip(&stored.updates).map(|(number, record)| StorageWrite::Updates {
            session,
            number,
            record: record.clone(),
        }));
    }
    storage.commit(&writes).unwrap();
    drop(storage);
    await_unlocked(&file);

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

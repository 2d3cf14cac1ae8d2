//! Sessions that outlast their server: killed under load, stopped and started, with records that were
//! altered.

use std::io::BufRead;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};
use weir::ids::SessionId;
use weir::protocol::request_text::json_request;
use weir::runtime::storage::folder::FolderStorage;
use weir::runtime::storage::{Storage, StorageWrite};
use weir_solver::advanced::LinearSystem;
use weir_solver::gallery;

use crate::http::client::{get, post_json, request, try_post_json};
use crate::http::process::Process;
use crate::storage::Redis;
use crate::support::dense_of;
use crate::sweep::sample_or_full;

pub const ORDER: usize = 200;
const TOLERANCE: f64 = 1e-10;
const SENDERS: usize = 3;

/// The system as those know it who change it.
struct Judge {
    dense: Vec<Vec<f64>>,
    rhs: Vec<f64>,
}

impl Judge {
    fn of(system: &LinearSystem) -> Self {
        Self { dense: dense_of(system), rhs: system.rhs().to_vec() }
    }

    fn apply(&mut self, update: &Update) {
        self.rhs[update.row] += update.added;
        self.dense[update.row][update.row] = update.diagonal;
    }

    /// `‖b − A x‖₂ / ‖b‖₂`.
    fn relative_residual(&self, x: &[f64]) -> f64 {
        let residual = self.dense.iter().zip(&self.rhs).map(|(row, b)| {
            b - row.iter().zip(x).map(|(value, unknown)| value * unknown).sum::<f64>()
        });
        let norm = |values: &mut dyn Iterator<Item = f64>| {
            values.map(|value| value * value).sum::<f64>().sqrt()
        };
        norm(&mut residual.into_iter()) / norm(&mut self.rhs.iter().copied())
    }
}

/// A change that would be seen if it were lost, or made twice.
#[derive(Debug, Clone)]
struct Update {
    sequence: u64,
    row: usize,
    added: f64,
    diagonal: f64,
}

/// Who sends changes of rows of its own, one after the other.
struct Sender {
    name: String,
    rows: std::ops::Range<usize>,
    draws: ChaCha8Rng,
    sequence: u64,
    /// Acknowledged and not yet told to the judge.
    acknowledged: Vec<Update>,
    /// Sent, and not acknowledged.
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
            draws: ChaCha8Rng::seed_from_u64(number as u64),
            sequence: 0,
            acknowledged: vec![],
            in_flight: None,
            last: None,
            system_version: 0,
        }
    }

    fn draw(&mut self) -> Update {
        self.sequence += 1;
        Update {
            sequence: self.sequence,
            row: self.draws.random_range(self.rows.clone()),
            added: self.draws.random_range(1.0..2.0)
                * if self.sequence.is_multiple_of(2) { 1.0 } else { -1.0 },
            diagonal: self.draws.random_range(50.0..60.0),
        }
    }

    fn text(&self, session: &str, update: &Update) -> String {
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

    /// Sends until the server is gone.
    fn send(&mut self, address: SocketAddr, session: &str, is_over: &AtomicBool) {
        while !is_over.load(Ordering::Relaxed) {
            let update = match self.in_flight.take() {
                Some(update) => update,
                None => self.draw(),
            };
            let text = self.text(session, &update);
            let Some(answer) = try_post_json(address, "/api/v1/swarm/costs", &text) else {
                self.in_flight = Some(update);
                return;
            };
            self.note(update, &answer, "accepted");
        }
    }

    fn note(&mut self, update: Update, answer: &Value, expected: &str) {
        assert_eq!(answer["status"], expected, "{answer} to {update:?}");
        assert_eq!(answer["durability"], "durable", "{answer}");
        let version = answer["system_version"].as_u64().unwrap();
        assert!(version > self.system_version, "{version} after {}", self.system_version);
        self.system_version = version;
        self.acknowledged.push(update.clone());
        self.last = Some(update);
    }

    /// Sends again what was not acknowledged, which counts once whether it had arrived or not, and what was.
    fn make_sure(&mut self, address: SocketAddr, session: &str, judge: &mut Judge) {
        if let Some(last) = &self.last {
            let text = self.text(session, last);
            let answer = post_json(address, "/api/v1/swarm/costs", &text).json();
            assert_eq!(answer["status"], "duplicate", "{answer}");
            assert_eq!(answer["system_version"], self.system_version, "{answer}");
        }
        if let Some(update) = self.in_flight.take() {
            let text = self.text(session, &update);
            let answer = post_json(address, "/api/v1/swarm/costs", &text).json();
            let expected = if answer["status"] == "duplicate" { "duplicate" } else { "accepted" };
            self.note(update, &answer, expected);
        }
        self.acknowledged.drain(..).for_each(|update| judge.apply(&update));
    }
}

/// The request that opens a live session with a system.
pub fn opening(system: &LinearSystem) -> String {
    let options = json!({ "live": true, "tolerance": TOLERANCE });
    String::from_utf8(json_request(system, "hybrid", &options)).unwrap()
}

/// Checks what the server calls solved, by the system as its senders have made it.
fn check_solution(address: SocketAddr, session: &str, judge: &Judge) {
    let x = loop {
        let state = get(address, &format!("/api/v1/sessions/{session}/solution")).json();
        if state["converged"] == true {
            break state["x"].as_array().unwrap().iter().map(|x| x.as_f64().unwrap()).collect();
        }
    };
    let x: Vec<f64> = x;
    let residual = judge.relative_residual(&x);
    assert!(residual <= 1.01 * TOLERANCE, "{residual:e}");
}

fn numbers(address: SocketAddr, session: &str) -> (u64, u64) {
    let status = get(address, &format!("/api/v1/status/{session}")).json();
    assert!(status["state"] != "ended", "{status}");
    (status["sequence"].as_u64().unwrap(), status["system_version"].as_u64().unwrap())
}

#[allow(clippy::disallowed_methods, reason = "the moment of the kill is what is drawn")]
fn kill_under_load(arguments: &[&str]) {
    let kills = sample_or_full(25, 200);
    let system = gallery::diagonally_dominant(ORDER, 1_000, 5).unwrap();
    let mut judge = Judge::of(&system);
    let mut server = Process::start(arguments);
    let opened = post_json(server.address, "/api/v1/sessions", &opening(&system)).json();
    let session = opened["session_id"].as_str().unwrap().to_owned();
    // Before its first change is acknowledged nobody was promised that it is kept.
    let mut senders: Vec<Sender> = (0..SENDERS).map(Sender::new).collect();
    let first = senders[0].draw();
    senders[0].in_flight = Some(first);
    senders[0].make_sure(server.address, &session, &mut judge);

    let mut draws = ChaCha8Rng::seed_from_u64(1);
    let mut sequence = 0;
    let mut acknowledged = 0;
    for kill in 0..kills {
        let address = server.address;
        let is_over = AtomicBool::new(false);
        let (session, is_over) = (session.as_str(), &is_over);
        std::thread::scope(|scope| {
            for sender in &mut senders {
                scope.spawn(move || sender.send(address, session, is_over));
            }
            std::thread::sleep(Duration::from_micros(draws.random_range(0..60_000)));
            server.kill();
            is_over.store(true, Ordering::Relaxed);
        });
        acknowledged += senders.iter().map(|sender| sender.acknowledged.len()).sum::<usize>();
        server = Process::start(arguments);
        let (now, version) = numbers(server.address, session);
        assert!(now > sequence, "frame {now} after {sequence}, kill {kill}");
        sequence = now;
        let newest = senders.iter().map(|sender| sender.system_version).max().unwrap();
        assert!(version > newest, "version {version} after {newest}, kill {kill}");
        senders.iter_mut().for_each(|it| it.make_sure(server.address, session, &mut judge));
        check_solution(server.address, session, &judge);
    }
    assert!(acknowledged > kills, "the server was under load: {acknowledged} changes");
}

fn text_of(path: &Path) -> &str {
    path.to_str().unwrap()
}

#[test]
fn a_server_that_is_killed_at_any_moment_loses_no_acknowledged_change_and_makes_none_twice() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("sessions");
    kill_under_load(&["--store", text_of(&file), "--durability", "sync"]);
}

#[test]
fn so_does_one_that_keeps_its_sessions_in_a_redis() {
    let redis = Redis::start();
    // The next one says that it is the same.
    let store = ["--store", &redis.address(), "--advertise", "127.0.0.1:9"];
    kill_under_load(&[&store[..], &["--durability", "sync"]].concat());
}

#[test]
fn a_redis_that_is_gone_for_a_while_is_told_and_made_up_for() {
    let mut redis = Redis::start();
    let address = redis.address();
    let arguments = ["--store", &address, "--advertise", "127.0.0.1:9", "--durability", "sync"];
    let mut server = Process::start(&arguments);
    let system = gallery::diagonally_dominant(ORDER, 1_000, 5).unwrap();
    let opened = post_json(server.address, "/api/v1/sessions", &opening(&system)).json();
    let session = opened["session_id"].as_str().unwrap().to_owned();
    let mut frames = get(server.address, &format!("/api/v1/sessions/{session}/stream")).frames();
    let mut sender = Sender::new(0);
    let mut send = || {
        let update = sender.draw();
        let text = sender.text(&session, &update);
        post_json(server.address, "/api/v1/swarm/costs", &text).json()["durability"].clone()
    };
    let health = || get(server.address, "/api/v1/health").json()["status"].clone();
    assert_eq!((send(), health()), ("durable".into(), "ok".into()));
    let open_another = || post_json(server.address, "/api/v1/sessions", &opening(&system)).json();
    let delete = |session: &Value| {
        let path = format!("DELETE /api/v1/sessions/{}", session["session_id"].as_str().unwrap());
        request(server.address, &path, &[], b"")
    };
    let kept = open_another();
    assert_eq!(
        (&opened["durability"], &kept["durability"]),
        (&json!("durable"), &json!("durable"))
    );
    redis.kill();
    assert_eq!((send(), health()), ("not_durable".into(), "degraded".into()));
    let not_durable = open_another();
    assert_eq!(not_durable["durability"], "not_durable");
    for session in [&kept, &not_durable, &kept] {
        let problem = delete(session).json();
        assert_eq!(problem["type"], "/problems/store-unavailable", "{problem}");
        assert_eq!(problem["status"], 503);
    }
    redis.go_on();
    for is_kept in [false, true] {
        let said = frames.find(|frame| frame["type"] == "durability").unwrap();
        assert_eq!(said["durable"], is_kept, "{said}");
    }
    assert_eq!((delete(&kept).status, delete(&not_durable).status), (404, 404));
    assert_eq!((send(), health()), ("durable".into(), "ok".into()));
    server.kill();
    let server = Process::start(&arguments);
    let sessions = get(server.address, "/api/v1/status").json()["sessions"].clone();
    assert_eq!(sessions.as_array().unwrap().len(), 1, "{sessions}");
}

#[test]
fn a_stopped_server_goes_on_where_it_was_and_its_listeners_with_it() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("sessions");
    let arguments = ["--store", text_of(&file)];
    let system = gallery::diagonally_dominant(ORDER, 1_000, 5).unwrap();
    let mut judge = Judge::of(&system);
    let mut server = Process::start(&arguments);
    let opened = post_json(server.address, "/api/v1/sessions", &opening(&system)).json();
    let session = opened["session_id"].as_str().unwrap().to_owned();
    let finite = json!({ "tolerance": 1e-6 });
    let finite = String::from_utf8(json_request(&system, "hybrid", &finite)).unwrap();
    let ended = post_json(server.address, "/api/v1/sessions", &finite).json();
    let deleted = post_json(server.address, "/api/v1/sessions", &opening(&system)).json();
    let path = format!("DELETE /api/v1/sessions/{}", deleted["session_id"].as_str().unwrap());
    assert_eq!(request(server.address, &path, &[], b"").status, 204);

    let stream = format!("/api/v1/sessions/{session}/stream");
    let mut frames = get(server.address, &stream).frames();
    let mut sender = Sender::new(0);
    for _ in 0..5 {
        let update = sender.draw();
        let text = sender.text(&session, &update);
        let answer = post_json(server.address, "/api/v1/swarm/costs", &text).json();
        assert_eq!(
            (&answer["status"], &answer["durability"], &answer["durable_within_ms"]),
            (&"accepted".into(), &"pending".into(), &50.into())
        );
        judge.apply(&update);
    }
    let seen = loop {
        let frame = frames.next().unwrap();
        if frame["settled_version"] == 5 {
            break frame["sequence"].as_u64().unwrap();
        }
    };
    server.signal("-TERM");
    let last = frames.last().unwrap();
    assert_eq!((&last["type"], &last["reason"]), (&"end".into(), &"draining".into()));
    assert!(server.wait().unwrap().success());

    let mut server = Process::start(&arguments);
    let mut said = String::new();
    server.stderr().read_line(&mut said).unwrap();
    assert_eq!(
        said,
        "weir: sessions that go on: 1, expired: 0, not readable and left in the store: 0\n"
    );
    for gone in [&ended, &deleted] {
        let id = gone["session_id"].as_str().unwrap();
        assert_eq!(get(server.address, &format!("/api/v1/status/{id}")).status, 404);
    }
    let id = format!("{session}:{seen}");
    let again = request(server.address, &format!("GET {stream}"), &[("last-event-id", &id)], b"");
    let mut frames = again.frames();
    let mut read: Vec<Value> = vec![];
    while read.last().is_none_or(|frame| frame["type"] != "gap") {
        read.push(frames.next().unwrap());
    }
    let find = |name: &str| read.iter().find(|frame| frame["type"] == name).unwrap();
    assert!(find("session_opened")["sequence"].as_u64() > last["sequence"].as_u64());
    assert_eq!(find("restored")["durable_version"], 5);
    assert_eq!(find("restored")["epoch"], 1);
    assert_eq!(find("gap")["from_sequence"], seen + 1);
    // It may have been taken before the session has solved what it begins with.
    let snapshot = find("snapshot");
    let x: Vec<f64> =
        snapshot["x"].as_array().unwrap().iter().map(|x| x.as_f64().unwrap()).collect();
    let stated = snapshot["relative_residual"].as_f64().unwrap();
    assert!((judge.relative_residual(&x) - stated).abs() <= 0.01 * stated.max(TOLERANCE));
    check_solution(server.address, &session, &judge);
    await_live(server.address, &session);
    let check = json!({ "session_id": session, "exhaustive": true }).to_string();
    let checked = post_json(server.address, "/api/v1/verify", &check).json();
    assert_eq!(checked["verified"], true, "{checked}");
}

fn await_live(address: SocketAddr, session: &str) {
    while get(address, &format!("/api/v1/status/{session}")).json()["state"] != "live" {}
}

#[test]
fn records_that_were_altered_are_reported_and_never_served() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("sessions");
    let arguments = ["--store", text_of(&file), "--durability", "sync"];
    let system = gallery::diagonally_dominant(ORDER, 1_000, 5).unwrap();
    let mut server = Process::start(&arguments);
    let sessions: Vec<String> = (0..4)
        .map(|_| {
            let opened = post_json(server.address, "/api/v1/sessions", &opening(&system)).json();
            opened["session_id"].as_str().unwrap().to_owned()
        })
        .collect();
    for session in &sessions {
        let mut sender = Sender::new(0);
        for _ in 0..3 {
            let update = sender.draw();
            let text = sender.text(session, &update);
            let answer = post_json(server.address, "/api/v1/swarm/costs", &text).json();
            assert_eq!(answer["durability"], "durable");
        }
    }
    server.kill();

    let mut storage = FolderStorage::open(&file).unwrap();
    let ids: Vec<SessionId> = sessions.iter().map(|id| id.parse().unwrap()).collect();
    let mut kept: Vec<_> =
        ids.iter().map(|&id| storage.take_up(id, false).unwrap().kept().unwrap()).collect();
    // A digit of a number, an update that is not there, an update of another session; the last is left alone.
    let middle = kept[0].session.len() / 2;
    kept[0].session[middle] ^= 1;
    kept[1].updates.remove(1);
    kept[2].updates[1] = kept[3].updates[1].clone();
    let mut writes = vec![];
    for (&session, kept) in ids.iter().zip(&kept) {
        writes.push(StorageWrite::Session { session, life: 1, record: kept.session.clone() });
        writes.extend((1..).zip(&kept.updates).map(|(number, record)| StorageWrite::Updates {
            session,
            number,
            record: record.clone(),
        }));
    }
    storage.commit(&writes).unwrap();
    drop(storage);

    let mut server = Process::start(&arguments);
    let said: Vec<String> = server.stderr().lines().take(4).map(Result::unwrap).collect();
    assert!(
        said.contains(
            &"weir: sessions that go on: 1, expired: 0, not readable and left in the store: 3"
                .to_owned()
        ),
        "{said:?}"
    );
    for (session, fault) in sessions.iter().zip([
        "its record: the digest does not fit",
        "the updates after version 1 are missing, the next makes version 3",
        "record 1 of its updates: the record is of another kind or of another session",
    ]) {
        let line = said.iter().find(|line| line.contains(session.as_str())).unwrap();
        assert!(line.contains(fault), "{line}");
        assert_eq!(get(server.address, &format!("/api/v1/status/{session}")).status, 404);
    }
    let health = get(server.address, "/api/v1/health").json();
    assert_eq!(health["status"], "degraded");
    assert_eq!(health["node"]["store"]["unreadable_sessions"], 3);
    await_live(server.address, &sessions[3]);
    server.kill();
    let mut storage = FolderStorage::open(&file).unwrap();
    assert_eq!(storage.sessions().unwrap().len(), 4, "what cannot be read is left as it is");
}

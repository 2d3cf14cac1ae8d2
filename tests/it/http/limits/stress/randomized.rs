//! Randomized stress test: updates, kills, restarts and malformed requests against a server with
//! too few session slots. The client keeps its own model of `A` and `b` as the oracle.
//!
//! `STRESS_SEEDS=1..1000 cargo test --test it stress::randomized` runs any range of seeds. Add
//! `-- --nocapture` to see how often each operation occurred.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::process::Signal;
use serde_json::{Value, json};
use weir_runtime::clock::Clock;

use crate::http::limits::stress::limit_file_size;
use crate::support::http::client::{get, post_json, request, try_post_json};
use crate::support::http::process::Process;
use crate::support::storage::compact_folder;
use crate::support::sweep::sample_or_full;
use crate::support::wait::eventually;
use crate::support::{Dense, TestRng, dense_solution};

const ORDER: usize = 5;
/// The largest magnitude that the server accepts in `A` and `b`.
const MAX_VALUE: f64 = 1e100;
const STEPS: usize = 60;
const SESSIONS: usize = 4;
/// Maximum time to wait for a session to be restored.
const TIMEOUT: Duration = Duration::from_secs(20);

/// The client's model of a session.
struct SessionModel {
    /// The session's URL path.
    session: String,
    system: System,
    /// Number of updates sent, used as the `sequence` of the idempotency key.
    sent: u64,
}

/// An update's request body and its expected outcome: the updated system, or the HTTP status of the
/// rejection.
struct TestUpdate {
    body: Value,
    outcome: Result<System, u64>,
}

#[derive(Clone)]
struct System {
    matrix: Dense,
    b: Vec<f64>,
}

/// The fault injected while an update is sent.
#[derive(Clone, Copy, PartialEq)]
enum Fault {
    None,
    /// The server is killed.
    Kill,
    /// The server receives SIGTERM.
    Stop,
    /// The server cannot write to any file.
    FullDisk,
}

struct StressTest {
    rng: TestRng,
    store: PathBuf,
    server: Process,
    models: Vec<SessionModel>,
    clock: Clock,
    /// Whether the disk has ever been full. From then on, sessions may be temporarily not durable.
    disk_was_full: bool,
    /// How often each kind of operation was performed.
    counts: Counts,
}

type Counts = BTreeMap<&'static str, u64>;

/// Returns a random value, which may be zero, tiny, at the limit of the allowed range or beyond it.
fn random_value(rng: &mut TestRng) -> f64 {
    match rng.below(16) {
        0 | 1 => 0.0,
        2 => 1e-200,
        3 => MAX_VALUE,
        4 => -MAX_VALUE,
        5 => 1e101,
        _ => rng.eighths() * [-1.0, 1.0][rng.below(2)],
    }
}

/// Returns the `old_value` of an assignment: usually none, and otherwise a correct or a stale one.
fn random_old_value(rng: &mut TestRng, current: f64) -> Option<f64> {
    let stale = if current == 7.5 { 1.5 } else { 7.5 };
    match rng.below(8) {
        0 => Some(current),
        1 => Some(stale),
        _ => None,
    }
}

impl SessionModel {
    fn open(address: SocketAddr, rng: &mut TestRng) -> Option<Self> {
        let mut matrix = vec![vec![0.0; ORDER]; ORDER];
        for (row, entries) in matrix.iter_mut().enumerate() {
            entries[(row + 1) % ORDER] = rng.number();
            entries[row] = 2.0 + rng.eighths();
        }
        let b: Vec<f64> = (0..ORDER).map(|_| rng.eighths()).collect();
        let system = json!({"matrix": matrix, "vector": b, "options": {"live": true}});
        let opened = post_json(address, "/api/v1/sessions", &system.to_string());
        match opened.status {
            201 => {
                let session = opened.header("location")?.to_owned();
                Some(Self { session, system: System { matrix, b }, sent: 0 })
            }
            // All slots are taken, and no session is idle enough to evict yet.
            503 | 429 => None,
            status => panic!("unexpected status {status} when opening a session"),
        }
    }

    /// Generates an update of one to three distinct entries.
    fn random_update(&self, rng: &mut TestRng) -> TestUpdate {
        let mut system = self.system.clone();
        let mut matrix_updates = vec![];
        let mut b_updates = vec![];
        let mut delta_rows = vec![];
        let mut delta_values = vec![];
        let mut is_stale = false;
        let mut is_too_large = false;

        // Positions count down the columns of the augmented matrix `[A | b]`.
        let count = 1 + rng.below(3);
        let positions: BTreeSet<usize> =
            (0..count).map(|_| rng.below(ORDER * (ORDER + 1))).collect();
        for position in positions {
            let row = position % ORDER;
            let col = position / ORDER;
            let is_in_b = col == ORDER;
            let new = random_value(rng);
            let current = if is_in_b { &mut system.b[row] } else { &mut system.matrix[row][col] };

            // Half of the edits of `b` are additions. All other edits are assignments.
            if is_in_b && rng.below(2) == 0 {
                *current += new;
                is_too_large |= current.abs() > MAX_VALUE;
                delta_rows.push(row);
                delta_values.push(new);
                continue;
            }

            let old = random_old_value(rng, *current);
            if old.is_some_and(|old| old != *current) {
                is_stale = true;
            } else {
                is_too_large |= new.abs() > MAX_VALUE;
            }
            *current = new;
            if is_in_b {
                b_updates.push(json!({"index": row, "new_value": new, "old_value": old}));
            } else {
                matrix_updates
                    .push(json!({"row": row, "col": col, "new_value": new, "old_value": old}));
            }
        }

        let body = json!({
            "delta_costs": {"indices": delta_rows, "values": delta_values},
            "b_updates": b_updates,
            "matrix_updates": matrix_updates,
        });
        let outcome = if is_too_large {
            Err(422)
        } else if is_stale {
            Err(409)
        } else {
            Ok(system)
        };
        TestUpdate { body, outcome }
    }

    /// Returns an update that sets every entry to its modeled value, with `old_value` as a
    /// precondition. The server rejects it unless its system matches the model.
    fn audit_update(&self) -> TestUpdate {
        self.replacement(self.system.clone())
    }

    /// Returns an update that assigns every entry of `system`, with the modeled one as `old_value`.
    fn replacement(&self, system: System) -> TestUpdate {
        let mut matrix_updates = vec![];
        let mut b_updates = vec![];
        for (row, entries) in system.matrix.iter().enumerate() {
            for (col, new) in entries.iter().enumerate() {
                let old = self.system.matrix[row][col];
                matrix_updates
                    .push(json!({"row": row, "col": col, "new_value": new, "old_value": old}));
            }
            let new = system.b[row];
            let old = self.system.b[row];
            b_updates.push(json!({"index": row, "new_value": new, "old_value": old}));
        }
        let body = json!({"b_updates": b_updates, "matrix_updates": matrix_updates});
        TestUpdate { body, outcome: Ok(system) }
    }
}

/// The well-formed requests from which mutated ones are derived.
const REQUESTS: [&[u8]; 5] = [
    b"POST /api/v1/solve-stream HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json\r\n\
     content-length: 46\r\n\r\n{\"matrix\": [[4, 1], [1, 3]], \"vector\": [1, 2]}",
    b"POST /api/v1/swarm/costs HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/x-ndjson\r\n\
     transfer-encoding: chunked\r\n\r\n31\r\n{\"delta_costs\": {\"indices\": [0], \"values\": [1]}}\n\r\n0\r\n\r\n",
    b"POST /api/v1/verify HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json\r\n\
     content-length: 59\r\n\r\n{\"matrix\": [[4, 1], [1, 3]], \"vector\": [1, 2], \"x\": [0, 1]}",
    // The handshake is followed by a complete text frame with a zero mask.
    b"GET /ws/solver HTTP/1.1\r\nhost: localhost\r\nconnection: upgrade\r\nupgrade: websocket\r\n\
      sec-websocket-version: 13\r\nsec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n\
      \x81\xc7\0\0\0\0{\"type\": \"solve_request\", \"matrix\": [[4, 1], [1, 3]], \"vector\": [1, 2]}",
    b"GET /api/v1/status/00000000-0000-4000-8000-000000000000?x=%zz HTTP/1.1\r\nhost: localhost\r\n\r\n",
];

/// Returns one of [`REQUESTS`] with random bytes changed, removed or repeated.
fn mutated_request(rng: &mut TestRng) -> Vec<u8> {
    let mut bytes = REQUESTS[rng.below(REQUESTS.len())].to_vec();
    for _ in 0..1 + rng.below(6) {
        let from = rng.below(bytes.len());
        let to = bytes.len().min(from + 1 + rng.below(8));
        match rng.below(4) {
            0 => bytes[from] = rng.below(256) as u8,
            1 => bytes[from] ^= 1 << rng.below(8),
            2 if bytes.len() > 20 => drop(bytes.drain(from..to)),
            _ => {
                let duplicate = bytes[from..to].to_vec();
                bytes.splice(from..from, duplicate);
            }
        }
    }
    bytes
}

/// Starts a server with fewer session slots than the test has sessions.
fn start(store: &Path) -> Process {
    let store = store.to_str().unwrap();
    let limits = ["--max-sessions", "2", "--evictable-after", "100ms"];
    let persistence = ["--store", store, "--durability", "sync"];
    Process::start(&[persistence, limits].concat())
}

impl StressTest {
    fn new(seed: u64, store: PathBuf) -> Self {
        let mut test = Self {
            rng: TestRng::seeded(seed),
            server: start(&store),
            store,
            models: vec![],
            clock: Clock::system(),
            disk_was_full: false,
            counts: Counts::new(),
        };
        test.open_missing();
        test
    }

    fn count(&mut self, label: &'static str) {
        *self.counts.entry(label).or_default() += 1;
    }

    fn restart(&mut self) {
        self.server = start(&self.store);
    }

    fn maybe_kill(&mut self) {
        if self.rng.below(2) == 0 {
            self.server.kill();
            self.restart();
        }
    }

    fn open_missing(&mut self) {
        while self.models.len() < SESSIONS {
            self.models.extend(SessionModel::open(self.server.address, &mut self.rng));
        }
    }

    /// Sends an update while injecting `fault`, retries until it gets a final response, and checks
    /// the outcome.
    fn send(&mut self, index: usize, update: TestUpdate, fault: Fault) {
        let TestUpdate { mut body, outcome } = update;
        self.count(match (&outcome, fault) {
            (Err(_), _) => "rejected updates",
            (Ok(_), Fault::None) => "updates",
            (Ok(_), Fault::Kill) => "updates during a kill",
            (Ok(_), Fault::Stop) => "updates during a shutdown",
            (Ok(_), Fault::FullDisk) => "updates on a full disk",
        });

        let model = &mut self.models[index];
        model.sent += 1;
        body["source_node"] = "client".into();
        body["sequence"] = model.sent.into();
        let path = format!("{}/costs", model.session);
        let body = body.to_string();

        let start = self.clock.now();
        let mut response = match fault {
            Fault::None => None,
            Fault::Kill | Fault::Stop => self.send_during_restart(&path, &body, fault),
            Fault::FullDisk => {
                limit_file_size(&self.server, Some(0));
                let response = try_post_json(self.server.address, &path, &body);
                limit_file_size(&self.server, None);
                response
            }
        };

        // A retry may be a duplicate: the update may have been applied although its response was
        // lost or it could not be persisted.
        let mut may_be_applied = fault != Fault::None && response.is_none();
        self.disk_was_full |= fault == Fault::FullDisk;
        let is_in_doubt = |response: &Value| {
            response["type"].as_str().is_some_and(|uri| uri.ends_with("outcome-unknown"))
        };
        let response = loop {
            match response.take().or_else(|| try_post_json(self.server.address, &path, &body)) {
                Some(response) if self.disk_was_full && is_in_doubt(&response) => {
                    may_be_applied = true;
                }
                Some(response) if self.disk_was_full && response["status"] == 507 => {}
                // All slots are taken, and no session is idle enough to evict yet.
                Some(response) if response["status"] == 503 || response["status"] == 429 => {}
                Some(response) => break response,
                None => {}
            }
            assert!(self.clock.now().since(start) < TIMEOUT, "no response to {body}");
        };

        let model = &mut self.models[index];
        match outcome {
            Ok(system) => {
                let status = response["status"].as_str().unwrap_or_default();
                let is_applied = status == "accepted" || (status == "duplicate" && may_be_applied);
                assert!(is_applied, "response to {body}: {response}");
                assert_eq!(response["durability"], "durable", "{response}");
                model.system = system;
            }
            Err(status) => assert_eq!(response["status"], status, "response to {body}: {response}"),
        }
    }

    #[allow(
        clippy::disallowed_methods,
        reason = "the server is stopped after a random wall-clock delay"
    )]
    fn send_during_restart(&mut self, path: &str, body: &str, fault: Fault) -> Option<Value> {
        let address = self.server.address;
        let delay_us = self.rng.below(4_000) as u64;
        let server = &mut self.server;
        let response = std::thread::scope(|scope| {
            let sent = scope.spawn(move || try_post_json(address, path, body));
            std::thread::sleep(Duration::from_micros(delay_us));
            if fault == Fault::Kill {
                server.kill();
            } else {
                server.signal(Signal::TERM);
                assert!(server.wait().unwrap().success());
            }
            sent.join().unwrap()
        });
        self.restart();
        response
    }

    /// Performs a random operation. The width of each range is its weight.
    fn step(&mut self) {
        let index = self.rng.below(self.models.len());
        match self.rng.below(20) {
            0..=3 => {
                const FAULTS: [Fault; 3] = [Fault::Kill, Fault::Stop, Fault::FullDisk];
                let update = self.models[index].random_update(&mut self.rng);
                let fault = FAULTS[self.rng.below(FAULTS.len())];
                self.send(index, update, fault);
            }
            4 => self.delete_session(index),
            5 => self.corrupt_file(index),
            6..=8 => self.send(index, self.models[index].audit_update(), Fault::None),
            9..=11 => {
                for _ in 0..10 {
                    self.send_mutated_request();
                }
            }
            _ => {
                let update = self.models[index].random_update(&mut self.rng);
                self.send(index, update, Fault::None);
            }
        }
    }

    /// Deletes a session and opens another, and may kill the server after either step.
    fn delete_session(&mut self, index: usize) {
        self.count("deletions");
        let session = self.models.swap_remove(index).session;
        let deletion = format!("DELETE {session}");
        let delete = || request(self.server.address, &deletion, &[], b"").status;
        match delete() {
            204 => {}
            503 if self.disk_was_full => {
                eventually("the session is deleted", || {
                    matches!(delete(), 204 | 404).then_some(())
                });
            }
            status => panic!("unexpected status {status} when deleting a session"),
        }

        // An acknowledged deletion must survive a kill.
        self.maybe_kill();
        assert_eq!(get(self.server.address, &session).status, 404);

        self.open_missing();
        self.maybe_kill();
    }

    /// Flips one bit of a session's file while the server is down. After the restart, the session
    /// must be reported as damaged until it is deleted.
    fn corrupt_file(&mut self, index: usize) {
        self.count("corrupted files");
        self.server.kill();
        compact_folder(&self.store);

        let session = self.models.swap_remove(index).session;
        let file = self.store.join(session.rsplit('/').next().unwrap());
        let mut bytes = std::fs::read(&file).unwrap();
        let position = self.rng.below(bytes.len());
        bytes[position] ^= 1 << self.rng.below(8);
        std::fs::write(&file, bytes).unwrap();

        self.restart();
        let health = get(self.server.address, "/api/v1/health").json();
        assert_eq!(health["node"]["store"]["unreadable_sessions"], 1, "{health}");
        assert_eq!(get(self.server.address, &session).status, 503);

        let deletion = request(self.server.address, &format!("DELETE {session}"), &[], b"");
        assert_eq!(deletion.status, 204);
        self.open_missing();
    }

    /// Sends a mutated request. It must not cause an internal error or affect other requests.
    fn send_mutated_request(&mut self) {
        self.count("mutated requests");
        let bytes = mutated_request(&mut self.rng);

        let mut socket = TcpStream::connect(self.server.address).unwrap();
        // The server may legitimately wait for more input instead of responding.
        socket.set_read_timeout(Some(Duration::from_millis(20))).unwrap();
        let _ = socket.write_all(&bytes);
        let mut response = [0; 4_096];
        let read = socket.read(&mut response).unwrap_or(0);

        let head = String::from_utf8_lossy(&response[..read]);
        let status = head.split(' ').nth(1).unwrap_or_default();
        let is_server_error = status.starts_with('5') && !["501", "503", "505"].contains(&status);
        assert!(!is_server_error, "server error {head} for request {}", bytes.escape_ascii());
        assert_eq!(get(self.server.address, "/api/v1/health").status, 200);
    }

    /// Replaces every system with a solvable system, and compares the server's solution with a
    /// dense solve.
    fn finish(mut self) -> Counts {
        for index in 0..self.models.len() {
            let matrix: Dense = (0..ORDER)
                .map(|row| (0..ORDER).map(|col| if row == col { 9.0 } else { 0.5 }).collect())
                .collect();
            let b: Vec<f64> = (0..ORDER).map(|row| 1.0 + row as f64).collect();
            let update =
                self.models[index].replacement(System { matrix: matrix.clone(), b: b.clone() });
            self.send(index, update, Fault::None);

            let path = format!("{}/solution?settled=1", self.models[index].session);
            let start = self.clock.now();
            let found = loop {
                let response = get(self.server.address, &path).json();
                if response["settled"] == true {
                    break response;
                }
                assert!(
                    self.clock.now().since(start) < TIMEOUT,
                    "the session did not settle: {response}"
                );
            };

            let expected = dense_solution(&matrix, &b).unwrap();
            for (found, expected) in found["x"].as_array().unwrap().iter().zip(expected) {
                assert!(
                    (found.as_f64().unwrap() - expected).abs() < 1e-7,
                    "expected {expected}, found {found}"
                );
            }
        }
        self.counts
    }
}

/// Parses `STRESS_SEEDS`, which is a single seed (`7`) or a range (`1..1000`).
fn seeds_from_env() -> Option<Range<u64>> {
    let text = std::env::var("STRESS_SEEDS").ok()?;
    let number = |text: &str| {
        let expected = "expected a seed such as 7 or a range such as 1..1000";
        text.parse()
            .unwrap_or_else(|_| panic!("invalid number {text:?} in STRESS_SEEDS; {expected}"))
    };
    Some(match text.split_once("..") {
        Some((from, to)) => number(from)..number(to),
        None => number(&text)..number(&text) + 1,
    })
}

#[test]
fn sessions_match_client_model_under_random_faults() {
    let varying_seed = u64::from(std::process::id());
    let seeds: Vec<u64> = match seeds_from_env() {
        Some(range) => range.collect(),
        None => sample_or_full(vec![1], vec![1, 2, 3, 4, varying_seed]),
    };

    let mut counts = Counts::new();
    for seed in seeds {
        println!("so far: {counts:?}; reproduce with STRESS_SEEDS={seed}");
        let dir = tempfile::tempdir().unwrap();
        let mut test = StressTest::new(seed, dir.path().join("store"));
        for _ in 0..STEPS {
            test.step();
        }
        for (label, count) in test.finish() {
            *counts.entry(label).or_default() += count;
        }
    }
    println!("total: {counts:?}");
}

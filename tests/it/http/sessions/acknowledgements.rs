//! Tests that a success status means that an update or a session is stored, and that a rejection
//! means that it never will be, while the server is killed and its disk fills up.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};

use crate::support::http::client::{get, post_json, request, try_post_json};
use crate::support::http::names;
use crate::support::http::process::{Process, limit_file_size};
use crate::support::redis::free_port;
use crate::support::wait::{eventually, pause};

const CLIENTS: usize = 4;
/// Each update adds 1 to an entry of `b` of its own, so `b` shows how often each was applied.
const MAX_UPDATES: usize = 4_000;

/// What a client knows about a request.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Outcome {
    Acknowledged,
    Rejected,
    Unknown,
}

/// A client with a session of its own. Every tenth request creates another one.
struct Client {
    session: String,
    updates: Vec<Outcome>,
    created: Vec<String>,
    creations: usize,
}

impl Client {
    fn open(server: SocketAddr, number: usize) -> Self {
        let session = format!("meter-{number}");
        let rows = Vec::from_iter(0..MAX_UPDATES);
        let data =
            json!({"row_indices": rows, "col_indices": rows, "values": vec![1; MAX_UPDATES]});
        let matrix = json!({"rows": MAX_UPDATES, "cols": MAX_UPDATES, "data": data});
        let creation = json!({
            "session_id": session,
            "matrix": matrix,
            "vector": vec![0; MAX_UPDATES],
            "options": {"live": true},
        });
        assert_eq!(post_json(server, "/api/v1/sessions", &creation.to_string()).status, 201);
        Self { session, updates: vec![], created: vec![], creations: 0 }
    }

    fn send_update(&self, server: SocketAddr, row: usize) -> Outcome {
        let costs = json!({"indices": [row], "values": [1]});
        let update = json!({"source_node": "test", "sequence": row, "delta_costs": costs});
        let path = format!("/api/v1/sessions/{}/costs", self.session);
        match try_post_json(server, &path, &update.to_string()) {
            Some(response) if response["system_version"].is_u64() => Outcome::Acknowledged,
            Some(problem) if is_problem(&problem, "outcome-unknown") => Outcome::Unknown,
            Some(problem) => {
                let kinds = ["store-full", "store-unavailable"];
                assert!(kinds.iter().any(|kind| is_problem(&problem, kind)), "{problem}");
                Outcome::Rejected
            }
            None => Outcome::Unknown,
        }
    }

    fn create_session(&mut self, server: SocketAddr) {
        self.creations += 1;
        let name = format!("{}-{}", self.session, self.creations);
        let creation = names::system(&name, 7, json!({"live": true}));
        let response = try_post_json(server, "/api/v1/sessions", &creation);
        if response.is_some_and(|response| response["session_id"] == name) {
            self.created.push(name);
        }
    }

    fn run(&mut self, server: SocketAddr, outcomes: &mpsc::Sender<Outcome>, stop: &AtomicBool) {
        while !stop.load(Ordering::Relaxed) {
            let row = self.updates.len();
            assert!(row < MAX_UPDATES, "the test needs more entries");
            if row % 10 == 9 {
                self.create_session(server);
            }
            let outcome = self.send_update(server, row);
            self.updates.push(outcome);
            outcomes.send(outcome).unwrap();
            if outcome != Outcome::Acknowledged {
                pause();
            }
        }
    }

    /// Compares the server with this client's books, and then retries the updates in doubt.
    fn check(&mut self, server: SocketAddr) {
        let export = get(server, &format!("/api/v1/sessions/{}/export", self.session)).text();
        let stored: Value = serde_json::from_str(export.lines().nth(1).unwrap()).unwrap();
        for row in 0..self.updates.len() {
            let applied = stored["b"][row].as_f64().unwrap();
            match self.updates[row] {
                Outcome::Acknowledged => assert_eq!(applied, 1.0, "update {row}"),
                Outcome::Rejected => assert_eq!(applied, 0.0, "update {row}"),
                Outcome::Unknown => {
                    self.updates[row] = self.send_update(server, row);
                    assert_eq!(self.updates[row], Outcome::Acknowledged);
                }
            }
        }
        for name in self.created.drain(..) {
            assert_eq!(get(server, &format!("/api/v1/sessions/{name}")).status, 200, "{name}");
        }
    }
}

fn is_problem(response: &Value, kind: &str) -> bool {
    response["type"].as_str().is_some_and(|uri| uri.ends_with(kind))
}

/// Starts `weir serve` without flags.
fn serve_with_defaults(home: &Path, port: u16) -> Process {
    let mut command = Command::new(env!("CARGO_BIN_EXE_weir"));
    command.arg("serve").env("XDG_STATE_HOME", home).env("WEIR_BIND", format!("127.0.0.1:{port}"));
    Process::spawn_and_await_listening(&mut command)
}

#[test]
#[allow(clippy::disallowed_methods, reason = "the clients run concurrently")]
fn default_server_keeps_every_acknowledged_update_through_kills_and_full_disks() {
    const ROUNDS: usize = 12;
    let home = tempfile::tempdir().unwrap();
    let port = free_port();
    let mut server = serve_with_defaults(home.path(), port);
    let mut clients =
        Vec::from_iter((0..CLIENTS).map(|number| Client::open(server.address, number)));
    let mut rng = ChaCha8Rng::seed_from_u64(1);

    for round in 0..ROUNDS {
        let address = server.address;
        let stop = AtomicBool::new(false);
        let (sender, outcomes) = mpsc::channel();
        let await_outcomes = |awaited, count| {
            outcomes.iter().filter(|outcome| *outcome == awaited).nth(count).unwrap()
        };

        std::thread::scope(|scope| {
            for client in &mut clients {
                let sender = sender.clone();
                let stop = &stop;
                scope.spawn(move || client.run(address, &sender, stop));
            }
            drop(sender);

            await_outcomes(Outcome::Acknowledged, rng.random_range(0..80));
            if round % 2 == 1 {
                limit_file_size(&server, Some(0));
                await_outcomes(Outcome::Rejected, rng.random_range(0..20));
            }
            if round % 4 == 3 {
                limit_file_size(&server, None);
                await_outcomes(Outcome::Acknowledged, rng.random_range(CLIENTS..40));
            }
            server.kill();
            stop.store(true, Ordering::Relaxed);
        });

        server = serve_with_defaults(home.path(), port);
        for client in &mut clients {
            client.check(server.address);
        }
    }
    // This finds the retries of the last round.
    for client in &mut clients {
        client.check(server.address);
    }
}

#[test]
fn full_disk_fails_writes_and_degrades_health_in_both_modes() {
    for mode in ["sync", "interval"] {
        let store = tempfile::tempdir().unwrap();
        let server =
            Process::start(&["--store", store.path().to_str().unwrap(), "--durability", mode]);
        let address = server.address;
        let health = || {
            let response = get(address, "/health");
            (response.status, response.json()["status"].take())
        };
        let create = |name| names::create(address, name, 7, json!({"live": true})).status;
        assert_eq!([create("grid"), create("other")], [201; 2]);

        limit_file_size(&server, Some(0));
        assert_eq!(create("new"), 507, "{mode}");
        let unnamed = json!({"matrix": [[1]], "vector": [1], "options": {"live": true}});
        assert_eq!(post_json(address, "/api/v1/sessions", &unnamed.to_string()).status, 507);
        assert_eq!(health(), (200, json!("degraded")), "{mode}");

        let costs = json!({"indices": [0], "values": [1]});
        let keyed = json!({"source_node": "test", "sequence": 1, "delta_costs": costs}).to_string();
        for attempt in 0..2 {
            let response = post_json(address, "/api/v1/sessions/grid/costs", &keyed).json();
            assert!(is_problem(&response, "outcome-unknown"), "{mode}, {attempt}: {response}");
        }
        let in_doubt = names::first_entry(address, "grid");
        assert_eq!(names::add(address, "grid").status, 507, "{mode}");
        assert_eq!(names::first_entry(address, "grid"), in_doubt);

        limit_file_size(&server, None);
        eventually("the store recovers", || (health().1 == "ok").then_some(()));
        assert_eq!(names::add(address, "grid").status, 200);
        assert_eq!(request(address, "GET /api/v1/sessions/new", &[], b"").status, 404);
    }
}

//! Kills a server under load, and compares its solution with the acknowledged updates.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};
use weir_protocol::solve::request_encoder::json_request;
use weir_solver::advanced::LinearSystem;
use weir_solver::gallery;

use crate::support::http::client::{get, post_json, try_post_json};
use crate::support::http::process::Process;
use crate::support::sweep::sample_or_full;
use crate::support::to_dense;
use crate::support::wait::eventually;

pub(crate) const ORDER: usize = 200;
pub(crate) const TOLERANCE: f64 = 1e-10;
const SENDERS: usize = 3;

/// The senders' own copy of the system.
pub(crate) struct ReferenceSystem {
    dense: Vec<Vec<f64>>,
    b: Vec<f64>,
}

impl ReferenceSystem {
    pub(crate) fn new(system: &LinearSystem) -> Self {
        Self { dense: to_dense(system), b: system.b().to_vec() }
    }

    pub(crate) fn apply(&mut self, update: &Update) {
        self.b[update.row] += update.added;
        self.dense[update.row][update.row] = update.diagonal;
    }

    /// Returns `‖b − A x‖₂ / ‖b‖₂`.
    pub(crate) fn relative_residual(&self, x: &[f64]) -> f64 {
        let residual = self.dense.iter().zip(&self.b).map(|(row, b)| {
            b - row.iter().zip(x).map(|(value, unknown)| value * unknown).sum::<f64>()
        });
        norm(residual) / norm(self.b.iter().copied())
    }
}

fn norm(values: impl Iterator<Item = f64>) -> f64 {
    values.map(|value| value * value).sum::<f64>().sqrt()
}

/// An update whose loss or duplication would show in the solution.
#[derive(Debug, Clone)]
pub(crate) struct Update {
    sequence: u64,
    row: usize,
    added: f64,
    diagonal: f64,
}

/// A client that sends updates one at a time, for rows that no other sender touches.
pub(crate) struct Sender {
    name: String,
    rows: std::ops::Range<usize>,
    rng: ChaCha8Rng,
    sequence: u64,
    /// Updates that are acknowledged but not yet applied to the reference system.
    acknowledged: Vec<Update>,
    /// The update that was sent but not acknowledged.
    in_flight: Option<Update>,
    last_acknowledged: Option<Update>,
    /// The version that `last_acknowledged` has produced.
    system_version: u64,
}

impl Sender {
    pub(crate) fn new(number: usize) -> Self {
        let rows = number * ORDER / SENDERS..(number + 1) * ORDER / SENDERS;
        Self {
            name: format!("sender-{number}"),
            rows,
            rng: ChaCha8Rng::seed_from_u64(number as u64),
            sequence: 0,
            acknowledged: vec![],
            in_flight: None,
            last_acknowledged: None,
            system_version: 0,
        }
    }

    pub(crate) fn random_update(&mut self) -> Update {
        self.sequence += 1;
        Update {
            sequence: self.sequence,
            row: self.rng.random_range(self.rows.clone()),
            added: self.rng.random_range(1.0..2.0)
                * if self.sequence.is_multiple_of(2) { 1.0 } else { -1.0 },
            diagonal: self.rng.random_range(50.0..60.0),
        }
    }

    pub(crate) fn request_body(&self, session: &str, update: &Update) -> String {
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
        self.last_acknowledged = Some(update);
    }

    /// Resends the last acknowledged update, which must be a duplicate, and the in-flight update,
    /// which must be applied exactly once. Then applies all acknowledged updates to `reference`.
    fn resend_and_check(
        &mut self,
        address: SocketAddr,
        session: &str,
        reference: &mut ReferenceSystem,
    ) {
        if let Some(last) = &self.last_acknowledged {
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
        for update in self.acknowledged.drain(..) {
            reference.apply(&update);
        }
    }
}

/// Returns the request body that opens a live session for `system`.
pub(crate) fn open_request(system: &LinearSystem) -> String {
    let options = json!({ "live": true, "tolerance": TOLERANCE });
    String::from_utf8(json_request(system, "hybrid", &options)).unwrap()
}

/// Waits for a converged solution and checks its residual against the reference system.
pub(crate) fn check_solution(address: SocketAddr, session: &str, reference: &ReferenceSystem) {
    let state = eventually("the solution converges", || {
        let state = get(address, &format!("/api/v1/sessions/{session}/solution")).json();
        (state["converged"] == true).then_some(state)
    });
    let x: Vec<f64> = state["x"].as_array().unwrap().iter().map(|x| x.as_f64().unwrap()).collect();
    let residual = reference.relative_residual(&x);
    assert!(residual <= 1.01 * TOLERANCE, "{residual:e}");
}

fn sequence_and_version(address: SocketAddr, session: &str) -> (u64, u64) {
    let status = get(address, &format!("/api/v1/status/{session}")).json();
    assert!(status["state"] != "ended", "{status}");
    (status["sequence"].as_u64().unwrap(), status["system_version"].as_u64().unwrap())
}

/// Repeatedly kills a server with the arguments `args` while senders update its session. After each
/// restart, the numbering must have advanced, and every update must have been applied exactly once.
#[allow(
    clippy::disallowed_methods,
    reason = "the server is killed after a random wall-clock delay"
)]
pub(crate) fn kill_under_load(args: &[&str]) {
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
    // On a busy machine, many kills come before the first acknowledgement.
    for kill in 0..10 * kills {
        if kill >= kills && acknowledged > kills {
            break;
        }

        let address = server.address;
        let stop = AtomicBool::new(false);
        let session = session.as_str();
        let stop = &stop;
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

        for sender in senders.iter_mut() {
            sender.resend_and_check(server.address, session, &mut reference);
        }
        check_solution(server.address, session, &reference);
    }
    assert!(acknowledged > kills, "too little load; acknowledged updates: {acknowledged}");
}

//! Sessions grow in random ways until they are full. The client's own bookkeeping says what they
//! must then contain, also after a restart and after a restore.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};

use super::{
    SMALL_LIMITS, assert_within_limit, diagonal_system, increment, keyed_increment, send_all,
    solution, start,
};
use crate::support::http::access::problem_code;
use crate::support::http::backup::run;
use crate::support::http::inputs::input_report;
use crate::support::http::networks::Session;
use crate::support::http::request_memory::long_name;

const INITIAL_ORDER: usize = 300;
/// Large enough to keep `A` diagonally dominant.
const DIAGONAL: f64 = 1e4;
/// A session counts as full after this many rejected steps.
const REJECTIONS: usize = 4;
const MAX_STEPS: usize = 400;

#[derive(Debug, Clone, Copy)]
enum Growth {
    Reports,
    Joins,
    Entries,
    Nodes,
    Outputs,
    Inputs,
    InputReports,
    Replacement,
    Sequences,
    Ids,
}

/// A session, and the system that the acknowledged updates amount to.
struct Client {
    session: Session,
    rng: ChaCha8Rng,
    entries: BTreeMap<(usize, usize), f64>,
    b: Vec<f64>,
    /// The source of names and keys.
    counter: usize,
}

impl Client {
    /// Opens a session with a diagonal matrix, which edges to ground define if it gains nodes.
    fn open(server: SocketAddr, growths: &[Growth], seed: u64) -> Self {
        let has_edges = growths.iter().any(|growth| matches!(growth, Growth::Nodes));
        let mut system = diagonal_system(INITIAL_ORDER, DIAGONAL);
        if has_edges {
            let labels = Vec::from_iter((0..INITIAL_ORDER).map(|node| format!("n{node}")));
            let edges = edges_to_ground(&labels);
            system = json!({ "labels": labels, "edges": edges, "vector": vec![1; INITIAL_ORDER] });
        }
        system["session_id"] = json!("growing");
        system["options"] = json!({ "persistent": true, "cost_aggregation": "last" });

        let session = Session::open(server, &system);
        let rng = ChaCha8Rng::seed_from_u64(seed);
        let mut client = Self { session, rng, entries: BTreeMap::new(), b: vec![], counter: 0 };
        client.extend_to(INITIAL_ORDER, 1.0);
        client
    }

    fn extend_to(&mut self, order: usize, b: f64) {
        self.entries.extend((self.b.len()..order).map(|row| ((row, row), DIAGONAL)));
        self.b.resize(order, b);
    }

    fn next_number(&mut self) -> usize {
        self.counter += 1;
        self.counter
    }

    /// Returns a name that is short, or as expensive to back up as a name can be.
    fn next_name(&mut self) -> String {
        let padding = if self.rng.random_bool(0.1) { "\u{1}".repeat(200) } else { String::new() };
        format!("{padding}x{}", self.next_number())
    }

    /// Sends a random update of one kind, and returns whether all of it was accepted.
    fn grow(&mut self, growth: Growth) -> bool {
        match growth {
            Growth::Reports => self.report(),
            Growth::Joins => self.join(),
            Growth::Entries => self.add_entries(),
            Growth::Nodes => self.add_nodes(),
            Growth::Outputs => self.set_outputs(),
            Growth::Inputs => self.add_inputs(),
            Growth::InputReports => self.report_inputs(),
            Growth::Replacement => {
                let order = self.b.len() + self.rng.random_range(0..2_500);
                self.replace(order)
            }
            Growth::Sequences => self.add_keys(|number| keyed_increment("sequence", number)),
            Growth::Ids => self.add_keys(|number| keyed_increment("update_id", number.to_string())),
        }
    }

    fn report(&mut self) -> bool {
        // Row 0 is left to the increments.
        let rows = Vec::from_iter(1..self.rng.random_range(100..INITIAL_ORDER));
        let values = Vec::from_iter(rows.iter().map(|_| self.rng.random::<f64>()));
        let report = json!({
            "type": "cost_report",
            "node_id": format!("meter-{}", self.next_number()),
            "computation_confidence": self.rng.random_range(0.1..1.0),
            "local_costs": { "indices": rows, "values": values },
        });
        let accepted = is_accepted(&self.session.update(report));
        if accepted {
            self.b[1..=values.len()].copy_from_slice(&values);
        }
        accepted
    }

    /// Lets agents join by a report that repeats one entry of `b`.
    fn join(&mut self) -> bool {
        let agents = Vec::from_iter((0..10).map(|_| format!("agent-{}", self.next_number())));
        let costs = json!({ "indices": [1], "values": [self.b[1]] });
        let join = |agent| json!({ "type": "cost_report", "node_id": agent, "local_costs": costs });
        send_all(&self.session, agents.iter().map(join)).iter().all(is_accepted)
    }

    fn add_entries(&mut self) -> bool {
        let mut added = BTreeMap::new();
        for _ in 0..self.rng.random_range(500..3_000) {
            let [row, col] = [(); 2].map(|()| self.rng.random_range(0..self.b.len()));
            added.insert((row, col), self.rng.random::<f64>());
        }
        let (rows, cols): (Vec<_>, Vec<_>) = added.keys().copied().unzip();
        let edits = json!({ "rows": rows, "cols": cols, "values": Vec::from_iter(added.values()) });
        let accepted = is_accepted(&self.session.update(json!({ "delta_matrix": edits })));
        for (position, value) in added.into_iter().filter(|_| accepted) {
            *self.entries.entry(position).or_default() += value;
        }
        accepted
    }

    fn add_nodes(&mut self) -> bool {
        let count = self.rng.random_range(50..300);
        let labels = Vec::from_iter((0..count).map(|_| self.next_name()));
        let update = json!({ "add_nodes": labels, "add_edges": edges_to_ground(&labels) });
        let accepted = is_accepted(&self.session.update(update));
        if accepted {
            self.extend_to(self.b.len() + count, 0.0);
        }
        accepted
    }

    fn set_outputs(&mut self) -> bool {
        let count = self.rng.random_range(1..100);
        let outputs = Vec::from_iter((0..count).map(|_| {
            let values = Vec::from_iter((0..60).map(|_| self.rng.random::<f64>()));
            json!({ "name": self.next_name(), "indices": Vec::from_iter(0..60), "values": values })
        }));
        is_accepted(&self.session.put("/outputs", json!({ "outputs": outputs })))
    }

    /// Adds inputs to the last entry of `b`, and then sets them.
    fn add_inputs(&mut self) -> bool {
        let row = self.b.len() - 1;
        let names = Vec::from_iter((0..self.rng.random_range(10..100)).map(|_| self.next_name()));
        let input = |name| json!({ "name": name, "b": { row.to_string(): 0.5 } });
        let added = json!({ "add_inputs": Vec::from_iter(names.iter().map(input)) });
        let values = Value::from_iter(names.iter().map(|name| (name, 1)));

        let accepted = is_accepted(&self.session.update(added))
            && is_accepted(&self.session.post("/inputs?timestamp=1e12", &values));
        if accepted {
            self.b[row] += 0.5 * names.len() as f64;
        }
        accepted
    }

    /// Lets a new agent report inputs whose names are as expensive to back up as names can be.
    fn report_inputs(&mut self) -> bool {
        let names = Vec::from_iter((0..50).map(long_name));
        if self.counter == 0 {
            let inputs = Vec::from_iter(names.iter().map(|name| json!({ "name": name })));
            self.session.apply("/costs", json!({ "add_inputs": inputs }));
        }
        let agent = format!("meter-{}", self.next_number());
        let values = Value::from_iter(names.iter().map(|name| (name, self.rng.random::<f64>())));
        is_accepted(&self.session.update(input_report(&agent, values)))
    }

    fn replace(&mut self, order: usize) -> bool {
        let accepted = is_accepted(&self.session.put("/system", diagonal_system(order, DIAGONAL)));
        if accepted {
            self.entries.clear();
            self.b.clear();
            self.extend_to(order, 1.0);
        }
        accepted
    }

    fn add_keys(&mut self, update: fn(usize) -> Value) -> bool {
        let updates = Vec::from_iter((0..200).map(|_| update(self.next_number())));
        let acks = send_all(&self.session, updates.into_iter());
        assert_eq!(acks.len(), 200);
        let accepted = acks.iter().filter(|ack| is_accepted(ack)).count();
        self.b[0] += accepted as f64;
        accepted == acks.len()
    }

    /// Asserts that an update that adds nothing is accepted.
    fn assert_serves(&mut self) {
        assert_eq!(self.session.update(increment())["status"], "accepted");
        self.b[0] += 1.0;
    }

    /// Asserts that the session's solution on `server` solves the client's system.
    #[track_caller]
    fn assert_solved_on(&mut self, server: SocketAddr) {
        self.session.0 = server;
        let x = solution(&self.session);
        let mut residual = self.b.clone();
        for (&(row, col), value) in &self.entries {
            residual[row] -= value * x[col];
        }
        let largest = residual.iter().fold(0.0_f64, |largest, entry| largest.max(entry.abs()));
        assert!(largest < 1e-3, "the residual has an entry of {largest}");
    }
}

fn edges_to_ground(labels: &[String]) -> Value {
    let ground = vec![Value::Null; labels.len()];
    json!({ "name": labels, "from": labels, "to": ground, "weight": vec![DIAGONAL; labels.len()] })
}

/// Returns whether an update was accepted. The only other outcome is a rejection for its size.
#[track_caller]
fn is_accepted(response: &Value) -> bool {
    if response["status"] == "accepted" {
        return true;
    }
    let problem = response.get("problem").unwrap_or(response);
    let codes = ["insufficient-memory", "invalid-costs", "too-many-updates"];
    assert!(codes.contains(&problem_code(problem).as_str()), "{response}");
    false
}

fn check_growth(growths: &[Growth], seed: u64) {
    let dir = tempfile::tempdir().unwrap();
    let mut server = start(&dir.path().join("source"), SMALL_LIMITS);
    let mut client = Client::open(server.address, growths, seed);
    let mut rejections = 0;
    for step in 0.. {
        assert!(step < MAX_STEPS, "{growths:?} with seed {seed} reach no limit");
        let growth = *growths.choose(&mut client.rng).unwrap();
        rejections += usize::from(!client.grow(growth));
        client.assert_serves();
        assert_within_limit(&server);
        if rejections == REJECTIONS {
            break;
        }
    }
    client.assert_solved_on(server.address);

    let file = dir.path().join("backup");
    run("backup", &file, server.address, 0);
    let target = start(&dir.path().join("target"), SMALL_LIMITS);
    run("restore", &file, target.address, 0);
    client.assert_solved_on(target.address);

    server.kill();
    let server = start(&dir.path().join("source"), SMALL_LIMITS);
    client.assert_solved_on(server.address);
    assert_within_limit(&server);
    assert!(client.replace(INITIAL_ORDER / 2), "a session can always be shrunk");
    client.assert_solved_on(server.address);
}

#[test]
fn session_that_one_kind_of_growth_has_filled_keeps_serving() {
    for growth in [Growth::Reports, Growth::Entries, Growth::Nodes, Growth::Replacement] {
        check_growth(&[growth], 1);
    }
}

#[test]
fn session_that_inputs_have_filled_keeps_serving() {
    check_growth(&[Growth::Inputs], 1);
    check_growth(&[Growth::InputReports], 1);
}

#[test]
fn matrix_that_random_growth_has_filled_keeps_serving() {
    use Growth::*;
    for seed in 0..3 {
        check_growth(&[Reports, Joins, Entries, Outputs, Sequences, Ids], seed);
    }
    check_growth(&[Reports, Entries, Replacement, Sequences, Ids], 3);
}

#[test]
fn network_that_random_growth_has_filled_keeps_serving() {
    use Growth::*;
    for seed in 0..3 {
        check_growth(&[Reports, Joins, Nodes, Outputs, Sequences, Ids], seed);
    }
}

//! Tests of the replicas of a system that validators keep in order to check its solutions.

use std::collections::BTreeMap;
use std::process::Command;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde_json::json;

use super::node::{LONG_LEASE, Node};
use super::validators::{SYSTEM, ValidatorDir, request_certificate, validator_fields};
use crate::support::http::systems::{IDENTITY, poisson};
use crate::support::redis::Redis;

const ORDER: u32 = 40;
/// The initial value of the diagonal of `A`, and of every entry of `b`.
const INITIAL_VALUE: f64 = 50.0;
const UPDATES_PER_REQUEST: usize = 1_000;

/// The client's own copy of `A` and `b`.
struct ReferenceSystem {
    /// The entries of `A` by row and column.
    matrix: BTreeMap<(u32, u32), f64>,
    b: Vec<f64>,
    rng: ChaCha8Rng,
}

impl ReferenceSystem {
    fn new() -> Self {
        Self {
            matrix: (0..ORDER).map(|row| ((row, row), INITIAL_VALUE)).collect(),
            b: vec![INITIAL_VALUE; ORDER as usize],
            rng: ChaCha8Rng::seed_from_u64(1),
        }
    }

    /// Returns the request that opens a certified session with the initial system.
    fn open_request() -> String {
        let indices = Vec::from_iter(0..ORDER);
        let values = vec![INITIAL_VALUE; ORDER as usize];
        let data = json!({ "row_indices": indices, "col_indices": indices, "values": values });
        let matrix = json!({ "rows": ORDER, "cols": ORDER, "data": data });
        json!({ "matrix": matrix, "vector": values, "options": { "swarm_enabled": true } })
            .to_string()
    }

    /// Generates an update, applies it to this copy and returns its JSON.
    ///
    /// The update either adds to an entry of `b`, or sets, inserts or deletes an entry of `A`.
    /// Magnitudes vary widely, so that the rounded sums depend on the order of the updates.
    fn apply_random_update(&mut self) -> String {
        let rng = &mut self.rng;
        let row = rng.random_range(0..ORDER);
        let col = rng.random_range(0..ORDER);
        let value: f64 = rng.random_range(-1.0..1.0) * 0.1f64.powi(rng.random_range(0..9));
        if row == col || rng.random_bool(0.8) {
            self.b[row as usize] += value;
            return format!(r#"{{"delta_costs":{{"indices":[{row}],"values":[{value:e}]}}}}"#);
        }

        // A zero of either sign deletes the entry.
        let value = if rng.random_bool(0.3) { value } else { 0.0 * value };
        self.matrix.insert((row, col), value);
        format!(r#"{{"matrix_updates":[{{"row":{row},"col":{col},"new_value":{value:e}}}]}}"#)
    }

    /// Applies `count` random updates to this copy and to the session.
    fn send_updates(&mut self, node: &Node, session: &str, count: usize) {
        for _ in 0..count / UPDATES_PER_REQUEST {
            let updates: Vec<String> =
                (0..UPDATES_PER_REQUEST).map(|_| self.apply_random_update()).collect();
            let output = Command::new("curl")
                .args(["-s", "-H", "content-type: application/x-ndjson"])
                .args(["--data-binary", &updates.join("\n")])
                .arg(format!("http://{}{session}/costs", node.address))
                .output()
                .unwrap();

            let response = String::from_utf8(output.stdout).unwrap();
            assert_eq!(response.matches(r#""status":"accepted""#).count(), UPDATES_PER_REQUEST);
        }
    }

    /// Hashes the row, column and value of each nonzero entry of `A`, row by row.
    fn matrix_digest(&self) -> String {
        let mut bytes: Vec<u8> = vec![];
        for (&(row, col), &value) in &self.matrix {
            if value != 0.0 {
                bytes.extend(row.to_le_bytes());
                bytes.extend(col.to_le_bytes());
                bytes.extend(value.to_le_bytes());
            }
        }
        blake3::hash(&bytes).to_string()
    }

    fn vector_digest(&self) -> String {
        let bytes: Vec<u8> = self.b.iter().flat_map(|value| value.to_le_bytes()).collect();
        blake3::hash(&bytes).to_string()
    }

    /// Asserts that all four validators sign the digests of this system.
    #[track_caller]
    fn assert_certified(&self, node: &Node, session: &str) {
        let response = request_certificate(node, session, json!({}));
        assert_eq!(response["signed"], 4, "{response}");

        let statement = &response["certificate"]["statement"];
        assert_eq!(statement["matrix_digest"], self.matrix_digest());
        assert_eq!(statement["vector_digest"], self.vector_digest());
    }
}

#[test]
fn replicas_agree_after_many_updates_and_restarts() {
    let redis = Redis::start();
    let dir = ValidatorDir::new(4);
    let mut nodes = [0, 1, 2, 3].map(|index| dir.start(&redis, index, LONG_LEASE));

    let mut reference = ReferenceSystem::new();
    let session = nodes[0].open(&ReferenceSystem::open_request());
    reference.assert_certified(&nodes[0], &session);

    reference.send_updates(&nodes[0], &session, 45_000);
    nodes[3].kill();
    reference.send_updates(&nodes[0], &session, 5_000);
    nodes[3].restart();
    reference.assert_certified(&nodes[0], &session);

    reference.send_updates(&nodes[0], &session, 50_000);
    reference.assert_certified(&nodes[0], &session);
    // Rule out that the replicas only agree because they were fetched repeatedly.
    for node in &nodes {
        assert_eq!(node.get("/api/v1/health").json()["node"]["replicas_fetched_total"], 1);
    }

    nodes[0].kill();
    nodes[0].restart();
    reference.assert_certified(&nodes[1], &session);
}

#[test]
fn validator_evicts_replicas_and_reports_out_of_memory() {
    let redis = Redis::start();
    let dir = ValidatorDir::new(1);
    let node = dir.start(&redis, 0, "--max-replica-memory 2KiB");
    let [first, second] = [SYSTEM; 2].map(|system| node.open(system));
    for session in [&first, &second] {
        assert_eq!(node.get(&format!("{session}/certificate")).status, 200);
    }

    // There is room for only one replica, so each request for the other session fetches it again.
    let certify = |session: &str| request_certificate(&node, session, json!({}));
    assert!(certify(&second)["validators"].is_array());
    for (session, is_fetched) in [(&first, true), (&first, false), (&second, true)] {
        assert_eq!(validator_fields(&certify(session), "replica_fetched")[0], is_fetched);
    }

    let large = node.open(&poisson(10, "cg", json!({ "swarm_enabled": true })));
    assert_eq!(validator_fields(&certify(&large), "outcome"), json!(["out_of_memory"]));

    let uncertified = node.open(IDENTITY);
    assert_eq!(node.get(&format!("{uncertified}/certificate")).status, 409);
}

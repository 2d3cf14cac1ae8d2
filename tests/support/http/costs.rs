//! Live sessions for cost updates, and a dense oracle of their solutions.

use serde_json::{Value, json};
use weir_solver::advanced::LinearSystem;
use weir_solver::gallery;

use crate::support::http::client::{get, post_json};
use crate::support::http::server::TestServer;
use crate::support::{dense_solution, to_dense};

/// A dense copy of a session's system. Tests apply the same updates to it and solve it by Gaussian
/// elimination.
pub(crate) struct Oracle {
    pub dense: Vec<Vec<f64>>,
    pub b: Vec<f64>,
}

impl Oracle {
    pub(crate) fn new(system: &LinearSystem) -> Self {
        Self { dense: to_dense(system), b: system.b().to_vec() }
    }

    /// Waits until the session has settled at `version`, and compares its `x` with the dense
    /// solution.
    pub(crate) fn check(&self, server: &TestServer, session: &str, version: u64) {
        let expected = dense_solution(&self.dense, &self.b).expect("the system is nonsingular");
        let x = settled_solution(server, session, version);
        let max_norm = expected.iter().fold(0.0f64, |max_norm, x| max_norm.max(x.abs()));
        for (row, (found, expected)) in x.iter().zip(&expected).enumerate() {
            assert!(
                (found - expected).abs() <= 1e-7 * max_norm,
                "row {row}: expected {expected}, found {found}"
            );
        }
    }
}

/// Opens a live session and returns its ID.
pub(crate) fn open(server: &TestServer, system: &LinearSystem) -> String {
    open_with(server, system, json!({"live": true, "tolerance": 1e-10}))
}

pub(crate) fn open_with(server: &TestServer, system: &LinearSystem, options: Value) -> String {
    let mut rows = vec![];
    let mut cols = vec![];
    let mut values = vec![];
    for row in 0..system.order() {
        let (found_cols, found_values) = system.rows().row(row);
        rows.extend(found_cols.iter().map(|_| row));
        cols.extend_from_slice(found_cols);
        values.extend_from_slice(found_values);
    }
    let data = json!({"values": values, "row_indices": rows, "col_indices": cols});
    let body = json!({
        "matrix": {"rows": system.order(), "cols": system.order(), "data": data},
        "vector": system.b(),
        "options": options,
    });
    let created = post_json(server.address, "/api/v1/sessions", &body.to_string());
    assert_eq!(created.status, 201);
    created.json()["session_id"].as_str().unwrap().to_owned()
}

/// Waits until the session has settled and returns `x`. Asserts that the system is at exactly
/// `version`.
pub(crate) fn settled_solution(server: &TestServer, session: &str, version: u64) -> Vec<f64> {
    let path = format!("/api/v1/sessions/{session}/solution?at_least={version}");
    let state = get(server.address, &path).json();
    assert_eq!((&state["settled"], &state["system_version"]), (&json!(true), &json!(version)));
    serde_json::from_value(state["x"].clone()).unwrap()
}

pub(crate) fn costs_path(session: &str) -> String {
    format!("/api/v1/sessions/{session}/costs")
}

pub(crate) fn dominant_system(order: usize) -> LinearSystem {
    gallery::diagonally_dominant(order, 5 * order, 3).unwrap()
}

/// Returns an NDJSON line with a keyed update that adds `value` to `b[row]`.
pub(crate) fn line(row: usize, value: f64, sequence: u64) -> String {
    let update = json!({
        "delta_costs": {"indices": [row], "values": [value]},
        "source_node": "storm",
        "sequence": sequence,
    });
    format!("{update}\n")
}

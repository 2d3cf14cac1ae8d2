//! Builds JSON request bodies for standard test systems.

use serde_json::{Value, json};
use weir_solver::advanced::LinearSystem;
use weir_solver::gallery;

/// Returns a request to solve `-Δu = 1` on a `side` × `side` grid.
pub(crate) fn poisson(side: usize, method: &str, options: Value) -> String {
    request_for(&gallery::poisson_2d(side, 0).unwrap(), method, options)
}

/// Returns a request to solve `A x = 1` for the matrix of `system`.
pub(crate) fn request_for(system: &LinearSystem, method: &str, options: Value) -> String {
    let n = system.order();
    let (rows, cols, values) = triplets(system.matrix());
    let data = json!({"values": values, "row_indices": rows, "col_indices": cols});
    json!({
        "matrix": {"rows": n, "cols": n, "format": "coo", "data": data},
        "vector": vec![1.0; n],
        "method": method,
        "options": options,
    })
    .to_string()
}

/// Returns a request for a solve that takes minutes and publishes all of `x` at every iteration.
pub(crate) fn long_running(side: usize) -> String {
    let options = json!({
        "tolerance": 1e-12, "max_iterations": 100_000_000u64, "update_every": 1,
        "max_x_partial_entries": "all", "damping": 0.01,
    });
    poisson(side, "jacobi", options)
}

fn triplets(matrix: &weir_solver::CsrMatrix) -> (Vec<u32>, Vec<u32>, Vec<f64>) {
    let mut rows = vec![];
    let mut cols = vec![];
    let mut values = vec![];
    for (row, entries) in matrix.outer_iterator().enumerate() {
        for (col, &value) in entries.iter() {
            rows.push(row as u32);
            cols.push(col as u32);
            values.push(value);
        }
    }
    (rows, cols, values)
}

/// Example 9.1 of the specification, corrected, and with `swarm_enabled` turned off so that the
/// session ends after the solve.
pub(crate) const SPEC_EXAMPLE: &str = r#"{
    "matrix": {
        "rows": 3, "cols": 3,
        "data": {
            "values": [2, -1, -1, 2, -1, -1, 2],
            "row_indices": [0, 1, 0, 1, 2, 1, 2],
            "col_pointers": [0, 2, 5, 7]
        },
        "format": "csr"
    },
    "vector": [1, 2, 3],
    "method": "hybrid",
    "options": {"tolerance": 1e-8, "swarm_enabled": false}
}"#;

/// Request for a live session with the identity matrix, so that `x` equals `b`.
pub(crate) const IDENTITY: &str =
    r#"{"matrix": [[1, 0], [0, 1]], "vector": [0, 1], "options": {"live": true}}"#;

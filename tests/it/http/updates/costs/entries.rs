//! Tests single-entry queries on live sessions against Gaussian elimination of the updated system.

use std::net::SocketAddr;

use serde_json::{Value, json};

use super::{UNKNOWN_SESSION, pointers, post_rejected};
use crate::support::dense_solution;
use crate::support::http::client::post_json;
use crate::support::http::costs::{Oracle, costs_path, dominant_system, open};
use crate::support::http::server::TestServer;

fn query_entries(address: SocketAddr, session: &str, fields: Value) -> Value {
    let mut body = json!({"session_id": session});
    body.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    let response = post_json(address, "/api/v1/entries", &body.to_string());
    assert_eq!(response.status, 200);
    response.json()
}

impl Oracle {
    /// Checks that each entry is within its proven error bound (plus the oracle's rounding error),
    /// and that the bound meets the relative `tolerance`.
    fn check_entries(&self, response: &Value, indices: &[usize], tolerance: f64) {
        let x = dense_solution(&self.dense, &self.b).expect("the system is nonsingular");
        let entries = response["entries"].as_array().unwrap();
        assert_eq!(entries.len(), indices.len(), "{response}");
        for (entry, &index) in entries.iter().zip(indices) {
            assert_eq!((&entry["entry"], &entry["end"]), (&json!(index), &json!("reached")));
            let bound = &entry["error_bound"];
            let value = entry["value"].as_f64().unwrap();
            assert_eq!(bound["kind"], "proven", "{entry}");
            let absolute = bound["absolute"].as_f64().unwrap();
            assert!((value - x[index]).abs() <= absolute + 1e-12, "{entry}, {}", x[index]);
            assert!(absolute <= tolerance * x[index].abs() * (1.0 + 1e-6), "{entry}");
            assert!(entry["touched_entries"].as_u64().unwrap() > 0);
        }
    }
}

#[test]
fn entry_queries_reflect_previously_accepted_updates() {
    let server = TestServer::start();
    let system = dominant_system(200);
    let mut oracle = Oracle::new(&system);
    let session = open(&server, &system);

    let indices = [0, 199, 7, 7];
    let first =
        query_entries(server.address, &session, json!({"entries": indices, "accuracy": 1e-6}));
    oracle.check_entries(&first, &indices, 1e-6);
    assert_eq!((&first["session_id"], &first["system_version"]), (&json!(session), &json!(0)));
    assert_eq!((&first["unknowns"], &first["setup"]), (&json!(200), &Value::Null));

    // Change `A` and `b`, then query immediately, without waiting for the session to settle.
    for version in 1..=20 {
        let row = 7 * version % 200;
        let col = 11 * version % 200;
        let value = 0.01 * version as f64;
        let update = json!({
            "delta_costs": {"indices": [row], "values": [2.5]},
            "matrix_updates": [{"row": row, "col": col, "new_value": value}],
        });
        oracle.b[row] += 2.5;
        oracle.dense[row][col] = value;
        let accepted = post_json(server.address, &costs_path(&session), &update.to_string());
        assert_eq!(accepted.json()["system_version"], version);

        let indices = [row, col];
        let response =
            query_entries(server.address, &session, json!({"entries": indices, "accuracy": 1e-4}));
        assert_eq!(response["system_version"], version, "{response}");
        oracle.check_entries(&response, &indices, 1e-4);
    }
}

#[test]
fn invalid_session_entry_queries_are_rejected() {
    let server = TestServer::start();
    let path = "/api/v1/entries";
    let body = |session: &str| json!({"session_id": session, "entries": [0, 20, 21]}).to_string();
    post_rejected(&server, path, &body(UNKNOWN_SESSION), 404, "unknown-session");
    let session = open(&server, &dominant_system(20));
    let problem = post_rejected(&server, path, &body(&session), 422, "invalid-request");
    assert_eq!(pointers(&problem), ["/entries/1", "/entries/2"]);
    let system = json!({"matrix": [[2, 1], [1, 3]], "vector": [1, 2]}).to_string();
    let created = post_json(server.address, "/api/v1/sessions", &system).json();
    let non_live = created["session_id"].as_str().unwrap();
    let problem = post_rejected(&server, path, &body(non_live), 409, "not-live");
    assert!(problem["hint"].is_string(), "{problem}");
    let both = json!({"session_id": session, "matrix": [[1]], "vector": [1], "entries": [0]});
    let problem = post_rejected(&server, path, &both.to_string(), 422, "invalid-request");
    assert_eq!(pointers(&problem), ["/matrix", "/vector"]);
    let problem = post_rejected(
        &server,
        path,
        r#"{"session_id": "a/b", "entries": []}"#,
        422,
        "invalid-request",
    );
    assert_eq!(pointers(&problem), ["/session_id"]);
}

#[test]
fn unreachable_accuracy_returns_the_best_bound_achieved() {
    let server = TestServer::start();
    let system = dominant_system(200);
    let session = open(&server, &system);
    let fields = json!({
        "entries": [3],
        "accuracy": {"absolute": 1e-30},
        "max_touched_entries": 1_000,
    });
    let response = query_entries(server.address, &session, fields);
    let entry = &response["entries"][0];
    assert!(
        ["over_budget", "precision_limit"].contains(&entry["end"].as_str().unwrap()),
        "{entry}"
    );
    let x = dense_solution(&Oracle::new(&system).dense, system.b()).unwrap();
    let bound = entry["error_bound"]["absolute"].as_f64().unwrap();
    assert!((entry["value"].as_f64().unwrap() - x[3]).abs() <= bound + 1e-13, "{entry}");
    assert!(response["touched_entries"].as_u64().unwrap() <= 1_001, "{response}");
}

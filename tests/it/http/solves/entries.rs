//! Tests `POST /api/v1/entries` against dense Gaussian elimination.

use serde_json::{Value, json};
use weir_protocol::solve::request_encoder::json_request;
use weir_solver::advanced::LinearSystem;
use weir_solver::gallery;

use crate::support::http::client::{get, post_json};
use crate::support::http::server::TestServer;
use crate::support::{dense_solution, to_dense};

/// Posts the system and the additional `fields`.
fn query_entries(server: &TestServer, system: &LinearSystem, fields: Value) -> Value {
    let mut body: Value =
        serde_json::from_slice(&json_request(system, "hybrid", &Value::Null)).unwrap();
    body.as_object_mut().unwrap().remove("method");
    body.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    post_json(server.address, "/api/v1/entries", &body.to_string()).json()
}

fn oracle(system: &LinearSystem) -> Vec<f64> {
    dense_solution(&to_dense(system), system.b()).unwrap()
}

/// Checks that the entries are in the requested order, lie within their error bounds and meet the
/// relative `tolerance`. `rounding` is the absolute error allowed in the reference `x`.
fn check_entries(response: &Value, x: &[f64], indices: &[usize], tolerance: f64, rounding: f64) {
    let entries = response["entries"].as_array().unwrap_or_else(|| panic!("{response}"));
    assert_eq!(entries.len(), indices.len(), "{response}");
    for (entry, &index) in entries.iter().zip(indices) {
        assert_eq!((&entry["entry"], &entry["end"]), (&json!(index), &json!("reached")), "{entry}");
        let value = entry["value"].as_f64().unwrap();
        let bound = entry["error_bound"]["absolute"].as_f64().unwrap();
        assert!((value - x[index]).abs() <= bound + rounding, "{entry}, {}", x[index]);
        assert!(bound <= tolerance * x[index].abs() * (1.0 + 1e-9), "{entry}");
        assert!(entry["error_bound"]["relative"].as_f64().unwrap() <= tolerance * (1.0 + 1e-9));
        assert!(entry["touched_entries"].as_u64().unwrap() > 0);
        assert!(entry["elapsed_ms"].is_number());
        assert!(!entry["reasons"].as_array().unwrap().is_empty());
    }
}

#[test]
fn entries_of_a_dominant_system_have_proven_bounds() {
    let server = TestServer::start();
    let system = gallery::diagonally_dominant(300, 1_500, 4).unwrap();
    let x = oracle(&system);
    let indices = [0, 17, 299, 17];
    let response = query_entries(&server, &system, json!({"entries": indices, "accuracy": 1e-4}));
    check_entries(&response, &x, &indices, 1e-4, 1e-12);
    assert_eq!(response["accuracy"], json!({"relative": 1e-4}));
    for entry in response["entries"].as_array().unwrap() {
        assert_eq!(entry["error_bound"]["kind"], "proven");
        assert!(entry["error_bound"]["confidence"].is_null(), "{entry}");
    }
    assert_eq!((&response["unknowns"], &response["warnings"]), (&json!(300), &json!([])));
}

#[test]
fn confidence_allows_probabilistic_bounds_reproducible_by_seed() {
    let server = TestServer::start();
    let (matrix, _) = gallery::diagonally_dominant(20_000, 100_000, 4).unwrap().into_parts();
    let b = matrix.diag().to_dense().iter().map(|d| d * (3.0 * d).sin()).collect();
    let system = LinearSystem::new(matrix, b).unwrap();

    let query = |fields: Value| query_entries(&server, &system, fields)["entries"][0].clone();
    let estimate = |confidence: Option<f64>, seed: u64| {
        query(json!({"entries": [77], "accuracy": 0.05, "confidence": confidence, "seed": seed}))
    };
    let reference = query(json!({"entries": [77], "accuracy": 1e-9}))["value"].as_f64().unwrap();

    let entry = estimate(Some(0.999), 1);
    assert_eq!(entry["error_bound"]["kind"], "probabilistic", "{entry}");
    assert_eq!(entry["error_bound"]["confidence"], 0.999);
    let bound = entry["error_bound"]["absolute"].as_f64().unwrap();
    assert!((entry["value"].as_f64().unwrap() - reference).abs() <= bound, "{entry}, {reference}");

    let same_seed = estimate(Some(0.999), 1);
    let other_seed = estimate(Some(0.999), 2);
    assert_eq!(entry["value"], same_seed["value"]);
    assert_ne!(entry["value"], other_seed["value"]);

    let proven = estimate(None, 1);
    assert_eq!(proven["error_bound"]["kind"], "proven", "{proven}");
}

#[test]
fn weakly_dominant_systems_fall_back_to_a_full_solve() {
    let server = TestServer::start();
    let system = gallery::poisson_2d(20, 3).unwrap();
    let x = oracle(&system);
    let response = query_entries(&server, &system, json!({"entries": [210, 0], "accuracy": 1e-6}));
    check_entries(&response, &x, &[210, 0], 1e-6, 1e-11);
    for entry in response["entries"].as_array().unwrap() {
        assert_eq!(entry["error_bound"]["kind"], "estimated", "{entry}");
        assert_eq!(entry["method"], "solve", "{entry}");
    }
}

#[test]
fn invalid_requests_report_the_invalid_field() {
    let server = TestServer::start();
    let system = r#""matrix": [[4, 1], [1, 3]], "vector": [1, 2]"#;
    let many = format!(r#""entries": [{}0]"#, "0,".repeat(1_000));

    let cases = [
        (r#""entries": [0, 2]"#, 422, "invalid-request", "/entries/1"),
        (r#""entries": [0, -1]"#, 422, "invalid-request", "/entries/1"),
        (r#""entries": []"#, 422, "invalid-request", "/entries"),
        (many.as_str(), 422, "invalid-request", "/entries"),
        (r#""accuracy": 1e-3"#, 422, "invalid-request", "/entries"),
        (r#""entries": [0], "accuracy": 0"#, 422, "invalid-request", "/accuracy"),
        (r#""entries": [0], "confidence": 1.5"#, 422, "invalid-request", "/confidence"),
        (r#""entries": [0], "time_budget_ms": 1e9"#, 422, "invalid-request", "/time_budget_ms"),
    ];
    for (fields, status, code, pointer) in cases {
        let response =
            post_json(server.address, "/api/v1/entries", &format!("{{{system}, {fields}}}"));
        assert_eq!(response.status, status, "{fields}");
        let problem = response.json();
        assert_eq!(problem["type"], format!("/problems/{code}"), "{problem}");
        assert_eq!(problem["errors"][0]["pointer"], pointer, "{problem}");
    }

    let singular = r#"{"matrix": [[1, -1], [-1, 1]], "vector": [1, 0], "entries": [0]}"#;
    let response = post_json(server.address, "/api/v1/entries", singular);
    assert_eq!(response.status, 422);
    assert_eq!(response.json()["type"], "/problems/singular");
    assert_eq!(get(server.address, "/api/v1/entries").status, 405);
}

#[test]
fn exhausted_budget_returns_a_partial_result() {
    let server = TestServer::start();
    let system = gallery::heat_step(60, 2.5, 5).unwrap();
    let fields = json!({"entries": [1830], "accuracy": 1e-9, "max_touched_entries": 90_000});
    let response = query_entries(&server, &system, fields);
    let entry = &response["entries"][0];
    assert_eq!(
        (&entry["end"], &entry["error_bound"]["kind"]),
        (&json!("over_budget"), &json!("proven"))
    );
    assert!(response["touched_entries"].as_u64().unwrap() <= 90_000, "{response}");

    // This system has no error bound without a full solve, which does not fit in the time budget.
    let system = gallery::poisson_2d(300, 3).unwrap();
    let response =
        query_entries(&server, &system, json!({"entries": [45_150], "time_budget_ms": 1}));
    let entry = &response["entries"][0];
    assert_eq!(entry["end"], "out_of_time", "{response}");
}

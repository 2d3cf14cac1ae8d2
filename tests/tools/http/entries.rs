//! Tests `POST /api/v1/entries` with files that curl uploads.

use serde_json::{Value, json};

use crate::support::http::curl::curl;
use crate::support::http::server::TestServer;

#[test]
fn uploaded_grid_is_solved_with_estimated_error_bounds() {
    let server = TestServer::start();
    let grid = "scenarios/systems/case9241pegase";
    let matrix = format!("matrix=@{grid}.mtx");
    let vector = format!("vector=@{grid}_b.mtx");
    let options = r#"options={"entries": [0, 9000], "accuracy": {"absolute": 1e-6}}"#;
    let url = server.url("/api/v1/entries");
    let text = curl(&["-F", &matrix, "-F", &vector, "-F", options, &url]);
    let response: Value = serde_json::from_str(&text).unwrap();
    for entry in response["entries"].as_array().unwrap_or_else(|| panic!("{response}")) {
        assert_eq!((&entry["method"], &entry["end"]), (&json!("solve"), &json!("reached")));
        assert_eq!(entry["error_bound"]["kind"], "estimated", "{entry}");
        assert!(entry["error_bound"]["absolute"].as_f64().unwrap() <= 1e-6, "{entry}");
    }
    assert!(
        response["setup"]["summary"].as_str().unwrap().contains("not diagonally dominant"),
        "{response}"
    );
    let again = curl(&["-F", &matrix, "-F", &vector, "-F", "options={}", &url]);
    let problem: Value = serde_json::from_str(&again).unwrap();
    assert_eq!(problem["errors"][0]["pointer"], "options/entries", "{problem}");
}

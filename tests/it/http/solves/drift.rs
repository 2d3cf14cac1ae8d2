//! Tests how diverging solves appear to a client: correction frames and the residual history.

use serde_json::{Value, json};

use crate::support::http::client::{get, post_json};
use crate::support::http::server::TestServer;
use crate::support::http::systems::poisson;

/// Returns a request for Jacobi with a damping factor of 1.5, which diverges on this system.
pub(crate) fn overrelaxed(auto_correction: bool) -> String {
    let options = json!({
        "damping": 1.5,
        "tolerance": 1e-6,
        "update_every": 1,
        "auto_correction": auto_correction,
        "include_solution": false,
    });
    poisson(12, "jacobi", options)
}

fn frames_of_type<'f>(frames: &'f [Value], name: &str) -> Vec<&'f Value> {
    frames.iter().filter(|frame| frame["type"] == name).collect()
}

#[test]
fn diverging_solve_is_corrected_and_reports_its_corrections() {
    let server = TestServer::start();
    let response = post_json(server.address, "/api/v1/solve-stream", &overrelaxed(true));
    let session = response.header("weir-session-id").unwrap().to_owned();
    let frames: Vec<Value> = response.frames().collect();
    let end = frames.last().unwrap();
    assert_eq!(end["reason"], "converged", "{end}");
    let corrections = frames_of_type(&frames, "correction");
    assert!(!corrections.is_empty());
    for correction in corrections {
        let kind = correction["cause"]["kind"].as_str().unwrap();
        assert!(["residual_trend", "divergence"].contains(&kind), "{correction}");
        assert!(correction["action"].is_string());
        assert!(correction["iteration"].is_u64());
        let effect = &correction["effect"];
        assert!(effect["method"].is_string() && effect["residual_norm"].is_f64(), "{effect}");
    }

    let updates = frames_of_type(&frames, "iteration_update");
    let history = get(server.address, &format!("/api/v1/sessions/{session}/residuals")).json();
    let norms: Vec<&Value> = updates.iter().map(|update| &update["residual_norm"]).collect();
    let history_norms: Vec<&Value> = history["residual_norms"].as_array().unwrap().iter().collect();
    // A slow subscriber may receive fewer updates than the history contains.
    assert!(
        history_norms.len() >= norms.len() && history_norms.last() == norms.last(),
        "{history}"
    );
    assert_eq!(history["iterations"].as_array().unwrap().len(), history_norms.len());
    assert_eq!(history["trend"]["states"].as_u64().unwrap(), history_norms.len().min(50) as u64);
    let status = get(server.address, &format!("/api/v1/status/{session}")).json();
    assert_eq!(status["residual_trend"], history["trend"], "{status}");
    let node = get(server.address, "/api/v1/status").json();
    assert!(node["sessions"][0]["session_id"] == session.as_str(), "{node}");
}

#[test]
fn divergence_is_reported_when_auto_correction_is_off() {
    let server = TestServer::start();
    let response = post_json(server.address, "/api/v1/solve-stream", &overrelaxed(false));
    let frames: Vec<Value> = response.frames().collect();
    assert_eq!(frames.last().unwrap()["reason"], "diverged");
    assert!(frames_of_type(&frames, "correction").is_empty());
    let problem = &frames_of_type(&frames, "error")[0]["problem"];
    assert_eq!(problem["type"], "/problems/diverged", "{problem}");
}

#[test]
fn residuals_of_an_unknown_session_are_not_found() {
    let server = TestServer::start();
    let unknown_session = "01234567-89ab-4def-8123-456789abcdef";
    let response = get(server.address, &format!("/api/v1/sessions/{unknown_session}/residuals"));
    assert_eq!(response.status, 404);
    assert_eq!(response.json()["type"], "/problems/unknown-session");
}

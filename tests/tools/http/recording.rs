//! Tests `weir serve --record` and the HTML report that `weir report` generates from a recording.

use std::path::{Path, PathBuf};

use rustix::process::Signal;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::http::browser::run_script;
use crate::simulation::latencies::read_with_javascript;
use crate::support::http::client::{get, post_json};
use crate::support::http::owner::is_relayed;
use crate::support::http::process::Process;
use crate::support::http::recording::report;

/// Extracts the data embedded in an HTML report.
fn report_data(page: &Path) -> Value {
    let text = std::fs::read_to_string(page).unwrap();
    let data = text.split("\nshowReport(").nth(1).unwrap().split(");\n").next().unwrap();
    serde_json::from_str(data).unwrap()
}

/// The recording of a server that has exited.
struct Recording {
    dir: TempDir,
    file: PathBuf,
    /// Where `weir report` writes the report.
    page: PathBuf,
    /// The ID of the live session.
    session: String,
    /// The server's Prometheus metrics after the last request.
    metrics: String,
}

/// Records a live session with five updates and a verification, and one streamed solve.
fn record() -> Recording {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("today.ndjson");
    let page = dir.path().join("today.html");
    let path = file.to_str().unwrap();
    let mut server = Process::start(&["--record", path, "--store", "none"]);

    let body = json!({
        "matrix": [[4, -1, 0], [-1, 4, -1], [0, -1, 4]],
        "vector": [1, 2, 3],
        "options": { "live": true },
    });
    let opened = post_json(server.address, "/api/v1/sessions", &body.to_string());
    let opened: Value = serde_json::from_str(&opened.text()).unwrap();
    let session = opened["session_id"].as_str().unwrap().to_owned();
    for _ in 0..5 {
        let update = json!({ "delta_costs": { "indices": [1], "values": [0.5] } });
        let costs = format!("/api/v1/sessions/{session}/costs");
        assert_eq!(post_json(server.address, &costs, &update.to_string()).status, 200);
    }
    let status = get(server.address, &format!("/api/v1/sessions/{session}")).json();
    assert_eq!(status["system_version"], 5, "{status}");

    let solved = format!("/api/v1/sessions/{session}/solution?settled=1");
    assert_eq!(get(server.address, &solved).status, 200);
    let verify = json!({ "session_id": session }).to_string();
    assert_eq!(post_json(server.address, "/api/v1/verify", &verify).status, 200);
    let solve = json!({ "matrix": [[2, 1], [1, 2]], "vector": [1, 0], "method": "jacobi" });
    assert!(
        post_json(server.address, "/api/v1/solve-stream", &solve.to_string())
            .text()
            .contains("end")
    );

    let metrics = get(server.owner_address(), "/metrics").text();
    server.signal(Signal::TERM);
    assert!(server.wait().unwrap().success());
    Recording { dir, file, page, session, metrics }
}

#[test]
fn server_recording_renders_as_a_report() {
    let Recording { dir: _dir, file, page, session, .. } = record();
    let (code, text) = report(&[file.to_str().unwrap()]);
    assert_eq!(code, Some(0), "{text}");
    assert!(text.contains("1 node show 2 sessions"), "{text}");
    assert!(!text.contains("warning"), "{text}");
    assert!(text.contains("inside the servers only, in real time"), "{text}");
    let data = report_data(&page);
    assert_eq!(data["timeline"]["lanes"][0]["name"], "today");
    assert_eq!(data["timeline"]["lanes"][0]["spans"].as_array().unwrap().len(), 2);
    assert!(data["timeline"]["residuals"][&session[..8]]["count"].as_u64() > Some(0), "{data}");
}

#[test]
fn recorded_histograms_match_the_prometheus_metrics() {
    let Recording { dir, file, metrics, .. } = record();
    let log = dir.path().join("today.hlog");
    let (code, text) = report(&[file.to_str().unwrap(), "--histograms", log.to_str().unwrap()]);
    assert_eq!(code, Some(0), "{text}");

    let read = read_with_javascript(log.to_str().unwrap());
    assert_eq!(read["server.cost_propagation"]["count"], 5);
    for operation in
        ["initial_connection", "iteration_update", "cost_propagation", "verification_probe"]
    {
        // In relayed mode the owner records, but the relay node opens the streams.
        let count = read[format!("server.{operation}")]["count"].as_u64().unwrap_or(0);
        assert_eq!(count == 0, operation == "initial_connection" && is_relayed(), "{operation}");
        let line = format!("weir_{operation}_duration_seconds_count {count}\n");
        assert!(metrics.contains(&line), "{line}{metrics}");
    }
}

#[test]
fn second_recording_adds_a_lane_and_its_samples() {
    let Recording { dir, file, page, .. } = record();
    let path = file.to_str().unwrap();
    let other = dir.path().join("other.ndjson");
    std::fs::copy(&file, &other).unwrap();
    assert_eq!(report(&[path, other.to_str().unwrap()]).0, Some(0));
    let data = report_data(&page);
    assert_eq!(data["timeline"]["lanes"][1]["name"], "other");
    assert_eq!(data["latencies"]["judged"][2]["measured"]["count"], 10);
}

#[test]
fn truncated_recording_gives_an_error_or_a_report_with_a_warning() {
    let Recording { dir: _dir, file, page, .. } = record();
    let path = file.to_str().unwrap();
    assert_eq!(report(&[path]).0, Some(0));

    let whole = std::fs::read(&file).unwrap();
    for length in (0..whole.len() - 1).step_by(whole.len() / 23) {
        std::fs::write(&file, &whole[..length]).unwrap();
        let (code, text) = report(&[path]);
        let is_flagged = code == Some(0) && report_data(&page)["warnings"] != json!([]);
        assert!(code == Some(2) || is_flagged && text.contains("warning"), "{length}: {text}");
    }
    assert_eq!(run_script("report.mjs", &[page.to_str().unwrap()])["problems"], json!([]));
}

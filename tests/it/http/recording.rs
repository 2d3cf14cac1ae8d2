//! Tests `weir serve --record` and the HTML report that `weir report` generates from a recording.

use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};

use crate::http::client::{get, post_json};
use crate::http::process::Process;

fn report(arguments: &[&str]) -> (Option<i32>, String) {
    let output = Command::new(env!("CARGO_BIN_EXE_weir")).arg("report").args(arguments).output();
    let output = output.unwrap();
    let text = [output.stdout, output.stderr].concat();
    (output.status.code(), String::from_utf8(text).unwrap())
}

/// Extracts the data embedded in an HTML report.
fn report_data(page: &Path) -> Value {
    let text = std::fs::read_to_string(page).unwrap();
    let data = text.split("const report = ").nth(1).unwrap().split(";\n").next().unwrap();
    serde_json::from_str(data).unwrap()
}

#[test]
fn server_recording_renders_as_a_report() {
    let dir = tempfile::tempdir().unwrap();
    let (file, page) = (dir.path().join("today.ndjson"), dir.path().join("today.html"));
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
    server.signal("-TERM");
    assert!(server.wait().unwrap().success());

    let (code, text) = report(&[path]);
    assert_eq!(code, Some(0), "{text}");
    assert!(text.contains("1 session in") && text.contains("cost propagation"), "{text}");
    let data = report_data(&page);
    let name = &session[..8];
    let states = data["data"]["curves"][name].as_array().unwrap();
    assert_eq!(states.last().unwrap()["solved"], 5, "{states:?}");
    let kinds = data["data"]["spans"].as_array().unwrap().iter().map(|span| &span["kind"]);
    assert!(
        kinds.clone().any(|kind| kind == "session") && kinds.clone().any(|kind| kind == "quantum")
    );
    let latency = &data["data"]["latencies"][0];
    assert_eq!((&latency["operation"], &latency["count"]), (&json!("cost propagation"), &json!(5)));
    assert!(
        latency["percentiles"][3][1].as_f64().unwrap() > 0.0,
        "update latency is positive: {latency}"
    );
}

#[test]
fn invalid_recording_is_rejected_with_its_line_number() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("other.ndjson");
    let path = file.to_str().unwrap();
    let header = r#"{"at_ns":0,"type":"recording_started","weir":"0.1.0","wall":"today"}"#;
    for (text, expected) in [
        ("", "the recording is empty"),
        ("{\"a\":1}\n", ":1: invalid line"),
        (&format!("{header}\nnonsense\n"), ":2: invalid line"),
        ("{\"at_ns\":0,\"type\":\"recording_full\"}\n", ":1: the header is missing"),
    ] {
        std::fs::write(&file, text).unwrap();
        let (code, output) = report(&[path]);
        assert_eq!(code, Some(2), "{output}");
        assert!(output.contains(expected), "{output}");
    }
    // The last line may be incomplete if the server is still running.
    std::fs::write(&file, format!("{header}\n{{\"at_ns\":")).unwrap();
    assert_eq!(report(&[path]).0, Some(0));
    assert_eq!(
        report(&[path, "-o", path]).0,
        Some(2),
        "the report must not overwrite the recording"
    );
}

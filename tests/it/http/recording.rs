//! What a server writes down of itself, and the page that is made of it.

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

/// What the page shows.
fn shown(page: &Path) -> Value {
    let text = std::fs::read_to_string(page).unwrap();
    let world = text.split("const world = ").nth(1).unwrap().split(";\n").next().unwrap();
    serde_json::from_str(world).unwrap()
}

#[test]
fn what_a_server_did_can_be_looked_at() {
    let folder = tempfile::tempdir().unwrap();
    let (file, page) = (folder.path().join("today.ndjson"), folder.path().join("today.html"));
    let path = file.to_str().unwrap();
    let mut server = Process::start(&["--record", path, "--store", "none"]);
    let opening = json!({
        "matrix": [[4, -1, 0], [-1, 4, -1], [0, -1, 4]],
        "vector": [1, 2, 3],
        "options": { "live": true },
    });
    let opened = post_json(server.address, "/api/v1/sessions", &opening.to_string());
    let opened: Value = serde_json::from_str(&opened.text()).unwrap();
    let session = opened["session_id"].as_str().unwrap().to_owned();
    for _ in 0..5 {
        let change = json!({ "delta_costs": { "indices": [1], "values": [0.5] } });
        let costs = format!("/api/v1/sessions/{session}/costs");
        assert_eq!(post_json(server.address, &costs, &change.to_string()).status, 200);
    }
    let status = get(server.address, &format!("/api/v1/sessions/{session}")).json();
    assert_eq!(status["system_version"], 5, "{status}");
    server.signal("-TERM");
    assert!(server.wait().unwrap().success());

    let (code, text) = report(&[path]);
    assert_eq!(code, Some(0), "{text}");
    assert!(text.contains("1 session in") && text.contains("cost propagation"), "{text}");
    let world = shown(&page);
    let name = &session[..8];
    let states = world["told"]["curves"][name].as_array().unwrap();
    assert_eq!(states.last().unwrap()["solved"], 5, "{states:?}");
    let kinds = world["told"]["spans"].as_array().unwrap().iter().map(|span| &span["kind"]);
    assert!(
        kinds.clone().any(|kind| kind == "life") && kinds.clone().any(|kind| kind == "quantum")
    );
    let waits = &world["told"]["latencies"][0];
    assert_eq!((&waits["operation"], &waits["count"]), (&json!("cost propagation"), &json!(5)));
    assert!(
        waits["percentiles"][3][1].as_f64().unwrap() > 0.0,
        "a change takes some time: {waits}"
    );
}

#[test]
fn what_is_no_recording_is_refused_with_its_line() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("other.ndjson");
    let path = file.to_str().unwrap();
    let begun = r#"{"at_ns":0,"type":"recording_started","weir":"0.1.0","wall":"today"}"#;
    for (text, fault) in [
        ("", "nothing was recorded"),
        ("{\"a\":1}\n", ":1: no line of a recording"),
        (&format!("{begun}\nnonsense\n"), ":2: no line of a recording"),
        ("{\"at_ns\":0,\"type\":\"recording_full\"}\n", ":1: no recording begins like this"),
    ] {
        std::fs::write(&file, text).unwrap();
        let (code, told) = report(&[path]);
        assert_eq!(code, Some(2), "{told}");
        assert!(told.contains(fault), "{told}");
    }
    // The last line of a server that is still at it may not be whole.
    std::fs::write(&file, format!("{begun}\n{{\"at_ns\":")).unwrap();
    assert_eq!(report(&[path]).0, Some(0));
    assert_eq!(report(&[path, "-o", path]).0, Some(2), "it does not write over the recording");
}

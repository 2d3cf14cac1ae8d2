//! Tests the server with curl, invoked as in the manual.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use serde_json::Value;

use crate::support::http::client::post_json;
use crate::support::http::curl::curl;
use crate::support::http::server::TestServer;
use crate::support::http::systems::{SPEC_EXAMPLE, poisson};

const GRID: &str = "scenarios/systems/ieee118";

fn frames(text: &str) -> Vec<Value> {
    text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

#[test]
fn spec_example_command_streams_ndjson() {
    let server = TestServer::start();
    let url = server.url("/api/v1/solve-stream");
    let headers = ["-H", "Content-Type: application/json", "-H", "Authorization: Bearer token"];
    let text = curl(&[&["-X", "POST", &url][..], &headers, &["-d", SPEC_EXAMPLE]].concat());
    assert_eq!(frames(&text).last().unwrap()["reason"], "converged");
}

#[test]
fn files_can_be_uploaded_as_a_multipart_form() {
    let server = TestServer::start();
    let url = server.url("/api/v1/solve-stream");
    let matrix = format!("matrix=@{GRID}.mtx");
    let vector = format!("vector=@{GRID}_b.mtx");
    let options = r#"options={"method": "bicgstab", "tolerance": 1e-10}"#;
    let frames = frames(&curl(&["-F", &matrix, "-F", &vector, "-F", options, &url]));
    assert_eq!(frames[0]["method"], "bicgstab");
    assert_eq!(frames[0]["tolerance"], 1e-10);
    assert_eq!(frames[0]["warnings"], serde_json::json!([]));
    assert_eq!(frames.last().unwrap()["reason"], "converged");
}

#[test]
fn missing_b_defaults_to_ones_with_a_warning() {
    let server = TestServer::start();
    let url = server.url("/api/v1/solve-stream?method=direct");
    let body = format!("@{GRID}.mtx");
    let content_type = "content-type: text/x-matrix-market";
    let frames = frames(&curl(&["--data-binary", &body, "-H", content_type, &url]));
    assert_eq!(frames[0]["method"], "direct");
    // The warning is about the missing right-hand side, so it points at no field.
    assert_eq!(frames[0]["warnings"][0]["pointer"], "");
    assert_eq!(frames.last().unwrap()["reason"], "converged");
}

#[test]
fn invalid_multipart_forms_report_the_invalid_part() {
    let server = TestServer::start();
    let url = server.url("/api/v1/solve-stream");
    let cases: [(&[&str], &str, &str); 5] = [
        (&["-F", "vector=1"], "invalid-request", "matrix"),
        (&["-F", "matrix=hello"], "malformed-body", "matrix"),
        (&["-F", "matrix=1", "-F", "matrix=2"], "invalid-request", "matrix"),
        (&["-F", "color=red"], "invalid-request", "color"),
        (
            &["-F", "matrix=@scenarios/systems/ieee118.mtx", "-F", "options={\"tolerance\": 7}"],
            "invalid-request",
            "options/tolerance",
        ),
    ];
    for (parts, code, pointer) in cases {
        let response: Value = serde_json::from_str(&curl(&[parts, &[&url]].concat())).unwrap();
        assert_eq!(response["type"], format!("/problems/{code}"), "{response}");
        assert_eq!(response["errors"][0]["pointer"], pointer, "{response}");
    }
}

#[test]
fn dns_rebinding_is_rejected_over_http1_and_http2() {
    let server = TestServer::start();
    let resolve = format!("evil.example:{}:127.0.0.1", server.address.port());
    let url = format!("http://evil.example:{}/api/v1/status", server.address.port());
    for version in ["--http1.1", "--http2-prior-knowledge"] {
        let response = curl(&[version, "--resolve", &resolve, "-w", "\n%{http_code}", &url]);
        let (document, status) = response.rsplit_once('\n').unwrap();
        assert_eq!(status, "421", "{version}: {response}");
        let document: Value = serde_json::from_str(document).unwrap();
        assert_eq!(document["type"], "/problems/host-not-allowed");
    }
}

#[test]
fn cleartext_http2_is_supported() {
    let server = TestServer::start();
    let url = server.url("/api/v1/solve-stream");
    let content_type = "content-type: application/json";
    let text = curl(&["--http2-prior-knowledge", "-H", content_type, "-d", SPEC_EXAMPLE, &url]);
    assert_eq!(frames(&text).last().unwrap()["reason"], "converged");
}

#[test]
fn compressed_frames_are_flushed_immediately() {
    let server = TestServer::start();
    let options = serde_json::json!({"live": true, "tolerance": 1e-9});
    let body = poisson(20, "hybrid", options);
    let opened = post_json(server.address, "/api/v1/sessions", &body).json();
    let session = opened["session_id"].as_str().unwrap();
    let url = server.url(&format!("/api/v1/sessions/{session}/stream"));
    let mut curl = Command::new("curl")
        .args(["--silent", "--no-buffer", "--compressed", "--include", &url])
        .stdout(Stdio::piped())
        .spawn()
        .expect("cannot run curl; check that it is installed");
    let mut lines = BufReader::new(curl.stdout.take().unwrap()).lines().map(Result::unwrap);
    let head: Vec<String> = lines.by_ref().take_while(|line| !line.is_empty()).collect();
    assert!(head.iter().any(|line| line == "content-encoding: gzip"), "{head:?}");
    assert!(head.iter().any(|line| line.starts_with("vary: Accept, Accept-Encoding")), "{head:?}");
    // The session stays open, and no frame follows the solution until the next update.
    let mut frames = lines.map(|line| serde_json::from_str::<Value>(&line).unwrap());
    let solution = frames.find(|frame| frame["type"] == "solution").unwrap();
    assert_eq!(solution["x"].as_array().unwrap().len(), 400);
    curl.kill().unwrap();
    curl.wait().unwrap();
}

#[test]
fn compressed_stream_terminates_cleanly() {
    let server = TestServer::start();
    let url = server.url("/api/v1/solve-stream");
    let plain = frames(&curl(&["-d", SPEC_EXAMPLE, "-H", "content-type: application/json", &url]));
    let content_type = "content-type: application/json";
    let compressed = curl(&["--compressed", "-d", SPEC_EXAMPLE, "-H", content_type, &url]);
    let compressed = frames(&compressed);
    assert_eq!(compressed.len(), plain.len());
    assert_eq!(compressed.last().unwrap()["reason"], "converged");
}

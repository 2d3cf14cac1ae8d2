//! Schemathesis generates requests from the OpenAPI document and checks the responses against it.

use std::fs;
use std::process::Command;

use serde_json::Value;
use weir_http::router::ALL_ROUTES_DOCUMENT;

use crate::support::http::access::{ApiKey, UNLIMITED, access_yaml};
use crate::support::http::openapi::without_security;
use crate::support::http::process::Process;

#[test]
fn fuzzing_without_authentication_finds_nothing() {
    fuzz(&without_security(&ALL_ROUTES_DOCUMENT), &[], "none");
}

#[test]
fn fuzzing_with_an_api_key_finds_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let access = dir.path().join("access.yaml");
    let key = ApiKey::new("fuzzer", "grid", "solve, change, metrics");
    fs::write(&access, access_yaml(&[&key], UNLIMITED)).unwrap();
    // Schemathesis also tries each operation with a missing or invalid API key.
    fuzz(&ALL_ROUTES_DOCUMENT, &["--access", access.to_str().unwrap()], &key.secret);
}

fn fuzz(document: &Value, server_args: &[&str], key: &str) {
    let dir = tempfile::tempdir().unwrap();
    let document_path = dir.path().join("openapi.json");
    fs::write(&document_path, document.to_string()).unwrap();
    let default_args = ["--store", "none", "--max-session-duration", "2s"];
    let server = Process::start(&[&default_args, server_args].concat());
    let root = env!("CARGO_MANIFEST_DIR");
    let output = Command::new(format!("{root}/.tools/schemathesis/bin/schemathesis"))
        .current_dir(root)
        .args(["--config-file", "tests/schemathesis.toml", "run"])
        .arg(document_path)
        .args(["--url", &format!("http://{}", server.address)])
        .env("WEIR_FUZZER_KEY", key)
        .output()
        .expect("cannot run schemathesis; `.ci/run heavy` installs it");
    let stdout = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{stdout}\n{}", String::from_utf8_lossy(&output.stderr));
}

//! Tests that a public address requires access settings, and that sessions keep their tenant across
//! a restart.

use std::fs;
use std::process::Command;

use serde_json::json;

use crate::support::http::access::{ApiKey, UNLIMITED, access_yaml};
use crate::support::http::client::request;
use crate::support::http::process::Process;
use crate::support::http::systems::poisson;

#[test]
fn public_address_requires_access_config() {
    let serve = |args: &[&str], key: Option<&str>| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_weir"));
        command.args(["serve", "--bind", "0.0.0.0:0", "--store", "none"]).args(args);
        let output = command.envs(key.map(|key| ("WEIR_KEY", key))).output().unwrap();
        (output.status.code(), String::from_utf8(output.stderr).unwrap())
    };
    for (args, key, expected) in [
        (&[][..], None, "weir key --name operator --permissions admin --add access.yaml"),
        (&[], Some("secret"), "WEIR_KEY is too short: expected at least 20 characters"),
        (&["--access", "nowhere.yaml"], None, "cannot load the access settings from nowhere.yaml"),
    ] {
        let (code, stderr) = serve(args, key);
        assert_eq!(code, Some(2), "{stderr}");
        assert!(stderr.contains(expected), "{stderr}");
    }
    let wildcard = "0.0.0.0:0".parse().unwrap();
    let open = Process::start_at(wildcard, &["--store", "none", "--no-auth"]);
    let loopback = ([127, 0, 0, 1], open.address.port()).into();
    assert_eq!(request(loopback, "GET /api/v1/status", &[], b"").status, 200);
}

#[test]
fn sessions_keep_their_tenant_after_restart() {
    let dir = tempfile::tempdir().unwrap();
    let [access, store] = ["access.yaml", "store"].map(|name| dir.path().join(name));
    let [owner, outsider] = ["grid", "heat"].map(|tenant| ApiKey::new("a", tenant, "solve"));
    fs::write(&access, access_yaml(&[&owner, &outsider], UNLIMITED)).unwrap();
    let args = ["--access", access.to_str().unwrap(), "--store", store.to_str().unwrap()];
    let args = [&args[..], &["--durability", "sync"]].concat();
    let send = |server: &Process, request_line: &str, key: &ApiKey, body: &str| {
        let bearer = key.header();
        let json = ("content-type", "application/json");
        request(server.address, request_line, &[("authorization", &bearer), json], body.as_bytes())
    };

    let mut server = Process::start(&args);
    let body = poisson(6, "hybrid", json!({ "live": true }));
    let opened = send(&server, "POST /api/v1/sessions", &owner, &body).json();
    let path = format!("/api/v1/sessions/{}", opened["session_id"].as_str().unwrap());
    server.kill();

    let server = Process::start(&args);
    for method in ["GET", "DELETE"] {
        assert_eq!(send(&server, &format!("{method} {path}"), &outsider, "").status, 404);
    }
    let listed = |key| send(&server, "GET /api/v1/status", key, "").json()["sessions"].clone();
    assert_eq!(listed(&outsider), json!([]));
    assert_eq!(listed(&owner)[0]["tenant"], "grid");
    assert_eq!(send(&server, &format!("GET {path}"), &owner, "").status, 200);
}

#[test]
fn key_command_sets_limits_above_those_of_the_address() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("access.yaml");
    let file = file.to_str().unwrap();
    let create_key = |limits: [&str; 4]| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_weir"));
        command.args(["key", "--name", "batch", "--permissions", "solve", "--add", file]);
        command.args(limits).output().unwrap()
    };
    assert_eq!(create_key(["--requests", "150", "--streams", "0"]).status.code(), Some(2));
    let key = create_key(["--requests", "150/24h", "--streams", "0"]).stdout;
    let bearer = format!("Bearer {}", String::from_utf8(key).unwrap().trim());
    let server = Process::start(&["--access", file, "--store", "none"]);
    let send = |request_line, body: &str| {
        let headers = [("authorization", &*bearer), ("content-type", "application/json")];
        request(server.address, request_line, &headers, body.as_bytes())
    };
    let streamed = send("POST /api/v1/solve-stream", &poisson(4, "cg", json!({})));
    assert_eq!(streamed.json()["violated-policies"], json!(["user-streams"]));
    for _ in 1..150 {
        assert_eq!(send("GET /api/v1/status", "").status, 200);
    }
    assert_eq!(send("GET /api/v1/status", "").json()["violated-policies"], json!(["user"]));
}

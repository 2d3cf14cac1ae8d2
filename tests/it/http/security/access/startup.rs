//! Tests that a public address requires access settings and TLS, and that sessions keep their tenant
//! across a restart.

use std::fs;
use std::process::Command;

use serde_json::json;

use crate::support::deploy::weir;
use crate::support::http::access::{ApiKey, UNLIMITED, access_yaml};
use crate::support::http::client::request;
use crate::support::http::process::Process;
use crate::support::http::systems::poisson;
use crate::support::http::tls::Certificate;

const KEY: (&str, &str) = ("WEIR_KEY", "0123456789abcdef0123456789abcdef");

/// Runs a server that must not start, and returns its error.
#[track_caller]
fn startup_error(address: &str, flags: &[&str], variables: &[(&str, &str)]) -> String {
    let mut command = weir();
    command.args(["serve", "--bind", address, "--store", "none"]).args(flags);
    let output = command.envs(variables.iter().copied()).output().unwrap();
    let stderr = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(2), "{stderr}");
    stderr
}

#[test]
fn credentials_on_a_public_address_require_tls_or_a_waiver() {
    // The missing validator list stops every server before it binds its address.
    let requires_tls = |address, flags: &[&str], variables: &[(&str, &str)]| {
        let flags = [flags, &["--validators", "nowhere.json"]].concat();
        let error = startup_error(address, &flags, variables);
        let names_remedies = error.contains("--tls-cert") && error.contains("--allow-plain-http");
        assert!(names_remedies != error.contains("nowhere.json"), "{error}");
        names_remedies
    };
    let certificate = Certificate::first();

    for address in ["0.0.0.0:0", "[::]:0"] {
        assert!(requires_tls(address, &[], &[KEY]));
        assert!(requires_tls(address, &["--access", "access.yaml"], &[]));
        assert!(requires_tls(address, &["--trusted-proxy", "127.0.0.1"], &[KEY]));
        assert!(requires_tls(address, &[], &[KEY, ("WEIR_ALLOW_PLAIN_HTTP", "false")]));

        assert!(!requires_tls(address, &certificate.args(), &[KEY]));
        assert!(!requires_tls(address, &["--allow-plain-http"], &[KEY]));
        assert!(!requires_tls(address, &[], &[KEY, ("WEIR_ALLOW_PLAIN_HTTP", "true")]));
        assert!(!requires_tls(address, &["--no-auth"], &[]));
    }
    assert!(!requires_tls("127.0.0.1:0", &[], &[KEY]));
}

#[test]
fn unusable_credentials_prevent_startup() {
    let error = startup_error("127.0.0.1:0", &[], &[("WEIR_KEY", "secret")]);
    assert!(error.contains("WEIR_KEY is too short: expected at least 20 characters"), "{error}");
    let error = startup_error("127.0.0.1:0", &["--access", "nowhere.yaml"], &[]);
    assert!(error.contains("cannot load the access settings from nowhere.yaml"), "{error}");
}

#[test]
fn public_address_requires_access_config() {
    let error = startup_error("0.0.0.0:0", &[], &[]);
    assert!(error.contains("weir key --name operator --permissions admin"), "{error}");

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

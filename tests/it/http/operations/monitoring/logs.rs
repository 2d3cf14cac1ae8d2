//! Reads the log of a real server.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;

use rustix::process::Signal;
use serde_json::json;

use crate::support::http::access::{ApiKey, UNLIMITED, access_yaml};
use crate::support::http::client::{get, post_json, request};
use crate::support::http::monitoring::{ADD_ONE, Scrape, log_lines, next, open, start};
use crate::support::http::systems::IDENTITY;

#[test]
fn lifecycle_and_denials_have_their_session_tenant_and_request() {
    const FIELDS: [&str; 4] = ["level", "session", "tenant", "request_id"];
    let file = tempfile::NamedTempFile::new().unwrap();
    let key = ApiKey::new("ada", "north", "solve");
    let reader = ApiKey::new("bo", "north", "read");
    std::fs::write(&file, access_yaml(&[&key, &reader], UNLIMITED)).unwrap();
    let flags = format!("--log-format json --access {}", file.path().display());
    let mut server = start(&flags, &[]);
    let address = server.address;
    let mut lines = log_lines(&mut server);
    let send = |line: &str, key: &ApiKey, id: &str, body: &str| {
        let bearer = key.header();
        let headers = [
            ("authorization", &*bearer),
            ("x-request-id", id),
            ("content-type", "application/json"),
        ];
        request(address, line, &headers, body.as_bytes()).header("x-request-id").unwrap().to_owned()
    };

    let body = IDENTITY.replacen('{', r#"{"session_id": "grid", "#, 1);
    assert_eq!(send("POST /api/v1/sessions?time_budget_ms=1000", &key, "job-7", &body), "job-7");
    assert_eq!(
        next(&mut lines, "session_opened", &FIELDS),
        json!(["INFO", "grid", "north", "job-7"])
    );
    assert_eq!(
        next(&mut lines, "session_ended", &FIELDS),
        json!(["INFO", "grid", "north", "job-7"])
    );

    let id = send("DELETE /api/v1/sessions/grid", &reader, "not a \"valid\" ID", "");
    assert_eq!(id.len(), 16);
    assert_eq!(
        next(&mut lines, "request_denied", &[&FIELDS[..], &["user", "client", "code"]].concat()),
        json!(["WARN", "grid", "north", id, "bo", "127.0.0.1", "insufficient-permissions"])
    );
    send("DELETE /api/v1/sessions/grid", &key, "job-8", "");
    assert_eq!(next(&mut lines, "request", &["user", "request_id"]), json!(["ada", "job-8"]));
}

#[test]
fn repeated_lines_are_limited_and_accounted_for() {
    let mut server = start("--log-format json", &[("WEIR_KEY", "weir_0123456789abcdef0123456789")]);
    let lines = log_lines(&mut server);
    for _ in 0..300 {
        assert!([401, 429].contains(&get(server.address, "/metrics").status));
    }
    server.signal(Signal::TERM);
    let lines = Vec::from_iter(lines);
    let written = lines.iter().filter(|line| line["event"] == "request_denied").count() as u64;
    let suppressed: u64 = lines.iter().filter_map(|line| line["count"].as_u64()).sum();
    assert!(written <= 20 && written + suppressed == 300, "{lines:#?}");
}

#[test]
fn worker_panic_is_logged_with_its_backtrace() {
    let mut server = start("--log-format json", &[("WEIR_TEST_PANIC_AT_VERSION", "1")]);
    let mut lines = log_lines(&mut server);
    let session = open(server.address, "grid");
    post_json(server.address, &format!("{session}/costs"), ADD_ONE);
    let line = next(&mut lines, "worker_panic", &["level", "session", "tenant", "backtrace"]);
    assert_eq!(line.as_array().unwrap()[..3], ["ERROR", "grid", "default"]);
    let backtrace = line[3].as_str().unwrap();
    assert!(backtrace.starts_with("panicked at src/cli/serve/test_hooks.rs"), "{backtrace}");
    assert!(backtrace.contains("SolverWorker"), "{backtrace}");
}

#[test]
fn level_selects_the_lines_of_the_text_format() {
    for (level, expected) in [("warn", 0), ("info", 1)] {
        let mut server = start(&format!("--log-level {level}"), &[]);
        let log = server.stderr();
        open(server.address, "grid");
        server.signal(Signal::TERM);
        let is_opening = |line: &String| {
            line.contains(" INFO session opened: 2 unknowns") && line.contains(" session=grid ")
        };
        assert_eq!(log.lines().map(Result::unwrap).filter(is_opening).count(), expected);
    }
}

#[test]
fn unread_log_blocks_no_client_and_its_losses_are_counted() {
    let server = start("--log-level trace", &[]);
    let costs = format!("{}/costs", open(server.address, "grid"));
    while Scrape::of(server.address).sum(r#"weir_telemetry_dropped_total{destination="log"}"#)
        == 0.0
    {
        for _ in 0..500 {
            assert_eq!(post_json(server.address, &costs, ADD_ONE).status, 200);
        }
    }
}

#[test]
fn garbage_from_a_stranger_is_not_logged() {
    let mut server = start("--log-level warn", &[]);
    let log = server.stderr();
    let mut socket = TcpStream::connect(server.address).unwrap();
    socket.write_all(b"\x01 x\r\n\r\n").unwrap();
    assert!(BufReader::new(socket).lines().next().unwrap().unwrap().contains("400"));
    server.signal(Signal::TERM);
    assert_eq!(Vec::from_iter(log.lines().map(Result::unwrap)), [""; 0]);
}

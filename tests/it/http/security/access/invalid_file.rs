//! Tests a running server whose access file becomes invalid.

use std::fs;
use std::path::Path;

use crate::support::http::access::{ApiKey, AuthServer, access_yaml, problem_code};
use crate::support::http::client::{get, request_as};
use crate::support::http::monitoring::{start, status};
use crate::support::wait::eventually;

const OPERATOR: &str = "0123456789abcdef0123456789abcdef";
/// Any rejection that is charged to the address would soon exhaust this limit.
const LIMITS: &str = "limits: {user: {requests: off}, address: {requests: 1/1h}}";

/// Damages the access file of a server with two keys, and then repairs it without the second key.
fn check_suspension(damage: impl Fn(&Path, &str)) {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("access.yaml");
    let [remaining, revoked] = ["a", "b"].map(|name| ApiKey::new(name, "grid", "read, metrics"));
    fs::write(&file, access_yaml(&[&remaining, &revoked], LIMITS)).unwrap();
    let flags = format!("--store none --access {}", file.display());
    let server = start(&flags, &[("WEIR_KEY", OPERATOR)]);

    let problem = |key: &ApiKey| {
        let response = request_as(server.address, "GET /api/v1/status", Some(&key.header()), "");
        problem_code(&response.json())
    };
    let health = || get(server.address, "/health").json()["status"].take();
    let weir_status = |key: &str| status(&[&server.address.to_string()], key);
    assert_eq!(problem(&revoked), "");

    let edited = access_yaml(&[&remaining], LIMITS);
    damage(&file, &edited);
    eventually("the health is degraded", || (health() == "degraded").then_some(()));
    assert_eq!([&revoked, &remaining].map(problem), ["access-file-invalid"; 2]);
    let (code, printed) = weir_status(&remaining.secret);
    assert!(code == 2 && printed.contains("access file is invalid"), "{printed}");
    eventually("the alert is raised", || {
        let (code, printed) = weir_status(OPERATOR);
        (code == 1 && printed.contains("access_suspended")).then_some(())
    });

    fs::write(&file, edited).unwrap();
    assert_eq!([&revoked, &remaining].map(problem), ["invalid-credentials", ""]);
    assert_eq!(health(), "ok");
    eventually("the alert is resolved", || (weir_status(OPERATOR).0 == 0).then_some(()));
}

#[test]
fn key_that_is_revoked_in_an_invalid_edit_stops_working() {
    check_suspension(|file, edited| fs::write(file, format!("{edited}qoutas: {{}}")).unwrap());
}

#[test]
fn emptied_file_suspends_its_keys() {
    check_suspension(|file, _| fs::write(file, "").unwrap());
}

#[test]
fn deleted_file_suspends_its_keys() {
    check_suspension(|file, _| fs::remove_file(file).unwrap());
}

#[test]
fn suspension_ends_streams_and_links_until_the_previous_file_is_restored() {
    let key = ApiKey::new("a", "grid", "solve");
    let server = AuthServer::start(&[&key], LIMITS);
    let session = format!("/api/v1/sessions/{}", server.open(&key));
    let send = |line: String| server.request(&line, Some(&key.header()), "");
    let link = send(format!("POST {session}/link")).json()["link"].take();
    let with_link = format!("GET {session}?link={}", link.as_str().unwrap());
    let frames = send(format!("GET {session}/stream")).frames();

    server.set_config("limits: [", &[&key]);
    // The file may be half written, so the key still works for a moment.
    assert_eq!(send(format!("GET {session}")).status, 200);
    assert_eq!(frames.last().unwrap()["reason"], "access_ended");
    assert_eq!(problem_code(&server.request(&with_link, None, "").json()), "access-file-invalid");

    server.set_keys(&[&key]);
    assert_eq!(server.request(&with_link, None, "").status, 200);
}

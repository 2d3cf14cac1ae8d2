//! Tests of `weir status`.

use crate::support::http::access::{ApiKey, AuthServer, UNLIMITED};
use crate::support::http::client::{post_json, request};
use crate::support::http::monitoring::{ADD_ONE, await_metric, open, start, status};
use crate::support::http::systems::IDENTITY;

#[test]
fn status_explains_an_alert_a_missing_permission_and_a_missing_server() {
    let server = start("--log-level off", &[("WEIR_TEST_PANIC_AT_VERSION", "1")]);
    let session = open(server.address, "grid");
    post_json(server.address, &format!("{session}/costs"), ADD_ONE);
    await_metric(server.address, "weir_worker_panics_total", 1.0);
    let url = format!("http://{}/", server.address);
    let (code, text) = status(&[&url], "");
    assert!(code == 1 && text.contains("critical: worker_panic"), "{text}");
    drop(server);
    let (code, text) = status(&[&url], "");
    assert!(code == 2 && text.contains("cannot reach"), "{text}");

    let key = ApiKey::new("monitor", "ops", "metrics");
    let server = AuthServer::start(&[&key], UNLIMITED);
    let (code, text) = status(&[&server.inner.url("")], "");
    assert!(code == 2 && text.contains("set WEIR_KEY"), "{text}");
    let (code, text) = status(&[&server.inner.url("")], &key.secret);
    assert!(code == 0 && text.contains("Sessions cannot be listed"), "{text}");
}

#[test]
fn administrator_is_shown_how_to_read_another_tenants_session() {
    let [owner, stranger, admin] = [("grid", "solve"), ("heat", "solve"), ("ops", "admin")]
        .map(|(tenant, permission)| ApiKey::new("user", tenant, permission));
    let server = AuthServer::start(&[&owner, &stranger, &admin], UNLIMITED);
    let send = |key: &ApiKey, line: &str, body: &str| {
        let headers = [("content-type", "application/json"), ("authorization", &key.header())];
        request(server.inner.address, line, &headers, body.as_bytes()).json()
    };
    let read = |key, name: &str| send(key, &format!("GET /api/v1/sessions/{name}"), "");
    let before = read(&stranger, "pump");
    let created = send(&owner, "POST /api/v1/sessions?session_id=pump", IDENTITY);
    let internal_id = created["internal_id"].as_str().unwrap();
    assert_eq!(read(&stranger, "pump"), before);
    let problem = read(&admin, "pump");
    assert!(problem["hint"].as_str().is_some_and(|hint| hint.contains("internal ID")), "{problem}");
    let (_, text) = status(&[&server.inner.url("")], &admin.secret);
    assert!(text.contains(internal_id), "{text}");
    assert_eq!(read(&admin, internal_id)["session_id"], "pump");
    assert_eq!(read(&admin, "pump?tenant=grid")["internal_id"], internal_id);
    assert_eq!(read(&stranger, "pump?tenant=grid")["status"], 403);
}

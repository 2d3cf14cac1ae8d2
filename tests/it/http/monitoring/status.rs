//! Tests of `weir status`.

use std::process::Command;

use rustix::process::Signal;
use serde_json::{Value, json};

use super::{ADD_ONE, WEIR, await_metric, open, start};
use crate::http::access::{ApiKey, AuthServer, UNLIMITED};
use crate::http::client::{post_json, request};
use crate::http::swarm::certificates::ValidatorDir;
use crate::http::swarm::node::{IDENTITY, LONG_LEASE, eventually};
use crate::storage::Redis;

/// Runs `weir status`, and returns its exit code and output.
fn status(arguments: &[&str], key: &str) -> (i32, String) {
    let output =
        Command::new(WEIR).arg("status").args(arguments).env("WEIR_KEY", key).output().unwrap();
    (
        output.status.code().unwrap(),
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap(),
    )
}

#[test]
fn status_covers_every_node_and_reports_one_that_does_not_respond() {
    let (redis, dir) = (Redis::start(), ValidatorDir::new(2));
    let [first, mut second] = [0, 1].map(|index| dir.start(&redis, index, LONG_LEASE));
    first.await_nodes(2);
    for (node, name) in [(&first, "north"), (&second, "south")] {
        let session = open(node.address, name);
        (0..3).for_each(|_| assert_eq!(node.add(&session, json!({})).status, 200));
        node.solution(&session);
    }
    let url = first.address.to_string();
    let text = eventually("both validators are known", || {
        Some(status(&[&url], "")).filter(|it| it.0 == 0)
    })
    .1;
    for part in ["Healthy", &first.name(), &second.name(), "2 of 2 reachable", "north", "south"] {
        assert!(text.contains(part), "{part} is missing from {text}");
    }
    let document: Value = serde_json::from_str(&status(&[&url, "--json"], "").1).unwrap();
    let settle = &document["latencies"][2];
    assert_eq!(json!([settle["operation"], settle["count"]]), json!(["update_settle", 6]));

    second.process.signal(Signal::STOP);
    let (code, text) = status(&[&url], "");
    assert!(code == 1 && text.contains(&format!("{} is unreachable", second.name())), "{text}");
    second.kill();
    let departure = format!("Node {} on", second.name());
    let (code, text) = eventually("the node has left", || {
        Some(status(&[&url], "")).filter(|it| it.1.contains(&departure))
    });
    assert!(code == 1 && text.contains("no quorum"), "{text}");
}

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

//! Tests that sessions in Redis survive kills under load and outages.

use serde_json::{Value, json};
use weir_solver::gallery;

use crate::support::http::client::{get, post_json, request};
use crate::support::http::persistence::{ORDER, Sender, kill_under_load, open_request};
use crate::support::http::process::Process;
use crate::support::redis::Redis;

#[test]
fn acknowledged_updates_apply_once_across_kills_with_redis() {
    let redis = Redis::start();
    // A fixed advertised address identifies each restarted server as the same node.
    let store = ["--store", &redis.address(), "--advertise", "127.0.0.1:9"];
    kill_under_load(&[&store[..], &["--durability", "sync"]].concat());
}

#[test]
fn redis_outage_is_reported_and_durability_recovers() {
    let mut redis = Redis::start();
    let address = redis.address();
    let args = ["--store", &address, "--advertise", "127.0.0.1:9", "--durability", "sync"];
    let mut server = Process::start(&args);
    let system = gallery::diagonally_dominant(ORDER, 1_000, 5).unwrap();
    let opened = post_json(server.address, "/api/v1/sessions", &open_request(&system)).json();
    let session = opened["session_id"].as_str().unwrap().to_owned();
    let mut frames = get(server.address, &format!("/api/v1/sessions/{session}/stream")).frames();

    let mut sender = Sender::new(0);
    let mut send = || {
        let update = sender.random_update();
        let text = sender.request_body(&session, &update);
        post_json(server.address, "/api/v1/swarm/costs", &text).json()["durability"].clone()
    };
    let health = || get(server.address, "/api/v1/health").json()["status"].clone();
    assert_eq!((send(), health()), ("durable".into(), "ok".into()));

    let open_another =
        || post_json(server.address, "/api/v1/sessions", &open_request(&system)).json();
    let delete = |session: &Value| {
        let path = format!("DELETE /api/v1/sessions/{}", session["session_id"].as_str().unwrap());
        request(server.address, &path, &[], b"")
    };
    let durable = open_another();
    assert_eq!(
        (&opened["durability"], &durable["durability"]),
        (&json!("durable"), &json!("durable"))
    );

    redis.kill();
    for _ in 0..2 {
        let problem = delete(&durable).json();
        assert_eq!(problem["type"], "/problems/store-unavailable", "{problem}");
    }
    // Another node could start and take over, so a lone node does not acknowledge the update either.
    assert_eq!((send(), health()), (Value::Null, "lease_expired".into()));
    assert_eq!(open_another()["type"], "/problems/lease-expired");

    redis.restart();
    for is_durable in [false, true] {
        let event = frames.find(|frame| frame["type"] == "durability").unwrap();
        assert_eq!(event["durable"], is_durable, "{event}");
    }
    crate::support::wait::eventually("the node is healthy", || (health() == "ok").then_some(()));
    assert_eq!(delete(&durable).status, 404);
    assert_eq!((send(), health()), ("durable".into(), "ok".into()));

    server.kill();
    let server = Process::start(&args);
    let sessions = get(server.address, "/api/v1/status").json()["sessions"].clone();
    assert_eq!(sessions.as_array().unwrap().len(), 1, "{sessions}");
}

//! Tests feeds on a single server. See `tests/tools/http/swarm/feeds.rs` for feeds in a cluster.

use std::net::SocketAddr;
use std::path::Path;

use serde_json::{Value, json};

use crate::support::http::access::{ApiKey, AuthServer, UNLIMITED, problem_code};
use crate::support::http::client::{get, post_json, request};
use crate::support::http::feeds::{
    BULK_AMOUNT, COSTS, OVERFLOWING_UPDATES, assert_complete, assert_saved_follower_has, bulk,
    delete_feed, feed_names, first_error, increment, overflow_feed, publish_until_held_by,
    system_with_feeds,
};
use crate::support::http::process::Process;
use crate::support::http::saved_stores::{copy_folder, saved_file};
use crate::support::http::server::TestServer;
use crate::support::http::systems::IDENTITY;
use crate::support::http::websocket::client::Socket;
use crate::support::wait::eventually;

fn open(address: SocketAddr, query: &str, feeds: Value) -> String {
    session_path(
        &post_json(address, &format!("/api/v1/sessions{query}"), &system_with_feeds(feeds)).json(),
    )
}

fn session_path(opened: &Value) -> String {
    format!(
        "/api/v1/sessions/{}",
        opened["session_id"].as_str().unwrap_or_else(|| panic!("{opened}"))
    )
}

fn send(address: SocketAddr, update: Value) -> Value {
    post_json(address, COSTS, &update.to_string()).json()
}

fn sum(address: SocketAddr, session: &str) -> f64 {
    let state = get(address, &format!("{session}/solution?settled=1")).json();
    assert_eq!(state["settled"], true, "{state}");
    state["x"][0].as_f64().unwrap().round()
}

#[test]
fn session_applies_later_feed_updates_exactly_once_over_any_transport() {
    let server = TestServer::start();
    let address = server.address;
    let early = open(address, "?feeds=prices&feeds=7", Value::Null);
    let first = send(address, increment("prices", 1, Some(1)));
    let late = open(address, "?feeds=7", json!(["prices", "prices"]));

    let array = [("prices", 1), ("prices", 1_000), ("7", 2), ("unfollowed", 1_000)];
    let response = send(
        address,
        array.into_iter().map(|(feed, amount)| increment(feed, amount, Some(1))).collect(),
    );
    let results = &response["results"];
    assert_eq!(
        (&results[0]["status"], &results[0]["position"]),
        (&json!("duplicate"), &first["position"])
    );
    assert_eq!(problem_code(&results[1]["problem"]), "idempotency-conflict");
    assert_eq!(response["accepted"], 2, "{response}");

    let lines = format!("{0}\n{0}\n", increment("prices", 4, None));
    let headers = [("content-type", "application/x-ndjson")];
    let acks = request(address, &format!("POST {COSTS}"), &headers, lines.as_bytes());
    assert_eq!(acks.frames().last().unwrap()["accepted"], 2);
    let mut socket = Socket::open(address);
    socket.send_json(&increment("prices", 16, None));
    let last = socket.next_of_type("cost_acknowledgement");

    assert_eq!((sum(address, &early), sum(address, &late)), (27.0, 24.0));
    let cursor = json!({"feed": "prices", "position": last["position"], "rejected": 0, "gaps": 0});
    assert_eq!(get(address, &late).json()["feeds"], json!([cursor]));
}

#[test]
fn feed_and_its_rejections_survive_a_kill() {
    let dir = tempfile::tempdir().unwrap();
    let start =
        || Process::start(&["--store", dir.path().to_str().unwrap(), "--durability", "sync"]);
    let mut server = start();
    let session = open(server.address, "", json!(["prices"]));

    let stale =
        json!({"feed": "prices", "b_updates": [{"index": 0, "old_value": 3, "new_value": 1_000}]});
    for update in [increment("prices", 1, None), stale] {
        assert_eq!(send(server.address, update)["durability"], "durable");
        assert_eq!(sum(server.address, &session), 1.0);
    }
    assert_eq!(problem_code(&first_error(server.address, &session)), "feed-update-rejected");

    // This makes the rejected update's `old_value` match, so replaying it after a restart would
    // change `b`.
    let direct = r#"{"delta_costs": {"indices": [0], "values": [2]}}"#;
    assert_eq!(post_json(server.address, &format!("{session}/costs"), direct).status, 200);

    for (status, before) in [("accepted", 3.0), ("duplicate", 7.0)] {
        server.kill();
        server = start();
        assert_eq!(sum(server.address, &session), before);
        assert_eq!(send(server.address, increment("prices", 4, Some(1)))["status"], status);
    }

    let cursor = &get(server.address, &session).json()["feeds"][0];
    assert_eq!([&cursor["rejected"], &cursor["gaps"]], [1, 0]);
}

fn start_in(folder: &Path, flags: &[&str]) -> Process {
    Process::start(&[&["--store", folder.to_str().unwrap()], flags].concat())
}

#[test]
fn evicted_follower_is_restored_before_its_feed_drops_an_update() {
    for durability in ["sync", "interval"] {
        let dir = tempfile::tempdir().unwrap();
        let flags =
            ["--max-sessions", "1", "--evictable-after", "100ms", "--durability", durability];
        let mut server = start_in(dir.path(), &flags);
        let session = open(server.address, "?session_id=grid", json!(["prices"]));
        eventually("another session evicts the follower", || {
            (post_json(server.address, "/api/v1/sessions", IDENTITY).status < 300).then_some(())
        });
        assert_eq!(get(server.address, &session).json()["state"], "evicted");

        overflow_feed(server.address);
        server.kill();
        let server = start_in(dir.path(), &[]);
        assert_complete(server.address, &session, OVERFLOWING_UPDATES * BULK_AMOUNT);
    }
}

#[test]
fn follower_that_cannot_be_restored_holds_its_feed_until_it_is_deleted() {
    let dir = tempfile::tempdir().unwrap();
    let start = |flags: &[&str]| start_in(dir.path(), flags);
    let session = open(start(&[]).address, "?session_id=grid&persistent=true", json!(["prices"]));
    let no_room = ["--max-sessions", "0"];
    let accepted = publish_until_held_by(start(&no_room).address, "grid");
    assert_eq!(publish_until_held_by(start(&no_room).address, "grid"), 0);

    // The rejected updates are in no later state.
    let mut server = start(&[]);
    assert_complete(server.address, &session, accepted * BULK_AMOUNT);
    server.kill();

    // What the follower has read is dropped without a restore.
    let server = start(&no_room);
    assert_eq!(publish_until_held_by(server.address, "grid"), accepted);
    assert_eq!(request(server.address, &format!("DELETE {session}"), &[], b"").status, 204);
    assert_eq!(send(server.address, bulk())["status"], "accepted");
}

#[test]
fn follower_from_format_16_holds_its_feed_without_being_restored() {
    let dir = tempfile::tempdir().unwrap();
    copy_folder(&saved_file(16, "folder"), dir.path());
    let start_full = || start_in(dir.path(), &["--max-sessions", "0"]);
    let accepted = publish_until_held_by(start_full().address, "follower");
    assert_eq!(publish_until_held_by(start_full().address, "follower"), 0);

    let server = start_in(dir.path(), &[]);
    assert_eq!(send(server.address, bulk())["status"], "accepted");
    assert_saved_follower_has(server.address, accepted + 1);
}

#[test]
fn request_that_is_larger_than_its_feed_reaches_every_running_follower() {
    let server = TestServer::start();
    let session = open(server.address, "", json!(["prices"]));
    let ended = open(server.address, "?time_budget_ms=1", json!(["prices"]));
    eventually("the session ends", || {
        (get(server.address, &ended).json()["state"] == "ended").then_some(())
    });

    // A request has at most 2^20 edits, and those of `A` are large enough to overflow a feed.
    let ones = vec![1; BULK_AMOUNT as usize - 1];
    let mut update = increment("prices", 1, None);
    update["delta_matrix"] = json!({"rows": ones, "cols": ones, "values": ones});
    assert_eq!(send(server.address, vec![update; 32].into())["accepted"], 32);
    assert_complete(server.address, &session, 32);
    let bytes = get(server.address, "/api/v1/feeds").json()["feeds"][0]["bytes"].as_i64().unwrap();
    assert!(bytes < 32 * 16 * BULK_AMOUNT, "{bytes}");
}

#[test]
fn feed_is_tenant_scoped_and_requires_the_change_permission() {
    let [own, other] =
        ["a", "b"].map(|tenant| ApiKey::new("writer", tenant, "solve, change, read"));
    let reader = ApiKey::new("reader", "a", "read");
    let admin = ApiKey::new("operator", "c", "admin");
    let server = AuthServer::start(&[&own, &other, &reader, &admin], UNLIMITED);
    let send_as =
        |key: &ApiKey, line: &str, body: &str| server.request(line, Some(&key.header()), body);
    let session = session_path(
        &send_as(&own, "POST /api/v1/sessions", &system_with_feeds(json!(["prices"]))).json(),
    );
    for (key, amount, status) in [(&other, 1, 200), (&own, 2, 200), (&reader, 4, 403)] {
        let update = increment("prices", amount, Some(1)).to_string();
        assert_eq!(send_as(key, &format!("POST {COSTS}"), &update).status, status);
    }
    let state = send_as(&reader, &format!("GET {session}/solution?settled=1"), "").json();
    assert_eq!(state["x"][0].as_f64().unwrap().round(), 2.0);

    let link = send_as(&reader, &format!("POST {session}/link"), "").json();
    let with_link = format!("GET /api/v1/feeds?link={}", link["link"].as_str().unwrap());
    assert_eq!(server.request(&with_link, None, "").status, 403);
    assert_eq!(send_as(&other, "DELETE /api/v1/feeds/prices", "").status, 204);
    for (key, count) in [(&other, 0), (&reader, 1)] {
        let list = send_as(key, "GET /api/v1/feeds", "").json();
        assert_eq!(list["feeds"].as_array().unwrap().len(), count);
    }

    let first_feed =
        || send_as(&admin, "GET /api/v1/feeds?tenant=a", "").json()["feeds"][0].clone();
    assert_eq!(send_as(&other, "GET /api/v1/feeds?tenant=a", "").status, 403);
    for (key, query, status) in [(&other, "tenant=a", 403), (&admin, "tenat=a", 400)] {
        assert_eq!(
            send_as(key, &format!("DELETE /api/v1/feeds/prices?{query}"), "").status,
            status
        );
    }
    assert_eq!(first_feed()["feed"], "prices");
    assert_eq!(send_as(&admin, "DELETE /api/v1/feeds/prices?tenant=a", "").status, 204);
    assert_eq!(first_feed(), Value::Null);
}

#[test]
fn follower_that_is_up_to_date_continues_after_its_feed_is_deleted() {
    let server = TestServer::start();
    let address = server.address;
    let session = open(address, "", json!(["prices", "loads"]));
    let published = send(address, increment("prices", 1, None));
    assert_eq!(sum(address, &session), 1.0);
    assert_eq!(feed_names(address), ["loads", "prices"]);
    assert_eq!(get(address, "/api/v1/feeds").json()["feeds"][1]["position"], published["position"]);

    assert_eq!(
        ["prices", "prices", "a%20b"].map(|name| delete_feed(address, name)),
        [204, 204, 404]
    );
    assert_eq!(sum(address, &session), 1.0);
    assert_eq!(feed_names(address), ["loads"]);
    send(address, increment("prices", 2, None));
    assert_eq!(sum(address, &session), 3.0);
    assert_eq!(feed_names(address), ["loads", "prices"]);
    assert_eq!(get(address, &session).json().get("missed_feed_updates"), None);
}

#[test]
fn invalid_feed_requests_report_the_invalid_field() {
    let server = TestServer::start();
    let session = open(server.address, "", json!(["0"]));
    let update_with = |field: &str, value: Value| {
        let mut update = increment("0", 1, None);
        update[field] = value;
        update.to_string()
    };
    let report = json!({
        "type": "cost_report", "feed": "0", "node_id": "agent",
        "local_costs": {"indices": [0], "values": [1]},
    });
    let many = json!({"indices": vec![0; 32_769], "values": vec![1; 32_769]});

    for (path, body, pointer) in [
        (COSTS, update_with("feed", json!("a b")), "/feed"),
        (COSTS, update_with("feed", json!("a".repeat(65))), "/feed"),
        (COSTS, update_with("session_id", json!(session.rsplit('/').next())), "/feed"),
        (&format!("{session}/costs"), update_with("feed", json!("0")), "/feed"),
        (COSTS, report.to_string(), "/feed"),
        (COSTS, update_with("propagation_depth", json!(0)), "/propagation_depth"),
        (COSTS, update_with("delta_costs", many), ""),
        ("/api/v1/sessions", system_with_feeds(json!([""])), "/options/feeds/0"),
        ("/api/v1/sessions", system_with_feeds(["same"; 9].into()), "/options/feeds"),
        (
            "/api/v1/sessions",
            system_with_feeds((0..9).map(|index| index.to_string()).collect()),
            "/options/feeds",
        ),
    ] {
        let problem = post_json(server.address, path, &body).json();
        assert_eq!(problem["errors"][0]["pointer"], pointer, "{problem}");
    }

    let others = (1..32).map(|feed| increment(&feed.to_string(), 1, None));
    assert_eq!(send(server.address, others.collect())["accepted"], 31);
    for (path, body) in [
        (COSTS, update_with("feed", json!("32"))),
        ("/api/v1/sessions", system_with_feeds(json!(["32"]))),
    ] {
        assert_eq!(problem_code(&post_json(server.address, path, &body).json()), "too-many-feeds");
    }

    assert_eq!(sum(server.address, &session), 0.0);
}

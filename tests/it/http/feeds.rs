//! Feeds at one server. `swarm/feeds.rs` has them at several.

use std::net::SocketAddr;

use serde_json::{Value, json};

use crate::http::access::{Guarded, Key, UNLIMITED, code_of};
use crate::http::client::{get, post_json, request};
use crate::http::process::Process;
use crate::http::server::TestServer;
use crate::http::websocket::client::Socket;

pub const COSTS: &str = "/api/v1/swarm/costs";

/// A system whose solution is `b`.
pub fn following(feeds: Value) -> String {
    json!({"matrix": [[1, 0], [0, 1]], "vector": [0, 1], "options": {"feeds": feeds}}).to_string()
}

/// Adds to the first entry of `b`.
pub fn addition(feed: &str, amount: i64, sequence: Option<u64>) -> Value {
    json!({
        "type": "cost_update", "feed": feed, "source_node": "test", "sequence": sequence,
        "delta_costs": {"indices": [0], "values": [amount]},
    })
}

/// The problem of the first `error` frame of a session.
pub fn first_error(address: SocketAddr, session: &str) -> Value {
    let mut frames = get(address, &format!("{session}/stream")).frames();
    frames.find(|frame| frame["type"] == "error").unwrap()["problem"].take()
}

fn open(address: SocketAddr, query: &str, feeds: Value) -> String {
    path_of(&post_json(address, &format!("/api/v1/sessions{query}"), &following(feeds)).json())
}

fn path_of(opened: &Value) -> String {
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
fn a_session_gets_what_is_sent_to_its_feeds_after_its_opening_once_however_it_is_sent() {
    let server = TestServer::start();
    let at = server.address;
    let early = open(at, "?feeds=prices&feeds=7", Value::Null);
    let first = send(at, addition("prices", 1, Some(1)));
    let late = open(at, "?feeds=7", json!(["prices", "prices"]));

    let array = [("prices", 1), ("prices", 1_000), ("7", 2), ("unfollowed", 1_000)];
    let answer =
        send(at, array.into_iter().map(|(feed, by)| addition(feed, by, Some(1))).collect());
    let results = &answer["results"];
    assert_eq!(
        (&results[0]["status"], &results[0]["position"]),
        (&json!("duplicate"), &first["position"])
    );
    assert_eq!(code_of(&results[1]["problem"]), "idempotency-conflict");
    assert_eq!(answer["accepted"], 2, "{answer}");

    let lines = format!("{0}\n{0}\n", addition("prices", 4, None));
    let headers = [("content-type", "application/x-ndjson")];
    let answers = request(at, &format!("POST {COSTS}"), &headers, lines.as_bytes());
    assert_eq!(answers.frames().last().unwrap()["accepted"], 2);
    let mut socket = Socket::open(at);
    socket.send_json(&addition("prices", 16, None));
    let last = socket.next_of("cost_acknowledgement");

    assert_eq!((sum(at, &early), sum(at, &late)), (27.0, 24.0));
    let cursor = json!({"feed": "prices", "position": last["position"], "rejected": 0, "gaps": 0});
    assert_eq!(get(at, &late).json()["feeds"], json!([cursor]));
}

#[test]
fn a_refusal_is_told_and_outlasts_a_kill_as_the_feed_does() {
    let folder = tempfile::tempdir().unwrap();
    let start =
        || Process::start(&["--store", folder.path().to_str().unwrap(), "--durability", "sync"]);
    let mut server = start();
    let session = open(server.address, "", json!(["prices"]));
    let stale = json!({"feed": "prices", "rhs_updates": [{"index": 0, "old_value": 3, "new_value": 1_000}]});
    for update in [addition("prices", 1, None), stale] {
        assert_eq!(send(server.address, update)["durability"], "durable");
        assert_eq!(sum(server.address, &session), 1.0);
    }
    assert_eq!(code_of(&first_error(server.address, &session)), "feed-update-rejected");
    // From now on the refused update would fit.
    let direct = r#"{"delta_costs": {"indices": [0], "values": [2]}}"#;
    assert_eq!(post_json(server.address, &format!("{session}/costs"), direct).status, 200);
    for (status, before) in [("accepted", 3.0), ("duplicate", 7.0)] {
        server.kill();
        server = start();
        assert_eq!(sum(server.address, &session), before);
        assert_eq!(send(server.address, addition("prices", 4, Some(1)))["status"], status);
    }
    let cursor = &get(server.address, &session).json()["feeds"][0];
    assert_eq!([&cursor["rejected"], &cursor["gaps"]], [1, 0]);
}

#[test]
fn a_feed_belongs_to_one_tenant_and_takes_the_right_to_change() {
    let [own, other] = ["a", "b"].map(|tenant| Key::new("writer", tenant, "solve, change, read"));
    let reader = Key::new("reader", "a", "read");
    let guarded = Guarded::start(&[&own, &other, &reader], UNLIMITED);
    let ask = |key: &Key, line: &str, body: &str| guarded.ask(line, Some(&key.header()), body);
    let session =
        path_of(&ask(&own, "POST /api/v1/sessions", &following(json!(["prices"]))).json());
    for (key, amount, status) in [(&other, 1, 200), (&own, 2, 200), (&reader, 4, 403)] {
        let update = addition("prices", amount, Some(1)).to_string();
        assert_eq!(ask(key, &format!("POST {COSTS}"), &update).status, status);
    }
    let state = ask(&reader, &format!("GET {session}/solution?settled=1"), "").json();
    assert_eq!(state["x"][0].as_f64().unwrap().round(), 2.0);
}

#[test]
fn what_a_feed_cannot_take_is_refused_by_member() {
    let server = TestServer::start();
    let session = open(server.address, "", json!(["0"]));
    let with = |member: &str, value: Value| {
        let mut update = addition("0", 1, None);
        update[member] = value;
        update.to_string()
    };
    let report = json!({
        "type": "cost_report", "feed": "0", "node_id": "agent",
        "local_costs": {"indices": [0], "values": [1]},
    });
    let many = json!({"indices": vec![0; 32_769], "values": vec![1; 32_769]});
    for (path, body, pointer) in [
        (COSTS, with("feed", json!("a b")), "/feed"),
        (COSTS, with("feed", json!("a".repeat(65))), "/feed"),
        (COSTS, with("session_id", json!(session.rsplit('/').next())), "/feed"),
        (&format!("{session}/costs"), with("feed", json!("0")), "/feed"),
        (COSTS, report.to_string(), "/feed"),
        (COSTS, with("propagation_depth", json!(0)), "/propagation_depth"),
        (COSTS, with("delta_costs", many), ""),
        ("/api/v1/sessions", following(json!([""])), "/options/feeds/0"),
        ("/api/v1/sessions", following(["same"; 9].into()), "/options/feeds/8"),
        (
            "/api/v1/sessions",
            following((0..9).map(|it| it.to_string()).collect()),
            "/options/feeds/8",
        ),
    ] {
        let problem = post_json(server.address, path, &body).json();
        assert_eq!(problem["errors"][0]["pointer"], pointer, "{problem}");
    }
    let others = (1..32).map(|feed| addition(&feed.to_string(), 1, None));
    assert_eq!(send(server.address, others.collect())["accepted"], 31);
    for (path, body) in
        [(COSTS, with("feed", json!("32"))), ("/api/v1/sessions", following(json!(["32"])))]
    {
        assert_eq!(code_of(&post_json(server.address, path, &body).json()), "too-many-feeds");
    }
    assert_eq!(sum(server.address, &session), 0.0);
}

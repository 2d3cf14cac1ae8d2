//! Feeds while nodes and the Redis fail. Sums are held against what the sender was told.

use serde_json::{Value, json};

use crate::http::access::code_of;
use crate::http::client::{get, post_json};
use crate::http::feeds::{COSTS, addition, first_error, following};
use crate::http::swarm::node::{IDENTITY, Node, PATIENT, eventually};
use crate::storage::Redis;
use crate::support::Draws;

fn send(node: &Node, update: &Value) -> Value {
    post_json(node.address, COSTS, &update.to_string()).json()
}

#[test]
fn updates_at_any_node_count_once_and_in_order_while_owners_are_killed() {
    let redis = Redis::start();
    // Without `sync` a killed owner has worked in more than it has kept.
    let mut nodes = ["--lease 500ms", "--lease 500ms", "--lease 500ms --durability sync"]
        .map(|flags| Node::start(&redis, flags));
    let (mut draws, mut total, mut sequence) = (Draws::seeded(36), 0, 0);
    // Each with the total at its opening.
    let mut sessions = vec![];
    for victim in [0, 1, 2] {
        nodes.iter().for_each(|node| drop(node.await_nodes(3)));
        let body = json!({"matrix": [[1, 0], [0, 1]], "vector": [0, sequence], "options": {"feeds": ["a", "b"]}});
        let session = nodes[victim].open(&body.to_string());
        eventually("it is kept", || {
            (nodes[victim].get(&session).json()["durability"] == "durable").then_some(())
        });
        sessions.push((session, total));
        for step in 0..30 {
            if step == 20 {
                nodes[victim].kill();
            }
            let amounts = [0; 2].map(|_| 1 + draws.below(1_000) as i64);
            let mut any = || &nodes[(victim + 1 + draws.below(if step < 20 { 3 } else { 2 })) % 3];
            // It fits only right after the one before it.
            let mut named = addition("a", amounts[0], Some(sequence));
            named["rhs_updates"] =
                json!([{"index": 1, "old_value": sequence, "new_value": sequence + 1}]);
            assert_eq!(send(any(), &named)["status"], "accepted");
            assert_eq!(send(any(), &addition("b", amounts[1], None))["status"], "accepted");
            assert_eq!(send(any(), &named)["status"], "duplicate");
            total += amounts[0] + amounts[1];
            sequence += 1;
        }
        let survivor = &nodes[(victim + 1) % 3];
        for (session, before) in &sessions {
            assert_eq!(survivor.additions(session), total - before);
            for cursor in survivor.get(session).json()["feeds"].as_array().unwrap() {
                assert_eq!([&cursor["rejected"], &cursor["gaps"]], [0, 0]);
            }
        }
        nodes[victim].start_again();
    }
}

#[test]
fn a_listener_hears_of_an_update_at_another_node_without_asking() {
    let redis = Redis::start();
    let [owner, other] = [PATIENT; 2].map(|flags| Node::start(&redis, flags));
    let session = owner.open(&following(json!(["prices"])));
    let mut frames = owner.get(&format!("{session}/stream")).frames();
    assert!(frames.any(|frame| frame["type"] == "session_opened"));
    send(&other, &addition("prices", 1, None));
    assert!(
        frames
            .take_while(|frame| frame["type"] != "heartbeat")
            .any(|frame| frame["system_version"] == 1)
    );
}

#[test]
fn a_parked_session_reads_on_and_tells_what_the_feed_no_longer_has() {
    let redis = Redis::start();
    let node = Node::start(&redis, &format!("{PATIENT} --max-sessions 1 --evictable-after 100ms"));
    let other = node.open(IDENTITY);
    assert!(!redis.ask(&["INFO", "commandstats"]).contains("eval"), "nobody follows a feed yet");
    let body = following(json!(["prices"]));
    let session = eventually("there is room", || {
        let opened = post_json(node.address, "/api/v1/sessions", &body).json();
        Some(format!("/api/v1/sessions/{}", opened["session_id"].as_str()?))
    });
    let fetch = |session: &str| {
        eventually("there is room", || {
            Some(
                node.get(&format!("{session}/solution?settled=1")).json()["x"][0].as_f64()?.round(),
            )
        })
    };
    let add = |amount| send(&node, &addition("prices", amount, None));
    add(1);
    assert_eq!(fetch(&session), 1.0);
    fetch(&other);
    // More than one page.
    assert_eq!(send(&node, &vec![addition("prices", 2, None); 2_000].into())["accepted"], 2_000);
    assert_eq!(node.get(&session).json()["state"], "evicted");
    assert_eq!(fetch(&session), 4_001.0);

    fetch(&other);
    add(4);
    add(8);
    let keys = redis.ask(&["KEYS", "weir:feeds:*:log"]);
    redis.ask(&["XTRIM", keys.trim(), "MAXLEN", "1"]);
    assert_eq!(fetch(&session), 4_009.0);
    assert_eq!(node.get(&session).json()["feeds"][0]["gaps"], 1);
}

#[test]
fn a_redis_that_is_away_or_has_lost_a_feed_is_never_passed_over_in_silence() {
    let mut redis = Redis::start();
    let node = Node::start(&redis, PATIENT);
    let session = node.open(&following(json!(["prices"])));
    let [first, second] = [1, 2].map(|it| addition("prices", it, Some(it as u64)));
    send(&node, &first);
    assert_eq!(node.additions(&session), 1);

    redis.kill();
    assert_eq!(code_of(&send(&node, &second)), "outcome-unknown");
    let read = get(node.address, &format!("{session}/solution?settled=1")).json();
    let opened = post_json(node.address, "/api/v1/sessions", &following(json!(["prices"]))).json();
    assert_eq!([code_of(&read), code_of(&opened)], ["store-unavailable"; 2]);

    redis.go_on();
    redis.ask(&["FLUSHALL"]);
    // The feed has forgotten the first name, but the session has not.
    assert_eq!(send(&node, &json!([first, second]))["accepted"], 2);
    assert_eq!(node.additions(&session), 3);
    assert_eq!(code_of(&first_error(node.address, &session)), "feed-gap");
}

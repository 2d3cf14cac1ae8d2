//! Tests of feeds under node and Redis failures. Solutions are compared with the sum of the
//! acknowledged updates.

use std::collections::BTreeMap;

use rustix::process::Signal;
use serde_json::{Value, json};

use crate::http::swarm::node::{LONG_LEASE, Node};
use crate::support::TestRng;
use crate::support::http::access::problem_code;
use crate::support::http::client::{get, post_json, request};
use crate::support::http::feeds::{
    BULK_AMOUNT, COSTS, OVERFLOWING_UPDATES, assert_complete, assert_saved_follower_has, bulk,
    delete_feed, feed_names, first_error, increment, overflow_feed, publish_until_held_by,
    system_with_feeds,
};
use crate::support::http::monitoring::Scrape;
use crate::support::http::saved_stores::saved_file;
use crate::support::http::systems::IDENTITY;
use crate::support::redis::Redis;
use crate::support::wait::eventually;

fn send(node: &Node, update: &Value) -> Value {
    post_json(node.address, COSTS, &update.to_string()).json()
}

#[test]
fn feed_updates_apply_once_and_in_order_across_failovers() {
    const STEPS_BEFORE_KILL: usize = 20;
    let redis = Redis::start();
    // Without `sync`, a killed owner has applied more updates than it has persisted.
    let mut nodes = ["--lease 500ms", "--lease 500ms", "--lease 500ms --durability sync"]
        .map(|flags| Node::start(&redis, flags));

    let mut rng = TestRng::seeded(36);
    let mut total = 0;
    let mut sequence = 0;
    // Each session is paired with the running total at the time it was opened.
    let mut sessions = vec![];
    for victim in [0, 1, 2] {
        for node in nodes.iter() {
            node.await_nodes(3);
        }
        // `x[0]` sums the amounts, and `x[1]` counts the keyed updates.
        let options = json!({"feeds": ["a", "b"]});
        let body = json!({"matrix": [[1, 0], [0, 1]], "vector": [0, sequence], "options": options});
        let session = nodes[victim].open(&body.to_string());
        eventually("the session is durable", || {
            (nodes[victim].get(&session).json()["durability"] == "durable").then_some(())
        });
        sessions.push((session, total));

        for step in 0..30 {
            if step == STEPS_BEFORE_KILL {
                nodes[victim].kill();
            }
            let amounts = [0; 2].map(|_| 1 + rng.below(1_000) as i64);
            // Counted from the node after the victim, the victim is the third.
            let running = if step < STEPS_BEFORE_KILL { 3 } else { 2 };
            let mut any_node = || &nodes[(victim + 1 + rng.below(running)) % 3];

            // `old_value` makes this update valid only directly after its predecessor.
            let mut keyed = increment("a", amounts[0], Some(sequence));
            keyed["b_updates"] =
                json!([{"index": 1, "old_value": sequence, "new_value": sequence + 1}]);
            assert_eq!(send(any_node(), &keyed)["status"], "accepted");
            assert_eq!(send(any_node(), &increment("b", amounts[1], None))["status"], "accepted");
            assert_eq!(send(any_node(), &keyed)["status"], "duplicate");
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
        nodes[victim].restart();
    }
}

#[test]
fn feed_update_at_another_node_is_pushed_to_subscribers() {
    let redis = Redis::start();
    let [owner, other] = [LONG_LEASE; 2].map(|flags| Node::start(&redis, flags));
    let session = owner.open(&system_with_feeds(json!(["prices"])));
    let mut frames = owner.get(&format!("{session}/stream")).frames();
    assert!(frames.any(|frame| frame["type"] == "session_opened"));
    send(&other, &increment("prices", 1, None));
    assert!(
        frames
            .take_while(|frame| frame["type"] != "heartbeat")
            .any(|frame| frame["system_version"] == 1)
    );
}

#[test]
fn evicted_session_catches_up_and_reports_feed_gaps() {
    let redis = Redis::start();
    let node =
        Node::start(&redis, &format!("{LONG_LEASE} --max-sessions 1 --evictable-after 100ms"));
    let other = node.open(IDENTITY);
    let body = system_with_feeds(json!(["prices"]));
    let session = eventually("the node has capacity for a new session", || {
        let opened = post_json(node.address, "/api/v1/sessions", &body).json();
        Some(format!("/api/v1/sessions/{}", opened["session_id"].as_str()?))
    });

    // Reading one session evicts the other.
    let restore_and_read = |session: &str| {
        eventually("the node has capacity to restore the session", || {
            Some(
                node.get(&format!("{session}/solution?settled=1")).json()["x"][0].as_f64()?.round(),
            )
        })
    };
    let add = |amount| send(&node, &increment("prices", amount, None));
    add(1);
    assert_eq!(restore_and_read(&session), 1.0);
    restore_and_read(&other);

    // Enough updates to fill more than one page of the feed log.
    assert_eq!(send(&node, &vec![increment("prices", 2, None); 2_000].into())["accepted"], 2_000);
    assert_eq!(node.get(&session).json()["state"], "evicted");
    assert_eq!(restore_and_read(&session), 4_001.0);

    restore_and_read(&other);
    add(4);
    add(8);
    let keys = redis.command(&["KEYS", "weir:feeds:*:log"]);
    redis.command(&["XTRIM", keys.trim(), "MAXLEN", "1"]);
    assert_eq!(additions_despite_gap(&node, &session), 4_009);
    assert_eq!(node.get(&session).json()["feeds"][0]["gaps"], 1);
}

/// Returns the sum that a session has applied, after checking that an ordinary read reports a gap.
fn additions_despite_gap(node: &Node, session: &str) -> i64 {
    let read = eventually("the session is readable", || {
        let response = get(node.address, &format!("{session}/solution"));
        (![429, 503].contains(&response.status)).then(|| response.json())
    });
    assert_eq!(problem_code(&read), "feed-gap");
    let state = node.get(&format!("{session}/solution?settled=0&wait_ms=10000")).json();
    state["x"][0].as_f64().unwrap().round() as i64
}

fn open_follower(node: &Node) -> String {
    let mut body: Value = serde_json::from_str(&system_with_feeds(json!(["prices"]))).unwrap();
    body["session_id"] = json!("grid");
    node.open(&body.to_string())
}

#[test]
fn publisher_restores_a_follower_that_another_node_has_evicted() {
    let redis = Redis::start();
    let owner =
        Node::start(&redis, &format!("{LONG_LEASE} --max-sessions 1 --evictable-after 100ms"));
    let session = open_follower(&owner);
    eventually("another session evicts the follower", || {
        (post_json(owner.address, "/api/v1/sessions", IDENTITY).status < 300).then_some(())
    });
    assert_eq!(owner.get(&session).json()["state"], "evicted");

    let publisher = Node::start(&redis, &format!("{LONG_LEASE} --max-sessions 0"));
    overflow_feed(publisher.address);
    assert_complete(publisher.address, &session, OVERFLOWING_UPDATES * BULK_AMOUNT);
}

#[test]
fn follower_of_a_stopped_node_holds_its_feed_until_it_is_deleted() {
    let redis = Redis::start();
    let mut owner = Node::start(&redis, LONG_LEASE);
    let session = open_follower(&owner);
    owner.drain();
    for key in redis.command(&["KEYS", "weir:feeds:*"]).lines() {
        assert_eq!(redis.command(&["TTL", key]).trim(), "-1", "{key}");
    }

    let publisher = Node::start(&redis, &format!("{LONG_LEASE} --max-sessions 0"));
    let accepted = publish_until_held_by(publisher.address, "grid");
    owner.restart();
    assert_complete(owner.address, &session, accepted * BULK_AMOUNT);
    eventually("the session is durable", || {
        (owner.get(&session).json()["durability"] == "durable").then_some(())
    });
    owner.drain();

    assert_eq!(publish_until_held_by(publisher.address, "grid"), accepted);
    assert_eq!(request(publisher.address, &format!("DELETE {session}"), &[], b"").status, 204);
    assert_eq!(send(&publisher, &bulk())["status"], "accepted");
    for key in redis.command(&["KEYS", "weir:feeds:*"]).lines() {
        assert_ne!(redis.command(&["TTL", key]).trim(), "-1", "{key}");
    }
}

#[test]
fn follower_from_format_16_holds_its_feed_without_being_restored() {
    let folder = tempfile::tempdir().unwrap();
    std::fs::copy(saved_file(16, "dump.rdb"), folder.path().join("dump.rdb")).unwrap();
    // A Redis that starts with a log ignores the dump.
    let settings = ["--dir", folder.path().to_str().unwrap(), "--appendonly", "no"];
    let redis = Redis::with_settings(settings.map(String::from).to_vec());
    redis.command(&["CONFIG", "SET", "appendonly", "yes"]);

    let publisher = Node::start(&redis, &format!("{LONG_LEASE} --max-sessions 0"));
    eventually("the feed no longer expires", || {
        let keys = redis.command(&["KEYS", "weir:feeds:*"]);
        let is_permanent = |key| redis.command(&["TTL", key]).trim() == "-1";
        (keys.contains(":log") && keys.lines().all(is_permanent)).then_some(())
    });
    let accepted = publish_until_held_by(publisher.address, "follower");

    let _owner = Node::start(&redis, LONG_LEASE);
    eventually("the follower catches up", || {
        (send(&publisher, &bulk())["status"] == "accepted").then_some(())
    });
    assert_saved_follower_has(publisher.address, accepted + 1);
}

#[test]
fn redis_outage_and_feed_loss_are_reported() {
    let mut redis = Redis::start();
    let node = Node::start(&redis, LONG_LEASE);
    let session = node.open(&system_with_feeds(json!(["prices"])));
    let [first, second] = [1, 2].map(|number| increment("prices", number, Some(number as u64)));
    send(&node, &first);
    assert_eq!(node.additions(&session), 1);

    redis.kill();
    assert_eq!(problem_code(&send(&node, &second)), "outcome-unknown");
    let read = get(node.address, &format!("{session}/solution?settled=1")).json();
    let opened =
        post_json(node.address, "/api/v1/sessions", &system_with_feeds(json!(["prices"]))).json();
    assert_eq!([problem_code(&read), problem_code(&opened)], ["store-unavailable"; 2]);

    redis.restart();
    let keys = redis.command(&["KEYS", "weir:feeds:*"]);
    redis.command(&Vec::from_iter(["DEL"].into_iter().chain(keys.lines())));
    // The feed has lost the first idempotency key, but the session still remembers it.
    assert_eq!(send(&node, &json!([first, second]))["accepted"], 2);
    assert_eq!(additions_despite_gap(&node, &session), 3);
    assert_eq!(problem_code(&first_error(node.address, &session)), "feed-gap");
    assert_eq!(Scrape::of(node.address).sum("weir_feed_gaps_total"), 1.0);
}

/// Returns how often Redis has executed each command, including those that scripts call.
fn command_counts(redis: &Redis) -> BTreeMap<String, u64> {
    let stats = redis.command(&["INFO", "commandstats"]);
    let counts = stats.lines().filter_map(|line| {
        let (command, rest) = line.strip_prefix("cmdstat_")?.split_once(":calls=")?;
        Some((command.to_owned(), rest.split(',').next()?.parse().ok()?))
    });
    counts.collect()
}

#[test]
fn idle_feeds_cost_one_command_per_poll() {
    const POLLS: u64 = 50;
    let redis = Redis::start();
    let node = Node::start(&redis, LONG_LEASE);
    for first in [0, 8, 16, 24] {
        let feeds = (first..first + 8).map(|number| number.to_string()).collect();
        node.solution(&node.open(&system_with_feeds(feeds)));
    }
    let uptime_ms = || node.get("/api/v1/status").json()["node"]["uptime_ms"].as_u64().unwrap();
    let started_ms = uptime_ms();
    redis.command(&["CONFIG", "RESETSTAT"]);
    let mut counts = eventually("the node has polled its feeds", || {
        Some(command_counts(&redis)).filter(|counts| counts.get("hmget") >= Some(&POLLS))
    });
    let polls = counts.remove("hmget").unwrap();
    assert!(polls <= (uptime_ms() - started_ms) / 20 + 2, "{polls} polls");
    counts.remove("info");
    // The other commands renew the lease.
    assert!(counts.values().sum::<u64>() < 2 * polls, "{counts:?}");
}

#[test]
fn deleting_a_feed_empties_a_full_redis() {
    let redis = Redis::start();
    let [owner, other] = [LONG_LEASE; 2].map(|flags| Node::start(&redis, flags));
    let session = owner.open(&system_with_feeds(json!(["prices"])));
    send(&other, &increment("prices", 1, None));
    assert_eq!(owner.additions(&session), 1);
    let bulk = json!({
        "feed": "bulk", "delta_costs": {"indices": vec![0; 30_000], "values": vec![0.1; 30_000]},
    });
    for _ in 0..30 {
        assert_eq!(send(&other, &bulk)["status"], "accepted");
    }

    // The limit is exceeded for as long as at least half of the large feed exists.
    let feed_bytes = owner.get("/api/v1/feeds").json()["feeds"][0]["bytes"].as_u64().unwrap();
    let memory = redis.command(&["INFO", "memory"]);
    let used = memory.lines().find_map(|line| line.strip_prefix("used_memory:")).unwrap();
    let limit = used.trim().parse::<u64>().unwrap() - feed_bytes / 2;
    redis.command(&["CONFIG", "SET", "maxmemory", &limit.to_string()]);

    let update = increment("prices", 2, None);
    let rejected = post_json(other.address, COSTS, &update.to_string());
    assert_eq!(rejected.status, 507);
    assert_eq!(problem_code(&rejected.json()), "store-full");
    assert_eq!(owner.additions(&session), 1);
    assert_eq!(feed_names(owner.address), ["bulk", "prices"]);

    assert_eq!(["prices", "bulk"].map(|name| delete_feed(other.address, name)), [204; 2]);
    assert!(feed_names(owner.address).is_empty());
    assert_eq!(send(&other, &update)["status"], "accepted");
    assert_eq!(owner.additions(&session), 3);
    assert_eq!(owner.get(&session).json()["feeds"][0]["gaps"], 0);
}

/// Asserts that `missed_feed_updates` has the value `expected`, or is absent, in the solution, the
/// entries, the status and a frame of a session. Then waits until the session is durable.
fn assert_missed_updates_marker(node: &Node, session: &str, expected: Option<bool>) {
    const MARKER: &str = "missed_feed_updates";
    let solution = node.get(&format!("{session}/solution?settled=0&wait_ms=10000"));
    let expected_header = expected.map(|value| value.to_string());
    assert_eq!(solution.header("weir-missed-feed-updates"), expected_header.as_deref());

    let query = json!({"session_id": session.rsplit('/').next(), "entries": [0]}).to_string();
    let entries =
        node.retry_on_503(|| post_json(node.address, "/api/v1/entries?settled=0", &query));
    assert_eq!(entries.status, 200);

    let frames = node.get(&format!("{session}/stream")).frames();
    let frame = frames
        .take_while(|frame| frame["type"] != "heartbeat")
        .find(|frame| frame["converged"] == true && (frame[MARKER] == true || expected.is_none()));

    let expected_field = expected.map(Value::Bool);
    for document in [solution.json(), entries.json(), node.get(session).json(), frame.unwrap()] {
        assert_eq!(document.get(MARKER), expected_field.as_ref(), "{document}");
    }

    eventually("the session is durable", || {
        (node.get(session).json()["durability"] == "durable").then_some(())
    });
}

#[test]
fn missed_feed_updates_are_reported_until_the_system_is_replaced() {
    let redis = Redis::start();
    let mut owner = Node::start(&redis, LONG_LEASE);
    let other = Node::start(&redis, LONG_LEASE);
    let session = owner.open(&system_with_feeds(json!(["prices"])));
    send(&other, &increment("prices", 1, None));
    assert_eq!(owner.additions(&session), 1);
    assert_missed_updates_marker(&other, &session, None);

    // The update is discarded before the session can read it.
    owner.process.signal(Signal::STOP);
    send(&other, &increment("prices", 2, None));
    assert_eq!(delete_feed(other.address, "prices"), 204);
    owner.process.signal(Signal::CONT);
    assert_missed_updates_marker(&other, &session, Some(true));
    assert_eq!(additions_despite_gap(&other, &session), 1);
    drop(other);
    owner.kill();
    owner.restart();
    assert_missed_updates_marker(&owner, &session, Some(true));

    let system = br#"{"matrix": [[1, 0], [0, 1]], "vector": [3, 1]}"#;
    let line = format!("PUT {session}/system");
    let headers = [("content-type", "application/json")];
    assert_eq!(owner.retry_on_503(|| request(owner.address, &line, &headers, system)).status, 200);
    assert_missed_updates_marker(&owner, &session, None);
    owner.kill();
    owner.restart();
    assert_missed_updates_marker(&owner, &session, None);
    assert_eq!(owner.additions(&session), 3);
}

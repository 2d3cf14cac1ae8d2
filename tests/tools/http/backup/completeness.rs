//! Tests that a backup is complete or fails, and that a restore is durable or fails.

use serde_json::{Value, json};

use crate::http::swarm::node::Node;
use crate::http::swarm::proxy::PartitionMode;
use crate::support::http::access::problem_code;
use crate::support::http::backup::{
    GRID, create, delete, import, listed_names, read, run, session_count, update,
};
use crate::support::http::client::get;
use crate::support::http::damage::{
    assert_counter_is_damaged, counter_value, create_with_updates, salvage_counter,
};
use crate::support::http::server::TestServer;
use crate::support::http::systems::IDENTITY;
use crate::support::redis::Redis;
use crate::support::wait::eventually;

/// As short as a busy machine allows, because a takeover waits for it.
const LEASE: &str = "--lease 2s";

#[test]
fn import_that_spills_over_fails_if_redis_rejects_it() {
    let source = TestServer::start();
    let session = create(source.address, "", IDENTITY);
    let export = read(source.address, &format!("/{session}/export")).bytes();
    let redis = Redis::start();
    let owner = Node::start(&redis, "--lease 10s");
    let relay = Node::start(&redis, "--lease 10s --max-sessions 0");
    relay.await_nodes(2);
    // Only the records of sessions are lists.
    assert_eq!(redis.command(&["ACL", "SETUSER", "default", "-rpush"]), "OK\n");
    for server in [relay.address, owner.address] {
        assert_eq!(problem_code(&import(server, "", &export).json()), "store-unavailable");
        assert_eq!(session_count(server), 0);
    }
}

#[test]
fn stored_session_is_exported_with_its_updates_and_feeds_by_a_full_cluster() {
    let redis = Redis::start();
    let mut owner = Node::start(&redis, &format!("{LEASE} --durability sync"));
    let full = Node::start(&redis, &format!("{LEASE} --max-sessions 0"));
    let session = create(owner.address, "?session_id=pump&feeds=prices", IDENTITY);
    owner.add("/api/v1/sessions/pump", json!({}));
    owner.drain();
    // The session must skip the second update, whose index is out of range.
    for (index, value) in [(0, 10), (7, 100), (1, 1_000)] {
        let delta = json!({"indices": [index], "values": [value]});
        update(full.address, &json!({"feed": "prices", "delta_costs": delta}));
    }
    let epoch = || redis.command(&["HGET", &Redis::session_key(&session), "epoch"]);
    let before = epoch();
    let export = read(full.address, "/pump/export").bytes();
    assert_eq!(epoch(), before);
    let target = TestServer::start();
    assert_eq!(import(target.address, "", &export).status, 201);
    let solution = read(target.address, "/pump/solution?settled=1").json();
    assert_eq!(solution["x"], json!([11.0, 1_001.0]));
}

#[test]
fn stored_network_is_exported_with_the_nodes_that_its_feed_has_added() {
    let redis = Redis::start();
    let mut owner = Node::start(&redis, &format!("{LEASE} --durability sync"));
    let full = Node::start(&redis, &format!("{LEASE} --max-sessions 0"));
    let network = crate::support::http::networks::grid().to_string();
    create(owner.address, "?session_id=grid&feeds=topology", &network);
    owner.drain();
    let edges = json!({"from": ["new"], "to": ["north"], "weight": [1]});
    update(full.address, &json!({"feed": "topology", "add_nodes": ["new"], "add_edges": edges}));
    let export = read(full.address, "/grid/export").text();
    let session: Value = serde_json::from_str(export.lines().nth(1).unwrap()).unwrap();
    assert!(session["network"]["labels"].as_array().unwrap().contains(&json!("new")));
}

/// Flips a bit in the last record of a session.
fn damage(redis: &Redis, session: &str) {
    let key = Redis::session_key(session) + ":log";
    let mut connection = redis::Client::open(redis.address()).unwrap();
    let mut part: Vec<u8> = redis::cmd("LINDEX").arg(&key).arg(-1).query(&mut connection).unwrap();
    *part.last_mut().unwrap() ^= 1;
    redis::cmd("LSET").arg(&key).arg(-1).arg(part).exec(&mut connection).unwrap();
}

#[test]
fn backup_names_the_unreadable_sessions_in_redis_and_succeeds_once_they_are_deleted() {
    let redis = Redis::start();
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("backup");
    let mut owner = Node::start(&redis, &format!("{LEASE} --durability sync"));
    create(owner.address, "?session_id=intact", IDENTITY);
    let export = read(owner.address, "/intact/export").bytes();
    let foreign = import(owner.address, "?tenant=heat", &export).json();
    let foreign = foreign["internal_id"].as_str().unwrap();
    let named = create(owner.address, "", GRID);
    let unnamed = create(owner.address, "", IDENTITY);

    owner.kill();
    for session in [foreign, &named, &unnamed] {
        damage(&redis, session);
    }

    let node = Node::start(&redis, LEASE);
    let errors = run("backup", &file, node.address, 1);

    // The first deletion finds its session unreadable, or this read does.
    assert_eq!(get(node.address, "/api/v1/sessions/grid").status, 503);
    for session in [&unnamed, "grid", "intact?tenant=heat"] {
        assert_eq!(delete(node.address, session), 204, "{session}");
    }
    for name in ["heat/intact", "default/grid", &unnamed] {
        assert!(errors.contains(name), "{errors}");
    }

    run("backup", &file, node.address, 0);
    assert_eq!(listed_names(&file), ["default/intact"]);
    assert_eq!(node.get("/health").json()["status"], "ok");
}

#[test]
fn damaged_session_in_redis_keeps_its_name_on_every_node_and_is_salvaged() {
    let redis = Redis::start();
    let mut owner = Node::start(&redis, &format!("{LEASE} --durability sync"));
    let session = create_with_updates(owner.address, 3);
    owner.kill();
    damage(&redis, &session);

    let nodes = [Node::start(&redis, LEASE), Node::start(&redis, LEASE)];
    for node in &nodes {
        eventually("the owner's lease has expired", || {
            let problem = get(node.address, "/api/v1/sessions/counter").json();
            (problem_code(&problem) == "session-damaged").then_some(())
        });
        assert_counter_is_damaged(node.address);
    }

    salvage_counter(nodes[0].address, 2);
    assert_eq!(counter_value(nodes[1].address), 2.0);
}

#[test]
fn backup_fails_if_redis_has_lost_the_logs_of_a_failed_node() {
    let redis = Redis::start();
    let mut owner = Node::start(&redis, &format!("{LEASE} --durability sync"));
    create(owner.address, "?session_id=intact", IDENTITY);
    let lost = [GRID, IDENTITY].map(|request| create(owner.address, "", request));
    owner.add(&format!("/api/v1/sessions/{}", lost[1]), json!({}));
    owner.kill();
    let [missing, truncated] = lost.each_ref().map(|session| Redis::session_key(session) + ":log");
    redis.command(&["DEL", &missing]);
    redis.command(&["LTRIM", &truncated, "0", "-2"]);
    let node = Node::start(&redis, LEASE);

    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("backup");
    let errors = run("backup", &file, node.address, 1);
    for name in ["grid", &lost[1]] {
        eventually("the owner's lease has expired", || {
            let problem = get(node.address, &format!("/api/v1/sessions/{name}")).json();
            (problem_code(&problem) == "session-damaged").then_some(())
        });
        assert_eq!([name; 2].map(|name| delete(node.address, name)), [204, 404]);
    }
    assert!(lost.iter().all(|session| errors.contains(session)), "{errors}");

    run("backup", &file, node.address, 0);
    assert_eq!(listed_names(&file), ["default/intact"]);
}

#[test]
fn manifest_fails_while_a_node_cannot_list_its_sessions() {
    let redis = Redis::start();
    let node = Node::start(&redis, LEASE);
    let other = Node::start(&redis, LEASE);
    node.await_nodes(2);
    other.partition_from(&node, PartitionMode::Disconnect);
    let manifest = get(node.address, "/api/v1/backup-manifest").json();
    assert_eq!(problem_code(&manifest), "owner-unreachable");
}

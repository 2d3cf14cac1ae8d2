//! Session names and persistent sessions in a cluster.

use std::sync::Barrier;

use rustix::process::Signal;
use serde_json::{Value, json};

use crate::http::swarm::node::Node;
use crate::support::http::names::{add, create, delete, first_entry, list_names, persistent};
use crate::support::http::systems::IDENTITY;
use crate::support::redis::Redis;
use crate::support::wait::eventually;

fn cluster<const N: usize>(redis: &Redis, flags: &str) -> [Node; N] {
    let nodes = [flags; N].map(|flags| Node::start(redis, flags));
    for node in nodes.iter() {
        node.await_nodes(N);
    }
    nodes
}

/// One node's attempt to create a session.
struct Attempt {
    /// The value of `x[0]` in the system that the node was sent.
    first_entry: i64,
    status: u16,
    internal_id: Value,
}

#[test]
fn nodes_that_create_one_name_at_once_produce_one_session() {
    let redis = Redis::start();
    let nodes: [Node; 2] = cluster(&redis, "--durability sync");
    let names: Vec<String> = (0..30).map(|round| format!("s{round:02}")).collect();

    for (round, name) in names.iter().enumerate() {
        let is_same_system = round.is_multiple_of(2);
        let first_entries: [i64; 2] = if is_same_system { [0, 0] } else { [0, 1] };
        let barrier = Barrier::new(2);
        let race = |index: usize| {
            barrier.wait();
            let send = || create(nodes[index].address, name, first_entries[index], persistent());
            let response = nodes[index].retry_on_503(send);
            Attempt {
                first_entry: first_entries[index],
                status: response.status,
                internal_id: response.json()["internal_id"].clone(),
            }
        };
        let mut attempts = std::thread::scope(|scope| {
            [0, 1]
                .map(|index| scope.spawn(move || race(index)))
                .map(|thread| thread.join().unwrap())
        });

        attempts.sort_by_key(|attempt| attempt.status != 201);
        let [winner, loser] = attempts;
        assert_eq!(winner.status, 201);
        if is_same_system {
            assert_eq!(loser.status, 200);
            assert_eq!(loser.internal_id, winner.internal_id);
        } else {
            assert_eq!(loser.status, 409);
        }
        for node in nodes.iter() {
            assert_eq!(first_entry(node.address, name), winner.first_entry as f64);
        }
    }

    assert_eq!(list_names(nodes[0].address, 7), names);
}

#[test]
fn name_follows_deletion_and_recreation_through_another_node() {
    let redis = Redis::start();
    let nodes: [Node; 3] = cluster(&redis, "");
    for round in 0..6 {
        let [creator, reader, deleter] = [0, 1, 2].map(|role| nodes[(round + role) % 3].address);
        assert_eq!(create(creator, "grid", round as i64, persistent()).status, 201);
        assert_eq!(add(reader, "grid").status, 200);
        assert_eq!(first_entry(deleter, "grid"), round as f64 + 1.0);
        assert_eq!(delete(deleter, "grid"), 204);
        assert_eq!(add(reader, "grid").status, 404);
    }
    assert_eq!(redis.command(&["KEYS", "weir:names:*"]).trim(), "");
}

#[test]
fn persistent_session_never_expires_and_survives_failover_while_evicted() {
    let redis = Redis::start();
    let flags = "--durability sync --lease 1s --max-session-duration 300ms --max-idle 200ms \
                 --evictable-after 100ms";
    let [mut owner, other] = cluster(&redis, flags);
    let created = owner.retry_on_503(|| create(owner.address, "grid", 5, persistent())).json();
    assert_eq!(other.retry_on_503(|| add(other.address, "grid")).status, 200);
    eventually("the idle session is evicted", || {
        (other.get("/api/v1/sessions/grid").json()["state"] == "evicted").then_some(())
    });
    let key = Redis::session_key(created["internal_id"].as_str().unwrap());
    assert_eq!(redis.command(&["PTTL", &key]).trim(), "-1");
    owner.kill();
    assert_eq!(list_names(other.address, 10), ["grid"]);
    assert_eq!(other.solution("/api/v1/sessions/grid"), [6.0, 1.0]);
}

#[test]
fn full_node_passes_a_session_on_and_a_takeover_counts_toward_the_stored_limit() {
    let redis = Redis::start();
    let [mut first, second] = cluster(&redis, "--lease 1s --max-stored 256KiB");
    for name in ["a", "b"] {
        assert_eq!(first.retry_on_503(|| create(first.address, name, 5, persistent())).status, 201);
    }
    assert_eq!(create(first.address, "c", 5, persistent()).status, 507);

    first.kill();
    for name in ["a", "b"] {
        assert_eq!(second.solution(&format!("/api/v1/sessions/{name}")), [5.0, 1.0]);
    }
    for name in ["a", "b"] {
        assert_eq!(
            second.retry_on_503(|| create(second.address, "c", 5, persistent())).status,
            507
        );
        assert_eq!(delete(second.address, name), 204);
    }
    assert_eq!(second.retry_on_503(|| create(second.address, "c", 5, persistent())).status, 201);
}

#[test]
fn name_of_a_session_that_was_lost_with_its_node_is_free() {
    let redis = Redis::start();
    let [mut owner, other] = cluster(&redis, "--lease 1s");
    assert_eq!(owner.retry_on_503(|| create(owner.address, "once", 5, json!({}))).status, 201);
    assert_eq!(other.solution("/api/v1/sessions/once"), [5.0, 1.0]);
    owner.kill();
    assert_eq!(other.retry_on_503(|| create(other.address, "once", 6, json!({}))).status, 201);
    assert_eq!(other.solution("/api/v1/sessions/once"), [6.0, 1.0]);
}

#[test]
fn paused_node_learns_that_its_name_has_been_taken() {
    let redis = Redis::start();
    let [paused, other] = cluster(&redis, "");
    assert_eq!(create(paused.address, "grid", 5, json!({})).status, 201);
    assert_eq!(first_entry(paused.address, "grid"), 5.0);
    paused.process.signal(Signal::STOP);
    other.await_nodes(1);
    assert_eq!(other.retry_on_503(|| create(other.address, "grid", 7, json!({}))).status, 201);
    paused.process.signal(Signal::CONT);
    other.await_nodes(2);
    assert_eq!(paused.solution("/api/v1/sessions/grid")[0], 7.0);
}

#[test]
fn former_owner_does_not_bind_the_name_of_a_deleted_session() {
    let redis = Redis::start();
    let [paused, other] = cluster(&redis, "--durability sync");
    assert_eq!(create(paused.address, "grid", 5, persistent()).status, 201);

    paused.process.signal(Signal::STOP);
    other.await_nodes(1);
    eventually("the session is deleted", || (delete(other.address, "grid") == 204).then_some(()));
    let is_free = || redis.command(&["KEYS", "weir:names:*"]).trim().is_empty();
    eventually("the name is free", || is_free().then_some(()));

    // A node opens a session only after it has verified those that it had.
    paused.process.signal(Signal::CONT);
    other.await_nodes(2);
    paused.open(IDENTITY);
    assert!(is_free());
}

#[test]
fn no_session_expires_in_redis_and_neither_does_the_name_of_a_persistent_one() {
    let redis = Redis::start();
    let [node] = cluster(&redis, "--durability sync --max-session-duration 1s");
    create(node.address, "grid", 5, json!({"live": true}));
    node.open(IDENTITY);
    let keys = |pattern| redis.command(&["KEYS", pattern]);
    let seconds = |key: &str| redis.command(&["TTL", key.trim()]).trim().parse::<i64>().unwrap();
    let stored = keys("weir:session:*") + &keys("weir:names:*");
    assert_eq!(Vec::from_iter(stored.lines().map(seconds)), [-1; 5], "{stored}");

    create(node.address, "brief", 5, json!({"live": true, "linger_ms": 1}));
    let name = keys("weir:names:*:brief");
    redis.command(&["EXPIRE", name.trim(), "300"]);
    eventually("the name is renewed", || (seconds(&name) > 300).then_some(()));
}

#[test]
fn name_is_freed_when_a_failed_deletion_is_retried() {
    let redis = Redis::start();
    let [node] = cluster(&redis, "--durability sync");
    assert_eq!(create(node.address, "grid", 5, persistent()).status, 201);
    redis.command(&["ACL", "SETUSER", "default", "-unlink"]);
    assert_eq!(delete(node.address, "grid"), 503);
    redis.command(&["ACL", "SETUSER", "default", "+unlink"]);
    let is_free = || redis.command(&["KEYS", "weir:names:*"]).trim().is_empty();
    eventually("the name is free", || is_free().then_some(()));
}

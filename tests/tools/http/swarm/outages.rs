//! What weir adds to an outage of Redis. The tests compare events, not times: a lease of 10 s makes a
//! wait for it visible.

use std::io::BufRead;

use rustix::process::Signal;

use crate::http::swarm::node::{LONG_LEASE, Node, idempotency_key};
use crate::http::swarm::proxy::Proxy;
use crate::support::http::client::get;
use crate::support::http::systems::IDENTITY;
use crate::support::redis::Redis;
use crate::support::wait::eventually;

/// Returns the expiry of the node's lease, which changes with each renewal.
fn lease_expiry(redis: &Redis, node: &Node) -> String {
    let lease = redis.command(&["HGET", "weir:{nodes}", &node.advertised.to_string()]);
    lease.split(' ').next().unwrap().trim().to_owned()
}

fn await_health(node: &Node, status: u16) {
    eventually("the health changes", || {
        (get(node.address, "/health").status == status).then_some(())
    });
}

/// Waits until the node is ready, and returns the number of lease renewals that Redis has seen until then.
fn renewals_until_ready(redis: &Redis, node: &Node) -> usize {
    let mut expiries = vec![];
    eventually("the node is ready", || {
        expiries.push(lease_expiry(redis, node));
        (get(node.address, "/health").status == 200).then_some(())
    });
    expiries.dedup();
    expiries.len()
}

/// Returns a node that has completed its first lease period, and its session. Unlike the default, its lease
/// is longer than the timeout of a renewal.
fn established(store: &str) -> (Node, String) {
    let node = Node::with_store(store, "--lease 3s");
    let session = node.open(IDENTITY);
    assert_eq!(node.get("/api/v1/sessions/unknown").status, 404);
    (node, session)
}

/// Waiting for a whole lease would take three more renewals. The count includes the lease from before the outage.
const MAX_RENEWALS: usize = 3;

#[test]
fn node_is_ready_at_once_after_a_restart_of_redis() {
    let mut redis = Redis::start();
    let (node, session) = established(&redis.address());
    redis.kill();
    await_health(&node, 503);

    redis.restart();
    assert!(renewals_until_ready(&redis, &node) <= MAX_RENEWALS);
    assert_eq!(get(node.address, &format!("{session}/solution")).status, 200);
}

#[test]
fn node_is_ready_at_once_after_a_failover() {
    let mut primary = Redis::start();
    let [promoted, other] = [(); 2].map(|()| primary.start_replica());
    let store = format!("redis://{},{}?replicas=1", primary.socket(), promoted.socket());
    let (node, session) = established(&store);
    primary.await_replication(&promoted);
    primary.kill();
    await_health(&node, 503);

    other.command(&["REPLICAOF", "127.0.0.1", &promoted.socket().port().to_string()]);
    promoted.command(&["REPLICAOF", "NO", "ONE"]);
    promoted.await_replication(&other);
    assert!(renewals_until_ready(&promoted, &node) <= MAX_RENEWALS);
    assert_eq!(node.add(&session, idempotency_key(1)).json()["durability"], "durable");
}

#[test]
fn silent_connections_to_a_healthy_redis_cost_no_lease() {
    let redis = Redis::start();
    let link = Proxy::start(([127, 0, 0, 1], 0).into(), redis.socket());
    let (node, session) = established(&format!("redis://{}", link.address()));

    link.silence_connections();
    let before = lease_expiry(&redis, &node);
    eventually("the lease is renewed on a new connection", || {
        assert_eq!(get(node.address, &format!("{session}/solution")).status, 200);
        assert_eq!(get(node.address, "/health").status, 200);
        (lease_expiry(&redis, &node) != before).then_some(())
    });
    assert_eq!(node.add(&session, idempotency_key(1)).json()["durability"], "durable");
}

#[test]
fn node_that_starts_before_redis_waits_for_it() {
    let mut redis = Redis::start();
    let mut node = Node::start(&redis, LONG_LEASE);
    let session = node.open(IDENTITY);
    assert_eq!(node.add(&session, idempotency_key(1)).status, 200);
    node.kill();
    redis.kill();

    node.restart_without_waiting();
    let health = get(node.address, "/health");
    assert_eq!((health.status, &health.json()["status"]), (503, &"waiting_for_store".into()));
    assert_eq!(get(node.address, "/livez").status, 200);
    assert_eq!(get(node.address, &session).json()["type"], "/problems/store-unavailable");
    let first_line = node.process.stderr().lines().next().unwrap().unwrap();
    assert!(first_line.contains("waiting for Redis"), "{first_line}");

    redis.restart();
    await_health(&node, 200);
    assert_eq!(node.additions(&session), 1);
}

#[test]
fn node_that_waits_for_a_replica_exits_on_a_signal() {
    let redis = Redis::start();
    let replica = redis.start_replica();
    let mut node = Node::with_store(&format!("{}?replicas=1", redis.address()), "");
    node.kill();
    replica.signal(Signal::KILL);

    node.restart_without_waiting();
    assert_eq!(get(node.address, "/health").status, 503);
    assert_eq!(node.drain(), Some(0));
}

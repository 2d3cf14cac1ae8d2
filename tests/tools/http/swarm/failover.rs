//! Tests of session placement and failover, and of what subscribers receive when a session moves.

use rustix::process::Signal;
use serde_json::Value;

use crate::http::swarm::node::{LONG_LEASE, NUMBERS_PER_EPOCH, Node, SHORT_LEASE, idempotency_key};
use crate::support::http::client::{get, post_json, request};
use crate::support::http::process::Process;
use crate::support::http::systems::IDENTITY;
use crate::support::redis::Redis;
use crate::support::wait::eventually;

/// Subscribes to a session and returns the frames that follow its first solution.
fn subscribe(node: &Node, session: &str) -> impl Iterator<Item = Value> + use<> {
    node.solution(session);
    let mut frames = node.get(&format!("{session}/stream")).frames();
    assert!(frames.any(|frame| frame["type"] == "convergence_signal"));
    frames
}

/// Applies a keyed addition and returns the resulting system version.
fn add(node: &Node, session: &str, sequence: u64) -> u64 {
    let response = node.retry_on_503(|| node.add(session, idempotency_key(sequence))).json();
    response["system_version"].as_u64().unwrap_or_else(|| panic!("{response}"))
}

/// Reads frames up to `version`, asserting that the session was restored on the way. Returns the
/// number of `gap` frames.
fn await_restore(frames: impl Iterator<Item = Value>, version: u64) -> usize {
    let mut kinds = vec![];
    for frame in frames {
        kinds.push(frame["type"].as_str().unwrap().to_owned());
        assert_ne!(frame["type"], "end", "{frame}");
        if frame["system_version"].as_u64() >= Some(version) {
            assert!(kinds.iter().any(|kind| kind == "restored"), "{kinds:?}");
            return kinds.iter().filter(|kind| *kind == "gap").count();
        }
    }
    panic!("the stream ended early, after {kinds:?}");
}

#[test]
fn refused_connection_triggers_takeover_before_lease_expires() {
    let redis = Redis::start();
    // A node must hold its own lease for a full lease period before it takes over any session.
    let [mut owner, other] = [LONG_LEASE, SHORT_LEASE].map(|flags| Node::start(&redis, flags));
    let session = owner.open(IDENTITY);
    let frames = subscribe(&other, &session);
    add(&other, &session, 1);

    // Extend the owner's lease, so that it cannot expire during the test. Its entry starts with the
    // time of expiry, which gets one more digit.
    owner.process.signal(Signal::STOP);
    let nodes = "weir:{nodes}";
    let address = owner.advertised.to_string();
    let lease = format!("9{}", redis.command(&["HGET", nodes, &address]).trim());
    assert_eq!(redis.command(&["HSET", nodes, &address, &lease]).trim(), "0");

    owner.kill();
    await_restore(frames, add(&other, &session, 2));
    assert_eq!(other.get(&session).json()["owner"], other.name());
    assert_eq!(other.additions(&session), 2);
}

#[test]
fn drain_leaves_no_gap_for_relayed_or_reconnecting_subscribers() {
    let redis = Redis::start();
    let [mut owner, second, third] =
        ["--durability sync"; 3].map(|flags| Node::start(&redis, flags));
    let session = owner.open(IDENTITY);
    let [local, relayed @ ..] = [&owner, &second, &third].map(|node| subscribe(node, &session));
    add(&second, &session, 1);
    assert_eq!(owner.drain(), Some(0));

    // The session advances before the old owner's subscriber reconnects.
    for sequence in 2..5 {
        add(&third, &session, sequence);
    }

    let path = resume_path(&session, &local.last().unwrap());
    let resumed = [&second, &third].map(|node| node.get(&path).frames());
    let version = add(&second, &session, 5);
    assert_eq!(relayed.map(|frames| await_restore(frames, version)), [0, 0]);
    assert_eq!(resumed.map(|frames| await_restore(frames, version)), [0, 0]);
    assert_eq!(third.additions(&session), 5);
}

/// Returns the path that resumes a stream whose last frame, `end`, has the reason `draining`.
fn resume_path(session: &str, end: &Value) -> String {
    assert_eq!(end["reason"], "draining", "{end}");
    format!("{session}/stream?from_sequence={}", end["sequence"].as_u64().unwrap() + 1)
}

#[test]
fn subscriber_of_draining_relay_resumes_at_next_frame() {
    let redis = Redis::start();
    let [owner, mut relay, third] = [LONG_LEASE; 3].map(|flags| Node::start(&redis, flags));
    let session = owner.open(IDENTITY);
    let [mut local, mut relayed] = [&owner, &relay].map(|node| subscribe(node, &session));
    add(&owner, &session, 1);
    let is_accepted = |frame: Value| frame["type"] == "costs_accepted";
    assert!(local.any(is_accepted));
    assert!(relayed.any(is_accepted));

    assert_eq!(relay.drain(), Some(0));
    add(&owner, &session, 2);
    let mut received: Vec<Value> = relayed.collect();
    let end = received.pop().unwrap();
    let resumed = third.get(&resume_path(&session, &end)).frames();
    assert_eq!(request(third.address, &format!("DELETE {session}"), &[], b"").status, 204);
    received.extend(resumed);
    assert_eq!(received, local.collect::<Vec<_>>());
}

#[test]
fn unfrozen_node_relays_to_new_owner() {
    for durability in ["sync", "interval"] {
        let redis = Redis::start();
        let flags = format!("--durability {durability} --lease 300ms");
        let [first, second] = [&flags; 2].map(|flags| Node::start(&redis, flags));
        first.await_nodes(2);
        let [subscribed, deleted] = [IDENTITY; 2].map(|body| first.open(body));
        let frames = subscribe(&first, &subscribed);
        for session in [&subscribed, &deleted] {
            let is_durable = || first.get(session).json()["durability"] == "durable";
            eventually("the session is durable", || is_durable().then_some(()));
        }

        first.process.signal(Signal::STOP);
        for session in [&subscribed, &deleted] {
            let has_moved = || second.get(session).json()["owner"] == second.name();
            eventually("the session fails over", || has_moved().then_some(()));
        }

        first.process.signal(Signal::CONT);
        // The old owner must delete the session at the new owner, not just its own stale copy.
        let response =
            first.retry_on_503(|| request(first.address, &format!("DELETE {deleted}"), &[], b""));
        assert_eq!(response.status, 204, "{durability}");
        assert_eq!([&second, &first].map(|node| node.get(&deleted).status), [404, 404]);
        await_restore(frames, add(&second, &subscribed, 1));
    }
}

#[test]
fn stream_ends_with_lost_when_session_no_longer_exists() {
    let redis = Redis::start();
    let [mut owner, other] = [LONG_LEASE, SHORT_LEASE].map(|flags| Node::start(&redis, flags));
    let session = owner.open(IDENTITY);
    let frames = subscribe(&other, &session);
    owner.process.signal(Signal::STOP);
    let key = Redis::session_key(&session);
    assert_eq!(redis.command(&["DEL", &key]).trim(), "1");
    owner.kill();
    let end = frames.last().unwrap();
    assert_eq!([&end["type"], &end["reason"]], ["end", "lost"], "{end}");
    assert_eq!(other.get(&session).status, 404);
}

fn node_with_capacity(redis: &Redis, flags: &str, sessions: usize) -> Node {
    Node::start(redis, &format!("{flags} --max-sessions {sessions} --evictable-after 1h"))
}

#[test]
fn full_node_opens_session_at_node_with_most_capacity() {
    let redis = Redis::start();
    let [small, large, entry_node] =
        [2, 4, 1].map(|sessions| node_with_capacity(&redis, LONG_LEASE, sessions));
    let open = || entry_node.get(&entry_node.open(IDENTITY)).json()["owner"].clone();
    assert_eq!(open(), entry_node.name());
    assert_eq!(open(), large.name());
    large.open(IDENTITY);
    large.open(IDENTITY);
    assert_eq!(open(), small.name());
    assert_ne!(open(), open());
    let rejected = post_json(entry_node.address, "/api/v1/sessions", IDENTITY);
    assert_eq!(rejected.status, 429);
}

#[test]
fn relayed_stream_resumes_at_owner_that_is_at_its_stream_limit() {
    let redis = Redis::start();
    let mut owner = Node::start(&redis, LONG_LEASE);
    let relay = node_with_capacity(&redis, LONG_LEASE, 0);
    let successor = Node::start(&redis, &format!("{SHORT_LEASE} --max-streams 1"));
    let _only_slot = subscribe(&successor, &successor.open(IDENTITY));
    let session = owner.open(IDENTITY);
    let frames = subscribe(&relay, &session);
    owner.drain();
    await_restore(frames, add(&successor, &session, 1));
}

#[test]
fn full_node_delegates_takeover_of_orphaned_session() {
    let redis = Redis::start();
    // Because of its long lease, the large node does not take over sessions on its own.
    let [mut owner, large] = [LONG_LEASE; 2].map(|flags| Node::start(&redis, flags));
    let full = node_with_capacity(&redis, SHORT_LEASE, 0);
    let session = owner.open(IDENTITY);
    add(&full, &session, 1);
    owner.kill();
    assert_eq!(full.additions(&session), 1);
    assert_eq!(full.get(&session).json()["owner"], large.name());
}

#[test]
fn orphaned_session_is_not_reloaded_per_request_when_cluster_is_full() {
    let redis = Redis::start();
    let mut owner = Node::start(&redis, LONG_LEASE);
    let full = node_with_capacity(&redis, SHORT_LEASE, 0);
    let [retained, deleted] = [IDENTITY; 2].map(|body| owner.open(body));
    owner.drain();
    assert!((0..50).all(|_| full.get(&retained).status == 429));
    assert_eq!(
        full.retry_on_503(|| request(full.address, &format!("DELETE {deleted}"), &[], b"")).status,
        204
    );
    owner.restart();
    let epochs = add(&full, &retained, 1) / NUMBERS_PER_EPOCH;
    assert!(epochs < 10, "{epochs}");
}

#[test]
fn session_tied_to_subscriber_survives_loss_of_relay() {
    let redis = Redis::start();
    let owner = Node::start(&redis, &format!("{LONG_LEASE} --linger 1h"));
    for signal in [Signal::TERM, Signal::KILL] {
        let relay = node_with_capacity(&redis, LONG_LEASE, 0);
        let stream = post_json(relay.address, "/api/v1/solve-stream", IDENTITY);
        let session = format!("/api/v1/sessions/{}", stream.header("weir-session-id").unwrap());
        let has =
            |field: &str, value: Value| (owner.get(&session).json()[field] == value).then_some(());
        relay.process.signal(signal);
        eventually("the subscriber is gone", || has("subscribers", 0.into()));
        add(&owner, &session, 1);
        drop(subscribe(&owner, &session));
        eventually("the session ends because its subscriber disconnected", || {
            has("end_reason", "subscriber_disconnected".into())
        });
    }
}

#[test]
fn node_that_advertises_a_closed_port_keeps_its_sessions() {
    let redis = Redis::start();
    let flags = format!("{LONG_LEASE} --advertise 127.0.0.1:1 --store {}", redis.address());
    let owner = Process::start(&Vec::from_iter(flags.split(' ')));
    let other = Node::start(&redis, SHORT_LEASE);
    let opened = post_json(owner.address, "/api/v1/sessions", IDENTITY);
    for _ in 0..2 {
        let problem = get(other.address, opened.header("location").unwrap()).json();
        assert_eq!(problem["type"], "/problems/owner-unreachable", "{problem}");
    }
}

#[test]
fn local_only_update_is_applied_at_new_owner() {
    let redis = Redis::start();
    let [mut owner, other] = [LONG_LEASE, SHORT_LEASE].map(|flags| Node::start(&redis, flags));
    let session = owner.open(IDENTITY);
    add(&other, &session, 1);
    owner.drain();
    let mut update = idempotency_key(2);
    update["propagation_depth"] = 0.into();
    assert_eq!(other.retry_on_503(|| other.add(&session, update.clone())).status, 200);
}

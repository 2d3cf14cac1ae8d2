//! Which node gets a session, and what listeners hear when it moves.

use serde_json::Value;

use crate::http::client::{get, post_json, request};
use crate::http::process::Process;
use crate::http::swarm::node::{IDENTITY, Node, PATIENT, QUICK, eventually, named};
use crate::storage::Redis;

/// The frames that follow the first solution.
fn listen(node: &Node, session: &str) -> impl Iterator<Item = Value> + use<> {
    node.solution(session);
    let mut frames = node.get(&format!("{session}/stream")).frames();
    assert!(frames.any(|frame| frame["type"] == "solution"));
    frames
}

/// Has an addition count, and returns the version that it has made.
fn add(node: &Node, session: &str, sequence: u64) -> u64 {
    let answer = node.served(|| node.add(session, named(sequence))).json();
    answer["system_version"].as_u64().unwrap_or_else(|| panic!("{answer}"))
}

/// Reads on to a version of the next owner. Returns how many gaps were told.
fn hear_restoration(frames: impl Iterator<Item = Value>, version: u64) -> usize {
    let mut kinds = vec![];
    for frame in frames {
        kinds.push(frame["type"].as_str().unwrap().to_owned());
        assert_ne!(frame["type"], "end", "{frame}");
        if frame["system_version"].as_u64() >= Some(version) {
            assert!(kinds.iter().any(|kind| kind == "restored"), "{kinds:?}");
            return kinds.iter().filter(|kind| *kind == "gap").count();
        }
    }
    panic!("the stream breaks off after {kinds:?}");
}

#[test]
fn a_session_is_taken_up_before_the_lease_ends_when_the_port_of_its_owner_refuses() {
    let redis = Redis::start();
    // A node takes nothing over before it has held its own lease for that lease's length.
    let [mut owner, other] = [PATIENT, QUICK].map(|flags| Node::start(&redis, flags));
    let session = owner.open(IDENTITY);
    let frames = listen(&other, &session);
    add(&other, &session, 1);
    // Its lease is to outlast the test.
    owner.process.signal("-STOP");
    let lease = format!("weir:node:{}", owner.advertised);
    assert_eq!(redis.ask(&["EXPIRE", &lease, "3600"]).trim(), "1");
    owner.kill();
    hear_restoration(frames, add(&other, &session, 2));
    assert_eq!(other.get(&session).json()["owner"], other.name());
    assert_eq!(other.additions(&session), 2);
}

#[test]
fn a_drain_leaves_no_gap_for_relayed_listeners_nor_for_those_who_come_back() {
    let redis = Redis::start();
    let [mut owner, second, third] =
        ["--durability sync"; 3].map(|flags| Node::start(&redis, flags));
    let session = owner.open(IDENTITY);
    let [own, relayed @ ..] = [&owner, &second, &third].map(|node| listen(node, &session));
    add(&second, &session, 1);
    assert_eq!(owner.drain(), Some(0));
    // The session goes on before the owner's listener is back.
    for sequence in 2..5 {
        add(&third, &session, sequence);
    }
    let path = path_after_drain(&session, own);
    let back = [&second, &third].map(|node| node.get(&path).frames());
    let version = add(&second, &session, 5);
    assert_eq!(relayed.map(|frames| hear_restoration(frames, version)), [0, 0]);
    assert_eq!(back.map(|frames| hear_restoration(frames, version)), [0, 0]);
    assert_eq!(third.additions(&session), 5);
}

/// Where a listener goes on whose stream ends with `draining`.
fn path_after_drain(session: &str, frames: impl Iterator<Item = Value>) -> String {
    let end = frames.last().unwrap();
    assert_eq!(end["reason"], "draining", "{end}");
    format!("{session}/stream?from_sequence={}", end["sequence"].as_u64().unwrap() + 1)
}

#[test]
fn the_listener_of_a_relay_that_drains_goes_on_elsewhere_with_the_next_frame() {
    let redis = Redis::start();
    let [owner, mut relay, third] = [PATIENT; 3].map(|flags| Node::start(&redis, flags));
    let session = owner.open(IDENTITY);
    let [mut own, mut relayed] = [&owner, &relay].map(|node| listen(node, &session));
    add(&owner, &session, 1);
    let is_accepted = |frame: Value| frame["type"] == "costs_accepted";
    assert!(own.any(is_accepted) && relayed.any(is_accepted));
    assert_eq!(relay.drain(), Some(0));
    add(&owner, &session, 2);
    let mut heard: Vec<Value> = relayed.collect();
    let back = third.get(&path_after_drain(&session, heard.pop().into_iter())).frames();
    assert_eq!(request(third.address, &format!("DELETE {session}"), &[], b"").status, 204);
    heard.extend(back);
    assert_eq!(heard, own.collect::<Vec<_>>());
}

#[test]
fn a_node_that_stood_still_relays_to_who_has_its_session_now() {
    for durability in ["sync", "interval"] {
        let (redis, flags) = (Redis::start(), format!("--durability {durability} --lease 300ms"));
        let [first, second] = [&flags; 2].map(|flags| Node::start(&redis, flags));
        first.await_nodes(2);
        let [heard, deleted] = [IDENTITY; 2].map(|body| first.open(body));
        let frames = listen(&first, &heard);
        for session in [&heard, &deleted] {
            let is_kept = || first.get(session).json()["durability"] == "durable";
            eventually("the session is kept", || is_kept().then_some(()));
        }
        first.process.signal("-STOP");
        for session in [&heard, &deleted] {
            let has_moved = || second.get(session).json()["owner"] == second.name();
            eventually("the session moves", || has_moved().then_some(()));
        }
        first.process.signal("-CONT");
        // It must not delete only what is left of the session in its own memory.
        let answer =
            first.served(|| request(first.address, &format!("DELETE {deleted}"), &[], b""));
        assert_eq!(answer.status, 204, "{durability}");
        assert_eq!([&second, &first].map(|node| node.get(&deleted).status), [404, 404]);
        hear_restoration(frames, add(&second, &heard, 1));
    }
}

#[test]
fn a_stream_ends_with_lost_when_its_session_is_nowhere_any_more() {
    let redis = Redis::start();
    let [mut owner, other] = [PATIENT, QUICK].map(|flags| Node::start(&redis, flags));
    let session = owner.open(IDENTITY);
    let frames = listen(&other, &session);
    owner.process.signal("-STOP");
    let key = session.replace("/api/v1/sessions/", "weir:session:");
    assert_eq!(redis.ask(&["DEL", &key]).trim(), "1");
    owner.kill();
    let end = frames.last().unwrap();
    assert_eq!([&end["type"], &end["reason"]], ["end", "lost"], "{end}");
    assert_eq!(other.get(&session).status, 404);
}

fn with_room(redis: &Redis, flags: &str, sessions: usize) -> Node {
    Node::start(redis, &format!("{flags} --max-sessions {sessions} --evictable-after 1h"))
}

#[test]
fn a_session_without_room_is_opened_by_the_node_that_has_most() {
    let redis = Redis::start();
    let [small, large, asked] = [2, 4, 1].map(|sessions| with_room(&redis, PATIENT, sessions));
    let open = || asked.get(&asked.open(IDENTITY)).json()["owner"].clone();
    assert_eq!(open(), asked.name());
    assert_eq!(open(), large.name());
    large.open(IDENTITY);
    large.open(IDENTITY);
    assert_eq!(open(), small.name());
    assert_ne!(open(), open());
    let refused = post_json(asked.address, "/api/v1/sessions", IDENTITY);
    assert_eq!(refused.status, 429);
}

#[test]
fn a_stream_goes_on_at_an_owner_whose_own_clients_have_all_its_streams() {
    let redis = Redis::start();
    let (mut owner, relay) = (Node::start(&redis, PATIENT), with_room(&redis, PATIENT, 0));
    let heir = Node::start(&redis, &format!("{QUICK} --max-streams 1"));
    let _only_place = listen(&heir, &heir.open(IDENTITY));
    let session = owner.open(IDENTITY);
    let frames = listen(&relay, &session);
    owner.drain();
    hear_restoration(frames, add(&heir, &session, 1));
}

#[test]
fn a_full_node_hands_an_orphan_on() {
    let redis = Redis::start();
    // With its long lease the roomy node takes nothing over by itself.
    let [mut owner, roomy] = [PATIENT; 2].map(|flags| Node::start(&redis, flags));
    let full = with_room(&redis, QUICK, 0);
    let session = owner.open(IDENTITY);
    add(&full, &session, 1);
    owner.kill();
    assert_eq!(full.additions(&session), 1);
    assert_eq!(full.get(&session).json()["owner"], roomy.name());
}

#[test]
fn an_orphan_without_room_anywhere_is_not_read_again_for_each_request() {
    let redis = Redis::start();
    let (mut owner, full) = (Node::start(&redis, PATIENT), with_room(&redis, QUICK, 0));
    let [kept, deleted] = [IDENTITY; 2].map(|body| owner.open(body));
    owner.drain();
    assert!((0..50).all(|_| full.get(&kept).status == 429));
    assert_eq!(
        full.served(|| request(full.address, &format!("DELETE {deleted}"), &[], b"")).status,
        204
    );
    owner.start_again();
    let lives = add(&full, &kept, 1) / 10_000_000_000;
    assert!(lives < 10, "{lives}");
}

#[test]
fn a_session_that_ends_with_its_listener_outlasts_the_node_of_that_listener() {
    let redis = Redis::start();
    let owner = Node::start(&redis, &format!("{PATIENT} --linger 1h"));
    for signal in ["-TERM", "-KILL"] {
        let relay = with_room(&redis, PATIENT, 0);
        let stream = post_json(relay.address, "/api/v1/solve-stream", IDENTITY);
        let session = format!("/api/v1/sessions/{}", stream.header("weir-session-id").unwrap());
        let has = |member: &str, value: Value| {
            (owner.get(&session).json()[member] == value).then_some(())
        };
        relay.process.signal(signal);
        eventually("the listener is gone", || has("subscribers", 0.into()));
        add(&owner, &session, 1);
        drop(listen(&owner, &session));
        eventually("it ends with a listener that leaves", || {
            has("end_reason", "subscriber_disconnected".into())
        });
    }
}

#[test]
fn a_node_that_advertises_a_closed_port_keeps_its_sessions() {
    let redis = Redis::start();
    let flags = format!("{PATIENT} --advertise 127.0.0.1:1 --store {}", redis.address());
    let (owner, other) =
        (Process::start(&Vec::from_iter(flags.split(' '))), Node::start(&redis, QUICK));
    let opened = post_json(owner.address, "/api/v1/sessions", IDENTITY);
    for _ in 0..2 {
        let problem = get(other.address, opened.header("location").unwrap()).json();
        assert_eq!(problem["type"], "/problems/owner-unreachable", "{problem}");
    }
}

#[test]
fn an_update_that_may_not_travel_counts_where_its_session_has_moved_to() {
    let redis = Redis::start();
    let [mut owner, other] = [PATIENT, QUICK].map(|flags| Node::start(&redis, flags));
    let session = owner.open(IDENTITY);
    add(&other, &session, 1);
    owner.drain();
    let mut update = named(2);
    update["propagation_depth"] = 0.into();
    assert_eq!(other.served(|| other.add(&session, update.clone())).status, 200);
}

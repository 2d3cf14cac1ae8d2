//! A creation or a drain that is interrupted halfway, with a Redis that loses nothing.

use rustix::process::Signal;
use serde_json::json;

use crate::http::swarm::node::{Node, idempotency_key};
use crate::http::swarm::proxy::{PartitionMode, Proxy};
use crate::support::http::client::try_post_json;
use crate::support::http::monitoring::{Scrape, log_lines, next};
use crate::support::http::names::{create, delete, list_names, persistent, system};
use crate::support::http::systems::IDENTITY;
use crate::support::redis::Redis;
use crate::support::wait::eventually;

const GRID: &str = "/api/v1/sessions/grid";
const FLAGS: &str = "--lease 1s";

/// The argument of the script that writes a checkpoint, as Redis receives it.
const CHECKPOINT: &[u8] = b"\r\ncheckpoint\r\n";

/// What becomes of a node that has frozen while it was creating a session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fate {
    Killed,
    Resumed,
}

/// Redis gets the first checkpoint either at once, or only when the creator's fate is decided.
const INTERRUPTIONS: [(PartitionMode, Fate); 4] = [
    (PartitionMode::HoldResponses, Fate::Killed),
    (PartitionMode::HoldResponses, Fate::Resumed),
    (PartitionMode::Blackhole, Fate::Killed),
    (PartitionMode::Blackhole, Fate::Resumed),
];

fn stored_sessions(redis: &Redis) -> usize {
    redis.command(&["KEYS", "weir:session:*:log"]).split_whitespace().count()
}

/// Freezes a node when it sends the first checkpoint of `grid`, repeats the creation on another node, and
/// calls `meanwhile` with that one. Returns it once it has taken over all that the first node has left.
fn interrupt_creation(
    redis: &Redis,
    (mode, fate): (PartitionMode, Fate),
    meanwhile: impl FnOnce(&Node),
) -> Node {
    let link = Proxy::start(([127, 0, 0, 1], 0).into(), redis.socket());
    let mut creator = Node::with_store(&format!("redis://{}", link.address()), FLAGS);
    let other = Node::start(redis, FLAGS);
    other.await_nodes(2);

    link.partition_at(CHECKPOINT, mode);
    let address = creator.address;
    let body = system("grid", 1, persistent());
    std::thread::scope(|scope| {
        let creation = scope.spawn(|| {
            // A short lease can expire on a busy machine, before anything is sent.
            while link.awaits_marker() {
                try_post_json(address, "/api/v1/sessions", &body);
            }
        });
        eventually("the checkpoint is on its way", || (!link.awaits_marker()).then_some(()));
        creator.process.signal(Signal::STOP);

        let repeated = other.retry_on_503(|| create(other.address, "grid", 1, persistent()));
        assert_eq!(repeated.status, if mode == PartitionMode::Blackhole { 201 } else { 200 });
        meanwhile(&other);

        link.heal();
        if fate == Fate::Resumed {
            creator.process.signal(Signal::CONT);
            creation.join().unwrap();
            assert_eq!(creator.get(GRID).status, other.get(GRID).status);
            assert_eq!(Scrape::of(address).sum("weir_sessions_lost_total"), 0.0);
        }
        creator.kill();
    });

    // An expired lease is removed once its node has no session left.
    let lease = ["HEXISTS", "weir:{nodes}", &creator.advertised.to_string()];
    redis.await_output(&lease, "0");
    other
}

#[test]
fn interrupted_creation_does_not_bring_back_a_deleted_name() {
    for interruption in INTERRUPTIONS {
        let redis = Redis::start();
        let node = interrupt_creation(&redis, interruption, |node| {
            eventually("it is deleted", || (delete(node.address, "grid") != 503).then_some(()));
            assert_eq!(node.get(GRID).status, 404);
        });

        assert_eq!(node.get(GRID).status, 404, "{interruption:?}");
        assert_eq!(stored_sessions(&redis), 0, "{interruption:?}");
        assert_eq!(node.retry_on_503(|| create(node.address, "grid", 7, persistent())).status, 201);
    }
}

#[test]
fn interrupted_creation_that_is_repeated_leaves_one_session() {
    for interruption in INTERRUPTIONS {
        let redis = Redis::start();
        let node = interrupt_creation(&redis, interruption, |node| {
            assert_eq!(node.retry_on_503(|| node.add(GRID, idempotency_key(1))).status, 200);
        });

        assert_eq!(node.solution(GRID), [2.0, 1.0], "{interruption:?}");
        assert_eq!(list_names(node.address, 10), ["grid"], "{interruption:?}");
        assert_eq!(stored_sessions(&redis), 1, "{interruption:?}");
    }
}

/// Returns a node, and its session with three acknowledged updates that Redis does not have yet.
fn start_with_pending_updates(redis: &Redis, drain_timeout: &str) -> (Node, String) {
    let flags = "--durability-interval 1h --lease 10s --log-format json";
    let node = Node::start(redis, &format!("{flags} --drain-timeout {drain_timeout}"));
    let session = node.open(IDENTITY);
    for _ in 0..3 {
        assert_eq!(node.add(&session, json!({})).json()["durability"], "pending");
    }
    (node, session)
}

#[test]
fn draining_node_loses_nothing_if_redis_returns_before_the_timeout() {
    let mut redis = Redis::start();
    let (mut node, session) = start_with_pending_updates(&redis, "1m");
    let mut log = log_lines(&mut node.process);

    redis.kill();
    node.process.signal(Signal::TERM);
    assert_eq!(next(&mut log, "store_failing", &["level"]), json!(["ERROR"]));
    redis.restart();
    assert_eq!(node.process.wait().unwrap().code(), Some(0));

    assert_eq!(Node::start(&redis, FLAGS).additions(&session), 3);
}

#[test]
fn draining_node_fails_if_redis_is_still_down_at_the_timeout() {
    let mut redis = Redis::start();
    let (mut node, _) = start_with_pending_updates(&redis, "500ms");
    redis.kill();
    assert_eq!(node.drain(), Some(1));
}

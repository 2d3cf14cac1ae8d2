//! Tests of a session's history in Redis.

use serde_json::json;

use super::node::{LONG_LEASE, Node};
use crate::support::http::backup::delete;
use crate::support::http::history::{RecordedLines, open_blank};
use crate::support::redis::Redis;
use crate::support::wait::eventually;

#[test]
fn history_continues_through_a_failover_and_any_node_reads_it() {
    let redis = Redis::start();
    let mut owner = Node::start(&redis, "--durability sync --lease 3s");
    let mut lines = RecordedLines::open(owner.address, 9);
    let other = Node::start(&redis, LONG_LEASE);
    lines.update(200);
    lines.replace();
    lines.update(200);
    lines.session.0 = other.address;
    lines.assert_past(37);

    owner.kill();
    other.retry_on_503(|| other.get("/api/v1/sessions/grid/solution"));
    lines.update(200);
    lines.assert_past(23);

    let copy = open_blank(other.address);
    assert_eq!(copy.replay(&lines.session.history("")).json()["applied"], 602);
    assert_eq!(copy.bare_system(""), lines.session.bare_system(""));
}

#[test]
fn segments_are_deleted_with_the_option_or_the_session() {
    let redis = Redis::start();
    let node = Node::start(&redis, LONG_LEASE);
    let has_segments = || redis.command(&["KEYS", "*:segment*"]).contains("segment");
    let mut lines = RecordedLines::open(node.address, 10);
    lines.replace();
    assert!(has_segments());
    lines.session.change_options(json!({"history": 0}));
    assert!(!has_segments());

    lines.session.change_options(json!({"history": "1h"}));
    lines.replace();
    assert!(has_segments());
    delete(node.address, "grid");
    eventually("the segments are gone", || (!has_segments()).then_some(()));
}

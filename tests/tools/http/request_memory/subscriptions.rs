//! The lists that a subscription holds stay charged until it ends.

use crate::http::swarm::node::{LONG_LEASE, Node};
use crate::support::http::request_memory::{MAX_LISTS, assert_bounded, follow, open};
use crate::support::redis::Redis;

#[test]
fn followed_labels_of_a_relayed_stream_are_charged_on_the_owner() {
    let redis = Redis::start();
    let owner = Node::start(&redis, &format!("{LONG_LEASE} --max-request-memory 16MiB"));
    let relay = Node::start(&redis, &format!("{LONG_LEASE} --max-sessions 0"));
    relay.await_nodes(2);
    open(owner.address);
    assert_bounded(MAX_LISTS, |_| follow(relay.address, "application/x-ndjson"));
}

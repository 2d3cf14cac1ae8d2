//! Tests of alarms in a cluster.

use std::thread;

use serde_json::json;

use super::node::{LONG_LEASE, Node, SHORT_LEASE};
use crate::support::http::alarms::{open_lines, random_updates, summary, switch};
use crate::support::http::client::try_post_json;
use crate::support::http::networks::Session;
use crate::support::redis::Redis;
use crate::support::wait::eventually;

#[test]
fn stream_has_each_alarm_once_although_the_owner_dies_within_a_batch() {
    let redis = Redis::start();
    let [mut owner, other] = [SHORT_LEASE; 2].map(|flags| Node::start(&redis, flags));
    let session = open_lines(owner.address, json!({}));
    let (updates, expected) = random_updates(3_000, 3);
    let batch = json!(updates).to_string();
    let path = "/api/v1/sessions/grid/costs";

    let stream = other
        .retry_on_503(|| other.get("/api/v1/sessions/grid/stream?follow=progress&alarms_after=0"));
    let frames = stream.frames().filter(|frame| frame["type"] == "alarms");
    let mut alarms = frames.flat_map(|frame| frame["alarms"].as_array().unwrap().clone());

    let mut seen = vec![];
    thread::scope(|scope| {
        scope.spawn(|| try_post_json(session.0, path, &batch));
        seen.extend(alarms.next());
        owner.kill();
    });

    eventually("the new owner has all updates", || {
        try_post_json(other.address, path, &batch).filter(|response| response["rejected"] == 0)
    });
    seen.extend(alarms.take(expected.len() - 1));
    assert_eq!(Vec::from_iter(seen.iter().map(summary)), expected);
    assert_eq!(Session(other.address, session.1).alarms(), seen);
}

#[test]
fn only_reading_alarms_raises_the_store_format() {
    let redis = Redis::start();
    let node = Node::start(&redis, LONG_LEASE);
    let session = open_lines(node.address, json!({}));
    let format = || node.get("/api/v1/cluster").json()["store_format"].take();

    session.apply("/costs", switch("L1", 0.0));
    assert_eq!(format(), 17);

    assert_eq!(session.alarm_summaries(), ["1: L2 100.00 violated"]);
    eventually("the format has risen", || (format() == 18).then_some(()));
}

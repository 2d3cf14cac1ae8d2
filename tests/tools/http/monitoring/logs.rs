//! Reads the logs of a cluster.

use serde_json::json;

use crate::http::swarm::node::{LONG_LEASE, Node};
use crate::support::http::monitoring::{Scrape, await_metric, log_lines, next, open};
use crate::support::http::names::{create, persistent};
use crate::support::redis::Redis;

#[test]
fn expired_lease_and_lost_session_are_logged() {
    let mut redis = Redis::start();
    let flags = "--durability sync --lease 1s --max-idle 100ms --log-format json";
    let [mut owner, other] = [(); 2].map(|()| Node::start(&redis, flags));
    for node in [&owner, &other] {
        node.await_nodes(2);
    }
    let mut lines = log_lines(&mut owner.process);
    owner.retry_on_503(|| create(owner.address, "grid", 0, persistent()));
    assert_eq!(next(&mut lines, "session_evicted", &["session"]), json!(["grid"]));
    await_metric(owner.address, r#"weir_sessions{state="evicted"}"#, 1.0);
    redis.kill();
    redis.wipe_data();
    assert_eq!(next(&mut lines, "lease_expired", &["node"]), json!([owner.advertised]));
    redis.restart();
    let lost = next(&mut lines, "session_lost", &["level", "session", "tenant"]);
    assert_eq!(lost, json!(["ERROR", "grid", "default"]));
    assert_eq!(Scrape::of(owner.address).sum("weir_sessions_lost_total"), 1.0);
}

mod heavy {
    use super::*;

    #[test]
    fn store_outage_and_takeover_are_logged() {
        let mut redis = Redis::start();
        let flags = format!("{LONG_LEASE} --log-format json");
        let [mut owner, mut other] = [(); 2].map(|()| Node::start(&redis, &flags));
        other.await_nodes(2);
        let mut lines = log_lines(&mut other.process);
        let session = open(owner.address, "grid");
        owner.drain();
        other.solution(&session);
        assert_eq!(next(&mut lines, "session_taken_over", &["session"]), json!(["grid"]));
        assert_eq!(Scrape::of(other.address).sum("weir_takeovers_total"), 1.0);
        redis.kill();
        assert_eq!(next(&mut lines, "store_failing", &["level"]), json!(["ERROR"]));
        redis.restart();
        assert_eq!(next(&mut lines, "store_recovered", &["level"]), json!(["INFO"]));
    }
}

//! Tests `weir status` on a cluster.

use rustix::process::Signal;
use serde_json::{Value, json};

use crate::http::swarm::node::LONG_LEASE;
use crate::http::swarm::validators::ValidatorDir;
use crate::support::http::monitoring::{open, status};
use crate::support::redis::Redis;
use crate::support::wait::eventually;

#[test]
fn status_covers_every_node_and_reports_one_that_does_not_respond() {
    let redis = Redis::start();
    let dir = ValidatorDir::new(2);
    let [first, mut second] = [0, 1].map(|index| dir.start(&redis, index, LONG_LEASE));
    first.await_nodes(2);
    for (node, name) in [(&first, "north"), (&second, "south")] {
        let session = open(node.address, name);
        for _ in 0..3 {
            assert_eq!(node.add(&session, json!({})).status, 200);
        }
        node.solution(&session);
    }
    let url = first.address.to_string();
    let text = eventually("both validators are known", || {
        Some(status(&[&url], "")).filter(|(code, _)| *code == 0)
    })
    .1;
    for part in ["Healthy", &first.name(), &second.name(), "2 of 2 reachable", "north", "south"] {
        assert!(text.contains(part), "{part} is missing from {text}");
    }
    let document: Value = serde_json::from_str(&status(&[&url, "--json"], "").1).unwrap();
    let settle = &document["latencies"][2];
    assert_eq!(json!([settle["operation"], settle["count"]]), json!(["cost_propagation", 6]));

    second.process.signal(Signal::STOP);
    let (code, text) = status(&[&url], "");
    assert!(code == 1 && text.contains("v1 is unreachable"), "{text}");
    second.kill();
    let departure = format!("Node v1 ({}) has been down", second.name());
    let (code, text) = eventually("the node has left", || {
        Some(status(&[&url], "")).filter(|(_, text)| text.contains(&departure))
    });
    assert!(code == 1 && text.contains("no quorum"), "{text}");

    eventually("the takeover is listed", || {
        status(&[&url], "").1.find("Node v0 took over 1 session from v1")
    });
}

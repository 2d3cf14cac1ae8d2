//! The nodes in the status of a session in a cluster.

use serde_json::{Value, json};

use super::node::{LONG_LEASE, Node};
use super::validators::ValidatorDir;
use crate::support::http::systems::IDENTITY;
use crate::support::redis::Redis;
use crate::support::wait::eventually;

/// Waits until `node` reports that all validators have voted on `version`, and returns the status.
fn status_after_vote(node: &Node, session: &str, version: u64) -> Value {
    eventually("the vote is over", || {
        let status = node.get(session).json();
        let nodes = status["swarm_nodes"].as_array().expect("the status lists nodes");
        (nodes.last()?["last_vote"]["system_version"] == version).then_some(status)
    })
}

#[test]
fn status_lists_the_owner_and_how_each_validator_voted() {
    let redis = Redis::start();
    let dir = ValidatorDir::new(4);
    let mut nodes = [0, 1, 2, 3].map(|index| dir.start(&redis, index, LONG_LEASE));
    nodes[0].await_nodes(4);
    let session = nodes[0].open(&IDENTITY.replace("live", "swarm_enabled"));
    let owner = json!({ "role": "owner", "name": "v0", "address": nodes[0].name() });
    let mut expected = vec![owner.clone()];
    expected.extend(nodes.iter().enumerate().map(|(index, node)| {
        let vote = json!({ "system_version": 0, "outcome": "confirmed" });
        let name = format!("v{index}");
        json!({ "role": "validator", "name": name, "address": node.name(), "last_vote": vote })
    }));
    let status = status_after_vote(&nodes[1], &session, 0);
    assert_eq!(status["swarm_nodes"], json!(expected));
    assert_eq!(status["verification_state"]["certified_version"], 0);
    let listed = nodes[2].get("/api/v1/sessions").json()["sessions"][0].take();
    assert_eq!(listed["swarm_nodes"], json!(expected));

    nodes[3].kill();
    assert_eq!(nodes[0].add(&session, json!({})).status, 200);
    let status = status_after_vote(&nodes[1], &session, 1);
    let vote = json!({ "system_version": 1, "outcome": "unreachable" });
    let lost = json!({ "role": "validator", "name": "v3", "last_vote": vote });
    assert_eq!(status["swarm_nodes"][4], lost);
    assert_eq!(status["verification_state"]["certified_version"], 1);

    let uncertified = nodes[0].open(IDENTITY);
    assert_eq!(nodes[1].get(&uncertified).json()["swarm_nodes"], json!([owner]));
}

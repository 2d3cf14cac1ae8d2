//! Tests of inputs in a cluster.

use serde_json::{Value, json};

use super::node::{LONG_LEASE, Node, SHORT_LEASE};
use crate::support::http::inputs::{assert_history, open_with_history};
use crate::support::http::networks::Session;
use crate::support::http::systems::IDENTITY;
use crate::support::redis::Redis;
use crate::support::wait::eventually;

#[test]
fn inputs_are_read_through_any_node_and_survive_a_failover() {
    let redis = Redis::start();
    let [mut owner, other] = [SHORT_LEASE; 2].map(|flags| Node::start(&redis, flags));
    let (session, inputs) = open_with_history(owner.address);
    let relayed = Session(other.address, session.1);
    let read = || Some(relayed.get("/inputs")["inputs"].take()).filter(Value::is_array);
    assert_eq!(eventually("the owner responds", read), json!(inputs));

    owner.kill();

    eventually("the session is taken over", read);
    assert_history(&relayed, &inputs);
}

#[test]
fn reading_inputs_does_not_raise_the_store_format() {
    let redis = Redis::start();
    let [owner, other] = [LONG_LEASE; 2].map(|flags| Node::start(&redis, flags));
    let session = Session(other.address, owner.open(IDENTITY));
    let format = || other.get("/api/v1/cluster").json()["store_format"].take();

    assert_eq!(session.inputs(""), Vec::<Value>::new());
    assert_eq!(format(), 17);

    session.apply("/costs", json!({"add_inputs": [{"name": "load"}]}));
    eventually("the format has risen", || (format() == 18).then_some(()));
}

//! The example messages of the specification on a cluster, and with websocat.

use std::io::{BufRead, BufReader, Write};
use std::net::SocketAddr;
use std::process::{Command, Stdio};

use serde_json::Value;

use crate::http::swarm::node::Node;
use crate::support::http::specification::{
    SESSION_IDS, Subscribe, run_on_one_node, run_sections, subscribe, subscription,
};
use crate::support::redis::Redis;

fn run_on_a_cluster(subscribe: Subscribe) {
    let redis = Redis::start();
    let nodes = [""; 3].map(|flags| Node::start(&redis, flags));
    for node in nodes.iter() {
        node.await_nodes(3);
    }
    let addresses = nodes.each_ref().map(|node| node.address);
    for session_id in SESSION_IDS {
        run_sections(&addresses, session_id, subscribe);
    }
}

#[test]
fn examples_run_in_sequence_on_a_cluster() {
    run_on_a_cluster(subscribe);
}

mod heavy {
    use super::*;

    /// Works like [`subscribe`], but with websocat, as in the specification.
    fn subscribe_with_websocat(address: SocketAddr, session_id: &str) -> Value {
        let mut websocat = Command::new("websocat")
            .args(["--buffer-size", "1000000", &format!("ws://{address}/ws/solver")])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("cannot run websocat; `.ci/run heavy` installs it");
        let message = subscription(session_id);
        websocat.stdin.take().unwrap().write_all(message.as_bytes()).unwrap();
        let lines = BufReader::new(websocat.stdout.take().unwrap()).lines();
        let mut frames = lines.map(|line| serde_json::from_str::<Value>(&line.unwrap()).unwrap());
        let snapshot = frames.find(|frame| frame["x"].is_array());
        websocat.kill().unwrap();
        websocat.wait().unwrap();
        snapshot.expect("a late subscriber receives `x`")
    }

    #[test]
    fn examples_run_in_sequence_with_websocat() {
        run_on_one_node(subscribe_with_websocat);
        run_on_a_cluster(subscribe_with_websocat);
    }
}

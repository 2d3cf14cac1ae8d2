//! Cluster tests with real server processes that share a Redis store. This file covers Redis
//! outages and misconfiguration.

mod alarms;
mod certificates;
mod clients;
mod consistency;
mod data_loss;
mod failover;
mod faults;
mod feeds;
mod growth;
mod history;
mod inputs;
mod interruptions;
mod limited_keys;
mod memory;
mod names;
mod networks;
pub(crate) mod node;
mod outages;
mod outcomes;
pub(crate) mod proxy;
mod redis;
mod relay;
mod replacements;
mod replicas;
mod reports;
mod session_status;
pub(crate) mod validators;
mod zones;

use std::process::Command;
use std::time::Duration;

use rustix::process::Signal;
use serde_json::json;
use weir_runtime::clock::Clock;

use crate::http::swarm::node::{Node, idempotency_key};
use crate::support::http::client::get;
use crate::support::http::process::{Process, STATE_HOME};
use crate::support::http::systems::IDENTITY;
use crate::support::redis::Redis;
use crate::support::wait::eventually;

#[test]
#[allow(clippy::disallowed_methods, reason = "Redis is frozen for a fixed wall-clock time")]
fn update_is_not_reported_pending_while_redis_is_frozen() {
    let redis = Redis::start();
    let node = Node::start(&redis, "--durability interval");
    let session = node.open(IDENTITY);
    let send = || node.add(&session, json!({})).json()["durability"].clone();
    eventually("the store keeps up", || (send() == "pending").then_some(()));
    redis.signal(Signal::STOP);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            std::thread::sleep(Duration::from_secs(1));
            redis.signal(Signal::CONT);
        });
        // The server cannot detect the freeze within one durability interval. After that, responses
        // wait for the write.
        let durability = std::iter::repeat_with(send).find(|durability| durability != "pending");
        assert_eq!(durability.unwrap(), "durable");
    });
}

#[test]
fn all_nodes_stop_serving_persisted_sessions_until_redis_is_back() {
    let mut redis = Redis::start();
    let [node, other] = ["--durability sync --lease 1s"; 2].map(|flags| Node::start(&redis, flags));
    node.await_nodes(2);
    other.await_nodes(2);
    let session = node.open(IDENTITY);

    redis.kill();
    let clock = Clock::system();
    let start = clock.now();
    let problem = node.add(&session, idempotency_key(1)).json();
    assert_eq!(problem["type"], "/problems/outcome-unknown", "{problem}");
    let waited = clock.now().since(start);
    assert!(waited < Duration::from_secs(10), "{waited:?}");
    let problem = get(node.address, &format!("{session}/solution")).json();
    assert_eq!(problem["type"], "/problems/lease-expired", "{problem}");
    assert_eq!([&node, &other].map(|node| get(node.address, "/health").status), [503; 2]);

    // An unpersisted session is still served, because no other node can take it over.
    let unpersisted = node.open(&IDENTITY.replace("true", "false"));
    assert_eq!(get(node.address, &format!("{unpersisted}/solution")).status, 200);

    redis.restart();
    // The update with the unknown outcome was applied, and is durable by now.
    let response = node.retry_on_503(|| node.add(&session, idempotency_key(1))).json();
    assert_eq!(
        (&response["status"], &response["durability"]),
        (&"duplicate".into(), &"durable".into())
    );
    assert_eq!([&node, &other].map(|node| node.get("/health").status), [200; 2]);
}

/// Runs a server with `flags` until it exits, and returns its exit code and stderr.
fn run_server(redis: &Redis, flags: &[&str]) -> (Option<i32>, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_weir"));
    // PID 0 is not the server's parent, so the server exits as soon as it is listening.
    command.args(["serve", "--port", "0", "--parent", "0", "--store", &redis.address()]);
    let output = command.args(flags).env("XDG_STATE_HOME", STATE_HOME).output().unwrap();
    (output.status.code(), String::from_utf8(output.stderr).unwrap())
}

#[test]
fn startup_warns_of_an_unreachable_address_and_rejects_a_duplicate_one() {
    let redis = Redis::start();
    let first = Process::start(&["--store", &redis.address()]);
    let (code, stderr) = run_server(&redis, &["--advertise", &first.address.to_string()]);
    assert_eq!(code, Some(2), "{stderr}");
    assert!(stderr.contains(&format!("is already running at {}", first.address)), "{stderr}");

    let _remote = Process::start(&["--store", &redis.address(), "--advertise", "10.0.0.9:3000"]);
    let (_, stderr) = run_server(&redis, &[]);
    assert!(stderr.contains("the node at 10.0.0.9:3000 cannot reach this node"), "{stderr}");
}

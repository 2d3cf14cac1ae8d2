//! A Redis that loses acknowledged writes: the owner stops the session, reports it, and saves a copy that
//! restores. A Redis that loses nothing causes no such report.

use std::path::{Path, PathBuf};

use rustix::process::Signal;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::http::swarm::node::{Node, idempotency_key};
use crate::support::http::backup::run;
use crate::support::http::client::get;
use crate::support::http::damage::{
    assert_counter_is_damaged, counter_value, create_with_updates, salvage_counter,
};
use crate::support::http::monitoring::{Scrape, await_metric, log_lines, next};
use crate::support::http::names::{create, delete, list_names, persistent};
use crate::support::redis::{Redis, UNCHECKED};
use crate::support::wait::eventually;

const COUNTER: &str = "/api/v1/sessions/counter";
const LOST_SESSIONS: &str = "weir_sessions_lost_total";

/// A node that owns the sessions, with its log and its folder of copies.
struct Owner {
    node: Node,
    log: Box<dyn Iterator<Item = Value>>,
    copies: TempDir,
}

impl Owner {
    fn start(store: &str, flags: &str) -> Self {
        let copies = tempfile::tempdir().unwrap();
        let folder = copies.path().display();
        let flags = format!("--log-format json --recovery-dir {folder} {flags}");
        let mut node = Node::with_store(store, &flags);
        let log = Box::new(log_lines(&mut node.process));
        Self { node, log, copies }
    }

    fn await_loss_of_counter(&mut self) {
        let report = next(&mut self.log, "session_lost", &["level", "session", "tenant"]);
        assert_eq!(report, json!(["ERROR", "counter", "default"]));
    }

    /// Returns the file that the log names for the copy of `counter`.
    fn await_copy_of_counter(&mut self) -> PathBuf {
        let report = next(&mut self.log, "copy_saved", &["session", "message"]);
        assert_eq!(report[0], "counter");
        let [file] = <[_; 1]>::try_from(self.saved_copies()).unwrap();
        assert!(report[1].as_str().unwrap().contains(file.to_str().unwrap()), "{report}");
        file
    }

    fn saved_copies(&self) -> Vec<PathBuf> {
        let files = std::fs::read_dir(self.copies.path()).unwrap();
        let is_complete = |path: &PathBuf| path.extension().is_some_and(|suffix| suffix == "weir");
        files.map(|file| file.unwrap().path()).filter(is_complete).collect()
    }
}

/// A primary whose writes do not wait for its replica.
struct Unreplicated {
    primary: Redis,
    replica: Redis,
}

impl Unreplicated {
    fn start() -> Self {
        let primary = Redis::start();
        Self { replica: primary.start_replica(), primary }
    }

    fn url(&self) -> String {
        format!("redis://{},{}?{UNCHECKED}", self.primary.socket(), self.replica.socket())
    }

    /// Lets the replica catch up, and then makes it miss all further writes.
    fn stall_replica(&self) {
        self.primary.await_replication(&self.replica);
        self.replica.command(&["CONFIG", "SET", "masterauth", "wrong"]);
        self.replica.command(&["CLIENT", "KILL", "TYPE", "master"]);
    }

    fn fail_over(&mut self) {
        self.primary.kill();
        self.replica.command(&["REPLICAOF", "NO", "ONE"]);
    }
}

fn add_durably(node: &Node, session: &str, sequence: u64) {
    let response = node.retry_on_503(|| node.add(session, idempotency_key(sequence))).json();
    assert_eq!(response["durability"], "durable", "{response}");
}

fn restore(copy: &Path, node: &Node) {
    run("restore", copy, node.address, 0);
}

fn await_evictions(node: &Node, count: usize) {
    await_metric(node.address, r#"weir_sessions{state="evicted"}"#, count as f64);
}

#[test]
fn erasure_ends_an_idle_session_with_a_report_and_a_copy_that_restores() {
    let redis = Redis::start();
    let mut owner = Owner::start(&redis.address(), "");
    let other = Node::start(&redis, "");
    create_with_updates(owner.node.address, 5);
    let streams = [&owner.node, &other].map(|node| node.get(&format!("{COUNTER}/stream")).frames());

    redis.command(&["FLUSHALL"]);
    owner.await_loss_of_counter();
    let copy = owner.await_copy_of_counter();
    assert_eq!(streams.map(|frames| frames.last().unwrap()["reason"].take()), ["lost"; 2]);
    assert_eq!([&owner.node, &other].map(|node| node.get(COUNTER).status), [404; 2]);
    assert_eq!(redis.command(&["KEYS", "weir:session:*:log"]).trim(), "");
    let metrics = Scrape::of(owner.node.address);
    assert_eq!(
        [LOST_SESSIONS, "weir_store_erasures_total"].map(|name| metrics.sum(name)),
        [1.0; 2]
    );

    restore(&copy, &other);
    assert_eq!([&owner.node, &other].map(|node| node.additions(COUNTER)), [5; 2]);
}

#[test]
fn copy_of_a_session_that_is_erased_under_load_has_each_update_once() {
    const WRITERS: [&str; 3] = ["north", "south", "west"];
    let redis = Redis::start();
    let mut owner = Owner::start(&redis.address(), "");
    create_with_updates(owner.node.address, 0);
    let add = |node: &Node, writer: &str, sequence: u64| {
        node.add(COUNTER, json!({"source_node": writer, "sequence": sequence}))
    };

    let node = &owner.node;
    let first_failures = std::thread::scope(|scope| {
        let write = |writer| (1..).find(|&number| add(node, writer, number).status != 200).unwrap();
        let threads = WRITERS.map(|writer| scope.spawn(move || write(writer)));
        eventually("the session has updates", || {
            (node.get(COUNTER).json()["system_version"].as_u64() > Some(20)).then_some(())
        });
        redis.command(&["FLUSHALL"]);
        threads.map(|thread| thread.join().unwrap())
    });
    owner.await_loss_of_counter();
    let copy = owner.await_copy_of_counter();

    let node = &owner.node;
    assert_eq!(node.get(COUNTER).status, 404);
    restore(&copy, node);
    // The outcome of each writer's last update is unknown, so it is repeated.
    for (writer, sequence) in WRITERS.into_iter().zip(first_failures) {
        assert_eq!(node.retry_on_503(|| add(node, writer, sequence)).status, 200);
    }
    assert_eq!(node.additions(COUNTER) as u64, first_failures.iter().sum::<u64>());
}

#[test]
fn promotion_of_a_stale_replica_stops_the_session_until_its_copy_is_restored() {
    let mut redis = Unreplicated::start();
    let mut owner = Owner::start(&redis.url(), "");
    // A node without room takes nothing over while the owner is reconnecting.
    let other = Node::with_store(&redis.url(), "--max-sessions 0");
    create_with_updates(owner.node.address, 2);
    redis.stall_replica();
    for sequence in 1..=3 {
        add_durably(&owner.node, COUNTER, sequence);
    }

    redis.fail_over();
    owner.await_loss_of_counter();
    let copy = owner.await_copy_of_counter();
    for node in [&owner.node, &other] {
        eventually("the node has reached the new primary", || {
            let response = get(node.address, &format!("{COUNTER}/solution"));
            assert_eq!(response.status, 503);
            (response.json()["type"] == "/problems/session-damaged").then_some(())
        });
        assert_counter_is_damaged(node.address);
    }

    assert_eq!(delete(other.address, "counter"), 204);
    restore(&copy, &other);
    assert_eq!([&owner.node, &other].map(|node| node.additions(COUNTER)), [5; 2]);
}

#[test]
fn former_owner_stops_serving_once_its_successor_reports_the_loss_of_the_takeover() {
    let mut redis = Unreplicated::start();
    let former = Node::with_store(&redis.url(), "");
    create_with_updates(former.address, 2);
    let mut owner = Owner::start(&redis.url(), "");
    redis.stall_replica();
    former.process.signal(Signal::STOP);
    add_durably(&owner.node, COUNTER, 1);

    owner.node.process.signal(Signal::STOP);
    redis.fail_over();
    former.process.signal(Signal::CONT);
    assert_eq!(former.additions(COUNTER), 2);

    owner.node.process.signal(Signal::CONT);
    owner.await_loss_of_counter();
    eventually("the former owner has stopped the session", || {
        let response = get(former.address, &format!("{COUNTER}/solution"));
        (response.json()["type"] == "/problems/session-damaged").then_some(())
    });
}

#[test]
fn evicted_session_on_a_stale_replica_has_no_copy_and_is_salvaged() {
    let mut redis = Unreplicated::start();
    let mut owner = Owner::start(&redis.url(), "--max-idle 100ms --evictable-after 100ms");
    assert_eq!(create(owner.node.address, "counter", 0, persistent()).status, 201);
    add_durably(&owner.node, COUNTER, 1);
    await_evictions(&owner.node, 1);
    let version = owner.node.get(COUNTER).json()["system_version"].as_u64().unwrap();
    redis.stall_replica();
    add_durably(&owner.node, COUNTER, 2);
    await_evictions(&owner.node, 1);

    redis.fail_over();
    owner.await_loss_of_counter();
    eventually("the node serves again", || {
        let problem = get(owner.node.address, &format!("{COUNTER}/solution")).json();
        (problem["type"] == "/problems/session-damaged").then_some(())
    });
    assert!(owner.saved_copies().is_empty());

    salvage_counter(owner.node.address, version);
    assert_eq!(counter_value(owner.node.address), 1.0);
}

#[test]
fn copy_is_saved_once_its_folder_is_writable_again() {
    let redis = Redis::start();
    let mut owner = Owner::start(&redis.address(), "");
    create_with_updates(owner.node.address, 2);
    let folder = owner.copies.path().to_owned();
    std::fs::remove_dir_all(&folder).unwrap();
    std::fs::write(&folder, "").unwrap();

    redis.command(&["FLUSHALL"]);
    assert_eq!(next(&mut owner.log, "copy_failed", &["session"]), json!(["counter"]));
    std::fs::remove_file(&folder).unwrap();
    restore(&owner.await_copy_of_counter(), &owner.node);
    assert_eq!(owner.node.additions(COUNTER), 2);
}

#[test]
fn draining_node_that_finds_redis_erased_saves_a_copy() {
    let redis = Redis::start();
    // The next renewal would notice the erasure only after the drain.
    let mut owner = Owner::start(&redis.address(), "--lease 10s");
    create_with_updates(owner.node.address, 4);

    redis.command(&["FLUSHALL"]);
    owner.node.drain();
    assert_eq!(next(&mut owner.log, "session_lost", &["session"]), json!(["counter"]));
    let other = Node::start(&redis, "");
    restore(&owner.await_copy_of_counter(), &other);
    assert_eq!(other.additions(COUNTER), 4);
}

#[test]
fn evictions_during_a_safe_failover_are_no_loss() {
    let mut primary = Redis::start();
    let replica = primary.start_replica();
    let store = format!("redis://{},{}?replicas=1", primary.socket(), replica.socket());
    let node = Node::with_store(&store, "--lease 2s --max-idle 500ms --evictable-after 500ms");
    let names = ["evicted", "evicting", "restoring"];
    let paths = names.map(|name| format!("/api/v1/sessions/{name}"));
    for (name, path) in names.iter().zip(&paths) {
        node.retry_on_503(|| create(node.address, name, 0, persistent()));
        add_durably(&node, path, 1);
    }
    await_evictions(&node, names.len());
    add_durably(&node, &paths[1], 2);

    // The primary still applies the eviction and the restore, but they are never acknowledged.
    replica.command(&["REPLICAOF", "NO", "ONE"]);
    assert_eq!(node.add(&paths[2], idempotency_key(2)).status, 503);
    eventually("the lease expires", || (get(node.address, "/health").status == 503).then_some(()));
    primary.signal(Signal::STOP);
    let _new_replica = replica.start_replica();
    primary.kill();

    for path in &paths {
        add_durably(&node, path, 2);
    }
    await_evictions(&node, names.len());
    assert_eq!(paths.each_ref().map(|path| node.additions(path)), [2; 3]);
    assert_eq!(list_names(node.address, 10), names);
    assert_eq!(Scrape::of(node.address).sum(LOST_SESSIONS), 0.0);
}

mod heavy {
    use super::*;
    use crate::support::http::systems::IDENTITY;

    #[test]
    fn erasure_of_thousands_of_sessions_leaves_a_copy_of_each_and_writes_none_again() {
        // More than the store actor remembers of the sessions that were deleted or taken over.
        const SESSIONS: usize = 2_100;
        let redis = Redis::start();
        let flags = "--lease 10s --max-sessions 3000 --memory-limit 8GiB";
        let owner = Owner::start(&redis.address(), flags);
        for _ in 0..SESSIONS {
            owner.node.open(IDENTITY);
        }

        redis.command(&["FLUSHALL"]);
        eventually("each session has a copy", || {
            (owner.saved_copies().len() == SESSIONS).then_some(())
        });
        assert_eq!(redis.command(&["KEYS", "weir:session:*:log"]).trim(), "");
    }
}

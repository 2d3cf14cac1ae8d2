//! Names and deletions in a failover under Sentinel that loses acknowledged writes, while one node
//! renews its lease but cannot reach its data.

use std::io::BufRead;
use std::time::Duration;

use serde_json::json;

use crate::http::swarm::node::Node;
use crate::support::http::client::get;
use crate::support::http::names::{add, create, delete, list_names, persistent};
use crate::support::redis::Redis;
use crate::support::wait::eventually;

const GRID: &str = "/api/v1/sessions/grid";
const LEASE: Duration = Duration::from_secs(3);

struct Cluster {
    /// The node whose Redis user may access only the leases on the replica.
    delayed: Node,
    others: [Node; 2],
    sentinel: Redis,
    replica: Redis,
    _primary: Redis,
}

impl Cluster {
    fn start() -> Self {
        let primary = Redis::start();
        let replica = primary.start_replica();
        let sentinel = primary.start_sentinel(1);
        let user = ["ACL", "SETUSER", "delayed", "on", ">secret", "+@all"];
        primary.command(&[&user[..], &["~*"]].concat());
        replica.command(&[&user[..], &["~weir:{nodes}*", "~weir:run:*"]].concat());

        let flags = format!("--durability sync --lease {}s", LEASE.as_secs());
        let start = |user: &str| {
            Node::with_store(
                &format!("redis+sentinel://{user}{}/main?replicas=0", sentinel.socket()),
                &flags,
            )
        };
        let delayed = start("delayed:secret@");
        let others = [start(""), start("")];
        others[0].await_nodes(3);
        Self { delayed, others, sentinel, replica, _primary: primary }
    }

    /// Makes the replica miss all further writes.
    fn stop_replication(&self) {
        self.replica.command(&["CONFIG", "SET", "masterauth", "wrong"]);
        self.replica.command(&["CLIENT", "KILL", "TYPE", "master"]);
    }

    /// Promotes the replica, and waits until the delayed node has tried to reach its data there.
    fn fail_over(&self) {
        let fail_over = || self.sentinel.command(&["SENTINEL", "FAILOVER", "main"]);
        eventually("the failover starts", || (fail_over() == "OK\n").then_some(()));
        eventually("the delayed node has moved", || {
            self.replica.try_command(&["ACL", "LOG"])?.contains("delayed").then_some(())
        });
    }

    fn end_delay(&self) {
        self.replica.command(&["ACL", "SETUSER", "delayed", "allkeys"]);
    }

    fn nodes(&self) -> impl Iterator<Item = &Node> {
        self.others.iter().chain([&self.delayed])
    }
}

/// Creates `grid` with `x[0]` equal to `first`, adds 10 in durable updates, and returns its path by
/// internal ID.
fn create_and_update(node: &Node, first: i64) -> String {
    let created = node.retry_on_503(|| create(node.address, "grid", first, persistent())).json();
    for _ in 0..10 {
        assert_eq!(add(node.address, "grid").json()["durability"], "durable");
    }
    format!("/api/v1/sessions/{}", created["internal_id"].as_str().unwrap())
}

#[test]
fn deleted_session_neither_stays_nor_takes_the_name_of_its_successor() {
    let cluster = Cluster::start();
    let deleted = create_and_update(&cluster.delayed, 100);
    let is_replicated = || !cluster.replica.command(&["KEYS", "weir:names:*"]).trim().is_empty();
    eventually("the replica has the name", || is_replicated().then_some(()));
    cluster.stop_replication();
    assert_eq!(delete(cluster.delayed.address, "grid"), 204);
    create_and_update(&cluster.others[0], 200);
    cluster.fail_over();

    // The delayed node gives up its lease, and another node takes the deleted session over.
    eventually("the deleted session has returned", || {
        (get(cluster.others[1].address, &deleted).status == 200).then_some(())
    });
    for node in &cluster.others {
        assert_eq!(node.additions(GRID), 210);
    }
    eventually("it has another name", || {
        (list_names(cluster.others[0].address, 10)[0].starts_with("displaced-")).then_some(())
    });
    cluster.end_delay();
    for node in cluster.nodes() {
        eventually("the session is deleted again", || {
            (get(node.address, &deleted).status == 404).then_some(())
        });
        assert_eq!(list_names(node.address, 10), ["grid"]);
        assert_eq!(node.additions(GRID), 210);
    }
}

#[test]
#[allow(clippy::disallowed_methods, reason = "a fault lasts for a fixed wall-clock time")]
fn repeated_creation_waits_for_an_owner_that_still_has_its_lease() {
    let cluster = Cluster::start();
    cluster.stop_replication();
    create_and_update(&cluster.delayed, 100);
    cluster.fail_over();
    let other = &cluster.others[0];
    let repeated = std::thread::scope(|scope| {
        scope.spawn(|| {
            std::thread::sleep(LEASE.mul_f64(1.75));
            cluster.end_delay();
        });
        let address = other.advertised.to_string();
        let lease = || cluster.replica.try_command(&["HGET", "weir:{nodes}", &address]);
        let before = eventually("the new primary responds", lease);
        eventually("the node has moved", || lease().filter(|lease| *lease != before));
        other.retry_on_503(|| create(other.address, "grid", 100, persistent()))
    });
    assert_eq!(repeated.status, 200);
    for node in cluster.nodes() {
        assert_eq!(node.additions(GRID), 110);
    }
}

#[test]
fn owner_that_returns_after_its_name_was_reused_renames_its_session() {
    let mut cluster = Cluster::start();
    cluster.stop_replication();
    let earlier = create_and_update(&cluster.delayed, 100);
    cluster.fail_over();
    eventually("the name is free", || {
        (get(cluster.others[0].address, GRID).status == 404).then_some(())
    });
    create_and_update(&cluster.others[0], 200);
    cluster.end_delay();

    let renamed = earlier.replace("sessions/", "sessions/displaced-");
    eventually("the session has another name", || {
        let status = get(cluster.delayed.address, &earlier).json();
        (status["session_id"] == json!(renamed.rsplit('/').next())).then_some(())
    });
    for node in cluster.nodes() {
        assert_eq!([GRID, &renamed].map(|path| node.additions(path)), [210, 110]);
    }
    let mut log = cluster.delayed.process.stderr().lines().map(Result::unwrap);
    let error = log.find(|line| line.contains("name_lost")).unwrap();
    assert!(error.contains(earlier.rsplit('/').next().unwrap()), "{error}");

    // The earlier session does not regain the name, even on another node.
    assert_eq!(delete(cluster.others[0].address, "grid"), 204);
    cluster.delayed.drain();
    assert_eq!(cluster.others[0].additions(&renamed), 110);
    assert_eq!(cluster.others[0].get(GRID).status, 404);
}

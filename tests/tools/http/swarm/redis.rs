//! Redis as it is operated: failovers, slow links and full memory. Writers record every
//! acknowledged update, and each test compares their count with the solution.

use std::net::SocketAddr;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use rustix::process::Signal;
use serde_json::{Value, json};

use crate::http::swarm::node::{Node, idempotency_key, reserve_port};
use crate::http::swarm::proxy::Proxy;
use crate::support::http::access::{ApiKey, UNLIMITED, access_yaml};
use crate::support::http::client::{get, post_json, request, request_as};
use crate::support::http::systems::IDENTITY;
use crate::support::redis::{Redis, UNCHECKED};
use crate::support::wait::{eventually, pause};

const FLAGS: &str = "--durability sync --lease 2s";

fn start_nodes(store: &str) -> [Node; 2] {
    let nodes = [(); 2].map(|()| Node::with_store(store, FLAGS));
    for node in nodes.iter() {
        node.await_nodes(2);
    }
    nodes
}

/// Runs `disturb` while each node's session gets updates through the other node. `disturb` receives
/// a function that waits until every writer has made progress. Afterward, the first node is killed,
/// so that the second has to restore its session from Redis.
fn check_under_updates(mut nodes: [Node; 2], disturb: impl FnOnce(&[Node; 2], &dyn Fn())) {
    let sessions = nodes.each_ref().map(|node| node.open(IDENTITY));
    let counts = [0, 0].map(AtomicU64::new);
    let is_done = AtomicBool::new(false);
    let write = |node: &Node, session: &str, count: &AtomicU64| {
        while !is_done.load(SeqCst) {
            let response = eventually("the update is acknowledged", || {
                let response = node.add(session, idempotency_key(count.load(SeqCst) + 1));
                (response.status != 503).then(|| response.json())
            });
            assert_eq!(response["durability"], "durable", "{response}");
            count.fetch_add(1, SeqCst);
            pause();
        }
    };

    std::thread::scope(|scope| {
        let writers = [0, 1].map(|index| {
            let node = &nodes[1 - index];
            let session = &sessions[index];
            let count = &counts[index];
            scope.spawn(move || write(node, session, count))
        });
        let await_progress = || {
            for (count, writer) in counts.iter().zip(&writers) {
                let goal = count.load(SeqCst) + 5;
                eventually("writes continue", || {
                    assert!(!writer.is_finished(), "a writer has failed");
                    (count.load(SeqCst) >= goal).then_some(())
                });
            }
        };
        let _stop = SetOnDrop(&is_done);
        await_progress();
        disturb(&nodes, &await_progress);
        await_progress();
    });

    nodes[0].kill();
    for (session, count) in sessions.iter().zip(&counts) {
        assert_eq!(nodes[1].additions(session), count.load(SeqCst) as i64);
    }
}

/// Stops the writers even if the test fails.
struct SetOnDrop<'a>(&'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, SeqCst);
    }
}

fn await_role(redis: &Redis, role: &str) {
    eventually(role, || redis.command(&["ROLE"]).starts_with(role).then_some(()));
}

/// Starts a proxy in front of `redis`, and returns it with its URL.
fn proxy_to(redis: &Redis) -> (Proxy, String) {
    let proxy = Proxy::start(([127, 0, 0, 1], 0).into(), redis.socket());
    let url = format!("redis://{}", proxy.address());
    (proxy, url)
}

#[test]
fn writes_resume_after_a_planned_failover() {
    let primary = Redis::start();
    let replica = primary.start_replica();
    let store = format!("{}?replicas=1", primary.address());
    check_under_updates(start_nodes(&store), |_, await_progress| {
        for (from, to) in [(&primary, &replica), (&replica, &primary)] {
            eventually("FAILOVER starts", || (from.command(&["FAILOVER"]) == "OK\n").then_some(()));
            await_role(to, "master");
            await_progress();
        }
    });
}

#[test]
fn nodes_reconnect_to_the_new_primary_after_the_listed_one_is_gone() {
    let mut primary = Redis::start();
    let replica = primary.start_replica();
    // A planned failover loses nothing, and no replica is left afterward.
    check_under_updates(start_nodes(&primary.unchecked_address()), |_, await_progress| {
        eventually("FAILOVER starts", || (primary.command(&["FAILOVER"]) == "OK\n").then_some(()));
        await_role(&replica, "master");
        await_progress();
        primary.kill();
        replica.command(&["CLIENT", "KILL", "TYPE", "normal"]);
    });
}

#[test]
fn writes_resume_when_a_name_moves_to_another_primary() {
    let mut primary = Redis::start();
    let replica = primary.start_replica();
    let port = reserve_port();
    let name = port.local_addr().unwrap().as_socket().unwrap();
    let mut proxy = Some(Proxy::start(name, primary.socket()));
    let mut new_replica = None;
    check_under_updates(start_nodes(&format!("redis://{name}?replicas=1")), |_, _| {
        primary.kill();
        replica.command(&["REPLICAOF", "NO", "ONE"]);
        new_replica = Some(replica.start_replica());
        drop(proxy.take());
        proxy = Some(Proxy::start(name, replica.socket()));
    });
}

#[test]
fn writes_resume_after_sentinel_replaces_a_dead_primary() {
    let mut primary = Redis::start();
    let _replicas = [(); 2].map(|()| primary.start_replica());
    let sentinel = primary.start_sentinel(2);
    // Nothing listens at the first Sentinel's address.
    let store = format!("redis+sentinel://127.0.0.1:1,{}/main?replicas=1", sentinel.socket());
    check_under_updates(start_nodes(&store), |_, _| primary.kill());
}

#[test]
fn nodes_leave_a_running_primary_that_sentinel_has_replaced() {
    let primary = Redis::start();
    let replica = primary.start_replica();
    let sentinel = primary.start_sentinel(1);
    let store = format!("redis+sentinel://{}/main?replicas=1", sentinel.socket());
    check_under_updates(start_nodes(&store), |_, _| {
        let fail_over = || sentinel.command(&["SENTINEL", "FAILOVER", "main"]);
        eventually("the failover starts", || (fail_over() == "OK\n").then_some(()));
        eventually("the nodes have moved", || {
            // Sentinel closes all client connections when it promotes the replica.
            let clients = replica.try_command(&["CLIENT", "LIST"])?;
            let writers = ["cmd=eval", "cmd=wait"].map(|command| clients.matches(command).count());
            (writers.iter().sum::<usize>() >= 2).then_some(())
        });
        assert!(primary.command(&["ROLE"]).starts_with("master"), "it still accepts writes");
        // Sentinel would do this after some seconds. The writes wait for a replica until then.
        primary.command(&["REPLICAOF", "127.0.0.1", &replica.socket().port().to_string()]);
    });
}

#[test]
fn writes_resume_after_the_seed_of_a_redis_cluster_dies() {
    let mut servers = Redis::start_cluster(Some(0));
    let nodes = start_nodes(&servers[0].unchecked_address());
    let seeds: Vec<String> = servers.iter().map(|server| server.socket().to_string()).collect();
    check_under_updates(nodes, |_, await_progress| {
        servers[0].kill();
        await_role(&servers[3], "master");
        await_progress();
        Node::with_store(&format!("redis://{}?{UNCHECKED}", seeds.join(",")), FLAGS).await_nodes(3);
    });
}

/// Returns the request for a live session whose solution is all ones. Its record has about 32 bytes
/// per unknown.
fn diagonal_system(order: usize) -> String {
    let indices = Vec::from_iter(0..order);
    let values = vec![2; order];
    let data = json!({"row_indices": indices, "col_indices": indices, "values": values});
    let matrix = json!({"rows": order, "cols": order, "format": "coo", "data": data});
    json!({"matrix": matrix, "vector": values, "options": {"live": true}}).to_string()
}

/// Opens `count` sessions on `node`, and waits until they are stored.
fn open_many(node: &Node, count: usize) -> Vec<String> {
    (0..count).map(|_| node.open(IDENTITY)).collect()
}

fn delete(address: SocketAddr, path: &str) -> u16 {
    request(address, &format!("DELETE {path}"), &[], b"").status
}

#[test]
fn full_redis_rejects_writes_and_can_be_emptied() {
    let redis = Redis::start();
    let [mut owner, other] = start_nodes(&redis.address());
    let large = owner.open(&diagonal_system(100_000));
    let small = owner.open(IDENTITY);

    let limit = redis.statistic("used_memory:") - 1_000_000;
    redis.command(&["CONFIG", "SET", "maxmemory", &limit.to_string()]);
    let is_full = |problem: Value| (problem["type"] == "/problems/store-full").then_some(());
    // The first ones can be applied, or in doubt.
    eventually("an update is rejected", || is_full(other.add(&small, json!({})).json()));
    eventually("a session is rejected", || {
        is_full(post_json(other.address, "/api/v1/sessions", IDENTITY).json())
    });

    // Leases, takeovers and deletions still work.
    owner.kill();
    assert_eq!(other.get(&small).json()["owner"], other.name());
    assert_eq!(other.get("/health").status, 200);
    eventually("the session is deleted", || (delete(other.address, &large) == 204).then_some(()));
    let additions = other.additions(&small);
    eventually("an update is accepted", || {
        (other.add(&small, idempotency_key(1)).status == 200).then_some(())
    });
    assert_eq!(other.additions(&small), additions + 1);
}

#[test]
fn session_that_does_not_fit_is_rejected_and_leaves_nothing() {
    let redis = Redis::start();
    let node = Node::start(&redis, FLAGS);
    let limit = redis.statistic("used_memory:") + 2_500_000;
    redis.command(&["CONFIG", "SET", "maxmemory", &limit.to_string()]);
    let body = diagonal_system(200_000);
    assert_eq!(
        node.retry_on_503(|| post_json(node.address, "/api/v1/sessions", &body)).status,
        507
    );
    assert_eq!(redis.command(&["KEYS", "weir:session:*:*"]).trim(), "");
}

#[test]
fn node_that_was_alone_accepts_no_write_without_its_lease() {
    let redis = Redis::start();
    let (link, store) = proxy_to(&redis);
    let former = Node::with_store(&store, "--lease 1s");
    let session = former.open(IDENTITY);
    eventually("the session is durable", || {
        (former.get(&session).json()["durability"] == "durable").then_some(())
    });

    link.refuse();
    link.break_connections();
    let other = Node::start(&redis, "--lease 1s");
    eventually("the session has moved", || {
        (other.get(&session).json()["owner"] == other.name()).then_some(())
    });
    let created = post_json(former.address, "/api/v1/sessions", IDENTITY);
    for response in [former.add(&session, json!({})), created] {
        assert_eq!(response.json()["type"], "/problems/lease-expired");
    }
    assert_eq!(get(former.address, "/health").status, 503);
}

#[test]
fn signed_link_works_on_a_node_that_starts_after_redis_was_erased() {
    let redis = Redis::start();
    let dir = tempfile::tempdir().unwrap();
    let key = ApiKey::new("maker", "ours", "solve, read");
    let file = dir.path().join("access.yaml");
    std::fs::write(&file, access_yaml(&[&key], UNLIMITED)).unwrap();

    let start = || Node::start(&redis, &format!("{FLAGS} --access {}", file.display()));
    let owner = start();
    redis.command(&["FLUSHALL"]);
    redis.await_output(&["EXISTS", "weir:{nodes}:secret"], "1");

    let post = |path: &str, body: &str| {
        let line = format!("POST {path}");
        owner.retry_on_503(|| request_as(owner.address, &line, Some(&key.header()), body)).json()
    };
    let id = post("/api/v1/sessions", IDENTITY)["session_id"].clone();
    let session = format!("/api/v1/sessions/{}", id.as_str().unwrap());
    let link = post(&format!("{session}/link"), "")["link"].clone();

    let newcomer = start();
    let url = format!("{session}?link={}", link.as_str().unwrap());
    for node in [&newcomer, &owner] {
        assert_eq!(node.retry_on_503(|| get(node.address, &url)).status, 200);
    }
}

mod heavy {
    use super::*;

    #[test]
    fn writes_resume_after_the_only_seed_of_a_redis_cluster_hangs() {
        let servers = Redis::start_cluster(Some(0));
        check_under_updates(start_nodes(&servers[0].unchecked_address()), |_, _| {
            servers[0].signal(Signal::STOP);
            await_role(&servers[3], "master");
        });
    }

    #[test]
    fn sessions_that_take_longer_than_the_lease_to_write_survive() {
        const ORDER: usize = 200_000;
        let redis = Redis::start();
        let (link, store) = proxy_to(&redis);
        link.throttle(2e6, Duration::ZERO);
        check_under_updates(start_nodes(&store), |nodes, await_progress| {
            let large = nodes[0].open(&diagonal_system(ORDER));
            assert_eq!(redis.command(&["KEYS", "weir:session:*:log"]).lines().count(), 3);
            assert!(link.forwarded_bytes() > 5_000_000, "the write takes longer than the lease");
            await_progress();
            assert_eq!(nodes[1].get(&large).json()["owner"], nodes[0].name());
            let state = nodes[1].get(&format!("{large}/solution?settled=1&indices={}", ORDER - 1));
            assert_eq!(state.json()["settled"], true);
        });
    }

    #[test]
    fn lost_connection_costs_a_node_with_many_sessions_few_round_trips() {
        const SESSIONS: usize = 900;
        let redis = Redis::start();
        let (link, store) = proxy_to(&redis);
        let node = Node::with_store(&store, "--durability sync --max-sessions 1000");
        let sessions = open_many(&node, SESSIONS);
        link.throttle(f64::INFINITY, Duration::from_micros(1_250));
        redis.command(&["CONFIG", "RESETSTAT"]);
        link.break_connections();
        eventually("the node has verified its sessions", || {
            (redis.statistic("cmdstat_hmget:calls=") >= SESSIONS).then_some(())
        });
        let response = node.retry_on_503(|| node.add(&sessions[0], idempotency_key(1))).json();
        assert_eq!(response["durability"], "durable", "{response}");
        assert!(link.round_trips() < SESSIONS as u64 / 4, "{}", link.round_trips());
        assert!(redis.statistic("cmdstat_hmget:calls=") < 3 * SESSIONS, "it does not verify again");
    }

    #[test]
    fn sessions_of_a_drained_node_are_taken_over_without_a_pause() {
        // With a lease period between batches, this would take longer than `eventually` waits.
        const SESSIONS: usize = 400;
        let redis = Redis::start();
        let flags = "--durability sync --lease 10s --max-sessions 1000";
        let [mut owner, other] = [(); 2].map(|()| Node::start(&redis, flags));
        open_many(&owner, SESSIONS);
        assert_eq!(owner.drain(), Some(0));
        eventually("all sessions are taken over", || {
            let health = other.get("/api/v1/health").json();
            (health["node"]["store"]["restored_sessions"] == SESSIONS).then_some(())
        });
    }
}

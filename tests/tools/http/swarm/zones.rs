//! Three zones, each with a Redis server and a Sentinel. The zone of the primary is cut off, together
//! with one of two nodes, while the other node continues on a promoted replica.

use std::net::SocketAddr;

use serde_json::json;
use socket2::Socket;

use crate::http::swarm::node::{Node, idempotency_key, reserve_port};
use crate::http::swarm::proxy::{PartitionMode, Proxy, Sources};
use crate::support::http::backup::run;
use crate::support::http::client::{Response, get};
use crate::support::http::monitoring::{Scrape, log_lines, next};
use crate::support::http::names::{create, first_entry, persistent};
use crate::support::http::server::TestServer;
use crate::support::redis::{Redis, UNCHECKED};
use crate::support::wait::eventually;

/// The sessions that the isolated node and the other one own at first.
const SESSIONS: [&str; 2] = ["/api/v1/sessions/first", "/api/v1/sessions/second"];
const UPDATES_BEFORE: u64 = 5;
const UPDATES: u64 = 15;

/// The query of a URL with which each write waits for two of the three servers.
const MAJORITY: &str = "replicas=1";

/// A Redis server or a Sentinel, which all other processes reach through a proxy.
struct Server {
    redis: Redis,
    proxy: Proxy,
    _port: Socket,
}

impl Server {
    /// Starts the process, which must announce the port that `start` is given.
    fn start(start: impl FnOnce(u16) -> Redis) -> Self {
        let port = reserve_port();
        let address: SocketAddr = port.local_addr().unwrap().as_socket().unwrap();
        let redis = start(address.port());
        let proxy = Proxy::start(address, redis.socket());
        Self { redis, proxy, _port: port }
    }
}

#[derive(Clone, Copy)]
enum Discovery {
    Sentinels,
    /// The URL lists the Redis servers.
    Hosts,
}

struct Zones {
    isolated: Node,
    other: Node,
    sentinels: [Server; 3],
    servers: [Server; 3],
}

impl Zones {
    /// Starts all processes, and stores the first updates of both sessions on all Redis servers.
    fn start(discovery: Discovery, query: &str, flags: &str) -> Self {
        let servers = start_servers();
        let sentinels = start_sentinels(servers[0].proxy.address());

        let hosts = |servers: &[Server; 3]| {
            servers.each_ref().map(|server| server.proxy.address().to_string()).join(",")
        };
        let store = match discovery {
            Discovery::Sentinels => format!("redis+sentinel://{}/main", hosts(&sentinels)),
            Discovery::Hosts => format!("redis://{}", hosts(&servers)),
        };
        let store = format!("{store}?{query}");
        let flags = format!("--durability sync {flags}");
        let nodes = [(); 2].map(|()| Node::with_store(&store, &flags));

        for (node, session) in nodes.iter().zip(SESSIONS) {
            node.await_nodes(2);
            let name = session.rsplit('/').next().unwrap();
            node.retry_on_503(|| create(node.address, name, 0, persistent()));
            add_durably(node, session, 1..=UPDATES_BEFORE);
        }
        for replica in &servers[1..] {
            servers[0].redis.await_replication(&replica.redis);
        }

        let [isolated, other] = nodes;
        Self { isolated, other, sentinels, servers }
    }

    fn minority(&self) -> [&Proxy; 3] {
        [&self.servers[0].proxy, &self.sentinels[0].proxy, self.isolated.proxy()]
    }

    fn majority(&self) -> impl Iterator<Item = &Server> {
        self.servers[1..].iter().chain(&self.sentinels[1..])
    }

    /// Cuts off the first zone, and applies the remaining updates on the other side.
    fn cut(&self) {
        let mut majority: Vec<u32> = self.majority().map(|server| server.redis.id()).collect();
        majority.push(self.other.process.id());
        for proxy in self.majority().map(|server| &server.proxy).chain([self.other.proxy()]) {
            proxy.partition_sources(Sources::AllBut(majority.clone()), PartitionMode::Blackhole);
        }
        for proxy in self.minority() {
            proxy.partition_sources(Sources::Only(majority.clone()), PartitionMode::Blackhole);
        }

        for session in SESSIONS {
            add_durably(&self.other, session, UPDATES_BEFORE + 1..=UPDATES);
        }
        assert!(self.servers[0].redis.command(&["ROLE"]).starts_with("master"));
    }

    fn assert_isolated_node_is_unavailable(&self) {
        assert_eq!(get(self.isolated.address, "/health").status, 503);
        assert_eq!(self.read_isolated(SESSIONS[0]).status, 503);
    }

    fn read_isolated(&self, session: &str) -> Response {
        get(self.isolated.address, &format!("{session}/solution"))
    }

    /// Heals the partition, and checks all updates on both nodes, and then in the store.
    fn heal_and_check(&mut self) {
        for proxy in self.majority().map(|server| &server.proxy).chain([self.other.proxy()]) {
            proxy.heal();
        }
        for proxy in self.minority() {
            proxy.heal();
        }
        self.other.await_nodes(2);
        eventually("the isolated node has left its primary", || {
            let owner = &self.isolated.get(SESSIONS[0]).json()["owner"];
            (*owner == self.other.name()).then_some(())
        });

        for node in [&self.isolated, &self.other] {
            assert_eq!(SESSIONS.map(|session| node.additions(session)), [UPDATES as i64; 2]);
        }
        self.other.kill();
        assert_eq!(SESSIONS.map(|session| self.isolated.additions(session)), [UPDATES as i64; 2]);
    }
}

fn start_servers() -> [Server; 3] {
    let start = |primary: Option<SocketAddr>| {
        Server::start(|announced| {
            let mut settings = format!("--replica-announce-port {announced}");
            if let Some(primary) = primary {
                settings += &format!(" --replicaof 127.0.0.1 {}", primary.port());
            }
            Redis::with_settings(settings.split(' ').map(str::to_owned).collect())
        })
    };
    let primary = start(None);
    let [second, third] = [(); 2].map(|()| start(Some(primary.proxy.address())));
    eventually("the replicas are online", || {
        (primary.redis.command(&["INFO"]).matches("state=online").count() == 2).then_some(())
    });
    [primary, second, third]
}

fn start_sentinels(primary: SocketAddr) -> [Server; 3] {
    let start = |announced| {
        Redis::sentinel_of(primary, 2, &format!("sentinel announce-port {announced}\n"))
    };
    let sentinels = [(); 3].map(|()| Server::start(start));
    for sentinel in &sentinels {
        sentinel.redis.await_output(&["INFO", "sentinel"], "slaves=2,sentinels=3");
    }
    sentinels
}

fn add_durably(node: &Node, session: &str, sequences: std::ops::RangeInclusive<u64>) {
    for sequence in sequences {
        let response = node.retry_on_503(|| node.add(session, idempotency_key(sequence))).json();
        assert_eq!(response["durability"], "durable", "{response}");
    }
}

#[test]
fn node_in_the_zone_of_the_former_primary_is_unavailable_and_overwrites_nothing() {
    let mut zones = Zones::start(Discovery::Sentinels, MAJORITY, "");
    zones.cut();
    zones.assert_isolated_node_is_unavailable();
    zones.heal_and_check();
    assert_eq!(Scrape::of(zones.isolated.address).sum("weir_sessions_lost_total"), 0.0);
}

#[test]
fn without_replicas_the_later_epoch_continues_and_the_isolated_node_saves_its_copy() {
    let copies = tempfile::tempdir().unwrap();
    let flags = format!("--log-format json --recovery-dir {}", copies.path().display());
    let mut zones = Zones::start(Discovery::Sentinels, UNCHECKED, &flags);
    zones.cut();

    // The former primary acknowledges these, and confirms its node later than the new one has.
    let isolated = &zones.isolated;
    zones.servers[0].redis.command(&["CLIENT", "KILL", "TYPE", "normal"]);
    for _ in 0..3 {
        let response = isolated.retry_on_503(|| isolated.add(SESSIONS[0], json!({}))).json();
        assert_eq!(response["durability"], "durable", "{response}");
    }
    zones.heal_and_check();

    let mut log = log_lines(&mut zones.isolated.process);
    for event in ["session_lost", "copy_saved"] {
        assert_eq!(next(&mut log, event, &["session"]), json!(["first"]));
    }
    let copy = std::fs::read_dir(copies.path()).unwrap().next().unwrap().unwrap().path();
    let target = TestServer::start();
    run("restore", &copy, target.address, 0);
    assert_eq!(first_entry(target.address, "first"), UPDATES_BEFORE as f64 + 3.0);
}

mod heavy {
    use super::*;

    #[test]
    fn isolated_node_that_reconnects_to_the_former_primary_overwrites_nothing() {
        for discovery in [Discovery::Sentinels, Discovery::Hosts] {
            let mut zones = Zones::start(discovery, MAJORITY, "");
            zones.cut();

            let former_primary = &zones.servers[0].redis;
            former_primary.command(&["CLIENT", "KILL", "TYPE", "normal"]);
            former_primary.await_output(&["CLIENT", "LIST"], "cmd=wait");
            zones.assert_isolated_node_is_unavailable();
            zones.heal_and_check();
        }
    }

    #[test]
    fn isolated_node_that_restarts_waits_and_overwrites_nothing() {
        let mut zones = Zones::start(Discovery::Sentinels, MAJORITY, "");
        zones.cut();

        zones.isolated.kill();
        zones.isolated.restart_without_waiting();
        zones.assert_isolated_node_is_unavailable();
        zones.heal_and_check();
    }

    #[test]
    fn isolated_node_restores_no_evicted_session() {
        let mut zones = Zones::start(Discovery::Sentinels, MAJORITY, "--max-idle 1s");
        eventually("the session is evicted", || {
            let listed = zones.isolated.get("/api/v1/sessions").json();
            (listed["sessions"][0]["state"] == "evicted").then_some(())
        });
        zones.cut();

        zones.assert_isolated_node_is_unavailable();
        assert_eq!(zones.read_isolated(SESSIONS[1]).status, 503);
        zones.heal_and_check();
    }

    #[test]
    fn former_primary_that_rejects_writes_loses_nothing() {
        let mut zones = Zones::start(Discovery::Sentinels, MAJORITY, "");
        for server in &zones.servers {
            let limits = ["min-replicas-to-write", "1", "min-replicas-max-lag", "2"];
            server.redis.command(&[&["CONFIG", "SET"][..], &limits].concat());
        }
        zones.cut();
        zones.assert_isolated_node_is_unavailable();
        zones.heal_and_check();
    }
}

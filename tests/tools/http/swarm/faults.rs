//! Fault injection on a four-node cluster, with senders and subscribers on every node.
//!
//! `SWARM_FAULTS=100,50,50,20,10` sets the number of faults of each kind, in the order of
//! [`KINDS`].

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;
use std::thread::JoinHandle;
use std::time::Duration;

use rustix::process::Signal;
use weir_solver::advanced::LinearSystem;
use weir_solver::gallery;

use crate::http::swarm::clients::{Client, LoadBalancer, Session, StreamStats};
use crate::http::swarm::node::Node;
use crate::http::swarm::outcomes::Outcomes;
use crate::http::swarm::proxy::PartitionMode;
use crate::support::TestRng;
use crate::support::http::client::{get, request};
use crate::support::http::persistence::{ORDER, open_request};
use crate::support::redis::Redis;
use crate::support::sweep::sample_or_full;
use crate::support::wait::eventually;

const NODES: usize = 4;
const LEASE: Duration = Duration::from_millis(500);

const KINDS: [Fault; 5] =
    [Fault::Kill, Fault::Freeze, Fault::Partition, Fault::RollingRestart, Fault::RedisRestart];

const PARTITION_MODES: [PartitionMode; 3] =
    [PartitionMode::Blackhole, PartitionMode::HoldResponses, PartitionMode::Disconnect];

#[derive(Debug, Clone, Copy)]
enum Fault {
    /// An owner gets `kill -9`. It restarts either immediately or after all clients have made
    /// progress without it.
    Kill,
    /// An owner is suspended for two lease periods.
    Freeze,
    /// An owner and another node are partitioned from each other for three lease periods.
    Partition,
    /// Each node in turn drains and restarts.
    RollingRestart,
    /// Redis is killed, and restarts with its data.
    RedisRestart,
}

#[test]
fn durable_updates_apply_once_and_streams_survive_faults() {
    let default_counts = sample_or_full("2,1,1,1,2", "4,2,3,1,2");
    let counts = std::env::var("SWARM_FAULTS").unwrap_or(default_counts.to_owned());
    let mut faults = vec![];
    for (kind, count) in KINDS.into_iter().zip(counts.split(',')) {
        faults.extend((0..count.parse().unwrap()).map(|number| (kind, number)));
    }

    let mut cluster = Cluster::start();
    cluster.clients.await_progress();
    while !faults.is_empty() {
        let (fault, number) = faults.swap_remove(cluster.rng.below(faults.len()));
        println!("{fault:?} {number}");
        cluster.inject(fault, number);
        cluster.clients.await_progress();
        cluster.await_health();
    }

    cluster.finish();
    println!("{counts} of {KINDS:?}");
    cluster.report();
}

struct Cluster {
    nodes: Vec<Node>,
    redis: Redis,
    system: LinearSystem,
    balancer: Arc<LoadBalancer>,
    sessions: Vec<Arc<Session>>,
    clients: Clients,
    rng: TestRng,
}

#[derive(Default)]
struct Clients {
    senders: Vec<ClientThread>,
    subscribers: Vec<ClientThread>,
}

struct ClientThread {
    thread: JoinHandle<()>,
    version: Arc<AtomicU64>,
}

impl Cluster {
    /// Starts the cluster. Each node opens a session with two senders and two subscribers.
    #[allow(clippy::disallowed_methods, reason = "a failed test must not wait for its clients")]
    fn start() -> Self {
        let redis = Redis::start();
        let flags = format!("--durability sync --lease {}ms", LEASE.as_millis());
        let nodes: Vec<Node> = (0..NODES).map(|_| Node::start(&redis, &flags)).collect();
        let balancer = Arc::new(LoadBalancer::new(nodes.iter().map(|node| node.address).collect()));
        let system = gallery::diagonally_dominant(ORDER, 1_000, 5).unwrap();

        let mut sessions = vec![];
        let mut clients = Clients::default();
        let mut seed = 0;
        for node in &nodes {
            node.await_nodes(NODES);
            let path = node.open(&open_request(&system));
            let session = Arc::new(Session { path, ..Session::default() });
            let mut run = |role: fn(Client)| {
                seed += 1;
                let rng = TestRng::seeded(seed);
                let version = Arc::<AtomicU64>::default();
                let balancer = balancer.clone();
                let session = session.clone();
                let shared_version = version.clone();
                let thread = std::thread::spawn(move || {
                    role(Client {
                        balancer: &balancer,
                        session: &session,
                        rng,
                        version: &shared_version,
                    });
                });
                ClientThread { thread, version }
            };
            clients
                .senders
                .extend([run(|client| client.send_keyed()), run(|client| client.send_unkeyed())]);
            clients
                .subscribers
                .extend([run(|client| client.subscribe()), run(|client| client.subscribe())]);
            sessions.push(session);
        }

        Self { nodes, redis, system, balancer, sessions, clients, rng: TestRng::seeded(0) }
    }

    /// Injects a fault. `number` selects among the variants of that kind of fault.
    #[allow(clippy::disallowed_methods, reason = "a fault lasts for a fixed wall-clock time")]
    fn inject(&mut self, fault: Fault, number: usize) {
        let owner = self.random_owner();
        match fault {
            Fault::Kill => self.balancer.with_node_down(owner, || {
                self.nodes[owner].kill();
                if number.is_multiple_of(2) {
                    self.clients.await_progress();
                }
                self.nodes[owner].restart();
            }),
            Fault::Freeze => {
                self.nodes[owner].process.signal(Signal::STOP);
                std::thread::sleep(2 * LEASE);
                self.nodes[owner].process.signal(Signal::CONT);
            }
            Fault::Partition => {
                let other = &self.nodes[(owner + 1 + self.rng.below(NODES - 1)) % NODES];
                let owner = &self.nodes[owner];
                let mode = PARTITION_MODES[number % PARTITION_MODES.len()];
                owner.partition_from(other, mode);
                other.partition_from(owner, mode);
                std::thread::sleep(3 * LEASE);
                owner.proxy().heal();
                other.proxy().heal();
            }
            Fault::RollingRestart => {
                for (index, node) in self.nodes.iter_mut().enumerate() {
                    self.balancer.with_node_down(index, || {
                        // Exit code 1 means that the node could not persist everything: on a busy
                        // machine its lease may have just expired.
                        let code = node.drain();
                        assert!(matches!(code, Some(0 | 1)), "{code:?}");
                        node.restart();
                    });
                }
            }
            Fault::RedisRestart => {
                self.redis.kill();
                self.redis.restart();
            }
        }
    }

    fn await_health(&self) {
        for node in &self.nodes {
            eventually("the node reports a healthy store", || {
                let health = get(node.address, "/api/v1/health").json();
                (health["node"]["store"]["failing"] == false).then_some(())
            });
        }
    }

    fn random_owner(&mut self) -> usize {
        let session = &self.sessions[self.rng.below(self.sessions.len())];
        let status = self.nodes[self.rng.below(NODES)].get(&session.path).json();
        let owner = self.nodes.iter().position(|node| status["owner"] == node.name());
        owner.unwrap_or_else(|| panic!("{status}"))
    }

    /// Checks every solution at every node, then deletes the sessions and waits for all subscribers
    /// to finish.
    fn finish(&mut self) {
        self.balancer.is_closed.store(true, SeqCst);
        for client in self.clients.senders.drain(..) {
            client.join();
        }
        for (session, deleter) in self.sessions.iter().zip(&self.nodes) {
            for node in &self.nodes {
                session.outcomes.lock().unwrap().check(&self.system, &node.solution(&session.path));
            }
            let request_line = format!("DELETE {}", session.path);
            assert_eq!(
                deleter.retry_on_503(|| request(deleter.address, &request_line, &[], b"")).status,
                204
            );
        }
        for client in self.clients.subscribers.drain(..) {
            client.join();
        }
    }

    fn report(&self) {
        let update_total = |count: fn(&Outcomes) -> usize| -> usize {
            self.sessions.iter().map(|session| count(&session.outcomes.lock().unwrap())).sum()
        };
        let stream_total = |count: fn(&StreamStats) -> usize| -> usize {
            self.sessions.iter().map(|session| count(&session.stream_stats.lock().unwrap())).sum()
        };
        let durable = update_total(|outcomes| outcomes.durable.len());
        let duplicates = update_total(|outcomes| outcomes.duplicates);
        let unknown = update_total(|outcomes| outcomes.unknown.len());
        let rejected = update_total(|outcomes| outcomes.rejected);
        println!(
            "updates: {durable} durable ({duplicates} as duplicates), {unknown} unknown, \
             {rejected} rejected"
        );
        let streams = stream_total(|stats| stats.streams);
        let frames = stream_total(|stats| stats.frames);
        let restored = stream_total(|stats| stats.restored);
        let gaps = stream_total(|stats| stats.gaps);
        println!("{streams} streams: {frames} frames, {restored} restored, {gaps} gaps");
    }
}

impl Clients {
    /// Waits until every client has seen its version advance more often than in-flight responses
    /// could explain.
    fn await_progress(&self) {
        let all = || self.senders.iter().chain(&self.subscribers);
        for _ in 0..5 {
            let before: Vec<u64> = all().map(|client| client.version.load(SeqCst)).collect();
            for (number, (client, before)) in all().zip(before).enumerate() {
                eventually(&format!("client {number} advances past version {before}"), || {
                    assert!(
                        !all().any(|other| other.thread.is_finished()),
                        "a client thread has failed"
                    );
                    (client.version.load(SeqCst) > before).then_some(())
                });
            }
        }
    }
}

impl ClientThread {
    fn join(self) {
        eventually("the client thread finishes", || self.thread.is_finished().then_some(()));
        self.thread.join().unwrap();
    }
}

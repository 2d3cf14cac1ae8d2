//! Four nodes under faults, with senders and listeners at all of them.
//!
//! `SWARM_FAULTS=100,50,50,20,10` sets how many faults of each kind there are, in the order of [`KINDS`].

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;
use std::thread::JoinHandle;
use std::time::Duration;

use weir_solver::advanced::LinearSystem;
use weir_solver::gallery;

use crate::http::client::{get, request};
use crate::http::keeping::{ORDER, opening};
use crate::http::swarm::account::Account;
use crate::http::swarm::clients::{Balancer, Client, Heard, Session};
use crate::http::swarm::node::{Node, eventually};
use crate::http::swarm::proxy::Cut;
use crate::storage::Redis;
use crate::support::Draws;
use crate::sweep::sample_or_full;

const NODES: usize = 4;
const LEASE: Duration = Duration::from_millis(500);

const KINDS: [Fault; 5] =
    [Fault::Kill, Fault::Stop, Fault::Cut, Fault::RollingRestart, Fault::RedisRestart];

#[derive(Debug, Clone, Copy)]
enum Fault {
    /// `kill -9` of an owner. It starts again at once, or when all clients are served without it.
    Kill,
    /// An owner stands still for twice the lease.
    Stop,
    /// An owner and another node do not reach each other for three leases.
    Cut,
    /// One node after the other drains and starts again.
    RollingRestart,
    /// The Redis is killed, and starts again with its data or without.
    RedisRestart,
}

#[test]
fn under_faults_every_kept_update_counts_once_and_streams_end_only_with_their_own_node() {
    let usual = sample_or_full("2,1,1,1,2", "4,2,3,1,2");
    let counts = std::env::var("SWARM_FAULTS").unwrap_or(usual.to_owned());
    let mut faults = vec![];
    for (kind, count) in KINDS.into_iter().zip(counts.split(',')) {
        faults.extend((0..count.parse().unwrap()).map(|number| (kind, number)));
    }
    let mut swarm = Swarm::start();
    swarm.clients.await_progress();
    while !faults.is_empty() {
        let (fault, number) = faults.swap_remove(swarm.draws.below(faults.len()));
        println!("{fault:?} {number}");
        swarm.strike(fault, number);
        swarm.clients.await_progress();
        swarm.await_health();
    }
    swarm.finish();
    println!("{counts} of {KINDS:?}");
    swarm.report();
}

struct Swarm {
    nodes: Vec<Node>,
    redis: Redis,
    system: LinearSystem,
    balancer: Arc<Balancer>,
    sessions: Vec<Arc<Session>>,
    clients: Clients,
    draws: Draws,
}

#[derive(Default)]
struct Clients {
    senders: Vec<Running>,
    listeners: Vec<Running>,
}

struct Running {
    thread: JoinHandle<()>,
    version: Arc<AtomicU64>,
}

impl Swarm {
    /// Each node opens a session, which gets two senders and two listeners.
    #[allow(clippy::disallowed_methods, reason = "a failed test must not wait for its clients")]
    fn start() -> Self {
        let redis = Redis::start();
        let flags = format!("--durability sync --lease {}ms", LEASE.as_millis());
        let nodes: Vec<Node> = (0..NODES).map(|_| Node::start(&redis, &flags)).collect();
        let balancer = Arc::new(Balancer::before(nodes.iter().map(|node| node.address).collect()));
        let system = gallery::diagonally_dominant(ORDER, 1_000, 5).unwrap();
        let (mut sessions, mut clients, mut seed) = (vec![], Clients::default(), 0);
        for node in &nodes {
            node.await_nodes(NODES);
            let path = node.open(&opening(&system));
            let session = Arc::new(Session { path, ..Session::default() });
            let mut run = |role: fn(Client)| {
                seed += 1;
                let (draws, version) = (Draws::seeded(seed), Arc::<AtomicU64>::default());
                let (balancer, session, told) =
                    (balancer.clone(), session.clone(), version.clone());
                let thread = std::thread::spawn(move || {
                    role(Client { balancer: &balancer, session: &session, draws, version: &told });
                });
                Running { thread, version }
            };
            clients.senders.extend([run(|it| it.send_named()), run(|it| it.send_unnamed())]);
            clients.listeners.extend([run(|it| it.listen()), run(|it| it.listen())]);
            sessions.push(session);
        }
        Self { nodes, redis, system, balancer, sessions, clients, draws: Draws::seeded(0) }
    }

    /// The faults of one kind differ by their `number`.
    #[allow(clippy::disallowed_methods, reason = "a fault lasts for a given time")]
    fn strike(&mut self, fault: Fault, number: usize) {
        let owner = self.draw_owner();
        match fault {
            Fault::Kill => self.balancer.without(owner, || {
                self.nodes[owner].kill();
                if number.is_multiple_of(2) {
                    self.clients.await_progress();
                }
                self.nodes[owner].start_again();
            }),
            Fault::Stop => {
                self.nodes[owner].process.signal("-STOP");
                std::thread::sleep(2 * LEASE);
                self.nodes[owner].process.signal("-CONT");
            }
            Fault::Cut => {
                let other = &self.nodes[(owner + 1 + self.draws.below(NODES - 1)) % NODES];
                let owner = &self.nodes[owner];
                let cut = [Cut::Silent, Cut::Answers, Cut::Broken][number % 3];
                owner.cut_off(other, cut);
                other.cut_off(owner, cut);
                std::thread::sleep(3 * LEASE);
                owner.proxy().heal();
                other.proxy().heal();
            }
            Fault::RollingRestart => {
                for (at, node) in self.nodes.iter_mut().enumerate() {
                    self.balancer.without(at, || {
                        // With 1 it says that it could not write all: on a busy machine its lease may just have lapsed.
                        let code = node.drain();
                        assert!(matches!(code, Some(0 | 1)), "{code:?}");
                        node.start_again();
                    });
                }
            }
            Fault::RedisRestart => {
                // A node that knows of no other would go on without the Redis, and say `not_durable`.
                self.nodes.iter().for_each(|node| drop(node.await_nodes(NODES)));
                self.redis.kill();
                if number.is_multiple_of(2) {
                    self.redis.forget();
                }
                self.redis.go_on();
            }
        }
    }

    fn await_health(&self) {
        for node in &self.nodes {
            eventually("no node says that its store fails", || {
                let health = get(node.address, "/api/v1/health").json();
                (health["node"]["store"]["failing"] == false).then_some(())
            });
        }
    }

    fn draw_owner(&mut self) -> usize {
        let session = &self.sessions[self.draws.below(self.sessions.len())];
        let status = self.nodes[self.draws.below(NODES)].get(&session.path).json();
        let owner = self.nodes.iter().position(|node| status["owner"] == node.name());
        owner.unwrap_or_else(|| panic!("{status}"))
    }

    /// Checks each solution at each node, and has every listener hear the end.
    fn finish(&mut self) {
        self.balancer.is_closed.store(true, SeqCst);
        self.clients.senders.drain(..).for_each(Running::join);
        for (session, deleter) in self.sessions.iter().zip(&self.nodes) {
            for node in &self.nodes {
                session.account.lock().unwrap().check(&self.system, &node.solution(&session.path));
            }
            let line = format!("DELETE {}", session.path);
            assert_eq!(deleter.served(|| request(deleter.address, &line, &[], b"")).status, 204);
        }
        self.clients.listeners.drain(..).for_each(Running::join);
    }

    fn report(&self) {
        let updates = |count: fn(&Account) -> usize| -> usize {
            self.sessions.iter().map(|it| count(&it.account.lock().unwrap())).sum()
        };
        let heard = |count: fn(&Heard) -> usize| -> usize {
            self.sessions.iter().map(|it| count(&it.heard.lock().unwrap())).sum()
        };
        let (kept, twice) = (updates(|it| it.kept.len()), updates(|it| it.duplicates));
        let (unknown, refused) = (updates(|it| it.unknown.len()), updates(|it| it.refused));
        println!(
            "updates: {kept} kept ({twice} as duplicates), {unknown} unknown, {refused} refused"
        );
        let (streams, frames) = (heard(|it| it.streams), heard(|it| it.frames));
        let (restored, gaps) = (heard(|it| it.restored), heard(|it| it.gaps));
        println!("{streams} streams: {frames} frames, {restored} restored, {gaps} gaps");
    }
}

impl Clients {
    /// Waits until every client has been told of newer versions, more often than answers under way explain.
    fn await_progress(&self) {
        let all = || self.senders.iter().chain(&self.listeners);
        for _ in 0..5 {
            let before: Vec<u64> = all().map(|client| client.version.load(SeqCst)).collect();
            for (number, (client, before)) in all().zip(before).enumerate() {
                eventually(&format!("client {number} goes on after version {before}"), || {
                    assert!(!all().any(|it| it.thread.is_finished()), "a client has failed");
                    (client.version.load(SeqCst) > before).then_some(())
                });
            }
        }
    }
}

impl Running {
    fn join(self) {
        eventually("a client comes to its end", || self.thread.is_finished().then_some(()));
        self.thread.join().unwrap();
    }
}

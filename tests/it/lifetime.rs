//! Tests of how long sessions last, and of the limit on stored bytes. Nodes run in virtual time, with
//! their default timeouts.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::try_join_all;
use rand::SeedableRng;
use rand_chacha::ChaCha8Rng;
use tempfile::TempDir;
use weir_node::{Creation, NewSession, Node, Placement};
use weir_policy::admission::Overload;
use weir_policy::ids::{NodeId, SessionId, SessionName};
use weir_policy::stored_bytes::MIN_SESSION_BYTES;
use weir_policy::tenant_quota::{QuotaTable, TenantQuotas};
use weir_protocol::status::SessionState;
use weir_protocol::stream::frame::EndReason;
use weir_protocol::stream::options::StreamOptions;
use weir_protocol::values::timestamp::Timestamp;
use weir_runtime::clock::Clock;
use weir_runtime::config::NodeConfig;
use weir_runtime::timeline::Timeline;
use weir_session::error::NodeError;
use weir_simulation::cluster::store::Store;
use weir_simulation::scenario::StorePlan;
use weir_solver::advanced::{LinearSystem, Mode, SolverExt};
use weir_solver::{Options, Solver, gallery};
use weir_store::SessionLog;
use weir_stream::frame_channel::ClientSocket;

use crate::shared_storage::SharedStorage;
use crate::support::TestRng;
use crate::support::live_sessions::{add_cost, plain_environment};
use crate::support::sweep::sample_or_full;

const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3_600);

/// A machine on which one node after another runs with the same store.
struct Machine {
    timeline: Timeline,
    config: NodeConfig,
    storage: Option<SharedStorage>,
    /// A model of Redis, which replaces `storage`.
    redis: Option<Store>,
    _folder: TempDir,
}

impl Machine {
    fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        Self {
            timeline: Timeline::default(),
            config: NodeConfig::for_cores(1),
            storage: Some(SharedStorage::in_folder(folder.path())),
            redis: None,
            _folder: folder,
        }
    }

    /// Starts a node, lets `client` use it, and shuts it down for a day.
    fn serve<T>(&self, client: impl AsyncFnOnce(&Node) -> T) -> T {
        let system = actix::System::with_tokio_rt(|| self.timeline.runtime().unwrap());
        let output = system.block_on(async {
            let node = self.start();
            node.restore().await.unwrap();
            let output = client(&node).await;
            node.drain().await;
            output
        });
        drop(system);
        self.timeline.runtime().unwrap().block_on(self.sleep(24 * HOUR));
        output
    }

    fn start(&self) -> Node {
        let id = NodeId::default();
        let environment = plain_environment(self.clock());
        let folder = self.storage.clone().map(|storage| Box::new(storage) as Box<dyn SessionLog>);
        let redis =
            self.redis.as_ref().map(|store| Box::new(store.mount(id)) as Box<dyn SessionLog>);
        Node::start(&self.config, environment, Placement::OneThread, redis.or(folder))
    }

    fn clock(&self) -> Clock {
        Clock::simulated(&self.timeline, Timestamp { unix_microseconds: 1 << 50 })
    }

    async fn sleep(&self, delay: Duration) {
        self.timeline.sleep(delay).await;
    }

    fn stored_sessions(&self) -> BTreeSet<SessionId> {
        self.storage.clone().unwrap().sessions().unwrap().into_iter().collect()
    }
}

fn small_system() -> LinearSystem {
    gallery::diagonally_dominant(4, 8, 1).unwrap()
}

fn request(system: LinearSystem, stream: StreamOptions) -> NewSession {
    let solver = Solver::open(system, None, None, Options::default(), Mode::Live).unwrap();
    NewSession { solver: Box::new(solver), stream, warnings: vec![], subscriber: None }
}

fn unnamed() -> StreamOptions {
    StreamOptions { live: true, ..StreamOptions::default() }
}

fn named(name: &str) -> StreamOptions {
    StreamOptions { name: SessionName::new(name), ..unnamed() }
}

fn persistent() -> StreamOptions {
    StreamOptions { persistent: true, ..unnamed() }
}

async fn open(node: &Node, stream: StreamOptions) -> Result<SessionId, NodeError> {
    Ok(node.open(request(small_system(), stream)).await?.session)
}

async fn update(node: &Node, session: SessionId) {
    node.apply_updates(session, vec![add_cost(0, 1.0)]).await.unwrap();
}

async fn end_reason(node: &Node, session: SessionId) -> Option<EndReason> {
    node.status(session).await.unwrap().end_reason
}

async fn stored_bytes(node: &Node) -> u64 {
    (node.health().await.unwrap().stored_mb * 1e6).round() as u64
}

/// A session as its client expects it to be.
struct Expected {
    session: SessionId,
    has_timeout: bool,
    /// The uptime since the last update.
    idle: Duration,
    /// The part of that since the last restart.
    idle_since_start: Duration,
}

/// Opens a session of a random kind, or updates the oldest one with a timeout, which so gets old.
async fn act(node: &Node, sessions: &mut Vec<Expected>, rng: &mut TestRng) {
    if rng.below(3) == 0 {
        let named = named(&format!("s{}", rng.below(1 << 30)));
        let lingering = StreamOptions { linger: Some(HOUR), ..named.clone() };
        let kind = rng.below(4);
        let stream = [unnamed(), lingering, named, persistent()][kind].clone();
        let session = open(node, stream).await.unwrap();
        sessions.push(Expected {
            session,
            has_timeout: kind < 2,
            idle: Duration::ZERO,
            idle_since_start: Duration::ZERO,
        });
    } else if let Some(oldest) = sessions.iter_mut().find(|expected| expected.has_timeout) {
        update(node, oldest.session).await;
        oldest.idle = Duration::ZERO;
        oldest.idle_since_start = Duration::ZERO;
    }
}

#[test]
fn only_an_unnamed_session_ends_and_only_after_an_idle_hour_of_uptime() {
    // No multiple of this is close to an hour.
    const STEP: Duration = Duration::from_secs(13 * 60);
    for seed in 0..sample_or_full(4, 40) {
        let mut rng = TestRng::seeded(seed);
        let mut machine = Machine::new();
        // With two slots, sessions are also evicted for each other, and left in the store at a start.
        let has_room = seed % 2 == 1;
        machine.config.max_running_sessions = if has_room { 100 } else { 2 };
        let mut sessions: Vec<Expected> = vec![];

        for _ in 0..4 {
            machine.serve(async |node| {
                for expected in &mut sessions {
                    expected.idle_since_start = Duration::ZERO;
                }
                for _ in 0..=rng.below(20) {
                    machine.sleep(STEP).await;
                    for expected in &mut sessions {
                        expected.idle += STEP;
                        expected.idle_since_start += STEP;
                    }
                    let stored = machine.stored_sessions();
                    sessions.retain(|expected| {
                        // A restart starts the timeout of an evicted session again.
                        let may_have_restarted = !has_room && stored.contains(&expected.session);
                        let idle = if may_have_restarted {
                            expected.idle_since_start
                        } else {
                            expected.idle
                        };
                        !expected.has_timeout || idle < HOUR
                    });

                    let ids = BTreeSet::from_iter(sessions.iter().map(|expected| expected.session));
                    assert_eq!(stored, ids, "seed {seed}");
                    let bytes = ids.len() as u64 * MIN_SESSION_BYTES;
                    assert_eq!(stored_bytes(node).await, bytes, "seed {seed}");
                    act(node, &mut sessions, &mut rng).await;
                }
            });
        }
    }
}

#[test]
fn idle_time_adds_up_across_restarts_until_a_client_reads() {
    let machine = Machine::new();
    let [abandoned, read] = machine.serve(async |node| {
        [open(node, unnamed()).await.unwrap(), open(node, unnamed()).await.unwrap()]
    });
    for _ in 0..2 {
        machine.serve(async |_| machine.sleep(25 * MINUTE).await);
        assert_eq!(machine.stored_sessions(), [abandoned, read].into());
    }
    machine.serve(async |node| {
        node.solution(read).await.unwrap();
        machine.sleep(25 * MINUTE).await;
    });
    machine.serve(async |_| machine.sleep(25 * MINUTE).await);
    assert_eq!(machine.stored_sessions(), [read].into());
}

#[test]
fn idle_named_session_is_evicted_and_still_matches_its_request() {
    let machine = Machine::new();
    let session = machine.serve(async |node| {
        let session = open(node, named("grid")).await.unwrap();
        machine.sleep(2 * HOUR).await;
        let status = node.status(session).await.unwrap();
        assert_eq!(status.state, SessionState::Evicted);
        assert_eq!((status.persistent, status.expires_at), (true, None));
        session
    });
    machine.serve(async |node| {
        let (opened, creation) = node.create(request(small_system(), named("grid"))).await.unwrap();
        assert_eq!((opened.session, creation), (session, Creation::Existing));
    });
}

#[test]
fn evicted_session_does_not_expire_while_redis_is_unreachable() {
    let mut machine = Machine::new();
    let rng = ChaCha8Rng::seed_from_u64(1);
    let redis = Store::new(machine.clock(), rng, StorePlan::default(), 2, None);
    machine.redis = Some(redis.clone());
    machine.config.max_running_sessions = 1;
    machine.config.session_idle_timeout = 5 * MINUTE;
    machine.serve(async |node| {
        machine.sleep(MINUTE).await;
        let evicted = open(node, unnamed()).await.unwrap();
        machine.sleep(MINUTE).await;
        open(node, persistent()).await.unwrap();

        redis.isolate_primary(NodeId(1)).unwrap();
        machine.sleep(10 * MINUTE).await;
        redis.heal();
        machine.sleep(4 * MINUTE).await;
        assert_eq!(node.status(evicted).await.unwrap().state, SessionState::Evicted);
        machine.sleep(2 * MINUTE).await;
        assert_eq!(node.status(evicted).await, Err(NodeError::UnknownSession(evicted)));
    });
}

#[test]
fn named_and_persistent_sessions_stay_in_memory_without_a_store() {
    let machine = Machine { storage: None, ..Machine::new() };
    machine.serve(async |node| {
        for stream in [named("grid"), persistent()] {
            let session = open(node, stream).await.unwrap();
            machine.sleep(3 * HOUR).await;
            update(node, session).await;
            node.delete(session).await.unwrap();
            assert_eq!(node.status(session).await, Err(NodeError::UnknownSession(session)));
        }
    });
}

#[test]
fn named_session_ends_when_its_creator_has_asked_for_that() {
    let machine = Machine::new();
    machine.serve(async |node| {
        let budgeted = StreamOptions { time_budget: Some(2 * MINUTE), ..named("budgeted") };
        let budgeted = open(node, budgeted).await.unwrap();
        let example = StreamOptions { linger: Some(2 * MINUTE), ..named("example") };
        let subscriber = Some(ClientSocket::default());
        let example = NewSession { subscriber, ..request(small_system(), example) };
        let example = node.open(example).await.unwrap().session;

        machine.sleep(MINUTE).await;
        assert_eq!(machine.stored_sessions(), [budgeted, example].into());
        machine.sleep(2 * MINUTE).await;
        assert_eq!(end_reason(node, budgeted).await, Some(EndReason::TimeBudget));
        assert_eq!(end_reason(node, example).await, Some(EndReason::SubscriberDisconnected));
        assert_eq!(machine.stored_sessions(), [].into());
    });
}

#[test]
fn stored_limit_rejects_only_new_sessions_and_survives_a_restart() {
    let large = gallery::diagonally_dominant(5_000, 25_000, 1).unwrap();
    let large_bytes = 12 * large.nonzeros() as u64 + 20 * large.order() as u64;
    let limit_bytes = large_bytes + MIN_SESSION_BYTES;
    let needed_bytes = MIN_SESSION_BYTES;
    let full = Overload::Stored { needed_bytes, stored_bytes: limit_bytes, limit_bytes };

    let mut machine = Machine::new();
    machine.config.max_stored_bytes = limit_bytes;
    let sessions = machine.serve(async |node| {
        let large = node.open(request(large, named("large"))).await.unwrap().session;
        let small = open(node, named("small")).await.unwrap();
        assert_eq!(open(node, unnamed()).await, Err(full.into()));
        assert_eq!(open(node, named("small")).await, Ok(small));
        [large, small]
    });

    // One session is restored, and the other stays in the store.
    machine.config.max_running_sessions = 1;
    machine.serve(async |node| assert_eq!(open(node, named("third")).await, Err(full.into())));

    // A lower limit takes nothing away.
    machine.config.max_running_sessions = 3;
    machine.config.max_stored_bytes = MIN_SESSION_BYTES;
    machine.serve(async |node| {
        for session in sessions {
            update(node, session).await;
            assert!(open(node, named("third")).await.is_err());
            node.delete(session).await.unwrap();
        }
        open(node, named("third")).await.unwrap();
    });
}

#[test]
fn tenant_with_a_quota_cannot_use_up_the_stored_limit_with_tiny_sessions() {
    let machine = Machine::new();
    let stored_bytes = Some(110 * MIN_SESSION_BYTES);
    let default = TenantQuotas { stored_bytes, ..TenantQuotas::default() };
    machine.config.quotas.set(QuotaTable { default, ..QuotaTable::default() });
    machine.serve(async |node| {
        try_join_all((0..110).map(|_| open(node, persistent()))).await.unwrap();
        assert!(open(node, persistent()).await.unwrap_err().is_quota());
    });
}

#[test]
fn thousand_named_sessions_work_under_the_defaults() {
    let machine = Machine::new();
    let stream = |number: usize| named(&format!("meter-{number}"));
    let sessions = machine.serve(async |node| {
        let creations = (0..1_000).map(|number| open(node, stream(number)));
        let sessions = try_join_all(creations).await.unwrap();
        // They leave room for other work, even before any of them can be evicted.
        open(node, unnamed()).await.unwrap();
        sessions
    });
    machine.serve(async |node| {
        open(node, unnamed()).await.unwrap();
        for (number, session) in sessions.into_iter().enumerate() {
            assert_eq!(open(node, stream(number)).await, Ok(session));
            assert_eq!(node.solution(session).await.unwrap().x.len(), 4);
        }
    });
}

/// Stores ten sessions, and runs `test` with the next node, which has yet to restore them.
fn before_restore(test: impl AsyncFnOnce(&Machine, &Node)) {
    let machine = Machine::new();
    machine.serve(async |node| {
        for _ in 0..10 {
            open(node, persistent()).await.unwrap();
        }
    });
    let system = actix::System::with_tokio_rt(|| machine.timeline.runtime().unwrap());
    system.block_on(async { test(&machine, &machine.start()).await });
}

fn checkpoints(machine: &Machine) -> BTreeSet<Vec<u8>> {
    let mut storage = machine.storage.clone().unwrap();
    let read = |session| storage.read(session).unwrap().unwrap().checkpoint;
    machine.stored_sessions().into_iter().map(read).collect()
}

#[test]
fn slow_start_commits_its_checkpoints_together_at_its_end() {
    before_restore(async |machine, node| {
        let earlier = checkpoints(machine);
        let mut restore = Box::pin(node.restore());
        while (&mut restore).now_or_never().is_none() {
            machine.sleep(MINUTE).await;
            assert!(checkpoints(machine) == earlier);
        }

        machine.sleep(Duration::from_millis(1)).await;
        assert!(checkpoints(machine).is_disjoint(&earlier));
    });
}

#[test]
fn cancelled_start_commits_the_checkpoints_that_it_has_collected() {
    before_restore(async |machine, node| {
        let earlier = checkpoints(machine);
        let mut restore = Box::pin(node.restore());
        while node.health().await.unwrap().running_sessions == 0 {
            assert!((&mut restore).now_or_never().is_none());
            machine.sleep(MINUTE).await;
        }

        drop(restore);
        machine.sleep(Duration::from_millis(1)).await;
        assert_eq!(checkpoints(machine).difference(&earlier).count(), 1);
    });
}

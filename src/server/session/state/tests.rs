//! Tests of the session state machine, driven without actors.

use std::collections::{BTreeMap, VecDeque};

use rand::{RngExt, SeedableRng};
use weir_policy::access::Tenant;
use weir_policy::ids::{UpdateKey, UpdateSource};
use weir_policy::scheduling::{QuantumBudget, QueueLength};
use weir_protocol::storage::record::updates_to_bytes;
use weir_runtime::clock::Clock;
use weir_runtime::stopwatch::{Stopwatch, WorkCost};
use weir_solver::advanced::analysis::Analysis;
use weir_solver::advanced::{LinearSystem, Rows, SetupJob};
use weir_solver::{Change, Options, Update, gallery};
use weir_store::StoredSession;

use super::*;
use crate::effect::UpdateReply;
use crate::error::NodeError;
use crate::messages::{SessionEnded, StoreWrite};
use crate::prepared::PreparedSession;
use crate::query::{Query, QueryResult, RowSample};
use crate::restore::{self, RestoredSession};
use crate::solve::{FinishedSetup, Quantum, SourcedUpdate, UpdateVerdict, WorkerFailure};

/// The solver memory limit of the test node.
const MAX_SOLVER_BYTES: u64 = 1 << 30;

/// What becomes of a quantum or a setup.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Worker {
    Succeeds,
    Panics,
}

/// A persisted live session driven without a runtime. Quanta run synchronously; setups wait until
/// the test finishes them.
struct TestSession {
    state: State,
    now: Moment,
    /// When each timer is due.
    timers: BTreeMap<Timer, Moment>,
    setups: VecDeque<Box<SetupJob>>,
    ended: Option<SessionEnded>,
    memory_reports: Vec<u64>,
    stored: Option<StoredSession>,
    /// The worker that runs the quanta.
    worker: Worker,
}

fn id() -> SessionId {
    SessionId::from_random_bits(1)
}

impl TestSession {
    fn with_system(system: LinearSystem, worker: Worker) -> Self {
        let analysis = Analysis::new(&system);
        let options = Options::default();
        let stream = StreamOptions { live: true, ..StreamOptions::default() };
        let mut prepared = PreparedSession::new(system, analysis, None, options, stream).unwrap();
        let checkpoint = Box::new(Checkpoint::from_solver(&mut prepared.solver));
        Self::open(prepared, checkpoint, None, worker)
    }

    fn open(
        prepared: PreparedSession,
        checkpoint: Box<Checkpoint>,
        restored: Option<Box<RestoredState>>,
        worker: Worker,
    ) -> Self {
        let PreparedSession { solver, stream, warnings } = prepared;
        let session = id();
        let subscriber = None;
        let checkpoint = Some(checkpoint);
        let tenant = Tenant::default();
        let seed = SessionSeed {
            origin: None,
            imported: None,
            session,
            tenant,
            solver,
            stream,
            warnings,
            subscriber,
            restored,
            checkpoint,
            max_solver_bytes: MAX_SOLVER_BYTES,
            memory: Default::default(),
            stored: Default::default(),
        };

        let context = SessionContext {
            validators: None,
            now: Moment::default(),
            wall: Timestamp::default(),
            config: &NodeConfig::for_cores(1),
            durability: Some(Durability::Sync),
            store_activity: StoreActivity::default(),
            rng: ChaCha8Rng::seed_from_u64(1),
            outlives_failures: false,
        };

        let mut session = Self {
            state: State::new(seed, context),
            now: Moment::default(),
            timers: BTreeMap::new(),
            setups: VecDeque::new(),
            ended: None,
            memory_reports: vec![],
            stored: None,
            worker,
        };
        session.dispatch([Input::Started]);
        session
    }

    /// Simulates a process restart by restoring the session from the store.
    fn restart(self) -> Self {
        let mut stored = self.stored.expect("the session is persisted");
        stored.epoch += 1;
        let restored_session = restore::restore(id(), &stored, Timestamp::default()).unwrap();
        let RestoredSession { prepared, restored, checkpoint } = restored_session;
        Self::open(prepared, checkpoint, Some(restored), self.worker)
    }

    /// Lets the session go idle, evicts it and restores it.
    fn evict(mut self) -> Self {
        while !self.is_solved() {
            self.finish_setup(Worker::Succeeds);
        }
        while !self.setups.is_empty() {
            self.finish_setup(Worker::Succeeds);
        }
        self.now = self.now.after(Duration::from_secs(11));
        self.dispatch([Input::TimerFired(Timer::IdleCheck), Input::Evict]);
        assert!(
            self.ended.as_ref().is_some_and(|ended| ended.evicted.is_some()),
            "the session was not evicted"
        );
        self.restart()
    }

    fn dispatch(&mut self, inputs: impl IntoIterator<Item = Input>) {
        let mut inputs = VecDeque::from_iter(inputs);
        while let Some(input) = inputs.pop_front() {
            for effect in self.state.handle(input, self.now) {
                match effect {
                    Effect::RunQuantum(quantum) => inputs.push_back(self.run(*quantum)),
                    Effect::RunSetup(job, _) => self.setups.push_back(job),
                    Effect::SetTimer(timer, delay) => {
                        self.timers.insert(timer, self.now.after(delay));
                    }
                    Effect::Ended(ended) => self.ended = Some(ended),
                    Effect::MemoryChanged(bytes) => self.memory_reports.push(bytes),
                    Effect::ReplyToUpdates(reply_to, reply) => drop(reply_to.send(reply)),
                    Effect::ReplyToQuery(reply_to, reply) => drop(reply_to.send(reply)),
                    Effect::Persist { ticket, record: write } => {
                        self.persist(write);
                        inputs.push_back(Input::PersistDone { ticket, result: Ok(()) });
                    }
                    Effect::Enqueue(input) => inputs.push_front(*input),
                    _ => {}
                }
            }
        }
    }

    fn run(&self, quantum: Quantum) -> Input {
        if self.worker == Worker::Panics {
            return Input::QuantumDone(Err(WorkerFailure {
                message: "lost".to_owned(),
                backtrace: String::new(),
            }));
        }
        let Quantum { mut solve, input, lane, budget, cancel, .. } = quantum;
        let queue = QueueLength::default();
        let edits = QueueLength::default();
        let budget = QuantumBudget { fair_share: budget, queue, edits, lane };
        let mut stopwatch = Stopwatch::start(&Clock::system(), WorkCost::Measured);
        let report = solve.run(input, &budget, &mut stopwatch, &cancel);
        Input::QuantumDone(Ok((solve, report)))
    }

    fn persist(&mut self, write: StoreWrite) {
        match (write, &mut self.stored) {
            (StoreWrite::Checkpoint(record), stored) => {
                let epoch = durability::epoch_of(record.checkpoint.version.0);
                let checkpoint = record.to_bytes();
                let updates = vec![];
                *stored = Some(StoredSession {
                    epoch,
                    checkpoint,
                    updates,
                    is_truncated: false,
                    is_behind: false,
                    is_takeover: false,
                    previous_owner: None,
                });
            }
            (StoreWrite::Updates(logged), Some(stored)) => {
                stored.updates.push(updates_to_bytes(id(), &logged));
            }
            (StoreWrite::Updates(..) | StoreWrite::Close(_), _) => {}
        }
    }

    /// Runs the pending setup on `worker`.
    fn finish_setup(&mut self, worker: Worker) {
        let job = self.setups.pop_front().expect("a setup is pending");
        let result = if worker == Worker::Panics {
            Err(WorkerFailure { message: "lost".to_owned(), backtrace: String::new() })
        } else {
            Ok(Box::new(job.run()))
        };
        let elapsed = Duration::from_millis(3);
        self.dispatch([Input::SetupDone(Some(FinishedSetup { result, elapsed }))]);
    }

    /// Submits all batches before any of them completes, and returns the replies.
    fn apply(&mut self, batches: &[Vec<SourcedUpdate>]) -> Vec<UpdateReply> {
        let (inputs, replies): (Vec<_>, Vec<_>) = batches
            .iter()
            .map(|updates| {
                let (reply_to, reply) = oneshot::channel();
                (Input::Updates { updates: updates.clone(), span: None, reply_to }, reply)
            })
            .unzip();
        self.dispatch(inputs);
        replies
            .into_iter()
            .map(|mut reply| reply.try_recv().expect("every batch gets a reply"))
            .collect()
    }

    fn add_to(&mut self, row: usize) {
        let replies = self.apply(&[vec![cost_update(row)]]);
        let verdicts = &replies[0].as_ref().unwrap().verdicts;
        assert!(matches!(verdicts[..], [UpdateVerdict::Accepted { .. }]), "{verdicts:?}");
    }

    fn version(&self) -> u64 {
        self.state.status().system_version.0
    }

    fn is_solved(&self) -> bool {
        self.state.status().relative_residual.is_some_and(|residual| residual <= 1e-8)
    }

    /// Returns the bit patterns of the nonzero entries of `A` and of all entries of `b`.
    fn system(&mut self) -> (BTreeMap<(usize, u32), u64>, Vec<u64>) {
        let solve = self.state.lifecycle.solve_mut().expect("the solve is local");
        let Checkpoint { matrix, b, .. } = solve.checkpoint();
        let rows = Rows::from_matrix(&matrix);
        let entries = (0..b.len())
            .flat_map(|row| rows.entries(row).map(move |(col, value)| ((row, col), value)));
        let entries = entries.filter(|(_, value)| *value != 0.0);
        let entries = entries.map(|(position, value)| (position, value.to_bits())).collect();
        (entries, b.into_iter().map(f64::to_bits).collect())
    }
}

fn cost_update(row: usize) -> SourcedUpdate {
    let mut update = Update::default();
    update.edit_b(row, Change::Add(1.0), None);
    SourcedUpdate::new(update, None)
}

fn grid(side: usize) -> LinearSystem {
    gallery::poisson_2d(side, 1).unwrap()
}

/// Returns an H-matrix whose proof takes a search, because its off-diagonal entries are positive.
fn grid_without_proof() -> LinearSystem {
    let (a, b) = grid(30).into_parts();
    LinearSystem::new(a.map(|value| value.abs()), b).unwrap()
}

#[test]
fn worker_panic_releases_session_memory() {
    let session = TestSession::with_system(grid(4), Worker::Panics);
    let ended = session.ended.as_ref().expect("the session has ended");
    assert_eq!((ended.memory_bytes, ended.is_released), (0, true));
    assert_eq!(session.state.status().end_reason, Some(EndReason::InternalError));
}

#[test]
fn updates_from_disconnected_sender_are_skipped() {
    let mut session = TestSession::with_system(grid(30), Worker::Succeeds);
    let (reply_to, _) = oneshot::channel();
    session.dispatch([Input::Updates { updates: vec![cost_update(0)], span: None, reply_to }]);
    session.add_to(1);
    assert_eq!(session.version(), 1);
}

#[test]
fn drain_does_not_undo_a_deletion_that_waits_for_a_quantum() {
    let mut session = TestSession::with_system(grid(4), Worker::Succeeds);
    let (reply_to, _reply) = oneshot::channel();
    let update = Input::Updates { updates: vec![cost_update(0)], span: None, reply_to };
    let stop = |reason| Input::Stop { reason, reply_to: oneshot::channel().0 };
    // The quantum's result is queued behind both requests.
    session.dispatch([update, stop(EndReason::Deleted), stop(EndReason::Draining)]);
    assert_eq!(session.state.status().end_reason, Some(EndReason::Deleted));
}

#[test]
fn empty_batch_does_not_wait_for_a_running_quantum() {
    let mut session = TestSession::with_system(grid(4), Worker::Succeeds);
    let (reply_to, _reply) = oneshot::channel();
    let update = Input::Updates { updates: vec![cost_update(0)], span: None, reply_to };
    // These effects are not executed, so the quantum never finishes.
    drop(session.state.handle(update, session.now));
    assert!(session.state.lifecycle.solve_mut().is_none(), "the solve is on a worker");
    assert!(session.apply(&[vec![]])[0].is_ok());
}

#[test]
fn updates_apply_during_and_after_failed_background_setup() {
    let mut session = TestSession::with_system(grid_without_proof(), Worker::Succeeds);
    assert_eq!(session.setups.len(), 1, "the search for a scaling vector runs in the background");
    for row in 0..6 {
        session.add_to(row);
        if row == 2 {
            session.finish_setup(Worker::Panics);
        }
    }
    assert_eq!((session.version(), session.state.status().end_reason), (6, None));
    assert!(session.is_solved());
}

#[test]
fn updates_are_accepted_during_cold_solve_setup() {
    let mut session = TestSession::with_system(grid(120), Worker::Succeeds);
    assert_eq!(session.setups.len(), 1, "the first setup runs in the background");
    for row in 0..3 {
        session.add_to(row);
    }
    assert_eq!(session.version(), 3);
    assert!(!session.is_solved());
    while !session.is_solved() {
        session.finish_setup(Worker::Succeeds);
    }
}

#[test]
fn cold_solve_continues_after_setup_completes_or_fails() {
    for worker in [Worker::Succeeds, Worker::Panics] {
        let mut session = TestSession::with_system(grid(70), Worker::Succeeds);
        session.finish_setup(worker);
        while !session.is_solved() {
            session.finish_setup(Worker::Succeeds);
        }
    }
}

#[test]
fn ended_session_accounts_for_setup_memory_until_it_completes() {
    let mut session = TestSession::with_system(grid_without_proof(), Worker::Succeeds);
    let (reply_to, _stopped) = oneshot::channel();
    session.dispatch([Input::Stop { reason: EndReason::Deleted, reply_to }]);
    let ended = session.ended.take().expect("the session has ended");
    assert!(ended.memory_bytes > 12 * 900 && !ended.is_released, "{ended:?}");
    session.memory_reports.clear();
    session.finish_setup(Worker::Succeeds);
    assert_eq!(session.memory_reports, [0]);
}

fn replacement(system: LinearSystem, sequence: Option<u64>) -> SourcedUpdate {
    let source = sequence.map(|sequence| UpdateSource {
        node: "a".to_owned(),
        key: UpdateKey::Sequence(sequence),
        sent_at: None,
    });
    SourcedUpdate::from_system(system, source)
}

#[test]
fn replacement_discards_the_background_setup_of_the_old_system() {
    let mut session = TestSession::with_system(grid(70), Worker::Succeeds);
    session.apply(&[vec![replacement(grid(80), None)]]);
    assert_eq!(session.setups.len(), 1, "the new setup waits until the old one has returned");
    while !session.is_solved() {
        session.finish_setup(Worker::Succeeds);
    }
    assert_eq!(session.state.status().unknowns, 6_400);
}

#[test]
fn queries_see_the_system_that_was_current_when_they_arrived() {
    let mut session = TestSession::with_system(grid(3), Worker::Succeeds);
    let mut inputs = vec![];
    let mut replies = vec![];
    let mut acknowledgements = vec![];
    // The first update sends the solve to a worker, so that everything else is queued.
    for update in [cost_update(0), replacement(grid(2), None)] {
        let (reply_to, acknowledgement) = oneshot::channel();
        inputs.push(Input::Updates { updates: vec![update], span: None, reply_to });
        acknowledgements.push(acknowledgement);
        let (reply_to, reply) = oneshot::channel();
        inputs.push(Input::Query { query: Query::Probes(RowSample::Rows(vec![8])), reply_to });
        replies.push(reply);
    }
    session.dispatch(inputs);
    let Ok(Ok(QueryResult::Probes(before))) = replies[0].try_recv() else {
        panic!("the first query should succeed")
    };
    assert_eq!(before.system_version, SystemVersion(1));
    assert_eq!(replies[1].try_recv(), Ok(Err(NodeError::OutOfRange { unknowns: 4 })));
}

#[test]
fn replacement_and_its_idempotency_key_survive_eviction() {
    let mut session = TestSession::with_system(grid(3), Worker::Succeeds);
    session.apply(&[vec![replacement(grid(5), Some(1))], vec![cost_update(24)]]);
    let mut session = session.evict();
    let retry = session.apply(&[vec![replacement(grid(5), Some(1))]]).remove(0).unwrap();
    assert_eq!(retry.verdicts, [UpdateVerdict::Duplicate { system_version: SystemVersion(1) }]);
    let mut expected = grid(5).b().to_vec();
    expected[24] += 1.0;
    assert_eq!(session.system().1, Vec::from_iter(expected.into_iter().map(f64::to_bits)));
}

const UNKNOWNS: usize = 12;

/// Generates a batch of random edits to `A` and `b`, including failing preconditions and reused
/// idempotency keys.
fn random_updates(rng: &mut ChaCha8Rng) -> Vec<SourcedUpdate> {
    let random_update = |rng: &mut ChaCha8Rng| {
        let mut update = Update::default();
        for _ in 0..rng.random_range(0..4) {
            let row = rng.random_range(0..UNKNOWNS);
            let value = rng.random_range(-0.1..0.1);
            let expected = rng.random_bool(0.1).then(|| f64::from(rng.random_range(0..2)));
            match rng.random_range(0..4) {
                0 => _ = update.edit_b(row, Change::Add(value), expected),
                1 => _ = update.edit_b(row, Change::Set(value), expected),
                kind => {
                    let col = rng.random_range(0..UNKNOWNS);
                    let value = if row == col { 6.0 + value } else { value };
                    let value = if kind == 2 && row != col { 0.0 } else { value };
                    update.edit_entry(row, col, Change::Set(value), expected);
                }
            }
        }
        let key = UpdateKey::Sequence(rng.random_range(0..60));
        let source = UpdateSource { node: "a".to_owned(), key, sent_at: None };
        SourcedUpdate::new(update, rng.random_bool(0.7).then_some(source))
    };
    (0..rng.random_range(1..4)).map(|_| random_update(rng)).collect()
}

#[test]
fn same_update_log_gives_bitwise_identical_system() {
    for seed in 0..40 {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let log: Vec<_> = (0..60).map(|_| random_updates(&mut rng)).collect();
        let system = || gallery::diagonally_dominant(UNKNOWNS, 50, seed).unwrap();
        let mut sequential = TestSession::with_system(system(), Worker::Succeeds);
        let mut batched = TestSession::with_system(system(), Worker::Succeeds);

        let mut rest = &log[..];
        while !rest.is_empty() {
            let (next, later) = rest.split_at(rng.random_range(1..=rest.len().min(9)));
            rest = later;

            // One session gets the batches one at a time, the other all at once.
            let sequential_replies: Vec<_> = next
                .iter()
                .flat_map(|updates| sequential.apply(std::slice::from_ref(updates)))
                .collect();
            let batched_replies = batched.apply(next);

            let kinds = |replies: Vec<UpdateReply>| {
                let verdicts = replies.into_iter().flat_map(|reply| reply.unwrap().verdicts);
                let kinds = verdicts.map(|verdict| std::mem::discriminant(&verdict));
                kinds.collect::<Vec<_>>()
            };
            assert_eq!(kinds(sequential_replies), kinds(batched_replies), "seed {seed}");
            assert_eq!(sequential.system(), batched.system(), "seed {seed}");

            batched = match rng.random_range(0..4) {
                0 => batched.restart(),
                1 => batched.evict(),
                _ => batched,
            };
            assert_eq!(sequential.system(), batched.system(), "seed {seed}, after a restore");
        }

        assert!(
            sequential.version() > 40,
            "seed {seed}: too few updates were applied ({})",
            sequential.version()
        );
    }
}

#[test]
fn node_memory_limit_is_not_persisted() {
    let stored = TestSession::with_system(gallery::poisson_2d(3, 0).unwrap(), Worker::Succeeds)
        .stored
        .unwrap();
    let RestoredSession { prepared, .. } =
        restore::restore(id(), &stored, Timestamp::default()).unwrap();
    let requested = Options::default().max_memory_bytes;
    assert!(requested > MAX_SOLVER_BYTES);
    assert_eq!(prepared.solver.options().max_memory_bytes, requested);
}

/// Opens a session with one edge to ground, whose flow is `b[0]` and has the limit 1.
fn with_limit(alarms: weir_protocol::alarms::AlarmRules) -> TestSession {
    use weir_solver::{Edge, Limits, Network, NetworkDefinition};
    let edge = Edge { limits: Limits::symmetric(1.0), ..Edge::to_ground("G", 0, 1.0) };
    let definition =
        NetworkDefinition { order: 1, edges: Some(vec![edge]), b: vec![0.0], ..Default::default() };
    let network = Network::new(definition).unwrap();
    let system = network.system().unwrap();
    let analysis = Analysis::new(&system);
    let stream = StreamOptions { live: true, alarms, ..StreamOptions::default() };
    let prepared = PreparedSession::new(system, analysis, None, Options::default(), stream);
    let mut prepared = prepared.unwrap().with_network(Some(network)).unwrap();
    let checkpoint = Box::new(Checkpoint::from_solver(&mut prepared.solver));
    TestSession::open(prepared, checkpoint, None, Worker::Succeeds)
}

fn set_flow(flow: f64) -> Update {
    Update::new().set_b(0, flow).clone()
}

#[test]
fn outputs_overtake_a_queue_of_updates_and_are_solved() {
    let mut session = with_limit(Default::default());
    let updates = (1..=2_000).map(|flow| SourcedUpdate::new(set_flow(flow.into()), None)).collect();
    let (reply_to, _verdicts) = oneshot::channel();
    let updates = Input::Updates { updates, span: None, reply_to };
    let (reply_to, mut reply) = oneshot::channel();
    let query = Query::Outputs(weir_solver::OutputSelection::All);
    session.dispatch([updates, Input::Query { query, reply_to }]);

    let Ok(Ok(QueryResult::Outputs(outputs))) = reply.try_recv() else { panic!("no outputs") };
    assert!(outputs.converged && outputs.system_version.0 <= 256, "{outputs:?}");
}

#[test]
fn updates_that_keep_arriving_wait_for_a_check_of_the_latest_state() {
    let versions = weir_protocol::alarms::CheckedVersions::Latest;
    let mut session =
        with_limit(weir_protocol::alarms::AlarmRules { versions, ..Default::default() });
    let solve = session.state.lifecycle.solve_mut().unwrap();

    let waits = [0, 99, 100].map(|milliseconds| {
        let now = Moment::default().after(Duration::from_millis(milliseconds));
        let arrival = crate::solve::Arrival { now, wall_time: Timestamp::default() };
        solve.apply_from_backlog(set_flow(2.0).into(), None, arrival);
        solve.awaits_check()
    });
    assert_eq!(waits, [false, false, true]);
}

impl TestSession {
    fn set_history(&mut self, period: Duration) {
        let changes = weir_protocol::live_options::OptionChanges {
            history: Some(period),
            ..Default::default()
        };
        let (reply_to, mut reply) = oneshot::channel();
        self.dispatch([Input::Query { query: Query::ChangeOptions(changes), reply_to }]);
        assert!(matches!(reply.try_recv(), Ok(Ok(_))));
    }

    /// Lets the pending `timer` fire.
    fn wait_for(&mut self, timer: Timer) {
        self.now = self.timers.remove(&timer).expect("the timer is set");
        self.dispatch([Input::TimerFired(timer)]);
    }

    /// Returns the first version and the run time of the history in the stored checkpoint.
    fn stored_span(&self) -> (u64, Duration) {
        let checkpoint = &self.stored.as_ref().unwrap().checkpoint;
        let record =
            weir_protocol::storage::record::SessionRecord::from_bytes(id(), checkpoint).unwrap();
        let span = record.history.unwrap().span;
        (span.first_version.0, span.run_time)
    }
}

#[test]
fn quiet_history_ages_through_restarts_and_starts_again_after_it_was_off() {
    let period = Duration::from_hours(1);
    let mut session = with_limit(Default::default());
    session.add_to(0);
    session.set_history(period);
    session.add_to(0);
    session.wait_for(Timer::HistoryExpiry);
    assert_eq!(session.stored_span(), (1, period));

    let mut session = session.restart();
    session.wait_for(Timer::HistoryExpiry);
    assert_eq!(session.stored_span(), (1, 2 * period));

    session.set_history(Duration::ZERO);
    session.set_history(period);
    assert_eq!(session.stored_span(), (session.version(), Duration::ZERO));
}

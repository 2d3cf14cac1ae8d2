//! The session state machine. [`State::handle`] maps an input to effects, which the actor performs
//! in order.
//!
//! It uses no clock, actor or I/O: the current time is passed in with each input.
//!
//! `Lifecycle` records whether the solve is local, on a worker, or ended. `update_log` describes
//! how an update is processed.

mod agents;
mod alarms;
mod certification;
mod clock;
mod corrections;
mod eviction;
mod feeds;
mod frames;
mod history;
mod latencies;
mod lifecycle;
mod lifetime;
mod memory;
mod options;
mod quanta;
mod queries;
mod reads;
mod replacement;
mod setup;
mod subscribers;
mod summary;
mod termination;
mod updates;
mod verification;

use std::time::Duration;

use agents::ExpiryCheck;
pub use alarms::MAX_ALARM_READERS;
use alarms::SessionAlarms;
use certification::CertificationState;
use clock::SessionClock;
use corrections::Corrections;
use eviction::EvictionState;
pub(crate) use frames::stream_error;
use history::HistoryWriter;
use latencies::Latencies;
use lifecycle::Lifecycle;
use memory::{MemoryUsage, ParkedQuantum};
use options::OptionsWaiter;
use queries::PendingQueries;
use rand_chacha::ChaCha8Rng;
use reads::{PendingRead, XCache};
use setup::PendingSetup;
use subscribers::Subscribers;
use summary::Summary;
use tokio::sync::oneshot;
use verification::VerificationState;
use weir_policy::access::Tenant;
use weir_policy::convergence::ConvergenceTracker;
use weir_policy::durability::{self, Durability, StoreActivity};
use weir_policy::epochs::EpochHistory;
use weir_policy::ids::{FrameSequence, SessionId, SystemVersion};
use weir_policy::load::Load;
use weir_policy::scheduling::RunCostEstimator;
use weir_protocol::alarms::AlarmLog;
use weir_protocol::history::Provenance;
use weir_protocol::live_options::LiveOptions;
use weir_protocol::problem::warning::Warning;
use weir_protocol::status::SessionTakeover;
use weir_protocol::storage::record::Checkpoint;
use weir_protocol::stream::frame::{EndReason, FrameBody, StreamError};
use weir_protocol::stream::options::StreamOptions;
use weir_protocol::values::timestamp::Timestamp;
use weir_runtime::config::NodeConfig;
use weir_runtime::event::Event;
use weir_runtime::moment::Moment;
use weir_solver::advanced::SolverExt;
use weir_solver::{CancelToken, Solver};
use weir_stream::publisher::{Audience, NumberedBody};

use crate::effect::{Effect, Input, Timer};
use crate::messages::{ApplyUpdates, RestoredState, SessionSeed, Subscribe, ToCoordinator};
use crate::solve::Solve;
use crate::state::feeds::PendingFeed;
pub use crate::state::queries::MAX_PENDING_QUERIES;
pub use crate::state::reads::MAX_WAITING_READERS;
use crate::update_log::UpdateLog;

/// Capacity of the list of effects that a session retains between inputs.
const MAX_REUSED_EFFECTS: usize = 16;

/// All logic and data of one session, as a state machine without I/O: it turns requests, worker
/// results and timers into actions for its actor to perform.
pub struct State {
    // What the session was opened with.
    id: SessionId,
    tenant: Tenant,
    epochs: EpochHistory,
    limits: Limits,
    stream: StreamOptions,
    /// Whether the session was opened for a subscriber, in which case it ends when the last one
    /// leaves.
    is_attached: bool,
    /// Whether the session is restored from the store, instead of ended, if its solve stops for good.
    resumes_after_stop: bool,
    /// Present if this node has taken the session over from another.
    takeover: Option<SessionTakeover>,
    /// Present until [`Input::Started`].
    init: Option<Box<InitialState>>,

    // Time, and the input that is being handled.
    /// The time of that input. It is passed in, because the state machine reads no clock.
    now: Moment,
    /// The effects of that input so far.
    effects: Vec<Effect>,
    clock: SessionClock,
    /// Time at which a client last used the session.
    last_activity: Timestamp,

    // The solve, and the work that waits for it.
    lifecycle: Lifecycle,
    parked: Option<ParkedQuantum>,
    setup: PendingSetup,
    log: UpdateLog,
    /// Present if the session has a history.
    history: Option<HistoryWriter>,
    option_waiters: Vec<OptionsWaiter>,
    feed: PendingFeed,
    queries: PendingQueries,
    readers: Vec<PendingRead>,
    run_costs: RunCostEstimator,
    /// Whether the last quantum is in a lane in which it can move ahead, and has not done so yet.
    can_expedite: bool,
    /// Cancels in-flight work when the session ends.
    cancel: CancelToken,

    // What the session knows about the solve while a worker holds it.
    summary: Summary,
    progress: Progress,
    convergence: ConvergenceTracker,
    /// The last published reason why the current system cannot be solved.
    stuck_reason: Option<StreamError>,
    /// Whether the system has been solved since the session was opened or restored.
    has_solved: bool,
    x_cache: XCache,
    memory: MemoryUsage,

    // The stream.
    published: StreamState,
    subscribers: Subscribers,

    // Checks and measurements.
    alarms: SessionAlarms,
    verification: VerificationState,
    certification: Option<CertificationState>,
    corrections: Corrections,
    latencies: Latencies,
    load: Load,
    /// Present while an agent has a time to live.
    expiry_check: Option<ExpiryCheck>,

    // Leaving memory.
    eviction: EvictionState,
    /// Whether the node is out of memory, so the session must be evicted when its solve returns
    /// from the worker.
    must_evict: bool,
    /// Notified once the session has ended and has no subscribers.
    stop_waiters: Vec<oneshot::Sender<()>>,
}

struct Limits {
    heartbeat_interval: Duration,
    quantum: Duration,
    max_duration: Duration,
    max_agents: usize,
    /// How long a session that was opened for a subscriber waits for a new one after the last one
    /// leaves. After a restore or a broken connection, it waits at least `restart_linger`.
    linger: Duration,
    restart_linger: Duration,
}

impl Limits {
    fn new(config: &NodeConfig, stream: &StreamOptions) -> Self {
        Self {
            heartbeat_interval: config.heartbeat_interval,
            quantum: config.quantum,
            max_duration: config.max_session_duration,
            max_agents: config.max_agents,
            linger: stream.linger.unwrap_or_default(),
            restart_linger: config.linger,
        }
    }
}

/// The session's position in its stream.
#[derive(Debug, Default)]
struct StreamState {
    sequence: FrameSequence,
    system_version: SystemVersion,
    published_at: Moment,
    /// For how many milliseconds another node may have owned the session, as reported in
    /// heartbeats; `None` while ownership is confirmed.
    outdated_ms: Option<u32>,
}

#[derive(Debug, Clone, Copy, Default)]
struct Progress {
    iteration: u64,
    settled_version: Option<SystemVersion>,
    rate: Option<f64>,
    /// Whether the last published residual norm is an upper bound.
    residual_is_bound: bool,
    flops: u64,
}

/// What a session needs only once, at startup: warnings to publish, its first subscriber, its
/// initial checkpoint and any restored state.
struct InitialState {
    warnings: Vec<Warning>,
    subscriber: Option<Subscribe>,
    /// The initial checkpoint, persisted at startup.
    checkpoint: Option<Box<Checkpoint>>,
    restored: Option<RestoredState>,
}

/// How a session was opened and used before it started on this node.
struct EarlierUse {
    opened_at: Timestamp,
    age: Duration,
    last_activity: Timestamp,
    unused_time: Duration,
    is_attached: bool,
    takeover: Option<SessionTakeover>,
}

impl EarlierUse {
    fn of_new(now: Timestamp, is_attached: bool) -> Self {
        Self {
            opened_at: now,
            age: Duration::ZERO,
            last_activity: now,
            unused_time: Duration::ZERO,
            is_attached,
            takeover: None,
        }
    }

    fn of_restored(restored: &RestoredState, now: Timestamp) -> Self {
        let takeover = restored
            .is_takeover
            .then(|| SessionTakeover { from: restored.previous_owner.clone(), timestamp: now });
        Self {
            opened_at: restored.opened_at,
            age: restored.age,
            last_activity: restored.last_activity,
            unused_time: restored.unused_time,
            is_attached: restored.is_attached,
            takeover,
        }
    }
}

/// The time, configuration and randomness that a session receives from its node when it opens.
pub struct SessionContext<'a> {
    pub now: Moment,
    pub wall: Timestamp,
    pub config: &'a NodeConfig,
    /// Whether live sessions persist updates before acknowledging them or within an interval;
    /// `None` if there is no store.
    pub durability: Option<Durability>,
    pub store_activity: StoreActivity,
    /// The names of the validators that vote on the session's solutions; `None` if the session is
    /// not certified.
    pub validators: Option<Vec<String>>,
    /// The source of randomness for the session's verifications.
    pub rng: ChaCha8Rng,
    /// Whether the session waits for an update after any failure of its first solve. A persistent one
    /// does, and so does one that was live before it was restored or imported.
    pub outlives_failures: bool,
}

impl State {
    pub fn new(seed: SessionSeed, context: SessionContext<'_>) -> Self {
        let SessionContext { now, wall, config, .. } = context;
        let epochs = seed.epochs();
        let SessionSeed {
            session,
            origin: _,
            tenant,
            solver,
            mut stream,
            warnings,
            subscriber,
            restored,
            imported,
            checkpoint,
            max_solver_bytes,
            memory,
            stored,
        } = seed;
        let mut restored = restored.map(|restored| *restored);

        let durability = context.durability.filter(|_| stream.live);
        let mut log = UpdateLog::new(durability, context.store_activity, solver.options().clone());
        if restored.is_some() {
            log = log.restored();
        }

        let mut solve = new_solve(*solver, &stream, context.outlives_failures);
        // The log and the solve have already copied the options, so this limit applies neither to
        // the next owner nor to a replacement.
        solve.solver_mut().limit_memory(max_solver_bytes);
        solve.account_in(stored);
        let mut summary = Summary::new(solve.solver());
        let cancel = CancelToken::new();
        solve.solver_mut().set_cancel_token(cancel.clone());

        let mut published = StreamState { published_at: now, ..StreamState::default() };
        let mut alarms = AlarmLog::default();
        if let Some(imported) = imported {
            alarms = imported.alarms;
            solve.start_at_version(SystemVersion(0), imported.accepted, imported.reports);
        }
        if let Some(restored) = &mut restored {
            published.sequence = restored.initial_sequence;
            published.system_version = resume_solve(&mut solve, restored);
            alarms = std::mem::take(&mut restored.alarms);
        }
        if stream.live {
            solve.start_checks(LiveOptions::of(&stream), &alarms, wall);
        }
        solve.charge_to(memory);
        summary.count_agents(&solve);

        let history = (stream.has_history() && durability.is_some()).then(|| {
            let history = HistoryWriter::new(published.system_version, Provenance::at(wall), now);
            match &restored {
                Some(restored) => history.continuing(restored),
                None => history,
            }
        });
        let earlier = match &restored {
            Some(restored) => EarlierUse::of_restored(restored, wall),
            None => EarlierUse::of_new(wall, subscriber.is_some() && !stream.is_persistent()),
        };
        let subscriber = subscriber.map(|subscriber| Subscribe {
            subscriber,
            audience: Audience::Tenant,
            follow: stream.follow(),
            from: None,
        });
        // The list is charged to the first subscriber, so it must not outlive that one.
        stream.follow = None;

        Self {
            id: session,
            tenant,
            epochs,
            limits: Limits::new(config, &stream),
            now,
            clock: SessionClock::start(now, earlier.opened_at, earlier.age),
            last_activity: earlier.last_activity,
            effects: vec![],
            published,
            subscribers: Subscribers::default(),
            convergence: ConvergenceTracker::default(),
            summary,
            progress: Progress::default(),
            stuck_reason: None,
            takeover: earlier.takeover,
            has_solved: false,
            must_evict: false,
            run_costs: RunCostEstimator::default(),
            can_expedite: false,
            parked: None,
            setup: PendingSetup::None,
            log,
            history,
            option_waiters: vec![],
            feed: PendingFeed::default(),
            queries: PendingQueries::default(),
            alarms: SessionAlarms::new(alarms),
            verification: VerificationState::new(&stream, context.rng),
            certification: context
                .validators
                .map(|names| CertificationState::new(names, stream.swarm_agreement)),
            corrections: Corrections::default(),
            latencies: Latencies::default(),
            load: Load::default(),
            eviction: EvictionState::new(now, config, earlier.unused_time),
            expiry_check: None,
            readers: vec![],
            x_cache: XCache::default(),
            stop_waiters: vec![],
            is_attached: earlier.is_attached,
            resumes_after_stop: stream.is_persistent() && context.outlives_failures,
            memory: MemoryUsage::reported(solve.memory_bytes()),
            lifecycle: Lifecycle::Local(Box::new(solve)),
            cancel,
            stream,
            init: Some(Box::new(InitialState { warnings, subscriber, checkpoint, restored })),
        }
    }

    /// Advances the session's state machine by one event, such as a request or a timer, and returns
    /// the actions that the actor must perform, in order.
    pub fn handle(&mut self, input: Input, now: Moment) -> Vec<Effect> {
        self.now = now;
        match input {
            Input::Started => self.start(),
            Input::Updates { updates, span, reply_to } => {
                self.on_updates([ApplyUpdates { updates, span, reply_to }])
            }
            Input::WaitingUpdates(requests) => self.on_updates(requests),
            Input::Feed(request) => self.on_feed(request),
            Input::Query { query, reply_to } => self.on_query(query, reply_to),
            Input::QuantumDone(result) => self.on_quantum_done(result),
            Input::QuantumPublished { outcome, end_reason, elapsed } => {
                self.on_quantum_published(outcome, end_reason, elapsed)
            }
            Input::SetupDone(finished) => self.on_setup_done(finished),
            Input::PersistDone { ticket, result } => self.on_persist_done(ticket, result),
            Input::Verified(verification) => self.on_verified(verification),
            Input::DriftDetected(drift) => self.on_drift(drift),
            Input::Subscribe(subscribe) => self.on_subscribe(subscribe),
            Input::SubscriberGone(subscription, cause) => {
                self.on_subscriber_gone(subscription, cause)
            }
            Input::OverQuota(error) => self.report_quota(error),
            Input::RoomMade(result) => self.on_room_made(result),
            Input::Stop { reason, reply_to } => self.on_stop(reason, reply_to),
            Input::Certificate(request) => self.on_certificate_request(request),
            Input::Coordinator(message) => self.on_coordinator_message(message),
            Input::Outdated(outdated_ms) => self.mark_outdated(outdated_ms),
            Input::Evict => self.on_evict(),
            Input::TimerFired(Timer::Deadline) => self.on_deadline(),
            Input::TimerFired(Timer::Heartbeat) => self.on_heartbeat_timer(),
            Input::TimerFired(Timer::IdleCheck) => self.on_idle_check(),
            Input::TimerFired(Timer::Linger) => self.request_end(EndReason::SubscriberDisconnected),
            Input::TimerFired(Timer::StoreRetry) => self.retry_store(),
            Input::TimerFired(Timer::AlarmDelay) => self.on_alarm_delay(),
            Input::TimerFired(Timer::HistoryExpiry) => self.on_history_expiry(),
            Input::TimerFired(Timer::AgentExpiry) => unreachable!("it arrives as `ExpiryCheck`"),
            Input::ExpiryCheck(node) => self.on_expiry_check(node),
        }
        self.resume_after_write();
        std::mem::take(&mut self.effects)
    }

    /// Takes back the emptied result of [`handle`](Self::handle), for the next call.
    pub fn reuse(&mut self, effects: Vec<Effect>) {
        self.effects = effects;
        self.effects.shrink_to(MAX_REUSED_EFFECTS);
    }

    fn start(&mut self) {
        let Some(init) = self.init.take() else { return };
        let InitialState { mut warnings, subscriber, checkpoint, restored } = *init;
        self.record(Event::SessionOpened {
            session: self.id,
            unknowns: self.summary.unknowns,
            nonzeros: self.summary.nonzeros,
            method: self.summary.method,
        });
        if let Some(warning) = self.missing_validators_warning() {
            self.record(Event::ValidatorsMissing { session: self.id });
            warnings.push(warning);
        }

        self.publish_opened(warnings);
        if let Some(checkpoint) = checkpoint {
            self.send_replica(&checkpoint, ToCoordinator::Opened);
            self.persist_checkpoint(*checkpoint);
        }
        if let Some(restored) = restored {
            self.publish_restored(&restored);
        }
        self.announce_active_alarms();
        if let Some(first) = subscriber {
            self.on_subscribe(first);
        }

        if let Some(remaining) = self.remaining_lifetime() {
            self.effects.push(Effect::SetTimer(Timer::Deadline, remaining));
        }
        self.effects.push(Effect::SetTimer(Timer::Heartbeat, self.limits.heartbeat_interval));
        self.schedule_idle_check();
        self.schedule_expiry_check();
        self.request_quantum();
    }

    /// Returns the time since the session was first opened, including the time before any restore.
    /// It stops advancing when the session ends.
    fn uptime(&self) -> Duration {
        self.clock.uptime(self.now)
    }

    /// Notes that the node's wall clock shows `time` at the moment `now`.
    pub(crate) fn set_node_time(&mut self, now: Moment, time: Timestamp) {
        self.clock.set_node_time(now, time);
    }

    /// Returns the current wall-clock time, or the time at which the session ended.
    fn wall_time(&self) -> Timestamp {
        self.clock.wall_time_until_end(self.now)
    }

    /// Numbers frames, and sends them to the subscribers. Estimates have no number of their own.
    fn publish(&mut self, bodies: Vec<FrameBody>) {
        if bodies.is_empty() {
            return;
        }

        let mut frames = Vec::with_capacity(bodies.len());
        for body in bodies {
            if !matches!(body, FrameBody::Estimates(_)) {
                self.published.sequence = self.published.sequence.next();
                self.published.published_at = self.now;
            }
            frames.push(NumberedBody { sequence: self.published.sequence, body });
        }

        let system_version = self.published.system_version;
        self.effects.push(Effect::Publish { system_version, frames });
    }

    fn record(&mut self, event: Event) {
        self.effects.push(Effect::Record(event));
    }
}

fn new_solve(solver: Solver, stream: &StreamOptions, outlives_failures: bool) -> Solve {
    let mut solve = Solve::new(solver, stream.max_x_partial_entries, stream.update_every);
    if outlives_failures {
        solve = solve.outliving_failures();
    }
    if stream.verification_enabled {
        solve = solve.with_verification();
    }
    solve
}

/// Moves the idempotency keys and the agents' reports of a restored session into its solve. Returns
/// the first version of the new epoch, at which the solve starts.
fn resume_solve(solve: &mut Solve, restored: &mut RestoredState) -> SystemVersion {
    let version = SystemVersion(durability::epoch_start(restored.epoch));
    let accepted = std::mem::take(&mut restored.accepted);
    let reports = std::mem::take(&mut restored.reports);
    solve.start_at_version(version, accepted, reports);
    version
}

#[cfg(test)]
mod tests;

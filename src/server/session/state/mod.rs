//! The session state machine. [`State::handle`] maps an input to effects, which the actor performs
//! in order.
//!
//! It uses no clock, actor or I/O: the current time is passed in with each input.
//!
//! `Lifecycle` records whether the solve is local, on a worker, or ended. `update_log` describes
//! how an update is processed.

mod agents;
mod certification;
mod corrections;
mod eviction;
mod feeds;
mod frames;
mod latencies;
mod lifecycle;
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
use certification::CertificationState;
use corrections::Corrections;
use eviction::EvictionState;
use latencies::Latencies;
use lifecycle::{Lifecycle, WorkerTask};
use queries::PendingQueries;
use rand_chacha::ChaCha8Rng;
use reads::{PendingRead, XCache};
use setup::PendingSetup;
use summary::Summary;
use tokio::sync::oneshot;
use verification::VerificationState;
use weir_policy::access::Tenant;
use weir_policy::convergence::ConvergenceTracker;
use weir_policy::durability::{self, Durability, StoreActivity};
use weir_policy::epochs::EpochHistory;
use weir_policy::ids::{FrameSequence, SessionId, SystemVersion};
use weir_policy::scheduling::{self, Lane, RunCostEstimator, Workload};
use weir_protocol::problem::warning::Warning;
use weir_protocol::status::SessionTakeover;
use weir_protocol::storage::record::Checkpoint;
use weir_protocol::stream::frame::{EndReason, FrameBody, StreamError};
use weir_protocol::stream::options::StreamOptions;
use weir_protocol::values::timestamp::Timestamp;
use weir_runtime::config::NodeConfig;
use weir_runtime::event::Event;
use weir_runtime::moment::Moment;
use weir_solver::CancelToken;
use weir_solver::advanced::{Outcome, SolverExt};
use weir_stream::publisher::Audience;

use crate::effect::{Effect, Input, Timer};
use crate::messages::{RestoredState, SessionSeed, Subscribe, ToCoordinator};
use crate::query::Query;
use crate::solve::{
    Quantum, QuantumInput, QuantumReport, Report, Solve, SourcedUpdate, Stage, UpdateContent,
    WorkerFailure,
};
use crate::state::feeds::PendingFeed;
pub use crate::state::queries::MAX_PENDING_QUERIES;
pub use crate::state::reads::MAX_WAITING_READERS;
use crate::update_log::UpdateLog;

/// Maximum freed memory that a session may leave unreported, provided that it is at most a quarter
/// of the reported usage.
const MAX_UNREPORTED_FREED_BYTES: u64 = 1 << 20;

/// All logic and data of one session, as a state machine without I/O: it turns requests, worker
/// results and timers into actions for its actor to perform.
pub struct State {
    id: SessionId,
    tenant: Tenant,
    epochs: EpochHistory,
    limits: Limits,
    stream: StreamOptions,
    /// The time of the event that the session is handling. It is passed in, because the state
    /// machine reads no clock.
    now: Moment,
    opened: Moment,
    opened_at: Timestamp,
    /// Time at which a client last used the session.
    last_activity: Timestamp,
    /// The session's age when it was opened or restored on this node.
    age: Duration,
    ended_after: Option<Duration>,
    lifecycle: Lifecycle,
    effects: Vec<Effect>,
    published: StreamState,
    summary: Summary,
    progress: Progress,
    convergence: ConvergenceTracker,
    /// The last published reason why the current system cannot be solved.
    stuck_reason: Option<StreamError>,
    /// Present if this node has taken the session over from another.
    takeover: Option<SessionTakeover>,
    /// Whether the system has been solved since the session was opened or restored.
    has_solved: bool,
    /// Whether the node is out of memory, so the session must be evicted when its solve returns
    /// from the worker.
    must_evict: bool,
    run_costs: RunCostEstimator,
    can_expedite: bool,
    setup: PendingSetup,
    log: UpdateLog,
    feed: PendingFeed,
    queries: PendingQueries,
    verification: VerificationState,
    certification: Option<CertificationState>,
    corrections: Corrections,
    latencies: Latencies,
    eviction: EvictionState,
    /// Present while an agent has a time to live.
    expiry_check: Option<ExpiryCheck>,
    readers: Vec<PendingRead>,

    x_cache: XCache,
    stop_waiters: Vec<oneshot::Sender<()>>,
    /// Whether the session was opened for a subscriber, in which case it ends when the last one
    /// leaves.
    is_attached: bool,
    memory_bytes: u64,
    /// The memory usage last reported to the directory.
    reported_bytes: u64,
    /// Cancels in-flight work when the session ends.
    cancel: CancelToken,
    init: Option<Box<InitialState>>,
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

/// The session's position in its stream, and its subscriber counts.
#[derive(Debug, Default)]
struct StreamState {
    sequence: FrameSequence,
    system_version: SystemVersion,
    published_at: Moment,
    subscribers: usize,
    subscriptions: u64,
    /// Whether a subscriber's connection broke and no subscriber has joined since.
    awaits_reconnect: bool,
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
    /// Whether the session was live before it was restored or imported. It then waits for an update
    /// after any failure of its first solve, as it would have before.
    pub was_live: bool,
}

impl State {
    pub fn new(seed: SessionSeed, context: SessionContext<'_>) -> Self {
        let SessionContext {
            now,
            wall,
            config,
            durability,
            store_activity,
            validators,
            rng,
            was_live,
        } = context;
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
            stored,
        } = seed;
        let durability = durability.filter(|_| stream.live);
        let log = UpdateLog::new(durability, store_activity, solver.options().clone());
        let log = if restored.is_some() { log.restored() } else { log };
        let mut solve = Solve::new(*solver, stream.max_x_partial_entries, stream.update_every);
        // The log and the solve have already copied the options, so this limit applies neither to
        // the next owner nor to a replacement.
        solve.solver_mut().limit_memory(max_solver_bytes);
        solve.account_in(stored);
        let mut summary = Summary::new(solve.solver());
        let cancel = CancelToken::new();
        solve.solver_mut().set_cancel_token(cancel.clone());
        let solve = if stream.persistent || was_live { solve.outliving_failures() } else { solve };
        let mut solve = if stream.verification_enabled { solve.with_verification() } else { solve };
        let (age, is_attached, opened_at) = match &restored {
            Some(restored) => (restored.age, restored.is_attached, restored.opened_at),
            None => (Duration::ZERO, subscriber.is_some() && stream.ends_with_subscriber(), wall),
        };
        let last_activity = restored.as_ref().map_or(wall, |restored| restored.last_activity);
        let mut published = StreamState { published_at: now, ..StreamState::default() };
        if let Some(imported) = imported {
            solve.start_at_version(SystemVersion(0), imported.accepted, imported.reports);
        }
        let takeover = restored.as_ref().filter(|restored| restored.is_takeover).map(|restored| {
            SessionTakeover { from: restored.previous_owner.clone(), timestamp: wall }
        });
        let restored = restored.map(|mut restored| {
            let first = durability::epoch_start(restored.epoch);
            published.sequence = restored.initial_sequence;
            published.system_version = SystemVersion(first);
            let accepted = std::mem::take(&mut restored.accepted);
            solve.start_at_version(
                SystemVersion(first),
                accepted,
                std::mem::take(&mut restored.reports),
            );
            *restored
        });
        summary.count_agents(solve.members());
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
            limits: Limits {
                heartbeat_interval: config.heartbeat_interval,
                quantum: config.quantum,
                max_duration: config.max_session_duration,
                max_agents: config.max_agents,
                linger: stream.linger.unwrap_or_default(),
                restart_linger: config.linger,
            },
            now,
            opened: now,
            opened_at,
            last_activity,
            age,
            ended_after: None,
            effects: vec![],
            published,
            convergence: ConvergenceTracker::default(),
            summary,
            progress: Progress::default(),
            stuck_reason: None,
            takeover,
            has_solved: false,
            must_evict: false,
            run_costs: RunCostEstimator::default(),
            can_expedite: false,
            setup: PendingSetup::None,
            log,
            feed: PendingFeed::default(),
            queries: PendingQueries::default(),
            verification: VerificationState::new(&stream, rng),
            certification: validators
                .map(|names| CertificationState::new(names, stream.swarm_agreement)),
            corrections: Corrections::default(),
            latencies: Latencies::default(),
            eviction: EvictionState::new(now, config),
            expiry_check: None,
            readers: vec![],

            x_cache: XCache::default(),
            stop_waiters: vec![],
            is_attached,
            memory_bytes: solve.memory_bytes(),
            reported_bytes: solve.memory_bytes(),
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
            Input::Updates { updates, reply_to, .. } if updates.is_empty() => {
                self.on_empty_batch(reply_to)
            }
            Input::Updates { updates, span, reply_to } => self.on_updates(updates, span, reply_to),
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
            Input::Stop { reason, reply_to } => self.on_stop(reason, reply_to),
            Input::Certificate(request) => self.on_certificate_request(request),
            Input::Coordinator(message) => self.on_coordinator_message(message),
            Input::Outdated(outdated_ms) => self.mark_outdated(outdated_ms),
            Input::Evict => self.on_evict(),
            Input::TimerFired(Timer::Deadline) => self.request_end(self.duration_limit().1),
            Input::TimerFired(Timer::Heartbeat) => self.on_heartbeat_timer(),
            Input::TimerFired(Timer::IdleCheck) => self.on_idle_check(),
            Input::TimerFired(Timer::Linger) => self.request_end(EndReason::SubscriberDisconnected),
            Input::TimerFired(Timer::StoreRetry) => self.retry_store(),
            Input::TimerFired(Timer::AgentExpiry) => unreachable!("it arrives as `ExpiryCheck`"),
            Input::ExpiryCheck(node) => self.on_expiry_check(node),
        }
        std::mem::take(&mut self.effects)
    }

    /// Takes back the emptied result of [`handle`](Self::handle), for the next call.
    pub fn reuse(&mut self, effects: Vec<Effect>) {
        self.effects = effects;
        self.effects.shrink_to(16);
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

    /// Takes the solver back from a worker after a time slice, and persists, acknowledges and
    /// publishes that slice's results.
    fn on_quantum_done(&mut self, result: Result<(Box<Solve>, QuantumReport), WorkerFailure>) {
        if self.has_ended() {
            return self.on_quantum_done_after_end(result);
        }

        let end_reason = match self.lifecycle {
            Lifecycle::Ending(reason) => Some(reason),
            _ => None,
        };
        let (solve, mut report) = match result {
            Ok(result) => result,
            Err(failure) => {
                self.lifecycle = Lifecycle::Lost;
                return self.end_with_failure(&failure, end_reason);
            }
        };
        if let Some(lane) = solve.unfinished_lane() {
            return self.run_quantum(solve, QuantumInput::default(), lane, Workload::Other);
        }

        let outcome = report.outcome.take();
        let elapsed = report.elapsed;
        self.apply_quantum_report(solve, report, end_reason.is_some());
        // Copying `x` for readers can be slow, so send the acknowledgements and frames first.
        self.effects.push(Effect::Enqueue(Box::new(Input::QuantumPublished {
            outcome,
            end_reason,
            elapsed,
        })));
    }

    fn on_quantum_published(
        &mut self,
        outcome: Option<Outcome>,
        end_reason: Option<EndReason>,
        elapsed: Duration,
    ) {
        self.verify_if_due(elapsed);
        match (outcome, end_reason) {
            (None | Some(Outcome::Converged { .. }), None) if self.must_evict => self.evict_now(),
            (Some(Outcome::Converged { .. }), None) if self.stream.live => {
                self.publish_solved();
                self.advance();
            }
            // Convergence does not end a live session, so use the end reason requested during the
            // quantum.
            (Some(Outcome::Converged { .. }), Some(reason)) if self.stream.live => self.end(reason),
            (Some(outcome), _) => self.end_with_outcome(outcome),
            (None, Some(reason)) => self.end(reason),
            (None, None) => self.advance(),
        }
    }

    fn apply_quantum_report(
        &mut self,
        mut solve: Box<Solve>,
        mut report: QuantumReport,
        is_ending: bool,
    ) {
        if report.is_replaced() {
            self.on_replaced(&mut solve, &report);
        }
        self.summary.labels.refresh(solve.solver().network(), &report.nodes);
        if let Some(checkpoint) = report.checkpoint.as_ref().filter(|_| report.has_grown) {
            self.send_replica(checkpoint, ToCoordinator::Replaced);
        }
        if let Some(job) = solve.take_setup_job() {
            self.start_setup(job);
        }

        self.forward_to_coordinator(&report.updates);
        let had_missed_feed_updates = self.stream.has_missed_feed_updates();
        self.persist(&mut report);
        if self.stream.has_missed_feed_updates() && !had_missed_feed_updates {
            // The state that subscribers have is not marked, and a gap alone does not change it.
            solve.request_publish();
        }

        self.summary.refresh(&solve);
        self.report_memory(solve.memory_bytes() + self.auxiliary_bytes());
        self.published.system_version = solve.system_version();
        let iterations = solve.solver().iterations().saturating_sub(self.progress.iteration);
        self.progress.iteration = solve.solver().iterations();
        self.progress.settled_version = solve.settled_version();
        self.run_costs.record(solve.flops() - self.progress.flops, solve.solver().is_settled());
        self.progress.flops = solve.flops();
        // An early update can make the solver live before its cold solve has finished.
        self.has_solved |= solve.solver().is_settled();
        let growth_means_divergence = solve.solver().state().growth_means_divergence;
        self.lifecycle = Lifecycle::Local(solve);

        if report.accepted.updates > 0 {
            self.schedule_expiry_check();
        }
        self.observe(&report, growth_means_divergence);
        self.complete_queries(&mut report, is_ending);
        self.measure_quantum(iterations, report.accepted.updates, &report.reports);
        self.measure_agents(&report);

        let mut bodies: Vec<FrameBody> = self.complete_updates(&mut report).into_iter().collect();
        bodies.append(&mut self.feed.errors);
        for report in report.reports {
            let signal = self.convergence_signal(&report);
            let correction = match &report {
                Report::Switched { switch, iteration, .. } => {
                    self.switch_correction_frame(switch, *iteration)
                }
                _ => None,
            };
            bodies.extend(self.report_frame(report));
            bodies.extend(correction);
            bodies.extend(signal);
        }
        self.verification.count_corrections(&bodies);
        self.publish(bodies);
    }

    /// Sends the solve to a worker with the pending updates, queries, setup and correction. Does
    /// nothing unless the session holds the solve.
    fn request_quantum(&mut self) {
        self.x_cache.invalidate();
        let Some(mut solve) = self.lifecycle.take_solve() else { return };
        solve.pause_at(self.verification.pause_iteration(solve.solver().iterations()));
        if !solve.is_retired() {
            let step_bytes = solve.solver().next().map_or(0, |next| next.bytes);
            self.report_memory(solve.memory_bytes() + step_bytes + self.auxiliary_bytes());
        }

        // Queries that arrived before a replacement must see the old system.
        let must_wait =
            self.log.is_replacement_next() && self.queries.has_ready(self.log.batches_dispatched());
        let mut updates = if must_wait { vec![] } else { self.log.dispatch() };
        let growth = solve.growth_work(&updates);
        let mut lane = solve.lane().max(growth.map_or(Lane::Short, scheduling::lane_for_step));
        for SourcedUpdate { content, allowance, .. } in &mut updates {
            let UpdateContent::Replacement(replacement) = content else { continue };
            self.budget_replacement(replacement, allowance);
            lane = lane.max(scheduling::lane_for_step(replacement.work()));
        }

        // The indices of later queries can be checked only once the new n is known.
        let may_resize = growth.is_some() || updates.iter().any(SourcedUpdate::is_replacement);
        let queries = if may_resize {
            vec![]
        } else {
            self.queries.take(
                self.log.batches_dispatched(),
                self.summary.unknowns,
                &mut self.effects,
            )
        };
        let correction = self.corrections.take(&solve, self.uptime());
        let lane = lane.max(scheduling::lane_for_step(solve.query_work(&queries)));

        let setup = self.setup.take_finished();
        let mut recording = self.log.recording();
        recording.updates |= self.certification.is_some();
        let has_other_work = setup.is_some() || correction.is_some() || recording.checkpoint;
        let workload = if self.stream.live && !has_other_work && !may_resize {
            request_workload(&solve, &updates, &queries)
        } else {
            Workload::Other
        };
        let (lane, task) = match (self.run_costs.lane(lane, workload), solve.stage()) {
            (Lane::Heavy, Stage::Setup) if solve.lane() == Lane::Heavy => {
                (Lane::Setup, WorkerTask::Setup)
            }
            (lane, _) => (lane, WorkerTask::Iterations),
        };

        self.lifecycle.mark_on_worker(task);
        let is_awaited = workload != Workload::Other || !queries.is_empty();
        let now = self.now;
        let agents = self.agent_rules();
        let input = QuantumInput { now, updates, agents, queries, setup, correction, recording };
        self.run_quantum(solve, input, lane, workload);
        if is_awaited {
            self.expedite();
        }
    }

    /// Moves the current quantum ahead in its queue, at most once.
    fn expedite(&mut self) {
        if std::mem::take(&mut self.can_expedite) && self.lifecycle.is_on_worker() {
            self.effects.push(Effect::Expedite);
        }
    }

    fn run_quantum(
        &mut self,
        solve: Box<Solve>,
        input: QuantumInput,
        lane: Lane,
        workload: Workload,
    ) {
        self.can_expedite = matches!(lane, Lane::Short | Lane::Heavy);
        // The queue stays bounded: each session has at most one quantum in flight.
        self.effects.push(Effect::RunQuantum(Box::new(Quantum {
            session: self.id,
            solve,
            input,
            lane,
            budget: scheduling::fair_share(self.limits.quantum, lane, workload),
            pending_edits: self.log.pending_edits_gauge(),
            requested_at: self.now,
            cancel: self.cancel.clone(),
        })));
    }

    /// Replies to clients that are waiting for the solution, and sends the solver to a worker for
    /// another time slice if any work remains.
    fn advance(&mut self) {
        self.serve_readers();
        self.advance_certification();
        self.queue_expiries();
        let Lifecycle::Local(solve) = &self.lifecycle else { return };
        let has_requests = !self.log.is_empty() || !self.queries.is_empty();
        let is_due =
            self.setup.is_finished() || self.corrections.is_due() || self.log.needs_checkpoint();
        let may_step = solve.has_work() && !self.verification.is_awaited();
        if may_step || has_requests || is_due {
            self.request_quantum();
        }
    }

    /// Returns the time since the session was first opened, including the time before any restore.
    /// It stops advancing when the session ends.
    fn uptime(&self) -> Duration {
        self.ended_after.unwrap_or_else(|| self.age + self.now.since(self.opened))
    }

    /// Returns the current wall-clock time, or the time at which the session ended.
    fn wall_time(&self) -> Timestamp {
        self.wall_time_at_age(self.uptime())
    }

    fn wall_time_at_age(&self, age: Duration) -> Timestamp {
        let age = i64::try_from(age.as_micros()).unwrap_or(i64::MAX);
        Timestamp { unix_microseconds: self.opened_at.unix_microseconds.saturating_add(age) }
    }

    /// Returns the session's maximum duration and the end reason that applies when it is reached.
    fn duration_limit(&self) -> (Duration, EndReason) {
        let max_duration = self.limits.max_duration;
        match self
            .stream
            .time_budget
            .filter(|&budget| budget <= max_duration || self.stream.is_long_lived())
        {
            Some(budget) => (budget, EndReason::TimeBudget),
            None => (max_duration, EndReason::Expired),
        }
    }

    /// Returns the time after which the session ends even if it is in use.
    fn remaining_lifetime(&self) -> Option<Duration> {
        let is_limited = !self.stream.is_long_lived() || self.stream.time_budget.is_some();
        is_limited.then(|| self.duration_limit().0.saturating_sub(self.uptime()))
    }

    fn memory_usage_mb(&self) -> f64 {
        self.memory_bytes as f64 / 1e6
    }

    /// Returns the memory used apart from the solve: setups, checkpoints in flight and the
    /// coordinator's replica.
    fn auxiliary_bytes(&self) -> u64 {
        let replica_bytes = self.coordinator_bytes(self.summary.unknowns, self.summary.nonzeros);
        self.setup.bytes()
            + self.log.memory_bytes()
            + replica_bytes
            // The publisher has a copy too.
 + 2 * self.summary.labels.memory_bytes()
    }

    /// Reports memory usage to the directory, before an allocation and after a release. Small
    /// decreases are not reported, because they occur with every quantum.
    fn report_memory(&mut self, memory_bytes: u64) {
        self.memory_bytes = memory_bytes;
        let freed = self.reported_bytes.saturating_sub(memory_bytes);
        let is_negligible = freed <= (self.reported_bytes / 4).min(MAX_UNREPORTED_FREED_BYTES);
        if memory_bytes > self.reported_bytes || !is_negligible {
            self.reported_bytes = memory_bytes;
            self.effects.push(Effect::MemoryChanged(memory_bytes));
        }
    }

    /// Recomputes and reports memory usage if the session is running and no worker holds the solve.
    fn refresh_memory(&mut self) {
        if let Lifecycle::Local(solve) = &self.lifecycle {
            self.report_memory(solve.memory_bytes() + self.auxiliary_bytes());
        }
    }

    fn publish(&mut self, bodies: Vec<FrameBody>) {
        if bodies.is_empty() {
            return;
        }
        for _ in bodies.iter().filter(|body| !matches!(body, FrameBody::Estimates(_))) {
            self.published.sequence = self.published.sequence.next();
            self.published.published_at = self.now;
        }
        let system_version = self.published.system_version;
        self.effects.push(Effect::Publish { system_version, bodies });
    }

    fn record(&mut self, event: Event) {
        self.effects.push(Effect::Record(event));
    }
}

/// Classifies a time slice whose only inputs are `updates` and `queries`.
fn request_workload(solve: &Solve, updates: &[SourcedUpdate], queries: &[Query]) -> Workload {
    // The number of entries that a withdrawal changes is not known in advance.
    let withdraws =
        |update: &SourcedUpdate| update.content.as_report().is_some_and(|report| report.withdraws);
    let has_only_probes = queries.iter().all(|query| matches!(query, Query::Probes(_)));
    if solve.has_work() || !has_only_probes || updates.iter().any(withdraws) {
        return Workload::Other;
    }
    let order = solve.solver().order();
    let nonzeros = solve.solver().nonzeros();
    let edits: usize = updates.iter().map(|update| update.edits().max(1)).sum();
    let probed = solve.query_work(queries).nonzeros;
    Workload::Requests { entries: (order + nonzeros) as u64, edits: edits as u64, probed }
}

#[cfg(test)]
mod tests;

//! The session actor: passes messages to the state machine in `state` and performs the resulting
//! effects in order.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use actix::{
    Actor, ActorFutureExt, AsyncContext, Context, Handler, Message, Recipient, SpawnHandle,
    WrapFuture,
};
use tokio::sync::oneshot;
use weir_policy::durability::{Durability, StoreActivity};
use weir_policy::ids::{SessionId, SubscriptionId, WorkerId};
use weir_policy::scheduling::{InlineBudget, Lane, QueueLength};
use weir_protocol::stream::frame::EndReason;
use weir_runtime::cancellable::Cancellable;
use weir_runtime::config::NodeConfig;
use weir_runtime::environment::Environment;
use weir_runtime::moment::Moment;
use weir_runtime::seeded_bug::SeededBug;
use weir_runtime::watched::Watched;
use weir_solver::CancelToken;
use weir_solver::advanced::SetupJob;
use weir_stream::publisher::Publisher;

use crate::effect::{Effect, Input, Reachability, ResidualSamples, Timer};
use crate::error::NodeError;
use crate::labels;
use crate::messages::{
    ApplyFeed, ApplyUpdates, Ask, Challenge, DeleteStored, DepartedWorkDone, DriftDetected, Evict,
    EvictionRequested, Expedite, FromCoordinator, MakeRoom, Observe, Outdated, OverQuota, Persist,
    PersistDone, QuantumDone, RequestCertificate, RoomMade, RunQuantum, RunSetup, SessionEnded,
    SessionGauges, SessionIdleChanged, SessionMemoryChanged, SessionSeed, SetupDone, StaleSince,
    StopSession, StoreWrite, Subscribe, SubscriberGone, ToCoordinator, Verify, WritesQueued,
};
use crate::quantum_run::QuantumRun;
use crate::seeded_bugs::SeededBugs;
use crate::solve::Quantum;
use crate::state::{SessionContext, State};
use crate::timer::run_later;
use crate::update_log::MAX_PENDING_EDITS;
use crate::watchdog::SubscriberWatchdog;
use crate::write_queue::WriteQueue;

/// A session's connections to the other actors of its node.
pub struct SessionLinks {
    /// The ID under which quanta on the session's own thread are recorded.
    pub inline: WorkerId,
    /// Shared by all sessions of that thread.
    pub inline_budget: InlineBudget,
    pub queue: Recipient<RunQuantum>,
    pub expedite: Recipient<Expedite>,
    pub setups: Recipient<RunSetup>,
    pub ended: Recipient<SessionEnded>,
    pub memory_changed: Recipient<SessionMemoryChanged>,
    pub make_room: Recipient<MakeRoom>,
    pub departed_work_done: Recipient<DepartedWorkDone>,
    pub idle_changed: Recipient<SessionIdleChanged>,
    pub eviction_requested: Recipient<EvictionRequested>,
    pub verify: Recipient<Verify>,
    pub observe: Recipient<Observe>,
    /// Where the session sends its checkpoints and updates to be persisted; `None` if it is not
    /// persisted.
    pub store: Option<StoreLink>,
    /// The actor that gets the session's solutions signed by a quorum of validators; `None` if the
    /// session is not certified.
    pub coordinator: Option<Recipient<ToCoordinator>>,
    /// Set when the session leaves this node by eviction or takeover, so that lookups stop
    /// returning it. Shared with its [`SessionHandle`](crate::handle::SessionHandle).
    pub has_departed: Arc<AtomicBool>,
    pub stale_since: StaleSince,
    pub gauges: Arc<SessionGauges>,
}

/// The mailboxes through which a session persists and deletes its records, with the durability
/// setting and a way to detect a stalled store.
pub struct StoreLink {
    pub writes: WriteQueue,
    pub queued: Recipient<WritesQueued>,
    pub delete: Recipient<DeleteStored>,
    pub durability: Durability,
    pub store_activity: StoreActivity,
    pub admits_updates: Box<AdmitsUpdates>,
}

/// Returns whether the state of the store lets a session receive updates at the given time.
pub type AdmitsUpdates = dyn Fn(SessionId, Moment) -> bool + Send;

/// The actor that owns one session's state, timers and frame stream.
pub struct Session {
    id: SessionId,
    environment: Environment,
    stall_timeout: Duration,
    /// Tells the watchdogs of the subscribers that the node is shutting down.
    is_draining: Arc<Watched<bool>>,
    links: SessionLinks,
    state: State,
    publisher: Publisher,
    /// The updates that have been taken from the mailbox, and that precede any other input.
    waiting_updates: Vec<ApplyUpdates>,
    timers: BTreeMap<Timer, SpawnHandle>,
    seeded_bugs: SeededBugs,
}

/// Session → Session: dispatches the waiting updates, after the messages that are already in the mailbox.
///
/// A busy event loop reads many requests in one turn. Solving and publishing each on its own would keep it behind.
#[derive(Message)]
#[rtype(result = "()")]
struct DispatchUpdates;

impl Session {
    pub fn new(
        mut seed: SessionSeed,
        environment: Environment,
        config: &NodeConfig,
        links: SessionLinks,
    ) -> Self {
        let mut seeded_bugs = SeededBugs::new(&environment);
        if cfg!(debug_assertions) {
            seeded_bugs.filter_seed(&mut seed, environment.clock.wall());
        }

        let id = seed.session;
        let mut publisher =
            Publisher::new(id, seed.stream.name, environment.clone(), config.max_history_bytes);
        if let Some(restored) = &seed.restored {
            publisher.resume_after(restored.initial_sequence, restored.final_sequence);
        }

        let keys = links.coordinator.as_ref().and(environment.keys.as_ref());
        let validators = keys.map(|keys| keys.validators.all().iter());
        let context = SessionContext {
            now: environment.clock.now(),
            wall: environment.clock.wall(),
            config,
            durability: links.store.as_ref().map(|store| store.durability),
            store_activity: links
                .store
                .as_ref()
                .map_or_else(StoreActivity::default, |store| store.store_activity.clone()),
            validators: validators.map(|all| all.map(|info| info.name.clone()).collect()),
            rng: environment.entropy.stream(&format!("checks of {id}")),
            outlives_failures: if seed.restored.is_some() || seed.imported.is_some() {
                !environment.has_seeded_bug(SeededBug::EndsRestoredSession)
            } else {
                seed.stream.is_persistent()
            },
        };

        Self {
            id,
            stall_timeout: config.stall_timeout,
            is_draining: Arc::default(),
            links,
            state: State::new(seed, context),
            publisher,
            waiting_updates: vec![],
            timers: BTreeMap::new(),
            seeded_bugs,
            environment,
        }
    }

    /// Handles an input, after the updates that have arrived before it.
    fn dispatch(&mut self, input: Input, ctx: &mut Context<Self>) {
        self.dispatch_updates(ctx);
        self.run_state_machine(input, ctx);
    }

    fn dispatch_updates(&mut self, ctx: &mut Context<Self>) {
        if self.waiting_updates.len() > 1 {
            let requests = std::mem::take(&mut self.waiting_updates);
            self.run_state_machine(Input::WaitingUpdates(requests), ctx);
        } else if let Some(ApplyUpdates { updates, span, reply_to }) = self.waiting_updates.pop() {
            self.run_state_machine(Input::Updates { updates, span, reply_to }, ctx);
        }
    }

    /// Feeds an input to the state machine and performs its effects, then does the same for any
    /// follow-up inputs.
    fn run_state_machine(&mut self, input: Input, ctx: &mut Context<Self>) {
        self.environment.recorder.trace(self.id, || labels::of_input(&input));
        if matches!(input, Input::Updates { .. } | Input::WaitingUpdates(_) | Input::Feed(_)) {
            let clock = &self.environment.clock;
            self.state.set_node_time(clock.now(), clock.wall());
        }

        // The first input bypasses the queue, which then allocates only for follow-up inputs.
        let mut first = Some(input);
        let mut inputs = VecDeque::new();
        if cfg!(debug_assertions)
            && let Some(input) = first.take()
        {
            inputs.extend(self.seeded_bugs.filter_input(input));
        }

        while let Some(input) = first.take().or_else(|| inputs.pop_front()) {
            let mut effects = self.state.handle(input, self.environment.clock.now());
            if cfg!(debug_assertions) {
                effects = self.seeded_bugs.filter_effects(effects);
            }
            for effect in effects.drain(..) {
                inputs.extend(self.perform(effect, ctx));
            }
            self.state.reuse(effects);
            inputs.extend(self.seeded_bugs.pop_premature());
        }

        self.links.stale_since.set(self.state.stale_since());
        self.state.update_gauges(&self.links.gauges);
    }

    /// Carries out one action that the session's state machine requested, such as publishing frames
    /// or setting a timer. Returns a follow-up input, if any, to be handled after the remaining
    /// effects.
    fn perform(&mut self, effect: Effect, ctx: &mut Context<Self>) -> Option<Input> {
        let session = self.id;
        self.environment.recorder.trace(session, || labels::of_effect(&effect));

        match effect {
            Effect::Publish { system_version, frames } => {
                self.publisher.publish(system_version, frames);
            }
            Effect::Subscribe { subscription, subscribe } => {
                self.subscribe(subscription, subscribe, ctx)
            }
            Effect::Unsubscribe(subscription) => self.publisher.unsubscribe(subscription),
            Effect::RunQuantum(quantum) => return self.run_quantum(quantum, ctx),
            Effect::Expedite => self.links.expedite.do_send(Expedite(session)),
            Effect::RunSetup(job, cancel) => self.run_setup(job, cancel, ctx),
            Effect::Persist { ticket, record } => self.persist(ticket, record, ctx),
            Effect::DeleteStored => {
                if let Some(store) = &self.links.store {
                    store.delete.do_send(DeleteStored(session));
                }
            }
            Effect::Verify(challenge) => self.verify(challenge, ctx),
            Effect::Observe(samples) => self.observe(samples, ctx),
            Effect::Certify(message) => self.certify(message),
            Effect::MemoryChanged(memory_bytes) => {
                self.links.memory_changed.do_send(SessionMemoryChanged { session, memory_bytes });
            }
            Effect::MakeRoom(demand) => self.links.make_room.do_send(MakeRoom { session, demand }),
            Effect::DeferFeed(follower, position) => drop(follower.send(position)),
            Effect::DepartedWorkDone => {
                self.links.departed_work_done.do_send(DepartedWorkDone(session))
            }
            Effect::IdleChanged { is_idle } => {
                self.links.idle_changed.do_send(SessionIdleChanged { session, is_idle });
            }
            Effect::RequestEviction => {
                self.links.eviction_requested.do_send(EvictionRequested(session))
            }
            Effect::MarkDeparted => self.links.has_departed.store(true, Ordering::Relaxed),
            Effect::Ended(ended) => self.links.ended.do_send(ended),
            Effect::Record(event) => self.environment.recorder.record(event),
            Effect::SetTimer(timer, after) => self.set_timer(timer, after, ctx),
            Effect::CancelTimer(timer) => self.cancel_timer(timer, ctx),
            Effect::CancelAllTimers => self.cancel_all_timers(ctx),
            // A failed send only means that the caller has disconnected.
            Effect::ReplyToUpdates(reply_to, result) => drop(reply_to.send(result)),
            Effect::ReplyToQuery(reply_to, result) => drop(reply_to.send(result)),
            Effect::ReplyToStop(reply_to) => drop(reply_to.send(())),
            Effect::Enqueue(input) => return Some(*input),
        }
        None
    }

    fn subscribe(
        &mut self,
        subscription: SubscriptionId,
        subscribe: Subscribe,
        ctx: &mut Context<Self>,
    ) {
        let Subscribe { subscriber, audience, follow, from } = subscribe;
        let monitor = subscriber.monitor();
        let gone = ctx.address().recipient();
        let is_draining = Arc::clone(&self.is_draining);
        let watchdog =
            SubscriberWatchdog { session: self.id, subscription, monitor, gone, is_draining };
        actix_rt::spawn(watchdog.run(self.environment.clone(), self.stall_timeout));
        self.publisher.subscribe(subscription, subscriber, audience, follow, from);
    }

    /// Sends a quantum to the workers, or runs it inline. Returns its result if it is complete.
    fn run_quantum(&mut self, mut quantum: Box<Quantum>, ctx: &mut Context<Self>) -> Option<Input> {
        quantum.solve.follow(self.publisher.followed_entries());
        if quantum.lane == Lane::Inline {
            if self.links.inline_budget.allows(self.uptime()) {
                return self.run_inline(*quantum, ctx);
            }
            quantum.lane = Lane::Brief;
        }

        let scope = Arc::clone(self.environment.recorder.scope());
        let run = RunQuantum { quantum, scope, reply_to: ctx.address().recipient() };
        self.links.queue.do_send(run);
        None
    }

    fn run_setup(&self, job: Box<SetupJob>, cancel: CancelToken, ctx: &mut Context<Self>) {
        self.links.setups.do_send(RunSetup {
            session: self.id,
            job,
            scope: Arc::clone(self.environment.recorder.scope()),
            requested_at: self.environment.clock.now(),
            cancel,
            reply_to: ctx.address().recipient(),
        });
    }

    fn persist(&self, ticket: u64, record: StoreWrite, ctx: &mut Context<Self>) {
        let Some(store) = &self.links.store else { return };
        let reply_to = ctx.address().recipient();
        if store.writes.push(Persist { session: self.id, record, ticket, reply_to }) {
            store.queued.do_send(WritesQueued);
        }
    }

    fn verify(&mut self, challenge: Challenge, ctx: &mut Context<Self>) {
        let verify = Verify { session: ctx.address().recipient(), challenge };
        let verification = self.links.verify.send(verify).into_actor(self);
        ctx.spawn(verification.map(|reply, session, ctx| {
            session.dispatch(Input::Verified(reply.ok().and_then(Result::ok)), ctx);
        }));
    }

    fn observe(&self, samples: ResidualSamples, ctx: &mut Context<Self>) {
        let ResidualSamples { states, growth_means_divergence, residual_gap, is_new_run } = samples;
        self.links.observe.do_send(Observe {
            session: self.id,
            states,
            growth_means_divergence,
            residual_gap,
            is_new_run,
            reply_to: ctx.address().recipient(),
        });
    }

    fn certify(&self, message: ToCoordinator) {
        match (&self.links.coordinator, message) {
            (Some(coordinator), message) => coordinator.do_send(message),
            (None, ToCoordinator::Request(request, ..)) => {
                drop(request.reply_to.send(Err(NodeError::NotCertified)))
            }
            (None, _) => {}
        }
    }

    fn set_timer(&mut self, timer: Timer, after: Duration, ctx: &mut Context<Self>) {
        let handle = run_later(ctx, &self.environment.clock, after, move |session, ctx| {
            session.timers.remove(&timer);
            session.dispatch(session.timer_input(timer), ctx);
        });
        if let Some(previous) = self.timers.insert(timer, handle) {
            ctx.cancel_future(previous);
        }
    }

    fn cancel_timer(&mut self, timer: Timer, ctx: &mut Context<Self>) {
        if let Some(handle) = self.timers.remove(&timer) {
            ctx.cancel_future(handle);
        }
    }

    /// Cancels the pending timers, which would keep the actor alive after its last handle is gone.
    fn cancel_all_timers(&mut self, ctx: &mut Context<Self>) {
        for handle in std::mem::take(&mut self.timers).into_values() {
            ctx.cancel_future(handle);
        }
    }

    fn timer_input(&self, timer: Timer) -> Input {
        if timer != Timer::AgentExpiry {
            return Input::TimerFired(timer);
        }

        let now = self.environment.clock.now();
        let store = self.links.store.as_ref();
        if store.is_none_or(|store| (store.admits_updates)(self.id, now)) {
            Input::ExpiryCheck(Reachability::Reachable)
        } else {
            Input::ExpiryCheck(Reachability::Unreachable)
        }
    }

    /// Returns the time on the node's clock.
    fn uptime(&self) -> Duration {
        self.environment.clock.now().since(Moment::default())
    }

    /// Runs a quantum at once. In a simulation, its result arrives after the charged time instead.
    fn run_inline(&self, quantum: Quantum, ctx: &mut Context<Self>) -> Option<Input> {
        let environment = &self.environment;
        let started = self.uptime();
        let (run, stopwatch) =
            QuantumRun::new(quantum, self.links.inline, QueueLength::default(), environment);
        self.links.inline_budget.charge(started, stopwatch.elapsed());

        let finish = |Environment { recorder, .. }: &Environment| {
            Input::QuantumDone(run.finish(recorder, recorder.scope()).result)
        };
        let Some(cpu) = &environment.cpu else { return Some(finish(environment)) };
        run_later(
            ctx,
            &environment.clock,
            cpu.run_inline(stopwatch.charged_time()),
            |session, ctx| session.dispatch(finish(&session.environment), ctx),
        );
        None
    }
}

impl Actor for Session {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        self.dispatch(Input::Started, ctx);
    }
}

impl Handler<ApplyUpdates> for Session {
    type Result = ();

    fn handle(&mut self, request: ApplyUpdates, ctx: &mut Self::Context) {
        if self.environment.should_fill_queues() && self.state.update_rejection().is_none() {
            let full = NodeError::TooManyPending {
                pending: MAX_PENDING_EDITS,
                max_pending: MAX_PENDING_EDITS,
            };
            // A failed send only means that the caller has disconnected.
            return drop(request.reply_to.send(Err(full)));
        }

        if self.waiting_updates.is_empty() {
            ctx.notify(DispatchUpdates);
        }
        self.waiting_updates.push(request);
    }
}

impl Handler<DispatchUpdates> for Session {
    type Result = ();

    fn handle(&mut self, _: DispatchUpdates, ctx: &mut Self::Context) {
        self.dispatch_updates(ctx);
    }
}

impl Handler<StopSession> for Session {
    type Result = Cancellable<()>;

    fn handle(
        &mut self,
        StopSession(reason): StopSession,
        ctx: &mut Self::Context,
    ) -> Self::Result {
        if reason == EndReason::Draining {
            self.is_draining.replace(true);
        }

        let (reply_to, stopped) = oneshot::channel();
        self.dispatch(Input::Stop { reason, reply_to }, ctx);
        Cancellable::new(async move {
            // The sender is dropped without a reply only if the session itself is gone.
            let _ = stopped.await;
        })
    }
}

/// Implements `Handler` for messages that map directly to an `Input`.
macro_rules! inputs {
    ($($message:ident: $pattern:pat => $input:expr;)*) => {$(
        impl Handler<$message> for Session {
            type Result = ();

            fn handle(&mut self, $pattern: $message, ctx: &mut Self::Context) {
                self.dispatch($input, ctx);
            }
        }
    )*};
}
inputs! {
    Ask: Ask { query, reply_to } => Input::Query { query, reply_to };
    QuantumDone: done => Input::QuantumDone(done.result);
    SetupDone: done => Input::SetupDone(done.finished);
    PersistDone: PersistDone { ticket, result } => Input::PersistDone { ticket, result };
    DriftDetected: DriftDetected(drift) => Input::DriftDetected(drift);
    Subscribe: subscribe => Input::Subscribe(subscribe);
    SubscriberGone: gone => Input::SubscriberGone(gone.subscription, gone.cause);
    RequestCertificate: request => Input::Certificate(request);
    FromCoordinator: message => Input::Coordinator(message);
    ApplyFeed: request => Input::Feed(request);
    Outdated: Outdated(outdated_ms) => Input::Outdated(outdated_ms);
    OverQuota: OverQuota(error) => Input::OverQuota(error);
    RoomMade: RoomMade(result) => Input::RoomMade(result);
    Evict: _ => Input::Evict;
}

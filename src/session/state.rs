//! What a session does. [`State::on`] takes an input and gives effects, which the actor carries out in their order.
//! It knows no clock, no actor and no I/O: each input comes with its moment.
//!
//! The life of a session is [`Life`]: its solve is here, or with a worker, or it has ended. The life of a change is told
//! in `log`.

mod certifying;
mod changes;
mod checks;
mod corrections;
mod ending;
mod feeds;
mod frames;
mod life;
mod listeners;
mod parking;
mod questions;
mod reading;
mod set_up;
mod summary;

use std::time::Duration;

use rand_chacha::ChaCha8Rng;
use tokio::sync::oneshot;
use weir_solver::CancelToken;
use weir_solver::advanced::{Outcome, SolverExt};

use crate::ids::{FrameSequence, SessionId, SystemVersion};
use crate::policy::access::Tenant;
use crate::policy::convergence::Convergence;
use crate::policy::durability::{self, AtWork, Durability};
use crate::policy::epochs::EpochHistory;
use crate::policy::scheduling::{Demand, INLINE_QUANTUM, Lane, RunLength};
use crate::protocol::frame::{EndReason, FrameBody};
use crate::protocol::record::Checkpoint;
use crate::protocol::stream_options::StreamOptions;
use crate::protocol::timestamp::Timestamp;
use crate::protocol::warning::Warning;
use crate::runtime::config::NodeConfig;
use crate::runtime::event::Event;
use crate::runtime::moment::Moment;
use crate::session::effect::{Alarm, Effect, Input, Newcomer};
use crate::session::log::Log;
use crate::session::messages::{Restored, SessionSeed, Subscribe};
use crate::session::solve::{
    Quantum, QuantumInput, QuantumReport, Report, Solve, SourcedDelta, Stage, WorkerFailure,
};
use crate::session::state::feeds::PendingFeed;

use certifying::Certifying;
use checks::Checks;
use corrections::Corrections;
use life::{AwayFor, Life};
use parking::Parking;
use questions::PendingQuestions;
use reading::{PresentState, Reader};
use set_up::PendingSetUp;
use summary::Summary;

/// Memory that a session may have given back without telling, where that is less than a quarter of it.
const GIVEN_BACK_UNTOLD_MAX: u64 = 1 << 20;
/// States in a row below the threshold that count as converged.
const CONSECUTIVE_STATES: u64 = 1;

/// A session without its surroundings.
pub struct State {
    id: SessionId,
    tenant: Tenant,
    epochs: EpochHistory,
    limits: Limits,
    stream: StreamOptions,
    /// That of the present input.
    now: Moment,
    opened: Moment,
    opened_at: Timestamp,
    /// How old it was when it was opened here.
    age: Duration,
    ended_after: Option<Duration>,
    life: Life,
    effects: Vec<Effect>,
    told: Told,
    summary: Summary,
    progress: Progress,
    convergence: Convergence,
    /// What keeps the present system from being solved, as it was told.
    stuck: Option<String>,
    /// Since it was opened or has come back from the store.
    has_solved: bool,
    /// The node has no memory for it. It leaves for the store when its solve is back.
    must_leave: bool,
    runs: RunLength,
    set_up: PendingSetUp,
    log: Log,
    feed: PendingFeed,
    questions: PendingQuestions,
    checks: Checks,
    certifying: Option<Certifying>,
    corrections: Corrections,
    parking: Parking,
    readers: Vec<Reader>,
    newcomers: Vec<Newcomer>,
    present: PresentState,
    stoppers: Vec<oneshot::Sender<()>>,
    /// A session that was opened for a listener ends when the last one leaves.
    is_attached: bool,
    memory_bytes: u64,
    /// As the directory has it.
    told_bytes: u64,
    /// Tells workers that nobody wants what they make any more.
    unwanted: CancelToken,
    opening: Option<Box<Opening>>,
}

struct Limits {
    heartbeat_interval: Duration,
    quantum: Duration,
    duration_max: Duration,
    /// How long it stays when its last listener has gone, and when it was restored.
    linger: Duration,
    restart_linger: Duration,
}

/// What its listeners were told.
#[derive(Debug, Default)]
struct Told {
    sequence: FrameSequence,
    system_version: SystemVersion,
    at: Moment,
    listeners: usize,
    subscriptions: u64,
    /// One was cut off, and nobody has come since.
    is_listener_awaited: bool,
    /// The staleness marker of heartbeats.
    outdated_ms: Option<u32>,
}

#[derive(Debug, Clone, Copy, Default)]
struct Progress {
    iteration: u64,
    settled_version: Option<SystemVersion>,
    rate: Option<f64>,
    states_below_threshold: u64,
    flops: u64,
}

/// What it begins with.
struct Opening {
    warnings: Vec<Warning>,
    listener: Option<Subscribe>,
    /// To be kept as soon as it starts.
    checkpoint: Option<Box<Checkpoint>>,
    restored: Option<Restored>,
}

/// What a session may learn of its surroundings when it opens.
pub struct Circumstances<'a> {
    pub now: Moment,
    pub wall: Timestamp,
    pub config: &'a NodeConfig,
    /// How much is kept of a live session; none where nothing is.
    pub durability: Option<Durability>,
    pub at_work: AtWork,
    /// How many certify it; none where it has no coordinator.
    pub validators: Option<usize>,
    /// Draws for its checks.
    pub draws: ChaCha8Rng,
}

impl State {
    pub fn new(seed: SessionSeed, circumstances: Circumstances<'_>) -> Self {
        let Circumstances { now, wall, config, durability, at_work, validators, draws } =
            circumstances;
        let epochs = seed.epochs();
        let SessionSeed {
            session,
            tenant,
            mut solver,
            stream,
            warnings,
            listener,
            restored,
            checkpoint,
            solver_bytes_max,
        } = seed;
        let durability = durability.filter(|_| stream.live);
        let log = Log::new(durability, at_work, solver.options().clone());
        let log = if restored.is_some() { log.came_from_store() } else { log };
        // After the log has the options: the next node may have more room.
        solver.limit_memory(solver_bytes_max);
        let summary = Summary::of(&solver);
        let mut solver = *solver;
        let unwanted = CancelToken::new();
        solver.set_cancel_token(unwanted.clone());
        let solve = Solve::new(solver, stream.max_x_partial_entries, stream.update_every);
        let mut solve = if stream.verification_enabled { solve.checked() } else { solve };
        let (age, is_attached, opened_at) = match &restored {
            Some(restored) => (restored.age, restored.is_attached, restored.opened_at),
            None => (Duration::ZERO, listener.is_some(), wall),
        };
        let mut told = Told { at: now, ..Told::default() };
        let restored = restored.map(|mut restored| {
            let first = durability::first_number(restored.life);
            (told.sequence, told.system_version) = (FrameSequence(first), SystemVersion(first));
            let accepted = std::mem::take(&mut restored.accepted);
            solve.begin_from_version(
                SystemVersion(first),
                accepted,
                std::mem::take(&mut restored.reports),
            );
            *restored
        });
        let listener = listener.map(|listener| Subscribe {
            listener,
            include_solution: stream.include_solution,
            from: None,
        });
        Self {
            id: session,
            tenant,
            epochs,
            limits: Limits {
                heartbeat_interval: config.heartbeat_interval,
                quantum: config.quantum,
                duration_max: config.session_duration_max,
                linger: stream.linger.unwrap_or_default(),
                restart_linger: config.linger,
            },
            now,
            opened: now,
            opened_at,
            age,
            ended_after: None,
            effects: vec![],
            told,
            convergence: Convergence::new(summary.residual_threshold),
            summary,
            progress: Progress::default(),
            stuck: None,
            has_solved: false,
            must_leave: false,
            runs: RunLength::default(),
            set_up: PendingSetUp::None,
            log,
            feed: PendingFeed::default(),
            questions: PendingQuestions::default(),
            checks: Checks::of(&stream, draws),
            certifying: validators.map(Certifying::by),
            corrections: Corrections::default(),
            parking: Parking::new(now, config),
            readers: vec![],
            newcomers: vec![],
            present: PresentState::default(),
            stoppers: vec![],
            is_attached,
            memory_bytes: solve.memory_bytes(),
            told_bytes: solve.memory_bytes(),
            life: Life::Home(Box::new(solve)),
            unwanted,
            stream,
            opening: Some(Box::new(Opening { warnings, listener, checkpoint, restored })),
        }
    }

    /// What is to be done about an input, in this order.
    pub fn on(&mut self, input: Input, now: Moment) -> Vec<Effect> {
        self.now = now;
        match input {
            Input::Started => self.start(),
            Input::Changes { changes, sender } => self.take_changes(changes, sender),
            Input::Feed(apply) => self.take_feed(apply),
            Input::Question { question, asker } => self.take_question(question, asker),
            Input::Read { solves, reader } => self.take_reader(solves, reader),
            Input::QuantumDone(returned) => self.take_quantum(returned),
            Input::QuantumTold { outcome, ends, took } => self.go_on_after(outcome, ends, took),
            Input::SetUpDone(finished) => self.take_set_up(finished),
            Input::KeepDone { ticket, kept } => self.take_kept(ticket, kept),
            Input::Checked(verification) => self.take_check(verification),
            Input::DriftFound(drift) => self.take_drift(drift),
            Input::Subscribe(subscribe) => self.join(subscribe, true),
            Input::Joined(newcomer) => self.take_newcomer(newcomer),
            Input::ListenerGone(subscription, cause) => self.part(subscription, cause),
            Input::Stop { reason, stopper } => self.stop(reason, stopper),
            Input::Certificate(asked) => self.ask_coordinator(asked),
            Input::Coordinator(news) => self.hear_coordinator(news),
            Input::Outdated(outdated_ms) => self.mark_outdated(outdated_ms),
            Input::Park => self.park(),
            Input::Elapsed(Alarm::Limit) => self.end_soon(self.duration_limit().1),
            Input::Elapsed(Alarm::Heartbeat) => self.beat(),
            Input::Elapsed(Alarm::Idleness) => self.judge_idleness(),
            Input::Elapsed(Alarm::Linger) => self.end_soon(EndReason::SubscriberDisconnected),
            Input::Elapsed(Alarm::StoreRetry) => self.retry_store(),
        }
        std::mem::take(&mut self.effects)
    }

    fn start(&mut self) {
        let Some(opening) = self.opening.take() else { return };
        let Opening { mut warnings, listener, checkpoint, restored } = *opening;
        self.record(Event::SessionOpened {
            session: self.id,
            unknowns: self.summary.unknowns,
            nonzeros: self.summary.nonzeros,
            method: self.summary.method,
        });
        if let Some(warning) = self.lack_of_validators() {
            self.record(Event::ValidatorsMissing { session: self.id });
            warnings.push(warning);
        }
        self.announce_opening(warnings);
        if let Some(checkpoint) = checkpoint {
            self.begin_certifying(&checkpoint);
            self.keep_session(*checkpoint);
        }
        if let Some(restored) = restored {
            self.announce_restored(&restored);
        }
        if let Some(first) = listener {
            // It is there from the opening state on and needs no snapshot.
            self.join(first, false);
        }
        let left = self.duration_limit().0.saturating_sub(self.age);
        self.effects.push(Effect::Wake(Alarm::Limit, left));
        self.effects.push(Effect::Wake(Alarm::Heartbeat, self.limits.heartbeat_interval));
        self.watch_idleness();
        self.request_quantum();
    }

    /// The solve is back: what came of it is told.
    fn take_quantum(&mut self, returned: Result<(Box<Solve>, QuantumReport), WorkerFailure>) {
        if self.has_ended() {
            return self.take_home_after_the_end(returned);
        }
        let ends = match self.life {
            Life::Ending(reason) => Some(reason),
            _ => None,
        };
        let (solve, mut report) = match returned {
            Ok(returned) => returned,
            Err(failure) => {
                self.life = Life::Lost;
                return self.end_with_failure(&failure, ends);
            }
        };
        let (outcome, took) = (report.outcome.take(), report.took);
        self.take_home(solve, report, ends.is_some());
        // Reading `x` for others may take long, and nobody is to wait for that who waits for what was done.
        self.effects.push(Effect::Then(Box::new(Input::QuantumTold { outcome, ends, took })));
    }

    fn go_on_after(&mut self, outcome: Option<Outcome>, ends: Option<EndReason>, took: Duration) {
        self.serve_newcomers();
        self.check_if_due(took);
        match (outcome, ends) {
            (None | Some(Outcome::Converged { .. }), None) if self.must_leave => {
                self.leave_for_store()
            }
            (Some(Outcome::Converged { .. }), None) if self.stream.live => {
                self.announce_solved();
                self.go_on();
            }
            // Solved is no end for it: it ends for the reason that it was given meanwhile.
            (Some(Outcome::Converged { .. }), Some(reason)) if self.stream.live => self.end(reason),
            (Some(outcome), _) => self.end_with_outcome(outcome),
            (None, Some(reason)) => self.end(reason),
            (None, None) => self.go_on(),
        }
    }

    fn take_home(&mut self, mut solve: Box<Solve>, mut report: QuantumReport, is_ending: bool) {
        if let Some(job) = solve.take_job() {
            self.send_set_up(job);
        }
        self.pass_on(&report.updates);
        self.keep(&mut report);
        self.hold(solve.memory_bytes() + self.bytes_beside());
        self.summary.follow(&solve);
        self.convergence.set_threshold(self.summary.residual_threshold);
        self.told.system_version = solve.system_version();
        self.progress.iteration = solve.solver().iteration();
        self.progress.settled_version = solve.settled_version();
        self.runs.learn(solve.flops() - self.progress.flops, solve.solver().is_settled());
        self.progress.flops = solve.flops();
        // A change that came early has it live before its first solve was over.
        self.has_solved |= solve.solver().is_settled();
        let judged_by_trend = solve.solver().is_judged_by_trend();
        self.life = Life::Home(solve);
        self.observe(&report, judged_by_trend);
        self.settle_questions(&mut report, is_ending);
        let mut bodies: Vec<FrameBody> = self.settle_changes(&mut report).into_iter().collect();
        bodies.append(&mut self.feed.errors);
        for report in report.reports {
            let signal = self.signal_of(&report);
            let correction = match &report {
                Report::Switched { switch, iteration, .. } => {
                    self.body_of_switch(switch, *iteration)
                }
                _ => None,
            };
            bodies.extend(self.body_of(report));
            bodies.extend(correction);
            bodies.extend(signal);
        }
        self.announce(bodies);
    }

    /// Sends the solve to a worker, if it is here, with all that waits for it.
    fn request_quantum(&mut self) {
        self.present.forget();
        let Some(solve) = self.life.take_solve() else { return };
        if !solve.is_retired() {
            self.hold(
                solve.memory_bytes() + solve.solver().next_step_bytes() + self.bytes_beside(),
            );
        }
        let changes = match solve.solver().should_defer(self.log.waiting_edits()) {
            true => vec![],
            false => self.log.send_out(),
        };
        let questions = self.questions.take(self.log.batches_sent_out());
        let correction = self.corrections.take(&solve, self.uptime());
        let lane = solve.lane().max(solve.lane_of(&questions));
        let (set_up, mut recording) = (self.set_up.take_back(), self.log.recording());
        recording.updates |= self.certifying.is_some();
        let has_more = !questions.is_empty()
            || set_up.is_some()
            || correction.is_some()
            || recording.checkpoint;
        let demand = match self.stream.live && !has_more {
            true => demand_of_changes(&solve, &changes),
            false => Demand::Other,
        };
        let lane = self.runs.lane(lane, demand);
        self.life.send_out(match (lane, solve.stage()) {
            (Lane::Heavy, Stage::Preparing) => AwayFor::SetUp,
            (Lane::Heavy, Stage::Iterating) | (Lane::Inline | Lane::Short, _) => {
                AwayFor::Iterations
            }
        });
        // One quantum is out per session, so a queue holds at most one of ours.
        self.effects.push(Effect::Run(Box::new(Quantum {
            session: self.id,
            solve,
            input: QuantumInput {
                now: self.now,
                changes,
                aggregation: self.stream.cost_aggregation,
                questions,
                set_up,
                correction,
                recording,
            },
            lane,
            budget: match lane {
                Lane::Inline => self.limits.quantum.min(INLINE_QUANTUM),
                Lane::Short | Lane::Heavy => self.limits.quantum,
            },
            waiting_edits: self.log.waiting_edits_for_workers(),
            asked_at: self.now,
            unwanted: self.unwanted.clone(),
        })));
    }

    /// Answers who waits, and asks for the next quantum if there is anything to do.
    fn go_on(&mut self) {
        self.answer_readers();
        self.go_on_certifying();
        let Life::Home(solve) = &self.life else { return };
        let is_asked = !self.log.is_empty() || !self.questions.is_empty();
        let is_due = self.set_up.is_back() || self.corrections.is_due() || self.log.is_due();
        if solve.wants_work() || is_asked || is_due {
            self.request_quantum();
        }
    }

    /// Time since the session opened, up to its end.
    fn uptime(&self) -> Duration {
        self.ended_after.unwrap_or_else(|| self.age + self.now.since(self.opened))
    }

    /// How long it may last, and why no longer.
    fn duration_limit(&self) -> (Duration, EndReason) {
        let duration_max = self.limits.duration_max;
        match self.stream.time_budget.filter(|&budget| budget <= duration_max) {
            Some(budget) => (budget, EndReason::TimeBudget),
            None => (duration_max, EndReason::Expired),
        }
    }

    fn memory_usage_mb(&self) -> f64 {
        self.memory_bytes as f64 / 1e6
    }

    /// Held for the session beside its solve.
    fn bytes_beside(&self) -> u64 {
        self.set_up.bytes() + self.log.bytes() + self.coordinator_bytes()
    }

    /// Tells the directory what is held from now on, before it is taken and after it was given back. What
    /// little comes and goes with every quantum stays on the books.
    fn hold(&mut self, memory_bytes: u64) {
        self.memory_bytes = memory_bytes;
        let given_back = self.told_bytes.saturating_sub(memory_bytes);
        let is_little = given_back <= (self.told_bytes / 4).min(GIVEN_BACK_UNTOLD_MAX);
        if memory_bytes > self.told_bytes || !is_little {
            self.told_bytes = memory_bytes;
            self.effects.push(Effect::Grew(memory_bytes));
        }
    }

    /// The same for a solve that is here.
    fn hold_what_is_home(&mut self) {
        if let Life::Home(solve) = &self.life {
            self.hold(solve.memory_bytes() + self.bytes_beside());
        }
    }

    fn announce(&mut self, bodies: Vec<FrameBody>) {
        if bodies.is_empty() {
            return;
        }
        self.told.sequence = FrameSequence(self.told.sequence.0 + bodies.len() as u64);
        self.told.at = self.now;
        let system_version = self.told.system_version;
        self.effects.push(Effect::Announce { system_version, bodies });
    }

    fn record(&mut self, event: Event) {
        self.effects.push(Effect::Record(event));
    }
}

/// What a quantum has to do that brings changes alone.
fn demand_of_changes(solve: &Solve, changes: &[SourcedDelta]) -> Demand {
    // A withdrawal does not show how many entries it changes.
    let withdraws = |change: &SourcedDelta| change.report.as_ref().is_some_and(|it| it.withdraws);
    if solve.wants_work() || changes.iter().any(withdraws) {
        return Demand::Other;
    }
    let (order, nonzeros) = (solve.solver().order(), solve.solver().nonzeros());
    let edits: usize = changes.iter().map(SourcedDelta::edits).sum();
    Demand::Changes { entries: (order + nonzeros) as u64, edits: edits as u64 }
}

#[cfg(test)]
mod tests;

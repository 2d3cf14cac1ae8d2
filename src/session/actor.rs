//! The actor of a session: gives `state` what it is told, and carries out what that wants done, in its order.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use actix::{
    Actor, ActorFutureExt, AsyncContext, Context, Handler, MessageResult, Recipient, SpawnHandle,
    WrapFuture,
};
use tokio::sync::oneshot;

use crate::ids::{FrameSequence, SessionId};
use crate::policy::durability::{self, AtWork, Durability};
use crate::policy::scheduling::Lane;
use crate::runtime::cancellable::Cancellable;
use crate::runtime::config::NodeConfig;
use crate::runtime::environment::Environment;
use crate::session::effect::{Alarm, Answered, Effect, Input, Newcomer, Observed, ReadAnswer};
use crate::session::inline_runs::InlineRuns;
use crate::session::log::WAITING_EDITS_MAX;
use crate::session::messages::{
    ApplyCosts, ApplyFeed, AskCertificate, AskEntries, AskMatrix, CostsUnavailable, DriftFound,
    ForgetKept, FromCoordinator, GetSessionStatus, Keep, KeepDone, ListenerGone, Observe, Outdated,
    Park, ProbeRows, QuantumDone, QuestionUnavailable, ReadSolution, RunQuantum, RunSetUp,
    SessionEnded, SessionGrew, SessionRests, SessionSeed, SetUpDone, SolutionUnavailable,
    StopSession, Subscribe, ToCoordinator, Verify,
};
use crate::session::mistakes::Mistakes;
use crate::session::question::{Answer, EntriesState, MatrixState, ProbedState, Question};
use crate::session::state::{Circumstances, State};
use crate::session::timer::run_later;
use crate::session::watching::ListenerWatcher;
use crate::stream::announcer::{Announcer, Joined};

/// What `node` connects a session to.
pub struct SessionLinks {
    /// For inline runs, on the session's thread.
    pub inline: InlineRuns,
    pub queue: Recipient<RunQuantum>,
    pub set_ups: Recipient<RunSetUp>,
    pub ended: Recipient<SessionEnded>,
    pub grew: Recipient<SessionGrew>,
    pub rests: Recipient<SessionRests>,
    pub verify: Recipient<Verify>,
    pub observe: Recipient<Observe>,
    /// None where nothing is kept.
    pub store: Option<StoreLink>,
    /// None where nobody certifies the session.
    pub coordinator: Option<Recipient<ToCoordinator>>,
    /// As in its [`SessionHandle`](crate::session::messages::SessionHandle).
    pub has_left: Arc<AtomicBool>,
}

/// How a session reaches the store.
pub struct StoreLink {
    pub keep: Recipient<Keep>,
    pub forget: Recipient<ForgetKept>,
    pub durability: Durability,
    pub at_work: AtWork,
}

/// The actor that owns one `x`.
pub struct Session {
    id: SessionId,
    environment: Environment,
    stall_timeout: Duration,
    links: SessionLinks,
    state: State,
    announcer: Announcer,
    alarms: BTreeMap<Alarm, SpawnHandle>,
    mistakes: Mistakes,
}

impl Session {
    pub fn new(
        seed: SessionSeed,
        environment: Environment,
        config: &NodeConfig,
        links: SessionLinks,
    ) -> Self {
        let id = seed.session;
        let mut announcer = Announcer::new(id, environment.clone(), config.history_bytes_max);
        if let Some(restored) = &seed.restored {
            let first = durability::first_number(restored.life);
            let closed_with = restored.closed_with;
            announcer.go_on_after(FrameSequence(first), closed_with);
        }
        let circumstances = Circumstances {
            now: environment.clock.now(),
            wall: environment.clock.wall(),
            config,
            durability: links.store.as_ref().map(|store| store.durability),
            at_work: links.store.as_ref().map_or_else(AtWork::default, |it| it.at_work.clone()),
            validators: links
                .coordinator
                .as_ref()
                .and(environment.keys.as_ref())
                .map(|keys| keys.validators.all().len()),
            draws: environment.entropy.stream(&format!("checks of {id}")),
        };
        Self {
            id,
            stall_timeout: config.stall_timeout,
            links,
            state: State::new(seed, circumstances),
            announcer,
            alarms: BTreeMap::new(),
            mistakes: Mistakes::of(&environment),
            environment,
        }
    }

    /// Gives the state an input and does what it wants done.
    fn tell(&mut self, input: Input, ctx: &mut Context<Self>) {
        let (mut first, mut inputs) = (Some(input), VecDeque::new());
        if cfg!(feature = "mistakes") {
            inputs
                .extend(first.take().into_iter().flat_map(|input| self.mistakes.with_input(input)));
        }
        while let Some(input) = first.take().or_else(|| inputs.pop_front()) {
            let mut effects = self.state.on(input, self.environment.clock.now());
            if cfg!(feature = "mistakes") {
                effects = self.mistakes.with_effects(effects);
            }
            for effect in effects {
                inputs.extend(self.perform(effect, ctx));
            }
            inputs.extend(self.mistakes.early());
        }
    }

    /// Does what is to be done; the state may have to hear of it when all has been done that it wanted before.
    fn perform(&mut self, effect: Effect, ctx: &mut Context<Self>) -> Option<Input> {
        let session = self.id;
        match effect {
            Effect::Announce { system_version, bodies } => {
                self.announcer.announce(system_version, bodies);
            }
            Effect::AnnounceTo { subscription, system_version, bodies } => {
                self.announcer.announce_to(subscription, system_version, bodies);
            }
            Effect::Join { subscription, subscribe, is_late } => {
                let Subscribe { listener, include_solution, from } = subscribe;
                let (listener_watch, gone) = (listener.watch(), ctx.address().recipient());
                let watched =
                    ListenerWatcher { session, subscription, listener: listener_watch, gone };
                actix_rt::spawn(watched.watch(self.environment.clone(), self.stall_timeout));
                let gap = match self.announcer.add(subscription, listener, include_solution, from) {
                    Joined::New => None,
                    Joined::Resumed => return None,
                    Joined::Missed(gap) => Some(gap),
                };
                if is_late {
                    self.announcer.expect_own(subscription, gap);
                }
                let newcomer = Newcomer { subscription, include_solution, gap };
                return is_late.then_some(Input::Joined(newcomer));
            }
            Effect::Part(subscription) => self.announcer.remove(subscription),
            Effect::Run(quantum) => {
                let lane = quantum.lane;
                let run = RunQuantum { quantum, reply_to: ctx.address().recipient() };
                match lane {
                    Lane::Inline => self.links.inline.send(run),
                    Lane::Short | Lane::Heavy => self.links.queue.do_send(run),
                }
            }
            Effect::MakeSetUp(job, unwanted) => self.links.set_ups.do_send(RunSetUp {
                session,
                job,
                asked_at: self.environment.clock.now(),
                unwanted,
                reply_to: ctx.address().recipient(),
            }),
            Effect::Keep { ticket, what } => {
                if let Some(store) = &self.links.store {
                    let reply_to = ctx.address().recipient();
                    store.keep.do_send(Keep { session, what, ticket, reply_to });
                }
            }
            Effect::Forget => {
                if let Some(store) = &self.links.store {
                    store.forget.do_send(ForgetKept(session));
                }
            }
            Effect::Check { challenge: asked, unknowns } => {
                let verify = Verify { probes: ctx.address().recipient(), unknowns, asked };
                let checked = self.links.verify.send(verify).into_actor(self);
                ctx.spawn(checked.map(|answered, session, ctx| {
                    session.tell(Input::Checked(answered.ok().and_then(Result::ok)), ctx);
                }));
            }
            Effect::Observe(observed) => {
                let Observed { states, judged_by_trend, gap, is_new_run } = observed;
                let reply_to = ctx.address().recipient();
                self.links.observe.do_send(Observe {
                    session,
                    states,
                    judged_by_trend,
                    gap,
                    is_new_run,
                    reply_to,
                });
            }
            Effect::Certify(news) => match (&self.links.coordinator, news) {
                (Some(coordinator), news) => coordinator.do_send(news),
                (None, ToCoordinator::Asked(asked, _)) => {
                    drop(asked.answer.send(Err(QuestionUnavailable::NotCertified)))
                }
                (None, _) => {}
            },
            Effect::Grew(memory_bytes) => {
                self.links.grew.do_send(SessionGrew { session, memory_bytes });
            }
            Effect::Rests { is_idle } => {
                self.links.rests.do_send(SessionRests { session, is_idle });
            }
            Effect::HasLeft => self.links.has_left.store(true, Ordering::Relaxed),
            Effect::Ended(ended) => self.links.ended.do_send(ended),
            Effect::Record(event) => self.environment.recorder.record(event),
            Effect::Wake(alarm, after) => {
                let elapsed =
                    run_later(ctx, &self.environment.clock, after, move |session, ctx| {
                        session.alarms.remove(&alarm);
                        session.tell(Input::Elapsed(alarm), ctx);
                    });
                if let Some(earlier) = self.alarms.insert(alarm, elapsed) {
                    ctx.cancel_future(earlier);
                }
            }
            Effect::Silence(alarm) => {
                self.alarms.remove(&alarm).map(|handle| ctx.cancel_future(handle));
            }
            // A pending timer would keep the actor alive after its last handle is gone.
            Effect::SilenceAll => {
                for (_, handle) in std::mem::take(&mut self.alarms) {
                    ctx.cancel_future(handle);
                }
            }
            // Who has gone by now needs no answer.
            Effect::AnswerCosts(sender, answer) => drop(sender.send(answer)),
            Effect::AnswerQuestion(asker, answer) => drop(asker.send(answer)),
            Effect::AnswerReader(reader, answer) => drop(reader.send(*answer)),
            Effect::AnswerStopper(stopper) => drop(stopper.send(())),
            Effect::Then(input) => return Some(*input),
        }
        None
    }

    /// The answer to a question when there is one; `of_kind` takes it for what was asked for.
    fn ask<T: 'static>(
        &mut self,
        question: Question,
        of_kind: fn(Answer) -> Option<T>,
        ctx: &mut Context<Self>,
    ) -> Cancellable<Result<T, QuestionUnavailable>> {
        let (asker, answered) = oneshot::channel::<Answered>();
        self.tell(Input::Question { question, asker }, ctx);
        Cancellable::new(async move {
            let ended = || CostsUnavailable::Ended.into();
            let answer = answered.await.unwrap_or_else(|_| Err(ended()))?;
            of_kind(answer).ok_or_else(ended)
        })
    }
}

impl Actor for Session {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        self.tell(Input::Started, ctx);
    }
}

impl Handler<ApplyCosts> for Session {
    type Result = ();

    fn handle(&mut self, apply: ApplyCosts, ctx: &mut Self::Context) {
        let ApplyCosts { changes, answer: sender } = apply;
        if self.environment.fills_queues() && self.state.refusal_of_changes().is_none() {
            let (pending, pending_max) = (WAITING_EDITS_MAX, WAITING_EDITS_MAX);
            let full = CostsUnavailable::TooManyPending { pending, pending_max };
            // Who has gone by now needs no answer.
            return drop(sender.send(Err(full)));
        }
        self.tell(Input::Changes { changes, sender }, ctx);
    }
}

impl Handler<AskEntries> for Session {
    type Result = Cancellable<Result<EntriesState, QuestionUnavailable>>;

    fn handle(&mut self, ask: AskEntries, ctx: &mut Self::Context) -> Self::Result {
        let entries = |answer| match answer {
            Answer::Entries(state) => Some(state),
            Answer::Probes(_) | Answer::Matrix(_) => None,
        };
        self.ask(Question::Entries(ask.0), entries, ctx)
    }
}

impl Handler<ProbeRows> for Session {
    type Result = Cancellable<Result<ProbedState, QuestionUnavailable>>;

    fn handle(&mut self, ask: ProbeRows, ctx: &mut Self::Context) -> Self::Result {
        let probes = |answer| match answer {
            Answer::Probes(state) => Some(state),
            Answer::Entries(_) | Answer::Matrix(_) => None,
        };
        self.ask(Question::Probes(ask.0), probes, ctx)
    }
}

impl Handler<AskMatrix> for Session {
    type Result = Cancellable<Result<MatrixState, QuestionUnavailable>>;

    fn handle(&mut self, _: AskMatrix, ctx: &mut Self::Context) -> Self::Result {
        let matrix = |answer| match answer {
            Answer::Matrix(state) => Some(state),
            Answer::Entries(_) | Answer::Probes(_) => None,
        };
        self.ask(Question::Matrix, matrix, ctx)
    }
}

impl Handler<ReadSolution> for Session {
    type Result = Cancellable<ReadAnswer>;

    fn handle(&mut self, read: ReadSolution, ctx: &mut Self::Context) -> Self::Result {
        let (reader, answered) = oneshot::channel();
        self.tell(Input::Read { solves: read.solves, reader }, ctx);
        Cancellable::new(async move { answered.await.unwrap_or(Err(SolutionUnavailable::NoState)) })
    }
}

impl Handler<GetSessionStatus> for Session {
    type Result = MessageResult<GetSessionStatus>;

    fn handle(&mut self, _: GetSessionStatus, _: &mut Self::Context) -> Self::Result {
        MessageResult(self.state.status_at(self.environment.clock.now()))
    }
}

impl Handler<StopSession> for Session {
    type Result = Cancellable<()>;

    fn handle(&mut self, stop: StopSession, ctx: &mut Self::Context) -> Self::Result {
        let (stopper, stopped) = oneshot::channel();
        self.tell(Input::Stop { reason: stop.0, stopper }, ctx);
        Cancellable::new(async move {
            // The sender is dropped unanswered only when the session itself is gone.
            let _ = stopped.await;
        })
    }
}

/// Messages that are inputs as they are.
macro_rules! inputs {
    ($($message:ident: $pattern:pat => $input:expr;)*) => {$(
        impl Handler<$message> for Session {
            type Result = ();

            fn handle(&mut self, $pattern: $message, ctx: &mut Self::Context) {
                self.tell($input, ctx);
            }
        }
    )*};
}
inputs! {
    QuantumDone: done => Input::QuantumDone(done.returned);
    SetUpDone: done => Input::SetUpDone(done.finished);
    KeepDone: KeepDone { ticket, kept } => Input::KeepDone { ticket, kept };
    DriftFound: found => Input::DriftFound(found.0);
    Subscribe: subscribe => Input::Subscribe(subscribe);
    ListenerGone: gone => Input::ListenerGone(gone.subscription, gone.cause);
    AskCertificate: asked => Input::Certificate(asked);
    FromCoordinator: news => Input::Coordinator(news);
    ApplyFeed: apply => Input::Feed(apply);
    Outdated: outdated => Input::Outdated(outdated.0);
    Park: _ => Input::Park;
}

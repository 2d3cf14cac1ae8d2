//! Someone outside the node, behind a link: opens a session, reads, comes back when the connection breaks,
//! leaves, and judges what it was told.

mod judging;

use std::rc::Rc;

use futures_util::future::{Either, join, select};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use weir_solver::advanced::LinearSystem;

use crate::ids::{FrameSequence, SessionId};
use crate::node::{NewSession, NodeError, Opened};
use crate::policy::invariants::Invariant;
use crate::protocol::frame::{EndReason, FrameBody};
use crate::runtime::clock::Clock;
use crate::runtime::moment::Moment;
use crate::session::messages::OpenRefused;
use crate::session::opening::PreparedSession;
use crate::simulation::agents::Agents;
use crate::simulation::audit::Audit;
use crate::simulation::certificates::CertificateAsker;
use crate::simulation::chronicle::{Operation, Party};
use crate::simulation::costs::CostSender;
use crate::simulation::findings::{Fault, SharedFindings};
use crate::simulation::frame_line::describe;
use crate::simulation::judge::{FrameCount, KnownSystem};
use crate::simulation::machine::Process;
use crate::simulation::machines::Machines;
use crate::simulation::scenario::LinkPlan;
use crate::simulation::session_plan::{ClientPlan, SessionPlan};
use crate::simulation::trace::Trace;
use crate::simulation::unnamed::UnnamedUpdates;
use crate::stream::frame_channel::{ClientSocket, FrameReceiver};
use crate::stream::outbound_queue::FrameBatch;

pub struct Client {
    pub who: String,
    pub plan: SessionPlan,
    /// To be opened, as often as it takes.
    pub prepare: Box<dyn Fn() -> PreparedSession>,
    pub draws: ChaCha8Rng,
    pub cost_draws: ChaCha8Rng,
    pub link: LinkPlan,
    pub clock: Clock,
    pub trace: Trace,
    pub machines: Machines,
    pub findings: SharedFindings,
    /// Where the nodes are validators.
    pub audit: Option<Audit>,
    /// When it asked for the session of which it has read nothing yet.
    pub asked: Option<Moment>,
    /// It was told that something is wrong with its session, as far as anything was.
    pub is_warned: bool,
    /// It has asked for its session to be deleted.
    pub is_deleting: bool,
    /// That of its latest stream.
    pub socket: ClientSocket,
}

/// How a visit ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Visit {
    /// It came to the end that the plan foresees.
    Served,
    Unserved,
    /// The node died and had not kept the session.
    Lost,
}

impl Client {
    /// Opens the session and reads until the end or until it is time to leave. Whether it came to the end
    /// that the plan foresees.
    pub async fn visit(mut self) -> bool {
        self.clock.sleep(self.plan.client.opens_at.0).await;
        loop {
            match self.open().await {
                Visit::Served => return true,
                Visit::Unserved => return false,
                Visit::Lost => self.note("begins anew"),
            }
        }
    }

    async fn open(&mut self) -> Visit {
        self.asked = Some(self.clock.now());
        self.travel().await;
        let process = self.machines.process().await;
        let PreparedSession { solver, stream, warnings } = (self.prepare)();
        let system = LinearSystem::new(solver.matrix(), solver.rhs().to_vec());
        let known =
            KnownSystem::new(&system.expect("the solver has accepted it"), self.plan.tolerance());
        let order = solver.order();
        (self.socket, self.is_deleting) = (ClientSocket::default(), false);
        let opening = process.node.open(NewSession {
            solver,
            stream,
            warnings,
            listener: Some(self.socket.clone()),
        });
        match self.machines.ask(&process, opening).await {
            None => self.lose("the connection breaks while it opens a session").await,
            Some(Err(NodeError::Refused(OpenRefused::Draining) | NodeError::Stopped))
                if self.plan.client.reconnects_after.is_some() =>
            {
                self.await_end_of(&process).await;
                self.lose("finds the node being stopped").await
            }
            Some(Err(error)) => self.note_refusal(&error),
            Some(Ok(Opened { session, frames })) => {
                self.trace.name(session, &self.plan.name);
                self.trace.chronicle(|chronicle| {
                    let (from, to) = (self.party(), Party::Session(session));
                    chronicle.tell(self.asked.unwrap_or_default(), from, to, "open".to_owned());
                });
                self.machines.of(&process).plan_memory_faults(session, &self.plan.memory_faults);
                let frames = frames.expect("the client asked to listen");
                self.judge_memory(&process).await;
                self.attend(process, session, frames, known, order).await
            }
        }
    }

    async fn attend(
        &mut self,
        mut process: Process,
        session: SessionId,
        mut frames: FrameReceiver,
        known: KnownSystem,
        order: usize,
    ) -> Visit {
        let ClientPlan { subscriber_node, sender_node, load_balanced, .. } = self.plan.client;
        if load_balanced {
            self.machines = self.machines.balanced(ChaCha8Rng::from_rng(&mut self.draws));
        }
        if let Some(node) = subscriber_node {
            self.machines = self.machines.beginning_at(node);
        }
        if load_balanced || subscriber_node.is_some() {
            drop(frames);
            (process, frames) = match self.come_back(session, 1).await {
                Ok(moved) => moved,
                Err(visit) => return visit,
            };
        }
        let machines =
            sender_node.map_or(self.machines.clone(), |to| self.machines.beginning_at(to));
        if let Some(plan) = self.plan.agents.clone() {
            let agents = Agents {
                who: self.who.clone(),
                draws: self.cost_draws.clone(),
                clock: self.clock.clone(),
                trace: self.trace.clone(),
                machines,
                session,
                order,
                known: known.clone(),
                findings: Rc::clone(&self.findings),
            };
            return self.listen_during(agents.report(plan), process, session, frames, &known).await;
        }
        let Some(costs) = self.plan.costs else {
            return self.listen(process, session, frames, &known, None).await;
        };
        let sender = CostSender {
            certificates: self.certificate_asker(session, &known),
            who: format!("{}/costs", self.who),
            name: self.plan.name.clone(),
            draws: self.cost_draws.clone(),
            clock: self.clock.clone(),
            trace: self.trace.clone(),
            machines,
            session,
            order,
            reconnects_after: self.plan.client.reconnects_after.map(|after| after.0),
            first: known.clone(),
            known: known.clone(),
            sent: vec![],
            unnamed: UnnamedUpdates::new(order),
            kept_in: 0,
            findings: Rc::clone(&self.findings),
        };
        self.listen_during(sender.send(costs), process, session, frames, &known).await
    }

    /// Listens while changes are sent.
    async fn listen_during(
        &mut self,
        sending: impl Future<Output = ()>,
        process: Process,
        session: SessionId,
        frames: FrameReceiver,
        known: &KnownSystem,
    ) -> Visit {
        let concluded = tokio::sync::Notify::new();
        let sending = async {
            sending.await;
            concluded.notify_one();
        };
        let comes_back = self.plan.client.reconnects_after.is_some();
        let listening =
            self.listen(process, session, frames, known, comes_back.then_some(&concluded));
        join(listening, sending).await.0
    }

    fn certificate_asker(
        &self,
        session: SessionId,
        first: &KnownSystem,
    ) -> Option<CertificateAsker> {
        let (audit, who) = (self.audit.clone()?, format!("{}/certificates", self.who));
        audit.open_account(&who, session, first.clone());
        let (machines, clock, trace) =
            (self.machines.clone(), self.clock.clone(), self.trace.clone());
        Some(CertificateAsker {
            who,
            session,
            audit,
            machines,
            clock,
            trace,
            findings: Rc::clone(&self.findings),
        })
    }

    /// Reads until the end, over as many connections as it takes. `concluded` tells a client that comes back
    /// when all that it wanted is done: then it deletes its session, and is told the end of that, too.
    async fn listen(
        &mut self,
        mut process: Process,
        session: SessionId,
        mut frames: FrameReceiver,
        known: &KnownSystem,
        mut concluded: Option<&tokio::sync::Notify>,
    ) -> Visit {
        let mut count = FrameCount::default();
        loop {
            let reading =
                self.read(&process, session, &mut frames, &mut count, known, concluded).await;
            if let Reading::Concluded = reading {
                self.delete(process.clone(), session);
                concluded = None;
                continue;
            }
            // It must not listen twice, and a node that is stopped waits until it has gone.
            drop(frames);
            match reading {
                Reading::Done | Reading::Concluded => return Visit::Served,
                Reading::Broken | Reading::Drained if self.is_deleting => return Visit::Served,
                Reading::Broken if self.plan.client.reconnects_after.is_none() => {
                    self.note("stream closed without an end");
                    return Visit::Unserved;
                }
                Reading::Broken => {}
                Reading::Drained => self.await_end_of(&process).await,
            }
            match self.come_back(session, count.next()).await {
                Ok(again) => (process, frames) = again,
                Err(visit) => return visit,
            }
            if self.machines.may_have_lost(session) {
                // Nobody knows either how often it had been restored.
                count = FrameCount::default();
            }
        }
    }

    /// Asks until the node has reached the session. The answer comes when this client has read the end.
    fn delete(&mut self, process: Process, session: SessionId) {
        self.is_deleting = true;
        let (machine, clock) = (self.machines.of(&process).clone(), self.clock.clone());
        let pause = self.plan.client.reconnects_after.unwrap_or_default().0;
        actix_rt::spawn(async move {
            while let Some(Err(error)) = machine.ask(&process, process.node.delete(session)).await
                && !matches!(error, NodeError::UnknownSession(_))
            {
                clock.sleep(pause).await;
            }
        });
    }

    async fn come_back(
        &mut self,
        session: SessionId,
        from: u64,
    ) -> Result<(Process, FrameReceiver), Visit> {
        let pause = self.plan.client.reconnects_after.expect("only who comes back comes here").0;
        loop {
            self.clock.sleep(pause).await;
            self.travel().await;
            let process = self.machines.process().await;
            self.socket = ClientSocket::default();
            let from = Some(FrameSequence(from));
            let subscribing = process.node.subscribe(session, true, from, &self.socket);
            match self.machines.ask(&process, subscribing).await {
                Some(Ok(frames)) => {
                    self.note(format!("comes back{}", self.machines.place_of(&process)));
                    // What another process had in its memory is gone, whatever it was.
                    self.is_warned = true;
                    return Ok((process, frames));
                }
                Some(Err(NodeError::UnknownSession(_))) => {
                    self.note("finds its session gone");
                    return Err(Visit::Lost);
                }
                Some(Err(error)) => {
                    self.note(format!("is not let in: {error}"));
                    self.machines.turn();
                }
                None => {}
            }
        }
    }

    /// A node is being stopped: another one serves its sessions, or it comes back itself.
    async fn await_end_of(&self, process: &Process) {
        match self.machines.are_several() {
            true => self.machines.turn(),
            false => self.machines.of(process).death_of(process).await,
        }
    }

    async fn read(
        &mut self,
        process: &Process,
        session: SessionId,
        frames: &mut FrameReceiver,
        count: &mut FrameCount,
        known: &KnownSystem,
        concluded: Option<&tokio::sync::Notify>,
    ) -> Reading {
        loop {
            let batch = match self.next(process, frames, concluded).await {
                Next::Batch(batch) => batch,
                Next::Leave => {
                    self.note("leaves");
                    return Reading::Done;
                }
                Next::Conclude => {
                    self.note("has what it came for");
                    return Reading::Concluded;
                }
                Next::Closed => {
                    self.judge_end(process, session, None);
                    return Reading::Broken;
                }
                Next::Broken => return Reading::Broken,
            };
            self.travel().await;
            self.write_down(&batch);
            for frame in batch.frames() {
                self.trace.frame(self.clock.now(), &self.who, frame);
                self.judge(frame, count, known);
                self.judge_suspicion(frame);
            }
            let end = batch.frames().find_map(|frame| match &frame.body {
                FrameBody::End(end) => Some(end.reason),
                _ => None,
            });
            if end.is_some() {
                self.judge_end(process, session, end);
            }
            match end {
                Some(EndReason::Draining) if self.plan.client.reconnects_after.is_some() => {
                    return Reading::Drained;
                }
                Some(EndReason::Evicted | EndReason::Moved | EndReason::Lost)
                    if self.plan.client.reconnects_after.is_some() =>
                {
                    return Reading::Broken;
                }
                Some(_) => {
                    self.judge_notice(&batch);
                    self.report(&[Invariant::FramesAreNumbered], count.judge());
                    return Reading::Done;
                }
                None => {}
            }
            let leaves = self.plan.client.reconnects_after.is_none();
            let is_last = |frame| leaves && self.plan.is_last_state(frame);
            if batch.frames().any(|frame| is_last(frame)) {
                self.judge_notice(&batch);
                self.note("has what it came for");
                return Reading::Done;
            }
            self.clock.sleep(self.plan.client.pause.0).await;
        }
    }

    /// Tells the report what was read.
    fn write_down(&mut self, batch: &FrameBatch) {
        let (now, wall) = (self.clock.now(), self.clock.wall());
        let asked = self.asked.take();
        self.trace.chronicle(|chronicle| {
            if let Some(asked) = asked {
                chronicle.wait(Operation::Connection, now.since(asked));
            }
            for frame in batch.frames() {
                chronicle.wait(Operation::Update, wall.since(frame.timestamp));
                chronicle.read(now, frame.session_id, frame);
                let from = Party::Session(frame.session_id);
                chronicle.tell(now, from, self.party(), describe(frame));
            }
        });
    }

    fn party(&self) -> Party {
        Party::Client(self.plan.name.clone())
    }

    async fn next(
        &self,
        process: &Process,
        frames: &mut FrameReceiver,
        concluded: Option<&tokio::sync::Notify>,
    ) -> Next {
        let leaving = async {
            match (self.plan.client.disconnects_at, concluded) {
                (Some(at), _) => {
                    let now = self.clock.now().since(Default::default());
                    self.clock.sleep(at.0.saturating_sub(now)).await;
                    Next::Leave
                }
                (None, Some(concluded)) => {
                    concluded.notified().await;
                    Next::Conclude
                }
                (None, None) => std::future::pending().await,
            }
        };
        let reading = self.machines.ask(process, frames.next());
        match select(Box::pin(leaving), Box::pin(reading)).await {
            Either::Left((next, _)) => next,
            Either::Right((Some(Some(batch)), _)) => Next::Batch(batch),
            Either::Right((Some(None), _)) => Next::Closed,
            Either::Right((None, _)) => Next::Broken,
        }
    }

    fn report(&self, looked_at: &[Invariant], fault: Option<Fault>) {
        if let Some((invariant, detail)) = &fault {
            self.note(format!("{invariant} does not hold: {detail}"));
        }
        self.findings.borrow_mut().note(looked_at, &self.who, fault);
    }

    async fn lose(&mut self, what: &str) -> Visit {
        self.note(what);
        match self.plan.client.reconnects_after {
            Some(pause) => {
                self.clock.sleep(pause.0).await;
                Visit::Lost
            }
            None => Visit::Unserved,
        }
    }

    fn note_refusal(&self, error: &NodeError) -> Visit {
        self.note(format!("refused: {error}"));
        Visit::Unserved
    }

    /// Lets a message cross the link.
    async fn travel(&mut self) {
        let latency = self.link.draw(self.draws.random());
        self.clock.sleep(latency + self.machines.message_delay()).await;
    }

    fn note(&self, what: impl Into<String>) {
        self.trace.note(self.clock.now(), &self.who, what);
    }
}

/// How reading from one connection ended.
enum Reading {
    Done,
    /// It has what it came for, and could read on.
    Concluded,
    Broken,
    /// The node is being stopped in order.
    Drained,
}

enum Next {
    Batch(FrameBatch),
    Leave,
    Conclude,
    /// The node has closed the stream.
    Closed,
    Broken,
}

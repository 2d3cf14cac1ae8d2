//! A simulated client: opens a session over a link, reads its stream, reconnects when the
//! connection breaks, and checks every frame.

mod checks;

use std::cell::Cell;
use std::pin::pin;
use std::rc::Rc;

use futures_util::FutureExt;
use futures_util::future::{Either, join, join_all, select};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use weir_node::{NewSession, OpenedSession};
use weir_policy::ids::{FrameSequence, SessionId};
use weir_policy::invariants::Invariant;
use weir_protocol::status::cluster::TimedOperation;
use weir_protocol::stream::follow::Follow;
use weir_protocol::stream::frame::{EndReason, FrameBody};
use weir_runtime::clock::Clock;
use weir_runtime::moment::Moment;
use weir_runtime::storage::StorageError;
use weir_runtime::traced_message::Label;
use weir_session::error::NodeError;
use weir_session::prepared::PreparedSession;
use weir_solver::advanced::LinearSystem;
use weir_stream::frame_channel::{ClientSocket, FrameReceiver};
use weir_stream::outbound_queue::FrameBatch;
use weir_swarm::labels;

use crate::checks::checker::{ReferenceModel, SequenceChecker};
use crate::checks::findings::{CheckFailure, SharedFindings};
use crate::checks::subscriber_copy::{Selection, SubscriberCopy};
use crate::clients::agents::Agents;
use crate::clients::certificate_client::CertificateClient;
use crate::clients::cost_sender::CostSender;
use crate::clients::follower::{Follower, check_copy};
use crate::clients::pool::MachinePool;
use crate::clients::storm::{StormActivity, StormTarget};
use crate::clients::unkeyed::UnkeyedUpdates;
use crate::cluster::audit::Auditor;
use crate::cluster::machine::Process;
use crate::scenario::LinkPlan;
use crate::scenario::agents_plan::AgentsPlan;
use crate::scenario::faults::FaultPlan;
use crate::scenario::session_plan::{ClientPlan, CostsPlan, SessionPlan};
use crate::trace::Trace;
use crate::trace::request_log::{RequestId, RequestLog};

/// A simulated client that opens one session, sends its updates, reads its stream and checks every
/// frame against the invariants.
pub(crate) struct Client {
    /// Whether a session is acknowledged only once it is in the store.
    pub is_creation_durable: bool,
    pub label: String,
    pub plan: SessionPlan,
    /// Builds a fresh solver and stream options for the simulated client's request to open a
    /// session. Called once per attempt.
    pub prepare: Box<dyn Fn() -> PreparedSession>,
    pub rng: ChaCha8Rng,
    pub cost_rng: ChaCha8Rng,
    pub link: LinkPlan,
    pub clock: Clock,
    pub trace: Trace,
    pub machines: MachinePool,
    pub findings: SharedFindings,
    /// The certificate checker, present if the nodes are validators.
    pub auditor: Option<Auditor>,
    /// Whether the client was notified of corruption or a correction, or may have missed the
    /// notification.
    pub was_warned: bool,
    /// Whether the client has requested the deletion of its session.
    pub is_deleting: bool,
    /// The socket of the simulated client's latest subscription, which shows whether the node has
    /// aborted the connection.
    pub socket: ClientSocket,
    /// The client's copy of `x` for its current session.
    pub copy: SubscriberCopy,
    pub requests: RequestLog,
    /// The request for a stream, from the time at which the client needs one until it has one.
    pub connecting: Option<RequestId>,
    /// When the client first asked for its current session.
    pub requested_at: Moment,
    pub storms: StormActivity,
    /// Present if storms update the session.
    pub storm_target: Option<Rc<StormTarget>>,
    /// The `false_reports` faults of the session's agents.
    pub agent_faults: Vec<FaultPlan>,
}

/// How a simulated client's attempt to open a session and read its stream ended: it finished as
/// planned, gave up, or lost the session and must start over.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ClientOutcome {
    /// The simulated client read its session's stream to the end, or until the scenario made it
    /// leave.
    Completed,
    Failed,
    /// The session was lost, for example because its node crashed before persisting it.
    SessionLost,
}

impl Client {
    /// Opens the session and reads its stream until it ends or the client is due to disconnect. A
    /// reconnecting client starts over if the session is lost. Returns whether the client finished
    /// as planned.
    pub(crate) async fn run(mut self) -> bool {
        self.clock.sleep(self.plan.client.opens_at.0).await;
        self.requested_at = self.clock.now();
        let mut used = vec![];
        loop {
            match self.open(&mut used).await {
                ClientOutcome::Completed => return true,
                ClientOutcome::Failed => {
                    if let Some(request) = self.connecting {
                        self.requests.reject(request, self.clock.now());
                    }
                    return false;
                }
                ClientOutcome::SessionLost => self.log("starting over with a new session"),
            }
        }
    }

    /// Starts to time the request for a stream, unless an earlier attempt has.
    fn begin_connecting(&mut self) {
        let operation = TimedOperation::InitialConnection;
        let begin = || self.requests.begin(operation, &self.plan.name, self.clock.now());
        self.connecting.get_or_insert_with(begin);
    }

    fn end_connecting(&mut self) {
        if let Some(request) = self.connecting.take() {
            self.requests.complete(request, self.clock.now());
        }
    }

    /// Opens a session that is not among the `used` ones, and runs it.
    async fn open(&mut self, used: &mut Vec<SessionId>) -> ClientOutcome {
        self.begin_connecting();
        self.simulate_latency().await;
        let process = self.machines.process().await;

        let PreparedSession { solver, stream, warnings } = (self.prepare)();
        let system = LinearSystem::new(solver.matrix(), solver.b().to_vec());
        let model = ReferenceModel::new(
            &system.expect("the solver has already validated the system"),
            self.plan.tolerance(),
        );

        self.socket = ClientSocket::default();
        self.is_deleting = false;
        self.copy = SubscriberCopy::new(Selection::All);
        let request = process.node.open(NewSession {
            solver,
            stream,
            warnings,
            subscriber: Some(self.socket.clone()),
        });
        match self.machines.request(&process, None, || Label::new("Open"), request).await {
            None => self.on_session_lost("connection lost while opening a session").await,
            Some(Err(NodeError::Draining | NodeError::Stopped))
                if self.plan.client.reconnects_after.is_some() =>
            {
                self.await_failover(&process).await;
                self.on_session_lost("node is shutting down").await
            }
            Some(Err(
                error @ (NodeError::StoreFull
                | NodeError::LeaseExpired
                | NodeError::Store(StorageError::Partitioned(_))),
            )) => self.on_session_lost(&format!("rejected: {error}")).await,
            // A 503 with `Retry-After`. A full node cannot pass a session on while it has no peers.
            Some(Err(error @ NodeError::Overloaded(_))) => {
                self.on_session_lost(&format!("rejected: {error}")).await
            }
            // Binding a name needs the store, and the owner of any session that has it.
            Some(Err(error @ (NodeError::Store(_) | NodeError::Unreachable { .. })))
                if self.plan.named || self.plan.persistent =>
            {
                self.on_session_lost(&format!("rejected: {error}")).await
            }
            Some(Err(error)) => self.on_rejected(&error),
            Some(Ok(OpenedSession { session, .. })) if used.contains(&session) => {
                self.delete(process, session);
                self.on_session_lost("the lost session has returned; deleting it").await
            }
            Some(Ok(OpenedSession { session, frames })) => {
                used.push(session);
                self.end_connecting();
                if let Some(target) = &self.storm_target {
                    target.set_session(Some(session));
                }
                self.trace.name_session(session, &self.plan.name);
                self.machines
                    .machine(&process)
                    .plan_memory_faults(session, &self.plan.memory_faults);

                let frames = frames.expect("the open request included a subscriber");
                self.check_memory(&process).await;
                let followers = self.followers(session);
                let running = Box::pin(self.run_session(process, session, frames, model));
                let outcome = match select(running, pin!(followers)).await {
                    Either::Left((outcome, _)) | Either::Right((outcome, _)) => outcome,
                };
                self.requested_at = self.clock.now();
                outcome
            }
        }
    }

    /// Returns a future that runs the session's further subscribers, and never resolves.
    fn followers(&mut self, session: SessionId) -> impl Future<Output = ClientOutcome> + use<> {
        let selections = [Selection::All, Selection::Listed].into_iter().cycle();
        let followers =
            (0..self.plan.client.followers).zip(selections).map(|(index, selection)| {
                let label = format!("{}/follower-{index}", self.label);
                let follower = Follower {
                    session,
                    selection,
                    rng: ChaCha8Rng::from_rng(&mut self.rng),
                    clock: self.clock.clone(),
                    trace: self.trace.clone(),
                    machines: self
                        .machines
                        .for_client(&label)
                        .starting_at(0)
                        .load_balanced(ChaCha8Rng::from_rng(&mut self.rng)),
                    findings: self.findings.clone(),
                    label,
                };
                follower.run()
            });
        join_all(followers).then(|_| std::future::pending())
    }

    async fn run_session(
        &mut self,
        mut process: Process,
        session: SessionId,
        mut frames: FrameReceiver,
        model: ReferenceModel,
    ) -> ClientOutcome {
        let ClientPlan { subscriber_node, sender_node, load_balanced, .. } = self.plan.client;
        if load_balanced {
            self.machines = self.machines.load_balanced(ChaCha8Rng::from_rng(&mut self.rng));
        }
        if let Some(node) = subscriber_node {
            self.machines = self.machines.starting_at(node);
        }

        // A repeated creation joins the stream late, so the client requests it from the start.
        let may_be_late = self.plan.named && self.plan.client.reconnects_after.is_some();
        if load_balanced || subscriber_node.is_some() || may_be_late {
            drop(frames);
            (process, frames) = match self.reconnect(session, 1).await {
                Ok(resubscribed) => resubscribed,
                Err(outcome) => return outcome,
            };
        }

        let machines =
            sender_node.map_or(self.machines.clone(), |to| self.machines.starting_at(to));
        if let Some(plan) = self.plan.agents.clone() {
            let sending = self.run_agents(plan, machines, session, &model).boxed_local();
            return self.consume_stream_during(sending, process, session, frames, &model).await;
        }
        let Some(costs) = self.plan.costs else {
            return self.consume_stream(process, session, frames, &model, None).await;
        };
        let sending = Box::pin(self.cost_sender(machines, session, &model).run(costs));
        self.consume_stream_during(sending, process, session, frames, &model).await
    }

    /// Returns a future that runs the session's agents, and then the final checks.
    fn run_agents(
        &self,
        plan: AgentsPlan,
        machines: MachinePool,
        session: SessionId,
        model: &ReferenceModel,
    ) -> impl Future<Output = ()> + use<> {
        let certificates = self.certificate_client(session, model);
        let agents = Agents {
            label: self.label.clone(),
            plan,
            faults: self.agent_faults.clone(),
            clock: self.clock.clone(),
            trace: self.trace.clone(),
            session,
            session_name: self.plan.name.clone(),
            model: model.clone(),
            findings: self.findings.clone(),
            requests: self.requests.clone(),
            certificates: certificates.clone(),
            histories: Default::default(),
        };
        let has_storms = self.storm_target.is_some();
        let storm_checker = has_storms.then(|| self.cost_sender(machines.clone(), session, model));

        let rng = self.cost_rng.clone();
        let ClientPlan { sender_node, load_balanced, .. } = self.plan.client;
        let has_chosen_nodes = sender_node.is_some() || load_balanced;
        let connect = move |index: u8| {
            if has_chosen_nodes { machines.clone() } else { machines.spread(index.into()) }
        };
        async move {
            agents.run(rng, connect).await;
            match (storm_checker, certificates) {
                (Some(checker), _) => checker.run(CostsPlan::IDLE).await,
                (None, Some(certificates)) => certificates.final_check().await,
                (None, None) => {}
            }
        }
    }

    fn cost_sender(
        &self,
        machines: MachinePool,
        session: SessionId,
        model: &ReferenceModel,
    ) -> CostSender {
        CostSender {
            certificates: self.certificate_client(session, model),
            label: format!("{}/costs", self.label),
            rng: self.cost_rng.clone(),
            clock: self.clock.clone(),
            trace: self.trace.clone(),
            machines,
            session,
            reconnects_after: self.plan.client.reconnects_after.map(|after| after.0),
            initial: model.clone(),
            model: model.clone(),
            sent: vec![],
            unkeyed: UnkeyedUpdates::new(model.order()),
            is_creation_durable: self.is_creation_durable,
            latest_epoch: 0,
            rollbacks_seen: 0,
            name: self.plan.stream_options().name,
            session_name: self.plan.name.clone(),
            findings: self.findings.clone(),
            requests: self.requests.clone(),
            requested_at: self.requested_at,
            latency: self.link.sample(0.5),
            storms: self.storms.clone(),
            storm_target: self.storm_target.clone(),
        }
    }

    /// Reads and checks a session's frames, concurrently with the future `sending`, which sends the
    /// simulated client's updates or agent reports.
    async fn consume_stream_during(
        &mut self,
        sending: impl Future<Output = ()>,
        process: Process,
        session: SessionId,
        frames: FrameReceiver,
        model: &ReferenceModel,
    ) -> ClientOutcome {
        let finished = tokio::sync::Notify::new();
        let sending = async {
            sending.await;
            finished.notify_one();
        };
        let reconnects = self.plan.client.reconnects_after.is_some();
        let consuming = async {
            let finished = reconnects.then_some(&finished);
            let outcome = self.consume_stream(process, session, frames, model, finished).await;
            if let Some(target) = &self.storm_target {
                target.set_session(None);
            }
            outcome
        };
        join(consuming, sending).await.0
    }

    fn certificate_client(
        &self,
        session: SessionId,
        initial: &ReferenceModel,
    ) -> Option<CertificateClient> {
        let auditor = self.auditor.clone()?;
        let label = format!("{}/certificates", self.label);
        auditor.register_session(&label, session, initial.clone());
        let machines = self.machines.clone();
        let clock = self.clock.clone();
        let trace = self.trace.clone();
        Some(CertificateClient {
            label,
            session,
            auditor,
            machines,
            clock,
            trace,
            findings: self.findings.clone(),
            session_name: self.plan.name.clone(),
            requests: self.requests.clone(),
        })
    }

    /// Reads the stream to its end, reconnecting as needed. `finished` notifies a reconnecting
    /// client that its sender is done; the client then deletes the session and reads the resulting
    /// end frame.
    async fn consume_stream(
        &mut self,
        mut process: Process,
        session: SessionId,
        mut frames: FrameReceiver,
        model: &ReferenceModel,
        mut finished: Option<&tokio::sync::Notify>,
    ) -> ClientOutcome {
        let mut checker = SequenceChecker::default();
        loop {
            let outcome =
                self.read(&process, session, &mut frames, &mut checker, model, finished).await;
            if let ReadOutcome::Finished = outcome {
                self.delete(process.clone(), session);
                finished = None;
                continue;
            }
            // Unsubscribe first: the client must not subscribe twice, and a draining node waits for
            // its subscribers to leave.
            drop(frames);
            match outcome {
                ReadOutcome::Done | ReadOutcome::Finished => return ClientOutcome::Completed,
                ReadOutcome::Disconnected | ReadOutcome::Drained if self.is_deleting => {
                    return ClientOutcome::Completed;
                }
                ReadOutcome::Disconnected if self.plan.client.reconnects_after.is_none() => {
                    self.log("stream closed without an end frame");
                    return ClientOutcome::Failed;
                }
                ReadOutcome::Disconnected => {}
                ReadOutcome::Drained => self.await_failover(&process).await,
            }
            match self.reconnect(session, checker.next_sequence()).await {
                Ok(reconnected) => (process, frames) = reconnected,
                Err(outcome) => return outcome,
            }
        }
    }

    /// Deletes the session in the background, retrying until the node reaches it. The response
    /// arrives only after this client has read the end frame.
    fn delete(&mut self, process: Process, session: SessionId) {
        self.is_deleting = true;
        let machines = self.machines.starting_at(0);
        let clock = self.clock.clone();
        let delay = self.plan.client.reconnects_after.unwrap_or_default().0;
        actix_rt::spawn(async move {
            let label = || Label::new("Delete");
            let delete = || process.node.delete(session);
            // A session that the store has lost can return with its owner, and so can its stream.
            let is_gone = |error: &NodeError| {
                matches!(error, NodeError::UnknownSession(_))
                    && machines.absence_cause(session).is_none()
            };
            while let Some(Err(error)) =
                machines.request(&process, Some(session), label, delete()).await
                && !is_gone(&error)
            {
                clock.sleep(delay).await;
            }
        });
    }

    async fn reconnect(
        &mut self,
        session: SessionId,
        from: u64,
    ) -> Result<(Process, FrameReceiver), ClientOutcome> {
        let delay = self
            .plan
            .client
            .reconnects_after
            .expect("only clients with `reconnects_after` reconnect")
            .0;
        self.begin_connecting();
        loop {
            self.clock.sleep(delay).await;
            self.simulate_latency().await;
            let process = self.machines.process().await;
            self.socket = ClientSocket::default();
            let from = Some(FrameSequence(from));
            let request = process.node.subscribe(session, Follow::All, from, &self.socket);
            let label = || labels::subscribe(from);
            match self.machines.request(&process, Some(session), label, request).await {
                Some(Ok(frames)) => {
                    self.log(format!("reconnected{}", self.machines.location_suffix(&process)));
                    // Any corruption in the previous process's memory is gone, so no warning is
                    // due.
                    self.was_warned = true;
                    self.end_connecting();
                    return Ok((process, frames));
                }
                Some(Err(NodeError::UnknownSession(_))) => {
                    self.log("session not found");
                    self.check_storm_updates_survive(session);
                    return Err(ClientOutcome::SessionLost);
                }
                Some(Err(error)) => {
                    self.log(format!("cannot reconnect: {error}"));
                    self.machines.rotate();
                }
                None => {}
            }
        }
    }

    /// Handles a draining node: switches to the next node in a cluster, or waits for a single node
    /// to exit.
    async fn await_failover(&self, process: &Process) {
        if self.machines.is_cluster() {
            self.machines.rotate();
        } else {
            self.machines.machine(process).wait_for_exit(process).await;
        }
    }

    async fn read(
        &mut self,
        process: &Process,
        session: SessionId,
        frames: &mut FrameReceiver,
        checker: &mut SequenceChecker,
        model: &ReferenceModel,
        finished: Option<&tokio::sync::Notify>,
    ) -> ReadOutcome {
        loop {
            let batch = match self.next_event(process, frames, finished).await {
                ReadEvent::Batch(batch) => batch,
                ReadEvent::Leave => {
                    self.log("disconnected");
                    return ReadOutcome::Done;
                }
                ReadEvent::Finish => {
                    self.log("finished");
                    return ReadOutcome::Finished;
                }
                ReadEvent::Closed => {
                    self.check_stream_end(process, session, None);
                    return ReadOutcome::Disconnected;
                }
                ReadEvent::Disconnected => {
                    self.machines.trace_note(|| Label::new("stream broken"));
                    return ReadOutcome::Disconnected;
                }
            };
            self.simulate_latency().await;
            for frame in batch.frames() {
                self.machines.trace_frame(process, frame);
                self.requests.observe(frame, self.clock.now());
                self.check_frame(process, frame, checker, model);
                self.check_no_false_alarm(frame);
                check_copy(&mut self.copy, frame, &self.machines, &self.findings, &self.label);
            }
            let end = batch.frames().find_map(|frame| match &frame.body {
                FrameBody::End(end) => Some(end.reason),
                _ => None,
            });
            if end.is_some() {
                self.check_stream_end(process, session, end);
            }
            match end {
                Some(EndReason::Draining) if self.plan.client.reconnects_after.is_some() => {
                    return ReadOutcome::Drained;
                }
                Some(EndReason::Evicted | EndReason::Moved | EndReason::Lost)
                    if self.plan.client.reconnects_after.is_some() =>
                {
                    return ReadOutcome::Disconnected;
                }
                Some(_) => {
                    self.check_corruption_detected(&batch);
                    self.record_frame_check(process, checker.check_complete());
                    return ReadOutcome::Done;
                }
                None => {}
            }
            let leaves = self.plan.client.reconnects_after.is_none();
            let is_last = |frame| leaves && self.plan.is_last_state(frame);
            if batch.frames().any(|frame| is_last(frame)) {
                self.check_corruption_detected(&batch);
                self.log("finished");
                return ReadOutcome::Done;
            }
            self.clock.sleep(self.plan.client.pause.0).await;
        }
    }

    async fn next_event(
        &self,
        process: &Process,
        frames: &mut FrameReceiver,
        finished: Option<&tokio::sync::Notify>,
    ) -> ReadEvent {
        let leaving = async {
            match (self.plan.client.disconnects_at, finished) {
                (Some(at), _) => {
                    let now = self.clock.now().since(Default::default());
                    self.clock.sleep(at.0.saturating_sub(now)).await;
                    ReadEvent::Leave
                }
                (None, Some(finished)) => {
                    finished.notified().await;
                    ReadEvent::Finish
                }
                (None, None) => std::future::pending().await,
            }
        };

        let is_in_transit = Cell::new(false);
        let next_batch = frames.next().inspect(|_| is_in_transit.set(true));
        let next_batch = next_batch.then(|batch| process.write_frames(batch));
        let next_batch = self.machines.call(process, next_batch);
        let received = match select(Box::pin(leaving), Box::pin(next_batch)).await {
            // Abandoning the read would skip frames on a connection that stays open.
            Either::Left((ReadEvent::Finish, next_batch)) if is_in_transit.get() => {
                if let Some(finished) = finished {
                    finished.notify_one();
                }
                next_batch.await
            }
            Either::Left((next_event, _)) => return next_event,
            Either::Right((received, _)) => received,
        };

        match received {
            Some(Some(batch)) => ReadEvent::Batch(batch),
            Some(None) => ReadEvent::Closed,
            None => ReadEvent::Disconnected,
        }
    }

    fn record_check(&self, checked: &[Invariant], failure: Option<CheckFailure>) {
        if let Some((invariant, detail)) = &failure {
            self.log(format!("{invariant} violated: {detail}"));
        }
        self.findings.record(checked, &self.label, failure);
    }

    async fn on_session_lost(&mut self, message: &str) -> ClientOutcome {
        self.log(message);
        match self.plan.client.reconnects_after {
            Some(delay) => {
                self.clock.sleep(delay.0).await;
                ClientOutcome::SessionLost
            }
            None => ClientOutcome::Failed,
        }
    }

    fn on_rejected(&self, error: &NodeError) -> ClientOutcome {
        self.log(format!("rejected: {error}"));
        ClientOutcome::Failed
    }

    /// Sleeps for a random one-way latency between the simulated client and its node, plus the
    /// delay of any slow-link fault.
    async fn simulate_latency(&mut self) {
        let latency = self.link.sample(self.rng.random());
        self.clock.sleep(latency + self.machines.message_delay()).await;
    }

    fn log(&self, message: impl Into<String>) {
        self.trace.log(self.clock.now(), &self.label, message);
    }
}

/// Why a simulated client stopped reading frames from a connection: it is done, it has sent its
/// last update, the connection broke, or the node is shutting down.
enum ReadOutcome {
    Done,
    /// The client has finished sending updates or reports, but the stream is still open.
    Finished,
    Disconnected,
    /// The node is shutting down gracefully.
    Drained,
}

enum ReadEvent {
    Batch(FrameBatch),
    Leave,
    Finish,
    /// The node has closed the stream.
    Closed,
    Disconnected,
}

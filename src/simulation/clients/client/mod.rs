//! A simulated client: opens a session over a link, reads its stream, reconnects when the
//! connection breaks, and checks every frame.
//!
//! This file opens the session, and starts over if it is lost. `participants` creates the senders and
//! further subscribers that run beside the client, `stream` reads the frames, and `checks` checks them.

mod checks;
mod participants;
mod stream;

use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{Either, select};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use weir_node::{NewSession, OpenedSession};
use weir_policy::ids::SessionId;
use weir_policy::invariants::Invariant;
use weir_protocol::status::cluster::TimedOperation;
use weir_runtime::clock::Clock;
use weir_runtime::moment::Moment;
use weir_runtime::traced_message::Label;
use weir_session::error::NodeError;
use weir_session::prepared::PreparedSession;
use weir_solver::advanced::LinearSystem;
use weir_stream::frame_channel::{ClientSocket, FrameReceiver};

use crate::checks::findings::{CheckFailure, SharedFindings};
use crate::checks::reference_model::ReferenceModel;
use crate::checks::subscriber_copy::{Selection, SubscriberCopy};
use crate::clients::pool::MachinePool;
use crate::clients::storm::{StormActivity, StormTarget};
use crate::cluster::audit::Auditor;
use crate::cluster::machine::Process;
use crate::scenario::LinkPlan;
use crate::scenario::faults::FaultPlan;
use crate::scenario::session_plan::{ClientPlan, SessionPlan};
use crate::trace::Trace;
use crate::trace::request_log::{RequestId, RequestLog};

/// The sequence number of the first frame of a session.
const FIRST_FRAME: u64 = 1;

/// The shortest time before a request that got no response is repeated.
const MIN_RETRY_DELAY: Duration = Duration::from_millis(1);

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
            Some(Err(error)) => self.on_open_error(&process, &error).await,
            Some(Ok(OpenedSession { session, .. })) if used.contains(&session) => {
                self.delete(process, session);
                self.on_session_lost("the lost session has returned; deleting it").await
            }
            Some(Ok(opened)) => {
                used.push(opened.session);
                self.on_opened(process, opened, model).await
            }
        }
    }

    async fn on_open_error(&mut self, process: &Process, error: &NodeError) -> ClientOutcome {
        let is_shutting_down = matches!(error, NodeError::Draining | NodeError::Stopped);
        if is_shutting_down && self.plan.client.reconnects_after.is_some() {
            self.await_failover(process).await;
            return self.on_session_lost("node is shutting down").await;
        }

        // A damaged session holds its name until its operator deletes it.
        if let NodeError::RestoreFailed { session, .. } | NodeError::NameUncertain { session, .. } =
            *error
        {
            let delete = async {
                if let Err(NodeError::RestoreFailed { .. }) = process.node.status(session).await {
                    let _ = process.node.delete(session).await;
                }
            };
            self.machines.call(process, Box::pin(delete)).await;
            return self.on_session_lost(&format!("rejected: {error}")).await;
        }

        let is_temporary = match error {
            NodeError::StoreFull | NodeError::LeaseExpired | NodeError::Store(_) => true,
            NodeError::CreationInDoubt => true,
            // A 503 with `Retry-After`. A full node cannot pass a session on while it has no peers.
            NodeError::Overloaded(_) => true,
            // Binding a name needs the owner of any session that has it.
            NodeError::Unreachable { .. } => self.plan.named || self.plan.persistent,
            _ => false,
        };
        if is_temporary {
            self.on_session_lost(&format!("rejected: {error}")).await
        } else {
            self.on_rejected(error)
        }
    }

    /// Runs a session that `process` has just opened, together with its further subscribers.
    async fn on_opened(
        &mut self,
        process: Process,
        opened: OpenedSession,
        model: ReferenceModel,
    ) -> ClientOutcome {
        let OpenedSession { session, frames } = opened;
        self.end_connecting();
        if let Some(target) = &self.storm_target {
            target.set_session(Some(session));
        }
        self.trace.name_session(session, &self.plan.name);
        if self.plan.stream_options().live {
            self.machines.record_creation(session);
        }
        self.machines.machine(&process).plan_memory_faults(session, &self.plan.memory_faults);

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

    /// Subscribes through the planned node, and reads the stream while the session's agents or its
    /// sender of updates run.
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
            (process, frames) = match self.reconnect(session, FIRST_FRAME).await {
                Ok(resubscribed) => resubscribed,
                Err(outcome) => return outcome,
            };
        }

        let machines =
            sender_node.map_or(self.machines.clone(), |node| self.machines.starting_at(node));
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
            loop {
                match machines.request(&process, Some(session), label, delete()).await {
                    Some(Ok(()) | Err(NodeError::UnknownSession(_))) => return,
                    Some(Err(_)) => clock.sleep(delay).await,
                    None if machines.machine(&process).has_exited(&process) => return,
                    // A broken link fails at once, so the client must wait before it tries again.
                    None => clock.sleep(delay.max(MIN_RETRY_DELAY)).await,
                }
            }
        });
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

    fn record_check(&self, checked: &[Invariant], failure: Option<CheckFailure>) {
        if let Some((invariant, detail)) = &failure {
            self.log(format!("{invariant} violated: {detail}"));
        }
        self.findings.record(checked, &self.label, failure);
    }

    /// Waits before the client starts over, if it reconnects at all.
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

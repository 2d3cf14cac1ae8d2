//! The clients that carry out a session's script. They check the numbering of frames and the
//! quorum of certificates. They retry only the opening of the session.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{OptionFuture, join, join_all};
use serde_json::{Map, Value};
use tokio::sync::Notify;
use weir_http::server::{MessageReceiver, MessageSender, connect_websocket};
use weir_node::NewSession;
use weir_policy::ids::{FeedName, FrameSequence, SessionId, UpdateKey, UpdateSource};
use weir_policy::invariants::Invariant;
use weir_policy::verification::DEFAULT_PROBES;
use weir_protocol::stream::follow::Follow;
use weir_protocol::verification::certification::{CertificateRequest, DEFAULT_TIMEOUT, Freshness};
use weir_runtime::clock::Clock;
use weir_runtime::moment::Moment;
use weir_runtime::tasks::race;
use weir_runtime::traced_message::Label;
use weir_session::messages::Challenge;
use weir_session::prepared::PreparedSession;
use weir_session::query::Unknowns;
use weir_session::solve::SourcedUpdate;
use weir_solver::{Change, Update};
use weir_stream::frame_channel::{ClientSocket, FrameReceiver};
use weir_swarm::labels;

use crate::checks::checker::SequenceChecker;
use crate::checks::findings::SharedFindings;
use crate::clients::acknowledgement::{Reply, ResponseLine};
use crate::clients::pool::MachinePool;
use crate::cluster::audit::Auditor;
use crate::cluster::machine::Process;
use crate::scenario::script_plan::{Action, ScriptStep};
use crate::scenario::session_plan::SessionPlan;
use crate::trace::Trace;

/// Time after the last response for which a run continues, so that its trace shows what follows.
const SETTLING_TIME: Duration = Duration::from_millis(100);

/// Delay before the opening of a session is retried.
const RETRY_DELAY: Duration = Duration::from_millis(100);

pub(crate) struct Script {
    pub prepare: Box<dyn Fn() -> PreparedSession>,
    pub time_limit: Duration,
    pub plan: SessionPlan,
    pub clock: Clock,
    pub trace: Trace,
    pub machines: MachinePool,
    /// One-way latency of the frames in a stream.
    pub latency: Duration,
    pub findings: SharedFindings,
    pub auditor: Option<Auditor>,
}

/// The state of one named client.
#[derive(Default)]
struct ScriptedClient {
    label: String,
    /// The sequence number at which to resume.
    next_frame: Cell<Option<FrameSequence>>,
    /// Number of updates that the client has sent.
    updates: Cell<u64>,
    /// The WebSocket, and the process that it is connected to.
    socket: RefCell<Option<(MessageSender, Process)>>,
    disconnect: Notify,
}

/// A step, with the client that carries it out and the process that it reaches.
struct Request {
    script: Rc<Script>,
    step: ScriptStep,
    client: Rc<ScriptedClient>,
    machines: MachinePool,
    process: Process,
}

impl Script {
    /// Carries out all steps. Returns `false` if the stream of a `solve` was interrupted.
    pub(crate) async fn run(self) -> bool {
        let script = Rc::new(self);
        let clients = RefCell::new(BTreeMap::new());
        // Waits until a step is due and a node is running.
        let start = async |step: &ScriptStep| {
            let now = script.clock.now().since(Moment::default());
            script.clock.sleep(step.at.0.saturating_sub(now)).await;
            let label = format!("client/{}", step.client.as_ref().unwrap_or(&script.plan.name));
            let node = step.node.unwrap_or(script.plan.node);
            let machines = script.machines.for_client(&label).starting_at(node);
            let new = || Rc::new(ScriptedClient { label: label.clone(), ..Default::default() });
            let client = Rc::clone(clients.borrow_mut().entry(label.clone()).or_insert_with(new));
            if !machines.is_up() {
                machines.trace_note(|| Label::new("waits for a running node"));
            }
            let process = machines.process().await;
            Request { script: Rc::clone(&script), step: step.clone(), client, machines, process }
        };

        let (first, rest) = script.plan.script.split_first().expect("a script has a step");
        let (opening, session, frames) = loop {
            let opening = start(first).await;
            match opening.open().await {
                Some((session, frames)) => break (opening, session, frames),
                None => script.clock.sleep(RETRY_DELAY).await,
            }
        };

        let steps = join_all(rest.iter().map(async |step| start(step).await.run(session).await));
        let stream = OptionFuture::from(frames.map(|frames| opening.read(frames)));
        let (is_stream_complete, _) = join(stream, steps).await;

        let remaining =
            script.time_limit.saturating_sub(script.clock.now().since(Moment::default()));
        script.clock.sleep(SETTLING_TIME.min(remaining / 2)).await;
        is_stream_complete.unwrap_or(true)
    }
}

impl Request {
    async fn open(&self) -> Option<(SessionId, Option<FrameReceiver>)> {
        let Self { script, step, machines, process, .. } = self;
        let PreparedSession { solver, stream, warnings } = (script.prepare)();
        let subscriber = (step.action == Action::Solve).then(ClientSocket::default);
        let request = process.node.open(NewSession { solver, stream, warnings, subscriber });
        let label = || Label::variant(&step.action);
        let opened = machines.request(process, None, label, request).await?.ok()?;
        script.trace.name_session(opened.session, &script.plan.name);
        if script.plan.stream_options().live {
            machines.record_creation(opened.session);
        }
        machines.machine(process).plan_memory_faults(opened.session, &script.plan.memory_faults);
        Some((opened.session, opened.frames))
    }

    /// Sends the request. Its response, or the lack of one, appears in the protocol trace.
    async fn run(self, session: SessionId) {
        let Self { script, step, machines, process, client } = &self;
        let node = &process.node;
        let id = Some(session);
        let label = || Label::variant(&step.action);

        match step.action {
            Action::Solve | Action::Open => unreachable!("only the first step opens the session"),
            Action::Subscribe => self.subscribe(session).await,
            Action::Disconnect => {
                machines.trace_note(|| Label::new("disconnects"));
                client.socket.take();
                client.disconnect.notify_waiters();
            }
            Action::Update => {
                let (number, updates) = client.next_update(&script.plan.name);
                let label = || label().detail(format!("update {number}"));
                machines.request(process, id, label, node.apply_updates(session, updates)).await;
            }
            Action::Publish => {
                let feed = script.plan.feed.as_deref().and_then(FeedName::new);
                let feed = feed.expect("the scenario was validated");
                let (_, updates) = client.next_update(&script.plan.name);
                let request = node.publish(feed.clone(), updates);
                machines.request(process, None, || label().detail(feed.as_str()), request).await;
            }
            Action::Read => {
                machines.request(process, id, label, node.read(session, None, Unknowns::ALL)).await;
            }
            Action::Verify => {
                let request = node.verify(session, Challenge::Random { probes: DEFAULT_PROBES });
                machines.request(process, id, label, request).await;
            }
            Action::Certify => self.certify(session).await,
            Action::Delete => {
                machines.request(process, id, label, node.delete(session)).await;
            }
            Action::Send => self.send(session).await,
        }
    }

    async fn certify(&self, session: SessionId) {
        let Self { script, machines, process, client, .. } = self;

        let request = CertificateRequest {
            freshness: Freshness::AtLeast(None),
            include_solution: false,
            timeout: DEFAULT_TIMEOUT,
        };
        let label = || Label::new("Certificate");
        let request = process.node.certify(session, request);
        let response = machines.request(process, Some(session), label, request).await;
        let certificate = response.and_then(|response| response.ok()?.certificate);
        if let Some((auditor, certificate)) = script.auditor.as_ref().zip(certificate) {
            let failure = auditor.observe_certificate(&certificate);
            script.findings.record(&[Invariant::QuorumsAreValid], &client.label, failure);
        }
    }

    async fn subscribe(self, session: SessionId) {
        let Self { machines, process, client, .. } = &self;
        let from = client.next_frame.get();
        let socket = ClientSocket::default();
        let request = process.node.subscribe(session, Follow::All, from, &socket);
        let label = || labels::subscribe(from);
        if let Some(Ok(frames)) = machines.request(process, Some(session), label, request).await {
            actix_rt::spawn(async move { self.read(frames).await });
        }
    }

    /// Reads a stream until it ends or the client disconnects. Returns `false` if it breaks first.
    async fn read(&self, mut frames: FrameReceiver) -> bool {
        let mut sequences = SequenceChecker::default();
        let Self { script, step, machines, process, client } = self;
        let reading = async {
            while let Some(Some(batch)) =
                machines.call(process, process.next_frames(&mut frames)).await
            {
                script.clock.sleep(script.latency).await;
                for frame in batch.frames() {
                    machines.trace_frame(process, frame);
                    client.next_frame.set(Some(frame.sequence.next()));
                    let failure = sequences.check_frame(frame);
                    script.findings.record(&[Invariant::FramesAreNumbered], &client.label, failure);
                }
                if batch.is_last() {
                    return true;
                }
                script.clock.sleep(step.pause.0).await;
            }
            machines.trace_note(|| Label::new("stream broken"));
            false
        };
        race(client.disconnect.notified().map(|()| true), reading).await
    }

    /// Sends the step's message over the client's WebSocket, which it opens first if there is none.
    async fn send(self, session: SessionId) {
        let Self { script, step, machines, process, client } = &self;
        let mut receiver = None;
        if client.socket.borrow().is_none() {
            let started = script.clock.now();
            machines.trace_sent(process, None, || Label::new("Upgrade").detail("WebSocket"));
            let connecting = connect_websocket(process.node.clone(), script.clock.clone());
            let Some(Some((sender, messages))) = machines.call(process, connecting).await else {
                return machines.trace_note(|| Label::new("no response").detail("Upgrade"));
            };
            machines.measure_stream_open(process, started);
            machines.trace_received(process, None, || Label::new("Upgraded"));
            *client.socket.borrow_mut() = Some((sender, process.clone()));
            receiver = Some(messages);
        }

        let message = step.message.clone().expect("the scenario was validated");
        if let Some((socket, process)) = &*client.socket.borrow() {
            machines.trace_sent(process, Some(session), || socket_label(&message));
            socket.send(Value::Object(message).to_string());
        }
        if let Some(receiver) = receiver {
            actix_rt::spawn(async move { self.read_socket(session, receiver).await });
        }
    }

    async fn read_socket(&self, session: SessionId, mut receiver: MessageReceiver) {
        let Self { machines, process, client, .. } = self;
        let reading = async {
            while let Some(Some(text)) = machines.call(process, receiver.next()).await {
                let message = serde_json::from_slice(&text).expect("the server sends JSON objects");
                machines.trace_received(process, Some(session), || socket_label(&message));
                if let Ok(ResponseLine::CostAcknowledgement(
                    Reply::Accepted(applied) | Reply::Duplicate(applied),
                )) = serde_json::from_slice(&text)
                {
                    machines.record_update(session, applied.system_version, applied.promise());
                }
            }
            client.socket.take();
            machines.trace_note(|| Label::new("WebSocket closed"));
        };
        race(client.disconnect.notified(), reading).await;
    }
}

impl ScriptedClient {
    /// Returns the client's next update, and its number.
    fn next_update(&self, session: &str) -> (u64, Vec<SourcedUpdate>) {
        self.updates.update(|count| count + 1);
        let mut update = Update::default();
        let number = self.updates.get();
        update.edit_b(0, Change::Add(0.5), None);
        let key = UpdateKey::Sequence(number);
        let source = UpdateSource { node: format!("{}/{session}", self.label), key, sent_at: None };
        (number, vec![SourcedUpdate::new(update, Some(source))])
    }
}

fn socket_label(message: &Map<String, Value>) -> Label {
    let fields = [("request_id", "request "), ("status", ""), ("system_version", "version ")];
    let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    let fields = fields.iter().filter_map(|(name, prefix)| {
        message.get(*name).map(|value| format!("{prefix}{}", text(value)))
    });
    Label::new(&message.get("type").map(text).unwrap_or_default())
        .detail(Vec::from_iter(fields).join(", "))
}

//! A client's view of the machines. With one machine, the client waits for it. With several, it
//! fails over to the next one or uses a load balancer.

use std::cell::{Cell, RefCell};
use std::fmt::Debug;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use weir_policy::durability::Persistence;
use weir_policy::ids::{NodeId, SessionId, SessionName, SystemVersion};
use weir_protocol::stream::frame::Frame;
use weir_runtime::clock::Clock;
use weir_runtime::event::Event;
use weir_runtime::measurement::Measurement;
use weir_runtime::moment::Moment;
use weir_runtime::origin::Scope;
use weir_runtime::traced_message::{Label, Party, TracedMessage};
use weir_session::messages::UpdateVerdicts;
use weir_session::solve::UpdateVerdict;

use crate::checks::findings::LossCause;
use crate::cluster::injector::PlannedInjector;
use crate::cluster::machine::{Machine, Process};
use crate::scenario::faults::FaultKind;
use crate::trace::Trace;
use crate::trace::labels::{ClientResponse, frame_label};

/// Delay before polling again when no machine has a running process.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// Selects the simulated machine that gets a client's next request: the same one until it fails and
/// then the next, or a random one if load-balanced. Clones share the selection.
#[derive(Clone)]
pub(crate) struct MachinePool {
    /// The client's name in the protocol trace.
    client: Rc<str>,
    machines: Rc<[Machine]>,
    current: Rc<Cell<usize>>,
    /// If present, picks a random machine for each request.
    balancer: Option<Rc<RefCell<ChaCha8Rng>>>,
    clock: Clock,
}

impl MachinePool {
    /// Creates a simulated client's list of machines to fail over between, with requests going to
    /// the one at index `first` initially.
    pub(crate) fn new(client: &str, machines: &[Machine], first: u16, clock: Clock) -> Self {
        Self {
            client: client.into(),
            machines: machines.into(),
            current: Rc::new(Cell::new(usize::from(first))),
            balancer: None,
            clock,
        }
    }

    /// Returns an independent pool of the same machines that starts at machine `first`.
    pub(crate) fn starting_at(&self, first: u16) -> Self {
        Self::new(&self.client, &self.machines, first, self.clock.clone())
    }

    /// Returns an independent pool that starts `offset` machines after this one, if all of them can
    /// reach a session.
    pub(crate) fn spread(&self, offset: usize) -> Self {
        let offset = if self.machines[0].store().is_some() { offset } else { 0 };
        self.starting_at(((self.current.get() + offset) % self.len()) as u16)
    }

    /// Returns the same pool for another client.
    pub(crate) fn for_client(&self, client: &str) -> Self {
        Self { client: client.into(), ..self.clone() }
    }

    /// Returns a pool that picks a random machine for each request.
    pub(crate) fn load_balanced(&self, rng: ChaCha8Rng) -> Self {
        Self { balancer: Some(Rc::new(RefCell::new(rng))), ..self.clone() }
    }

    /// Returns whether there is more than one machine.
    pub(crate) fn is_cluster(&self) -> bool {
        self.machines.len() > 1
    }

    /// Returns the number of machines.
    pub(crate) fn len(&self) -> usize {
        self.machines.len()
    }

    /// Adds a fault of the clients to the statistics of the run, with what the sessions of all nodes
    /// are doing.
    pub(crate) fn count_fault(&self, kind: FaultKind) {
        let phases = self.machines.iter().flat_map(Machine::current_phases);
        self.machines[0].count_fault(kind, phases.collect());
    }

    /// Returns whether any machine has a running process.
    pub(crate) fn is_up(&self) -> bool {
        self.machines.iter().any(|machine| machine.running().is_some())
    }

    /// Returns the machine that runs `process`.
    pub(crate) fn machine(&self, process: &Process) -> &Machine {
        &self.machines[process.machine_index]
    }

    /// Returns a trace suffix such as ` at node-1`, or an empty string if there is only one
    /// machine.
    pub(crate) fn location_suffix(&self, process: &Process) -> String {
        if self.is_cluster() {
            format!(" at {}", self.machine(process).name())
        } else {
            String::new()
        }
    }

    /// Returns the node process to which a simulated client sends its next request, skipping
    /// machines that are down and waiting if all are.
    pub(crate) async fn process(&self) -> Process {
        if !self.is_cluster() {
            return self.machines[0].process().await;
        }
        if let Some(rng) = &self.balancer {
            self.current.set(rng.borrow_mut().random_range(0..self.machines.len()));
        }
        loop {
            for _ in 0..self.machines.len() {
                match self.machines[self.current.get()].running() {
                    Some(process) => return process,
                    None => self.rotate(),
                }
            }
            self.clock.sleep(POLL_INTERVAL).await;
        }
    }

    /// Runs `request` on `process`. If the process exits or the connection breaks first, returns
    /// `None` and fails over to the next machine.
    pub(crate) async fn call<T>(
        &self,
        process: &Process,
        request: impl Future<Output = T>,
    ) -> Option<T> {
        let reply = self.machine(process).call(process, request).await;
        if reply.is_none() && self.current.get() == process.machine_index {
            self.rotate();
        }
        reply
    }

    /// Runs `request` like [`call`](Self::call), charges the node for it, and adds it and its response to
    /// the protocol trace. `label` describes the request, and the response to an update repeats its detail.
    /// Acknowledged updates are entered in the ledger of losses.
    pub(crate) async fn request<T: ClientResponse, E: Debug>(
        &self,
        process: &Process,
        session: Option<SessionId>,
        label: impl Fn() -> Label,
        request: impl Future<Output = Result<T, E>>,
    ) -> Option<Result<T, E>> {
        let served = async {
            self.trace_sent(process, session, &label);
            let started = self.clock.now();
            process.cpu.serve_request().await;
            let response = request.await;
            if response.as_ref().is_ok_and(T::opens_stream) {
                self.measure_stream_open(process, started);
            }
            response
        };

        let response = self.call(process, served).await;
        if let (Some(session), Some(Ok(response))) = (session, &response)
            && let Some(verdicts) = response.verdicts()
        {
            self.record_verdicts(session, verdicts);
        }
        match &response {
            Some(response) => self.trace_received(process, session, || {
                let request = label();
                let reply = response.as_ref().map_or_else(Label::error, T::label);
                if request.kind == "Update" {
                    let detail = format!("{}, {}", request.detail, reply.detail);
                    reply.detail(detail)
                } else {
                    reply
                }
            }),
            None => self.trace_note(|| Label::new("no response").detail(label().kind)),
        }
        response
    }

    /// Enters a live session whose creation was just acknowledged in the ledger of losses.
    pub(crate) fn record_creation(&self, session: SessionId) {
        self.machines[0].ledger().record_creation(session, self.clock.now());
    }

    /// Enters the updates that `response` acknowledges in the ledger of losses.
    pub(crate) fn record_verdicts(&self, session: SessionId, response: &UpdateVerdicts) {
        for verdict in &response.verdicts {
            if let UpdateVerdict::Accepted { system_version, .. }
            | UpdateVerdict::Duplicate { system_version } = *verdict
            {
                self.record_update(session, system_version, response.persistence);
            }
        }
    }

    /// Enters an update that was just acknowledged in the ledger of losses.
    pub(crate) fn record_update(
        &self,
        session: SessionId,
        version: SystemVersion,
        promise: Option<Persistence>,
    ) {
        self.machines[0].ledger().record_update(session, version, promise, self.clock.now());
    }

    /// Records what the HTTP server measures for a stream whose request arrived at `started`.
    pub(crate) fn measure_stream_open(&self, process: &Process, started: Moment) {
        let opened = Measurement::StreamOpened { elapsed: self.clock.now().since(started) };
        process.node.record(&Scope::default(), Event::Measured(opened));
    }

    pub(crate) fn trace_sent(
        &self,
        process: &Process,
        session: Option<SessionId>,
        label: impl FnOnce() -> Label,
    ) {
        self.trace().log_message(self.clock.now(), || TracedMessage {
            from: self.party(),
            to: process.party(),
            session,
            label: label(),
        });
    }

    pub(crate) fn trace_received(
        &self,
        process: &Process,
        session: Option<SessionId>,
        label: impl FnOnce() -> Label,
    ) {
        self.trace().log_message(self.clock.now(), || TracedMessage {
            from: process.party(),
            to: self.party(),
            session,
            label: label(),
        });
    }

    /// Adds a frame that the client has read from `process` to both traces.
    pub(crate) fn trace_frame(&self, process: &Process, frame: &Arc<Frame>) {
        self.trace().log_frame(self.clock.now(), &self.client, frame);
        self.trace_received(process, Some(frame.session_id), || frame_label(frame));
    }

    pub(crate) fn trace_note(&self, label: impl FnOnce() -> Label) {
        self.trace().log_note(self.clock.now(), || (self.party(), label()));
    }

    fn party(&self) -> Party {
        Party::Client(self.client.to_string())
    }

    fn trace(&self) -> &Trace {
        self.machines[0].trace()
    }

    /// Directs the simulated client's further requests to the next machine, in round-robin order.
    pub(crate) fn rotate(&self) {
        self.current.set((self.current.get() + 1) % self.machines.len());
    }

    /// Returns the start of `node`'s current store outage, if any.
    pub(crate) fn store_unreachable_since(&self, node: NodeId) -> Option<Moment> {
        self.machines[usize::from(node.0)].store_unreachable_since()
    }

    /// Returns the time since `start` or since the last machine recovered from a fault, whichever
    /// is shorter.
    pub(crate) fn healthy_time_since(&self, start: Moment) -> Duration {
        self.machines
            .iter()
            .map(|machine| machine.healthy_time_since(start))
            .min()
            .unwrap_or_default()
    }

    /// Returns the time since a session's memory was first corrupted.
    pub(crate) fn corrupted_for(&self, session: SessionId) -> Option<Duration> {
        self.machines.iter().find_map(|machine| machine.corrupted_for(session))
    }

    /// Returns the injectors of all machines, which know the states that they have published.
    pub(crate) fn injectors(&self) -> impl Iterator<Item = &PlannedInjector> {
        self.machines.iter().map(Machine::injector)
    }

    /// Returns whether the store has acknowledged a write of `session`.
    pub(crate) fn has_persisted(&self, session: SessionId) -> bool {
        self.machines[0].store().is_some_and(|store| store.has_persisted(session))
    }

    /// Returns a fault that has destroyed acknowledged data of `session`. Without one, a client may miss
    /// nothing.
    pub(crate) fn loss_cause(&self, session: SessionId) -> Option<LossCause> {
        self.machines[0].store()?.loss_cause(session)
    }

    /// Returns whether an injected fault has corrupted a record in the history of `session`.
    pub(crate) fn has_damaged_history(&self, session: SessionId) -> bool {
        self.machines[0].store().is_some_and(|store| store.has_damaged_history(session))
    }

    /// Returns a fault that has undone an acknowledged change of `name`.
    pub(crate) fn name_loss_cause(&self, name: SessionName) -> Option<LossCause> {
        self.machines[0].store()?.name_loss_cause(name)
    }

    /// Returns whether the store has gone back to an earlier state of `session`, or to none. A version then
    /// no longer identifies a state.
    pub(crate) fn is_rolled_back(&self, session: SessionId) -> bool {
        self.machines[0].store().is_some_and(|store| store.is_rolled_back(session))
    }

    /// Returns the processes that are running.
    pub(crate) fn running(&self) -> Vec<Process> {
        self.machines.iter().filter_map(Machine::running).collect()
    }

    /// Returns a session's epoch as recorded in the store, if the session is stored.
    pub(crate) fn stored_epoch(&self, session: SessionId) -> Option<u64> {
        self.machines[0].stored_epoch(session)
    }

    /// Returns the interval at which an idle live session verifies its memory.
    pub(crate) fn memory_check_interval(&self) -> Duration {
        self.machines[0].memory_check_interval()
    }

    /// Returns the extra latency of a message to the selected machine.
    pub(crate) fn message_delay(&self) -> Duration {
        self.machines[self.current.get()].message_delay()
    }

    /// Returns whether any machine's wall clock is skewed.
    pub(crate) fn has_clock_skew(&self) -> bool {
        self.machines.iter().any(Machine::has_clock_skew)
    }
}

//! The machine that a simulated node runs on: boots the node, crashes it and restarts it on the
//! same disk.
//!
//! Actix cannot kill an actor, so a crashed process keeps running but is isolated: the store
//! rejects its writes, its events are discarded and its clients are disconnected.

mod injection;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::rc::{Rc, Weak};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::Poll;
use std::time::Duration;

use futures_util::future::{Either, select};
use tokio::task::{JoinHandle, LocalSet};
use weir_node::{Node, Placement};
use weir_policy::formats::FormatRange;
use weir_policy::ids::{NodeId, SessionId};
use weir_runtime::clock::Clock;
use weir_runtime::config::NodeConfig;
use weir_runtime::environment::Environment;
use weir_runtime::links::Links;
use weir_runtime::moment::Moment;
use weir_runtime::origin::Scope;
use weir_runtime::recorder::{EventSink, Record, Recorder};
use weir_runtime::traced_message::{Party, Role, TracedMessage};
use weir_runtime::watched::Watched;
use weir_store::SessionLog;
use weir_stream::frame_channel::FrameReceiver;
use weir_stream::outbound_queue::FrameBatch;

use crate::checks::losses::LossLedger;
use crate::cluster::client_link::ClientLink;
use crate::cluster::cpu::Cpu;
use crate::cluster::injector::PlannedInjector;
use crate::cluster::network::{Network, Port};
use crate::cluster::store::Store;
use crate::cluster::validators::SimulatedValidators;
use crate::scenario::faults::{FaultKind, FaultPlan};
use crate::scenario::session_plan::MemoryFaultPlan;
use crate::trace::Trace;
use crate::trace::phase::{Phase, PhaseTracker};

/// A simulated machine, which runs one node process at a time. Clones share state.
#[derive(Clone)]
pub(crate) struct Machine(Rc<Inner>);

struct Inner {
    config: NodeConfig,
    environment: Environment,
    cpu: Cpu,
    trace: Trace,
    ledger: LossLedger,
    store: Option<Store>,
    injector: Arc<PlannedInjector>,
    is_single_node: bool,
    link: ClientLink,
    network: Network,
    validators: Option<Rc<SimulatedValidators>>,
    running: Watched<Option<Process>>,
    boot_count: RefCell<u64>,
    /// The formats of the installed version, which the next process runs.
    formats: Cell<FormatRange>,
    phases: Arc<Mutex<PhaseTracker>>,
    fault_stats: RefCell<BTreeMap<FaultKind, FaultStats>>,
    injected: RefCell<Vec<FaultPlan>>,
    /// Time by which the node should have recovered from the last fault.
    healthy_from: Cell<Moment>,
    /// Time until which the process is suspended, if it is frozen.
    frozen_until: Cell<Option<Moment>>,
}

/// How often a kind of fault was injected, and which phases the sessions were in at the time.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FaultStats {
    pub count: u64,
    pub phases: BTreeMap<Phase, u64>,
}

impl FaultStats {
    pub fn merge(&mut self, other: Self) {
        self.count += other.count;
        for (phase, phase_count) in other.phases {
            *self.phases.entry(phase).or_default() += phase_count;
        }
    }
}

/// The inputs for starting a simulated `Machine`: its node's configuration, environment and fault
/// injector, and the trace, store, network and validators that all machines share.
pub struct MachineParts {
    pub config: NodeConfig,
    pub environment: Environment,
    pub(crate) cpu: Cpu,
    pub trace: Trace,
    pub(crate) ledger: LossLedger,
    pub store: Option<Store>,
    pub network: Network,
    pub validators: Option<Rc<SimulatedValidators>>,
    pub injector: Arc<PlannedInjector>,
    /// Whether this is the only machine in the run.
    pub is_single_node: bool,
}

/// A handle to one process of a node, from boot to exit.
#[derive(Clone)]
pub struct Process {
    pub node: Node,
    /// Number of earlier boots of the machine.
    pub incarnation: u64,
    /// Index of the machine that runs this process.
    pub machine_index: usize,
    pub(crate) cpu: Cpu,
    is_alive: Arc<AtomicBool>,
    is_draining: Rc<Cell<bool>>,
    /// The attachment to the network between nodes, present only in a cluster.
    port: Option<Port>,
    tasks: Weak<RefCell<LocalSet>>,
}

impl Process {
    /// Returns the process's node as a party of the protocol trace.
    pub(crate) fn party(&self) -> Party {
        Party::Node(NodeId(self.machine_index as u16), Role::Node)
    }

    /// Returns whether a graceful shutdown has started.
    pub(crate) fn is_draining(&self) -> bool {
        self.is_draining.get()
    }

    /// Returns whether the process has links to other nodes.
    pub(crate) fn is_clustered(&self) -> bool {
        self.port.is_some()
    }

    /// Runs `task` among those of the node. Returns `None` if the node has drained and has none left.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + 'static) -> Option<JoinHandle<()>> {
        Some(self.tasks.upgrade()?.borrow().spawn_local(task))
    }

    /// Returns the next batch of a subscription, once the node has written it to the socket.
    pub(crate) async fn next_frames(&self, frames: &mut FrameReceiver) -> Option<FrameBatch> {
        self.write_frames(frames.next().await).await
    }

    /// Waits until the node has written `batch` to a socket, and returns it.
    pub(crate) async fn write_frames(&self, batch: Option<FrameBatch>) -> Option<FrameBatch> {
        self.cpu.write_frames(batch.as_ref()?.frames().count()).await;
        batch
    }

    /// Starts accepting connections from other nodes.
    fn listen(&self, machine: &Machine) {
        let Some(port) = self.port.clone() else { return };
        let node = self.node.clone();
        let validators = machine.0.validators.clone();
        let id = machine.0.environment.node;
        let listening = port.listen(move |mut stream, dialer| {
            if let Some(validators) = &validators {
                stream = validators.adversary.wrap_stream(id, None, stream);
            }
            let node = node.clone();
            actix_rt::spawn(async move { node.serve_link(stream, dialer).await });
        });
        self.spawn(listening).expect("a node has tasks until it has drained");
    }
}

/// Why polling of a simulated node's tasks stopped: the node is frozen until a given time, or all
/// its tasks have finished.
enum RunState {
    FrozenUntil(Moment),
    Finished,
}

/// Forwards a process's events to the trace for as long as the process is alive.
struct ProcessSink {
    trace: Trace,
    ledger: LossLedger,
    phases: Arc<Mutex<PhaseTracker>>,
    is_alive: Arc<AtomicBool>,
}

impl EventSink for ProcessSink {
    fn accept(&self, record: Record, scope: &Scope) {
        if self.is_alive.load(Ordering::Relaxed) {
            self.phases.lock().unwrap_or_else(PoisonError::into_inner).observe(&record.event);
            self.ledger.observe(&record);
            self.trace.accept(record, scope);
        }
    }

    fn traces_messages(&self) -> bool {
        self.trace.traces_messages()
    }

    fn accept_message(&self, at: Moment, message: TracedMessage) {
        if self.is_alive.load(Ordering::Relaxed) {
            self.trace.accept_message(at, message);
        }
    }
}

impl Machine {
    /// Creates a simulated machine, boots its first node process and, in a cluster, starts
    /// accepting connections from other nodes.
    pub(crate) fn start(parts: MachineParts) -> Self {
        let MachineParts {
            config,
            environment,
            cpu,
            trace,
            ledger,
            store,
            network,
            validators,
            injector,
            is_single_node,
        } = parts;
        let link = ClientLink::new(environment.clock.clone());
        let machine = Self(Rc::new(Inner {
            formats: Cell::new(config.formats),
            config,
            environment,
            cpu,
            trace,
            ledger,
            store,
            injector,
            is_single_node,
            link,
            network,
            validators,
            running: Watched::default(),
            boot_count: RefCell::default(),
            phases: Arc::default(),
            fault_stats: RefCell::default(),
            injected: RefCell::default(),
            healthy_from: Cell::default(),
            frozen_until: Cell::default(),
        }));

        let first = machine.boot();
        first.listen(&machine);
        machine.0.running.replace(Some(first));
        machine
    }

    fn clock(&self) -> &Clock {
        &self.0.environment.clock
    }

    /// Starts a new process of the node, with its own tasks and its own connections to the store
    /// and the network. It does not listen yet.
    fn boot(&self) -> Process {
        let Inner { config, environment, trace, store, boot_count, phases, .. } = &*self.0;
        let machine_index = usize::from(environment.node.0);
        let incarnation = boot_count.replace_with(|boot_count| *boot_count + 1);
        self.0.frozen_until.set(None);
        let is_alive = Arc::new(AtomicBool::new(true));
        *phases.lock().unwrap_or_else(PoisonError::into_inner) = PhaseTracker::default();

        let trace = trace.clone();
        let phases = Arc::clone(phases);
        let sink = Arc::new(ProcessSink {
            ledger: self.0.ledger.clone(),
            trace,
            phases,
            is_alive: Arc::clone(&is_alive),
        });
        let cpu = self.0.cpu.for_process(&is_alive);
        let formats = self.0.formats.get();
        let mount = |store: &Store| store.mount(environment.node).with_formats(formats);
        let mounted = store.as_ref().map(|store| mount(store).on_cpu(cpu.clone()));
        let key = mounted.as_ref().filter(|_| !self.0.is_single_node).map(|mounted| mounted.key());
        let port = key.map(|key| self.0.network.attach(environment.node, key));
        let mut environment = Environment {
            links: port.clone().map(|port| Arc::new(port) as Arc<dyn Links>),
            cpu: Some(Arc::new(cpu.clone())),
            entropy: environment.entropy.clone().for_restart(incarnation),
            recorder: Recorder::new(environment.node, environment.clock.clone(), sink),
            ..environment.clone()
        };
        if let Some(validators) = &self.0.validators {
            environment.keys = Some(validators.keys(environment.node, &is_alive));
            environment.links = environment
                .links
                .map(|links| validators.adversary.wrap_links(environment.node, links));
        }

        let storage = mounted.map(|mounted| Box::new(mounted) as Box<dyn SessionLog>);
        let tasks = Rc::new(RefCell::new(LocalSet::new()));
        let node = {
            let _guard = tasks.borrow().enter();
            Node::start(
                &NodeConfig { formats, ..config.clone() },
                environment,
                Placement::OneThread,
                storage,
            )
        };
        actix_rt::spawn(self.clone().run(Rc::clone(&tasks)));

        let is_draining = Rc::default();
        let tasks = Rc::downgrade(&tasks);
        Process { node, incarnation, machine_index, cpu, is_alive, is_draining, port, tasks }
    }

    /// Polls a node's tasks until none are left.
    ///
    /// While the node is frozen, time passes but its tasks are not polled, so everything that was
    /// due runs at once afterward. The exception is work that a worker has already started, which
    /// completes when its time has elapsed.
    async fn run(self, tasks: Rc<RefCell<LocalSet>>) {
        let clock = self.clock();
        let frozen_until = &self.0.frozen_until;
        loop {
            let state = poll_fn(|context| match frozen_until.get() {
                Some(until) => Poll::Ready(RunState::FrozenUntil(until)),
                None => {
                    Pin::new(&mut *tasks.borrow_mut()).poll(context).map(|()| RunState::Finished)
                }
            });
            match state.await {
                RunState::FrozenUntil(until) if clock.now() < until => {
                    clock.sleep(until.since(clock.now())).await;
                }
                RunState::FrozenUntil(_) => frozen_until.set(None),
                RunState::Finished => return,
            }
        }
    }

    /// Returns the node process that is running on this simulated machine, waiting for a restart if
    /// the machine is down.
    pub(crate) async fn process(&self) -> Process {
        self.0.running.wait_for(Option::clone).await
    }

    /// Awaits a simulated client's `request` to a node process, subject to network faults. Returns
    /// `None` if the process exits or the connection breaks first.
    pub(crate) async fn call<T>(
        &self,
        process: &Process,
        request: impl Future<Output = T>,
    ) -> Option<T> {
        let exchange = self.0.link.round_trip(request);
        match select(pin!(self.wait_for_exit(process)), pin!(exchange)).await {
            Either::Left(_) => None,
            Either::Right((reply, _)) => reply,
        }
    }

    /// Returns the simulated machine's current node process, or `None` between a crash or shutdown
    /// and the restart.
    pub(crate) fn running(&self) -> Option<Process> {
        self.0.running.borrow().clone()
    }

    /// Returns the extra latency that currently applies to a client message.
    pub(crate) fn message_delay(&self) -> Duration {
        self.0.link.delay()
    }

    /// Returns the number of restorable sessions in the store, including those of other nodes.
    pub(crate) fn stored_session_count(&self) -> usize {
        self.0.store.as_ref().map_or(0, Store::stored_session_count)
    }

    /// Returns the node's name as it appears in the trace.
    pub(crate) fn name(&self) -> String {
        self.0.environment.node.to_string()
    }

    /// Schedules corruptions of values of `x`, `A` or `b` in the memory of a session on this
    /// simulated machine.
    pub(crate) fn plan_memory_faults(&self, session: SessionId, faults: &[MemoryFaultPlan]) {
        self.0.injector.plan_memory_faults(session, faults);
    }

    pub(crate) fn cpu(&self) -> &Cpu {
        &self.0.cpu
    }

    pub(crate) fn trace(&self) -> &Trace {
        &self.0.trace
    }

    pub(crate) fn ledger(&self) -> &LossLedger {
        &self.0.ledger
    }

    pub(crate) fn injector(&self) -> &PlannedInjector {
        &self.0.injector
    }

    /// Returns the time since a session's memory was first corrupted.
    pub(crate) fn corrupted_for(&self, session: SessionId) -> Option<Duration> {
        self.0.injector.corrupted_at(session).map(|since| self.clock().now().since(since))
    }

    /// Returns the interval at which an idle live session verifies its memory.
    pub(crate) fn memory_check_interval(&self) -> Duration {
        self.0.config.heartbeat_interval
    }

    pub(crate) fn store(&self) -> Option<&Store> {
        self.0.store.as_ref()
    }

    /// Returns a session's epoch as recorded in the store, if the session is stored.
    pub(crate) fn stored_epoch(&self, session: SessionId) -> Option<u64> {
        self.0.store.as_ref()?.stored_epoch(session)
    }

    /// Returns the start of the node's current store outage, if any.
    pub(crate) fn store_unreachable_since(&self) -> Option<Moment> {
        self.0.store.as_ref()?.unreachable_since(self.0.environment.node)
    }

    /// Returns whether the machine's wall clock is skewed.
    pub(crate) fn has_clock_skew(&self) -> bool {
        self.clock().skew() != 0
    }

    pub(crate) fn has_exited(&self, process: &Process) -> bool {
        self.running().is_none_or(|current| current.incarnation != process.incarnation)
    }

    /// Waits until `process` has exited.
    pub(crate) async fn wait_for_exit(&self, process: &Process) {
        let is_same = |current: &Process| current.incarnation == process.incarnation;
        self.0
            .running
            .wait_for(|current| (!current.as_ref().is_some_and(is_same)).then_some(()))
            .await;
    }

    /// Returns the time since `start` or since recovery from the last fault, whichever is shorter.
    pub(crate) fn healthy_time_since(&self, start: Moment) -> Duration {
        self.clock().now().since(start.max(self.0.healthy_from.get()))
    }

    /// Returns the faults that have happened. A worker panic has not until a worker has had work.
    pub(crate) fn injected_faults(&self) -> Vec<FaultPlan> {
        let mut faults = self.0.injected.borrow().clone();
        for _ in 0..self.0.injector.pending_worker_failures() {
            let last = faults.iter().rposition(|fault| fault.kind == FaultKind::WorkerPanic);
            faults.remove(last.expect("a fault has requested the panic"));
        }
        faults
    }

    /// Returns, for each kind of fault, how often it was injected into this simulated machine and
    /// what its sessions were doing at the time.
    pub(crate) fn fault_stats(&self) -> BTreeMap<FaultKind, FaultStats> {
        self.0.fault_stats.borrow().clone()
    }
}

//! The machine that a simulated node runs on: starts it, has it die, and starts it again on the same disk.
//! What a dead process goes on to do is seen by nobody: its disk refuses it, its events are not heard, its
//! clients have lost their connections.
//!
//! A crash is made this way because actix cannot kill an actor.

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
use tokio::task::LocalSet;

use crate::ids::SessionId;
use crate::node::{Node, Placement};
use crate::runtime::clock::Clock;
use crate::runtime::config::NodeConfig;
use crate::runtime::environment::Environment;
use crate::runtime::links::Links;
use crate::runtime::moment::Moment;
use crate::runtime::recorder::{EventSink, Record, Recorder};
use crate::runtime::storage::Storage;
use crate::runtime::watched::Watched;
use crate::simulation::client_link::ClientLink;
use crate::simulation::faults::FaultKind;
use crate::simulation::injector::PlannedInjector;
use crate::simulation::network::{Network, Port};
use crate::simulation::phase::{Phase, PhaseTracker};
use crate::simulation::session_plan::MemoryFaultPlan;
use crate::simulation::store::Store;
use crate::simulation::trace::Trace;
use crate::simulation::validators::SimulatedValidators;

/// A machine with one node at a time; clones are the same one.
#[derive(Clone)]
pub struct Machine(Rc<Inner>);

struct Inner {
    config: NodeConfig,
    environment: Environment,
    trace: Trace,
    store: Option<Store>,
    injector: Arc<PlannedInjector>,
    is_single_node: bool,
    link: ClientLink,
    network: Network,
    validators: Option<Rc<SimulatedValidators>>,
    running: Watched<Option<Process>>,
    boot_count: RefCell<u64>,
    phases: Arc<Mutex<PhaseTracker>>,
    fault_stats: RefCell<BTreeMap<FaultKind, FaultStats>>,
    /// When the effects of the last fault are over.
    healthy_from: Cell<Moment>,
    /// Until then, if at all, its process does nothing.
    frozen_until: Cell<Option<Moment>>,
}

/// How often a kind of fault has struck, and what sessions were at when it did.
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

/// What a machine is made of.
pub struct MachineParts {
    pub config: NodeConfig,
    pub environment: Environment,
    pub trace: Trace,
    pub store: Option<Store>,
    pub network: Network,
    pub validators: Option<Rc<SimulatedValidators>>,
    pub injector: Arc<PlannedInjector>,
    /// Whether it is the only one of its world.
    pub is_single_node: bool,
}

/// A node, as long as its process lives.
#[derive(Clone)]
pub struct Process {
    pub node: Node,
    /// Counts the starts of the machine's node.
    pub incarnation: u64,
    /// Of its machine.
    pub machine_index: usize,
    is_alive: Arc<AtomicBool>,
    is_draining: Rc<Cell<bool>>,
    /// Only a node of a swarm has one.
    port: Option<Port>,
    tasks: Weak<RefCell<LocalSet>>,
}

impl Process {
    /// Whether it was told to stop.
    pub fn is_draining(&self) -> bool {
        self.is_draining.get()
    }

    /// Whether it has links to other nodes.
    pub fn is_clustered(&self) -> bool {
        self.port.is_some()
    }

    /// Serves other nodes from now on.
    fn listen(&self, machine: &Machine) {
        let (Some(port), node) = (self.port.clone(), self.node.clone()) else { return };
        let (validators, id) = (machine.0.validators.clone(), machine.0.environment.node);
        let listening = port.listen(move |mut stream, dialer| {
            if let Some(validators) = &validators {
                stream = validators.adversary.wrap_stream(id, None, stream);
            }
            let node = node.clone();
            actix_rt::spawn(async move { node.serve_link(stream, dialer).await });
        });
        let tasks = self.tasks.upgrade().expect("a node that has not drained has tasks");
        tasks.borrow().spawn_local(listening);
    }
}

/// Why the tasks of a node get no more turns.
enum RunState {
    FrozenUntil(Moment),
    Finished,
}

/// Hears a process while it lives.
struct ProcessSink {
    trace: Trace,
    phases: Arc<Mutex<PhaseTracker>>,
    is_alive: Arc<AtomicBool>,
}

impl EventSink for ProcessSink {
    fn accept(&self, record: Record) {
        if self.is_alive.load(Ordering::Relaxed) {
            self.phases.lock().unwrap_or_else(PoisonError::into_inner).observe(&record.event);
            self.trace.accept(record);
        }
    }
}

impl Machine {
    /// Starts the first node.
    pub fn start(parts: MachineParts) -> Self {
        let MachineParts {
            config,
            environment,
            trace,
            store,
            network,
            validators,
            injector,
            is_single_node,
        } = parts;
        let link = ClientLink::new(environment.clock.clone());
        let machine = Self(Rc::new(Inner {
            config,
            environment,
            trace,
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

    fn boot(&self) -> Process {
        let Inner { config, environment, trace, store, boot_count, phases, .. } = &*self.0;
        let machine_index = usize::from(environment.node.0);
        let incarnation = boot_count.replace_with(|boot_count| *boot_count + 1);
        self.0.frozen_until.set(None);
        let is_alive = Arc::new(AtomicBool::new(true));
        *phases.lock().unwrap_or_else(PoisonError::into_inner) = PhaseTracker::default();
        let (trace, phases) = (trace.clone(), Arc::clone(phases));
        let sink = Arc::new(ProcessSink { trace, phases, is_alive: Arc::clone(&is_alive) });
        let mounted = store.as_ref().map(|store| store.mount(environment.node));
        let key = mounted.as_ref().filter(|_| !self.0.is_single_node).map(|mounted| mounted.key());
        let port = key.map(|key| self.0.network.attach(environment.node, key));
        let mut environment = Environment {
            links: port.clone().map(|port| Arc::new(port) as Arc<dyn Links>),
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
        let storage = mounted.map(|mounted| Box::new(mounted) as Box<dyn Storage>);
        let tasks = Rc::new(RefCell::new(LocalSet::new()));
        let node = {
            let _guard = tasks.borrow().enter();
            Node::start(config, environment, Placement::OneThread, storage)
        };
        actix_rt::spawn(self.clone().run(Rc::clone(&tasks)));
        let (is_draining, tasks) = (Rc::default(), Rc::downgrade(&tasks));
        Process { node, incarnation, machine_index, is_alive, is_draining, port, tasks }
    }

    /// Gives the tasks of a node their turns until there are none left. While it is frozen time goes on without
    /// them: what was due meanwhile comes late, and all at once. Only work that a worker had in hand is over when its
    /// time has passed, frozen or not.
    async fn run(self, tasks: Rc<RefCell<LocalSet>>) {
        let (clock, frozen_until) = (self.clock(), &self.0.frozen_until);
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

    /// The node that runs, as soon as one does.
    pub async fn process(&self) -> Process {
        self.0.running.wait_for(Option::clone).await
    }

    /// What comes of `request`; none where the process dies before, or the connection breaks.
    pub async fn call<T>(&self, process: &Process, request: impl Future<Output = T>) -> Option<T> {
        let exchange = self.0.link.round_trip(request);
        match select(pin!(self.wait_for_exit(process)), pin!(exchange)).await {
            Either::Left(_) => None,
            Either::Right((reply, _)) => reply,
        }
    }

    /// The node that runs, if one does.
    pub fn running(&self) -> Option<Process> {
        self.0.running.borrow().clone()
    }

    /// What a message takes now beyond what it usually does.
    pub fn message_delay(&self) -> Duration {
        self.0.link.delay()
    }

    /// Sessions of which anything is kept that could go on.
    pub fn stored_session_count(&self) -> usize {
        self.0.store.as_ref().map_or(0, Store::stored_session_count)
    }

    /// Of its node, as the trace has it.
    pub fn name(&self) -> String {
        self.0.environment.node.to_string()
    }

    /// Plans what strikes a session's memory.
    pub fn plan_memory_faults(&self, session: SessionId, faults: &[MemoryFaultPlan]) {
        self.0.injector.plan_memory_faults(session, faults);
    }

    /// How long there have been numbers in a session's memory that nobody wrote there.
    pub fn corrupted_for(&self, session: SessionId) -> Option<Duration> {
        self.0.injector.corrupted_at(session).map(|since| self.clock().now().since(since))
    }

    /// How often a live session that rests has its memory looked at.
    pub fn memory_check_interval(&self) -> Duration {
        self.0.config.heartbeat_interval
    }

    /// Whether updates of a session may be lost that were called kept; see `Store::may_have_lost`.
    pub fn may_have_lost(&self, session: SessionId) -> bool {
        self.0.store.as_ref().is_some_and(|store| store.may_have_lost(session))
    }

    /// See `Store::stored_epoch`.
    pub fn stored_epoch(&self, session: SessionId) -> Option<u64> {
        self.0.store.as_ref()?.stored_epoch(session)
    }

    /// Since when it has got no answer from the store.
    pub fn store_unreachable_since(&self) -> Option<Moment> {
        self.0.store.as_ref()?.unreachable_since(self.0.environment.node)
    }

    /// Whether its wall clock is wrong.
    pub fn has_clock_skew(&self) -> bool {
        self.clock().skew() != 0
    }

    /// Resolves when this process is no more.
    pub async fn wait_for_exit(&self, process: &Process) {
        let is_same = |current: &Process| current.incarnation == process.incarnation;
        self.0
            .running
            .wait_for(|current| (!current.as_ref().is_some_and(is_same)).then_some(()))
            .await;
    }

    /// How much of the time since `requested` nothing has ailed it.
    pub fn healthy_time_since(&self, start: Moment) -> Duration {
        self.clock().now().since(start.max(self.0.healthy_from.get()))
    }

    /// Which faults have struck.
    pub fn fault_stats(&self) -> BTreeMap<FaultKind, FaultStats> {
        self.0.fault_stats.borrow().clone()
    }
}

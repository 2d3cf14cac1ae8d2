//! The machine that a simulated node runs on: starts it, has it die, and starts it again on the same disk.
//! What a dead process goes on to do is seen by nobody: its disk refuses it, its events are not heard, its
//! clients have lost their connections.
//!
//! A crash is made this way because actix cannot kill an actor.

mod striking;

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
use crate::simulation::faults::FaultKind;
use crate::simulation::link::Link;
use crate::simulation::mishaps::PlannedMishaps;
use crate::simulation::network::{Network, Port};
use crate::simulation::phase::{Phase, Phases};
use crate::simulation::session_plan::FaultPlan;
use crate::simulation::store::Store;
use crate::simulation::trace::Trace;
use crate::simulation::validators::WorldValidators;

/// A machine with one node at a time; clones are the same one.
#[derive(Clone)]
pub struct Machine(Rc<Inner>);

struct Inner {
    config: NodeConfig,
    environment: Environment,
    trace: Trace,
    store: Option<Store>,
    mishaps: Arc<PlannedMishaps>,
    is_alone: bool,
    link: Link,
    network: Network,
    validators: Option<Rc<WorldValidators>>,
    running: Watched<Option<Process>>,
    starts: RefCell<u64>,
    phases: Arc<Mutex<Phases>>,
    struck: RefCell<BTreeMap<FaultKind, Strikes>>,
    /// When the effects of the last fault are over.
    is_calm_from: Cell<Moment>,
    /// Until then, if at all, its process does nothing.
    frozen_until: Cell<Option<Moment>>,
}

/// How often a kind of fault has struck, and what sessions were at when it did.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Strikes {
    pub times: u64,
    pub phases: BTreeMap<Phase, u64>,
}

impl Strikes {
    pub fn add(&mut self, others: Self) {
        self.times += others.times;
        for (phase, times) in others.phases {
            *self.phases.entry(phase).or_default() += times;
        }
    }
}

/// What a machine is made of.
pub struct Parts {
    pub config: NodeConfig,
    pub environment: Environment,
    pub trace: Trace,
    pub store: Option<Store>,
    pub network: Network,
    pub validators: Option<Rc<WorldValidators>>,
    pub mishaps: Arc<PlannedMishaps>,
    /// Whether it is the only one of its world.
    pub is_alone: bool,
}

/// A node, as long as its process lives.
#[derive(Clone)]
pub struct Process {
    pub node: Node,
    /// Counts the starts of the machine's node.
    pub number: u64,
    /// Of its machine.
    pub home: usize,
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
    pub fn is_of_swarm(&self) -> bool {
        self.port.is_some()
    }

    /// Serves other nodes from now on.
    fn listen(&self, machine: &Machine) {
        let (Some(port), node) = (self.port.clone(), self.node.clone()) else { return };
        let (validators, id) = (machine.0.validators.clone(), machine.0.environment.node);
        let listening = port.listen(move |mut stream, dialer| {
            if let Some(validators) = &validators {
                stream = validators.liars.wrap(id, None, stream);
            }
            let node = node.clone();
            actix_rt::spawn(async move { node.serve_link(stream, dialer).await });
        });
        let tasks = self.tasks.upgrade().expect("a node that has not drained has tasks");
        tasks.borrow().spawn_local(listening);
    }
}

/// Why the tasks of a node get no more turns.
enum Turns {
    NotBefore(Moment),
    Over,
}

/// Hears a process while it lives.
struct Ear {
    trace: Trace,
    phases: Arc<Mutex<Phases>>,
    is_alive: Arc<AtomicBool>,
}

impl EventSink for Ear {
    fn accept(&self, record: Record) {
        if self.is_alive.load(Ordering::Relaxed) {
            self.phases.lock().unwrap_or_else(PoisonError::into_inner).follow(&record.event);
            self.trace.accept(record);
        }
    }
}

impl Machine {
    /// Starts the first node.
    pub fn start(parts: Parts) -> Self {
        let Parts { config, environment, trace, store, network, validators, mishaps, is_alone } =
            parts;
        let link = Link::new(environment.clock.clone());
        let machine = Self(Rc::new(Inner {
            config,
            environment,
            trace,
            store,
            mishaps,
            is_alone,
            link,
            network,
            validators,
            running: Watched::default(),
            starts: RefCell::default(),
            phases: Arc::default(),
            struck: RefCell::default(),
            is_calm_from: Cell::default(),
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
        let Inner { config, environment, trace, store, starts, phases, .. } = &*self.0;
        let home = usize::from(environment.node.0);
        let number = starts.replace_with(|starts| *starts + 1);
        self.0.frozen_until.set(None);
        let is_alive = Arc::new(AtomicBool::new(true));
        *phases.lock().unwrap_or_else(PoisonError::into_inner) = Phases::default();
        let (trace, phases) = (trace.clone(), Arc::clone(phases));
        let ear = Arc::new(Ear { trace, phases, is_alive: Arc::clone(&is_alive) });
        let mounted = store.as_ref().map(|store| store.mount(environment.node));
        let key = mounted.as_ref().filter(|_| !self.0.is_alone).map(|mounted| mounted.key());
        let port = key.map(|key| self.0.network.plug(environment.node, key));
        let mut environment = Environment {
            links: port.clone().map(|port| Arc::new(port) as Arc<dyn Links>),
            entropy: environment.entropy.clone().of_life(number),
            recorder: Recorder::new(environment.node, environment.clock.clone(), ear),
            ..environment.clone()
        };
        if let Some(validators) = &self.0.validators {
            environment.keys = Some(validators.keys(environment.node, &is_alive));
            environment.links =
                environment.links.map(|links| validators.liars.links(environment.node, links));
        }
        let storage = mounted.map(|mounted| Box::new(mounted) as Box<dyn Storage>);
        let tasks = Rc::new(RefCell::new(LocalSet::new()));
        let node = {
            let _among_them = tasks.borrow().enter();
            Node::start(config, environment, Placement::OneThread, storage)
        };
        actix_rt::spawn(self.clone().run(Rc::clone(&tasks)));
        let (is_draining, tasks) = (Rc::default(), Rc::downgrade(&tasks));
        Process { node, number, home, is_alive, is_draining, port, tasks }
    }

    /// Gives the tasks of a node their turns until there are none left. While it is frozen time goes on without
    /// them: what was due meanwhile comes late, and all at once. Only work that a worker had in hand is over when its
    /// time has passed, frozen or not.
    async fn run(self, tasks: Rc<RefCell<LocalSet>>) {
        let (clock, frozen_until) = (self.clock(), &self.0.frozen_until);
        loop {
            let turns = poll_fn(|context| match frozen_until.get() {
                Some(until) => Poll::Ready(Turns::NotBefore(until)),
                None => Pin::new(&mut *tasks.borrow_mut()).poll(context).map(|()| Turns::Over),
            });
            match turns.await {
                Turns::NotBefore(until) if clock.now() < until => {
                    clock.sleep(until.since(clock.now())).await;
                }
                Turns::NotBefore(_) => frozen_until.set(None),
                Turns::Over => return,
            }
        }
    }

    /// The node that runs, as soon as one does.
    pub async fn process(&self) -> Process {
        self.0.running.find(Option::clone).await
    }

    /// What comes of `request`; none where the process dies before, or the connection breaks.
    pub async fn ask<T>(&self, process: &Process, request: impl Future<Output = T>) -> Option<T> {
        let exchange = self.0.link.carry(request);
        match select(pin!(self.death_of(process)), pin!(exchange)).await {
            Either::Left(_) => None,
            Either::Right((answer, _)) => answer,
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
    pub fn sessions_kept(&self) -> usize {
        self.0.store.as_ref().map_or(0, Store::sessions_kept)
    }

    /// Of its node, as the trace has it.
    pub fn name(&self) -> String {
        self.0.environment.node.to_string()
    }

    /// Plans what strikes a session's memory.
    pub fn plan_memory_faults(&self, session: SessionId, faults: &[FaultPlan]) {
        self.0.mishaps.plan(session, faults);
    }

    /// How long there have been numbers in a session's memory that nobody wrote there.
    pub fn altered_for(&self, session: SessionId) -> Option<Duration> {
        self.0.mishaps.struck_at(session).map(|struck| self.clock().now().since(struck))
    }

    /// How often a live session that rests has its memory looked at.
    pub fn between_looks(&self) -> Duration {
        self.0.config.heartbeat_interval
    }

    /// Whether updates of a session may be lost that were called kept; see `Store::may_have_lost`.
    pub fn may_have_lost(&self, session: SessionId) -> bool {
        self.0.store.as_ref().is_some_and(|store| store.may_have_lost(session))
    }

    /// See `Store::life_of`.
    pub fn life_of(&self, session: SessionId) -> Option<u64> {
        self.0.store.as_ref()?.life_of(session)
    }

    /// Since when it has got no answer from the store.
    pub fn cut_off_since(&self) -> Option<Moment> {
        self.0.store.as_ref()?.silent_since(self.0.environment.node)
    }

    /// Whether its wall clock is wrong.
    pub fn is_clock_wrong(&self) -> bool {
        self.clock().wall_error() != 0
    }

    /// Resolves when this process is no more.
    pub async fn death_of(&self, process: &Process) {
        let is_same = |now: &Process| now.number == process.number;
        self.0.running.find(|now| (!now.as_ref().is_some_and(is_same)).then_some(())).await;
    }

    /// How much of the time since `is_self` nothing has ailed it.
    pub fn calm_since(&self, asked: Moment) -> Duration {
        self.clock().now().since(asked.max(self.0.is_calm_from.get()))
    }

    /// Which faults have struck.
    pub fn struck(&self) -> BTreeMap<FaultKind, Strikes> {
        self.0.struck.borrow().clone()
    }
}

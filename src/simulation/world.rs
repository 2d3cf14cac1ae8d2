//! Brings a scenario to life: nodes of the real actors in virtual time, clients that open sessions, read
//! and leave, and what befalls them, all on one thread and from one seed.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{Either, join, select};
use rand::RngExt;
use tokio::task::{JoinError, JoinSet};
use weir_solver::Options;
use weir_solver::advanced::LinearSystem;
use weir_solver::advanced::analysis::Analysis;

use crate::ids::NodeId;
use crate::node::Node;
use crate::policy::durability::Durability;
use crate::policy::invariants::Invariant;
use crate::protocol::stream_options::StreamOptions;
use crate::protocol::timestamp::Timestamp;
use crate::runtime::clock::Clock;
use crate::runtime::config::NodeConfig;
use crate::runtime::entropy::Entropy;
use crate::runtime::environment::{Environment, Mishaps};
use crate::runtime::event::Event;
use crate::runtime::mistake::Mistake;
use crate::runtime::recorder::{Record, Recorder};
use crate::runtime::stopwatch::WorkCost;
use crate::runtime::timeline::Timeline;
use crate::session::opening::PreparedSession;
use crate::simulation::chronicle::Told;
use crate::simulation::client::Client;
use crate::simulation::faults::FaultKind;
use crate::simulation::findings::{Fault, Findings, SharedFindings, Violation};
use crate::simulation::leftovers::let_go;
use crate::simulation::machine::{Machine, Parts, Strikes};
use crate::simulation::machines::Machines;
use crate::simulation::mishaps::PlannedMishaps;
use crate::simulation::network::Network;
use crate::simulation::scenario::Scenario;
use crate::simulation::scenario_error::ScenarioError;
use crate::simulation::session_plan::SessionPlan;
use crate::simulation::store::Store;
use crate::simulation::system_plan::SystemError;
use crate::simulation::trace::{Line, Story, Trace};
use crate::simulation::validators::WorldValidators;

/// 2025-01-01T00:00:00Z: where every world's wall clock starts.
const EPOCH: Timestamp = Timestamp { unix_microseconds: 1_735_689_600_000_000 };

/// How long a world goes on after its last client is done.
const SETTLING: Duration = Duration::from_millis(5);

/// What came of a world.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WorldOutcome {
    /// Every event and what every client saw, the same bytes for the same scenario and seed.
    pub trace: Story,
    /// Simulated time until the last client was done.
    pub elapsed: Duration,
    /// Clients that got their end frame or left as planned.
    pub clients_done: usize,
    pub clients: usize,
    /// What was looked at, and what did not hold.
    pub findings: Findings,
    /// What befell the node.
    pub faults: BTreeMap<FaultKind, Strikes>,
}

/// Why a world could not be made, or did not run to its end.
#[derive(Debug, thiserror::Error)]
pub enum WorldError {
    #[error(transparent)]
    Scenario(#[from] ScenarioError),
    #[error("session `{session}`: {fault}")]
    System { session: String, fault: SystemError },
    #[error("session `{session}`: {refusal}")]
    Refused { session: String, refusal: weir_solver::Error },
}

/// Runs a scenario to its end, or to its time limit.
///
/// # Errors
/// When a session of the scenario cannot be built.
pub fn run(scenario: &Scenario, seed: u64) -> Result<WorldOutcome, WorldError> {
    run_wrong(scenario, seed, None)
}

/// The same with a mistake that the node makes, where weir was built to make any: to see who notices.
///
/// # Errors
/// As [`run`].
pub fn run_wrong(
    scenario: &Scenario,
    seed: u64,
    mistake: Option<Mistake>,
) -> Result<WorldOutcome, WorldError> {
    Ok(run_with(scenario, seed, mistake, Trace::default())?.0)
}

/// The same with all that a report tells.
///
/// # Errors
/// As [`run`].
pub fn run_reported(scenario: &Scenario, seed: u64) -> Result<(WorldOutcome, Told), WorldError> {
    let (outcome, told) = run_with(scenario, seed, None, Trace::with_chronicle())?;
    Ok((outcome, told.expect("the trace has a chronicle")))
}

fn run_with(
    scenario: &Scenario,
    seed: u64,
    mistake: Option<Mistake>,
    trace: Trace,
) -> Result<(WorldOutcome, Option<Told>), WorldError> {
    let sources = build_engines(scenario, seed)?;
    Ok(World::new(scenario, seed, mistake, trace).run(|world| world.live(sources)))
}

/// Starts the nodes of a scenario without its clients, and lets `visitor` talk to their first processes.
pub fn visit<T: 'static>(
    scenario: &Scenario,
    seed: u64,
    visitor: impl AsyncFnOnce(Vec<Node>) -> T + 'static,
) -> T {
    World::new(scenario, seed, None, Trace::default()).run(|world| async move {
        let machines = world.start_machines();
        let processes = machines.iter().filter_map(Machine::running);
        visitor(processes.map(|process| process.node).collect()).await
    })
}

/// What a task came to; its panic is ours.
fn finished<T>(outcome: Result<T, JoinError>) -> T {
    outcome.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))
}

/// What does not hold in a world, and whether it is the same world when it is run again.
///
/// # Errors
/// As [`run`].
pub fn judge(
    scenario: &Scenario,
    seed: u64,
    mistake: Option<Mistake>,
) -> Result<Vec<Violation>, WorldError> {
    let outcome = run_wrong(scenario, seed, mistake)?;
    let again = run_wrong(scenario, seed, mistake)?;
    Ok(outcome.and_again(&again).findings.violations)
}

impl WorldOutcome {
    /// The same, with what does not hold if it went otherwise when it was run again.
    #[must_use]
    pub fn and_again(mut self, again: &Self) -> Self {
        let fault = first_difference(&self.trace, &again.trace);
        self.findings.note(&[Invariant::WorldsRepeat], "the world", fault);
        self
    }
}

fn first_difference(trace: &str, again: &str) -> Option<Fault> {
    if trace == again {
        return None;
    }
    let lines = trace.lines().zip(again.lines()).enumerate();
    let differing = lines.into_iter().find(|(_, (one, other))| one != other);
    let detail = match differing {
        Some((at, (one, other))) => {
            format!("line {} is `{}`, then `{}`", at + 1, one.trim(), other.trim())
        }
        None => "one trace is longer than the other".to_owned(),
    };
    Some((Invariant::WorldsRepeat, detail))
}

/// What a client opens its session with, as often as it takes.
struct Source {
    plan: SessionPlan,
    system: LinearSystem,
    analysis: Analysis,
    options: Options,
    stream: StreamOptions,
}

impl Source {
    fn prepare(&self) -> Result<PreparedSession, weir_solver::Error> {
        let Self { system, analysis, options, stream, .. } = self;
        let (system, analysis, options) = (system.clone(), analysis.clone(), options.clone());
        PreparedSession::of(system, analysis, None, options, stream.clone())
    }
}

fn build_engines(scenario: &Scenario, seed: u64) -> Result<Vec<Source>, WorldError> {
    let entropy = Entropy::seeded(seed, NodeId::default());
    let mut sources = Vec::new();
    for plan in &scenario.sessions {
        let session = || plan.name.clone();
        // What one session is does not depend on which others there are.
        let mut draws = entropy.stream(&format!("system/{}", plan.name));
        let system = plan
            .system
            .build(draws.random())
            .map_err(|fault| WorldError::System { session: session(), fault })?;
        let analysis = Analysis::of(&system);
        let options = plan.solve_options()?;
        let mut stream = plan.stream_options();
        stream.swarm_enabled = scenario.validators && stream.live;
        let source = Source { plan: plan.clone(), system, analysis, options, stream };
        source.prepare().map_err(|refusal| WorldError::Refused { session: session(), refusal })?;
        sources.push(source);
    }
    Ok(sources)
}

/// What all in a world have in common.
struct World {
    scenario: Scenario,
    seed: u64,
    mistake: Option<Mistake>,
    trace: Trace,
    timeline: Timeline,
    validators: Option<Rc<WorldValidators>>,
}

impl World {
    fn new(scenario: &Scenario, seed: u64, mistake: Option<Mistake>, trace: Trace) -> Self {
        let (scenario, timeline) = (scenario.drawn(seed), Timeline::default());
        let validators = scenario.validators.then(|| {
            Rc::new(WorldValidators::new(
                &scenario,
                seed,
                Clock::scenario(&timeline, EPOCH),
                trace.clone(),
            ))
        });
        Self { scenario, seed, mistake, trace, timeline, validators }
    }

    /// Lets virtual time pass until `life` is over.
    fn run<F: Future + 'static>(self, life: impl FnOnce(Self) -> F) -> F::Output {
        let runtime = || self.timeline.runtime().expect("it needs nothing from the system");
        let system = actix::System::with_tokio_rt(runtime);
        // A task of its own is looked at when something happens to it; what is blocked on, whenever anything does.
        system.block_on(async { finished(actix_rt::spawn(life(self)).await) })
    }

    async fn live(self, sources: Vec<Source>) -> (WorldOutcome, Option<Told>) {
        let Self { scenario, trace, .. } = &self;
        let (clock, entropy) = (self.clock(), Entropy::seeded(self.seed, NodeId::default()));
        let machines = self.start_machines();
        let findings = SharedFindings::default();
        let clients: Vec<Client> = sources
            .into_iter()
            .map(|source| Client {
                who: format!("client/{}", source.plan.name),
                draws: entropy.stream(&format!("link/{}", source.plan.name)),
                cost_draws: entropy.stream(&format!("costs/{}", source.plan.name)),
                link: scenario.link,
                clock: clock.clone(),
                trace: trace.clone(),
                machines: Machines::new(&machines, source.plan.node, clock.clone()),
                findings: Rc::clone(&findings),
                audit: self.validators.as_ref().map(|it| it.audit.clone()),
                asked: None,
                is_warned: false,
                is_deleting: false,
                socket: Default::default(),
                plan: source.plan.clone(),
                prepare: Box::new(move || source.prepare().expect("it was made before")),
            })
            .collect();
        let everybody: Vec<String> = clients.iter().map(|client| client.who.clone()).collect();
        let mut visits = JoinSet::new();
        for client in clients {
            let who = client.who.clone();
            visits.spawn_local(async move { client.visit().await.then_some(who) });
        }
        let mut served = BTreeSet::new();
        // Ends the visits that are not over when it is dropped.
        let everyone = async {
            let mut visits = visits;
            while let Some(visit) = visits.join_next().await {
                served.extend(finished(visit));
            }
        };
        let known = scenario.expect.iter().map(|expected| expected.by.0).max().unwrap_or_default();
        let everything = join(everyone, clock.sleep(known));
        let limit = clock.sleep(scenario.time_limit.0);
        if let Either::Right(_) = select(Box::pin(everything), Box::pin(limit)).await {
            trace.note(clock.now(), "world", "time limit reached");
        }
        let elapsed = clock.now().since(Default::default());
        // What the last departure sets off is part of the story.
        clock.sleep(SETTLING).await;
        let told = trace.told(clock.now());
        let story = trace.end();
        judge_hops(&story, &mut findings.borrow_mut());
        let mut faults: BTreeMap<FaultKind, Strikes> = BTreeMap::new();
        if let Some(validators) = &self.validators {
            validators.audit.judge(&story, &mut findings.borrow_mut());
            for (lie, times) in validators.liars.told() {
                faults.entry(lie).or_default().times = times;
            }
        }
        for who in &everybody {
            let fault = (Invariant::ClientsAreServed, "it has not come to its end".to_owned());
            let fault = (!served.contains(who)).then_some(fault);
            findings.borrow_mut().note(&[Invariant::ClientsAreServed], who, fault);
        }
        for expected in &scenario.expect {
            let fault =
                story.disappoints(expected).map(|fault| (Invariant::ExpectationsAreMet, fault));
            findings.borrow_mut().note(&[Invariant::ExpectationsAreMet], &expected.source, fault);
        }
        if served.len() == everybody.len() {
            let left = let_go(&machines, &clock).await;
            findings.borrow_mut().note(&[Invariant::NothingIsLeftBehind], "the world", left);
        }

        for (kind, strikes) in machines.iter().flat_map(Machine::struck) {
            faults.entry(kind).or_default().add(strikes);
        }
        let (clients_done, clients) = (served.len(), everybody.len());
        let findings = findings.take();
        (WorldOutcome { trace: story, elapsed, clients_done, clients, findings, faults }, told)
    }

    /// The machines of all nodes, in the order of their numbers, each with what befalls it.
    fn start_machines(&self) -> Vec<Machine> {
        let Self { scenario, seed, mistake, trace, .. } = self;
        let is_alone = scenario.nodes == 1;
        let store = scenario.node.store.map(|store| {
            let clock = self.clock();
            let draws = Entropy::seeded(*seed, NodeId::default()).stream("disk");
            let lease = (!is_alone).then_some(store.lease.0);
            Store::new(clock, draws, store.latency.0, lease)
        });
        let network = Network::new(self.clock(), scenario.nodes, scenario.link.between_nodes.0);
        let machines: Vec<Machine> = (0..scenario.nodes)
            .map(|node| {
                let mishaps = Arc::new(PlannedMishaps::new(trace.clone(), *mistake));
                let environment = self.environment(NodeId(node), &mishaps);
                Machine::start(Parts {
                    config: config(scenario),
                    environment,
                    trace: trace.clone(),
                    store: store.clone(),
                    network: network.clone(),
                    validators: self.validators.clone(),
                    mishaps,
                    is_alone,
                })
            })
            .collect();
        for (node, machine) in (0..).zip(&machines) {
            let own = scenario
                .faults
                .iter()
                .filter(|fault| fault.node == node && !fault.kind.is_lie())
                .copied()
                .collect();
            let machine = machine.clone();
            actix_rt::spawn(async move { machine.suffer(own).await });
        }
        machines
    }

    fn environment(&self, node: NodeId, mishaps: &Arc<PlannedMishaps>) -> Environment {
        let clock = self.clock();
        let picoseconds_per_nonzero = self.scenario.node.picoseconds_per_nonzero;
        Environment {
            links: None,
            node,
            entropy: Entropy::seeded(self.seed, node),
            recorder: Recorder::new(node, clock.clone(), Arc::new(self.trace.clone())),
            clock,
            work_cost: WorkCost::Charged { picoseconds_per_nonzero },
            keys: None,
            mishaps: Some(Arc::clone(mishaps) as Arc<dyn Mishaps>),
        }
    }

    /// A clock of its own for somebody, which can be wrong without the others.
    fn clock(&self) -> Clock {
        Clock::scenario(&self.timeline, EPOCH)
    }
}

fn config(scenario: &Scenario) -> NodeConfig {
    let durability =
        scenario.node.store.map_or(Durability::Sync, |store| Durability::from(store.durability));
    NodeConfig {
        workers: scenario.node.workers,
        heavy_workers: scenario.node.heavy_workers,
        stall_timeout: scenario.node.stall_timeout.0,
        heartbeat_interval: scenario.node.heartbeat_interval.0,
        ended_session_retention: scenario.node.retention.0,
        session_duration_max: scenario.node.max_session_duration.0,
        max_memory_bytes: scenario.node.memory_limit,
        durability,
        ..NodeConfig::for_cores(2)
    }
}

/// Looks at every request that a node was given by another.
fn judge_hops(story: &Story, findings: &mut Findings) {
    for line in story.all() {
        if let Line::Event(Record { node, event: Event::Relayed { hops, .. }, .. }) = line {
            let fault = (*hops > 1).then(|| format!("a request reaches it by {hops} hops"));
            let fault = fault.map(|detail| (Invariant::RequestsTakeOneHop, detail));
            findings.note(&[Invariant::RequestsTakeOneHop], &node.to_string(), fault);
        }
    }
}

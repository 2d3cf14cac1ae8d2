//! Runs a scenario: starts the real actors in virtual time, runs the clients and injects the
//! faults, all on one thread and from one seed.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{Either, LocalBoxFuture, join, select};
use rand::RngExt;
use tokio::task::{JoinError, JoinSet};
use weir_node::Node;
use weir_policy::durability::Durability;
use weir_policy::ids::{NodeId, SessionName};
use weir_policy::invariants::Invariant;
use weir_protocol::status::cluster::TimedOperation;
use weir_protocol::stream::options::StreamOptions;
use weir_protocol::values::timestamp::Timestamp;
use weir_runtime::client_request::ClientRequest;
use weir_runtime::clock::Clock;
use weir_runtime::config::NodeConfig;
use weir_runtime::entropy::Entropy;
use weir_runtime::environment::{Environment, FaultInjector};
use weir_runtime::event::Event;
use weir_runtime::moment::Moment;
use weir_runtime::recorder::{Record, Recorder};
use weir_runtime::seeded_bug::SeededBug;
use weir_runtime::stopwatch::WorkCost;
use weir_runtime::timeline::Timeline;
use weir_session::prepared::PreparedSession;
use weir_solver::Options;
use weir_solver::advanced::LinearSystem;
use weir_solver::advanced::analysis::Analysis;

use crate::checks::edge_table::EdgeTable;
use crate::checks::findings::{CheckFailure, Findings, SharedFindings, Violation};
use crate::checks::subscriber_copy::{Selection, SubscriberCopy};
use crate::clients::agents::{REPORTED_ROWS, announce_false_reports};
use crate::clients::client::Client;
use crate::clients::memory_checks::check_for_leaks;
use crate::clients::name_client::NameClient;
use crate::clients::network_client::NetworkClient;
use crate::clients::pool::MachinePool;
use crate::clients::script::Script;
use crate::clients::storm::{Storm, StormActivity, StormTarget};
use crate::cluster::audit::Auditor;
use crate::cluster::cpu::{Cpu, Period, Utilization};
use crate::cluster::injector::{AppliedContent, AppliedUpdate, PlannedInjector};
use crate::cluster::machine::{FaultStats, Machine, MachineParts};
use crate::cluster::network::Network;
use crate::cluster::store::Store;
use crate::cluster::validators::SimulatedValidators;
use crate::scenario::error::ScenarioError;
use crate::scenario::faults::FaultKind;
use crate::scenario::session_plan::SessionPlan;
use crate::scenario::storm_plan::StormPlan;
use crate::scenario::system_plan::SystemError;
use crate::scenario::{DurabilityPlan, Scenario};
use crate::trace::details::Detail;
use crate::trace::request_log::RequestLog;
use crate::trace::{Trace, TraceEntry, TraceLog};

/// Wall-clock time at the start of every run: 2025-01-01T00:00:00Z.
const START_TIME: Timestamp = Timestamp { unix_microseconds: 1_735_689_600_000_000 };

/// Simulated time for which a simulation continues after its last client has finished, so that the
/// trace includes the events that the last disconnect triggers.
const GRACE_PERIOD: Duration = Duration::from_millis(5);

/// The result of a simulation run: its trace, the simulated time that it took, how many clients
/// finished, any invariant violations, and fault statistics.
#[derive(Debug, Clone, PartialEq)]
pub struct RunOutcome {
    /// Every event and everything that the clients saw. It is byte-identical for the same scenario
    /// and seed.
    pub trace: TraceLog,
    /// Simulated time until all clients had finished and all expectation deadlines had passed, or
    /// until the time limit.
    pub elapsed: Duration,
    /// Number of clients that finished as planned, without giving up or reaching the time limit.
    pub clients_done: usize,
    pub clients: usize,
    /// Invariant check counts and violations.
    pub findings: Findings,
    /// Statistics on the injected faults, by kind.
    pub faults: BTreeMap<FaultKind, FaultStats>,
    /// The clients' requests for streams, updates, verifications and fresh certificates.
    pub requests: Vec<ClientRequest>,
    /// A description of each of the scenario's `objectives` that the run has missed.
    pub missed_objectives: Vec<String>,
    /// The use of the CPU from when the first update or verification was due until the last one was.
    /// Absent if that period is too short.
    pub utilization: Option<Utilization>,
}

/// Why a simulation cannot start: the scenario is invalid, or a session's linear system cannot be
/// built or is rejected by the solver.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    #[error(transparent)]
    Scenario(#[from] ScenarioError),
    #[error("session `{session}`: {error}")]
    System { session: String, error: SystemError },
    #[error("session `{session}`: {error:#}")]
    Rejected { session: String, error: weir_solver::Error },
}

/// Runs a scenario until it completes or reaches its time limit.
///
/// # Errors
/// Returns an error if a session of the scenario cannot be built.
pub fn run(scenario: &Scenario, seed: u64) -> Result<RunOutcome, RunError> {
    run_with_bug(scenario, seed, None)
}

/// Runs a scenario with a seeded bug enabled, to test the invariant checkers. The bug takes effect
/// only in debug builds.
///
/// # Errors
/// Same as [`run`].
pub fn run_with_bug(
    scenario: &Scenario,
    seed: u64,
    bug: Option<SeededBug>,
) -> Result<RunOutcome, RunError> {
    run_with_detail(scenario, seed, bug, Detail::None)
}

/// Runs a scenario, and records `detail` in the trace. The run is the same for any `detail`.
///
/// # Errors
/// Same as [`run`].
pub fn run_with_detail(
    scenario: &Scenario,
    seed: u64,
    bug: Option<SeededBug>,
    detail: Detail,
) -> Result<RunOutcome, RunError> {
    let simulation = Simulation::new(scenario, seed, bug, Trace::new(detail));
    let templates = build_templates(&simulation.scenario, seed)?;
    Ok(simulation.run(|simulation| simulation.run_clients(templates)))
}

/// Starts a scenario's nodes without its clients, and runs `body` with the first process of each
/// node.
pub fn with_nodes<T: 'static>(
    scenario: &Scenario,
    seed: u64,
    body: impl AsyncFnOnce(Vec<Node>) -> T + 'static,
) -> T {
    Simulation::new(scenario, seed, None, Trace::default()).run(|simulation| async move {
        let machines = simulation.start_machines();
        let processes = machines.iter().filter_map(Machine::running);
        body(processes.map(|process| process.node).collect()).await
    })
}

/// Returns a task's result, or resumes its panic.
fn propagate_panic<T>(outcome: Result<T, JoinError>) -> T {
    outcome.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))
}

/// Runs a scenario twice and returns its violations, including any difference between the two
/// traces.
///
/// # Errors
/// Same as [`run`].
pub fn check(
    scenario: &Scenario,
    seed: u64,
    bug: Option<SeededBug>,
) -> Result<Vec<Violation>, RunError> {
    let outcome = run_with_bug(scenario, seed, bug)?;
    let rerun = run_with_bug(scenario, seed, bug)?;
    Ok(outcome.check_determinism(&rerun).findings.violations)
}

impl RunOutcome {
    /// Returns whether all invariants held and all objectives were met.
    pub fn has_passed(&self) -> bool {
        self.findings.violations.is_empty() && self.missed_objectives.is_empty()
    }

    /// Adds a violation if the trace of `rerun` differs from this run's trace.
    #[must_use]
    pub fn check_determinism(mut self, rerun: &Self) -> Self {
        let failure = first_difference(&self.trace, &rerun.trace);
        let end = Moment::default().after(self.elapsed);
        self.findings.record(end, &[Invariant::RunsAreDeterministic], "the simulation", failure);
        self
    }
}

fn first_difference(trace: &str, rerun: &str) -> Option<CheckFailure> {
    if trace == rerun {
        return None;
    }
    let lines = trace.lines().zip(rerun.lines()).enumerate();
    let differing = lines.into_iter().find(|(_, (one, other))| one != other);
    let detail = match differing {
        Some((index, (one, other))) => {
            format!(
                "line {} is `{}` in the first run and `{}` in the second",
                index + 1,
                one.trim(),
                other.trim()
            )
        }
        None => "one trace is longer than the other".to_owned(),
    };
    Some((Invariant::RunsAreDeterministic, detail))
}

/// The linear system, its analysis and the options from which a simulated client builds its session
/// on each attempt to open it.
struct SessionTemplate {
    plan: SessionPlan,
    system: LinearSystem,
    table: Option<EdgeTable>,
    analysis: Analysis,
    options: Options,
    stream: StreamOptions,
    /// Present if storms update the session.
    storm_target: Option<Rc<StormTarget>>,
}

impl SessionTemplate {
    fn prepare(&self) -> Result<PreparedSession, weir_solver::Error> {
        let Self { system, analysis, options, stream, .. } = self;
        let system = system.clone();
        let analysis = analysis.clone();
        let options = options.clone();
        let mut prepared = PreparedSession::new(system, analysis, None, options, stream.clone())?;
        if let Some(table) = &self.table {
            prepared.solver.set_network(table.network())?;
        }
        Ok(prepared)
    }
}

fn build_templates(scenario: &Scenario, seed: u64) -> Result<Vec<SessionTemplate>, RunError> {
    let entropy = Entropy::seeded(seed, NodeId::default());
    let storms = scenario.storms();
    let mut templates = Vec::new();
    for plan in &scenario.sessions {
        let session = || plan.name.clone();
        // Each session has its own RNG stream, so its system is independent of the other sessions.
        let mut rng = entropy.stream(&format!("system/{}", plan.name));
        let seed = rng.random();
        let system = plan
            .system
            .build(seed)
            .map_err(|error| RunError::System { session: session(), error })?;
        let analysis = Analysis::new(&system);
        let options = plan.solve_options()?;
        let mut stream = plan.stream_options();
        stream.swarm_enabled = scenario.validators && stream.live;

        let storm_target = storms.iter().any(|storm| storm.targets(plan)).then(|| {
            let reserved_rows = if plan.agents.is_some() { REPORTED_ROWS } else { 0 };
            Rc::new(StormTarget::new(&plan.name, system.order(), reserved_rows))
        });
        let plan = plan.clone();
        let table = plan.system.edge_table(seed);
        let template =
            SessionTemplate { plan, system, table, analysis, options, stream, storm_target };
        template.prepare().map_err(|error| RunError::Rejected { session: session(), error })?;
        templates.push(template);
    }
    Ok(templates)
}

/// One run of a scenario: the seed, virtual timeline, trace and validators that all its simulated
/// nodes and clients share.
struct Simulation {
    scenario: Scenario,
    seed: u64,
    bug: Option<SeededBug>,
    trace: Trace,
    timeline: Timeline,
    validators: Option<Rc<SimulatedValidators>>,
    requests: RequestLog,
    storms: StormActivity,
}

impl Simulation {
    fn new(scenario: &Scenario, seed: u64, bug: Option<SeededBug>, trace: Trace) -> Self {
        let mut scenario = scenario.instantiate(seed);
        let storms = scenario.storms();
        for session in &mut scenario.sessions {
            if storms.iter().any(|storm| storm.targets(session)) {
                session.prepare_for_storms();
            }
        }

        let timeline = Timeline::default();
        let validators = scenario.validators.then(|| {
            Rc::new(SimulatedValidators::new(
                &scenario,
                seed,
                Clock::simulated(&timeline, START_TIME),
                trace.clone(),
            ))
        });
        let requests = RequestLog::default();
        let storms = StormActivity::default();
        Self { scenario, seed, bug, trace, timeline, validators, requests, storms }
    }

    /// Runs `body` to completion in virtual time.
    fn run<F: Future + 'static>(self, body: impl FnOnce(Self) -> F) -> F::Output {
        let runtime =
            || self.timeline.runtime().expect("the simulated runtime needs no OS resources");
        let system = actix::System::with_tokio_rt(runtime);
        // A spawned task is polled only when it is woken, whereas the `block_on` future is polled
        // on every wakeup of the runtime.
        system.block_on(async { propagate_panic(actix_rt::spawn(body(self)).await) })
    }

    /// Returns a future that runs the client of a session, and resolves to whether it finished as
    /// planned.
    fn client(
        &self,
        label: &str,
        template: SessionTemplate,
        machines: &[Machine],
        findings: &SharedFindings,
    ) -> LocalBoxFuture<'static, bool> {
        let plan = template.plan.clone();
        let link = self.scenario.link;
        let clock = self.clock();
        let machines = MachinePool::new(label, machines, plan.node, clock.clone());
        let trace = self.trace.clone();
        let findings = findings.clone();
        let auditor = self.validators.as_ref().map(|validators| validators.auditor.clone());
        let network = template.table.clone().zip(plan.costs);
        let storm_target = template.storm_target.clone();
        let prepare =
            move || template.prepare().expect("`build_templates` has prepared this session");

        if !plan.script.is_empty() {
            let latency = link.latency_min.0;
            let time_limit = self.scenario.time_limit.0;
            let prepare = Box::new(prepare);
            let script = Script {
                prepare,
                time_limit,
                plan,
                clock,
                trace,
                machines,
                latency,
                findings,
                auditor,
            };
            return Box::pin(script.run());
        }

        let entropy = Entropy::seeded(self.seed, NodeId::default());
        if let Some(reuse) = plan.reuse {
            let rng = entropy.stream(&format!("costs/{}", plan.name));
            let client = NameClient {
                label: label.to_owned(),
                name: SessionName::new(&plan.name).expect("the scenario has been validated"),
                plan: reuse,
                prepare: Box::new(prepare),
                clock,
                trace,
                machines: machines.load_balanced(entropy.stream(&format!("link/{}", plan.name))),
                findings,
                history: Default::default(),
            };
            return Box::pin(client.run(rng));
        }

        if let Some((table, costs)) = network {
            let rng = entropy.stream(&format!("costs/{}", plan.name));
            let client = NetworkClient {
                label: label.to_owned(),
                name: plan.name,
                opens_at: plan.client.opens_at.0,
                prepare: Box::new(prepare),
                costs,
                table,
                clock,
                trace,
                machines,
                findings,
            };
            return Box::pin(client.run(rng));
        }

        let is_sync =
            self.scenario.node.store.is_some_and(|store| store.durability == DurabilityPlan::Sync);
        let agent_faults =
            self.scenario.faults.iter().filter(|fault| fault.corrupts_agent_of(&plan));
        let client = Client {
            is_creation_durable: is_sync && machines.is_cluster() && plan.stream_options().live,
            label: label.to_owned(),
            rng: entropy.stream(&format!("link/{}", plan.name)),
            cost_rng: entropy.stream(&format!("costs/{}", plan.name)),
            link,
            clock,
            trace,
            machines,
            findings,
            auditor,
            was_warned: false,
            is_deleting: false,
            socket: Default::default(),
            copy: SubscriberCopy::new(Selection::All),
            requests: self.requests.clone(),
            connecting: None,
            requested_at: Moment::default(),
            storms: self.storms.clone(),
            storm_target,
            agent_faults: agent_faults.cloned().collect(),
            plan,
            prepare: Box::new(prepare),
        };
        Box::pin(client.run())
    }

    /// Returns a future for each storm, which runs it.
    fn storms(
        &self,
        templates: &[SessionTemplate],
        machines: &[Machine],
        findings: &SharedFindings,
    ) -> Vec<LocalBoxFuture<'static, ()>> {
        let prepare = |(number, plan): (u32, StormPlan)| {
            let targeted = templates.iter().filter(|template| plan.targets(&template.plan));
            let targets =
                Vec::from_iter(targeted.filter_map(|template| template.storm_target.clone()));
            for target in &targets {
                target.expect_storm();
            }

            // The stream does not depend on the number, so the minimizer can remove other storms.
            let stream = format!("storm/{}", plan.session.as_deref().unwrap_or_default());
            let rng = Entropy::seeded(self.seed, NodeId::default()).stream(&stream);
            let label = format!("storm-{number}");
            let storm = Storm {
                machines: MachinePool::new(&label, machines, 0, self.clock()),
                label,
                plan,
                targets,
                activity: self.storms.clone(),
                link: self.scenario.link,
                clock: self.clock(),
                trace: self.trace.clone(),
                requests: self.requests.clone(),
                findings: findings.clone(),
            };
            storm.run(rng).boxed_local()
        };
        (1..).zip(self.scenario.storms()).map(prepare).collect()
    }

    async fn run_clients(self, templates: Vec<SessionTemplate>) -> RunOutcome {
        let Self { scenario, trace, .. } = &self;
        let clock = self.clock();
        let machines = self.start_machines();
        let findings = SharedFindings::new(clock.clone());
        let labels = Vec::from_iter(
            templates.iter().map(|template| format!("client/{}", template.plan.name)),
        );
        let storm_targets =
            Vec::from_iter(templates.iter().filter_map(|template| template.storm_target.clone()));

        let mut tasks = JoinSet::new();
        for storm in self.storms(&templates, &machines, &findings) {
            tasks.spawn_local(storm.map(|()| None));
        }
        for fault in scenario.faults.iter().filter(|fault| fault.kind == FaultKind::FalseReports) {
            let pool = MachinePool::new("agents", &machines, 0, self.clock());
            actix_rt::spawn(announce_false_reports(
                fault.clone(),
                pool,
                self.clock(),
                trace.clone(),
            ));
        }
        for (label, template) in labels.iter().cloned().zip(templates) {
            let client = self.client(&label, template, &machines, &findings);
            tasks.spawn_local(async move { client.await.then_some(label) });
        }
        let mut completed = BTreeSet::new();
        // Dropping this future aborts the clients that are still running.
        let all_clients = async {
            let mut tasks = tasks;
            while let Some(result) = tasks.join_next().await {
                completed.extend(propagate_panic(result));
            }
        };
        let last_deadline =
            scenario.expect.iter().map(|expected| expected.by.0).max().unwrap_or_default();
        let all_done = join(all_clients, clock.sleep(last_deadline));
        let limit = clock.sleep(scenario.time_limit.0);
        if let Either::Right(_) = select(Box::pin(all_done), Box::pin(limit)).await {
            trace.log(clock.now(), "simulation", "time limit reached");
        }
        let elapsed = clock.now().since(Default::default());
        // Trace the events that the last disconnect triggers.
        clock.sleep(GRACE_PERIOD).await;
        let log = trace.finish();
        let requests = self.requests.finish(Moment::default().after(elapsed));
        check_hops(&log, &mut findings.borrow_mut());
        let mut faults: BTreeMap<FaultKind, FaultStats> = BTreeMap::new();
        if let Some(validators) = &self.validators {
            let store = machines[0].store().expect("validators require a store");
            record_observed_updates(&validators.auditor, &machines, &storm_targets);
            validators.auditor.check(&log, store, &mut findings.borrow_mut());
            for (kind, count) in validators.adversary.fault_counts() {
                faults.entry(kind).or_default().count = count;
            }
        }
        for (label, session) in labels.iter().zip(&scenario.sessions) {
            let failure = (Invariant::ClientsAreServed, describe_unfinished(session));
            let failure = (!completed.contains(label)).then_some(failure);
            findings.record(&[Invariant::ClientsAreServed], label, failure);
        }
        for expected in &scenario.expect {
            let failure = log
                .check_expectation(expected)
                .map(|failure| (Invariant::ExpectationsAreMet, failure));
            findings.record(&[Invariant::ExpectationsAreMet], &expected.source, failure);
        }
        if completed.len() == labels.len() {
            let leak = check_for_leaks(&machines, &clock).await;
            findings.record(&[Invariant::NoLeaks], "the simulation", leak);
        }
        if scenario.promises_no_loss() {
            let invariant = Invariant::AcknowledgedUpdatesSurvive;
            let excuse = findings.borrow_mut().losses.first().copied();
            let failure = excuse.map(|cause| (invariant, cause.description().to_owned()));
            findings.record(&[invariant], "the simulation", failure);
        }

        for (kind, stats) in machines.iter().flat_map(Machine::fault_stats) {
            faults.entry(kind).or_default().merge(stats);
        }
        let clients_done = completed.len();
        let clients = labels.len();
        let findings = std::mem::take(&mut *findings.borrow_mut());
        let missed_objectives =
            scenario.objectives.iter().flat_map(|objective| objective.misses(&requests));
        let missed_objectives = missed_objectives.collect();
        RunOutcome {
            trace: log,
            elapsed,
            clients_done,
            clients,
            findings,
            faults,
            utilization: utilization(&machines, &requests),
            requests,
            missed_objectives,
        }
    }

    /// Starts one machine per node, in index order, and schedules its accidental faults.
    fn start_machines(&self) -> Vec<Machine> {
        let Self { scenario, seed, bug, trace, .. } = self;
        let is_single_node = scenario.nodes == 1;
        let store = scenario.node.store.map(|store| {
            let clock = self.clock();
            let rng = Entropy::seeded(*seed, NodeId::default()).stream("disk");
            Store::new(clock, rng, store, scenario.nodes, *bug)
        });
        let network = Network::new(
            self.clock(),
            trace.clone(),
            scenario.nodes,
            scenario.link.between_nodes.0,
        );

        let machines: Vec<Machine> = (0..scenario.nodes)
            .map(|node| {
                let injector = Arc::new(PlannedInjector::new(
                    NodeId(node),
                    trace.clone(),
                    *bug,
                    store.clone(),
                ));
                let environment = self.environment(NodeId(node), &injector);
                Machine::start(MachineParts {
                    config: config(scenario),
                    environment,
                    cpu: Cpu::new(self.clock(), scenario.node.cores, scenario.node.cpu_costs),
                    trace: trace.clone(),
                    store: store.clone(),
                    network: network.clone(),
                    validators: self.validators.clone(),
                    injector,
                    is_single_node,
                })
            })
            .collect();

        for (node, machine) in (0..).zip(&machines) {
            let own = scenario
                .faults
                .iter()
                .filter(|fault| fault.node() == node)
                .filter(|fault| !fault.kind.is_byzantine() && !fault.kind.is_of_clients())
                .cloned()
                .collect();
            let machine = machine.clone();
            actix_rt::spawn(async move { machine.run_faults(own).await });
        }
        machines
    }

    fn environment(&self, node: NodeId, injector: &Arc<PlannedInjector>) -> Environment {
        let clock = self.clock();
        let picoseconds_per_nonzero = self.scenario.node.picoseconds_per_nonzero;
        Environment {
            links: None,
            node,
            entropy: Entropy::seeded(self.seed, node),
            recorder: Recorder::new(node, clock.clone(), Arc::new(self.trace.clone())),
            clock,
            work_cost: WorkCost::Charged { picoseconds_per_nonzero },
            cpu: None,
            keys: None,
            fault_injector: Some(Arc::clone(injector) as Arc<dyn FaultInjector>),
        }
    }

    /// Returns a new clock that can be skewed independently of the others.
    fn clock(&self) -> Clock {
        Clock::simulated(&self.timeline, START_TIME)
    }
}

fn config(scenario: &Scenario) -> NodeConfig {
    let durability =
        scenario.node.store.map_or(Durability::Sync, |store| Durability::from(store.durability));
    NodeConfig {
        workers: scenario.node.worker_count(),
        heavy_workers: scenario.node.heavy_worker_count(),
        stall_timeout: scenario.node.stall_timeout.0,
        heartbeat_interval: scenario.node.heartbeat_interval.0,
        ended_session_retention: scenario.node.retention.0,
        max_session_duration: scenario.node.max_session_duration.0,
        session_idle_timeout: scenario.node.idle_timeout.0,
        max_memory_bytes: scenario.node.memory_limit,
        max_running_sessions: scenario.node.max_sessions,
        max_streams: scenario.node.max_sessions,
        durability,
        ..NodeConfig::for_cores(2)
    }
}

fn utilization(machines: &[Machine], requests: &[ClientRequest]) -> Option<Utilization> {
    let is_load = |request: &&ClientRequest| {
        request.is_update() || request.operation == TimedOperation::VerificationProbe
    };
    let due = requests.iter().filter(is_load).map(|request| request.due);
    let period = Period::between(due.clone().min()?, due.max()?)?;

    let shared_store = machines[0].store().and_then(|store| store.load(&period));
    Some(Utilization::new(machines.iter().map(Machine::cpu), shared_store, &period))
}

fn describe_unfinished(session: &SessionPlan) -> String {
    let gives_up = session.client.reconnects_after.is_none()
        && session.script.is_empty()
        && session.reuse.is_none()
        && !session.is_network();
    let hint =
        if gives_up { "; it retries nothing unless `client.reconnects_after` is set" } else { "" };
    format!("the client did not finish{hint}")
}

/// Adds the reports and the updates of storms to the histories against which certificates are checked.
fn record_observed_updates(auditor: &Auditor, machines: &[Machine], targets: &[Rc<StormTarget>]) {
    let applied = machines.iter().flat_map(|machine| machine.injector().take_updates());
    // A session that was lost before its client had subscribed has no history.
    let audited = applied.filter(|update| auditor.is_registered(update.session));
    for AppliedUpdate { session, version, content } in audited {
        let update = match content {
            AppliedContent::Id(id) => targets.iter().find_map(|target| target.find(session, &id)),
            AppliedContent::Edits(edits) => Some(edits),
        };
        if let Some(update) = update {
            auditor.with_history(session, |history| history.record_observed(version, update));
        }
    }
}

/// Checks that no request was relayed more than once.
fn check_hops(log: &TraceLog, findings: &mut Findings) {
    for entry in log.entries() {
        if let TraceEntry::Event(Record { at, node, event: Event::Relayed { hops, .. } }) = entry {
            let failure = (*hops > 1).then(|| format!("a request arrived after {hops} hops"));
            let failure = failure.map(|detail| (Invariant::RequestsTakeOneHop, detail));
            findings.record(*at, &[Invariant::RequestsTakeOneHop], &node.to_string(), failure);
        }
    }
}

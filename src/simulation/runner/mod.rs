//! Runs a scenario: starts the real actors in virtual time, runs the clients and injects the
//! faults, all on one thread and from one seed.
//!
//! A run builds the sessions' `templates`, starts the `machines`, spawns the `clients`, waits for
//! them, and ends with the `final_checks`.

mod clients;
mod final_checks;
mod machines;
mod templates;

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::{Either, join, select};
use tokio::task::{JoinError, JoinSet};
use weir_node::Node;
use weir_policy::invariants::Invariant;
use weir_protocol::status::cluster::TimedOperation;
use weir_protocol::values::timestamp::Timestamp;
use weir_runtime::client_request::ClientRequest;
use weir_runtime::clock::Clock;
use weir_runtime::moment::Moment;
use weir_runtime::seeded_bug::SeededBug;
use weir_runtime::timeline::Timeline;

use self::final_checks::{check_hops, first_difference};
use self::templates::{SessionTemplate, build_templates};
use crate::checks::findings::{Findings, SharedFindings, Violation};
use crate::checks::losses::LossLedger;
use crate::clients::memory_checks::check_for_leaks;
use crate::clients::storm::StormActivity;
use crate::cluster::cpu::{Period, Utilization};
use crate::cluster::machine::{FaultStats, Machine};
use crate::cluster::validators::SimulatedValidators;
use crate::scenario::Scenario;
use crate::scenario::error::ScenarioError;
use crate::scenario::faults::{FaultKind, FaultPlan};
use crate::scenario::system_plan::SystemError;
use crate::trace::details::Detail;
use crate::trace::request_log::RequestLog;
use crate::trace::{Trace, TraceLog};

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
    /// The scheduled and random faults that have not happened, for example because the run ended first.
    pub skipped_faults: Vec<FaultPlan>,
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
    ledger: LossLedger,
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
        let ledger = LossLedger::default();
        Self { scenario, seed, bug, trace, timeline, validators, requests, ledger, storms }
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

    /// Starts the machines and the clients, waits for the clients, and runs the final checks.
    async fn run_clients(self, templates: Vec<SessionTemplate>) -> RunOutcome {
        let clock = self.clock();
        let machines = self.start_machines();
        let findings = SharedFindings::new(clock.clone());
        let labels = Vec::from_iter(
            templates.iter().map(|template| format!("client/{}", template.plan.name)),
        );
        let storm_targets =
            Vec::from_iter(templates.iter().filter_map(|template| template.storm_target.clone()));

        let tasks = self.spawn_clients(&labels, templates, &machines, &findings);
        let completed = self.await_clients(tasks, &clock).await;
        let elapsed = clock.now().since(Default::default());

        // Trace the events that the last disconnect triggers.
        clock.sleep(GRACE_PERIOD).await;
        let log = self.trace.finish();
        let requests = self.requests.finish(Moment::default().after(elapsed));
        let faults = self.fault_stats(&machines);
        let skipped_faults = self.skipped_faults(&machines, &faults, elapsed);

        check_hops(&log, &mut findings.borrow_mut());
        self.check_certificates(&log, &machines, &storm_targets, &findings);
        if let Some(store) = machines[0].store() {
            self.check_store(&log, store, &mut findings.borrow_mut());
        }
        self.check_clients_finished(&labels, &completed, &findings);
        self.check_expectations(&log, &findings);
        self.count_losses(&log, &machines, &findings);
        if completed.len() == labels.len() {
            let leak = check_for_leaks(&machines, &clock).await;
            findings.record(&[Invariant::NoLeaks], "the simulation", leak);
        }

        let findings = std::mem::take(&mut *findings.borrow_mut());
        let objectives = self.scenario.objectives.iter();
        let missed_objectives =
            objectives.flat_map(|objective| objective.misses(&requests)).collect();
        RunOutcome {
            trace: log,
            elapsed,
            clients_done: completed.len(),
            clients: labels.len(),
            findings,
            faults,
            skipped_faults,
            utilization: utilization(&machines, &requests),
            requests,
            missed_objectives,
        }
    }

    /// Waits for all `tasks` and the deadlines of all expectations, or until the time limit. Returns
    /// the labels of the clients that have finished as planned.
    async fn await_clients(
        &self,
        tasks: JoinSet<Option<String>>,
        clock: &Clock,
    ) -> BTreeSet<String> {
        let mut completed = BTreeSet::new();
        // Dropping this future aborts the clients that are still running.
        let all_clients = async {
            let mut tasks = tasks;
            while let Some(result) = tasks.join_next().await {
                completed.extend(propagate_panic(result));
            }
        };

        let deadlines = self.scenario.expect.iter().map(|expected| expected.by.0);
        let last_deadline = deadlines.max().unwrap_or_default();
        let all_done = join(all_clients, clock.sleep(last_deadline));
        let limit = clock.sleep(self.scenario.time_limit.0);
        if let Either::Right(_) = select(Box::pin(all_done), Box::pin(limit)).await {
            self.trace.log(clock.now(), "simulation", "time limit reached");
        }
        completed
    }

    fn fault_stats(&self, machines: &[Machine]) -> BTreeMap<FaultKind, FaultStats> {
        let mut faults: BTreeMap<FaultKind, FaultStats> = BTreeMap::new();
        if let Some(validators) = &self.validators {
            for (kind, count) in validators.adversary.fault_counts() {
                faults.entry(kind).or_default().count = count;
            }
        }
        for (kind, stats) in machines.iter().flat_map(Machine::fault_stats) {
            faults.entry(kind).or_default().merge(stats);
        }
        faults
    }

    /// Returns a new clock that can be skewed independently of the others.
    fn clock(&self) -> Clock {
        Clock::simulated(&self.timeline, START_TIME)
    }
}

/// Returns the use of the CPU while updates or verifications were due.
fn utilization(machines: &[Machine], requests: &[ClientRequest]) -> Option<Utilization> {
    let is_load = |request: &&ClientRequest| {
        request.is_update() || request.operation == TimedOperation::VerificationProbe
    };
    let due = requests.iter().filter(is_load).map(|request| request.due);
    let period = Period::between(due.clone().min()?, due.max()?)?;

    let shared_store = machines[0].store().and_then(|store| store.load(&period));
    Some(Utilization::new(machines.iter().map(Machine::cpu), shared_store, &period))
}

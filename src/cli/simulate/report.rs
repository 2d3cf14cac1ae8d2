//! The report of a simulation run. A failing run is minimized first, and the report shows the
//! minimized one.

use std::time::Duration;

use weir_policy::ids::NodeId;
use weir_policy::invariants::Invariant;
use weir_runtime::moment::Moment;
use weir_simulation::checks::findings::{Findings, LossCount, Violation};
use weir_simulation::minimize::MinimalCase;
use weir_simulation::runner::RunOutcome;
use weir_simulation::scenario::Scenario;
use weir_simulation::trace::details::{Activity, Detail};
use weir_simulation::trace::protocol_trace::{self, Granularity};

use crate::cli::report::latencies::Latencies;
use crate::cli::report::page::{Failure, InvariantRow, Losses, MessageRow, Page, Simulation};
use crate::cli::report::swarm::Swarm;
use crate::cli::report::timeline::{CLIENTS_LANE, Timeline, microseconds};
use crate::cli::report::traffic::Traffic;
use crate::cli::simulate::losses::{describe_losses, summarize_losses};
use crate::cli::simulate::{
    LoadedScenario, describe_skipped_faults, describe_utilization, latency_log,
};
use crate::cli::text::{format_duration, plural};

const MAX_MESSAGES: usize = 50_000;

/// Describes the run with `seed`. `findings` are its own, and `minimal` is its minimized scenario if
/// it failed.
pub(crate) fn page(
    loaded: &LoadedScenario,
    seed: u64,
    findings: &Findings,
    minimal: Option<&MinimalCase>,
) -> Result<Page, String> {
    let scenario =
        minimal.map_or_else(|| loaded.scenario.instantiate(seed), |case| case.scenario.clone());
    let outcome = loaded.run_variant(&scenario, seed, Detail::Full)?;
    Ok(describe(loaded, seed, &scenario, &outcome, findings, minimal))
}

/// Describes the `outcome` of `seed` as it is, even if it has failed. It must have [`Detail::Full`].
pub(crate) fn unminimized_page(loaded: &LoadedScenario, seed: u64, outcome: &RunOutcome) -> Page {
    describe(loaded, seed, &loaded.scenario.instantiate(seed), outcome, &outcome.findings, None)
}

/// Describes the `outcome` of an instantiated `scenario`.
fn describe(
    loaded: &LoadedScenario,
    seed: u64,
    scenario: &Scenario,
    outcome: &RunOutcome,
    findings: &Findings,
    minimal: Option<&MinimalCase>,
) -> Page {
    let RunOutcome { elapsed, trace, .. } = outcome;
    let details = trace.details();
    let first_violation = outcome.findings.violations.iter().min_by_key(|violation| violation.at);
    let violation = minimal.map(|case| &case.violation).or(first_violation);
    let last_event = details.activity.last().map(|(at, ..)| at.since(Moment::default()));
    let violated_at = violation.map(|violation| violation.at);
    let end = (*elapsed).max(last_event.unwrap_or_default()).max(violated_at.unwrap_or_default());
    let timeline = timeline(scenario, outcome, end);

    let (messages, omitted_messages) = messages(outcome, violated_at);
    let simulation = Simulation {
        command: loaded.command(seed),
        invariants: invariants(findings),
        scenario: minimal.map_or_else(|| loaded.text.clone(), |case| case.scenario.to_yaml()),
        trace: trace.fingerprint(),
        failure: violation.map(|violation| failure(violation, minimal)),
        exceeded_tolerances: loaded.exceeded_tolerances(findings),
        losses: losses(&outcome.findings),
        swarm: Swarm::new(scenario, details),
        missed_objectives: outcome.missed_objectives.clone(),
        messages,
        omitted_messages,
    };

    let traffic = Traffic::new(&outcome.requests, Duration::ZERO, end);
    let mut summary = vec![describe_run(scenario, outcome, &timeline)];
    if let Some(traffic) = &traffic {
        summary.push(traffic.account.to_text());
        summary.extend(loaded.latency_warning());
    }
    summary.extend(outcome.utilization.map(|shares| describe_utilization(scenario, shares)));
    if minimal.is_none() {
        summary.extend(describe_skipped_faults(outcome));
    }
    summary.extend(timeline.summary());
    summary.extend(describe_losses(&outcome.findings));

    Page {
        title: format!("{}, seed {seed}", scenario.name),
        summary,
        warnings: vec![],
        from: 0.0,
        to: microseconds(end),
        timeline,
        traffic,
        latencies: Latencies::new(&latency_log(outcome)),
        simulation: Some(simulation),
    }
}

/// Returns the first sentence of a report's summary.
fn describe_run(scenario: &Scenario, outcome: &RunOutcome, timeline: &Timeline) -> String {
    format!(
        "{} ran {} for {} of simulated time, and {} of {} finished.",
        plural(scenario.nodes.into(), "node"),
        plural(timeline.sessions(), "session"),
        format_duration(outcome.elapsed),
        outcome.clients_done,
        plural(outcome.clients, "client"),
    )
}

fn timeline(scenario: &Scenario, outcome: &RunOutcome, end: Duration) -> Timeline {
    let mut timeline = Timeline::new(Duration::ZERO, outcome.trace.session_names().clone());
    let lanes = (0..scenario.nodes).map(|node| timeline.add_lane(NodeId(node).to_string()));
    let lanes = Vec::from_iter(lanes);
    for fault in
        scenario.faults.iter().filter(|fault| fault.kind.is_byzantine() && fault.at.0 < end)
    {
        timeline.add(fault.node().into(), fault.at.0, &Activity::Fault(Box::new(fault.clone())));
    }
    for (at, node, activity) in &outcome.trace.details().activity {
        timeline.add(node.0.into(), at.since(Moment::default()), activity);
    }
    for lane in lanes {
        timeline.end_lane(lane, end, None);
    }

    let mut clients = None;
    for fault in scenario.faults.iter().filter(|fault| fault.kind.is_of_clients()) {
        let lane = *clients.get_or_insert_with(|| timeline.add_lane(CLIENTS_LANE.to_owned()));
        timeline.add(lane, fault.at.0, &Activity::Fault(Box::new(fault.clone())));
    }
    timeline
}

/// Returns the first messages, or the last ones up to a violation, and the number of the others.
fn messages(outcome: &RunOutcome, violated_at: Option<Duration>) -> (Vec<MessageRow>, usize) {
    let lines = protocol_trace::lines(&outcome.trace, Granularity::Actors);
    let before = violated_at.map_or(0, |at| lines.partition_point(|line| line.at <= at));
    let rows = lines.iter().skip(before.saturating_sub(MAX_MESSAGES)).take(MAX_MESSAGES);
    let rows = Vec::from_iter(rows.map(|line| MessageRow {
        at: microseconds(line.at),
        from: line.from.clone(),
        to: line.to.clone(),
        text: line.text(),
        values: line.label.values.clone(),
    }));
    let omitted = lines.len() - rows.len() + outcome.trace.details().omitted_steps;
    (rows, omitted)
}

fn invariants(findings: &Findings) -> Vec<InvariantRow> {
    let rows = Invariant::ALL.into_iter().map(|invariant| InvariantRow {
        code: invariant.code(),
        description: invariant.description(),
        checks: findings.check_counts.get(&invariant).copied().unwrap_or(0),
        violations: findings
            .violations
            .iter()
            .filter(|violation| violation.invariant == invariant)
            .count(),
    });
    rows.filter(|row| row.checks > 0 || row.violations > 0).collect()
}

fn losses(findings: &Findings) -> Option<Losses> {
    let LossCount { updates, sessions, max_age } = findings.total_lost();
    let summary = summarize_losses(findings)?;
    Some(Losses { updates, sessions, max_age: microseconds(max_age), summary })
}

fn failure(violation: &Violation, minimal: Option<&MinimalCase>) -> Failure {
    Failure {
        invariant: violation.invariant.code(),
        description: violation.invariant.description(),
        source: violation.source.clone(),
        detail: violation.detail.clone(),
        at: microseconds(violation.at),
        reduction: minimal.map(describe_reduction),
    }
}

fn describe_reduction(minimal: &MinimalCase) -> String {
    let MinimalCase { scenario, faults_before, clients_before, .. } = minimal;
    format!(
        "The run was minimized to {} of {} and {} of {}.",
        scenario.faults.len(),
        plural(*faults_before, "fault"),
        scenario.sessions.len(),
        plural(*clients_before, "client"),
    )
}

//! Cost storms: the load that they offer, the outcome of each update, and how the checker and the
//! minimizer treat them.

use std::time::Duration;

use weir_policy::invariants::Invariant;
use weir_runtime::client_request::{ClientRequest, RequestOutcome};
use weir_runtime::event::Event;
use weir_runtime::seeded_bug::SeededBug;
use weir_simulation::minimize::minimize;
use weir_simulation::runner::RunOutcome;
use weir_simulation::scenario::Scenario;
use weir_simulation::scenario::faults::FaultKind;

use super::{events_of, run};
use crate::support::sweep::sample_or_full;

const STORM: &str = include_str!("../../../scenarios/storms/storm.yaml");
const NOISY_NEIGHBOR: &str = include_str!("../../../scenarios/storms/noisy_neighbor.yaml");
const STORM_DAY: &str = include_str!("../../../scenarios/randomized/storm_day.yaml");

/// Returns a cluster of three nodes with the sessions `grid-1` and `grid-2`, and with these `faults`.
fn cluster(faults: &str) -> String {
    format!(
        "name: storms\ntime_limit: 60 s\nnodes: 3\n\
         node: {{ store: {{ durability: sync, latency: 500us, lease: 300 ms }} }}\n\
         sessions: [{{ name: grid, users: 2, system: {{ kind: resistor_grid, side: 3 }} }}]\n\
         faults: [{faults}]"
    )
}

/// Asserts that the run has no violations, and returns its update requests.
fn checked_updates(outcome: &RunOutcome) -> Vec<&ClientRequest> {
    assert_eq!(outcome.findings.violations, []);
    outcome.requests.iter().filter(|request| request.is_update()).collect()
}

fn count(updates: &[&ClientRequest], outcome: RequestOutcome) -> usize {
    updates.iter().filter(|update| update.outcome == outcome).count()
}

/// Returns the number of updates that the nodes have applied to a session, by their own events.
fn applied(outcome: &RunOutcome, session: &str) -> usize {
    let counts = events_of(&outcome.trace, session).map(|record| match record.event {
        Event::CostsAccepted { updates, .. } => updates as usize,
        _ => 0,
    });
    counts.sum()
}

#[test]
fn overload_delays_only_the_sessions_that_cause_it() {
    let outcome = run(NOISY_NEIGHBOR, 1);
    assert_eq!(outcome.missed_objectives, Vec::<String>::new());

    let updates = checked_updates(&outcome);
    assert_eq!(count(&updates, RequestOutcome::Completed), updates.len());

    let heavy = updates.iter().filter(|update| update.session.starts_with("heavy"));
    let mut latencies = Vec::from_iter(heavy.map(|update| update.latency()));
    latencies.sort_unstable();
    assert!(latencies[latencies.len() / 2] > Duration::from_millis(30), "no overload");
}

#[test]
fn storm_offers_every_update_on_time_and_is_deterministic() {
    let outcome = run(STORM, 1);
    let updates = checked_updates(&outcome);
    assert_eq!(count(&updates, RequestOutcome::Completed), 10_000);
    assert_eq!(applied(&outcome, "grid"), 10_000);

    for (number, update) in (0..).zip(&updates) {
        assert_eq!(update.due, Duration::from_secs(1) + number * Duration::from_micros(50));
    }
    assert!(outcome == run(STORM, 1));
}

#[test]
fn frozen_owner_does_not_slow_the_offered_load() {
    let outcome = run(
        &cluster(
            "{ at: 500 ms, kind: cost_storm, session: grid-1, node: 0, rate: 1000, duration: 200 ms }, \
             { at: 549500us, kind: freeze, duration: 100 ms }",
        ),
        1,
    );
    let updates = checked_updates(&outcome);
    assert_eq!(count(&updates, RequestOutcome::Completed), 200);

    // Each update that is due during the freeze waits for its end, for the backlog and for a few commits.
    let freeze_end = Duration::from_micros(649_500);
    for update in &updates[50..149] {
        let after_freeze = update.ended - freeze_end;
        assert!(after_freeze < Duration::from_millis(10), "{update:?}");
    }
}

#[test]
fn storm_without_a_session_updates_all_of_them_through_all_nodes() {
    let storm =
        "{ at: 500 ms, kind: cost_storm, rate: 1000, senders: 3, entries: 2, duration: 100 ms }";
    let outcome = run(&cluster(storm), 1);
    assert_eq!(checked_updates(&outcome).len(), 100);
    assert!(outcome.trace.contains("relayed"));
    assert!(outcome.trace.contains(": 0 costs, 2 entries"));

    let applied = ["grid-1", "grid-2"].map(|session| applied(&outcome, session));
    assert!(
        applied[0] + applied[1] == 100 && applied.iter().all(|count| *count > 30),
        "{applied:?}"
    );
}

#[test]
fn rejected_updates_are_counted_and_not_applied() {
    let outcome = run(
        &cluster(
            "{ at: 100 ms, kind: store_down, duration: 900 ms }, \
             { at: 600 ms, kind: cost_storm, session: grid-1, rate: 100, timeout: 0 s, duration: 1 s }",
        ),
        1,
    );
    let updates = checked_updates(&outcome);
    let rejected = count(&updates, RequestOutcome::Rejected);
    // 40 are due during the outage, and the later ones among them wait for its end.
    assert!((10..=40).contains(&rejected), "{rejected}");
    assert_eq!(count(&updates, RequestOutcome::Completed), 100 - rejected);
    assert_eq!(applied(&outcome, "grid-1"), 100 - rejected);
}

/// Runs a node without a store, with a storm at 100 ms, this `fault`, and another storm at 1 s. Each
/// storm has 20 updates.
fn run_without_store(fault: &str) -> RunOutcome {
    let storm = "kind: cost_storm, rate: 100, timeout: 100 ms, duration: 200 ms";
    let text = format!(
        "name: no store\ntime_limit: 60 s\nsessions: [{{ name: grid, system: {{ kind: resistor_grid, side: 3 }} }}]\n\
         faults: [{{ at: 100 ms, {storm} }}, {{ at: 195 ms, {fault} }}, {{ at: 1 s, {storm} }}]"
    );
    run(&text, 1)
}

#[test]
fn storm_continues_in_the_session_that_replaces_a_lost_one() {
    let outcome = run_without_store("kind: crash, duration: 10 ms");
    assert_eq!(count(&checked_updates(&outcome)[20..], RequestOutcome::Completed), 20);
}

#[test]
fn storm_on_an_ended_session_is_rejected_without_a_violation() {
    let outcome = run_without_store("kind: worker_panic");
    assert_eq!(count(&checked_updates(&outcome)[20..], RequestOutcome::Rejected), 20);
}

#[test]
fn backlog_that_does_not_drain_in_time_is_a_violation() {
    let text = include_str!("../../../scenarios/storms/backpressure.yaml");
    let violations =
        run(&text.replace("costs: 250", "costs: 250, drains_within: 50 ms"), 1).findings.violations;
    assert_eq!(
        Vec::from_iter(violations.iter().map(|violation| violation.invariant)),
        [Invariant::StormsDrain]
    );
}

#[test]
fn invariants_hold_under_random_storms_and_faults() {
    let sync = STORM_DAY.replace("durability: interval", "durability: sync");
    for text in [STORM_DAY, sync.as_str()] {
        for seed in 1..=sample_or_full(8, 80) {
            let outcome = run(text, seed);
            assert_eq!(outcome.findings.violations, [], "seed {seed}");
            assert!(outcome.faults.contains_key(&FaultKind::CostStorm), "seed {seed}");
        }
    }
}

#[test]
fn minimizer_shrinks_a_storm_that_exposes_a_missing_deduplication() {
    let text = cluster(
        "{ at: 500 ms, kind: cost_storm, rate: 2000, ramp_to: 1000, burst: 4, senders: 4, duration: 20 ms }, \
         { at: 500400us, kind: partition, duration: 50 ms }",
    );
    let scenario = Scenario::from_yaml(&text).unwrap();
    let minimal = minimize(&scenario, 1, Some(SeededBug::SkipsDeduplication)).unwrap().unwrap();
    assert_eq!(minimal.violation.invariant, Invariant::UpdatesApplyOnce);

    let [storm] = &minimal.scenario.storms()[..] else { panic!("{}", minimal.summary()) };
    assert_eq!((storm.count(), storm.senders, storm.burst), (1, 1, 1));
    Scenario::from_yaml(&minimal.scenario.to_yaml()).unwrap();
}

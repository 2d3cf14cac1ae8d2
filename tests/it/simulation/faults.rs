//! Injected faults on a single node. Those of a cluster are in `swarm.rs`.

use std::collections::BTreeSet;

use weir_protocol::stream::frame::EndReason;
use weir_runtime::event::Event;
use weir_simulation::runner;
use weir_simulation::scenario::Scenario;
use weir_simulation::scenario::faults::FaultKind;

use super::{MIXED_FAULTS, events_of, first_event_time, run, session_end};
use crate::support::sweep::sample_or_full;

fn is_restored(event: &Event) -> bool {
    matches!(event, Event::SessionRestored { .. })
}

/// The first update arrives during the cold solve, so the cold solve never completes.
const UPDATE_BEFORE_FIRST_SOLVE: &str = "
name: a worker panics on a session that was updated before its first solution
time_limit: 60 s
node: { store: { durability: interval, latency: 500us } }
sessions:
  - name: early
    system: { kind: diagonally_dominant, unknowns: 120, nonzeros: 600 }
    costs: { starts_at: 1 ms, every: 5 ms, updates: 12, costs: 1 }
    client: { reconnects_after: 20 ms }
faults:
  - { at: 0 s, kind: slow_node, duration: 4 ms }
  - { at: 44 ms, kind: worker_panic }
";

#[test]
fn session_updated_before_first_solve_survives_worker_panic() {
    let outcome = run(UPDATE_BEFORE_FIRST_SOLVE, 1);
    let failed = first_event_time(&outcome.trace, "early", |event| {
        matches!(event, Event::QuantumFailed { .. })
    });
    assert!(failed < first_event_time(&outcome.trace, "early", is_restored), "{}", outcome.trace);
    assert_eq!(outcome.findings.violations, []);
}

/// The last partition heals immediately, while the previous one is still active. The link must stay
/// down: otherwise a client would lose frames on a connection that remains open.
const OVERLAPPING_PARTITIONS: &str = "
name: overlapping partitions
time_limit: 1 s
node: { store: { durability: interval, latency: 500us } }
sessions:
  - name: wind
    system: { kind: convection_diffusion, side: 10, peclet: 10.0 }
    costs: { starts_at: 5 ms, every: 1 ms, updates: 15, costs: 1 }
    client: { reconnects_after: 1 ms }
faults:
  - { at: 15 ms, kind: slow_link, duration: 100us }
  - { at: 20 ms, kind: one_way_partition, duration: 28 ms }
  - { at: 32 ms, kind: one_way_partition, duration: 28 ms }
  - { at: 42 ms, kind: one_way_partition }
";

#[test]
fn short_fault_does_not_end_overlapping_longer_one() {
    for seed in 1..=20 {
        assert_eq!(run(OVERLAPPING_PARTITIONS, seed).findings.violations, [], "seed {seed}");
    }
}

/// No record exists at the first `bit_flip`, the node is down at the `store_slow`, and the client has
/// finished before the second crash.
const SKIPPED_FAULTS: &str = "
name: faults that cannot happen
time_limit: 10 s
node: { store: {} }
sessions:
  - name: grid
    system: { kind: resistor_grid, side: 3 }
    costs: { starts_at: 10 ms, every: 20 ms, updates: 3, costs: 1 }
    client: { opens_at: 5 ms, reconnects_after: 1 ms }
faults:
  - { at: 1 ms, kind: bit_flip }
  - { at: 20 ms, kind: crash, duration: 100 ms }
  - { at: 40 ms, kind: store_slow, duration: 10 ms }
  - { at: 5 s, kind: crash }
expect: [{ source: fault, event: store_slow, after: 40 ms, by: 41 ms }]
";

#[test]
fn store_fault_happens_while_its_node_is_down_and_skipped_faults_are_named() {
    let outcome = run(SKIPPED_FAULTS, 1);
    assert_eq!(outcome.findings.violations, []);

    let skipped = outcome.skipped_faults.iter().map(|fault| (fault.kind, fault.at.0.as_millis()));
    assert_eq!(Vec::from_iter(skipped), [(FaultKind::BitFlip, 1), (FaultKind::Crash, 5_000)]);
    let counts = outcome.faults.iter().map(|(kind, stats)| (*kind, stats.count));
    assert_eq!(Vec::from_iter(counts), [(FaultKind::Crash, 1), (FaultKind::StoreSlow, 1)]);
}

#[test]
fn node_invariants_hold_under_random_faults() {
    let scenario = Scenario::from_yaml(MIXED_FAULTS).unwrap();
    let mut injected = BTreeSet::new();
    for seed in 1..=sample_or_full(60, 200) {
        let outcome = runner::run(&scenario, seed).unwrap();
        assert_eq!(outcome.findings.violations, [], "seed {seed}");
        assert_eq!(outcome.clients_done, outcome.clients, "seed {seed}");
        injected.extend(outcome.faults.into_keys());
    }
    assert_eq!(injected, scenario.fault_kinds(), "every fault kind must be injected at least once");
}

/// The solve takes 2 ms, and the node restarts in the middle of it.
const RESTART_DURING_SOLVE: &str = "
name: restart during a solve
time_limit: 10 s
node: { workers: 1, picoseconds_per_nonzero: 100000, store: { durability: interval } }
sessions:
  - name: grid
    system: { kind: resistor_grid, side: 9 }
    costs: { starts_at: 20 ms, every: 1 ms, updates: 2, costs: 1 }
    client: { reconnects_after: 1 ms }
faults:
  - { at: 500us, kind: restart, duration: 1 ms }
";

#[test]
fn live_session_survives_restart_during_solve() {
    let outcome = run(RESTART_DURING_SOLVE, 1);
    assert_eq!(session_end(&outcome.trace, "grid").reason, EndReason::Draining);
    let restored = events_of(&outcome.trace, "grid").filter(|record| is_restored(&record.event));
    assert_eq!(restored.count(), 1, "{}", outcome.trace);
    assert_eq!((outcome.clients_done, outcome.findings.violations), (1, vec![]));
}

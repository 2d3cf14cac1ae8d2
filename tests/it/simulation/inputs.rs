//! Simulations in which agents report and bridges set the inputs of a network.

use weir_policy::invariants::Invariant;
use weir_runtime::seeded_bug::SeededBug;
use weir_simulation::runner;
use weir_simulation::scenario::Scenario;

use super::{INPUTS, run};
use crate::support::sweep::sample_or_full;

/// Returns a scenario with default settings in which honest agents fail after 8 s.
fn meters(nodes: u16, faults: &str) -> String {
    format!(
        "
name: meters
time_limit: 200 s
nodes: {nodes}
node: {{ store: {{}} }}
sessions:
  - name: meters
    system: {{ kind: network, buses: 6 }}
    inputs: {{ honest: 2, byzantine: 1, bridges: 1, rounds: 4, every: 2 s, agents_fail: true }}
faults: [{faults}]
"
    )
}

#[test]
fn inputs_follow_the_newest_honest_values_under_random_faults() {
    let mut traces = String::new();
    for seed in 1..=sample_or_full(5, 300) {
        let outcome = run(INPUTS, seed);
        assert_eq!(outcome.findings.violations, [], "seed {seed}");
        traces += &outcome.trace.to_string();
    }

    for event in ["session_restored meters", "duplicate", "Outdated", "agent-2 returns"] {
        assert!(traces.contains(event), "no run has `{event}`");
    }
}

#[test]
fn outage_silences_no_agent_that_keeps_reporting() {
    for (nodes, kind) in [(1, "crash"), (1, "store_down"), (2, "store_down")] {
        let scenario = meters(nodes, &format!("{{ at: 7 s, kind: {kind}, duration: 15 s }}"));
        let findings = run(&scenario, 1).findings;
        assert_eq!(findings.violations, [], "{kind} of {nodes}");
        assert!(findings.check_counts.contains_key(&Invariant::OnlyDeadAgentsFallSilent));
    }
}

#[test]
fn session_that_starts_with_a_slow_clock_accepts_timestamps_once_that_is_corrected() {
    let scenario = meters(1, "{ at: 0 s, kind: clock_behind, duration: 1 s }")
        .replace("    inputs:", "    client: { opens_at: 10 ms }\n    inputs:");
    assert_eq!(run(&scenario, 1).findings.violations, []);
}

#[test]
fn owner_with_a_fast_clock_does_not_shrink_the_quorum() {
    // The failed agents are silent from 17 s on, and the first of them returns at 20 s.
    let faults = "{ at: 18500 ms, kind: clock_ahead, node: 1, duration: 5 s }, \
                  { at: 18500 ms, kind: crash, node: 0, duration: 5 s }";
    for seed in 1..=4 {
        assert_eq!(run(&meters(2, faults), seed).findings.violations, [], "seed {seed}");
    }
}

#[test]
fn checker_finds_a_new_feature_in_the_log_of_a_session() {
    const SCENARIO: &str = "
name: a node goes back after an update has declared inputs
time_limit: 60 s
nodes: 2
previous_version: true
node: { store: {} }
sessions:
  - name: meters
    system: { kind: network, buses: 6 }
    client: { opens_at: 900 ms }
    inputs: { honest: 1, rounds: 4, every: 50 ms, declared_later: true }
faults:
  - { at: 100 ms, kind: upgrade, node: 0 }
  - { at: 200 ms, kind: upgrade, node: 1 }
  - { at: 1500 ms, kind: downgrade, node: 1 }
expect: [{ source: node-1, event: refused by the store, after: 1500 ms, by: 2 s }]
";
    let scenario = Scenario::from_yaml(SCENARIO).unwrap();
    assert_eq!(runner::run(&scenario, 1).unwrap().findings.violations, []);

    let outcome = runner::run_with_bug(&scenario, 1, Some(SeededBug::TrustsKnownPeers)).unwrap();
    assert_eq!(outcome.findings.violations[0].invariant, Invariant::FeaturesWaitForUpgrades);
}

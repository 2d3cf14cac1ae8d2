//! Simulations in which some agents send false reports.

use weir_policy::invariants::Invariant::{FalseReportsAreMasked, OnlySilentAgentsExpire};
use weir_policy::reports::membership::AgentState;
use weir_protocol::stream::frame::FrameBody;

use super::{frames_of, run};
use crate::support::sweep::sample_or_full;

const FALSE_REPORTS: &str = include_str!("../../../scenarios/randomized/false_reports.yaml");

#[test]
fn minority_of_false_reports_is_masked_across_takeovers() {
    let mut checks = 0;
    let mut takeovers = 0;
    for seed in 1..=10 {
        let outcome = run(FALSE_REPORTS, seed);
        assert_eq!(outcome.findings.violations, [], "seed {seed}");
        checks += outcome.findings.check_counts.get(&FalseReportsAreMasked).unwrap_or(&0);
        takeovers += frames_of(&outcome.trace, "grid")
            .filter(|(_, frame)| matches!(frame.body, FrameBody::Restored(_)))
            .count();
    }
    assert!(checks > 400 && takeovers > 4, "{checks} checks, {takeovers} takeovers");
}

#[test]
fn certificates_of_reported_systems_are_true_under_random_faults() {
    let scenario = include_str!("../../../scenarios/randomized/certified_reports.yaml");
    for seed in 1..=sample_or_full(3, 300) {
        let findings = run(scenario, seed).findings;
        assert_eq!(findings.violations, [], "seed {seed}");
    }
}

#[test]
fn status_from_a_former_owner_need_not_list_later_agents() {
    assert_eq!(run(FALSE_REPORTS, 1305).findings.violations, []);
}

#[test]
fn checker_detects_unmasked_false_reports() {
    for (from, to) in [("honest: 3", "honest: 2"), ("median", "weighted_average")] {
        let violations = run(&FALSE_REPORTS.replace(from, to), 1).findings.violations;
        assert!(
            violations.iter().any(|violation| violation.invariant == FalseReportsAreMasked),
            "{to}"
        );
    }
}

/// Returns the states that the `agent_changed` frames of `session` announce, in order.
fn announced_states(scenario: &str, session: &str, seed: u64) -> Vec<AgentState> {
    let outcome = run(scenario, seed);
    assert_eq!(outcome.findings.violations, [], "seed {seed}");
    assert!(outcome.findings.check_counts.contains_key(&OnlySilentAgentsExpire));

    let changes = frames_of(&outcome.trace, session).filter_map(|(_, frame)| match &frame.body {
        FrameBody::AgentChanged(change) => Some(change.state),
        _ => None,
    });
    changes.collect()
}

#[test]
fn silent_agents_expire_and_return() {
    let returns = |seed| {
        let states = announced_states(FALSE_REPORTS, "expiring", seed);
        let later = states.into_iter().skip_while(|state| *state != AgentState::Expired);
        later.filter(|state| *state == AgentState::Active).count()
    };

    assert!((1..=5).map(returns).sum::<usize>() >= 10);
}

#[test]
fn outage_longer_than_the_time_to_live_expires_no_agent() {
    // The agents report for 2 s, and each outage lasts for three times their time to live.
    const SCENARIO: &str = "
name: an outage
time_limit: 60 s
nodes: NODES
node: { store: { durability: sync, latency: 500us, lease: 300 ms } }
sessions:
  - name: grid
    system: { kind: resistor_grid, side: 3 }
    agents: { honest: 2, byzantine: 0, aggregation: median, rounds: 100, every: 10 ms, time_to_live: 400 ms }
    client: { reconnects_after: 10 ms }
faults: [{ at: 500 ms, kind: KIND, duration: 1200 ms }]
";
    use AgentState::{Active, Expired};

    // A simulated agent has no timeout, so it would not leave a frozen node for another.
    for (kind, nodes) in [("crash", "1"), ("crash", "2"), ("freeze", "1"), ("store_down", "2")] {
        let scenario = SCENARIO.replace("KIND", kind).replace("NODES", nodes);
        let states = announced_states(&scenario, "grid", 1);

        // The last expiry may come after the client has stopped listening.
        assert!([Active, Active, Expired, Expired].starts_with(&states), "{kind}: {states:?}");
        assert!(states.len() >= 3, "{kind}: {states:?}");
    }
}

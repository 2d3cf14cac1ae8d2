//! Simulations of clusters whose nodes share a store and relay requests to each other.

use std::collections::BTreeSet;
use std::time::Duration;

use weir_policy::invariants::Invariant;
use weir_protocol::stream::frame::FrameBody;
use weir_runtime::event::Event;
use weir_runtime::moment::Moment;
use weir_runtime::recorder::Record;
use weir_simulation::runner;
use weir_simulation::scenario::Scenario;
use weir_simulation::trace::TraceEntry;

use super::{SUBSCRIBERS, SWARM_DAY, SWARM_OWNERS, events_of, frames_of, run};
use crate::support::live_sessions::live_session;
use crate::support::sweep::sample_or_full;

/// Runs the scenario with seeds 1 to `seeds`. Asserts that nothing is violated, and that the runs
/// together cover every kind of fault and the invariants of a cluster.
fn check_sweep(text: &str, seeds: u64) {
    let scenario = Scenario::from_yaml(text).unwrap();
    let mut injected = BTreeSet::new();
    let mut checked = BTreeSet::new();
    for seed in 1..=seeds {
        let outcome = runner::run(&scenario, seed).unwrap();
        assert_eq!(outcome.findings.violations, [], "seed {seed}");
        injected.extend(outcome.faults.into_keys());
        checked.extend(outcome.findings.check_counts.into_keys());
    }

    assert_eq!(injected, scenario.fault_kinds(), "every fault kind must be injected at least once");
    for invariant in [
        Invariant::SessionsHaveOneOwner,
        Invariant::ClockSkewIsSafe,
        Invariant::MinoritiesAreSilent,
        Invariant::StreamsContinue,
        Invariant::SubscribersAreExact,
        Invariant::RequestsTakeOneHop,
    ] {
        assert!(checked.contains(&invariant), "{invariant}");
    }
}

#[test]
fn cluster_invariants_hold_under_random_faults() {
    check_sweep(SWARM_OWNERS, sample_or_full(30, 100));
}

#[test]
fn cluster_invariants_hold_for_requests_at_any_node() {
    check_sweep(SWARM_DAY, 48);
}

#[test]
fn nodes_of_two_versions_lose_nothing_and_meet_no_feature_that_they_lack() {
    let scenario =
        Scenario::from_yaml(include_str!("../../../scenarios/randomized/upgrades.yaml")).unwrap();
    for seed in 1..=sample_or_full(8, 200) {
        let findings = runner::run(&scenario, seed).unwrap().findings;
        assert_eq!(findings.violations, [], "seed {seed}");
    }
}

#[test]
fn failovers_and_partitions_lose_nothing_with_safe_settings() {
    let scenario =
        Scenario::from_yaml(include_str!("../../../scenarios/randomized/zone_failures.yaml"))
            .unwrap();
    for seed in 1..=sample_or_full(8, 200) {
        let findings = runner::run(&scenario, seed).unwrap().findings;
        assert_eq!(
            (findings.violations, findings.losses),
            (vec![], BTreeSet::new()),
            "seed {seed}"
        );
    }
}

#[test]
fn subscribers_are_exact_under_random_faults() {
    let scenario = Scenario::from_yaml(SUBSCRIBERS).unwrap();
    for seed in 1..=sample_or_full(4, 300) {
        let findings = runner::run(&scenario, seed).unwrap().findings;
        assert_eq!(findings.violations, [], "seed {seed}");
        assert!(findings.check_counts[&Invariant::SubscribersAreExact] > 100, "seed {seed}");
    }
}

#[test]
fn networks_are_watched_and_queried_correctly_during_evictions_and_failovers() {
    let mut checked = BTreeSet::new();
    let mut states = BTreeSet::new();
    let mut evictions = 0;
    for seed in 1..=sample_or_full(3, 50) {
        let outcome = run(include_str!("../../../scenarios/randomized/networks.yaml"), seed);
        assert_eq!(outcome.findings.violations, [], "seed {seed}");
        checked.extend(outcome.findings.check_counts.into_keys());

        let events = events_of(&outcome.trace, "small");
        evictions +=
            events.filter(|record| matches!(record.event, Event::SessionEvicted { .. })).count();
        for (_, frame) in frames_of(&outcome.trace, "small") {
            let FrameBody::Outputs(watched) = &frame.body else { continue };
            states.extend(watched.outputs.iter().map(|output| output.state.as_str()));
        }
    }

    let required = [
        Invariant::OutputsAreCorrect,
        Invariant::WhatIfsAreCorrect,
        Invariant::WatchesAreCurrent,
        Invariant::AlarmsAreExact,
    ];
    assert!(checked.is_superset(&required.into()));
    assert!(states.is_superset(&["within", "violated", "undetermined"].into()), "{states:?}");
    assert!(evictions > 0);
}

#[test]
fn cluster_invariants_hold_under_bulk_updates() {
    let scenario = include_str!("../../../scenarios/randomized/bulk_updates.yaml");
    for text in [scenario, &scenario.replace("store: {", "store: { durability: interval,")] {
        for seed in 1..=sample_or_full(4, 100) {
            assert_eq!(run(text, seed).findings.violations, [], "seed {seed}");
        }
    }
}

#[test]
fn cluster_invariants_hold_while_systems_are_replaced() {
    let scenario = include_str!("../../../scenarios/randomized/replacements.yaml");
    // Under interval durability, a failover loses acknowledged replacements.
    for text in [scenario, &scenario.replace("store: {", "store: { durability: interval,")] {
        let mut restores = 0;
        let mut sizes = BTreeSet::new();
        for seed in 1..=sample_or_full(4, 100) {
            let outcome = run(text, seed);
            assert_eq!(outcome.findings.violations, [], "seed {seed}");
            for (_, frame) in frames_of(&outcome.trace, "grid") {
                match frame.body {
                    FrameBody::Restored(_) => restores += 1,
                    FrameBody::SystemReplaced(replaced) => {
                        sizes.insert(replaced.unknowns);
                    }
                    _ => {}
                }
            }
        }
        assert!(restores > 0 && sizes.contains(&3) && sizes.contains(&35), "{restores} {sizes:?}");
    }
}

#[test]
fn reused_name_stands_for_its_latest_session_under_random_faults() {
    let mut checked = BTreeSet::new();
    for seed in 1..=sample_or_full(12, 200) {
        let findings =
            run(include_str!("../../../scenarios/randomized/reused_names.yaml"), seed).findings;
        assert_eq!(findings.violations, [], "seed {seed}");
        checked.extend(findings.check_counts.into_keys());
    }
    let expected = [Invariant::NamesAreStable, Invariant::DeletionsAreFinal];
    assert!(checked.is_superset(&expected.into()));
}

#[test]
fn growing_sessions_survive_faults_without_thrashing() {
    let mut total_evictions = 0;
    // The three extra seeds are regression cases.
    for seed in (1..=30).chain([196, 269, 389]) {
        let outcome = run(include_str!("../../../scenarios/randomized/crowded_nodes.yaml"), seed);
        assert_eq!(outcome.findings.violations, [], "seed {seed}");
        let evictions = outcome.trace.matches("session_evicted").count();
        assert!(evictions < 10, "seed {seed}: {evictions}");
        total_evictions += evictions;
    }
    assert!(total_evictions >= 20, "{total_evictions}");
}

#[test]
fn seed_determines_node_count() {
    let scenario = Scenario::from_yaml(SWARM_DAY).unwrap();
    let counts: BTreeSet<u16> = (1..=48).map(|seed| scenario.instantiate(seed).nodes).collect();
    assert_eq!(counts, (3..=7).collect());
}

#[test]
fn live_session_that_ends_during_its_first_solve_has_exact_subscribers() {
    // Without a store, a session that exceeds the memory limit ends instead of being evicted.
    let text = include_str!("../cases/simulations/memory-limit-during-first-retry-13551.yaml");
    let (without_faults, _) = text.split_once("faults:").unwrap();
    let store = "  store:\n    durability: sync\n    latency: 500 us\n    bandwidth: 1000000\n";
    for limit in ["30000", "38000", "42000", "50000"] {
        let outcome = run(&without_faults.replace(store, "").replace("42000", limit), 13551);
        assert_eq!(outcome.findings.violations, []);
        assert!(outcome.trace.contains(" memory_budget iteration"), "{}", outcome.trace);
    }
}

#[test]
fn session_whose_first_checkpoint_fails_is_rejected_in_both_modes() {
    let text = include_str!("../cases/simulations/memory-limit-during-first-retry-13551.yaml");
    for mode in ["durability: sync", "durability: interval"] {
        let outcome = run(&text.replace("durability: sync", mode), 13551);
        assert_eq!(outcome.findings.violations, []);
        assert!(
            outcome.trace.contains("rejected: the creation was interrupted"),
            "{}",
            outcome.trace
        );
    }
}

/// Returns a three-node scenario in which the session's owner fails at `at_ms` and stays down until
/// the client has finished.
fn node_failure_scenario(kind: &str, at_ms: u64) -> String {
    let sessions = "sessions:
  - name: grid
    system: { kind: resistor_grid, side: 6 }
    costs: { starts_at: 1 ms, every: 50 ms, updates: 12, costs: 2 }
    client: { reconnects_after: 1 ms }
";
    format!(
        "name: a node fails\ntime_limit: 100 s\nnodes: 3\n\
         node: {{ store: {{ durability: sync, latency: 500us, lease: 300 ms }} }}\n{sessions}\
         faults: [{{ at: {at_ms} ms, kind: {kind}, duration: 5 s }}]\n"
    )
}

/// Asserts, for each failure time, that the client receives a `restored` frame within `limit` of
/// its node failing.
fn check_failover(kind: &str, times_ms: impl Iterator<Item = u64>, limit: Duration) {
    for at_ms in times_ms {
        let outcome = run(&node_failure_scenario(kind, at_ms), at_ms);
        assert_eq!(outcome.findings.violations, [], "at {at_ms} ms");
        let failed_at = Moment::default().after(Duration::from_millis(at_ms));
        let frames = frames_of(&outcome.trace, "grid");
        let mut restored = frames.filter(|(_, frame)| matches!(frame.body, FrameBody::Restored(_)));
        let (restored_at, _) = restored.next().expect("the client reconnects");
        let waited = restored_at.since(failed_at);
        assert!(waited < limit, "at {at_ms} ms: {waited:?}");
    }
}

#[test]
fn session_fails_over_when_lease_expires() {
    let times_ms = (11..=510).step_by(sample_or_full(7, 1));
    check_failover("power_loss", times_ms, Duration::from_millis(400));
}

/// The crashes start after 300 ms, because a node takes over no sessions during its first lease
/// period.
#[test]
fn session_fails_over_early_on_connection_refused() {
    check_failover("crash", (310..=510).step_by(10), Duration::from_millis(50));
}

/// Without early discovery, nodes would reject each other's links if the store failed soon after
/// startup.
#[test]
fn peers_are_discovered_before_first_lease_renewal() {
    let outcome = run(&node_failure_scenario("crash", 500), 1);
    let deadline = Moment::default().after(Duration::from_millis(20));
    let found = outcome.trace.entries().iter().filter(|entry| {
        matches!(entry, TraceEntry::Event(Record { event: Event::PeerFound { .. }, .. }))
            && entry.at() < deadline
    });
    // Each of the three nodes finds the other two.
    assert_eq!(found.count(), 3 * 2, "{}", outcome.trace);
}

const RELAYED_UPDATES: &str = "
name: relayed updates
time_limit: 10 s
nodes: 3
node: { store: { durability: interval } }
link: { between_nodes: 200us }
sessions:
  - name: grid
    system: { kind: resistor_grid, side: 10 }
    costs: { starts_at: 100 ms, every: 1 ms, updates: 300, costs: 2, entries: 1 }
    client: { reconnects_after: 50 ms, subscriber_node: 1, sender_node: 2 }
";

/// The 2 ms limit is from section 7.1 of the specification.
#[test]
fn relayed_update_p99_latency_is_within_2_ms() {
    let outcome = run(RELAYED_UPDATES, 1);
    assert_eq!(outcome.findings.violations, []);

    let updates = outcome.requests.iter().filter(|request| request.is_update());
    let mut latencies = Vec::from_iter(updates.map(|update| update.latency()));
    latencies.sort();
    assert_eq!(latencies.len(), 300);
    let p99 = latencies[296];
    println!("median {:?}, p99 {p99:?}, max {:?}", latencies[150], latencies[299]);
    assert!(
        latencies[0] >= Duration::from_micros(250 + 400),
        "each update needs a round trip to a node, and one between nodes: {latencies:?}"
    );
    assert!(p99 <= Duration::from_millis(2), "{latencies:?}");
}

#[test]
fn unused_routes_expire_and_are_found_again() {
    let mut scenario = Scenario { random_faults: None, ..Scenario::from_yaml(SWARM_DAY).unwrap() };
    scenario.node.heartbeat_interval.0 = Duration::from_secs(1);
    runner::with_nodes(&scenario, 1, async |nodes| {
        let open = async || {
            let system = weir_solver::gallery::poisson_2d(2, 1).unwrap();
            nodes[0].open(live_session(system, weir_solver::MethodName::Cg)).await.unwrap()
        };
        let unused = open().await;
        let used = open().await;
        let mut heartbeats = used.frames.unwrap();
        let mut unread = unused.frames.unwrap();
        actix_rt::spawn(async move { while unread.next().await.is_some() {} });

        // A request gives node 1 a route to the session.
        nodes[1].status(unused.session).await.unwrap();
        assert!(nodes[1].can_locate(unused.session.into()).await);

        // Waiting for the heartbeats of `used` lets time pass.
        while nodes[1].can_locate(unused.session.into()).await {
            assert!(nodes[1].status(used.session).await.unwrap().elapsed_ms < 15e3);
            heartbeats.next().await.unwrap();
        }

        assert!(nodes[1].can_locate(used.session.into()).await);
        nodes[1].status(unused.session).await.unwrap();
    });
}

#[test]
fn acknowledged_creation_survives_a_power_loss_at_any_time() {
    for microseconds in (2_000..4_000).step_by(100) {
        let text = format!(
            "
name: power loss during a creation
time_limit: 10 s
nodes: 2
node:
  store: {{ durability: sync, latency: 500 us, lease: 300 ms }}
sessions:
  - name: grid
    system: {{ kind: resistor_grid, side: 5 }}
    client: {{ opens_at: 2 ms, reconnects_after: 5 ms }}
    costs: {{ starts_at: 5 ms, every: 60 ms, closed_loop: true, updates: 1, costs: 1 }}
faults:
  - {{ at: {microseconds} us, kind: power_loss }}
"
        );

        let scenario = Scenario::from_yaml(&text).unwrap();
        for seed in 1..=3 {
            let findings = runner::run(&scenario, seed).unwrap().findings;
            assert_eq!(findings.violations, [], "{microseconds} µs, seed {seed}");
        }
    }
}

//! Worlds of several nodes that share a store and relay to each other.

use std::collections::BTreeSet;
use std::time::Duration;

use weir::policy::invariants::Invariant;
use weir::protocol::frame::FrameBody;
use weir::runtime::event::Event;
use weir::runtime::moment::Moment;
use weir::runtime::recorder::Record;
use weir::simulation::scenario::Scenario;
use weir::simulation::trace::Line;
use weir::simulation::world;

use super::{SWARM_DAY, SWARM_OWNERS, run};
use crate::sweep::sample_or_full;

fn check_sweep(text: &str, seeds: u64) {
    let scenario = Scenario::from_yaml(text).unwrap();
    let (mut struck, mut looked_at) = (BTreeSet::new(), BTreeSet::new());
    for seed in 1..=seeds {
        let outcome = world::run(&scenario, seed).unwrap();
        assert_eq!(outcome.findings.violations, [], "seed {seed}");
        struck.extend(outcome.faults.into_keys());
        looked_at.extend(outcome.findings.looks.into_keys());
    }
    assert_eq!(struck, scenario.fault_kinds(), "what never strikes is not judged");
    for invariant in [
        Invariant::SessionsHaveOneOwner,
        Invariant::ClocksDecideNothing,
        Invariant::MinoritiesAreSilent,
        Invariant::StreamsGoOn,
        Invariant::RequestsTakeOneHop,
    ] {
        assert!(looked_at.contains(&invariant), "{invariant}");
    }
}

#[test]
fn whatever_befalls_a_swarm_what_must_hold_does() {
    check_sweep(SWARM_OWNERS, sample_or_full(30, 100));
}

#[test]
fn whichever_node_is_asked_what_must_hold_does() {
    check_sweep(SWARM_DAY, 48);
}

#[test]
fn sessions_that_outgrow_their_nodes_go_on_under_faults_without_going_back_and_forth() {
    let mut parked = 0;
    for seed in (1..=30).chain([196, 389]) {
        let outcome = run(include_str!("../../../scenarios/crowded_nodes.yaml"), seed);
        assert_eq!(outcome.findings.violations, [], "seed {seed}");
        let left = outcome.trace.matches("session_evicted").count();
        assert!(left < 10, "seed {seed}: {left}");
        parked += left;
    }
    assert!(parked >= 20, "{parked}");
}

#[test]
fn the_seed_decides_how_many_nodes_there_are() {
    let scenario = Scenario::from_yaml(SWARM_DAY).unwrap();
    let counts: BTreeSet<u16> = (1..=48).map(|seed| scenario.drawn(seed).nodes).collect();
    assert_eq!(counts, (3..=7).collect());
}

/// The smallest worlds in which something did not hold once, with their seeds.
#[test]
fn what_failed_once_holds() {
    for (seed, world) in [
        (757, include_str!("../cases/worlds/store-away-twice-757.yaml")),
        (825, include_str!("../cases/worlds/back-after-all-was-lost-825.yaml")),
        (1367, include_str!("../cases/worlds/death-while-writing-again-1367.yaml")),
        (1038, include_str!("../cases/worlds/latest-life-is-forgotten-1038.yaml")),
        (817, include_str!("../cases/worlds/back-at-a-former-owner-817.yaml")),
        (5303, include_str!("../cases/worlds/back-at-a-draining-owner-5303.yaml")),
        (3020, include_str!("../cases/worlds/drain-after-a-loss-3020.yaml")),
        (3754, include_str!("../cases/worlds/owner-is-back-before-the-denial-3754.yaml")),
        (714, include_str!("../cases/worlds/retry-holds-up-commits-714.yaml")),
    ] {
        let outcome = world::run(&Scenario::from_yaml(world).unwrap(), seed).unwrap();
        assert_eq!(outcome.findings.violations, [], "seed {seed}");
    }
}

/// Three nodes, and one of them stays dead until the client is done.
fn death(kind: &str, at_ms: u64) -> String {
    let sessions = "sessions:
  - name: grid
    system: { kind: resistor_grid, side: 6 }
    costs: { starts_at: 1 ms, every: 50 ms, updates: 12, costs: 2 }
    client: { reconnects_after: 1 ms }
";
    format!(
        "name: a node dies\ntime_limit: 100 s\nnodes: 3\n\
         node: {{ store: {{ durability: sync, latency: 500us, lease: 300 ms }} }}\n{sessions}\
         faults: [{{ at: {at_ms} ms, kind: {kind}, duration: 5 s }}]\n"
    )
}

/// The client has its next frame within `limit`, whenever its node dies.
fn check_failover(kind: &str, times_ms: impl Iterator<Item = u64>, limit: Duration) {
    for at_ms in times_ms {
        let outcome = run(&death(kind, at_ms), at_ms);
        assert_eq!(outcome.findings.violations, [], "at {at_ms} ms");
        let died = Moment::default().after(Duration::from_millis(at_ms));
        let frames = outcome.trace.frames_of("grid");
        let mut restored = frames.filter(|(_, frame)| matches!(frame.body, FrameBody::Restored(_)));
        let waited = restored.next().expect("the client comes back").0.since(died);
        assert!(waited < limit, "at {at_ms} ms: {waited:?}");
    }
}

#[test]
fn a_session_goes_on_at_another_node_as_soon_as_the_lease_of_its_own_has_run_out() {
    let times_ms = (11..=510).step_by(sample_or_full(7, 1));
    check_failover("power_loss", times_ms, Duration::from_millis(400));
}

/// During its own first lease no node takes anything over.
#[test]
fn a_session_goes_on_long_before_that_where_the_port_of_its_node_refuses() {
    check_failover("crash", (310..=510).step_by(10), Duration::from_millis(50));
}

/// Otherwise they would refuse each other's links if the store failed soon after a start.
#[test]
fn nodes_know_each_other_long_before_they_renew_their_leases() {
    let outcome = run(&death("crash", 500), 1);
    let soon = Moment::default().after(Duration::from_millis(20));
    let found = outcome.trace.all().iter().filter(|line| {
        matches!(line, Line::Event(Record { event: Event::PeerFound { .. }, .. }))
            && line.at() < soon
    });
    assert_eq!(found.count(), 3 * 2, "{}", outcome.trace);
}

const WRONG_NODE: &str = "
name: updates at the wrong node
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

/// Plan 7.1.
#[test]
fn ninety_nine_of_a_hundred_updates_at_the_wrong_node_are_answered_within_two_milliseconds() {
    let outcome = run(WRONG_NODE, 1);
    assert_eq!(outcome.findings.violations, []);
    let (mut sent, mut waits) = (Moment::default().after(Duration::from_millis(100)), vec![]);
    for line in outcome.trace.all() {
        if matches!(line, Line::Note { what, .. } if what.contains("counts from")) {
            waits.push(line.at().since(sent));
            sent = line.at().after(Duration::from_millis(1));
        }
    }
    waits.sort();
    assert_eq!(waits.len(), 300);
    println!("median {:?}, 99 % {:?}, longest {:?}", waits[150], waits[296], waits[299]);
    assert!(waits[0] >= Duration::from_micros(400), "each crosses the link twice: {waits:?}");
    assert!(waits[296] <= Duration::from_millis(2), "{waits:?}");
}

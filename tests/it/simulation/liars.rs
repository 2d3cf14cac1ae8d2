//! Worlds whose nodes are validators, some of which lie.

use std::collections::BTreeSet;

use weir::policy::invariants::Invariant;
use weir::runtime::event::Event;
use weir::runtime::mistake::Mistake;
use weir::runtime::recorder::Record;
use weir::simulation::faults::FaultKind;
use weir::simulation::scenario::Scenario;
use weir::simulation::trace::Line;
use weir::simulation::world::{self, WorldOutcome};

use super::{LIARS, run};

/// The shipped world with so many nodes, these lies of nodes from start to end, and these other faults.
fn planned(nodes: u16, lies: &[(u16, &str)], faults: &str) -> String {
    let lie = |(node, kind): &(u16, &str)| {
        format!("{{ node: {node}, kind: {kind}, at: 0 s, duration: 60 s }}, ")
    };
    let world = LIARS.split("random_faults").next().unwrap();
    let world = world.replace("nodes: 4\nmax_nodes: 7", &format!("nodes: {nodes}"));
    format!("{world}faults: [{}{faults}]", lies.iter().map(lie).collect::<String>())
}

/// Who is named by others than the first two nodes, which may lie.
fn named(outcome: &WorldOutcome) -> Vec<&str> {
    let names = outcome.trace.all().iter().filter_map(|line| match line {
        Line::Event(Record { node, event: Event::Contradicted { validator, .. }, .. })
            if node.0 > 1 =>
        {
            Some(validator.as_str())
        }
        _ => None,
    });
    names.collect::<BTreeSet<_>>().into_iter().collect()
}

fn check_found(outcome: &WorldOutcome, detail: &str) {
    let found = &outcome.findings.violations;
    let mut of_liars = found.iter().filter(|it| it.invariant == Invariant::LiarsCertifyNothing);
    assert!(of_liars.any(|it| it.detail.contains(detail)), "{detail}: {found:?}");
}

#[test]
fn whatever_a_minority_says_what_must_hold_does() {
    let scenario = Scenario::from_yaml(LIARS).unwrap();
    let (mut told, mut looked_at, mut sizes) = (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
    for seed in 1..=24 {
        let outcome = world::run(&scenario, seed).unwrap();
        assert_eq!(outcome.findings.violations, [], "seed {seed}");
        let liars = (0..7).filter(|node| outcome.trace.contains(&format!("liar/node-{node}")));
        sizes.insert((scenario.drawn(seed).nodes, liars.count()));
        told.extend(outcome.faults.into_keys().filter(|kind| kind.is_lie()));
        looked_at.extend(outcome.findings.looks.into_keys());
    }
    assert_eq!(told, FaultKind::LIES.into());
    assert!(sizes.is_superset(&[(4, 1), (7, 2)].into()), "{sizes:?}");
    let judged =
        [Invariant::QuorumsAreWhole, Invariant::LiarsCertifyNothing, Invariant::ReplicasAreEqual];
    assert!(looked_at.is_superset(&judged.into()), "{looked_at:?}");
}

#[test]
fn a_liar_that_never_stops_is_outvoted_and_named_if_it_has_signed_its_lie() {
    for (lie, expected) in [
        ("false_verdict", &["node-0"][..]),
        ("mismatched_vote", &["node-0"]),
        ("double_proposal", &["node-0"]),
        ("invalid_signature", &[]),
        ("replayed_vote", &[]),
        ("withheld_votes", &[]),
    ] {
        let outcome = run(&planned(4, &[(0, lie)], ""), 1);
        assert_eq!(outcome.findings.violations, [], "{lie}");
        assert!(outcome.faults.keys().any(|kind| kind.as_str() == lie), "{lie}");
        assert_eq!(outcome.trace.matches("is certified at rest").count(), 4, "{lie}");
        assert_eq!(named(&outcome), expected, "{lie}");
    }
}

#[test]
fn a_false_solution_finds_no_quorum_though_an_accomplice_confirms_it() {
    let owner = "{ kind: false_solution, at: 0 s, duration: 500 ms }";
    let outcome = run(&planned(7, &[(1, "false_verdict")], owner), 1);
    assert_eq!(outcome.findings.violations, []);
    assert!(outcome.trace.contains("false_verdict in place of Refuted"), "{}", outcome.trace);
    assert_eq!(named(&outcome), ["node-0", "node-1"]);
}

#[test]
fn after_a_crash_the_ledger_alone_refuses_a_second_system_and_an_earlier_life() {
    let second = "{ node: 2, kind: crash, at: 150 ms }, { kind: double_proposal, at: 200 ms, duration: 200 ms }";
    let earlier = "{ node: 2, kind: crash, at: 100 ms }, { node: 3, kind: crash, at: 500 ms }";
    for (text, detail) in [
        (planned(4, &[], second), "two systems"),
        (planned(4, &[(0, "stale_epoch")], earlier), "an earlier life"),
    ] {
        let scenario = Scenario::from_yaml(&text).unwrap();
        assert_eq!(world::run(&scenario, 1).unwrap().findings.violations, []);
        check_found(
            &world::run_wrong(&scenario, 1, Some(Mistake::ForgetsWhatItSigned)).unwrap(),
            detail,
        );
    }
}

#[test]
fn two_liars_of_four_are_too_many_and_the_judge_says_so() {
    check_found(
        &run(&planned(4, &[(0, "equivocation"), (1, "stale_epoch")], ""), 1),
        "two systems are certified",
    );
    check_found(
        &run(&planned(4, &[(0, "withheld_votes"), (1, "withheld_votes")], ""), 1),
        "has no certificate",
    );
}

/// Witnesses have refused a version, and both sessions get their two certificates at rest all the same.
#[track_caller]
fn check_certified_in_a_new_life(outcome: &WorldOutcome) {
    let WorldOutcome { findings, trace, .. } = outcome;
    assert_eq!(findings.violations, []);
    assert!(trace.contains("Superseded, Superseded"), "{trace}");
    assert_eq!(trace.matches("is certified at rest").count(), 4, "{trace}");
}

#[test]
fn a_session_whose_owner_has_split_the_witnesses_is_certified_in_a_new_life() {
    let lie = "{ kind: equivocation, at: 0 s, duration: 2 s }";
    check_certified_in_a_new_life(&run(
        &planned(4, &[], lie).replacen("updates: 12", "updates: 7", 1),
        1,
    ));
}

#[test]
fn so_is_one_that_repeats_versions_because_the_store_has_forgotten_its_takeover() {
    let faults = "{ at: 200 ms, kind: crash }, { at: 280 ms, kind: store_loses_latest }, \
                  { at: 280100us, kind: crash }";
    check_certified_in_a_new_life(&run(
        &planned(4, &[], faults).replace("every: 70", "every: 20"),
        1,
    ));
}

/// The update waits for a checkpoint. The worker fails while it announces votes, and then the checkpoint turns out lost.
#[test]
fn an_update_is_answered_if_the_store_fails_it_after_its_session_has_ended() {
    let losses = [377, 613, 804, 904]
        .map(|at| format!("{{ at: {at} ms, kind: store_loses_all }}, "))
        .concat();
    let faults = losses
        + "{ at: 255 ms, kind: store_down, duration: 248 ms }, { at: 742 ms, kind: worker_panic }";
    assert_eq!(run(&planned(4, &[], &faults), 1).findings.violations, []);
}

#[test]
fn a_world_whose_certificates_cannot_be_judged_is_refused() {
    for (from, to, expected) in [
        ("validators: true", "", "lies take `validators: true`"),
        ("nodes: 4", "nodes: 3", "at least 4 nodes"),
        ("  store:", "  # store:", "`validators` takes"),
        ("burst: 2", "unkeyed_every: 2", "session `dominant`: with `validators`"),
        ("max_count: 12", "max_count: 0", "random_byzantine_faults.max_count"),
    ] {
        let refusal = Scenario::from_yaml(&LIARS.replace(from, to)).unwrap_err().to_string();
        assert!(refusal.contains(expected), "{refusal}");
    }
}

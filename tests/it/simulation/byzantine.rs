//! Simulations of validator clusters in which some nodes are Byzantine.

use std::collections::BTreeSet;

use weir_policy::invariants::Invariant;
use weir_runtime::event::Event;
use weir_runtime::recorder::Record;
use weir_runtime::seeded_bug::SeededBug;
use weir_simulation::runner::{self, RunOutcome};
use weir_simulation::scenario::Scenario;
use weir_simulation::scenario::faults::FaultKind;
use weir_simulation::trace::TraceEntry;

use super::run;
use crate::support::simulation::BYZANTINE;

/// Returns the `BYZANTINE` scenario with `nodes` nodes and explicit faults instead of random ones.
/// Each `(node, kind)` in `byzantine_faults` lasts for the whole run, and `faults` is the YAML of
/// further faults.
fn scenario_with(nodes: u16, byzantine_faults: &[(u16, &str)], faults: &str) -> String {
    let format_fault = |(node, kind): &(u16, &str)| {
        format!("{{ node: {node}, kind: {kind}, at: 0 s, duration: 60 s }}, ")
    };
    let base = BYZANTINE.split("random_faults").next().unwrap();
    let base = base.replace("nodes: 4\nmax_nodes: 7", &format!("nodes: {nodes}"));
    format!(
        "{base}faults: [{}{faults}]",
        byzantine_faults.iter().map(format_fault).collect::<String>()
    )
}

/// Returns the validators accused of contradicting themselves. Accusations by nodes 0 and 1, which
/// may be Byzantine, are ignored.
fn exposed_validators(outcome: &RunOutcome) -> Vec<&str> {
    let names = outcome.trace.entries().iter().filter_map(|entry| match entry {
        TraceEntry::Event(Record {
            node,
            event: Event::ValidatorContradicted { validator, .. },
            ..
        }) if node.0 > 1 => Some(validator.as_str()),
        _ => None,
    });
    names.collect::<BTreeSet<_>>().into_iter().collect()
}

fn assert_violation(outcome: &RunOutcome, detail: &str) {
    let violations = &outcome.findings.violations;
    let mut false_certificates =
        violations.iter().filter(|violation| violation.invariant == Invariant::NoFalseCertificates);
    assert!(
        false_certificates.any(|violation| violation.detail.contains(detail)),
        "{detail}: {violations:?}"
    );
}

#[test]
fn invariants_hold_with_byzantine_minority() {
    let scenario = Scenario::from_yaml(BYZANTINE).unwrap();
    let mut injected = BTreeSet::new();
    let mut checked = BTreeSet::new();
    let mut sizes = BTreeSet::new();
    for seed in (1..=24).chain([33]) {
        let outcome = runner::run(&scenario, seed).unwrap();
        assert_eq!(outcome.findings.violations, [], "seed {seed}");
        let byzantine_nodes =
            (0..7).filter(|node| outcome.trace.contains(&format!("byzantine/node-{node}")));
        sizes.insert((scenario.instantiate(seed).nodes, byzantine_nodes.count()));
        injected.extend(outcome.faults.into_keys().filter(|kind| kind.is_byzantine()));
        checked.extend(outcome.findings.check_counts.into_keys());
    }
    assert_eq!(injected, FaultKind::BYZANTINE.into());
    assert!(sizes.is_superset(&[(4, 1), (7, 2)].into()), "{sizes:?}");
    let required = [
        Invariant::QuorumsAreValid,
        Invariant::NoFalseCertificates,
        Invariant::ReplicasAreEqual,
        Invariant::AgreementIsTrue,
    ];
    assert!(checked.is_superset(&required.into()), "{checked:?}");
}

#[test]
fn byzantine_node_is_outvoted_and_exposed_by_its_signatures() {
    for (fault, expected) in [
        ("false_verdict", &["node-0"][..]),
        ("mismatched_vote", &["node-0"]),
        ("double_proposal", &["node-0"]),
        ("invalid_signature", &[]),
        ("replayed_vote", &[]),
        ("withheld_votes", &[]),
    ] {
        let outcome = run(&scenario_with(4, &[(0, fault)], ""), 1);
        assert_eq!(outcome.findings.violations, [], "{fault}");
        assert!(outcome.faults.keys().any(|kind| kind.as_str() == fault), "{fault}");
        assert_eq!(outcome.trace.matches("idle session certified").count(), 4, "{fault}");
        assert_eq!(exposed_validators(&outcome), expected, "{fault}");
    }
}

#[test]
fn false_solution_gets_no_quorum_despite_collusion() {
    let owner = "{ kind: false_solution, at: 0 s, duration: 500 ms }";
    let outcome = run(&scenario_with(7, &[(1, "false_verdict")], owner), 1);
    assert_eq!(outcome.findings.violations, []);
    assert!(outcome.trace.contains("false_verdict instead of Refuted"), "{}", outcome.trace);
    assert_eq!(exposed_validators(&outcome), ["node-0", "node-1"]);
}

#[test]
fn ledger_rejects_second_system_and_stale_epoch_after_crash() {
    let second = "{ node: 2, kind: crash, at: 150 ms }, { kind: double_proposal, at: 200 ms, duration: 200 ms }";
    let earlier = "{ node: 2, kind: crash, at: 100 ms }, { node: 3, kind: crash, at: 500 ms }";
    for (text, detail) in [
        (scenario_with(4, &[], second), "two different systems"),
        (scenario_with(4, &[(0, "stale_epoch")], earlier), "a stale epoch"),
    ] {
        let scenario = Scenario::from_yaml(&text).unwrap();
        assert_eq!(runner::run(&scenario, 1).unwrap().findings.violations, []);
        assert_violation(
            &runner::run_with_bug(&scenario, 1, Some(SeededBug::SkipsLedger)).unwrap(),
            detail,
        );
    }
}

#[test]
fn checker_reports_violations_with_two_byzantine_nodes_of_four() {
    assert_violation(
        &run(&scenario_with(4, &[(0, "equivocation"), (1, "stale_epoch")], ""), 1),
        "two different systems were certified",
    );
    assert_violation(
        &run(&scenario_with(4, &[(0, "withheld_votes"), (1, "withheld_votes")], ""), 1),
        "has no certificate",
    );
}

/// Asserts that a session missed its quorum and began a new epoch, and that each of the two sessions
/// still got two certificates while idle.
#[track_caller]
fn assert_certified_in_new_epoch(outcome: &RunOutcome) {
    let RunOutcome { findings, trace, .. } = outcome;
    assert_eq!(findings.violations, []);
    let (_, after_missed_quorum) = trace.split_once("quorum_missed").unwrap();
    assert!(after_missed_quorum.contains("session_evicted grid"), "{trace}");
    assert_eq!(trace.matches("idle session certified").count(), 4, "{trace}");
}

#[test]
fn session_is_certified_in_new_epoch_after_owner_equivocates() {
    let fault = "{ kind: equivocation, at: 0 s, duration: 2 s }";
    assert_certified_in_new_epoch(&run(
        &scenario_with(4, &[], fault).replacen("updates: 12", "updates: 7", 1),
        1,
    ));
}

#[test]
fn session_is_certified_in_new_epoch_after_store_loses_takeover() {
    let faults = "{ at: 200 ms, kind: crash }, { at: 380 ms, kind: primary_fails }, \
                  { at: 380100us, kind: crash, node: 2 }";
    assert_certified_in_new_epoch(&run(
        &scenario_with(4, &[], faults).replace("every: 70", "every: 20"),
        1,
    ));
}

/// The update waits for a checkpoint. The worker panics while the session is publishing votes, and
/// the checkpoint then turns out to be lost.
#[test]
fn update_gets_reply_when_store_fails_after_session_ends() {
    let losses = [377, 613, 804, 904]
        .map(|at| format!("{{ at: {at} ms, kind: store_loses_all }}, "))
        .concat();
    let faults = losses
        + "{ at: 255 ms, kind: store_down, node: 0, duration: 248 ms }, { at: 742 ms, kind: worker_panic }";
    assert_eq!(run(&scenario_with(4, &[], &faults), 1).findings.violations, []);
}

#[test]
fn scenario_with_uncheckable_certificates_is_rejected() {
    for (from, to, expected) in [
        ("validators: true", "", "Byzantine faults require `validators: true`"),
        ("nodes: 4", "nodes: 3", "at least 4 nodes"),
        ("  store:", "  # store:", "`validators` requires"),
        ("burst: 2", "unkeyed_every: 2", "session `dominant`: with `validators`"),
        ("max_count: 12", "max_count: 0", "random_byzantine_faults.max_count"),
    ] {
        let error = Scenario::from_yaml(&BYZANTINE.replace(from, to)).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

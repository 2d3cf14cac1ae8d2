//! Simulations of validator clusters in which some nodes are Byzantine.
//!
//! A cluster of n nodes tolerates (n − 1) / 3 of them: one of four, or two of seven.

use std::collections::BTreeSet;
use std::time::Duration;

use weir_policy::ids::SystemVersion;
use weir_policy::invariants::Invariant;
use weir_protocol::stream::frame::FrameBody;
use weir_runtime::event::Event;
use weir_runtime::moment::Moment;
use weir_runtime::recorder::Record;
use weir_runtime::seeded_bug::SeededBug;
use weir_simulation::runner::{self, RunOutcome};
use weir_simulation::scenario::Scenario;
use weir_simulation::scenario::faults::FaultKind;
use weir_simulation::trace::TraceEntry;

use super::{frames_of, run};
use crate::support::simulation::BYZANTINE;

/// The seed of the runs with explicit faults. The times of some faults depend on it.
const SEED: u64 = 1;

/// The certificates that the final check obtains: a routine one and a fresh one for each of the two
/// sessions.
const IDLE_CERTIFICATES: usize = 4;

/// A scenario like [`BYZANTINE`], with explicit faults instead of random ones. At first, node 0 owns
/// the session `grid`, and node 2 owns `dominant`.
struct Cluster<'a> {
    nodes: u16,
    /// Each Byzantine node, with the kind of fault that it commits during the whole run.
    byzantine: &'a [(u16, &'a str)],
    /// The YAML of further faults. By default, a fault affects node 0, and a node that crashes
    /// restarts at once.
    faults: &'a [&'a str],
    grid_updates: u32,
    grid_interval_ms: u32,
}

const HONEST_CLUSTER: Cluster<'static> =
    Cluster { nodes: 4, byzantine: &[], faults: &[], grid_updates: 12, grid_interval_ms: 70 };

impl Cluster<'_> {
    fn to_yaml(&self) -> String {
        let mut faults = vec![];
        for (node, kind) in self.byzantine {
            faults.push(format!("{{ node: {node}, kind: {kind}, at: 0 s, duration: 60 s }}"));
        }
        for fault in self.faults {
            faults.push(fault.to_string());
        }
        let faults = faults.join(", ");

        let Self { nodes, grid_updates, grid_interval_ms, .. } = self;
        format!(
            "
name: Byzantine nodes cannot certify false results
time_limit: 60 s
nodes: {nodes}
validators: true
node:
  workers: 1
  heavy_workers: 1
  picoseconds_per_nonzero: 100000
  store: {{ durability: sync, latency: 500us, lease: 300 ms }}
sessions:
  - name: grid
    system: {{ kind: resistor_grid, side: 3 }}
    costs: {{ starts_at: 20 ms, every: {grid_interval_ms} ms, closed_loop: true, updates: {grid_updates}, costs: 1, entries: 2 }}
    client: {{ reconnects_after: 20 ms }}
  - name: dominant
    node: 2
    system: {{ kind: diagonally_dominant, unknowns: 8, nonzeros: 24 }}
    costs: {{ starts_at: 30 ms, every: 140 ms, closed_loop: true, updates: 12, costs: 2, burst: 2, hot_rows: 2 }}
    client: {{ opens_at: 2 ms, reconnects_after: 20 ms, load_balanced: true }}
faults: [{faults}]
"
        )
    }

    fn run(&self) -> RunOutcome {
        run(&self.to_yaml(), SEED)
    }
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

/// Asserts that `NoFalseCertificates` was violated, with a message that contains `detail`.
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
    let mut node_counts = BTreeSet::new();

    // In the run with seed 33, a node proposes a stale epoch.
    for seed in (1..=24).chain([33]) {
        let outcome = runner::run(&scenario, seed).unwrap();
        assert_eq!(outcome.findings.violations, [], "seed {seed}");
        let byzantine_nodes =
            (0..7).filter(|node| outcome.trace.contains(&format!("byzantine/node-{node}")));
        node_counts.insert((scenario.instantiate(seed).nodes, byzantine_nodes.count()));
        injected.extend(outcome.faults.into_keys().filter(|kind| kind.is_byzantine()));
        checked.extend(outcome.findings.check_counts.into_keys());
    }

    assert_eq!(injected, FaultKind::BYZANTINE.into());
    // One Byzantine node of four has occurred, and two of seven.
    assert!(node_counts.is_superset(&[(4, 1), (7, 2)].into()), "{node_counts:?}");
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
        let outcome = Cluster { byzantine: &[(0, fault)], ..HONEST_CLUSTER }.run();
        assert_eq!(outcome.findings.violations, [], "{fault}");
        assert!(outcome.faults.keys().any(|kind| kind.as_str() == fault), "{fault}");
        assert_eq!(
            outcome.trace.matches("idle session certified").count(),
            IDLE_CERTIFICATES,
            "{fault}"
        );
        assert_eq!(exposed_validators(&outcome), expected, "{fault}");
    }
}

#[test]
fn false_solution_gets_no_quorum_despite_collusion() {
    let cluster = Cluster {
        nodes: 7,
        byzantine: &[(1, "false_verdict")],
        faults: &["{ kind: false_solution, at: 0 s, duration: 500 ms }"],
        ..HONEST_CLUSTER
    };
    let outcome = cluster.run();
    assert_eq!(outcome.findings.violations, []);
    assert!(outcome.trace.contains("false_verdict instead of Refuted"), "{}", outcome.trace);
    assert_eq!(exposed_validators(&outcome), ["node-0", "node-1"]);
}

/// A validator's ledger records what it has signed. Each case restarts a validator, and must violate
/// an invariant only with the bug that skips the ledger.
#[test]
fn ledger_rejects_second_system_and_stale_epoch_after_crash() {
    let second_system = Cluster {
        faults: &[
            "{ node: 2, kind: crash, at: 150 ms }",
            "{ kind: double_proposal, at: 200 ms, duration: 200 ms }",
        ],
        ..HONEST_CLUSTER
    };
    // The crash of its owner starts a new epoch of `dominant`.
    let stale_epoch = Cluster {
        byzantine: &[(0, "stale_epoch")],
        faults: &["{ node: 2, kind: crash, at: 100 ms }", "{ node: 3, kind: crash, at: 500 ms }"],
        ..HONEST_CLUSTER
    };

    for (cluster, detail) in
        [(second_system, "two different systems"), (stale_epoch, "a stale epoch")]
    {
        let scenario = Scenario::from_yaml(&cluster.to_yaml()).unwrap();
        assert_eq!(runner::run(&scenario, SEED).unwrap().findings.violations, []);

        let without_ledger = runner::run_with_bug(&scenario, SEED, Some(SeededBug::SkipsLedger));
        assert_violation(&without_ledger.unwrap(), detail);
    }
}

#[test]
fn checker_reports_violations_with_two_byzantine_nodes_of_four() {
    let lying = Cluster { byzantine: &[(0, "equivocation"), (1, "stale_epoch")], ..HONEST_CLUSTER };
    assert_violation(&lying.run(), "two different systems were certified");

    let silent =
        Cluster { byzantine: &[(0, "withheld_votes"), (1, "withheld_votes")], ..HONEST_CLUSTER };
    assert_violation(&silent.run(), "has no certificate");
}

/// Asserts that a session missed its quorum and began a new epoch, and that each of the two sessions
/// still got two certificates while idle.
#[track_caller]
fn assert_certified_in_new_epoch(outcome: &RunOutcome) {
    let RunOutcome { findings, trace, .. } = outcome;
    assert_eq!(findings.violations, []);
    let (_, after_missed_quorum) = trace.split_once("quorum_missed").unwrap();
    assert!(after_missed_quorum.contains("session_evicted grid"), "{trace}");
    assert_eq!(trace.matches("idle session certified").count(), IDLE_CERTIFICATES, "{trace}");
}

#[test]
fn session_is_certified_in_new_epoch_after_owner_equivocates() {
    let cluster = Cluster {
        faults: &["{ kind: equivocation, at: 0 s, duration: 2 s }"],
        grid_updates: 7,
        ..HONEST_CLUSTER
    };
    assert_certified_in_new_epoch(&cluster.run());
}

/// The owner of `grid` crashes. The store's primary fails at a time at which its replica lacks the
/// takeover, and the new owner crashes 0.1 ms later.
#[test]
fn session_is_certified_in_new_epoch_after_store_loses_takeover() {
    let cluster = Cluster {
        faults: &[
            "{ at: 200 ms, kind: crash }",
            "{ at: 290 ms, kind: primary_fails }",
            "{ at: 290100us, kind: crash }",
        ],
        grid_interval_ms: 20,
        ..HONEST_CLUSTER
    };
    let unsafe_store = cluster.to_yaml().replace("store: {", "store: { replicas: 0,");
    assert_certified_in_new_epoch(&run(&unsafe_store, SEED));
}

/// The update waits for a checkpoint. The worker panics while the session is publishing votes, and
/// the checkpoint then turns out to be lost. The times serve only to produce that order of events.
#[test]
fn update_gets_reply_when_store_fails_after_session_ends() {
    let cluster = Cluster {
        faults: &[
            "{ at: 377 ms, kind: store_loses_all }",
            "{ at: 613 ms, kind: store_loses_all }",
            "{ at: 804 ms, kind: store_loses_all }",
            "{ at: 904 ms, kind: store_loses_all }",
            "{ at: 255 ms, kind: store_down, node: 0, duration: 248 ms }",
            "{ at: 742 ms, kind: worker_panic }",
        ],
        ..HONEST_CLUSTER
    };
    assert_eq!(cluster.run().findings.violations, []);
}

#[test]
fn scenario_with_uncheckable_certificates_is_rejected() {
    for (valid_yaml, invalid_yaml, expected) in [
        ("validators: true", "", "Byzantine faults require `validators: true`"),
        ("nodes: 4", "nodes: 3", "at least 4 nodes"),
        ("  store:", "  # store:", "`validators` requires"),
        ("burst: 2", "unkeyed_every: 2", "session `dominant`: with `validators`"),
        ("max_count: 12", "max_count: 0", "random_byzantine_faults.max_count"),
    ] {
        let text = BYZANTINE.replace(valid_yaml, invalid_yaml);
        let error = Scenario::from_yaml(&text).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

/// The owner cannot write from 1 s to 3 s, and solves an update at 1.5 s.
#[test]
fn version_is_certified_only_once_it_is_durable() {
    for fault in ["store_down", "store_hangs"] {
        let scenario = format!(
            "
name: A certificate waits for the store
time_limit: 60 s
nodes: 4
validators: true
node: {{ store: {{ latency: 500us, lease: 20 s }} }}
sessions:
  - name: grid
    system: {{ kind: resistor_grid, side: 3 }}
    costs: {{ starts_at: 1500 ms, every: 1 s, updates: 1, costs: 1 }}
    client: {{ reconnects_after: 20 ms }}
faults: [{{ at: 1 s, kind: {fault}, node: 0, duration: 2 s }}]
"
        );
        let outcome = run(&scenario, SEED);
        assert_eq!(outcome.findings.violations, []);

        // A certified session signals convergence when the vote is over.
        let (certified_at, _) = frames_of(&outcome.trace, "grid")
            .find(|(_, frame)| {
                matches!(&frame.body, FrameBody::ConvergenceSignal(signal)
                        if signal.settled_version == Some(SystemVersion(1)))
            })
            .unwrap();
        let elapsed = certified_at.since(Moment::default());
        assert!(elapsed >= Duration::from_secs(3), "{fault}: {elapsed:?}");
    }
}

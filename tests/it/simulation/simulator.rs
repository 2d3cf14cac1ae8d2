//! The simulator itself: its determinism, its clock, its findings and the shipped scenarios.

use std::collections::BTreeSet;
use std::time::Duration;

use weir_policy::invariants::Invariant;
use weir_runtime::event::Event;
use weir_runtime::moment::Moment;
use weir_simulation::scenario::{Scenario, StorePlan};
use weir_simulation::trace::TraceLog;

use super::{CLIENT_DISCONNECT, CRASH, DRIFT_SEED, events_of, run, session_end};
use crate::support::simulation::{HEARTBEATS, shipped_scenarios, weir};
use crate::support::sweep::sample_or_full;

const ADVERSARIAL_UPDATES: &str =
    include_str!("../../../scenarios/storms/adversarial_updates.yaml");

#[test]
fn trace_is_determined_by_seed() {
    let traces = [7, 7, 8].map(|seed| run(CLIENT_DISCONNECT, seed).trace);
    assert_eq!(traces[0], traces[1]);
    assert_ne!(traces[0], traces[2]);
}

#[test]
fn trace_is_identical_across_threads() {
    let baseline = run(CLIENT_DISCONNECT, 3).trace;
    let traces: Vec<TraceLog> = std::thread::scope(|threads| {
        let handles: Vec<_> =
            (0..3).map(|_| threads.spawn(|| run(CLIENT_DISCONNECT, 3).trace)).collect();
        handles.into_iter().map(|handle| handle.join().unwrap()).collect()
    });
    assert!(traces.iter().all(|trace| *trace == baseline));
}

#[test]
fn work_takes_simulated_time() {
    let slower =
        CLIENT_DISCONNECT.replace("workers: 1", "workers: 1\n  picoseconds_per_nonzero: 35000");
    let end_time = |text| session_end(&run(text, 1).trace, "patient").at.nanoseconds();
    let fast = end_time(CLIENT_DISCONNECT);
    let slow = end_time(&slower);
    assert!(slow > 3 * fast, "slow run: {slow} ns, fast run: {fast} ns");
}

#[test]
fn run_reports_unserved_clients_at_time_limit() {
    let short_limit = CLIENT_DISCONNECT.replace("time_limit: 2 s", "time_limit: 3 ms");
    let outcome = run(&short_limit, 1);
    assert_eq!((outcome.clients_done, outcome.clients), (1, 2));
    let unserved = outcome.findings.violations.iter();
    let unserved = unserved.filter(|violation| violation.invariant == Invariant::ClientsAreServed);
    assert_eq!(
        unserved.map(|violation| violation.source.as_str()).collect::<Vec<_>>(),
        ["client/hasty"]
    );
}

#[test]
fn unmet_expectation_is_a_violation() {
    let text = HEARTBEATS.replace("at: 60 s, kind: store_down", "at: 90 s, kind: store_down");
    let violated =
        run(&text, 1).findings.violations.into_iter().map(|violation| violation.invariant);
    assert_eq!(violated.collect::<BTreeSet<_>>(), [Invariant::ExpectationsAreMet].into());
}

#[test]
fn updates_arrive_in_bursts() {
    let trace = run(ADVERSARIAL_UPDATES, 1).trace;
    let accepted = events_of(&trace, "grid")
        .filter(|record| matches!(record.event, Event::CostsAccepted { .. }));
    let times: Vec<Moment> = accepted.map(|record| record.at).collect();
    // Each burst ends long before the next one starts.
    let is_pause = |pair: &&[Moment]| pair[1].since(pair[0]) >= Duration::from_millis(5);
    let pauses = times.windows(2).filter(is_pause).count();
    assert!((5..=7).contains(&pauses), "{pauses} pauses");
}

#[test]
fn shipped_scenarios_pass_and_are_deterministic() {
    let mut files = shipped_scenarios();
    // These have tests of their own.
    files.retain(|path| !path.parent().unwrap().ends_with("protocols"));
    // The full load takes minutes in a debug build. `storms/load.yaml` is its sample.
    files.retain(|path| sample_or_full(!path.parent().unwrap().ends_with("capacity"), true));
    assert!(files.len() >= 15, "{files:?}");

    for (index, path) in files.into_iter().enumerate() {
        let text = std::fs::read_to_string(&path).unwrap();
        let stem = path.file_stem().unwrap().to_str().unwrap();
        let seed = if stem == "drift" { DRIFT_SEED } else { 1 };
        let mut outcome = run(&text, seed);
        if sample_or_full(index % 4 == 0, true) {
            outcome = outcome.check_determinism(&run(&text, seed));
        }
        assert_eq!(outcome.findings.violations, [], "{stem}");
        assert_eq!(outcome.missed_objectives, [""; 0], "{stem}");
    }
}

#[test]
fn shipped_scenarios_match_json_schema() {
    let schema: serde_json::Value = serde_json::from_str(&Scenario::schema()).unwrap();
    let validator = jsonschema::validator_for(&schema).unwrap();
    let schema_errors = |text: &str| {
        let scenario: serde_json::Value = serde_saphyr::from_str(text).unwrap();
        validator.iter_errors(&scenario).map(|error| error.to_string()).collect::<Vec<_>>()
    };

    for file in shipped_scenarios() {
        let text = std::fs::read_to_string(&file).unwrap();
        assert_eq!(schema_errors(&text), [""; 0], "{}", file.display());
    }

    // An unknown field is rejected at the top level, in a fault and in a system.
    for line in ["time_limit: 20 s", "kind: crash", "side: 9"] {
        let text = CRASH.replacen(line, "nothing: 1", 1);
        assert!(!schema_errors(&text).is_empty(), "{line}");
    }
}

#[test]
fn simulated_store_has_the_default_lease_of_the_server() {
    let (_, help) = weir(&["serve", "--help"]);
    let (_, option) = help.split_once("--lease <").unwrap();
    let (_, default) = option.split_once("[default: ").unwrap();
    let (lease, _) = default.split_once(']').unwrap();

    let plan: StorePlan = serde_saphyr::from_str(&format!("lease: {lease}")).unwrap();
    assert_eq!(plan, StorePlan::default());
}

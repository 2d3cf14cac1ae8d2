//! What the clients of a simulation see during an outage, and the objectives that a scenario sets for it.

use std::fs;
use std::process::Command;
use std::time::Duration;

use weir_runtime::client_request::RequestOutcome;

use super::run;

const OUTAGE: &str = include_str!("../../../scenarios/store/outage.yaml");
const RECOVERY: &str = "{ recovery: 2500 ms }";

/// Runs `weir simulate`, and returns its exit code and its standard error.
fn simulate(text: &str) -> (Option<i32>, String) {
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("outage.yaml"), text).unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_weir"));
    command.args(["simulate", "outage.yaml", "--histograms", "outage.hlog"]);
    let output = command.current_dir(directory.path()).output().unwrap();
    (output.status.code(), String::from_utf8(output.stderr).unwrap())
}

#[test]
fn every_update_that_is_due_during_an_outage_waits_for_its_end() {
    let outcome = run(OUTAGE, 1);
    let updates = Vec::from_iter(outcome.requests.iter().filter(|request| request.is_update()));
    assert_eq!(updates.len(), 200);

    for (milliseconds, update) in (400..).zip(updates) {
        assert_eq!(update.due, Duration::from_millis(milliseconds));
        assert_eq!(update.ended > Duration::from_millis(2_500), milliseconds >= 500, "{update:?}");
    }
}

#[test]
fn updates_that_are_waiting_at_the_time_limit_are_unfinished() {
    let outcome = run(&OUTAGE.replace("time_limit: 60 s", "time_limit: 2 s"), 1);
    let is_unfinished = |outcome: &RequestOutcome| *outcome == RequestOutcome::Unfinished;
    let outcomes = outcome.requests.iter().map(|request| request.outcome);
    assert_eq!(outcomes.filter(is_unfinished).count(), 100);
    assert_eq!(outcome.missed_objectives.len(), 1);
}

#[test]
fn updates_are_due_while_their_session_cannot_be_opened() {
    let outcome =
        run(&OUTAGE.replace("at: 500 ms, kind: store_down", "at: 0 s, kind: store_down"), 1);
    let updates = Vec::from_iter(outcome.requests.iter().filter(|request| request.is_update()));
    assert_eq!(updates.len(), 200);
    assert!(updates.iter().all(|update| update.latency() > Duration::from_secs(1)), "{updates:?}");
}

#[test]
fn latency_includes_the_link_in_both_directions() {
    let text =
        OUTAGE.replace("nodes: 3", "nodes: 3\nlink: { latency_min: 50 ms, latency_max: 50 ms }");
    for text in [text.replace("every:", "closed_loop: true, every:"), text] {
        let outcome = run(&text, 1);
        let first = outcome.requests.iter().find(|request| request.is_update()).unwrap();
        assert!((100..102).contains(&first.latency().as_millis()), "{first:?}");
    }
}

#[test]
fn fault_after_the_end_of_the_run_is_reported() {
    let (_, text) = simulate(&OUTAGE.replace("at: 500 ms", "at: 50 s"));
    assert!(text.contains("warning: The run ended before the `store_down` at 50 s"), "{text}");
}

#[test]
fn outage_misses_all_objectives_of_cost_propagation() {
    let (code, text) = simulate(&OUTAGE.replace("updates: 200", "updates: 300"));
    assert_eq!(code, Some(0), "{text}");

    let row = |title| text.lines().find(|line| line.contains(title)).unwrap();
    assert_eq!(row("Cost propagation").matches("MISSED").count(), 3, "{text}");
    assert!(row("Initial connection").ends_with("not enough samples"), "{text}");
    assert!(text.contains("in simulated time"), "{text}");
}

#[test]
fn each_kind_of_objective_decides_the_result() {
    for (objective, is_met) in [
        ("{ recovery: 2 s }", false),
        ("{ availability: 50 }", true),
        ("{ availability: 51 }", false),
        ("{ latency: 2 ms, percentile: 50 }", true),
        ("{ latency: 1 s, percentile: 51, session: grid }", false),
        ("{ latency: 2 ms, operation: initial_connection }", true),
        ("{ latency: 1 h, operation: swarm_consensus }", false),
    ] {
        let outcome = run(&OUTAGE.replace(RECOVERY, objective), 1);
        assert_eq!(outcome.has_passed(), is_met, "{objective}: {:?}", outcome.missed_objectives);
    }
    assert_eq!(simulate(&OUTAGE.replace(RECOVERY, "{ availability: 99.9 }")).0, Some(1));
}

#[test]
fn error_begins_with_the_file_and_the_line() {
    let (code, text) = simulate(&OUTAGE.replace("nodes: 3", "nodess: 3"));
    assert_eq!(code, Some(2));
    assert_eq!(text, "error: outage.yaml:5: unknown field `nodess`; did you mean `nodes`?\n");
}

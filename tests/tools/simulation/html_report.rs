//! The HTML report of a simulation, as Chromium shows it.

use std::fs;

use serde_json::{Value, json};
use weir_simulation::scenario::Scenario;

use crate::http::browser::run_script;
use crate::support::simulation::{SCENARIOS, weir};

/// Simulates with `options`, expecting the exit code `code`, and returns what the report shows.
fn report(text: &str, options: &[&str], code: i32) -> Value {
    let directory = tempfile::tempdir().unwrap();
    let [scenario, page] =
        ["s.yaml", "r.html"].map(|name| format!("{}/{name}", directory.path().display()));
    fs::write(&scenario, text).unwrap();
    assert_eq!(
        weir(&[&["simulate", &scenario, "--report", &page], options].concat()).0,
        Some(code)
    );
    let shown = run_script("report.mjs", &[&page]);
    assert_eq!(shown["problems"], json!([]));
    shown["reports"][0].clone()
}

fn contains(value: &Value, text: &str) -> bool {
    value.to_string().contains(text)
}

#[test]
fn byzantine_report_shows_nodes_votes_and_lies() {
    let text = fs::read_to_string(format!("{SCENARIOS}/protocols/byzantine_validator.yaml"));
    let hostile =
        text.unwrap().replace("name: A certificate", "name: </script><img src=x> /*SCRIPT*/");
    let crash =
        hostile.replace("faults:\n", "faults:\n  - { at: 2100 ms, kind: crash, duration: 1 s }\n");
    let shown =
        report(&(crash + "expect: [{ source: node-0, event: restarted, by: 4 s }]"), &[], 0);
    assert_eq!(shown["lanes"], json!(["node-0", "node-1 (Byzantine)", "node-2", "node-3"]));
    for text in ["Owns grid", "Injected fault", "Takeover", "Vote", "Certificate", "Lie"] {
        assert!(contains(&shown["legend"], text), "{text}: {shown}");
    }
    for text in [
        "<img src=x>",
        "invariants held",
        "crash on node-0",
        "took over grid",
        "node-1 was Byzantine",
    ] {
        assert!(contains(&shown["overview"], text), "{text}: {shown}");
    }
    assert!(contains(&shown["invariants"], "quorums-are-valid"), "{shown}");
    assert!(!contains(&shown["invariants"], "false-reports-are-masked"), "{shown}");
}

#[test]
fn report_shows_an_outage_in_its_headline_and_on_its_timeline() {
    let text = fs::read_to_string(format!("{SCENARIOS}/store/outage.yaml")).unwrap();
    let shown = report(&text, &[], 0);
    for text in ["All invariants held", "50.2", "limits missed", "longest recovery took 2."] {
        assert!(contains(&shown["overview"], text), "{text}: {shown}");
    }
    for title in ["Updates per second", "Backlog", "Cost propagation"] {
        assert!(contains(&shown["charts"], title), "{title}: {shown}");
    }
    assert_eq!(shown["latePeriods"], 1);
}

#[test]
fn report_shows_a_storm_and_a_missed_objective() {
    let text = fs::read_to_string(format!("{SCENARIOS}/storms/storm_and_crash.yaml")).unwrap();
    let shown = report(&text.replace("recovery: 1 s", "recovery: 100 ms"), &[], 1);
    assert_eq!(shown["lanes"], json!(["node-0", "node-1", "node-2", "clients"]));
    for text in ["cost storm from clients", "3,000 updates offered", "expected at most 100 ms"] {
        assert!(contains(&shown["overview"], text), "{text}: {shown}");
    }
}

#[test]
fn report_of_a_seeded_bug_names_the_node_and_shows_the_minimized_run() {
    let text = fs::read_to_string(format!("{SCENARIOS}/randomized/mixed_faults.yaml")).unwrap();
    let text = text.replace("durability: interval", "durability: sync");
    // Sessions that compete for a core change each other's timing, so the minimizer would need them all.
    let text = text.replace("node:\n", "node:\n  cores: 64\n  cpu_costs: { factor: 0 }\n");
    let scenario = Scenario::from_yaml(&text).unwrap();
    let bug = Some(weir_runtime::seeded_bug::SeededBug::AcknowledgesTooEarly);
    let fails = |seed: &u64| {
        let outcome = weir_simulation::runner::run_with_bug(&scenario, *seed, bug).unwrap();
        !outcome.findings.violations.is_empty()
    };
    let seed = [22].into_iter().chain(1..=500).find(fails).unwrap().to_string();
    let shown = report(&text, &["--seed", &seed, "--bug", "acknowledges_too_early"], 1);
    for text in ["acknowledged-updates-survive", "after node-0 had acknowledged it as durable"] {
        assert!(contains(&shown["overview"], text), "{text}: {shown}");
    }
    assert!(contains(&shown["relevant"], "node-0 → client/"), "{shown}");
    let minimized = Scenario::from_yaml(shown["scenario"].as_str().unwrap()).unwrap();
    assert_eq!((minimized.sessions.len(), minimized.faults.len()), (1, 1));
}

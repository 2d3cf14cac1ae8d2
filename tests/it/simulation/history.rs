//! Histories under faults, and an exported one as the traffic of a scenario.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};
use weir_policy::invariants::Invariant;

use super::run;
use crate::support::http::history::RecordedLines;
use crate::support::http::process::Process;

const SCENARIO: &str = include_str!("history.yaml");

/// Simulates `history` with some seeds. Returns the exit code and the output.
fn simulate(folder: &Path, history: &str) -> (Option<i32>, String) {
    fs::write(folder.join("day.ndjson"), history).unwrap();
    fs::write(folder.join("day.yaml"), SCENARIO).unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_weir"));
    let output = command
        .args(["simulate", "day.yaml", "--seeds", "1..8"])
        .current_dir(folder)
        .output()
        .unwrap();
    (output.status.code(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

#[test]
fn exported_history_is_replayed_under_faults() {
    let folder = tempfile::tempdir().unwrap();
    let server = Process::start(&["--store", folder.path().join("store").to_str().unwrap()]);
    let mut lines = RecordedLines::open(server.address, 11);
    for _ in 0..4 {
        lines.update(20);
        lines.replace();
    }
    let history = lines.session.history("");

    let (code, output) = simulate(folder.path(), &history);
    assert_eq!(code, Some(0), "{output}");

    let (code, output) = simulate(folder.path(), &format!("{history}{{}}\n"));
    assert!(code == Some(2) && output.contains("day.ndjson: line 86"), "{output}");

    let last: Value = history.lines().last().unwrap().parse().unwrap();
    let late = json!({"time": "2200-01-01T00:00:00Z", "system": last["system"]});
    let (code, output) = simulate(folder.path(), &format!("{history}{late}\n"));
    assert!(code == Some(2) && output.contains("raise `time_limit`"), "{output}");
}

#[test]
fn wrong_clock_expires_no_history() {
    // Each crash leads to a checkpoint. The first has a wrong clock, and the second a correct one.
    for kind in ["clock_ahead", "clock_behind"] {
        let scenario = format!(
            "
name: a clock is wrong by more than the period
time_limit: 60 s
node: {{ store: {{}} }}
sessions:
  - name: grid
    system: {{ kind: network, buses: 6 }}
    history: 60 s
    costs: {{ starts_at: 1 ms, every: 2 s, updates: 24, burst: 6, magnitude: 0.5 }}
faults:
  - {{ at: 1 s, kind: {kind}, duration: 3 s }}
  - {{ at: 3 s, kind: crash, duration: 100 ms }}
  - {{ at: 5 s, kind: crash, duration: 100 ms }}
"
        );
        let findings = run(&scenario, 1).findings;
        assert_eq!(findings.violations, [], "{kind}");
        assert!(findings.check_counts.contains_key(&Invariant::HistoryIsExact));
    }
}

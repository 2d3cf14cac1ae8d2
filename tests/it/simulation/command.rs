//! The command `weir simulate`: its output and its exit codes.

use std::path::Path;
use std::process::Command;

use super::{CLIENT_DISCONNECT, CRASH, run};

/// Runs `weir simulate SCENARIO --seed SEED`. Returns the exit code, standard output and standard
/// error.
fn weir_simulate(scenario: &Path, seed: &str) -> (Option<i32>, String, String) {
    let output = Command::new(env!("CARGO_BIN_EXE_weir"))
        .arg("simulate")
        .arg(scenario)
        .args(["--seed", seed])
        .output()
        .unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    (output.status.code(), text(output.stdout), text(output.stderr))
}

#[test]
fn simulate_command_reproduces_trace_exactly() {
    let shipped = Path::new(env!("CARGO_MANIFEST_DIR")).join("scenarios");
    let (code, trace, summary) =
        weir_simulate(&shipped.join("sessions/client_disconnect.yaml"), "1");
    assert_eq!(code, Some(0), "{summary}");
    assert!(summary.contains("2 of 2 clients finished"), "{summary}");
    assert_eq!(trace, *run(CLIENT_DISCONNECT, 1).trace);
}

#[test]
fn simulate_command_locates_scenario_errors() {
    let directory = tempfile::tempdir().unwrap();
    let invalid = directory.path().join("wrong.yaml");
    std::fs::write(&invalid, CLIENT_DISCONNECT.replace("side: 12", "sides: 12")).unwrap();
    let (code, trace, error) = weir_simulate(&invalid, "1");
    assert_eq!((code, trace.as_str()), (Some(2), ""));
    assert!(error.contains("wrong.yaml") && error.contains("sides"), "{error}");

    let (code, _, error) = weir_simulate(&directory.path().join("absent.yaml"), "1");
    assert_eq!(code, Some(2));
    assert!(error.contains("absent.yaml"), "{error}");
}

#[test]
fn simulate_command_sweeps_seeds_and_reports_failures() {
    let directory = tempfile::tempdir().unwrap();
    let sweep = |text: &str, seeds: &str| {
        let file = directory.path().join("scenario.yaml");
        std::fs::write(&file, text).unwrap();
        let output = Command::new(env!("CARGO_BIN_EXE_weir"))
            .arg("simulate")
            .arg(&file)
            .args(["--seeds", seeds])
            .current_dir(directory.path())
            .output()
            .unwrap();
        (output.status.code(), String::from_utf8(output.stdout).unwrap())
    };

    let (code, stdout) = sweep(CRASH, "1..4");
    assert_eq!(code, Some(0), "{stdout}");
    assert!(stdout.contains("4 runs") && stdout.contains("updates-apply-once"), "{stdout}");
    // Each of the four runs has two crashes.
    let crashes = stdout.lines().find(|line| line.trim().starts_with("crash")).unwrap();
    assert_eq!(crashes.split_whitespace().nth(1), Some("8"), "{stdout}");

    // A client that does not reconnect causes violations.
    let (code, stdout) = sweep(&CRASH.replace("client: { reconnects_after: 3 ms }", ""), "1..2");
    assert_eq!(code, Some(1), "{stdout}");
    assert!(stdout.contains("--seed 2"), "{stdout}");

    // The last client finishes before the restart, so that fault is never injected.
    let (code, stdout) = sweep(&CRASH.replace("at: 55 ms", "at: 15 s"), "1..1");
    assert_eq!(code, Some(1), "{stdout}");
    assert!(stdout.contains("faults never injected: restart"), "{stdout}");
}

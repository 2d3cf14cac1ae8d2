//! Deployment: the `SolverWorkflow` file, its Kubernetes manifests, and the probes. The tests with
//! a container engine and a Kubernetes API server are in `tests/deploy/`.

mod kubernetes;
mod probes;
mod workflow;

use std::process::{Command, Output};

const WORKFLOW: &str = include_str!("../../deploy/workflow.yaml");

/// Returns the command `weir`, without any environment variables.
fn weir() -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_weir"));
    command.env_clear();
    command
}

/// Runs `weir workflow` with `flags` on a file with this text.
fn run_workflow(text: &str, flags: &[&str]) -> Output {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("workflow.yaml"), text).unwrap();
    weir().current_dir(&dir).args(["workflow", "workflow.yaml"]).args(flags).output().unwrap()
}

#[track_caller]
fn stdout(output: Output) -> String {
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

/// Returns the example workflow with the first occurrence of each text replaced.
#[track_caller]
fn edited(edits: &[(&str, &str)]) -> String {
    edits.iter().fold(WORKFLOW.to_owned(), |text, (old, new)| {
        assert!(text.contains(old), "{old}");
        text.replacen(old, new, 1)
    })
}

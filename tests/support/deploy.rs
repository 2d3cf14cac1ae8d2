//! Runs the commands that deploy and probe a server.

use std::net::SocketAddr;
use std::process::{Command, Output};

pub(crate) const WORKFLOW: &str = include_str!("../../deploy/workflow.yaml");

/// Returns the command `weir`, without any environment variables but that of a coverage run.
pub(crate) fn weir() -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_weir"));
    command.env_clear();
    if let Some(profile) = std::env::var_os("LLVM_PROFILE_FILE") {
        command.env("LLVM_PROFILE_FILE", profile);
    }
    command
}

/// Runs `weir workflow` with `flags` on a file with this text.
pub(crate) fn run_workflow(text: &str, flags: &[&str]) -> Output {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("workflow.yaml"), text).unwrap();
    weir().current_dir(&dir).args(["workflow", "workflow.yaml"]).args(flags).output().unwrap()
}

#[track_caller]
pub(crate) fn stdout(output: Output) -> String {
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

/// Returns the exit code and the output of `weir health`.
pub(crate) fn health(address: SocketAddr, variables: &[(&str, &str)]) -> (i32, String) {
    let bind = format!("0.0.0.0:{}", address.port());
    let output = weir()
        .arg("health")
        .env("WEIR_BIND", bind)
        .envs(variables.iter().copied())
        .output()
        .unwrap();
    (output.status.code().unwrap(), String::from_utf8(output.stdout).unwrap())
}

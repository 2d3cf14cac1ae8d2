//! Tests that commands exit normally when the reader of their output, such as `head`, closes the
//! pipe early.

use std::path::Path;
use std::process::{Command, Stdio};

/// Runs `weir ARGUMENTS` with a closed pipe as its standard output. Returns its standard error and
/// exit code.
fn run_with_closed_stdout(arguments: &[&str]) -> (String, Option<i32>) {
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    let output = Command::new(env!("CARGO_BIN_EXE_weir"))
        .args(arguments)
        .current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("scenarios"))
        .stdin(Stdio::null())
        .stdout(writer)
        .output()
        .unwrap();
    (String::from_utf8(output.stderr).unwrap(), output.status.code())
}

#[test]
fn commands_ignore_broken_pipe() {
    for arguments in [
        &["analyze", "systems/case9241pegase.mtx"][..],
        &["completions", "bash"],
        &["demo", "--side", "50"],
        &["generate", "poisson-2d", "--side", "9", "-o", "-"],
        &["replay", "node_isolated.yaml", "--seed", "1"],
        &["simulate", "node_isolated.yaml", "--seed", "1"],
        &["simulate", "heartbeats.yaml", "--seeds", "1..3"],
        &["solve", "systems/case9241pegase.mtx"],
    ] {
        let (stderr, code) = run_with_closed_stdout(arguments);
        assert_eq!(code, Some(0), "{arguments:?}: {stderr}");
        assert!(!stderr.contains("panicked"), "{arguments:?}: {stderr}");
    }
}

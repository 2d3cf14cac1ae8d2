//! Tests that commands exit normally when the reader of their output, such as `head`, closes the
//! pipe early, and that they report any other failure to write it.

use std::path::Path;
use std::process::{Command, Stdio};

/// Runs `weir ARGUMENTS` with this standard output. Returns its standard error and exit code.
fn run(arguments: &[&str], writer: impl Into<Stdio>) -> (String, Option<i32>) {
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
fn commands_ignore_broken_pipe_and_report_full_disk() {
    for arguments in [
        &["analyze", "systems/case9241pegase.mtx"][..],
        &["completions", "bash"],
        &["demo"],
        &["generate", "poisson-2d", "--side", "9", "-o", "-"],
        &["replay", "cluster/node_isolated.yaml", "--seed", "1"],
        &["simulate", "cluster/node_isolated.yaml", "--seed", "1"],
        &["simulate", "cluster/heartbeats.yaml", "--seeds", "1..3"],
        &["solve", "systems/case300.mtx", "--json"],
        &["solve", "systems/case9241pegase.mtx"],
    ] {
        if cfg!(target_os = "linux") {
            let (stderr, code) = run(arguments, std::fs::File::create("/dev/full").unwrap());
            assert_eq!(code, Some(2), "{arguments:?}: {stderr}");
        }

        let (reader, broken_pipe) = std::io::pipe().unwrap();
        drop(reader);
        let (stderr, code) = run(arguments, broken_pipe);
        assert_eq!(code, Some(0), "{arguments:?}: {stderr}");
        assert!(!stderr.contains("panicked"), "{arguments:?}: {stderr}");
    }
}

//! End-to-end tests of `weir cluster` and of the example commands that it prints.

use std::io::{BufRead, BufReader};
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::{Command, Stdio};

use rustix::process::Signal;

use crate::support::http::process::Process;
use crate::support::redis::Redis;

/// Starts `weir cluster`. Returns the process and its output up to the point where it waits for
/// Ctrl-C.
fn start(arguments: &[&str]) -> (Process, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_weir"));
    command.args(["cluster", "--port", "0", "--lease", "300ms"]).args(arguments);
    let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let mut stdout = String::new();
    while !stdout.contains("Ctrl-C") {
        stdout +=
            &lines.next().expect("the cluster prints its instructions before exiting").unwrap();
        stdout.push('\n');
    }
    (Process::from_child(child), stdout)
}

#[test]
fn printed_commands_read_the_session_from_every_surviving_node() {
    let (mut cluster, stdout) = start(&[]);
    assert!(
        stdout.starts_with("Started a cluster on a shared Redis store (nodes: 3):\n"),
        "{stdout}"
    );
    let commands: Vec<&str> =
        stdout.lines().filter(|line| line.starts_with("  ")).skip(3).collect();
    let script = format!("set -e\n{}", commands.join("\n"));
    let output = Command::new("sh").args(["-c", &script]).output().unwrap();
    let responses = String::from_utf8(output.stdout).unwrap();
    assert_eq!(responses.matches("\"x\":[0.0909").count(), 2, "{stdout}\n{responses}");
    cluster.signal(Signal::INT);
    assert_eq!(cluster.wait().unwrap().code(), Some(0));
}

#[test]
fn cluster_uses_given_redis_and_reports_startup_errors() {
    let redis = Redis::start();
    let (_cluster, printed) = start(&["--nodes", "2", "--store", &redis.address()]);
    assert!(
        printed.starts_with("Started a cluster on a shared Redis store (nodes: 2):\n"),
        "{printed}"
    );
    // A `PATH` without `redis-server`.
    let directory = tempfile::tempdir().unwrap();
    for program in ["sh", "cat"] {
        symlink(Path::new("/bin").join(program), directory.path().join(program)).unwrap();
    }
    for (arguments, reason) in [
        (vec![], "apt-get install redis-server"),
        (vec!["--store", "redis://127.0.0.1:1"], "cannot open the store in Redis"),
    ] {
        let mut command = Command::new(env!("CARGO_BIN_EXE_weir"));
        command.args(["cluster", "--port", "0"]).args(arguments).env("PATH", directory.path());
        let output = command.output().unwrap();
        let printed = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(2), "{printed}");
        assert!(printed.contains(reason), "{printed}");
    }
}

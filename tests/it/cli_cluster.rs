//! `weir cluster` does what it says, and so do the commands that it prints.

use std::io::{BufRead, BufReader};
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::{Command, Stdio};

use crate::http::process::Process;
use crate::storage::Redis;

/// All that it prints until it waits, and the process.
fn start(arguments: &[&str]) -> (Process, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_weir"));
    command.args(["cluster", "--port", "0", "--lease", "300ms"]).args(arguments);
    let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let mut said = String::new();
    while !said.contains("Ctrl-C") {
        said += &lines.next().expect("it goes on").unwrap();
        said.push('\n');
    }
    (Process::of(child), said)
}

#[test]
fn a_cluster_starts_and_its_commands_show_a_session_at_every_server_that_is_left() {
    let (mut cluster, said) = start(&[]);
    assert!(said.starts_with("3 servers share a Redis:\n"), "{said}");
    let commands: Vec<&str> = said.lines().filter(|line| line.starts_with("  ")).skip(3).collect();
    let script = format!("set -e\n{}", commands.join("\n"));
    let output = Command::new("sh").args(["-c", &script]).output().unwrap();
    let answer = String::from_utf8(output.stdout).unwrap();
    assert_eq!(answer.matches("\"x\":[0.0909").count(), 2, "{said}\n{answer}");
    cluster.signal("-INT");
    assert_eq!(cluster.wait().unwrap().code(), Some(0));
}

#[test]
fn a_cluster_uses_the_redis_that_is_named_and_says_why_it_cannot_start() {
    let redis = Redis::start();
    let (_cluster, said) = start(&["--nodes", "2", "--store", &redis.address()]);
    assert!(said.starts_with("2 servers share a Redis:\n"), "{said}");
    // A machine without a Redis.
    let folder = tempfile::tempdir().unwrap();
    for program in ["sh", "cat"] {
        symlink(Path::new("/bin").join(program), folder.path().join(program)).unwrap();
    }
    for (arguments, reason) in [
        (vec![], "apt-get install redis-server"),
        (vec!["--store", "redis://127.0.0.1:1"], "sessions cannot be kept in that Redis"),
    ] {
        let mut command = Command::new(env!("CARGO_BIN_EXE_weir"));
        command.args(["cluster", "--port", "0"]).args(arguments).env("PATH", folder.path());
        let output = command.output().unwrap();
        let said = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(2), "{said}");
        assert!(said.contains(reason), "{said}");
    }
}

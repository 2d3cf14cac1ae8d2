//! Tests of backups on standard output and standard input.

use std::fs;
use std::io::{Write, pipe};
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Output, Stdio};

use crate::support::http::backup::{GRID, command, create, session_count};
use crate::support::http::process::Process;
use crate::support::http::server::TestServer;
use crate::support::http::systems::IDENTITY;

fn back_up(server: SocketAddr) -> Output {
    let dir = tempfile::tempdir().unwrap();
    let output = command("backup", Path::new("-"), server).current_dir(&dir).output().unwrap();
    assert_eq!(fs::read_dir(&dir).unwrap().count(), 0);
    output
}

/// Pipes `backup` to `weir restore`, which reads it as `path`, and returns the exit code.
fn restore(path: &str, backup: &[u8], server: SocketAddr) -> Option<i32> {
    let mut command = command("restore", Path::new(path), server);
    let mut child = command.stdin(Stdio::piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(backup).unwrap();
    child.wait().unwrap().code()
}

#[test]
fn backup_is_restored_from_a_pipe_only_if_it_is_whole() {
    let source = TestServer::start();
    create(source.address, "", GRID);
    create(source.address, "", IDENTITY);
    let output = back_up(source.address);
    assert!(output.status.success(), "{output:?}");
    let backup = output.stdout;
    for path in ["-", "/dev/stdin"] {
        let target = TestServer::start();
        assert_eq!(restore(path, &backup[..backup.len() - 8], target.address), Some(2));
        assert_eq!(session_count(target.address), 0);
        assert_eq!(restore(path, &backup, target.address), Some(0));
        assert_eq!(session_count(target.address), 2);
    }
}

#[test]
fn failed_backup_on_standard_output_cannot_be_restored() {
    let dir = tempfile::tempdir().unwrap();
    let source = Process::start(&["--store", dir.path().to_str().unwrap()]);
    create(source.address, "", IDENTITY);
    fs::write(dir.path().join("00000000-0000-8000-8000-000000000001"), [1; 100]).unwrap();
    let output = back_up(source.address);
    assert_eq!(output.status.code(), Some(1));
    let target = TestServer::start();
    assert_eq!(restore("-", &output.stdout, target.address), Some(2));
    assert_eq!(session_count(target.address), 0);
}

#[test]
fn backup_into_a_closed_pipe_fails() {
    let source = TestServer::start();
    let dir = tempfile::tempdir().unwrap();
    let (_, writer) = pipe().unwrap();
    let mut backup = command("backup", Path::new("-"), source.address);
    assert_eq!(backup.current_dir(&dir).stdout(writer).status().unwrap().code(), Some(2));
}

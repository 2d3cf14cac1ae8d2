//! Tests of `weir serve --restore`.

use std::fs;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::{Command, Stdio};

use rustix::process::Signal;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::SUCCESS;
use crate::support::http::backup::{create, delete, read, run, session_count, update};
use crate::support::http::client::get;
use crate::support::http::process::Process;
use crate::support::http::server::TestServer;
use crate::support::wait::eventually;

/// The request with which a start script creates the session `valve`. Its solution is 0.
const VALVE: &str =
    r#"{"session_id": "valve", "matrix": [[1]], "vector": [0], "options": {"live": true}}"#;

fn set_valve(server: SocketAddr, value: f64) {
    let costs = json!({ "indices": [0], "values": [value] });
    update(server, &json!({ "session_id": "valve", "set_costs": costs }));
}

fn read_valve(server: SocketAddr) -> Value {
    read(server, "/valve/solution?settled=1").json()["x"][0].take()
}

/// Returns a directory with the file `backup`, which has `valve` at x = 5 and an unnamed session.
fn back_up() -> TempDir {
    let source = TestServer::start();
    create(source.address, "", VALVE);
    set_valve(source.address, 5.0);
    create(source.address, "?live=true", r#"{"matrix": [[1]], "vector": [1]}"#);

    let directory = tempfile::tempdir().unwrap();
    run("backup", &directory.path().join("backup"), source.address, SUCCESS);
    directory
}

fn serve(directory: &TempDir, address: &str, backup: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_weir"));
    command.current_dir(directory);
    command.args(["serve", "--bind", address, "--store", "store", "--restore", backup]);
    command
}

fn start(directory: &TempDir) -> Process {
    Process::spawn_and_await_listening(&mut serve(directory, "127.0.0.1:0", "backup"))
}

fn stop(mut server: Process) {
    server.signal(Signal::TERM);
    assert!(server.wait().unwrap().success());
}

#[track_caller]
fn assert_does_not_start(directory: &TempDir, backup: &str) {
    let output = serve(directory, "127.0.0.1:0", backup).output().unwrap();
    assert_eq!(output.status.code(), Some(2), "{output:?}");
    assert!(output.stdout.is_empty(), "{output:?}");
    assert!(!String::from_utf8_lossy(&output.stderr).contains("Usage:"), "{output:?}");
}

#[test]
fn client_cannot_create_a_name_before_it_is_restored() {
    // The restore cannot finish before the backup is written to the server's standard input.
    let directory = back_up();
    let address = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let mut command = serve(&directory, &address.to_string(), "-");
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::null()).spawn().unwrap();
    let mut input = child.stdin.take().unwrap();
    let _server = Process::from_child(child);

    let mut script = eventually("the server listens", || TcpStream::connect(address).ok());
    let request = format!(
        "POST /api/v1/sessions HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\
         content-type: application/json\r\ncontent-length: {}\r\n\r\n{VALVE}",
        VALVE.len()
    );
    script.write_all(request.as_bytes()).unwrap();
    let health = get(address, "/health");
    assert_eq!(health.status, 503);
    assert_eq!(health.json()["status"], "restoring");

    input.write_all(&fs::read(directory.path().join("backup")).unwrap()).unwrap();
    drop(input);

    // 200 instead of 201: the request has found the restored session.
    let mut response = String::new();
    script.read_to_string(&mut response).unwrap();
    assert!(response.starts_with("HTTP/1.1 200"), "{response}");
    assert_eq!(read_valve(address), 5.0);
    assert_eq!(get(address, "/health").status, 200);
}

#[test]
fn restart_with_the_same_flag_resets_and_duplicates_nothing() {
    let directory = back_up();
    let first = start(&directory);
    set_valve(first.address, 7.0);
    stop(first);

    let second = start(&directory);
    assert_eq!(read_valve(second.address), 7.0);
    assert_eq!(session_count(second.address), 2);
}

#[test]
fn server_does_not_start_with_a_part_of_the_backup() {
    let directory = back_up();
    let server = start(&directory);
    assert!(delete(server.address, "valve") < 300);
    stop(server);

    assert_does_not_start(&directory, "backup");
}

#[test]
fn truncated_backup_leaves_the_store_empty() {
    let directory = back_up();
    let intact = fs::read(directory.path().join("backup")).unwrap();
    fs::write(directory.path().join("truncated"), &intact[..intact.len() - 1]).unwrap();
    assert_does_not_start(&directory, "truncated");

    let store = directory.path().join("store");
    let server = Process::start(&["--store", store.to_str().unwrap()]);
    assert_eq!(session_count(server.address), 0);
}

//! Shutting down: the built binary, a running stream, a signal.

use std::io::{BufRead, BufReader, Read};
use std::net::{SocketAddr, TcpStream};
use std::process::{Command, Stdio};
use std::sync::Barrier;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::http::client::{Response, get, post_json, try_post_json};
use crate::http::owner::is_relayed;
use crate::http::process::Process;
use crate::http::systems::{endless, poisson};

/// The signal of this `name` ends the process, and its streams before.
#[allow(clippy::disallowed_methods, reason = "the time that a process takes to end is the claim")]
pub fn check(mut process: Process, name: &str) {
    let address = process.address;
    let mut streams: Vec<_> = (0..3)
        .map(|_| {
            let mut frames = post_json(address, "/api/v1/solve-stream", &endless(20)).frames();
            assert_eq!(frames.next().unwrap()["type"], "session_opened");
            frames
        })
        .collect();
    process.signal(name);
    for frames in &mut streams {
        let last = frames.last().unwrap();
        assert_eq!((&last["type"], &last["reason"]), (&"end".into(), &"draining".into()), "{last}");
    }
    let streams_done = Instant::now();
    assert!(process.wait().unwrap().success(), "a drained server ends with code 0");
    let rest = streams_done.elapsed();
    assert!(rest < Duration::from_secs(2), "gone soon after its last stream, not after {rest:?}");
}

#[test]
fn sigterm_ends_every_stream_with_its_frame_and_then_the_process() {
    check(Process::start(&["--store", "none"]), "-TERM");
}

#[test]
fn sigint_does_the_same() {
    check(Process::start(&["--store", "none"]), "-INT");
}

#[test]
fn a_server_whose_log_nobody_reads_any_more_does_the_same() {
    check(Process::start_unread(&["--store", "none"]), "-TERM");
}

#[test]
fn a_draining_server_says_so_and_takes_nothing_new() {
    let mut process = Process::start(&["--drain-timeout", "20s", "--stall-timeout", "15s"]);
    let address = process.address;
    // A reader that takes nothing holds the drain up.
    let stalled = post_json(address, "/api/v1/solve-stream", &endless(50));
    let session = stalled.header("weir-session-id").unwrap().to_owned();
    loop {
        let status = get(address, &format!("/api/v1/status/{session}")).json();
        if status["iteration"].as_u64() >= Some(1_000) {
            break;
        }
    }
    process.signal("-TERM");
    let health = await_draining(address);
    assert_eq!(
        (&health["status"], &health["node"]["draining"]),
        (&"draining".into(), &true.into())
    );
    let refused = post_json(address, "/api/v1/solve-stream", &endless(2));
    assert_eq!((refused.status, refused.header("retry-after")), (503, Some("2")));
    assert_eq!(refused.json()["type"], "/problems/draining");
    let last = stalled.frames().last().unwrap();
    assert_eq!(last["reason"], "draining");
    assert!(process.wait().unwrap().success());
}

#[test]
fn who_changes_a_session_while_its_server_stops_is_told_to_come_back() {
    let folder = tempfile::tempdir().unwrap();
    let store = folder.path().join("store");
    // Behind a front, the owner keeps the session.
    let store = if is_relayed() { "none" } else { store.to_str().unwrap() };
    let mut process = Process::start(&["--store", store]);
    let address = process.address;
    // Large enough that its solve is mostly out.
    let system = poisson(150, "cg", json!({"live": true}));
    let opened = post_json(address, "/api/v1/sessions?wait_ms=20000", &system);
    let path = format!("{}/costs", opened.header("location").unwrap());
    let begun = Barrier::new(5);
    let said: Vec<Value> = std::thread::scope(|scope| {
        let senders: Vec<_> = (0..4)
            .map(|sender| {
                let change = json!({"delta_costs": {"indices": [1_000 * sender], "values": [0.1]}})
                    .to_string();
                let (path, begun) = (&path, &begun);
                scope.spawn(move || {
                    let send = || try_post_json(address, path, &change);
                    let first = send();
                    begun.wait();
                    std::iter::successors(first, |_| send()).collect::<Vec<_>>()
                })
            })
            .collect();
        begun.wait();
        process.signal("-TERM");
        senders.into_iter().flat_map(|sender| sender.join().unwrap()).collect()
    });
    assert!(process.wait().unwrap().success());
    for answer in said {
        let is_told = answer["status"] == "accepted" || answer["type"] == "/problems/draining";
        assert!(is_told, "{answer}");
    }
}

fn await_draining(address: std::net::SocketAddr) -> Value {
    loop {
        let health: Response = get(address, "/api/v1/health");
        if health.status == 503 {
            return health.json();
        }
    }
}

#[test]
fn a_duration_that_would_end_everything_at_once_is_refused() {
    let flags = [
        "--heartbeat",
        "--stall-timeout",
        "--max-session-duration",
        "--retention",
        "--drain-timeout",
    ];
    for flag in flags {
        let output = Command::new(env!("CARGO_BIN_EXE_weir"))
            // An address that nobody has: if the flag were taken, the server still would not start.
            .args(["serve", "--bind", "192.0.2.1:9", flag, "0s"])
            .output()
            .unwrap();
        let said = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(2), "{said}");
        assert!(said.contains(flag) && said.contains("expected at least"), "{said}");
    }
}

#[test]
fn a_store_at_an_address_that_holds_none_is_refused_and_makes_no_folder() {
    let folder = tempfile::tempdir().unwrap();
    let output = Command::new(env!("CARGO_BIN_EXE_weir"))
        .args(["serve", "--bind", "127.0.0.1:0", "--store", "http://store.example"])
        .current_dir(folder.path())
        .output()
        .unwrap();
    let said = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(2), "{said}");
    assert!(said.contains("http://store.example") && said.contains("redis://HOST"), "{said}");
    assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 0);
}

#[test]
fn a_log_filter_that_cannot_be_read_is_refused() {
    let output = Command::new(env!("CARGO_BIN_EXE_weir"))
        .args(["serve", "--bind", "192.0.2.1:9"])
        .env("WEIR_LOG", "info,weir=loud")
        .output()
        .unwrap();
    let said = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(2), "{said}");
    assert!(said.contains("WEIR_LOG=info,weir=loud cannot be read"), "{said}");
}

/// However the program ends that started it: here it is killed.
#[test]
fn a_server_ends_with_its_parent() {
    let script = "\"$0\" serve --port 0 --store none --parent $$ & wait";
    let mut parent = Command::new("sh")
        .args(["-c", script, env!("CARGO_BIN_EXE_weir")])
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut said = BufReader::new(parent.stdout.take().unwrap());
    let mut line = String::new();
    said.read_line(&mut line).unwrap();
    let address = line.trim().strip_prefix("weir listens on http://").unwrap();
    let address: SocketAddr = address.parse().unwrap();
    assert_eq!(get(address, "/api/v1/health").status, 200);
    parent.kill().unwrap();
    parent.wait().unwrap();
    // The server alone holds the other end now.
    said.read_to_string(&mut line).unwrap();
    assert!(TcpStream::connect(address).is_err(), "nobody listens at {address} any more");
}

#[test]
fn a_server_whose_address_is_taken_says_so_and_nothing_else() {
    let first = Process::start(&["--store", "none"]);
    let home = tempfile::tempdir().unwrap();
    let second = Command::new(env!("CARGO_BIN_EXE_weir"))
        .args(["serve", "--bind", &first.address.to_string()])
        .env("XDG_STATE_HOME", home.path())
        .output()
        .unwrap();
    let said = String::from_utf8(second.stderr).unwrap();
    assert_eq!(second.status.code(), Some(2));
    assert!(said.starts_with("weir: cannot listen on") && said.lines().count() == 2, "{said}");
}

//! Tests graceful shutdown and startup errors of the server binary.

use std::io::{BufRead, BufReader, Read};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Barrier;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use serde_json::{Value, json};

use crate::support::http::client::{get, post_json, try_post_json};
use crate::support::http::monitoring::{ADD_ONE, open};
use crate::support::http::owner::is_relayed;
use crate::support::http::process::Process;
use crate::support::http::systems::{long_running, poisson};
use crate::support::wait::eventually;

/// Checks that `signal` ends all streams with reason `draining`, and that the process then exits
/// promptly.
#[allow(
    clippy::disallowed_methods,
    reason = "the test measures how long the process takes to exit"
)]
pub(crate) fn check_drain(mut process: Process, signal: Signal) {
    let address = process.address;
    let mut streams: Vec<_> = (0..3)
        .map(|_| {
            let mut frames = post_json(address, "/api/v1/solve-stream", &long_running(20)).frames();
            assert_eq!(frames.next().unwrap()["type"], "session_opened");
            frames
        })
        .collect();
    process.signal(signal);
    for frames in &mut streams {
        let last = frames.last().unwrap();
        assert_eq!((&last["type"], &last["reason"]), (&"end".into(), &"draining".into()), "{last}");
    }
    let streams_done = Instant::now();
    assert!(process.wait().unwrap().success(), "a drained server exits with code 0");
    let exit_delay = streams_done.elapsed();
    assert!(
        exit_delay < Duration::from_secs(2),
        "the server exited {exit_delay:?} after its last stream ended"
    );
}

#[test]
fn sigterm_ends_every_stream_and_then_the_process() {
    check_drain(Process::start(&["--store", "none"]), Signal::TERM);
}

#[test]
fn sigint_ends_every_stream_and_then_the_process() {
    check_drain(Process::start(&["--store", "none"]), Signal::INT);
}

#[test]
fn server_drains_when_its_log_pipe_is_closed() {
    check_drain(Process::start_with_closed_stderr(&["--store", "none"]), Signal::TERM);
}

#[test]
fn draining_server_reports_it_and_rejects_new_sessions() {
    let mut process = Process::start(&["--drain-timeout", "20s", "--stall-timeout", "15s"]);
    let address = process.address;

    // A subscriber that does not read delays the drain for two seconds.
    let stalled = post_json(address, "/api/v1/solve-stream", &long_running(50));
    let session = stalled.header("weir-session-id").unwrap().to_owned();
    eventually("the solve reaches iteration 1,000", || {
        let status = get(address, &format!("/api/v1/status/{session}")).json();
        (status["iteration"].as_u64() >= Some(1_000)).then_some(())
    });

    let live =
        post_json(address, "/api/v1/solve-stream", &poisson(2, "cg", json!({ "live": true })));
    let stream = format!("/api/v1/sessions/{}/stream", live.header("weir-session-id").unwrap());

    process.signal(Signal::TERM);
    let health = await_draining(address);

    // The stream continues after a restart, so resuming it must not report that it is complete.
    let next = live.frames().last().unwrap()["sequence"].as_u64().unwrap() + 1;
    assert_eq!(get(address, &format!("{stream}?from_sequence={next}")).status, 503);
    assert_eq!(
        (&health["status"], &health["node"]["draining"]),
        (&"draining".into(), &true.into())
    );

    let response = post_json(address, "/api/v1/solve-stream", &long_running(2));
    assert_eq!((response.status, response.header("retry-after")), (503, Some("2")));
    assert_eq!(response.json()["type"], "/problems/draining");

    let last = stalled.frames().last().unwrap();
    assert_eq!(last["reason"], "draining");
    assert!(process.wait().unwrap().success());
}

#[test]
fn updates_during_shutdown_are_accepted_or_rejected_as_draining() {
    let dir = tempfile::tempdir().unwrap();
    let store = dir.path().join("store");
    // In relayed mode, the owner node persists the session.
    let store = if is_relayed() { "none" } else { store.to_str().unwrap() };
    let mut process = Process::start(&["--store", store]);
    let address = process.address;

    // Large enough that the solve is on a worker most of the time.
    let system = poisson(150, "cg", json!({"live": true}));
    let opened = post_json(address, "/api/v1/sessions?wait_ms=20000", &system);
    let path = format!("{}/costs", opened.header("location").unwrap());

    let barrier = Barrier::new(5);
    let responses: Vec<Value> = std::thread::scope(|scope| {
        let senders: Vec<_> = (0..4)
            .map(|sender| {
                let update = json!({"delta_costs": {"indices": [1_000 * sender], "values": [0.1]}})
                    .to_string();
                let path = &path;
                let barrier = &barrier;
                scope.spawn(move || {
                    let send = || try_post_json(address, path, &update);
                    let first = send();
                    barrier.wait();
                    std::iter::successors(first, |_| send()).collect::<Vec<_>>()
                })
            })
            .collect();
        barrier.wait();
        process.signal(Signal::TERM);
        senders.into_iter().flat_map(|sender| sender.join().unwrap()).collect()
    });

    assert!(process.wait().unwrap().success());
    for response in responses {
        let is_expected =
            response["status"] == "accepted" || response["type"] == "/problems/draining";
        assert!(is_expected, "{response}");
    }
}

/// Starts a server that acknowledges updates long before it writes them, after the shell commands
/// in `prelude`. Returns it with the path of a session whose update is pending.
fn start_with_pending_update(prelude: &str, store: &Path) -> (Process, String) {
    let store = ["--store", store.to_str().unwrap()];
    let durability = ["--durability", "interval", "--durability-interval", "4s"];
    let process = Process::start_with_shell_prelude(prelude, &[&store[..], &durability].concat());
    let session = open(process.address, "meter");
    let response = post_json(process.address, &format!("{session}/costs"), ADD_ONE).json();
    assert_eq!(response["durability"], "pending", "{response}");
    (process, session)
}

fn solution(address: SocketAddr, session: &str) -> Value {
    get(address, &format!("{session}/solution?settled=1")).json()["x"].take()
}

fn solution_after_restart(store: &Path, session: &str) -> Value {
    let successor = Process::start(&["--store", store.to_str().unwrap()]);
    solution(successor.address, session)
}

#[test]
fn hangup_persists_pending_updates_whatever_signal_follows() {
    for next in [Signal::HUP, Signal::TERM] {
        let store = tempfile::tempdir().unwrap();
        // As on a closed terminal, every write to the log fails.
        let (mut process, session) = start_with_pending_update("exec 2>/dev/full", store.path());
        let expected = solution(process.address, &session);

        process.signal(Signal::HUP);
        process.signal(next);
        assert_eq!(process.wait().unwrap().code(), Some(0), "{next:?}");
        assert_eq!(solution_after_restart(store.path(), &session), expected, "{next:?}");
    }
}

#[test]
fn server_under_nohup_keeps_ignoring_hangups() {
    let process = Process::start_with_shell_prelude("trap '' HUP", &["--store", "none"]);
    process.signal(Signal::HUP);
    assert_eq!(get(process.address, "/api/v1/health").status, 200);

    // A handler could still be about to run, so ask the kernel. SIGHUP is the lowest bit.
    let status = std::fs::read_to_string(format!("/proc/{}/status", process.id())).unwrap();
    let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:")).unwrap();
    assert_eq!(u64::from_str_radix(ignored.trim(), 16).unwrap() & 1, 1);
}

#[test]
fn exit_of_the_parent_persists_pending_updates() {
    let store = tempfile::tempdir().unwrap();
    let as_child = "\"$0\" \"$@\" --parent $$ & wait; exit";
    let (mut parent, session) = start_with_pending_update(as_child, store.path());
    let expected = solution(parent.address, &session);

    // This also waits for the server, which holds the other end of the log's pipe.
    parent.kill();
    assert_eq!(solution_after_restart(store.path(), &session), expected);
}

/// Both timeouts are so long that the test would fail before either expires.
#[test]
fn subscriber_that_does_not_read_delays_no_restart() {
    let timeouts = ["--drain-timeout", "1h", "--stall-timeout", "1h"];
    let mut process = Process::start(&timeouts);
    let address = process.address;
    let stalled = post_json(address, "/api/v1/solve-stream", &long_running(50));
    let status = format!("/api/v1/status/{}", stalled.header("weir-session-id").unwrap());
    eventually("the frames of the solve fill the socket", || {
        (get(address, &status).json()["iteration"].as_u64() >= Some(1_000)).then_some(())
    });

    process.signal(Signal::TERM);
    eventually("the port is free", || TcpStream::connect(address).err());
    assert!(process.wait().unwrap().success());
    drop(stalled);
}

fn await_draining(address: std::net::SocketAddr) -> Value {
    eventually("the server is draining", || {
        let health = get(address, "/api/v1/health");
        (health.status == 503).then(|| health.json())
    })
}

#[test]
fn zero_duration_flags_are_rejected() {
    let flags = [
        "--heartbeat",
        "--stall-timeout",
        "--max-session-duration",
        "--retention",
        "--drain-timeout",
    ];
    for flag in flags {
        let output = Command::new(env!("CARGO_BIN_EXE_weir"))
            // This address cannot be bound, so the server exits even if it wrongly accepts the
            // flag.
            .args(["serve", "--bind", "192.0.2.1:9", flag, "0s"])
            .output()
            .unwrap();
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(2), "{stderr}");
        assert!(stderr.contains(flag) && stderr.contains("expected at least"), "{stderr}");
    }
}

#[test]
fn unsupported_store_url_is_rejected_without_creating_a_directory() {
    let dir = tempfile::tempdir().unwrap();
    let output = Command::new(env!("CARGO_BIN_EXE_weir"))
        .args(["serve", "--bind", "127.0.0.1:0", "--store", "http://store.example"])
        .current_dir(dir.path())
        .output()
        .unwrap();
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(2), "{stderr}");
    assert!(stderr.contains("store http://") && stderr.contains("redis://HOST"), "{stderr}");
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
}

/// The parent is killed with SIGKILL, so it has no chance to stop the server itself.
#[test]
fn server_exits_with_its_parent() {
    let script = "\"$0\" serve --port 0 --store none --parent $$ & wait";
    let mut parent = Command::new("sh")
        .args(["-c", script, env!("CARGO_BIN_EXE_weir")])
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut stdout = BufReader::new(parent.stdout.take().unwrap());
    let mut line = String::new();
    stdout.read_line(&mut line).unwrap();
    let address = line.trim().strip_prefix("weir is listening on http://").unwrap();
    let address: SocketAddr = address.parse().unwrap();
    assert_eq!(get(address, "/api/v1/health").status, 200);
    parent.kill().unwrap();
    parent.wait().unwrap();
    // Only the server still holds the write end of the pipe, so this returns when it exits.
    stdout.read_to_string(&mut line).unwrap();
    assert!(TcpStream::connect(address).is_err(), "the server is still listening on {address}");
}

#[test]
fn address_in_use_prints_only_the_bind_error() {
    let first = Process::start(&["--store", "none"]);
    let home = tempfile::tempdir().unwrap();
    let second = Command::new(env!("CARGO_BIN_EXE_weir"))
        .args(["serve", "--bind", &first.address.to_string()])
        .env("XDG_STATE_HOME", home.path())
        .output()
        .unwrap();
    let stderr = String::from_utf8(second.stderr).unwrap();
    assert_eq!(second.status.code(), Some(2));
    assert!(
        stderr.starts_with("weir: cannot listen on") && stderr.lines().count() == 2,
        "{stderr}"
    );
}

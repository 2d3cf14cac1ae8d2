//! Tests of monitoring with Prometheus, Alertmanager, a trace collector or a cluster.

mod alerts;
mod logs;
mod metrics;
mod prometheus;
mod status;
mod traces;

use std::io::{BufRead, Write};
use std::net::SocketAddr;
use std::process::{Command, Stdio};

use serde_json::Value;

use crate::support::http::client::request;
use crate::support::http::process::Process;

/// Sends updates as one NDJSON stream, and returns their acknowledgements.
fn send_lines(address: SocketAddr, session: &str, lines: &[String]) -> Vec<Value> {
    let line = format!("POST {session}/costs");
    let body = lines.join("\n");
    let headers = [("content-type", "application/x-ndjson")];
    let replies = request(address, &line, &headers, body.as_bytes()).frames();
    replies.filter(|reply| reply["type"] != "end").collect()
}

/// Starts a server of the Prometheus project on a free port, which it names in its log.
#[allow(clippy::disallowed_methods, reason = "the log is read while the server runs")]
fn start_service(program: &str, arguments: &[String]) -> Process {
    let mut command = Command::new(program);
    command.arg("--web.listen-address=127.0.0.1:0").args(arguments).stderr(Stdio::piped());
    let child = command.spawn().unwrap_or_else(|_| panic!("{program} should be installed"));
    let mut process = Process::from_child(child);
    let mut log = process.stderr().lines().map(Result::unwrap);
    let listening = log.find(|line| line.contains("Listening on")).expect("the service starts");
    process.address = listening.rsplit_once("address=").unwrap().1.parse().unwrap();
    std::thread::spawn(move || log.for_each(drop));
    process
}

/// Asserts that `promtool check metrics` finds no problem in `text`.
pub(crate) fn check_with_promtool(text: &str) {
    let mut command = Command::new("promtool");
    command.args(["check", "metrics"]).stdin(Stdio::piped()).stderr(Stdio::piped());
    let mut promtool = command.spawn().expect("promtool should be installed");
    promtool.stdin.take().unwrap().write_all(text.as_bytes()).unwrap();
    let output = promtool.wait_with_output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

//! Tests of metrics, logs, alerts, traces and `weir status`, and the helpers that they share.

mod alerts;
mod logs;
mod metrics;
mod prometheus;
mod status;
mod traces;

use std::collections::BTreeMap;
use std::io::{BufRead, Write};
use std::net::SocketAddr;
use std::process::{Command, Stdio};

use serde_json::Value;

use crate::http::client::{get, post_json, request};
use crate::http::process::Process;
use crate::http::swarm::node::{IDENTITY, eventually};

const WEIR: &str = env!("CARGO_BIN_EXE_weir");
const ADD_ONE: &str = r#"{"delta_costs": {"indices": [0], "values": [1]}}"#;

/// Starts a server with the space-separated `flags` and the environment `variables`.
fn start(flags: &str, variables: &[(&str, &str)]) -> Process {
    let mut command = Command::new(WEIR);
    command.args(["serve", "--port", "0"]).args(flags.split_whitespace());
    Process::spawn_and_await_listening(command.envs(variables.iter().copied()))
}

/// Opens a live session of two unknowns under `name`, waits until it is solved, and returns its path.
fn open(address: SocketAddr, name: &str) -> String {
    let body = IDENTITY.replacen('{', &format!(r#"{{"session_id": "{name}", "#), 1);
    assert_eq!(post_json(address, "/api/v1/sessions", &body).status, 201);
    let session = format!("/api/v1/sessions/{name}");
    assert_eq!(get(address, &format!("{session}/solution?settled=1")).json()["settled"], true);
    session
}

/// Sends updates as one NDJSON stream, and returns their acknowledgements.
fn send_lines(address: SocketAddr, session: &str, lines: &[String]) -> Vec<Value> {
    let (line, body) = (format!("POST {session}/costs"), lines.join("\n"));
    let headers = [("content-type", "application/x-ndjson")];
    let replies = request(address, &line, &headers, body.as_bytes()).frames();
    replies.filter(|reply| reply["type"] != "end").collect()
}

/// The samples of one scrape, by series, such as `weir_sessions{state="idle"}`.
pub struct Scrape(BTreeMap<String, f64>);

impl Scrape {
    pub fn of(address: SocketAddr) -> Self {
        Self::parse(&get(address, "/metrics").text())
    }

    pub fn parse(text: &str) -> Self {
        let samples = text.lines().filter(|line| !line.starts_with('#')).map(|line| {
            let (series, value) = line.rsplit_once(' ').unwrap();
            (series.to_owned(), value.parse().unwrap())
        });
        Self(samples.collect())
    }

    /// Returns the sum of the series that start with `prefix`. There must be at least one.
    #[track_caller]
    pub fn sum(&self, prefix: &str) -> f64 {
        let samples = self.0.iter().filter(|(series, _)| series.starts_with(prefix));
        samples
            .map(|(_, value)| *value)
            .reduce(|a, b| a + b)
            .unwrap_or_else(|| panic!("no {prefix}"))
    }
}

/// Waits until the series that start with `prefix` add up to `value`.
#[track_caller]
pub fn await_metric(address: SocketAddr, prefix: &str, value: f64) {
    let description = format!("{prefix} is {value}");
    eventually(&description, || (Scrape::of(address).sum(prefix) == value).then_some(()));
}

/// Returns the lines of a server's JSON log as they are written.
fn log_lines(server: &mut Process) -> impl Iterator<Item = Value> + use<> {
    let parse = |line: String| serde_json::from_str(&line).unwrap_or_else(|_| panic!("{line}"));
    server.stderr().lines().map(Result::unwrap).map(parse)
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
pub fn check_with_promtool(text: &str) {
    let mut command = Command::new("promtool");
    command.args(["check", "metrics"]).stdin(Stdio::piped()).stderr(Stdio::piped());
    let mut promtool = command.spawn().expect("promtool should be installed");
    promtool.stdin.take().unwrap().write_all(text.as_bytes()).unwrap();
    let output = promtool.wait_with_output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
fn invalid_settings_stop_the_start_without_revealing_a_password() {
    for (variable, value, expected) in [
        ("WEIR_LOG_LEVEL", "loud", "possible values: off, error, warn, info, debug, trace"),
        ("WEIR_LOG_FORMAT", "xml", "possible values: text, json"),
        ("WEIR_ALERTMANAGER", "me:hunter2@am:9093", "--alertmanager: it must start with http://"),
        ("WEIR_ALERTMANAGER", "http://me:hunter2@am:port", "it needs a valid host and port"),
        ("OTEL_EXPORTER_OTLP_ENDPOINT", "collector:4318", "OTEL_EXPORTER_OTLP_ENDPOINT): it must"),
        ("OTEL_EXPORTER_OTLP_PROTOCOL", "grpc", "protocol `grpc` is not supported"),
    ] {
        let mut command = Command::new(WEIR);
        command.args(["serve", "--bind", "192.0.2.1:9"]);
        command.env("OTEL_EXPORTER_OTLP_ENDPOINT", "http://127.0.0.1:4318").env(variable, value);
        let output = command.output().unwrap();
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(2), "{stderr}");
        assert!(stderr.contains(expected) && !stderr.contains("hunter2"), "{stderr}");
    }
}

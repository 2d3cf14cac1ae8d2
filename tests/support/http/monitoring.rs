//! Starts a server, and reads its metrics, log and status.

use std::collections::BTreeMap;
use std::io::BufRead;
use std::net::SocketAddr;
use std::process::Command;

use serde_json::Value;

use crate::support::http::client::{get, post_json, request};
use crate::support::http::process::Process;
use crate::support::http::systems::IDENTITY;
use crate::support::wait::eventually;

pub(crate) const WEIR: &str = env!("CARGO_BIN_EXE_weir");
pub(crate) const ADD_ONE: &str = r#"{"delta_costs": {"indices": [0], "values": [1]}}"#;

/// Starts a server with the space-separated `flags` and the environment `variables`.
pub(crate) fn start(flags: &str, variables: &[(&str, &str)]) -> Process {
    let mut command = Command::new(WEIR);
    command.args(["serve", "--port", "0"]).args(flags.split_whitespace());
    Process::spawn_and_await_listening(command.envs(variables.iter().copied()))
}

/// Opens a live session of two unknowns under `name`, waits until it is solved, and returns its path.
pub(crate) fn open(address: SocketAddr, name: &str) -> String {
    let body = IDENTITY.replacen('{', &format!(r#"{{"session_id": "{name}", "#), 1);
    assert_eq!(post_json(address, "/api/v1/sessions", &body).status, 201);
    let session = format!("/api/v1/sessions/{name}");
    assert_eq!(get(address, &format!("{session}/solution?settled=1")).json()["settled"], true);
    session
}

/// The samples of one scrape, by series, such as `weir_sessions{state="idle"}`.
pub(crate) struct Scrape(pub BTreeMap<String, f64>);

impl Scrape {
    pub(crate) fn of(address: SocketAddr) -> Self {
        Self::parse(&get(address, "/metrics").text())
    }

    pub(crate) fn parse(text: &str) -> Self {
        let samples = text.lines().filter(|line| !line.starts_with('#')).map(|line| {
            let (series, value) = line.rsplit_once(' ').unwrap();
            (series.to_owned(), value.parse().unwrap())
        });
        Self(samples.collect())
    }

    /// Returns the sum of the series that start with `prefix`. There must be at least one.
    #[track_caller]
    pub(crate) fn sum(&self, prefix: &str) -> f64 {
        let samples = self.0.iter().filter(|(series, _)| series.starts_with(prefix));
        samples
            .map(|(_, value)| *value)
            .reduce(|a, b| a + b)
            .unwrap_or_else(|| panic!("no {prefix}"))
    }
}

/// Waits until the series that start with `prefix` add up to `value`.
#[track_caller]
pub(crate) fn await_metric(address: SocketAddr, prefix: &str, value: f64) {
    let description = format!("{prefix} is {value}");
    eventually(&description, || (Scrape::of(address).sum(prefix) == value).then_some(()));
}

/// Returns the lines of a server's JSON log as they are written.
pub(crate) fn log_lines(server: &mut Process) -> impl Iterator<Item = Value> + use<> {
    let parse = |line: String| serde_json::from_str(&line).unwrap_or_else(|_| panic!("{line}"));
    server.stderr().lines().map(Result::unwrap).map(parse)
}

/// Reads up to the next line of `event`, and returns the values of its `fields`.
pub(crate) fn next(lines: &mut impl Iterator<Item = Value>, event: &str, fields: &[&str]) -> Value {
    let line = lines.find(|line| line["event"] == event).unwrap_or_else(|| panic!("no {event}"));
    fields.iter().map(|field| line[field].clone()).collect()
}

pub(crate) const DASHBOARD: &str = include_str!("../../../dashboards/grafana.json");
pub(crate) const RULES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/dashboards/alerts.yml");

/// Runs `weir status`, and returns its exit code and output.
pub(crate) fn status(arguments: &[&str], key: &str) -> (i32, String) {
    let output =
        Command::new(WEIR).arg("status").args(arguments).env("WEIR_KEY", key).output().unwrap();
    (
        output.status.code().unwrap(),
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap(),
    )
}

pub(crate) const ENDPOINT: &str = "OTEL_EXPORTER_OTLP_ENDPOINT";
pub(crate) const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";
pub(crate) const CALLER: &str = "00f067aa0ba902b7";

pub(crate) fn traced_post(server: &Process, path: &str, body: &str, flags: &str) -> u16 {
    let traceparent = format!("00-{TRACE}-{CALLER}-{flags}");
    let headers = [("content-type", "application/json"), ("traceparent", &traceparent)];
    request(server.address, &format!("POST {path}"), &headers, body.as_bytes()).status
}

//! Runs `weir backup` and `weir restore`, and creates and reads the sessions in a backup.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};
use weir_protocol::storage::backup::EXPORT_MEDIA_TYPE;

use crate::support::http::client::{Response, get, post_json, request};

pub(crate) const GRID: &str = r#"{"session_id": "grid", "labels": ["north", "south"], "vector": [1, -0.5],
    "edges": {"name": ["L", "G"], "from": ["north", "south"], "to": ["south", null],
              "weight": [4, 16], "limit": [0.8, null]},
    "outputs": [{"name": "spread", "indices": [0, 1], "values": [1, -1], "max": 3}],
    "options": {"tolerance": 1e-7, "feeds": ["prices"], "cost_aggregation": "sum"}}"#;

pub(crate) fn command(name: &str, file: &Path, server: SocketAddr) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_weir"));
    command.arg(name).arg(file).arg(server.to_string());
    command
}

/// Runs a command, checks its exit code, and returns its standard error.
#[track_caller]
pub(crate) fn run(name: &str, file: &Path, server: SocketAddr, code: i32) -> String {
    let output = command(name, file, server).output().unwrap();
    assert_eq!(output.status.code(), Some(code), "{output:?}");
    String::from_utf8(output.stderr).unwrap()
}

/// Creates a session and returns its internal ID.
pub(crate) fn create(server: SocketAddr, query: &str, body: &str) -> String {
    let status = post_json(server, &format!("/api/v1/sessions{query}"), body).json();
    status["internal_id"].as_str().unwrap_or_else(|| panic!("{status}")).to_owned()
}

pub(crate) fn read(server: SocketAddr, path: &str) -> Response {
    let response = get(server, &format!("/api/v1/sessions{path}"));
    assert!(response.status == 200, "{}", response.text());
    response
}

pub(crate) fn import(server: SocketAddr, query: &str, record: &[u8]) -> Response {
    let headers = [("content-type", EXPORT_MEDIA_TYPE)];
    request(server, &format!("POST /api/v1/import{query}"), &headers, record)
}

#[track_caller]
pub(crate) fn update(server: SocketAddr, body: &Value) -> Value {
    let response = post_json(server, "/api/v1/swarm/costs", &body.to_string());
    assert!(response.status < 300, "{}", response.text());
    response.json()
}

pub(crate) fn report(agent: &str, value: f64) -> Value {
    json!({"session_id": "grid", "type": "cost_report", "node_id": agent, "local_costs": {"indices": [1], "values": [value]}})
}

pub(crate) fn session_count(server: SocketAddr) -> usize {
    read(server, "").json()["sessions"].as_array().unwrap().len()
}

/// Returns the rows that `weir restore --list` prints, split into words.
pub(crate) fn list(file: &Path) -> Vec<Vec<String>> {
    let mut command = Command::new(env!("CARGO_BIN_EXE_weir"));
    let output = command.args(["restore", "--list"]).arg(file).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let text = String::from_utf8(output.stdout).unwrap();
    let rows = text.lines().filter(|line| line.contains('/') || line.contains("keys:"));
    rows.map(|row| row.split_whitespace().map(str::to_owned).collect()).collect()
}

/// Returns the names of the sessions in a backup.
pub(crate) fn listed_names(file: &Path) -> Vec<String> {
    let names = list(file).into_iter().map(|mut row| row.remove(0));
    names.filter(|name| !name.contains(':')).collect()
}

pub(crate) fn delete(server: SocketAddr, session: &str) -> u16 {
    request(server, &format!("DELETE /api/v1/sessions/{session}"), &[], b"").status
}

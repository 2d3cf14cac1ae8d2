//! Tests of `weir show`, and of a session's outputs as metrics.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use serde_json::{Value, json};

use crate::support::http::alarms::{excursions, open_lines, summary, switch};
use crate::support::http::backup::{delete, import, read};
use crate::support::http::client::get;
use crate::support::http::monitoring::{Scrape, WEIR, open, start, status};
use crate::support::http::process::Process;
use crate::support::wait::eventually;

fn show(server: &Process, arguments: &[&str]) -> Command {
    let mut command = Command::new(WEIR);
    command.arg("show").args(arguments).env("WEIR_URL", format!("http://{}", server.address));
    command
}

#[test]
fn show_prints_the_present_or_a_past_state() {
    let folder = tempfile::tempdir().unwrap();
    let server = Process::start(&["--store", folder.path().to_str().unwrap()]);
    let session = open_lines(server.address, json!({"history": "1h"}));
    session.apply_all([0.0, 10.0].map(|weight| switch("L1", weight)));
    assert_eq!(session.alarms().len(), 2);
    let output = |arguments| show(&server, arguments).output().unwrap();

    let text = String::from_utf8(output(&["grid"]).stdout).unwrap();
    for expected in
        ["is solved at version 2", "Solver time", "their limits: none", "Latest alarms\n"]
    {
        assert!(text.contains(expected), "{expected}: {text}");
    }

    let past: Value =
        serde_json::from_slice(&output(&["grid", "--at", "1", "--json"]).stdout).unwrap();
    assert_eq!([&past["outputs"][0]["name"], &past["outputs"][0]["state"]], ["L2", "violated"]);
    assert_eq!(
        Vec::from_iter(past["alarms"].as_array().unwrap().iter().map(summary)),
        ["1: L2 100.00 violated"]
    );

    assert_eq!(output(&["grid", "--at", "3"]).status.code(), Some(2));
    assert_eq!(output(&["absent"]).status.code(), Some(2));
}

#[test]
fn past_state_of_an_imported_session_follows_all_alarms_of_its_backup() {
    let folder = tempfile::tempdir().unwrap();
    let server = Process::start(&["--store", folder.path().to_str().unwrap()]);
    let session = open_lines(server.address, json!({"history": "1h"}));
    session.apply_all(excursions(1));
    assert_eq!(session.alarms().len(), 2);
    let export = read(server.address, "/grid/export").bytes();
    delete(server.address, "grid");
    assert_eq!(import(server.address, "", &export).status, 201);
    session.apply_all(excursions(1));

    let output = show(&server, &["grid", "--at", "1", "--json"]).output().unwrap();
    let past: Value = serde_json::from_slice(&output.stdout).unwrap();
    let ids = past["alarms"].as_array().unwrap().iter().map(|alarm| alarm["id"].clone());
    assert_eq!(Value::from_iter(ids), json!([1, 2, 3]));
}

#[test]
fn show_follows_new_alarms() {
    let server = start("", &[]);
    let session = open_lines(server.address, json!({}));
    let mut child =
        show(&server, &["grid", "--follow", "--json"]).stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines().map(Result::unwrap);
    let _follower = Process::from_child(child);
    assert!(lines.next().unwrap().contains(r#""alarms":[]"#));

    session.apply_all([0.0, 10.0].map(|weight| switch("L1", weight)));
    let alarms = Vec::from_iter(lines.take(2).map(|line| summary(&line.parse().unwrap())));
    assert_eq!(alarms, ["1: L2 100.00 violated", "2: L2 50.00 within"]);
}

#[test]
fn status_names_the_busiest_session() {
    let server = start("", &[]);
    let session = open_lines(server.address, json!({}));
    open(server.address, "quiet");

    eventually("the session has had enough work", || {
        session.apply_all(excursions(500));
        let (_, text) = status(&[&server.address.to_string(), "--json"], "");
        let report: Value = text.parse().unwrap();
        (report["busiest_sessions"][0]["session_id"] == "grid").then_some(())
    });
}

#[test]
fn outputs_are_gauges() {
    let server = start("", &[]);
    open_lines(server.address, json!({})).apply("/costs", switch("L1", 0.0));

    let scrape = Scrape::parse(&get(server.address, "/api/v1/sessions/grid/metrics").text());
    assert!((scrape.sum(r#"weir_output_value{output="L2""#).abs() - 100.0).abs() < 1e-5);
    assert_eq!(scrape.sum(r#"weir_output_max{output="L2""#), 80.0);
    assert_eq!(scrape.sum(r#"weir_output_state{output="L2",session="grid",state="violated""#), 1.0);
    assert_eq!(scrape.sum("weir_session_version"), 1.0);
}

//! Tests of reads of a session's past.

mod causes;
mod replay;

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::json;
use tempfile::TempDir;

use crate::support::http::access::{ApiKey, UNLIMITED, access_yaml, problem_code};
use crate::support::http::alarms::{demand, open_lines, switch, two_lines};
use crate::support::http::backup::delete;
use crate::support::http::client::{post_json, request_as};
use crate::support::http::history::RecordedLines;
use crate::support::http::inputs::{input_report, plant};
use crate::support::http::networks::Session;
use crate::support::http::process::Process;
use crate::support::wait::eventually;

/// A server with a folder as its store.
struct Server {
    process: Process,
    folder: TempDir,
}

impl Server {
    fn start() -> Self {
        let folder = tempfile::tempdir().unwrap();
        Self { process: Process::start(&["--store", folder.path().to_str().unwrap()]), folder }
    }

    fn crash_and_restart(&mut self) {
        self.process.kill();
        self.process = Process::start(&["--store", self.folder.path().to_str().unwrap()]);
    }
}

/// Returns the files of all segments below `folder`.
fn segment_files(folder: &Path) -> Vec<PathBuf> {
    let is_history = folder.extension().is_some_and(|extension| extension == "history");
    let paths = fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
    if is_history { paths.collect() } else { paths.flat_map(|path| segment_files(&path)).collect() }
}

#[test]
fn every_past_version_is_exact_through_replacements_and_crashes() {
    let mut server = Server::start();
    let mut lines = RecordedLines::open(server.process.address, 1);
    for _ in 0..3 {
        lines.update(12);
        lines.replace();
        lines.replace();
        lines.update(12);
        server.crash_and_restart();
        lines.session.0 = server.process.address;
    }
    lines.assert_past(1);
}

#[test]
fn time_of_an_alarm_selects_a_state_that_has_it() {
    let server = Server::start();
    let session = open_lines(server.process.address, json!({"history": "1h"}));
    session.apply("/costs", switch("L1", 0.0));
    let time = session.alarms()[0]["time"].as_str().unwrap().to_owned();
    eventually("an update has a later time", || {
        session.apply("/costs", demand(100.0));
        (session.history_lines("").last().unwrap()["time"] != time).then_some(())
    });
    session.apply("/costs", switch("L1", 10.0));

    let outputs = session.get(&format!("/outputs?at={time}"));
    assert_eq!(outputs["outputs"][1]["state"], "violated", "{outputs}");
    let solution = session.get(&format!("/solution?at={time}"));
    assert!((solution["x"][1].as_f64().unwrap() + 10.0).abs() < 1e-5, "{solution}");
}

#[test]
fn past_inputs_have_their_values_and_reporters() {
    let server = Server::start();
    let session = Session::open(server.process.address, &plant(json!({"history": "1h"})));
    let [first, _] =
        [3, 4].map(|load| session.apply("/costs", input_report("meter", json!({"load": load}))));

    let load = session.inputs(&format!("?names=load&at={}", first["system_version"])).remove(0);
    assert_eq!(load["value"], 3.0, "{load}");
    assert_eq!(load["reporters"][0]["node_id"], "meter", "{load}");
    assert_eq!(session.inputs("?names=load&at=0")[0]["value"], 0.0);
}

#[test]
fn point_outside_the_history_is_refused_with_the_reason() {
    let server = Server::start();
    let session = open_lines(server.process.address, json!({}));
    let refusal = |at: &str| {
        let problem = session.get(&format!("/outputs?at={at}"));
        format!("{}: {}", problem_code(&problem), problem["detail"].as_str().unwrap_or_default())
    };
    session.apply_all([60.0, 70.0].map(demand));
    assert_eq!(refusal("1"), "not-in-history: the session has no history");

    assert_eq!(session.change_options(json!({"history": "7d"}))["history"], 7 * 86_400_000);
    session.apply("/costs", demand(80.0));
    assert_eq!(session.get("/system?at=2")["vector"][1], -70.0);
    for (at, expected) in [
        ("1", "version 1 is not retained: the history starts with version 2"),
        ("2001-01-01T00:00:00Z", "is not retained"),
        ("4", "version 4 is in the future"),
        ("2200-01-01T00:00:00Z", "is in the future"),
        ("yesterday", "a version, or a time"),
    ] {
        assert!(refusal(at).contains(expected), "{at}: {}", refusal(at));
    }
}

#[test]
fn history_needs_a_store() {
    let server = Process::start(&["--store", "none"]);
    let body = two_lines(json!({"history": "1h"})).to_string();
    let problem = post_json(server.address, "/api/v1/sessions", &body).json();
    assert!(problem["detail"].as_str().unwrap().contains("needs a store"), "{problem}");
}

#[test]
fn segments_are_deleted_with_the_option_or_the_session() {
    let server = Server::start();
    // In relayed mode too, the store is in this folder.
    let has_segments = || !segment_files(server.folder.path()).is_empty();
    let mut lines = RecordedLines::open(server.process.address, 2);
    lines.replace();
    lines.assert_past(1);
    assert!(has_segments());
    lines.session.change_options(json!({"history": 0}));
    assert!(!has_segments());

    lines.session.change_options(json!({"history": "1h"}));
    lines.replace();
    assert!(has_segments());
    delete(server.process.address, "grid");
    eventually("the segments are gone", || (!has_segments()).then_some(()));
}

#[test]
fn damaged_segment_fails_only_the_reads_of_its_versions() {
    let server = Server::start();
    let mut lines = RecordedLines::open(server.process.address, 3);
    lines.update(5);
    lines.replace();
    lines.update(5);
    for file in segment_files(server.folder.path()) {
        let mut bytes = fs::read(&file).unwrap();
        let middle = bytes.len() / 2;
        bytes[middle] ^= 1;
        fs::write(file, bytes).unwrap();
    }

    assert_eq!(problem_code(&lines.session.get("/outputs?at=5")), "not-in-history");
    lines.versions.drain(..6);
    lines.assert_past(1);
}

#[test]
fn history_names_the_key_and_is_closed_to_signed_links_and_other_tenants() {
    let folder = tempfile::tempdir().unwrap();
    let [user, stranger] = [("scada", "power"), ("other", "water")]
        .map(|(name, tenant)| ApiKey::new(name, tenant, "solve, change"));
    let [access, store] = ["access.yaml", "store"].map(|name| folder.path().join(name));
    fs::write(&access, access_yaml(&[&user, &stranger], UNLIMITED)).unwrap();
    let server =
        Process::start(&["--store", store.to_str().unwrap(), "--access", access.to_str().unwrap()]);
    let send = |key: Option<&ApiKey>, line: &str, body: &str| {
        request_as(server.address, line, key.map(ApiKey::header).as_deref(), body)
    };

    send(Some(&user), "POST /api/v1/sessions", &two_lines(json!({"history": "1h"})).to_string());
    let mut trip = switch("L1", 0.0);
    trip["source_node"] = json!("rtu-4");
    send(Some(&user), "POST /api/v1/sessions/grid/costs", &trip.to_string());
    let last = send(Some(&user), "GET /api/v1/sessions/grid/history", "").frames().last().unwrap();
    assert_eq!([&last["source"], &last["key_name"]], ["rtu-4", "scada"]);

    let link = send(Some(&user), "POST /api/v1/sessions/grid/link", "").json()["link"].take();
    for path in [
        "history?",
        "causes?alarm=1&",
        "outputs?at=0&",
        "solution?at=0&",
        "system?at=0&",
        "inputs?at=0&",
    ] {
        let line = format!("GET /api/v1/sessions/grid/{path}");
        assert_eq!(send(Some(&stranger), &line, "").status, 404, "{path}");
        let by_link = send(None, &format!("{line}link={}", link.as_str().unwrap()), "");
        assert!(matches!(by_link.status, 401 | 403), "{path}: {}", by_link.text());
    }
}

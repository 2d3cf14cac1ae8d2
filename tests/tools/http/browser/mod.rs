//! Tests `EventSource`, WebSockets and the web pages in a real browser, and HTTP/2 from Node.js.

mod heavy;

use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::process::{Command, Stdio};

use rustix::process::Signal;
use serde_json::{Value, json};

use crate::http::swarm::node::NUMBERS_PER_EPOCH;
use crate::support::http::client::post_json;
use crate::support::http::file_formats::{EXAMPLE_POTENTIALS, example_edges};
use crate::support::http::process::Process;
use crate::support::http::server::TestServer;

/// Runs a script from `tests/browser` against the server and returns its JSON output.
pub(crate) fn run_in_browser(server: &TestServer, script: &str) -> Value {
    run_script(script, &[&server.url("/")])
}

pub(crate) fn run_script(script: &str, arguments: &[&str]) -> Value {
    let output = Command::new("node")
        .current_dir(env!("CARGO_MANIFEST_DIR"))
        .arg(format!("tests/browser/{script}"))
        .args(arguments)
        .output()
        .expect("cannot run node; install it with `.ci/run setup`");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{errors}");
    serde_json::from_slice(&output.stdout).unwrap_or_else(|error| panic!("{error}: {errors}"))
}

/// Adds an API key to the access file and returns it.
fn create_key(file: &str, name: &str, permissions: &str) -> String {
    let output = Command::new(env!("CARGO_BIN_EXE_weir"))
        .args(["key", "--name", name, "--permissions", permissions, "--add", file])
        .output();
    String::from_utf8(output.unwrap().stdout).unwrap().trim().to_owned()
}

#[test]
fn event_source_streams_a_session_to_its_end_without_reconnecting() {
    let observed = run_in_browser(&TestServer::start(), "event_source.mjs");
    assert_eq!(observed["connections"], 1, "{observed}");
    let events = observed["events"].as_array().unwrap();
    let kinds: Vec<&str> = events.iter().map(|event| event["type"].as_str().unwrap()).collect();
    assert_eq!(kinds.first(), Some(&"session_opened"), "{kinds:?}");
    assert!(kinds.contains(&"iteration_update"), "{kinds:?}");
    assert!(kinds.ends_with(&["convergence_signal", "solution", "end"]), "{kinds:?}");
    assert_eq!(kinds.iter().filter(|&&kind| kind == "end").count(), 1, "{kinds:?}");
    for event in events {
        let expected = format!("{}:{}", event["session_id"].as_str().unwrap(), event["sequence"]);
        assert_eq!(event["id"], expected);
    }
}

#[test]
fn browser_clients_resume_after_a_server_restart() {
    check_restart("http", &[], |address| address);
}

/// Checks that `EventSource` and WebSocket clients resume their streams after a server restart.
///
/// The server is started with `arguments`. `proxy` maps its address to one that the test's own
/// client can reach without TLS.
pub(crate) fn check_restart(
    scheme: &str,
    arguments: &[&str],
    proxy: impl FnOnce(SocketAddr) -> SocketAddr,
) {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("sessions");
    let arguments = [arguments, &["--store", file.to_str().unwrap()]].concat();
    let mut server = Process::start(&arguments);
    let server_address = server.address;
    let address = proxy(server_address);

    let body = r#"{"matrix": [[4, 0, 0], [0, 4, 0], [0, 0, 4]], "vector": [4, 8, 8],
                   "options": {"live": true}}"#;
    let opened = post_json(address, "/api/v1/sessions", body).json();
    let session = opened["session_id"].as_str().unwrap();
    let costs = format!("/api/v1/sessions/{session}/costs");
    let send_update = |update: &str| {
        let response = post_json(address, &costs, update).json();
        assert_eq!(response["status"], "accepted", "{response}");
    };

    let mut node = Command::new("node")
        .current_dir(env!("CARGO_MANIFEST_DIR"))
        .args(["tests/browser/restart.mjs", &format!("{scheme}://{server_address}/"), session])
        .stdout(Stdio::piped())
        .spawn()
        .expect("cannot run node; install it with `.ci/run setup`");
    let mut lines = BufReader::new(node.stdout.take().unwrap()).lines().map(Result::unwrap);
    assert_eq!(lines.next().as_deref(), Some("ready"));

    send_update(r#"{"b_updates": [{"index": 1, "new_value": 20}]}"#);
    server.signal(Signal::TERM);
    assert!(server.wait().unwrap().success());
    let _server = Process::start_at(server_address, &arguments);
    send_update(r#"{"b_updates": [{"index": 0, "old_value": 4, "new_value": 12}]}"#);

    let observed: Value = serde_json::from_str(&lines.next().unwrap()).unwrap();
    assert!(node.wait().unwrap().success());
    for transport in ["source", "socket"] {
        assert_resumed(transport, &observed[transport]);
    }
}

/// Checks what one client of [`check_restart`] has observed.
fn assert_resumed(transport: &str, observed: &Value) {
    let kinds: Vec<String> = serde_json::from_value(observed["kinds"].clone()).unwrap();
    assert_eq!(observed["connections"], 2, "{transport}: {observed}");
    assert!(kinds.iter().any(|kind| kind == "end"), "{transport}: {kinds:?}");

    // No frame of the first epoch is missing.
    let mut gaps = observed["gaps"].as_array().unwrap().iter();
    assert!(gaps.all(|from| from.as_u64() > Some(NUMBERS_PER_EPOCH)), "{transport}: {observed}");
    let sequences: Vec<u64> = serde_json::from_value(observed["sequences"].clone()).unwrap();
    assert!(sequences.is_sorted(), "{transport}: {sequences:?}");

    for (found, expected) in observed["x"].as_array().unwrap().iter().zip([3.0, 5.0, 2.0]) {
        assert!((number(found) - expected).abs() < 1e-6, "{transport}: {observed}");
    }
}

#[test]
fn stalled_http2_stream_is_reset_while_others_continue() {
    let server = TestServer::with_config(|_, node| {
        node.stall_timeout = std::time::Duration::from_millis(500);
    });
    let observed = run_in_browser(&server, "http2_stall.mjs");
    assert_eq!(observed["reason"], "subscriber_disconnected", "{observed}");
    assert!(
        observed["bytes_after_reset"].as_u64() > Some(1_000_000),
        "the other stream continues: {observed}"
    );
    assert!(observed["reset_code"].as_u64() > Some(0), "the stalled stream is reset: {observed}");
    assert_eq!(observed["connection_closed"], false, "{observed}");
}

fn number(value: &Value) -> f64 {
    value.as_f64().unwrap_or_else(|| panic!("expected a number, found {value}"))
}

/// Runs one of the checks in `start_page_opening.mjs`.
fn check_opening(check: &str) {
    let server = TestServer::start();
    let observed = run_script("start_page_opening.mjs", &[&server.url("/"), check]);
    assert_eq!(observed["errors"], json!([]));
}

#[test]
fn start_page_shows_the_navigation_and_the_grid_on_its_first_screen() {
    check_opening("firstScreen");
}

#[test]
fn start_page_shows_the_selected_outage_with_its_picture_on_a_phone() {
    check_opening("selectedOutage");
}

#[test]
fn start_page_shows_a_message_while_an_example_loads() {
    check_opening("loading");
}

#[test]
fn start_page_undoes_its_demo_at_the_end_or_at_the_first_action() {
    check_opening("demo");
}

#[test]
fn start_page_interactions_update_the_system_and_its_picture() {
    let observed = run_in_browser(&TestServer::start(), "start_page.mjs");
    assert_eq!(observed["errors"], json!([]));
    assert_eq!(observed["external_requests"], json!([]), "the page works offline");
    assert_eq!(observed["violations"], json!([]), "axe finds no accessibility violations");

    // The plotted values equal the server's solution exactly.
    for pointer in [
        "/initial_mismatch",
        "/drag/mismatch",
        "/click/mismatch",
        "/keyboard/mismatch",
        "/touch/mismatch",
    ] {
        assert_eq!(observed.pointer(pointer), Some(&json!(0)), "{pointer}: {observed}");
    }

    let pulled = &observed["drag"];
    assert!(number(&pulled["moved"]) > 0.05, "{pulled}");
    assert!(
        number(&pulled["pointer_offset"]).abs() < 4.0,
        "the dragged node follows the pointer: {pulled}"
    );
    assert_eq!(pulled["pixel"], pulled["expected_color"], "the node is drawn at its new position");
    let verdict = observed["status"].as_str().unwrap();
    assert!(verdict.starts_with("Re-solved in ") && verdict.ends_with("(proven)."), "{verdict}");

    for language in ["curl", "python", "javascript"] {
        let program = &observed["snippets"][language];
        let difference = number(&program["moved"]) - number(&pulled["moved"]);
        assert!(difference.abs() < 1e-6, "the {language} snippet reproduces the drag: {observed}");
        assert_eq!(program["printed_x"], true, "{language}");
    }

    let clicked = &observed["click"];
    assert!(number(&clicked["moved"]) > 1e-4, "{clicked}");
    assert!(number(&clicked["weight_before"]) > 0.0, "{clicked}");
    assert_eq!(clicked["weight_after"], 0);

    let keyboard = &observed["keyboard"];
    assert!(
        number(&keyboard["moved"]) > 1e-3 && number(&keyboard["moved_by_disconnect"]) > 1e-6,
        "{keyboard}"
    );

    let touched = &observed["touch"];
    assert!(number(&touched["moved"]) > 0.05, "{touched}");
    assert_eq!(touched["scrolled"], 0, "dragging a node by touch does not scroll the page");
}

/// The script also fails unless an edit marks the results as outdated.
#[test]
fn start_page_screens_outages_and_shows_the_worst_without_changing_the_system() {
    let observed = run_in_browser(&TestServer::start(), "start_page_screening.mjs");
    assert_eq!((&observed["errors"], &observed["violations"]), (&json!([]), &json!([])));
    let summary = observed["summary"].as_str().unwrap();
    assert!(summary.starts_with("186 outages screened."), "{summary}");
    assert!(summary.ends_with(&format!("islands:\u{a0}{}.", observed["bridges"])), "{observed}");
    assert!(number(&observed["missed_loading"]) < 1e-9, "the worst is first: {observed}");
    assert!(number(&observed["flow_error"]) < 1e-6, "{observed}");
    assert_eq!(observed["version"], 0);
    // Before the outage is selected, while it is shown, and afterward.
    let has_overload = [0, 1, 2].map(|step| number(&observed["overloaded_pixels"][step]) > 0.0);
    assert_eq!(has_overload, [false, true, false], "{observed}");
}

/// The script fails unless the drawn values equal the server's after each step.
#[test]
fn start_page_lists_named_sessions_and_follows_one_to_its_end() {
    let dir = tempfile::tempdir().unwrap();
    let store = dir.path().join("sessions");
    let server = Process::start(&["--store", store.to_str().unwrap()]);
    let observed = run_script("start_page_names.mjs", &[&format!("http://{}/", server.address)]);
    assert_eq!((&observed["errors"], &observed["violations"]), (&json!([]), &json!([])));

    let list = &observed["list"];
    assert_eq!(list["first"].as_array().unwrap().len(), 8, "{list}");
    assert_eq!(list["first"][0], "grid.v2");
    assert_eq!(list["second"], json!(["meter-8", "meter-9"]));
    let description = list["description"].as_str().unwrap();
    assert!(description.contains("persistent · 120 unknowns · last active "), "{description}");
    for snippet in observed["snippets"].as_array().unwrap() {
        assert!(snippet.as_str().unwrap().contains("grid.v2"), "{snippet}");
    }

    // Each pair is the number of unknowns and the followed entries.
    assert_eq!(observed["opened"], json!([120, "all"]));
    let replaced = &observed["replaced"];
    assert_eq!((&replaced[0], &replaced[2]), (&json!([192, "all"]), &json!([20, "all"])));
    assert!(number(&replaced[1][1]) <= 10_000.0, "only drawn entries are followed: {replaced}");
    assert_eq!(observed["editor_after"], json!({"enabled": true, "edits": 0}));

    assert_eq!(observed["deletions_before"], 0, "nothing is deleted without a confirmation");
    assert_eq!(observed["deletes_by_internal_id"], json!([true]));
    assert_eq!(observed["shows_x"], json!([false, false, false, false]));
    assert_eq!(observed["is_recreated_editable"], false, "a recreated name is another session");
}

#[test]
fn start_page_solves_a_dropped_edge_table() {
    let server = TestServer::start();
    let observed = run_script("start_page_network.mjs", &[&server.url("/"), example_edges()]);
    assert_eq!((&observed["errors"], &observed["focused"]), (&json!([]), &json!("ground")));
    assert!(observed["misspelled"].as_str().unwrap().contains("`battery`"), "{observed}");
    assert!(observed["nodes"].as_str().unwrap().contains("battery, lamp, motor"), "{observed}");
    for (index, expected) in EXAMPLE_POTENTIALS.into_iter().enumerate() {
        assert!((number(&observed["x"][index]) - expected).abs() < 1e-7, "{observed}");
    }
}

/// The script also fails unless the page reports a singular system and recovers from it.
#[test]
fn start_page_static_build_solves_in_webassembly_without_requests() {
    let dir = tempfile::tempdir().unwrap();
    let site = dir.path().to_str().unwrap();
    let built = Command::new("node")
        .current_dir(env!("CARGO_MANIFEST_DIR"))
        .args(["dashboards/build-static.mjs", site, env!("CARGO_BIN_EXE_weir")])
        .output()
        .expect("cannot run node; install it with `.ci/run setup`");
    assert!(built.status.success(), "{}", String::from_utf8_lossy(&built.stderr));
    let observed = run_script("start_page_static.mjs", &[site]);
    for problems in ["errors", "violations", "requests_while_editing"] {
        assert_eq!(observed[problems], json!([]), "{problems}");
    }
    assert_eq!(observed["unknowns"], json!([117, 1936, 9240]), "a grid omits its slack bus");
    assert_eq!(observed["links"], json!(["Power grid", "Europe", "Plate"]));
    assert_eq!(observed["visible"], json!(["wasm-notice"]), "nothing needs a server");
    let drag = &observed["drag"];
    assert!(number(&drag["pointer_offset"]).abs() < 4.0, "the node follows the pointer: {drag}");
    assert_eq!((&drag["is_repainted"], &drag["changed_loads"]), (&json!(true), &json!(1)));
    for step in ["drag", "reconnected", "undone"] {
        assert!(number(&observed[step]["relative_residual"]) < 2e-8, "{step}: {observed}");
    }
    assert!(number(&observed["undone"]["moved"]) < 1e-6, "undo restores x: {observed}");
}

#[test]
fn status_page_shows_what_the_key_permits_and_recovers_from_an_outage() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("access.yaml");
    let store = dir.path().join("sessions");
    let file = file.to_str().unwrap();
    let operator = create_key(file, "operator", "metrics,solve");
    let monitor = create_key(file, "monitor", "metrics");
    let reader = create_key(file, "reader", "read");

    // With a store, the server is standalone in relayed mode too.
    let server = Process::start(&["--access", file, "--store", store.to_str().unwrap()]);
    let url = format!("http://{}/", server.address);
    let observed = run_script("status_page.mjs", &[&url, &operator, &monitor, &reader]);

    for problems in ["errors", "external_requests", "violations", "overflows"] {
        assert_eq!(observed[problems], json!([]), "{problems}");
    }

    let visible = json!({
        "signed_out": ["sign-in"],
        "reader": ["sign-in", "sessions", "session-table"],
        "monitor": ["nodes", "latencies", "sessions"],
        "operator": ["nodes", "latencies", "sessions", "session-table"],
        "unreachable": ["stale-notice", "nodes", "latencies", "sessions", "session-table"],
        "recovered": ["nodes", "latencies", "sessions", "session-table"],
    });
    assert_eq!(observed["visible"], visible);

    let node = &observed["nodes"][0];
    let session = &observed["sessions"][0];
    assert_eq!(observed["nodes"].as_array().unwrap().len(), 1, "{observed}");
    assert_eq!(node["Status"], "Healthy");
    assert_eq!(node["Version"], env!("CARGO_PKG_VERSION"));
    assert_eq!((&session["Name"], &session["Unknowns"]), (&json!("grid"), &json!("2")));
    assert_eq!(observed["linked_session"], "grid");

    assert_eq!(observed["latencies"].as_array().unwrap().len(), 4, "{observed}");
    let opening = &observed["latencies"][0];
    assert_eq!(opening["Target"], "100 ms");
    assert!(opening["Median"].as_str().unwrap().ends_with('s'), "{opening}");

    let troubled = &observed["troubled"];
    assert_eq!(troubled["verdict"], "Cluster unhealthy. 1 node unreachable, no quorum, 1 alert.");
    assert_eq!(troubled["injected_elements"], 0, "markup from the server is shown as text");
}

#[test]
fn pages_show_the_faulty_meter_the_dead_meter_and_the_takeover() {
    let observed = run_script("swarm_pages.mjs", &[env!("CARGO_BIN_EXE_weir")]);
    for problems in ["errors", "violations", "overflows"] {
        assert_eq!(observed[problems], json!([]), "{problems}");
    }

    let session = &observed["session"];
    let agents = [
        "meter-b: Deviating",
        "meter-d: Silent, expired",
        "meter-a: Active",
        "meter-c: Active",
        "meter-e: Active",
    ];
    assert_eq!(session["agents"], json!(agents));
    assert!(!session["snippet"].as_str().unwrap().contains(".add("), "{session}");

    let killed = observed["killed"].as_str().unwrap();
    let owner = session["owner"].as_str().unwrap();
    assert_ne!(owner, killed);
    assert_eq!(session["events"][0], format!("{owner} took over from {killed}"));
    assert_eq!(session["events"][1], "meter-d fell silent and expired");

    let nodes = ["node-0", "node-1", "node-2", "node-3"];
    let survivors = Vec::from_iter(nodes.into_iter().filter(|node| *node != killed));
    assert_eq!(session["certificate"], format!("Signed by {}", survivors.join(", ")));

    let takeover = format!("{owner} took over 1 session from {killed}");
    let expected =
        json!({ "nodes": nodes, "departed": killed, "owner": owner, "takeovers": [takeover] });
    assert_eq!(observed["status"], expected);
}

#[test]
fn start_page_lists_doubtful_inputs_and_edits_only_own_values() {
    let observed = run_in_browser(&TestServer::start(), "start_page_inputs.mjs");
    for problems in ["errors", "violations", "overflows"] {
        assert_eq!(observed[problems], json!([]), "{problems}");
    }

    let markup = r#"<img src=x onerror="throw 1">"#;
    let first = &observed["withoutAgents"];
    let row = json!([markup, "No quorum", "needs 3 active agents", "3", "not set yet"]);
    assert_eq!(first["rows"][0], row);
    assert_eq!(first["rows"].as_array().unwrap().len(), 12);
    assert!(first["note"].as_str().unwrap().contains("14 doubtful inputs"), "{first}");
    assert_eq!(first["showsAgents"], false);
    assert!(observed["reported"][2].as_str().unwrap().starts_with("<b>north</b>: 3"), "{observed}");

    assert_eq!(observed["disconnected"], json!([false, false, true]));
    let label = "bypass (plant–farm): opened by the input breaker";
    assert_eq!(observed["opened"], json!({ "isDisabled": true, "label": label }));

    assert!((number(&observed["movedTo"]) + 10.0).abs() < 0.1, "{observed}");
    assert!((number(&observed["b"]) + 1.0).abs() < 1e-9, "{observed}");
    assert_eq!(observed["weight"], 2);
    assert_eq!(observed["edgeButtons"], json!([2, 0]));
}

/// Runs one of the checks in `start_page_alarms.mjs`.
fn check_alarms(check: &str) {
    let observed = run_script("start_page_alarms.mjs", &[env!("CARGO_BIN_EXE_weir"), check]);
    for problems in ["errors", "violations", "overflows"] {
        assert_eq!(observed[problems], json!([]), "{problems}");
    }
}

#[test]
fn start_page_shows_the_causes_of_an_alarm_and_goes_back_in_time() {
    check_alarms("history");
}

#[test]
fn start_page_shows_no_past_without_a_history_or_to_a_signed_link() {
    check_alarms("present");
}

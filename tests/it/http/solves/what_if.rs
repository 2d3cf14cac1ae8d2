//! Tests what-if queries and sensitivities against updates of a second session, and `weir what-if`.

use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};

use crate::support::http::client::{Response, get, post_json, request};
use crate::support::http::server::TestServer;
use crate::support::http::what_if::grid;
use crate::support::wait::eventually;

fn matrix() -> Value {
    json!({
        "matrix": [[0, 2, 1], [3, 1, 0], [1, -4, 5]],
        "vector": [3, 4, 2],
        "outputs": [{ "name": "spread", "indices": [0, 1], "values": [1, -1] }],
    })
}

/// A chain from ground whose outages, with all outputs, make a response of more than 100 MB.
fn chain(edges: usize) -> Value {
    let to = Vec::from_iter((0..edges).map(|node| node.checked_sub(1)));
    let edges_json =
        json!({ "from": Vec::from_iter(0..edges), "to": to, "weight": vec![1; edges] });
    json!({ "vector": vec![1; edges], "edges": edges_json })
}

struct Session<'s> {
    server: &'s TestServer,
    path: String,
}

impl<'s> Session<'s> {
    fn open(server: &'s TestServer, system: &Value) -> Self {
        let path = "/api/v1/sessions?live=true&tolerance=1e-12";
        let created = post_json(server.address, path, &system.to_string());
        Self { server, path: created.header("location").unwrap().to_owned() }
    }

    fn post(&self, path: &str, body: &Value) -> Response {
        post_json(self.server.address, &format!("{}/{path}", self.path), &body.to_string())
    }

    fn read(&self, path: &str) -> Value {
        get(self.server.address, &format!("{}/{path}", self.path)).json()
    }

    /// Returns the lines of the response: a header, one line for each case, and a summary.
    fn what_if(&self, body: &Value) -> Vec<Value> {
        let response = self.post("what-if", body);
        assert!(response.status == 200, "{}", response.text());
        response.frames().collect()
    }

    /// Starts a response that is too large for the buffers between server and client.
    fn stall(&self) -> Response {
        self.post("what-if", &json!({ "cases": "each_edge", "report": { "outputs": "all" } }))
    }

    /// Repeats the query of [`Self::stall`] until the server has the memory for it.
    fn await_free_memory(&self) {
        eventually("the memory is released", || (self.stall().status == 200).then_some(()));
    }
}

/// Returns the outputs of a new session after `update`.
fn outputs_after(server: &TestServer, system: &Value, update: &Value) -> Vec<f64> {
    let session = Session::open(server, system);
    assert_eq!(session.post("costs", update).status, 200);
    numbers(&session.read("outputs?settled=1&at_least=1")["outputs"], "value")
}

fn numbers(items: &Value, field: &str) -> Vec<f64> {
    items.as_array().unwrap().iter().map(|item| item[field].as_f64().unwrap()).collect()
}

#[track_caller]
fn assert_close(found: &[f64], expected: &[f64], tolerance: f64) {
    let is_close = found.iter().zip(expected).all(|(a, b)| (a - b).abs() <= tolerance);
    assert!(is_close && found.len() == expected.len(), "{found:?} ≠ {expected:?}");
}

fn outage(edge: &str) -> Value {
    json!({ "edge_updates": [{ "edge": edge, "weight": 0 }] })
}

#[test]
fn case_equals_the_same_update_and_changes_nothing() {
    let server = TestServer::start();
    let storm = json!({
        "edge_updates": [{ "edge": "L3", "weight": 0 }, { "edge": 1, "weight": 7, "offset": 0.1 }],
        "delta_costs": { "indices": ["town"], "values": [-0.5] },
        "b_updates": [{ "index": "north", "new_value": 2 }],
    });
    let entries = json!({
        "delta_matrix": { "rows": [0], "cols": [0], "values": [1.5] },
        "matrix_updates": [{ "row": 1, "col": 2, "new_value": 9 }],
    });
    for (system, cases) in [(grid(), vec![outage("L1"), storm]), (matrix(), vec![entries])] {
        let session = Session::open(&server, &system);
        let before = session.read("system");
        let lines = session.what_if(&json!({ "cases": cases, "report": { "outputs": "all" } }));
        assert_eq!((lines.len(), &lines[0]["system_version"]), (cases.len() + 2, &json!(0)));

        let base = numbers(&session.read("outputs?settled=1")["outputs"], "value");
        for (case, line) in cases.iter().zip(&lines[1..]) {
            let expected = outputs_after(&server, &system, case);
            assert_close(&numbers(&line["values"], "value"), &expected, 1e-9);
            assert_close(&numbers(&line["values"], "base"), &base, 1e-9);
        }
        assert_eq!(session.read("system"), before);
    }
}

#[test]
fn each_edge_reports_violations_and_islands_of_the_current_version() {
    let server = TestServer::start();
    let session = Session::open(&server, &grid());
    let lines = session.what_if(&json!({ "cases": "each_edge" }));

    let expected = outputs_after(&server, &grid(), &outage("L1"));
    assert_eq!((&lines[1]["name"], &lines[1]["values"][0]["name"]), (&json!("L1"), &json!("L2")));
    assert_close(&numbers(&lines[1]["values"], "loading"), &[expected[1] / 0.4], 1e-9);

    assert_eq!(lines[4], json!({ "type": "case", "index": 3, "name": "L4" }));
    let island = json!({ "unknowns": ["town"], "count": 1, "imbalance": -0.25, "balanced": false });
    assert_eq!(lines[5]["islands"], json!([island]));

    let counts = json!({
        "type": "what_if_ended", "cases": 6, "with_violations": 1, "with_islands": 2, "failed": 0,
    });
    assert_eq!(lines[7], counts);

    assert_eq!(session.post("costs", &outage("L1")).status, 200);
    let started = &session.what_if(&json!({ "cases": "each_edge" }))[0];
    assert_eq!(
        ["system_version", "cases", "base_violations"].map(|field| &started[field]),
        [1, 5, 1]
    );
}

#[test]
fn invalid_cases_keep_their_place_across_chunks() {
    let server = TestServer::start();
    let session = Session::open(&server, &grid());

    let load = |k: usize| json!({ "delta_costs": { "indices": ["town"], "values": [k] } });
    let mut cases = Vec::from_iter((0..300).map(load));
    let many = json!({ "delta_costs": { "indices": vec![0; 65_537], "values": vec![0; 65_537] } });
    let invalid = [
        (0, outage("spru"), "unknown-name"),
        (3, json!(7), "invalid-request"),
        (9, json!({ "edge_update": [] }), "invalid-request"),
        (
            10,
            json!({ "edge_updates": [{ "edge": 0, "weight": 1, "ofset": 1 }] }),
            "invalid-request",
        ),
        (256, json!({ "b_updates": [{ "index": 4, "new_value": 1 }] }), ""),
        (299, many, "invalid-request"),
    ];
    for (index, case, _) in invalid.iter() {
        cases[*index] = case.clone();
    }

    let body = json!({ "cases": cases, "report": { "outputs": ["spur"] } }).to_string();
    // With a charset, the test client does not require that the body matches its schema.
    let headers = [("content-type", "application/json; charset=utf-8")];
    let line = format!("POST {}/what-if", session.path);
    let lines = Vec::from_iter(request(server.address, &line, &headers, body.as_bytes()).frames());

    for (index, line) in lines[1..=300].iter().enumerate() {
        assert_eq!(line["index"], index);
        let Some((.., code)) = invalid.iter().find(|(position, ..)| *position == index) else {
            assert_close(&numbers(&line["values"], "value"), &[0.25 - index as f64], 1e-9);
            continue;
        };
        let problem = &line["problem"];
        assert!(problem["type"].as_str().unwrap().ends_with(code), "{line}");
        let pointer = problem["errors"][0]["pointer"].as_str().unwrap();
        assert!(pointer.starts_with(&format!("/cases/{index}")), "{line}");
    }

    assert!(lines[1].to_string().contains("`spur`"), "{}", lines[1]);
    assert_eq!(lines[301]["failed"], invalid.len());
}

#[test]
fn invalid_or_oversized_requests_get_typed_problems() {
    let server = TestServer::start();
    let [grid, matrix, chain] =
        [grid(), matrix(), chain(4_097)].map(|system| Session::open(&server, &system));
    let report = |report: Value| json!({ "cases": "each_edge", "report": report });
    for (session, path, body, code) in [
        (&grid, "what-if", json!({}), "invalid-request"),
        (&grid, "what-if", json!({ "cases": "each_node" }), "invalid-request"),
        (&grid, "what-if", json!({ "cases": [], "reports": "limits" }), "invalid-request"),
        (&grid, "what-if", json!({ "cases": vec![json!({}); 131_073] }), "invalid-request"),
        (&grid, "what-if", json!({ "cases": vec![0; 1_025] }), "invalid-request"),
        (&grid, "what-if", report(json!({ "entries": [0], "outputs": [0] })), "invalid-request"),
        (&grid, "what-if", report(json!({ "outputs": ["spru"] })), "unknown-name"),
        (&grid, "what-if?at_least=5", report(json!("limits")), "version-not-reached"),
        (&matrix, "what-if", report(json!("limits")), "invalid-request"),
        (&chain, "what-if", report(json!({ "outputs": "all" })), "invalid-request"),
        (&grid, "sensitivities", json!({ "output": "spru" }), "unknown-name"),
        (&grid, "sensitivities", json!({ "output": "L1", "largest": 0 }), "invalid-request"),
    ] {
        let problem = session.post(path, &body).json();
        assert_eq!(problem["type"], format!("/problems/{code}"), "{problem}");
    }
}

#[test]
fn stalled_response_holds_its_memory_but_delays_no_update_until_its_client_leaves() {
    let server = TestServer::with_config(|_, node| node.max_request_memory_bytes = 7 << 20);
    let session = Session::open(&server, &chain(2_000));
    let stalled = session.stall();
    assert_eq!((stalled.status, session.stall().status), (200, 503));

    // This body is large enough to need the memory for decoded bodies.
    let update =
        json!({ "delta_costs": { "indices": vec![7; 20_000], "values": vec![1; 20_000] } });
    assert_eq!(session.post("costs", &update).status, 200);
    // The edge to ground carries all injections: 2,000 and the 20,000 of the update.
    assert_close(
        &numbers(&session.read("outputs?names=0&settled=1")["outputs"], "value"),
        &[22e3],
        1e-3,
    );
    // The compute slot is free too.
    assert_eq!(session.post("solve", &json!({ "vectors": [vec![1; 2_000]] })).status, 200);
    drop(stalled);
    session.await_free_memory();
}

#[test]
fn response_is_aborted_when_its_client_stalls_for_too_long() {
    let server = TestServer::with_config(|http, node| {
        node.max_request_memory_bytes = 7 << 20;
        http.keep_alive = Duration::from_millis(500);
    });
    let session = Session::open(&server, &chain(2_000));
    let stalled = session.stall();
    session.await_free_memory();
    assert_eq!(stalled.status, 200);
    assert!(stalled.discard_unchecked().is_err());
}

/// The step of the finite differences.
const STEP: f64 = 1e-5;

/// Returns the update that scales the weight and the offset of an edge by `1 + STEP`.
fn scale_edge(system: &Value, name: &Value) -> Value {
    let edges = &system["edges"];
    let names = edges["name"].as_array().unwrap();
    let edge = names.iter().position(|candidate| candidate == name).unwrap();
    let scaled = |field: &str| edges[field][edge].as_f64().unwrap() * (1.0 + STEP);
    let edit = json!({ "edge": edge, "weight": scaled("weight"), "offset": scaled("offset") });
    json!({ "edge_updates": [edit] })
}

#[test]
fn sensitivities_match_finite_differences() {
    let server = TestServer::start();
    for (system, output_name, output_index) in [(grid(), "L2", 1), (matrix(), "spread", 0)] {
        let session = Session::open(&server, &system);
        let query = json!({ "output": output_name, "largest": 2 });
        let result = session.post("sensitivities", &query).json();
        let before = result["output"]["value"].as_f64().unwrap();

        // `update` moves the first item of the list `field` by one step.
        let check = |field: &str, update: Value| {
            let derivatives = numbers(&result[field], "derivative");
            let after = outputs_after(&server, &system, &update)[output_index];
            assert_close(&derivatives[..1], &[(after - before) / STEP], 1e-4);
            assert_eq!(derivatives.len(), 2);
            assert!(derivatives[0].abs() >= derivatives[1].abs().max(0.01));
        };

        let costs = json!({ "indices": [result["b"][0]["unknown"]], "values": [STEP] });
        check("b", json!({ "delta_costs": costs }));

        let is_network = system["edges"]["name"].is_array();
        if is_network {
            check("edges", scale_edge(&system, &result["edges"][0]["edge"]));
        } else {
            let entry = &result["entries"][0];
            let delta = json!({ "rows": [entry["row"]], "cols": [entry["col"]], "values": [STEP] });
            check("entries", json!({ "delta_matrix": delta }));
        }
    }
}

#[test]
fn command_prints_the_lines_of_the_endpoint_or_the_worst_cases() {
    let directory = tempfile::tempdir().unwrap();
    for (name, text) in [
        ("grid.json", grid().to_string()),
        ("edges.csv", "from,to,ohm\na,b,1\na,b,1\nb,c,2\n".to_owned()),
        ("A.mtx", "%%MatrixMarket matrix coordinate real general\n1 1 1\n1 1 4\n".to_owned()),
        (
            "cases.json",
            json!({ "cases": [{}, outage("x")], "report": { "entries": [0] } }).to_string(),
        ),
    ] {
        std::fs::write(directory.path().join(name), text).unwrap();
    }

    let run = |arguments: &str| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_weir"));
        command.arg("what-if").args(arguments.split(' ')).current_dir(&directory);
        let output = command.output().unwrap();
        (output.status.code().unwrap(), String::from_utf8(output.stdout).unwrap())
    };
    let parse =
        |text: String| Vec::from_iter(text.lines().map(|line| line.parse::<Value>().unwrap()));

    let server = TestServer::start();
    let expected = Session::open(&server, &grid()).what_if(&json!({ "cases": "each_edge" }));
    assert_eq!(parse(run("grid.json --json").1)[1..], expected[1..]);

    let (code, text) = run("grid.json --worst 2");
    let listed =
        Vec::from_iter(text.lines().skip(4).filter_map(|line| line.split_whitespace().next()));
    assert_eq!((code, listed), (0, vec!["spur", "L1"]), "{text}");

    let lines = parse(run("edges.csv --ground c --inject a=1 --json").1);
    assert_eq!(["cases", "with_islands"].map(|field| &lines.last().unwrap()[field]), [3, 1]);

    let (code, text) = run("A.mtx --cases cases.json --json");
    assert_eq!((code, &parse(text)[1]["values"][0]["value"]), (1, &json!(0.25)));

    for arguments in ["A.mtx", "missing.json", "grid.json --ground a", "grid.json --cases A.mtx"] {
        assert_eq!(run(arguments).0, 2, "{arguments}");
    }
}

#[test]
fn command_reports_what_it_could_not_check() {
    let directory = tempfile::tempdir().unwrap();
    for (name, text) in [
        ("limit.csv", "from,to,x,limit\na,b,1,5\nc,d,1,5\n"),
        ("length.csv", "from,to,x,length\na,b,1,5\n"),
        ("all.json", r#"{"cases": "each_edge", "report": {"outputs": "all"}}"#),
    ] {
        std::fs::write(directory.path().join(name), text).unwrap();
    }

    let run = |arguments: &str| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_weir"));
        let output = command.args(arguments.split(' ')).current_dir(&directory).output().unwrap();
        (output.status.code(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
    };

    let valid_command = "what-if limit.csv --ground a --ground c --inject b=-7";
    let (_, text) = run(valid_command);
    assert!(text.contains("-7.0000"));
    assert!(!text.contains("warning"));
    assert!(!text.contains("not counted"));

    for (arguments, code, expected) in [
        ("what-if limit.csv --inject b=-1", 2, "--ground"),
        ("what-if limit.csv --ground a --inject d=-1", 1, "1 undetermined output"),
        ("what-if limit.csv --ground a --ground c", 2, "all injections are 0"),
        ("what-if limit.csv --ground a --ground c --cases all.json", 0, "all injections are 0"),
        (&format!("{valid_command} --cases all.json"), 0, "violations not counted"),
        ("what-if length.csv --ground a --inject b=-9", 0, "no edge or output has a limit"),
        ("what-if length.csv --ground a --inject b=-9", 0, "`length`"),
        ("solve length.csv --ground a --inject b=-9", 0, "`length`"),
    ] {
        let (found, text) = run(arguments);
        assert!(found == Some(code) && text.contains(expected), "{arguments}: {text}");
    }
}

//! Tests of inputs. This file has those that clients declare, set and read.

mod durability;
mod order;
mod randomized;
mod reports;

use serde_json::{Value, json};

use crate::support::http::client::{get, post_json, request};
use crate::support::http::inputs::plant;
use crate::support::http::networks::{Session, grid};
use crate::support::http::reports::problem_summary;
use crate::support::http::server::TestServer;

/// Sends `lines` as a stream, and returns the lines of the response.
fn stream(session: &Session, path: &str, lines: impl IntoIterator<Item = Value>) -> Vec<Value> {
    let body = String::from_iter(lines.into_iter().map(|line| format!("{line}\n")));
    let headers = [("content-type", "application/x-ndjson")];
    let line = format!("POST {}{path}", session.1);
    request(session.0, &line, &headers, body.as_bytes()).frames().collect()
}

/// Returns [`grid`] with a switch on `L1` and a load at `south`.
fn switched_grid() -> Value {
    let mut system = grid();
    system["inputs"] = json!([
        {"name": "switch", "edges": ["L1"]},
        {"name": "load, south", "b": {"south": -1}},
    ]);
    system
}

#[test]
fn values_are_set_by_name_and_listed() {
    let server = TestServer::start();
    let session = Session::open(server.address, &plant(json!({"session_id": "plant"})));
    let unset = |name| json!({"name": name, "value": 0.0, "state": "good", "reporters": []});
    let expected = json!({"session_id": "plant", "system_version": 0, "inputs": [unset("load"), unset("solar")]});
    assert_eq!(session.get("/inputs"), expected);

    let acknowledgement = session.apply("/inputs?wait_ms=60000", json!({"solar": 4, "load": 2.5}));

    assert_eq!(acknowledgement["settled"], true);
    assert_eq!(acknowledgement.get("superseded"), None);
    session.assert_solution(&[3.5, 8.0]);
    let listed = session.inputs("?names=solar,load&at_least=1");
    assert_eq!([&listed[0]["value"], &listed[1]["value"]], [4.0, 2.5]);
    assert!(listed[0]["time"].is_string());
    assert_eq!(session.inputs("?state=doubtful"), Vec::<Value>::new());
    assert_eq!(problem_summary(&session.get("/inputs?at_least=9")), "409 version-not-reached ");
}

#[test]
fn each_line_of_a_stream_is_applied_or_rejected_by_itself() {
    let server = TestServer::start();
    let session = Session::open(server.address, &plant(json!({})));
    let lines = || {
        [
            json!({"load": 1}),
            json!({"solar": 7, "laod": 5}),
            json!({"load": "high"}),
            json!({"solar": 3}),
        ]
    };

    let all = stream(&session, "/inputs", lines());
    let statuses = Value::from_iter(all[..4].iter().map(|line| line["status"].clone()));
    assert_eq!(statuses, json!(["accepted", "rejected", "rejected", "accepted"]));
    assert_eq!(all[4], json!({"type": "end", "accepted": 2, "duplicates": 0, "rejected": 2}));
    session.assert_solution(&[2.0, 6.0]);

    let rejected = stream(&session, "/inputs?acknowledge=rejected", lines());
    assert_eq!(rejected, [all[1].clone(), all[2].clone(), all[4].clone()]);
}

#[test]
fn key_in_the_url_makes_a_retry_a_duplicate() {
    let server = TestServer::start();
    let session = Session::open(server.address, &plant(json!({})));
    let path = "/inputs?source_node=bridge&sequence=1";
    session.apply(path, json!({"load": 1}));
    session.apply("/inputs", json!({"load": 2}));

    assert_eq!(session.post(path, &json!({"load": 1}))["status"], "duplicate");
    session.assert_solution(&[3.0, 0.0]);
    assert_eq!(stream(&session, path, [json!({"load": 1})])[0]["status"], 422);
}

#[test]
fn invalid_requests_point_at_their_cause_and_change_nothing() {
    let server = TestServer::start();
    let session = Session::open(server.address, &switched_grid());
    let before = session.get("/system");
    let add = |input: Value| json!({"add_inputs": [{"name": "fine"}, input]});
    let entry = json!({"rows": [0], "cols": [0], "values": [1]});

    let cases = [
        ("/inputs", json!({"switch": 0, "swich": 1}), "422 unknown-name "),
        ("/inputs", json!({"switch": null}), "422 invalid-request /switch"),
        ("/inputs", json!({"a/b": "1"}), "422 invalid-request /a~1b"),
        ("/inputs", json!({"": 1}), "422 invalid-request "),
        ("/inputs", json!([{"switch": 0}]), "422 invalid-request "),
        ("/inputs", json!({"switch": 1e200}), "422 invalid-costs "),
        ("/inputs?timestamp=noon", json!({"switch": 0}), "400 invalid-query ?timestamp"),
        ("/inputs?timestamp=8e12", json!({"switch": 0}), "422 invalid-request ?timestamp"),
        ("/costs", json!({"inputs": {"swich": 0}}), "422 unknown-name /inputs"),
        ("/costs", json!({"inputs": {"switch": true}}), "422 invalid-request /inputs/switch"),
        ("/costs", json!({"remove_inputs": ["switch", "x"]}), "422 unknown-name /remove_inputs/1"),
        ("/costs", json!({"remove_edges": ["L1"]}), "422 invalid-costs /remove_edges/0"),
        ("/costs", add(json!({"name": "a", "b": {"east": 1}})), "422 unknown-name /add_inputs/1"),
        ("/costs", add(json!({"name": "a", "matrix": entry})), "422 invalid-costs /add_inputs/1"),
        ("/costs", add(json!({"name": "fine"})), "422 invalid-costs /add_inputs/1"),
        (
            "/costs",
            add(json!({"name": "a", "min_reporters": 0})),
            "422 invalid-request /add_inputs/1/min_reporters",
        ),
    ];
    let found = cases.each_ref().map(|(path, body, _)| problem_summary(&session.post(path, body)));
    assert_eq!(found, cases.map(|(_, _, expected)| expected));

    let path = format!("{}/inputs", session.1);
    let repeated = post_json(server.address, &path, r#"{"switch": 0, "switch": 1}"#).json();
    assert_eq!(problem_summary(&repeated), "422 invalid-request ");
    assert_eq!(session.get("/system"), before);
}

#[test]
fn names_select_inputs_and_entries_of_b() {
    let server = TestServer::start();
    let session = Session::open(server.address, &switched_grid());
    session.apply("/inputs", json!({"load, south": 2}));

    assert_eq!(session.reading("load%252C%20south"), json!([2.0, "good"]));
    assert_eq!(session.reading("b%5Bsouth%5D"), json!([-0.5, "good"]));
    let unknown = session.get("/inputs?names=swich");
    assert_eq!(problem_summary(&unknown), "422 unknown-name ");
    assert_eq!(unknown["closest"], "switch");

    let plain = json!({"matrix": [[1]], "vector": [3], "options": {"live": true}});
    let plain = Session::open(server.address, &plain);
    assert_eq!(plain.inputs(""), Vec::<Value>::new());
    assert_eq!(plain.reading("b%5B0%5D"), json!([3.0, "good"]));
    for name in ["load", "b%5B1%5D"] {
        let problem = plain.get(&format!("/inputs?names={name}"));
        assert_eq!(problem_summary(&problem), "422 unknown-name ");
    }
}

#[test]
fn long_list_is_complete() {
    const COUNT: u32 = 3_000;
    let server = TestServer::start();
    let input = |index: u32| json!({"name": format!("{index:0>100}"), "value": f64::from(index)});
    let mut system = plant(json!({}));
    system["inputs"] = (0..COUNT).map(input).collect();
    let session = Session::open(server.address, &system);

    let response = get(server.address, &format!("{}/inputs", session.1)).unchecked().json();
    let listed = response["inputs"].as_array().unwrap().iter();
    let listed = listed.map(|input| json!({"name": input["name"], "value": input["value"]}));
    assert_eq!(Value::from_iter(listed), system["inputs"]);
}

#[test]
fn replacement_discards_the_inputs_with_their_timestamps() {
    let server = TestServer::start();
    let session = Session::open(server.address, &plant(json!({})));
    session.apply("/inputs?timestamp=2000", json!({"load": 5}));

    let inputs = json!([{"name": "load", "value": 2, "b": {"0": 3}}]);
    session.put("/system", json!({"matrix": [[2]], "vector": [4], "inputs": inputs}));
    session.assert_solution(&[5.0]);
    assert_eq!(
        problem_summary(&session.post("/inputs", &json!({"solar": 1}))),
        "422 unknown-name "
    );
    session.apply("/inputs?timestamp=1000", json!({"load": 4}));
    session.assert_solution(&[8.0]);

    session.put("/system", json!({"matrix": [[2]], "vector": [4]}));
    assert_eq!(session.inputs(""), Vec::<Value>::new());
    session.assert_solution(&[2.0]);
}

#[test]
fn what_if_and_sensitivities_take_inputs() {
    let server = TestServer::start();
    let session = Session::open(server.address, &switched_grid());
    let added = json!([{"name": "wind", "value": 3, "b": {"north": 1}}]);
    let cases = json!([{"inputs": {"switch": 0}}, {"inputs": {"load, south": 0.25}}, {"add_inputs": added}]);
    let body = json!({"cases": cases, "report": {"outputs": ["L2", "G"]}}).to_string();

    let lines = post_json(server.address, &format!("{}/what-if", session.1), &body).frames();
    let flows = lines
        .filter(|line| line["type"] == "case")
        .flat_map(|line| [0, 1].map(|index| line["values"][index]["value"].as_f64().unwrap()));
    // The lines share what `north` injects by their weights, 12 and 4. `G` takes the balance.
    assert_close(flows, &[1.0, 0.5, 0.25, 0.25, 1.0, 3.5]);
    session.assert_outputs(&[0.75, 0.25, 0.5, 0.0625]);

    // The flow on `L2` is 4 / (4 + 12 · switch).
    let response = session.post("/sensitivities", &json!({"output": "L2"}));
    assert_eq!(response["inputs"][0]["input"], "switch", "{response}");
    assert_close(response["inputs"][0]["derivative"].as_f64(), &[-48.0 / 256.0]);
}

#[track_caller]
fn assert_close(found: impl IntoIterator<Item = f64>, expected: &[f64]) {
    let found = Vec::from_iter(found);
    let is_close = found.iter().zip(expected).all(|(found, exact)| (found - exact).abs() < 1e-6);
    assert!(is_close && found.len() == expected.len(), "{found:?} instead of {expected:?}");
}

#[test]
fn repeated_creation_keeps_the_values_and_must_declare_the_same_inputs() {
    let server = TestServer::start();
    let mut system = plant(json!({"session_id": "plant"}));
    let session = Session::open(server.address, &system);
    session.apply("/inputs", json!({"load": 5}));
    let create = |body: &Value| post_json(server.address, "/api/v1/sessions", &body.to_string());

    assert_eq!(create(&system).status, 200);
    session.assert_solution(&[6.0, 0.0]);

    let mut with_quorum = system.clone();
    with_quorum["options"]["min_reporters"] = json!(2);
    system["inputs"][1]["b"]["1"] = json!(3);
    assert_eq!([&with_quorum, &system].map(|body| create(body).status), [409, 409]);
}

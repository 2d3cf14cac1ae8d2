//! Tests that each kind of request passes the gate of the feature that it uses.

use serde_json::{Value, json};
use weir_policy::formats::{Feature, FormatRange};

use crate::support::http::client::{get, request};
use crate::support::http::server::TestServer;

const COSTS: &str = "POST /api/v1/sessions/plain/costs";

fn send(server: &TestServer, line: &str, body: &Value) -> (u16, Value) {
    let headers = [("content-type", "application/json")];
    let response = request(server.address, line, &headers, body.to_string().as_bytes());
    (response.status, response.json())
}

/// Sends `requests` to a node of the format before that of `feature`, which has the session `plain`.
fn assert_rejected_without(feature: Feature, requests: &[(&str, Value)]) {
    let before = feature.format() - 1;
    let formats = FormatRange { oldest: before, newest: before };
    let server = TestServer::with_config(|_, node| node.formats = formats);
    let plain = json!({ "session_id": "plain", "matrix": [[2]], "vector": [1], "options": { "live": true } });
    assert_eq!(send(&server, "POST /api/v1/sessions", &plain).0, 201);

    for (line, body) in requests {
        let (status, problem) = send(&server, line, body);
        assert_eq!(status, 409, "{line}: {problem}");
        assert!(problem["type"].as_str().unwrap().ends_with("/upgrade-incomplete"), "{problem}");
    }

    let sessions = get(server.address, "/api/v1/sessions").json()["sessions"].take();
    assert_eq!(sessions.as_array().unwrap().len(), 1);
    assert_eq!(sessions[0]["system_version"], 0);
    assert_eq!(get(server.address, "/api/v1/feeds").json()["feeds"], json!([]));
}

#[test]
fn request_for_networks_is_rejected_without_their_format_and_changes_nothing() {
    let labeled = json!({ "matrix": [[2]], "vector": [1], "labels": ["inlet"] });
    let by_label = json!({ "indices": ["inlet"], "values": [1] });
    let requests = [
        ("POST /api/v1/sessions", labeled.clone()),
        ("PUT /api/v1/sessions/plain/system", labeled),
        (COSTS, json!({ "delta_costs": by_label })),
        (COSTS, json!({ "type": "cost_report", "node_id": "meter", "local_costs": by_label })),
        ("POST /api/v1/swarm/costs", json!({ "feed": "prices", "delta_costs": by_label })),
    ];
    assert_rejected_without(Feature::Networks, &requests);
}

#[test]
fn request_for_inputs_is_rejected_without_their_format_and_changes_nothing() {
    let inputs = json!([{ "name": "load", "b": { "0": 1 } }]);
    let declared = json!({ "matrix": [[2]], "vector": [1], "inputs": inputs });
    let options = json!({ "live": true, "min_reporters": 2 });
    let values = json!({ "load": 1 });
    let requests = [
        ("POST /api/v1/sessions", declared.clone()),
        ("POST /api/v1/sessions", json!({ "matrix": [[2]], "vector": [1], "options": options })),
        ("PUT /api/v1/sessions/plain/system", declared),
        (COSTS, json!({ "add_inputs": inputs })),
        (COSTS, json!({ "remove_inputs": ["load"] })),
        (COSTS, json!({ "inputs": values })),
        (COSTS, json!({ "type": "cost_report", "node_id": "meter", "inputs": values })),
        ("POST /api/v1/swarm/costs", json!({ "feed": "prices", "inputs": values })),
    ];
    assert_rejected_without(Feature::Inputs, &requests);
}

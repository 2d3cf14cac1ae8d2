//! Tests that each kind of request passes the gate of the feature that it uses.

use serde_json::{Value, json};
use weir_policy::formats::{Feature, FormatRange};

use crate::support::http::client::{get, request};
use crate::support::http::server::TestServer;

fn send(server: &TestServer, line: &str, body: &Value) -> (u16, Value) {
    let headers = [("content-type", "application/json")];
    let response = request(server.address, line, &headers, body.to_string().as_bytes());
    (response.status, response.json())
}

#[test]
fn request_for_a_feature_that_a_node_lacks_is_rejected_and_changes_nothing() {
    let before = Feature::Networks.format() - 1;
    let formats = FormatRange { oldest: before, newest: before };
    let server = TestServer::with_config(|_, node| node.formats = formats);
    let plain = json!({ "session_id": "plain", "matrix": [[2]], "vector": [1], "options": { "live": true } });
    assert_eq!(send(&server, "POST /api/v1/sessions", &plain).0, 201);

    let labeled = json!({ "matrix": [[2]], "vector": [1], "labels": ["inlet"] });
    let by_label = json!({ "indices": ["inlet"], "values": [1] });
    let requests = [
        ("POST /api/v1/sessions", labeled.clone()),
        ("PUT /api/v1/sessions/plain/system", labeled),
        ("POST /api/v1/sessions/plain/costs", json!({ "delta_costs": by_label })),
        (
            "POST /api/v1/sessions/plain/costs",
            json!({ "type": "cost_report", "node_id": "meter", "local_costs": by_label }),
        ),
        ("POST /api/v1/swarm/costs", json!({ "feed": "prices", "delta_costs": by_label })),
    ];
    for (line, body) in requests {
        let (status, problem) = send(&server, line, &body);
        assert_eq!(status, 409, "{line}: {problem}");
        assert!(problem["type"].as_str().unwrap().ends_with("/upgrade-incomplete"), "{problem}");
    }

    let sessions = get(server.address, "/api/v1/sessions").json()["sessions"].take();
    assert_eq!(sessions.as_array().unwrap().len(), 1);
    assert_eq!(sessions[0]["system_version"], 0);
    assert_eq!(get(server.address, "/api/v1/feeds").json()["feeds"], json!([]));
}

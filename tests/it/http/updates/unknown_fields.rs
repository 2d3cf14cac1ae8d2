//! A request with an unknown field is rejected as a whole, on every path.

use serde_json::{Value, json};

use crate::support::http::client::{get, post_json, request};
use crate::support::http::feeds::{COSTS, increment, system_with_feeds};
use crate::support::http::networks::{Session, grid};
use crate::support::http::server::TestServer;
use crate::support::http::websocket::client::Socket;

/// Asserts that the first error is at `pointer`, and suggests the field `intended`.
#[track_caller]
fn assert_suggests(problem: &Value, pointer: &str, intended: &str) {
    assert_eq!(problem["type"], "/problems/invalid-request", "{problem}");
    let error = &problem["errors"][0];
    assert_eq!(error["pointer"], pointer, "{problem}");
    let suggestion = format!("did you mean `{intended}`?");
    assert!(error["detail"].as_str().unwrap().contains(&suggestion), "{problem}");
}

#[test]
fn misspelled_update_is_rejected_on_every_transport() {
    let server = TestServer::start();
    let address = server.address;
    post_json(address, "/api/v1/sessions?session_id=a", &system_with_feeds(json!(["prices"])));
    let update = json!({
        "type": "cost_update", "session_id": "a",
        "matrix_updates": [{ "row": 0, "col": 0, "new_value": 2 }],
        "b_update": [{ "index": 0, "new_value": 2 }],
    });
    let single = post_json(address, COSTS, &update.to_string());
    assert_eq!(single.status, 422);
    assert_suggests(&single.json(), "/b_update", "b_updates");

    let array = post_json(address, COSTS, &json!([update]).to_string()).json();
    assert_suggests(&array["results"][0]["problem"], "/0/b_update", "b_updates");

    let ndjson = [("content-type", "application/x-ndjson")];
    let lines = request(address, &format!("POST {COSTS}"), &ndjson, update.to_string().as_bytes());
    assert_suggests(&lines.frames().next().unwrap()["problem"], "/b_update", "b_updates");

    let reply = Socket::open(address).request(&update);
    assert_suggests(&reply["problem"], "/b_update", "b_updates");

    let mut published = increment("prices", 1, None);
    published["b_update"] = update["b_update"].clone();
    let problem = post_json(address, COSTS, &published.to_string()).json();
    assert_suggests(&problem, "/b_update", "b_updates");

    assert_eq!(get(address, "/api/v1/sessions/a/solution?settled=1").json()["system_version"], 0);
}

#[test]
fn misspelled_field_is_rejected_in_every_nested_object() {
    let server = TestServer::start();
    let session = Session::open(server.address, &grid());
    let entry = json!({ "row": 0, "col": 0, "new_value": 1, "old_vaule": 1 });
    let matrix = json!({ "rows": [], "cols": [], "values": [], "col": [] });
    let edges = json!({ "from": [0], "to": [1], "weight": [1], "ofset": [1] });
    let ground = json!({ "node": 0, "potential": 0, "nodes": [] });
    for (field, edits, place, intended) in [
        ("delta_costs", json!({ "indices": [], "values": [], "value": 1 }), "value", "values"),
        ("delta_matrix", matrix, "col", "cols"),
        ("b_updates", json!([{ "index": 0, "new_value": 1, "idex": 1 }]), "0/idex", "index"),
        ("matrix_updates", json!([entry]), "0/old_vaule", "old_value"),
        ("edge_updates", json!([{ "edge": 0, "weight": 1, "ofset": 1 }]), "0/ofset", "offset"),
        ("limits", json!([{ "output": 0, "limt": 1 }]), "0/limt", "limit"),
        ("add_edges", edges, "ofset", "offset"),
        ("ground", json!([ground]), "0/nodes", "node"),
    ] {
        let problem = session.update(json!({ field: edits }));
        assert_suggests(&problem, &format!("/{field}/{place}"), intended);
    }
    assert_eq!(session.get("")["system_version"], 0);
}

#[test]
fn misspelled_report_is_rejected() {
    let server = TestServer::start();
    let session = Session::open(server.address, &grid());
    let costs = json!({ "indices": [0], "values": [1] });
    let mut report = json!({ "type": "cost_report", "node_id": "a", "local_costs": costs });
    for value in [json!(true), Value::Null] {
        report["withdrawn"] = value;
        assert_suggests(&session.update(report.clone()), "/withdrawn", "withdraw");
    }
}

#[test]
fn misspelled_replacement_of_the_system_or_its_outputs_is_rejected() {
    let server = TestServer::start();
    let session = Session::open(server.address, &grid());
    for (object, field, intended) in
        [("", "label", "labels"), ("/edges", "ofset", "offset"), ("/outputs/0", "limt", "limit")]
    {
        let mut system = grid();
        system.pointer_mut(object).unwrap()[field] = json!([]);
        assert_suggests(&session.put("/system", system), &format!("{object}/{field}"), intended);
    }
    let matrix = json!({ "rows": 1, "cols": 1, "data": { "values": [1], "row_indice": [0] } });
    let problem = session.put("/system", json!({ "matrix": matrix, "vector": [1] }));
    assert_suggests(&problem, "/matrix/data/row_indice", "row_indices");
    let problem = session.put("/outputs", json!({ "outputs": [], "limit": [] }));
    assert_suggests(&problem, "/limit", "limits");
    assert_eq!(session.get("")["system_version"], 0);

    let acknowledgement = session.put("/system", grid());
    assert_eq!(acknowledgement["warnings"][0]["pointer"], "/options", "{acknowledgement}");
}

#[test]
fn misspelled_solve_or_query_is_rejected() {
    let server = TestServer::start();
    let session = Session::open(server.address, &grid());
    let id = session.id();
    let system = json!({ "matrix": [[1]], "vector": [1], "options": {}, "flow_nexus": {} });
    let block = format!("sessions/{id}/solve");
    for (endpoint, mut body, object, field, intended) in [
        ("solve-stream", grid(), "", "grounds", "ground"),
        ("sessions", system.clone(), "/options", "persistant", "persistent"),
        ("sessions", system.clone(), "/options", "rtol", "tolerance"),
        ("sessions", system, "/flow_nexus", "cost_agregation", "cost_aggregation"),
        ("sessions", grid(), "", "tolerance", "options.tolerance"),
        ("sessions", grid(), "", "tolerence", "options.tolerance"),
        ("sessions", grid(), "", "live", "options.live"),
        ("sessions", json!({ "vector": [1] }), "", "A", "matrix"),
        ("sessions", json!({ "matrix": [[1]] }), "", "b", "vector"),
        ("verify", json!({ "session_id": id }), "", "exaustive", "exhaustive"),
        ("entries", json!({ "session_id": id, "entries": [0] }), "", "acuracy", "accuracy"),
        ("swarm/join", json!({ "session_id": id, "node_id": "a" }), "", "publickey", "public_key"),
        (&block, json!({ "vectors": [[1, 1]] }), "", "vector", "vectors"),
    ] {
        body.pointer_mut(object).unwrap()[field] = json!(true);
        let response = post_json(server.address, &format!("/api/v1/{endpoint}"), &body.to_string());
        assert_suggests(&response.json(), &format!("{object}/{field}"), intended);
    }

    for resource in ["", "/residuals", "/export"] {
        let problem = session.get(&format!("{resource}?at_leest=1"));
        assert_eq!(problem["errors"][0]["pointer"], "?at_leest", "{problem}");
    }
    let problem = session.get("/solution?index=1");
    assert!(problem["detail"].as_str().unwrap().contains("did you mean `indices`?"), "{problem}");
}

#[test]
fn websocket_message_has_only_its_envelope_as_extra_fields() {
    let server = TestServer::start();
    let session = Session::open(server.address, &grid());
    let solve = json!({ "type": "solve_request", "matrix": [[1]], "vector": [1] });
    let verify = json!({ "type": "verify", "session_id": session.id() });
    let subscribe = json!({ "type": "subscribe", "session_id": session.id() });
    for (mut message, field, intended) in
        [(solve, "metod", "method"), (verify, "row", "rows"), (subscribe, "folow", "follow")]
    {
        message["request_id"] = json!(7);
        message["at_least"] = json!(0);
        let reply = Socket::open(server.address).request(&message);
        assert_ne!(reply["type"], "error", "{reply}");

        message[field] = json!(true);
        let reply = Socket::open(server.address).request(&message);
        assert_suggests(&reply["problem"], &format!("/{field}"), intended);
    }
}

#[test]
fn envelope_fields_are_known_only_on_a_websocket() {
    let server = TestServer::start();
    let session = Session::open(server.address, &grid());
    let costs = json!({ "indices": [0], "values": [1] });
    let update = json!({ "type": "cost_update", "delta_costs": { "indices": [1], "values": [1] } });
    let report = json!({ "type": "cost_report", "node_id": "a", "local_costs": costs });
    for mut message in [update, report] {
        message["session_id"] = json!(session.id());
        message["at_least"] = json!(0);
        message["request_id"] = json!(7);
        let problem = session.update(message.clone());
        assert_eq!(problem["type"], "/problems/invalid-request", "{problem}");
        let reply = Socket::open(server.address).request(&message);
        assert_eq!(reply["status"], "accepted", "{reply}");
        assert_eq!(reply.get("warnings"), None);
    }
}

#[test]
fn misspelled_array_of_an_archive_is_rejected() {
    let server = TestServer::start();
    let session = Session::open(server.address, &grid());
    let mut archive = include_bytes!("../../cases/numpy/changes.npz").to_vec();
    for start in 0..archive.len() {
        if archive[start..].starts_with(b"delta_values") {
            archive[start..][..12].copy_from_slice(b"delta_vaules");
        }
    }
    let headers = [("content-type", "application/x-npz")];
    let response =
        request(server.address, &format!("POST {}/costs", session.1), &headers, &archive);
    let error = &response.json()["errors"][0];
    assert_eq!(error["pointer"], "/delta_vaules");
    assert!(error["expected"].as_str().unwrap().contains("`delta_values`"), "{error}");
}

//! Tests updates to live sessions against an independent dense solve of the updated system.

use serde_json::{Value, json};
use weir_solver::gallery;

use super::{pointers, post_rejected};
use crate::support::http::client::{get, post_json, request};
use crate::support::http::costs::{Oracle, costs_path, dominant_system, open, settled_solution};
use crate::support::http::owner::without_durability;
use crate::support::http::server::TestServer;

/// The example update from section 2.2 of the specification, verbatim.
const SPEC_UPDATE_EXAMPLE: &str = r#"{
"type": "cost_update",
"session_id": "uuid-v4",
"timestamp": "2025-09-19T19:26:51.605Z",
"delta_costs": {
"indices": [100, 205, 1337],
"values": [0.01, -0.003, 0.007]
},
"matrix_updates": [
{
"row": 100,
"col": 205,
"old_value": 1.5,
"new_value": 1.51
}
],
"source_node": "node-abc123",
"propagation_depth": 3
}"#;

fn post_update(server: &TestServer, session: &str, update: &Value) -> Value {
    let response = post_json(server.address, &costs_path(session), &update.to_string());
    assert_eq!(response.status, 200);
    response.json()
}

#[test]
fn spec_example_update_is_applied_at_the_acknowledged_version() {
    // `A` is 10 times the identity, plus the entry that the example changes.
    let order = 1_400;
    let rows = Vec::from_iter((0..order).chain([100]));
    let cols = Vec::from_iter((0..order).chain([205]));
    let mut values = vec![10.0; order];
    values.push(1.5);
    let data = json!({"values": values, "row_indices": rows, "col_indices": cols});
    let body = json!({
        "matrix": {"rows": order, "cols": order, "data": data},
        "vector": vec![1.0; order],
        "options": {"tolerance": 1e-12, "swarm_enabled": true},
    });
    let server = TestServer::start();
    let created = post_json(server.address, "/api/v1/sessions", &body.to_string()).json();
    let session = created["session_id"].as_str().unwrap();

    let update = SPEC_UPDATE_EXAMPLE.replace("uuid-v4", session);
    let response = post_json(server.address, "/api/v1/swarm/costs", &update);
    let status = response.status;
    let response = response.json();
    let expected = json!({
        "type": "cost_acknowledgement", "session_id": session, "status": "accepted",
        "system_version": 1,
    });
    assert_eq!((status, without_durability(response)), (200, expected));

    let x = settled_solution(&server, session, 1);
    let mut expected = vec![0.1; order];
    expected[205] = (1.0 - 0.003) / 10.0;
    expected[1337] = 1.007 / 10.0;
    expected[100] = (1.01 - 1.51 * expected[205]) / 10.0;
    for (row, (found, expected)) in x.iter().zip(&expected).enumerate() {
        assert!((found - expected).abs() < 1e-11, "row {row}: expected {expected}, found {found}");
    }

    // The update's `old_value` is now stale.
    let problem = post_rejected(&server, "/api/v1/swarm/costs", &update, 409, "stale-costs");
    assert_eq!(pointers(&problem), ["/matrix_updates/0/old_value"]);
    assert_eq!(problem["errors"][0]["current"], 1.51);
    assert_eq!(settled_solution(&server, session, 1), x);
}

#[test]
fn updated_solutions_match_dense_elimination() {
    let server = TestServer::start();
    let system = dominant_system(60);
    let mut oracle = Oracle::new(&system);
    let session = open(&server, &system);
    let diagonal = oracle.dense[7][7];
    let single = json!({
        "delta_costs": {"indices": [3, 3, 9], "values": [0.5, 0.25, -2]},
        "b_updates": [{"index": 4, "old_value": oracle.b[4], "new_value": 8}],
        "matrix_updates": [
            {"row": 7, "col": 7, "old_value": diagonal, "new_value": 1.5 * diagonal},
            {"row": 0, "col": 59, "new_value": 0.25},
        ],
    });
    assert_eq!(post_update(&server, &session, &single)["system_version"], 1);
    oracle.b[3] += 0.75;
    oracle.b[9] -= 2.0;
    oracle.b[4] = 8.0;
    oracle.dense[7][7] = 1.5 * diagonal;
    oracle.dense[0][59] = 0.25;
    oracle.check(&server, &session, 1);

    let array = json!([
        {"matrix_updates": [{"row": 0, "col": 59, "old_value": 0.25, "new_value": 0}]},
        {"matrix_updates": [{"row": 60, "col": 0, "new_value": 1}]},
        {"delta_costs": {"indices": [59], "values": [1]}, "source_node": "a", "sequence": 1},
        {"delta_costs": {"indices": [59], "values": [1]}, "source_node": "a", "sequence": 1},
    ]);
    let response = post_update(&server, &session, &array);
    assert_eq!(
        (&response["accepted"], &response["duplicates"]),
        (&json!(2), &json!(1)),
        "{response}"
    );
    let results = response["results"].as_array().unwrap();
    let statuses: Vec<&str> =
        results.iter().map(|result| result["status"].as_str().unwrap()).collect();
    assert_eq!(statuses, ["accepted", "rejected", "accepted", "duplicate"]);
    assert_eq!(results[1]["problem"]["type"], "/problems/invalid-costs");
    assert_eq!(pointers(&results[1]["problem"]), ["/1/matrix_updates/0/row"]);
    assert_eq!(results[3]["system_version"], results[2]["system_version"]);
    oracle.dense[0][59] = 0.0;
    oracle.b[59] += 1.0;
    oracle.check(&server, &session, 3);
}

#[test]
fn update_with_one_invalid_change_is_rejected_atomically() {
    let server = TestServer::start();
    let system = dominant_system(20);
    let oracle = Oracle::new(&system);
    let session = open(&server, &system);
    let path = costs_path(&session);

    let current = oracle.dense[2][2];
    let order = 20;
    let stale = json!({
        "delta_costs": {"indices": [1], "values": [5]},
        "matrix_updates": [{"row": 2, "col": 2, "old_value": current + 1.0, "new_value": 0}],
    });
    let problem = post_rejected(&server, &path, &stale.to_string(), 409, "stale-costs");
    assert_eq!(problem["errors"][0]["current"], current);

    let out_of_range = json!({
        "delta_costs": {"indices": [0, order], "values": [5, 5]},
        "b_updates": [{"index": 0, "new_value": 1}, {"index": 99, "new_value": 1}],
        "matrix_updates": [
            {"row": 0, "col": order, "new_value": 1},
            {"row": 2, "col": 2, "old_value": current + 1.0, "new_value": 0},
        ],
    });
    let problem = post_rejected(&server, &path, &out_of_range.to_string(), 422, "invalid-costs");
    let expected = [
        "/delta_costs/indices/1",
        "/b_updates/1/index",
        "/matrix_updates/0/col",
        "/matrix_updates/1/old_value",
    ];
    assert_eq!(pointers(&problem), expected);

    let huge = json!({"delta_costs": {"indices": [0, 0], "values": [1e100, 1e100]}});
    let problem = post_rejected(&server, &path, &huge.to_string(), 422, "invalid-costs");
    assert_eq!(pointers(&problem), ["/delta_costs/values/1"]);

    oracle.check(&server, &session, 0);
}

#[test]
fn keyed_update_is_idempotent() {
    let server = TestServer::start();
    let system = dominant_system(20);
    let mut oracle = Oracle::new(&system);
    let session = open(&server, &system);
    let update = |idempotency_key: Value| {
        let mut update =
            json!({"delta_costs": {"indices": [4], "values": [1]}, "source_node": "a"});
        update.as_object_mut().unwrap().extend(idempotency_key.as_object().unwrap().clone());
        post_update(&server, &session, &update)
    };
    assert_eq!(update(json!({"sequence": 1}))["status"], "accepted");
    let retry = update(json!({"sequence": 1}));
    assert_eq!((&retry["status"], &retry["system_version"]), (&json!("duplicate"), &json!(1)));
    assert_eq!(update(json!({"update_id": "1"}))["system_version"], 2);
    assert_eq!(update(json!({"update_id": "1"}))["status"], "duplicate");
    assert_eq!(update(json!({"sequence": 2}))["system_version"], 3);
    // Without an idempotency key, a retry cannot be distinguished from a new update.
    assert_eq!(update(json!({}))["system_version"], 4);
    assert_eq!(update(json!({}))["system_version"], 5);
    oracle.b[4] += 5.0;
    oracle.check(&server, &session, 5);
}

#[test]
fn reused_idempotency_key_with_different_changes_is_a_conflict() {
    let server = TestServer::start();
    let system = dominant_system(20);
    let mut oracle = Oracle::new(&system);
    let session = open(&server, &system);
    let keyed_update = |idempotency_key: &str, value: f64| {
        format!(
            r#"{{"delta_costs": {{"indices": [4], "values": [{value}]}}, "source_node": "a", {idempotency_key}}}"#
        )
    };

    for (idempotency_key, pointer) in
        [(r#""sequence": 1"#, "/sequence"), (r#""update_id": "x""#, "/update_id")]
    {
        let original = serde_json::from_str(&keyed_update(idempotency_key, 1.0)).unwrap();
        post_update(&server, &session, &original);

        let path = costs_path(&session);
        let different = keyed_update(idempotency_key, 2.0);
        let problem = post_rejected(&server, &path, &different, 409, "idempotency-conflict");
        assert_eq!(pointers(&problem), [pointer]);
    }

    oracle.b[4] += 2.0;
    oracle.check(&server, &session, 2);
}

#[test]
fn keyed_update_stays_idempotent_after_many_other_updates() {
    const UPDATE_COUNT: usize = 70_000;
    let server = TestServer::start();
    let system = dominant_system(20);
    let mut oracle = Oracle::new(&system);
    let session = open(&server, &system);
    let line = |number: usize| {
        let idempotency_key = match number {
            0 => r#""update_id": "first""#.to_owned(),
            _ => format!(r#""sequence": {number}"#),
        };
        format!(
            r#"{{"delta_costs": {{"indices": [4], "values": [1]}}, "source_node": "a", {idempotency_key}}}"#
        ) + "\n"
    };
    let body: String = (0..UPDATE_COUNT).map(line).collect();
    let post = format!("POST {}?acknowledge=rejected", costs_path(&session));
    let headers = [("content-type", "application/x-ndjson")];
    let acks: Vec<Value> =
        request(server.address, &post, &headers, body.as_bytes()).frames().collect();
    assert_eq!(
        acks,
        [json!({"type": "end", "accepted": UPDATE_COUNT, "duplicates": 0, "rejected": 0})]
    );

    let path = costs_path(&session);
    let problem = post_rejected(&server, &path, &line(1), 409, "update-too-old");
    assert_eq!(pointers(&problem), ["/sequence"]);
    for number in [0, UPDATE_COUNT - 1] {
        let retry = serde_json::from_str(&line(number)).unwrap();
        assert_eq!(post_update(&server, &session, &retry)["status"], "duplicate");
    }
    oracle.b[4] += UPDATE_COUNT as f64;
    oracle.check(&server, &session, UPDATE_COUNT as u64);
}

#[test]
fn non_live_and_ended_sessions_reject_updates() {
    let server = TestServer::start();
    let update = r#"{"delta_costs": {"indices": [0], "values": [1]}}"#;
    let system = json!({"matrix": [[2, 1], [1, 3]], "vector": [1, 2]}).to_string();
    let created = post_json(server.address, "/api/v1/sessions", &system).json();
    let path = costs_path(created["session_id"].as_str().unwrap());
    let problem = post_rejected(&server, &path, update, 409, "not-live");
    assert!(problem["hint"].is_string(), "{problem}");
    let headers = [("content-type", "application/x-ndjson")];
    let response = request(server.address, &format!("POST {path}"), &headers, update.as_bytes());
    assert_eq!(response.status, 409);

    let options = json!({"live": true, "time_budget_ms": 300});
    let session = crate::support::http::costs::open_with(&server, &dominant_system(20), options);
    let stream = get(server.address, &format!("/api/v1/sessions/{session}/stream"));
    assert_eq!(stream.frames().last().unwrap()["type"], "end");
    post_rejected(&server, &costs_path(&session), update, 409, "session-ended");
}

#[test]
fn bulk_updates_are_applied_and_their_errors_are_located() {
    let server = TestServer::start();
    let system = gallery::poisson_2d(8, 1).unwrap();
    let session = open(&server, &system);
    let path = format!("/api/v1/sessions/{session}/costs");
    let mut oracle = Oracle::new(&system);
    let positions = Vec::from_iter(system.matrix().iter().map(|(_, position)| position));
    let (rows, cols): (Vec<u32>, Vec<u32>) = positions.into_iter().unzip();
    for version in 1..=4 {
        let mut values = vec![];
        for (&row, &col) in rows.iter().zip(&cols) {
            let value = &mut oracle.dense[row as usize][col as usize];
            *value *= if row == col { 1.1 } else { 1.0 + 0.001 * f64::from(row) };
            values.push(*value);
        }
        for value in oracle.b.iter_mut() {
            *value += 1.0;
        }

        let mut update = json!({
            "set_matrix": {"rows": rows, "cols": cols, "values": values},
            "set_costs": {"indices": Vec::from_iter(0..64), "values": oracle.b},
        });
        assert_eq!(post_json(server.address, &path, &update.to_string()).status, 200);
        oracle.check(&server, &session, version);

        update["set_matrix"]["values"][0] = json!(99);
        update["set_matrix"]["cols"][7] = json!(64);
        let problem = post_rejected(&server, &path, &update.to_string(), 422, "invalid-costs");
        assert_eq!(pointers(&problem), ["/set_matrix/cols/7"]);
        oracle.check(&server, &session, version);
    }
}

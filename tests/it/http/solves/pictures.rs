//! Tests the `picture` endpoint, which gives a layout for drawing `x`, and the bundled example
//! systems.

use serde_json::{Value, json};
use weir_solver::gallery;

use crate::support::http::client::{get, post_json};
use crate::support::http::server::TestServer;
use crate::support::http::systems::{poisson, request_for};

/// Opens a session and returns its URL path.
fn open(server: &TestServer, body: &str) -> String {
    let created = post_json(server.address, "/api/v1/sessions?wait_ms=10000", body);
    created.header("location").unwrap().to_owned()
}

fn picture(server: &TestServer, session: &str) -> Value {
    let response = get(server.address, &format!("{session}/picture"));
    assert_eq!(response.status, 200);
    response.json()
}

/// A ring of five nodes, each also connected to ground.
const RING: &str = r#"{"matrix": [[3, -1, 0, 0, -1], [-1, 3, -1, 0, 0], [0, -1, 3, -1, 0], [0, 0, -1, 3, -1],
    [-1, 0, 0, -1, 3]], "vector": [1, 0, 0, 0, 0], "options": {"live": true}}"#;

#[test]
fn graph_picture_lists_edges_and_reflects_updates() {
    let server = TestServer::start();
    let session = open(&server, RING);
    let before = picture(&server, &session);
    assert_eq!((&before["kind"], &before["system_version"]), (&json!("graph"), &json!(0)));
    assert_eq!(before["edges"], json!([[0, 1], [0, 4], [1, 2], [2, 3], [3, 4]]));
    assert_eq!(before["couplings"], json!(vec![[-1.0, -1.0]; 5]));
    assert_eq!(before["diagonal"], json!(vec![3.0; 5]));
    let cut = r#"{"matrix_updates": [{"row": 1, "col": 0, "new_value": 0}, {"row": 2, "col": 2, "new_value": 2}]}"#;
    assert_eq!(post_json(server.address, &format!("{session}/costs"), cut).status, 200);
    let after = picture(&server, &session);
    assert_eq!(
        (&after["system_version"], &after["couplings"][0]),
        (&json!(1), &json!([-1.0, 0.0]))
    );
    assert_eq!(after["diagonal"], json!([3.0, 3.0, 2.0, 3.0, 3.0]));
    assert_eq!(after["positions"], before["positions"], "an update does not move the nodes");
}

#[test]
fn large_grid_is_downsampled_and_available_after_the_session_ends() {
    let server = TestServer::start();
    let plate = picture(&server, &open(&server, &poisson(150, "direct", json!({}))));
    assert_eq!((&plate["kind"], &plate["grid_shape"]), (&json!("grid"), &json!([150, 150, 1])));
    assert_eq!(plate["positions"].as_array().unwrap().len(), 75 * 75);
    assert_eq!((&plate["indices"][76], &plate["couplings"]), (&json!(2 * 150 + 2), &Value::Null));
}

#[test]
fn unstructured_system_is_drawn_as_a_profile() {
    let server = TestServer::start();
    let system = gallery::diagonally_dominant(1_000, 5_000, 1).unwrap();
    let random =
        picture(&server, &open(&server, &request_for(&system, "hybrid", json!({"live": true}))));
    assert_eq!((&random["kind"], &random["positions"]), (&json!("profile"), &json!([])));
    let unknown_path = "/api/v1/sessions/00000000-0000-4000-8000-000000000000/picture";
    assert_eq!(get(server.address, unknown_path).status, 404);
}

#[test]
fn examples_match_the_repository_files() {
    let server = TestServer::start();
    let file = get(server.address, "/examples/ieee118.json").text();
    assert_eq!(file, include_str!("../../../../scenarios/systems/ieee118.json"));
    let missing = get(server.address, "/examples/none.json");
    assert_eq!(missing.status, 404);
    assert!(missing.json()["hint"].as_str().unwrap().contains("case9241pegase.json"));
}

//! Tests of reading and replacing a session's whole system, and of additions to entries of `A`.

use std::net::SocketAddr;

use serde_json::{Value, json};
use weir_protocol::solve::request_encoder::json_request;
use weir_solver::gallery;

use crate::files::gzip;
use crate::http::solves::file_formats::post_form;
use crate::support::http::client::{Response, get, post_json, request};
use crate::support::http::process::Process;
use crate::support::http::replacements::{JSON, diagonal, open, put, system};
use crate::support::http::server::TestServer;
use crate::support::http::systems::poisson;

fn update(address: SocketAddr, session: &str, update: &Value) -> Value {
    post_json(address, &format!("{session}/costs"), &update.to_string()).json()
}

fn numbers(array: &Value) -> Vec<f64> {
    serde_json::from_value(array.clone()).unwrap_or_else(|_| panic!("{array}"))
}

#[track_caller]
fn assert_solution(address: SocketAddr, session: &str, expected: &[f64]) {
    let solution = get(address, &format!("{session}/solution?settled=1")).json();
    let x = numbers(&solution["x"]);
    assert!(solution["settled"] == true && x.len() == expected.len(), "{solution}");
    assert!(x.iter().zip(expected).all(|(x, expected)| (x - expected).abs() < 1e-6), "{x:?}");
}

#[test]
fn json_system_round_trips_bit_for_bit() {
    let server = TestServer::start();
    // Each array is longer than one chunk of the response.
    let original = gallery::diagonally_dominant(9_000, 40_000, 1).unwrap();
    let body = serde_json::from_slice(&json_request(&original, "hybrid", &json!({}))).unwrap();
    let session = open(server.address, "", &body);
    let read = system(server.address, &session);
    assert_eq!(read["system_version"], 0);
    assert_eq!(read["matrix"]["data"], body["matrix"]["data"]);
    assert_eq!(read["vector"], body["vector"]);

    update(server.address, &session, &json!({"b_updates": [{"index": 0, "new_value": -0.0}]}));
    let text = get(server.address, &format!("{session}/system?at_least=1")).text();
    assert!(text.contains(r#""vector":[-0.0,"#));
    let line = format!("PUT {session}/system");
    let ack = request(server.address, &line, &[JSON], text.as_bytes()).json();
    assert_eq!((&ack["system_version"], &ack["warnings"]), (&json!(2), &Value::Null), "{ack}");
    let again = get(server.address, &format!("{session}/system")).text();
    assert!(again == text.replace(r#""system_version":1"#, r#""system_version":2"#));

    let copy = post_json(server.address, "/api/v1/sessions", &text).json();
    assert!(copy["session_id"].is_string() && !copy.to_string().contains("ignored"), "{copy}");
    let early = get(server.address, &format!("{session}/system?at_least=3")).json();
    assert_eq!(early["type"], "/problems/version-not-reached");
}

#[test]
fn replacement_accepts_files_with_b_and_warns_of_ignored_options() {
    let server = TestServer::start();
    let session = open(server.address, "", &diagonal(&[1.0]));
    let line = format!("PUT {session}/system");
    let matrix = b"%%MatrixMarket matrix coordinate real general\n2 2 2\n1 1 2\n2 2 4\n";
    let parts =
        [("matrix", &matrix[..]), ("vector", b"6\n8\n"), ("options", br#"{"method": "cg"}"#)];
    assert_eq!(post_form(&server, &line, &parts).json()["warnings"][0]["pointer"], "/options");
    assert_solution(server.address, &session, &[3.0, 2.0]);
    let headers = [("content-type", "text/x-matrix-market"), ("content-encoding", "gzip")];
    let bare_file = request(server.address, &line, &headers, &gzip(matrix));
    for without_b in [bare_file, post_form(&server, &line, &parts[..1])] {
        assert_eq!(without_b.json()["type"], "/problems/invalid-system");
    }
    assert_solution(server.address, &session, &[3.0, 2.0]);
}

#[test]
fn subscriber_follows_a_system_that_grows_and_shrinks() {
    let server = TestServer::start();
    let session = open(server.address, "&max_x_partial_entries=all", &diagonal(&[1.0, 2.0, 3.0]));
    let mut frames = get(server.address, &format!("{session}/stream")).frames();
    let mut x = numbers(&frames.find(|frame| frame["type"] == "solution").unwrap()["x"]);

    let solutions: [&[f64]; 3] = [&[1.0, 2.0, 7.0, 4.0, 5.0], &[1.0, 9.0], &[1.0, 9.0, 7.0, 0.0]];
    for (version, expected) in (1..).zip(solutions) {
        let ack = put(server.address, &session, "wait_ms=15000", &diagonal(expected)).json();
        assert_eq!((&ack["system_version"], &ack["settled"]), (&json!(version), &json!(true)));

        let replaced = frames.find(|frame| frame["type"] == "system_replaced").unwrap();
        assert_eq!(replaced["system_version"], version);
        x.resize(replaced["unknowns"].as_u64().unwrap() as usize, 0.0);
        // The first state is the warm start.
        assert_eq!(numbers(&frames.next().unwrap()["x_partial"]["values"]), x);
        for frame in frames.by_ref().take_while(|frame| frame["type"] != "convergence_signal") {
            if let Some(changes) = frame.get("x_partial") {
                for (index, value) in
                    numbers(&changes["indices"]).iter().zip(numbers(&changes["values"]))
                {
                    x[*index as usize] = value;
                }
            }
        }

        assert_solution(server.address, &session, expected);
        assert_eq!(x, numbers(&get(server.address, &format!("{session}/solution")).json()["x"]));
        let verify = json!({"session_id": session.rsplit('/').next()}).to_string();
        let result = post_json(server.address, "/api/v1/verify", &verify).json();
        assert_eq!((&result["verified"], &result["unknowns"]), (&json!(true), &json!(x.len())));
    }

    let late = get(server.address, &format!("{session}/stream")).frames();
    let backlog = late.take_while(|frame| frame["type"] != "snapshot");
    let replaced = backlog.filter(|frame| frame["type"] == "system_replaced");
    assert_eq!(Vec::from_iter(replaced.map(|frame| frame["unknowns"].clone())), [4]);
}

#[test]
fn downloaded_archive_replaces_a_system_without_warnings() {
    let server = TestServer::start();
    let session = open(server.address, "", &diagonal(&[1.0, 2.0]));
    let npz = "application/x-npz";
    let archive =
        request(server.address, &format!("GET {session}/system"), &[("accept", npz)], b"").bytes();
    let line = format!("PUT {session}/system");
    let ack = request(server.address, &line, &[("content-type", npz)], &archive).json();
    assert_eq!((&ack["status"], ack["warnings"].get(0)), (&json!("accepted"), None));
    assert_eq!(get(server.address, &format!("{session}/system?format=npz")).status, 400);
}

#[test]
fn retried_replacement_does_not_undo_later_updates() {
    let server = TestServer::start();
    for key in ["source_node=newton&sequence=1", "source_node=newton&update_id=step"] {
        let session = open(server.address, "", &diagonal(&[1.0]));
        let send = |x: &[f64]| put(server.address, &session, key, &diagonal(x)).json();
        assert_eq!(send(&[2.0, 3.0])["status"], "accepted");
        update(server.address, &session, &json!({"delta_costs": {"indices": [1], "values": [2]}}));
        let retry = send(&[2.0, 3.0]);
        assert_eq!((&retry["status"], &retry["system_version"]), (&json!("duplicate"), &json!(1)));
        assert_eq!(send(&[2.0, 3.5])["type"], "/problems/idempotency-conflict");
        assert_solution(server.address, &session, &[2.0, 4.0]);
    }
}

#[test]
fn late_replacement_does_not_undo_later_updates_of_its_sender() {
    let server = TestServer::start();
    let session = open(server.address, "", &diagonal(&[1.0]));
    let edits = json!([{"index": 0, "new_value": 5}]);
    let newer = json!({"source_node": "newton", "sequence": 2, "b_updates": edits});
    assert_eq!(update(server.address, &session, &newer)["status"], "accepted");
    let send = |key| put(server.address, &session, key, &diagonal(&[2.0, 3.0])).json();

    assert_eq!(send("source_node=newton&sequence=1")["type"], "/problems/update-too-old");
    assert_solution(server.address, &session, &[5.0]);

    assert_eq!(send("source_node=other&sequence=1")["status"], "accepted");
    assert_solution(server.address, &session, &[2.0, 3.0]);
}

#[test]
fn rejected_replacement_leaves_the_session_unchanged() {
    let server = Process::start(&["--store", "none", "--max-memory", "2MB"]);
    let session = open(server.address, "&method=cg", &diagonal(&[1.0, 2.0]));
    let before = system(server.address, &session);
    let key = "source_node=a&sequence=1";
    for (query, body, code) in [
        (key, json!({"matrix": [[1]]}), "invalid-request"),
        (key, json!({"matrix": [[1]], "vector": [1, 2]}), "invalid-system"),
        (key, json!({"matrix": [[1e200]], "vector": [1]}), "invalid-system"),
        (key, json!({"matrix": [[2, 1], [0, 2]], "vector": [1, 2]}), "unsuitable-method"),
        (key, serde_json::from_str(&poisson(100, "cg", json!({}))).unwrap(), "insufficient-memory"),
        ("method=gmres", diagonal(&[1.0]), "invalid-query"),
        ("sequence=1", diagonal(&[1.0]), "invalid-query"),
    ] {
        let problem = put(server.address, &session, query, &body).json();
        assert_eq!(problem["type"], format!("/problems/{code}"), "{problem}");
        assert_eq!(system(server.address, &session), before, "{code}");
    }
    let line = format!("PUT {session}/system");
    assert_eq!(request(server.address, &line, &[JSON], b"{\"matrix\": [[").status, 400);
    assert_solution(server.address, &session, &[1.0, 2.0]);
    assert_eq!(put(server.address, &session, key, &diagonal(&[5.0])).json()["system_version"], 1);

    let opened = post_json(server.address, "/api/v1/sessions?wait_ms=15000", &before.to_string());
    let not_live = format!("/api/v1/sessions/{}", opened.json()["session_id"].as_str().unwrap());
    assert_eq!(put(server.address, &not_live, "", &before).json()["type"], "/problems/not-live");
    assert_eq!(system(server.address, &not_live), before);
}

#[test]
fn unsolvable_replacement_is_reported_and_can_be_fixed() {
    let server = TestServer::start();
    let session = open(server.address, "", &diagonal(&[1.0]));
    let singular = json!({"matrix": [[1, -1], [-1, 1]], "vector": [1, 1]});
    assert_eq!(put(server.address, &session, "wait_ms=15000", &singular).json()["settled"], false);
    assert!(get(server.address, &session).json()["unsolvable_reason"].is_string());
    let consistent = json!({"matrix": [[1, -1], [-1, 1]], "vector": [1, -1]});
    assert_eq!(put(server.address, &session, "wait_ms=15000", &consistent).json()["settled"], true);
    assert_eq!(
        numbers(&system(server.address, &session)["matrix"]["data"]["values"]),
        [1.0, -1.0, -1.0, 1.0]
    );
    put(server.address, &session, "", &diagonal(&[3.0, 4.0, 5.0]));
    assert_solution(server.address, &session, &[3.0, 4.0, 5.0]);
}

#[test]
fn replacement_discards_the_values_that_agents_reported() {
    let server = TestServer::start();
    let session = open(server.address, "", &diagonal(&[1.0, 2.0]));
    let costs = json!({"indices": [0], "values": [9]});
    let report =
        json!({"type": "cost_report", "node_id": "meter-7", "timestamp": 1, "local_costs": costs});
    assert_eq!(update(server.address, &session, &report)["status"], "accepted");
    put(server.address, &session, "", &diagonal(&[3.0]));
    assert_eq!(update(server.address, &session, &report)["status"], "duplicate");
    assert_eq!(
        update(server.address, &session, &json!({"delta_costs": costs}))["status"],
        "accepted"
    );
    assert_solution(server.address, &session, &[12.0]);
}

#[test]
fn matrix_additions_precede_assignments_and_errors_point_at_them() {
    let server = TestServer::start();
    let session = open(server.address, "", &diagonal(&[1.0, 1.0]));

    let edits = json!({
        "matrix_updates": [{"row": 1, "col": 1, "old_value": 5, "new_value": 4}],
        "delta_matrix": {"rows": [0, 0, 1, 0], "cols": [0, 1, 1, 0], "values": [0.1, -1, 3, 0.2]},
    });
    assert_eq!(update(server.address, &session, &edits)["status"], "accepted");
    let values = numbers(&system(server.address, &session)["matrix"]["data"]["values"]);
    assert_eq!(values, [1.0 + 0.1 + 0.2, -1.0, 4.0]);

    for (rows, cols, values, expected) in [
        (json!([0]), json!([0, 1]), json!([1]), &["/delta_matrix/cols"][..]),
        (
            json!([0, 0, 2]),
            json!([0, 2, 0]),
            json!([1e101, 1, 1]),
            &[
                "/delta_matrix/values/0",
                "/delta_matrix/cols/1",
                "/delta_matrix/rows/2",
                "/matrix_updates/0/row",
            ],
        ),
    ] {
        let edits = json!({
            "delta_matrix": {"rows": rows, "cols": cols, "values": values},
            "matrix_updates": [{"row": 3, "col": 0, "new_value": 1}],
        });
        let problem = update(server.address, &session, &edits);
        let errors = problem["errors"].as_array().unwrap().iter();
        assert_eq!(
            Vec::from_iter(errors.map(|error| error["pointer"].as_str().unwrap())),
            expected
        );
    }
}

#[test]
fn replacement_and_later_additions_survive_a_kill() {
    let dir = tempfile::tempdir().unwrap();
    let store = dir.path().join("sessions");
    let flags = ["--store", store.to_str().unwrap(), "--durability", "sync"];
    let mut server = Process::start(&flags);
    let session = open(server.address, "", &diagonal(&[1.0]));
    let key = "source_node=a&sequence=1";
    let larger = diagonal(&[1.0, 2.0, 4.0]);
    assert_eq!(put(server.address, &session, key, &larger).json()["durability"], "durable");
    let addition = json!({"delta_matrix": {"rows": [2], "cols": [2], "values": [1]}});
    update(server.address, &session, &addition);
    server.kill();

    let server = Process::start(&flags);
    assert_eq!(put(server.address, &session, key, &larger).json()["status"], "duplicate");
    // The last equation has changed from 3 x = 12 to 4 x = 12.
    assert_solution(server.address, &session, &[1.0, 2.0, 3.0]);
}

#[test]
fn stalled_downloads_release_their_slots() {
    let server =
        TestServer::with_config(|http, _| http.keep_alive = std::time::Duration::from_secs(1));
    // The response is larger than the socket buffers.
    let large = gallery::diagonally_dominant(20_000, 400_000, 1).unwrap();
    let body = json_request(&large, "hybrid", &json!({"live": true}));
    let opened = request(server.address, "POST /api/v1/sessions", &[JSON], &body).json();
    let path = format!("/api/v1/sessions/{}/system", opened["session_id"].as_str().unwrap());
    let stalled = Vec::from_iter((0..9).map(|_| get(server.address, &path)));
    assert!(stalled.iter().all(|response| response.status == 200));
    let is_truncated =
        |mut response: Response| std::io::copy(&mut response, &mut std::io::sink()).is_err();
    assert!(stalled.into_iter().any(is_truncated));
}

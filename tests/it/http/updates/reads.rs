//! Tests read-your-writes consistency: requests that wait for a version to settle, and with
//! `settled=0` report whether it did.

use std::io::Write;
use std::net::TcpStream;
use std::time::Duration;

use serde_json::{Value, json};
use weir_solver::gallery;

use crate::support::http::client::{Response, get, post_json, request};
use crate::support::http::owner::without_durability;
use crate::support::http::server::TestServer;
use crate::support::http::systems::{SPEC_EXAMPLE, long_running, poisson};

/// A live session for `2 x = 2`, `4 y = 4`.
const DIAGONAL_SYSTEM: &str =
    r#"{"matrix": [[2, 0], [0, 4]], "vector": [2, 4], "options": {"live": true}}"#;

/// Opens a session and returns its URL path.
fn open(server: &TestServer, body: &str) -> String {
    let created = post_json(server.address, "/api/v1/sessions", body);
    assert_eq!(created.status, 201);
    created.header("location").unwrap().to_owned()
}

fn read_solution(server: &TestServer, session: &str, query: &str) -> Value {
    let response = get(server.address, &format!("{session}/solution?{query}"));
    assert_eq!(response.status, 200);
    response.json()
}

fn send_update(server: &TestServer, session: &str, query: &str, update: &Value) -> Value {
    let path = format!("{session}/costs?{query}");
    let response = post_json(server.address, &path, &update.to_string());
    assert_eq!(response.status, 200);
    response.json()
}

fn numbers(x: &Value) -> Vec<f64> {
    serde_json::from_value(x.clone()).unwrap_or_else(|error| panic!("{error}: {x}"))
}

fn assert_close(x: &Value, expected: &[f64]) {
    let x = numbers(x);
    assert_eq!(x.len(), expected.len());
    for (found, expected) in x.iter().zip(expected) {
        assert!((found - expected).abs() < 1e-6, "{x:?}");
    }
}

#[test]
fn settled_read_of_a_large_system_includes_prior_updates() {
    const SIDE: usize = 224;
    let server = TestServer::start();
    let session = open(&server, &poisson(SIDE, "hybrid", json!({"live": true, "tolerance": 1e-8})));
    let system = gallery::poisson_2d(SIDE, 0).unwrap();
    let order = SIDE * SIDE;
    let mut b = vec![1.0; order];
    let mut diagonal = vec![4.0; order];

    for version in 1..=5_usize {
        let row = 9_973 * version;
        let update = json!({
            "delta_costs": {"indices": [row, row + 1], "values": [40, -7]},
            "matrix_updates": [{"row": row, "col": row, "old_value": 4, "new_value": 4.5}],
        });
        b[row] = 41.0;
        b[row + 1] = -6.0;
        diagonal[row] = 4.5;
        let accepted = send_update(&server, &session, "", &update);
        assert_eq!(accepted["system_version"], version);

        // With or without `at_least`, the first read must include the update.
        let at_least = format!("at_least={version}&");
        let query = if version % 2 == 0 { "" } else { &at_least };
        let state = read_solution(&server, &session, &format!("{query}wait_ms=60000"));
        assert_eq!((&state["settled"], &state["settled_version"]), (&json!(true), &json!(version)));

        let x = numbers(&state["x"]);
        let residual = (0..order).map(|row| {
            let (cols, values) = system.rows().row(row);
            let entry = |(&col, &value): (&u32, &f64)| {
                let value = if col as usize == row { diagonal[row] } else { value };
                value * x[col as usize]
            };
            b[row] - cols.iter().zip(values).map(entry).sum::<f64>()
        });
        let residual = residual.map(|r| r * r).sum::<f64>().sqrt();
        let threshold = 1e-8 * b.iter().map(|b| b * b).sum::<f64>().sqrt();
        assert!(
            residual <= threshold * (1.0 + 1e-6),
            "residual {residual:e} exceeds {threshold:e}"
        );
    }
}

#[test]
fn unsolved_x_is_always_marked_unsettled() {
    let server = TestServer::start();
    let session = open(&server, &long_running(60));
    for query in ["", "&wait_ms=1", "&at_least=0&wait_ms=0", "&indices=0,7"] {
        let state = read_solution(&server, &session, &format!("settled=0{query}"));
        assert_eq!(
            (&state["settled"], &state["system_version"], &state["unknowns"]),
            (&json!(false), &json!(0), &json!(3_600)),
            "{query}: {state}"
        );
        assert!(state["settled_version"].is_null() && state["end_reason"].is_null(), "{state}");
        // `b` is all ones, so the residual norm starts at 60 for `x = 0`, and decreases only
        // slowly.
        assert!(state["residual_norm"].as_f64().unwrap() > 1e-3, "{state}");
    }

    let unknown = get(server.address, &format!("{session}/solution?indices=3600&wait_ms=0"));
    assert_eq!(unknown.status, 404);
    let line = format!("GET {session}/solution?settled=0&wait_ms=1");
    let binary = request(server.address, &line, &[("accept", "application/octet-stream")], b"");
    assert_eq!((binary.status, binary.header("weir-settled")), (200, Some("false")));
    assert_eq!(binary.header("weir-settled-version"), None);
    assert_eq!(binary.bytes().len(), 8 * 3_600);

    let opened = post_json(server.address, "/api/v1/sessions?wait_ms=1", &long_running(60));
    assert_eq!(opened.status, 201);
    assert_eq!(opened.json()["settled"], false);
}

#[test]
fn open_and_update_with_wait_ms_respond_once_settled() {
    let server = TestServer::start();
    let opened = post_json(server.address, "/api/v1/sessions?wait_ms=20000", DIAGONAL_SYSTEM);
    let session = opened.header("location").unwrap().to_owned();
    let opened = opened.json();
    assert_eq!((&opened["settled"], &opened["system_version"]), (&json!(true), &json!(0)));
    let state = read_solution(&server, &session, "");
    assert_eq!(state["settled"], true);
    assert_close(&state["x"], &[1.0, 1.0]);

    let update = json!({"delta_costs": {"indices": [0], "values": [2]}});
    let accepted = send_update(&server, &session, "wait_ms=20000", &update);
    let expected = json!({
        "type": "cost_acknowledgement", "status": "accepted", "system_version": 1, "settled": true,
    });
    assert_eq!(without_durability(accepted), expected);
    assert_close(&read_solution(&server, &session, "")["x"], &[2.0, 1.0]);

    let invalid = json!({"delta_costs": {"indices": [2], "values": [2]}});
    let all = send_update(&server, &session, "wait_ms=20000", &json!([update, invalid, update]));
    let settled: Vec<&Value> =
        all["results"].as_array().unwrap().iter().map(|result| &result["settled"]).collect();
    assert_eq!(settled, [&json!(true), &Value::Null, &json!(true)], "{all}");
    let state = read_solution(&server, &session, "");
    assert_eq!((&state["settled"], &state["settled_version"]), (&json!(true), &json!(3)));
    assert_close(&state["x"], &[4.0, 1.0]);

    let line = format!("POST {session}/costs?wait_ms=1");
    let headers = [("content-type", "application/x-ndjson")];
    assert_eq!(request(server.address, &line, &headers, b"{}").status, 422);
}

#[test]
fn read_waits_for_a_future_version() {
    let server = TestServer::start();
    let session = open(&server, DIAGONAL_SYSTEM);
    let early = read_solution(&server, &session, "settled=0&at_least=1&wait_ms=1");
    assert_eq!((&early["settled"], &early["system_version"]), (&json!(false), &json!(0)));
    std::thread::scope(|scope| {
        let reader = scope.spawn(|| read_solution(&server, &session, "at_least=2"));
        for _ in 0..2 {
            let update = json!({"delta_costs": {"indices": [1], "values": [4]}});
            send_update(&server, &session, "", &update);
        }
        let state = reader.join().unwrap();
        assert_eq!((&state["settled"], &state["settled_version"]), (&json!(true), &json!(2)));
        assert_close(&state["x"], &[1.0, 3.0]);
    });

    let line = format!("GET {session}/solution?at_least=2");
    let binary = request(server.address, &line, &[("accept", "application/octet-stream")], b"");
    let headers = ["weir-settled", "weir-settled-version", "weir-system-version"];
    assert_eq!(headers.map(|name| binary.header(name)), [Some("true"), Some("2"), Some("2")]);
    let entry = |bytes: &[u8]| f64::from_le_bytes(bytes.try_into().unwrap());
    let x: Vec<f64> = binary.bytes().chunks(8).map(entry).collect();
    assert_close(&json!(x), &[1.0, 3.0]);
}

#[test]
fn waiting_read_returns_when_the_session_is_deleted() {
    let server = TestServer::start();
    let state = loop {
        let session = open(&server, &long_running(60));
        let line = format!("GET {session}/solution?settled=0&wait_ms=300000");
        let mut reader = TcpStream::connect(server.address).unwrap();
        reader.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
        write!(reader, "{line} HTTP/1.1\r\nhost: {}\r\n\r\n", server.address).unwrap();
        assert_eq!(request(server.address, &format!("DELETE {session}"), &[], b"").status, 204);
        let response = Response::read_from(&line, reader).json();
        // The read may arrive after the session has ended without an `x`, or has been purged.
        if response["x"].is_array() {
            break response;
        }
        assert!(response["status"] == 404 || response["end_reason"] == "deleted", "{response}");
    };
    assert_eq!((&state["settled"], &state["end_reason"]), (&json!(false), &json!("deleted")));
    assert_eq!(state["x"].as_array().unwrap().len(), 3_600);
}

#[test]
fn waiting_read_returns_the_final_state_when_the_session_ends() {
    let server = TestServer::with_config(|_, node| {
        node.max_session_duration = Duration::from_millis(300);
    });
    let session = open(&server, &long_running(60));
    let state = read_solution(&server, &session, "settled=0&wait_ms=300000");
    assert_eq!((&state["settled"], &state["end_reason"]), (&json!(false), &json!("expired")));
    assert_eq!(read_solution(&server, &session, "settled=0"), state);
}

#[test]
fn read_does_not_wait_for_an_unsolvable_version() {
    let server = TestServer::start();
    let session = open(&server, DIAGONAL_SYSTEM);
    let set = |value: u32| json!({"matrix_updates": [{"row": 1, "col": 1, "new_value": value}]});
    // The second equation becomes `0 y = 4`.
    let accepted = send_update(&server, &session, "wait_ms=300000", &set(0));
    assert_eq!((&accepted["status"], &accepted["settled"]), (&json!("accepted"), &json!(false)));
    let state = read_solution(&server, &session, "settled=0&wait_ms=300000");
    assert_eq!((&state["settled"], &state["system_version"]), (&json!(false), &json!(1)));
    assert!(!state["unsolvable_reason"].as_str().unwrap().is_empty(), "{state}");
    let repaired = send_update(&server, &session, "wait_ms=300000", &set(8));
    assert_eq!(repaired["settled"], true, "{repaired}");
    let state = read_solution(&server, &session, "");
    assert!(state["unsolvable_reason"].is_null(), "{state}");
    assert_close(&state["x"], &[1.0, 0.5]);
}

#[test]
fn invalid_query_parameters_are_reported() {
    let server = TestServer::start();
    let session = open(&server, DIAGONAL_SYSTEM);
    for (query, pointer) in [
        ("settled=yes", "?settled"),
        ("at_least=-1", "?at_least"),
        ("wait_ms=300001", "?wait_ms"),
        ("color=red", "?color"),
    ] {
        let response = get(server.address, &format!("{session}/solution?{query}"));
        assert_eq!(response.status, 400);
        assert_eq!(response.json()["errors"][0]["pointer"], pointer);
    }
    let response = post_json(server.address, "/api/v1/sessions?wait_ms=soon", DIAGONAL_SYSTEM);
    assert_eq!(response.json()["errors"][0]["pointer"], "?wait_ms");
}

/// Solves a system and returns the result as a single JSON document instead of a stream.
fn solve(server: &TestServer, body: &str) -> Value {
    let headers = [("content-type", "application/json"), ("accept", "application/json")];
    let line = "POST /api/v1/solve-stream";
    request(server.address, line, &headers, body.as_bytes()).json()
}

#[test]
fn solve_returns_a_solution_or_a_problem_as_a_single_document() {
    let server = TestServer::start();
    let solved = solve(&server, SPEC_EXAMPLE);
    assert_eq!((&solved["converged"], &solved["end_reason"]), (&json!(true), &json!("converged")));
    assert_close(&solved["x"], &[2.5, 4.0, 3.5]);
    assert!(solved["residual_norm"].as_f64().unwrap() <= 1e-8 * 14f64.sqrt(), "{solved}");
    assert!(solved["hint"].is_null(), "{solved}");

    // `x = (1, 7) / 11`. The diagonal dominance margins are 3 and 2, so a residual `r` implies an
    // error of at most `|r| / 2`.
    let dominant = r#"{"matrix": [[4, 1], [1, 3]], "vector": [1, 2], "method": "gauss_seidel",
                       "options": {"tolerance": 1e-4, "live": true}}"#;
    let solved = solve(&server, dominant);
    let x = numbers(&solved["x"]);
    let error = (x[0] - 1.0 / 11.0).abs().max((x[1] - 7.0 / 11.0).abs());
    let bound = &solved["error_bound"];
    let absolute = bound["absolute"].as_f64().unwrap();
    let residual = solved["residual_norm"].as_f64().unwrap();
    assert_eq!((&bound["kind"], &solved["method"]), (&json!("proven"), &json!("gauss_seidel")));
    assert!(error <= absolute && absolute <= residual / 2.0 + 1e-14, "{error:e}, {solved}");
    assert_eq!(solved["warnings"][0]["pointer"], "/options/live");

    for (option, value) in [("swarm_enabled", "true"), ("feeds", r#"["prices"]"#)] {
        let body = dominant.replace(r#""live": true"#, &format!(r#""{option}": {value}"#));
        let warnings = solve(&server, &body)["warnings"].take();
        assert_eq!(warnings[0]["pointer"], format!("/options/{option}"));
        assert_eq!(warnings[1], json!(null));
    }
    let persistent = solve(&server, &dominant.replace("live", "persistent"));
    assert_eq!(persistent["type"], "/problems/invalid-request", "{persistent}");

    // The diagonal is positive but the eigenvalues are 3 and -1, so only the iteration detects that
    // the matrix is indefinite.
    let indefinite = r#"{"matrix": [[1, 2], [2, 1]], "vector": [1, -1], "method": "cg"}"#;
    let stopped = solve(&server, indefinite);
    assert_eq!(stopped["type"], "/problems/indefinite", "{stopped}");
    assert!(stopped["hint"].as_str().unwrap().contains("hybrid"), "{stopped}");

    let limited = solve(&server, &poisson(20, "jacobi", json!({"max_iterations": 3})));
    assert_eq!(limited["type"], "/problems/max-iterations", "{limited}");
    assert!(limited["hint"].as_str().unwrap().contains("max_iterations"), "{limited}");
}

#[test]
fn wildcard_accept_header_gets_a_stream() {
    let server = TestServer::start();
    for accept in ["*/*", "application/json, text/plain, */*"] {
        let headers = [("content-type", "application/json"), ("accept", accept)];
        let line = "POST /api/v1/solve-stream";
        let response = request(server.address, line, &headers, SPEC_EXAMPLE.as_bytes());
        assert_eq!(response.header("content-type"), Some("application/x-ndjson"), "{accept}");
    }
}

#[test]
fn selected_entries_after_a_local_change_carry_a_labeled_residual_bound() {
    let server = TestServer::start();
    let system = gallery::heat_step(200, 0.05, 1).unwrap();
    let body =
        crate::support::http::systems::request_for(&system, "hybrid", json!({ "live": true }));
    let created = post_json(server.address, "/api/v1/sessions?wait_ms=30000", &body);
    let session = created.header("location").unwrap();
    let read =
        |query: &str| get(server.address, &format!("{session}/solution?settled=1{query}")).json();

    let mut b = vec![1.0; system.order()];
    // Only some reads have a bound, so update until one does.
    let selected = (0..50).find_map(|step: usize| {
        b[700 * step] += 0.5;
        let update = json!({ "delta_costs": { "indices": [700 * step], "values": [0.5] } });
        post_json(server.address, &format!("{session}/costs"), &update.to_string()).json();
        let selected = read("&indices=701,0");
        (selected["residual_is_bound"] == true).then_some(selected)
    });
    let selected = selected.expect("a read has a bound");

    let whole = read("");
    assert_eq!(selected["x"], json!([whole["x"][701], whole["x"][0]]));
    assert_eq!(whole["residual_is_bound"], json!(null));
    assert_eq!(selected["error_bound"]["kind"], "proven");

    let x: Vec<f64> = serde_json::from_value(whole["x"].clone()).unwrap();
    let mut product = vec![0.0; x.len()];
    system.rows().product(&x, &mut product);
    let norm = b.iter().zip(product).map(|(b, product)| (b - product).powi(2)).sum::<f64>().sqrt();
    assert!(norm <= selected["residual_norm"].as_f64().unwrap());
    assert!(selected["relative_residual"].as_f64().unwrap() <= 1e-8);
    assert!((whole["residual_norm"].as_f64().unwrap() / norm - 1.0).abs() < 1e-3);
}

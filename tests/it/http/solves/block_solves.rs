//! Tests `POST /api/v1/sessions/{id}/solve` against known integer solutions.

use serde_json::{Value, json};

use crate::support::http::client::{Response, get, post_json};
use crate::support::http::monitoring::await_metric;
use crate::support::http::server::TestServer;
use crate::support::http::systems::poisson;
use crate::support::wait::eventually;

/// A nonsymmetric matrix that needs pivoting.
const MATRIX: [[i32; 3]; 3] = [[0, 2, 1], [3, 1, 0], [1, -4, 5]];

fn open(server: &TestServer, body: &str) -> String {
    let created = post_json(server.address, "/api/v1/sessions?wait_ms=10000", body);
    created.header("location").unwrap().to_owned()
}

fn open_live(server: &TestServer, matrix: [[i32; 3]; 3]) -> String {
    let body = json!({ "matrix": matrix, "vector": [3, 4, 2], "options": { "live": true } });
    open(server, &body.to_string())
}

fn solve(server: &TestServer, session: &str, query: &str, vectors: Value) -> Response {
    let body = json!({ "vectors": vectors }).to_string();
    post_json(server.address, &format!("{session}/solve{query}"), &body)
}

/// Asserts that the session finds eleven integer solutions from their exact products with the matrix
/// whose entries are `entry(row, col)`. Returns the response.
fn assert_solves(
    server: &TestServer,
    session: &str,
    query: &str,
    entry: impl Fn(usize, usize) -> i32,
) -> Value {
    let exact: Vec<[i32; 3]> = (1..=11).map(|k| [k, 2 - k * k, 7]).collect();
    let product = |x: &[i32; 3]| [0, 1, 2].map(|i| (0..3).map(|j| entry(i, j) * x[j]).sum::<i32>());
    let result =
        solve(server, session, query, exact.iter().map(|x| json!(product(x))).collect()).json();
    assert_eq!(result["solutions"].as_array().map(Vec::len), Some(exact.len()), "{result}");
    for (solution, exact) in result["solutions"].as_array().unwrap().iter().zip(exact) {
        let bound = solution["error_bound"]["absolute"].as_f64().unwrap();
        assert!(bound < 1e-9 && solution["residual_norm"].as_f64().unwrap() < 1e-10, "{solution}");
        for (i, exact) in exact.into_iter().enumerate() {
            let error = (solution["x"][i].as_f64().unwrap() - f64::from(exact)).abs();
            assert!(error <= bound, "{solution}");
        }
    }
    result
}

#[test]
fn solves_use_the_current_matrix_and_leave_the_session_unchanged() {
    let server = TestServer::start();
    let session = open_live(&server, MATRIX);
    assert_eq!(assert_solves(&server, &session, "", |i, j| MATRIX[i][j])["system_version"], 0);

    let update = r#"{"matrix_updates": [{"row": 1, "col": 2, "new_value": 9}]}"#;
    assert_eq!(post_json(server.address, &format!("{session}/costs"), update).status, 200);
    let mut changed = MATRIX;
    changed[1][2] = 9;

    let read = |path: &str| get(server.address, &format!("{session}/{path}")).json();
    let state = || (read("system"), read("solution?settled=1")["x"].take());
    let before = state();
    assert_solves(&server, &session, "?at_least=1", |i, j| changed[i][j]);
    let result = assert_solves(&server, &session, "?transposed=1", |i, j| changed[j][i]);
    assert_eq!((&result["system_version"], &result["iterative"]), (&json!(1), &json!(false)));
    assert_eq!(state(), before);
}

#[test]
fn invalid_requests_get_typed_problems() {
    let server = TestServer::start();
    let session = open_live(&server, MATRIX);
    let singular = open_live(&server, [[1, 1, 0], [1, 1, 0], [0, 0, 1]]);
    for (session, query, vectors, code) in [
        (&session, "", json!([]), "invalid-request"),
        (&session, "", json!([1, 2, 3]), "invalid-request"),
        (&session, "", json!([[1, 2, 3, 4], [1, 2]]), "invalid-request"),
        (&session, "", json!(vec![[1, 2, 3]; 4_097]), "invalid-request"),
        (&session, "", json!([[1, 2, 3, 4, 5, 6]]), "invalid-system"),
        (&session, "", json!([[]]), "invalid-system"),
        (&session, "?transpose=1", json!([[1, 2, 3]]), "invalid-query"),
        (&session, "?at_least=5", json!([[1, 2, 3]]), "version-not-reached"),
        (&singular, "", json!([[1, 2, 3]]), "singular"),
    ] {
        let problem = solve(&server, session, query, vectors).json();
        assert_eq!(problem["type"], format!("/problems/{code}"), "{problem}");
    }
}

#[test]
fn factorization_that_exceeds_its_memory_limit_falls_back_to_iteration() {
    let server = TestServer::with_config(|http, _| http.max_total_body_bytes = 2 << 20);
    let side = 100;
    let session = open(&server, &poisson(side, "cg", json!({ "live": true })));
    let result = solve(&server, &session, "", json!([vec![1; side * side]])).json();
    assert_eq!(result["iterative"], true, "{}", result["detail"]);
    let x = |result: &Value| serde_json::from_value::<Vec<f64>>(result["x"].clone()).unwrap();
    let expected = x(&get(server.address, &format!("{session}/solution?settled=1")).json());
    let found = x(&result["solutions"][0]);
    assert!((0..side * side).all(|i| (found[i] - expected[i]).abs() <= 1e-5 * expected[i].abs()));
}

#[test]
fn full_queue_rejects_solves_and_entries_but_not_updates_until_clients_disconnect() {
    let server = TestServer::start();
    let session = open_live(&server, MATRIX);
    // An unread response of 100 MB keeps its position in the queue.
    let query = json!({ "cases": vec![json!({}); 1_000], "report": { "entries": vec![0; 1_000] } });
    let unread = [(); 16]
        .map(|()| post_json(server.address, &format!("{session}/what-if"), &query.to_string()));
    assert!(unread.iter().all(|response| response.status == 200));

    let entries = r#"{"matrix": [[4, 1], [1, 3]], "vector": [1, 2], "entries": [0]}"#;
    let statuses = || {
        let solved = solve(&server, &session, "", json!([[1, 2, 3]]));
        [solved.status, post_json(server.address, "/api/v1/entries", entries).status]
    };
    assert_eq!(statuses(), [503; 2]);
    let update = r#"{"delta_costs": {"indices": [0], "values": [1]}}"#;
    assert_eq!(post_json(server.address, &format!("{session}/costs"), update).status, 200);

    drop(unread);
    eventually("the queue has room again", || (statuses() == [200; 2]).then_some(()));
}

#[test]
fn queries_factorize_again_only_after_the_matrix_has_changed() {
    let server = TestServer::start();
    let session = open_live(&server, MATRIX);
    let mut matrix = MATRIX;
    let post = |path: &str, body: Value| {
        let response = post_json(server.address, &format!("{session}/{path}"), &body.to_string());
        assert!(response.status == 200, "{}", response.text());
        response
    };
    // These three queries need two factorizations for each new matrix.
    let check = |matrix: [[i32; 3]; 3], x_0: f64, total_factorizations: f64| {
        assert_solves(&server, &session, "", |i, j| matrix[i][j]);
        assert_solves(&server, &session, "?transposed=1", |i, j| matrix[j][i]);
        let query = json!({ "cases": [{}], "report": { "entries": [0] } });
        let case = post("what-if", query).unchecked().frames().nth(1).unwrap();
        assert!((case["values"][0]["value"].as_f64().unwrap() - x_0).abs() < 1e-9, "{case}");
        await_metric(server.address, "weir_query_factorizations_total", total_factorizations);
    };
    check(matrix, 1.0, 2.0);

    // Adding the first column of `A` to `b` adds 1 to `x[0]`, and needs no factorization.
    post("costs", json!({ "delta_costs": { "indices": [1, 2], "values": [3, 1] } }));
    check(matrix, 2.0, 2.0);

    // Multiplying that column by 4 divides `x[0]` by 4.
    matrix[1][0] = 12;
    matrix[2][0] = 4;
    post("costs", json!({ "delta_matrix": { "rows": [1, 2], "cols": [0, 0], "values": [9, 3] } }));
    check(matrix, 0.5, 4.0);
}

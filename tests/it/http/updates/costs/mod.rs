//! Tests the endpoints that update `A` and `b`, starting with request validation.

mod entries;
mod live;
mod pauses;
mod storms;
mod verify;

use serde_json::{Value, json};

use crate::support::http::client::{post_json, request};
use crate::support::http::server::TestServer;

const UNKNOWN_SESSION: &str = "4dbb51a1-2f0c-4d33-9a3f-0d2f6f2a7a11";

/// Posts `body`, asserts that it is rejected with `status` and `code`, and returns the problem
/// document.
fn post_rejected(server: &TestServer, path: &str, body: &str, status: u16, code: &str) -> Value {
    let response = post_json(server.address, path, body);
    let found = response.status;
    let problem = response.json();
    assert_eq!(
        (found, &problem["type"]),
        (status, &json!(format!("/problems/{code}"))),
        "{problem}"
    );
    problem
}

fn pointers(problem: &Value) -> Vec<&str> {
    let errors = problem["errors"].as_array().unwrap();
    errors.iter().map(|error| error["pointer"].as_str().unwrap()).collect()
}

#[test]
fn malformed_updates_report_the_invalid_fields() {
    let server = TestServer::start();
    let path = format!("/api/v1/swarm/costs?session_id={UNKNOWN_SESSION}");

    let cases: [(&str, u16, &str, &[&str]); 7] = [
        ("{", 400, "malformed-body", &[""]),
        ("{}", 422, "invalid-request", &["/delta_costs"]),
        ("7", 422, "invalid-request", &[""]),
        (
            r#"{"delta_costs": {"indices": [1, -2], "values": [1]}, "matrix_updates": [{}]}"#,
            422,
            "invalid-request",
            &[
                "/delta_costs/indices/1",
                "/matrix_updates/0/row",
                "/matrix_updates/0/col",
                "/matrix_updates/0/new_value",
            ],
        ),
        (
            r#"{"set_costs": {"indices": [1, -2], "values": [1]}, "b_update": []}"#,
            422,
            "invalid-request",
            &["/set_costs/indices/1", "/b_update", "/set_costs/values"],
        ),
        (
            r#"{"delta_costs": {"indices": [0], "values": [NaN]}}"#,
            400,
            "malformed-body",
            &["/delta_costs/values/0"],
        ),
        (
            r#"{"type": "solve_request", "b_updates": [{"index": 0, "new_value": 1e400}]}"#,
            422,
            "invalid-request",
            &["/type", "/b_updates/0/new_value"],
        ),
    ];

    for (body, status, code, expected) in cases {
        let problem = post_rejected(&server, &path, body, status, code);
        assert_eq!(pointers(&problem), expected, "{problem}");
    }
}

#[test]
fn unknown_session_is_rejected_before_streaming_starts() {
    let server = TestServer::start();
    let update = r#"{"delta_costs": {"indices": [0], "values": [1]}}"#;
    for path in [
        format!("/api/v1/swarm/costs?session_id={UNKNOWN_SESSION}"),
        format!("/api/v1/sessions/{UNKNOWN_SESSION}/costs"),
    ] {
        post_rejected(&server, &path, update, 404, "unknown-session");
        let headers = [("content-type", "application/x-ndjson")];
        let response =
            request(server.address, &format!("POST {path}"), &headers, update.as_bytes());
        let status = response.status;
        assert_eq!(status, 404, "{}", response.text());
    }
    post_rejected(&server, "/api/v1/sessions/7/costs", update, 404, "unknown-session");
    post_rejected(&server, "/api/v1/swarm/costs", update, 422, "invalid-request");
    let with_session_id = json!({"session_id": UNKNOWN_SESSION, "matrix_updates": []}).to_string();
    post_rejected(&server, "/api/v1/swarm/costs", &with_session_id, 404, "unknown-session");
}

#[test]
fn invalid_query_media_type_and_method_are_rejected() {
    let server = TestServer::start();
    let update = r#"{"matrix_updates": []}"#;

    for (query, pointer) in [
        ("session_id=a*b", "?session_id"),
        ("acknowledge=none", "?acknowledge"),
        ("color=red", "?color"),
    ] {
        let path = format!("/api/v1/swarm/costs?{query}");
        let problem = post_rejected(&server, &path, update, 400, "invalid-query");
        assert_eq!(pointers(&problem), [pointer]);
    }

    let duplicate_id_path =
        format!("/api/v1/sessions/{UNKNOWN_SESSION}/costs?session_id={UNKNOWN_SESSION}");
    post_rejected(&server, &duplicate_id_path, update, 400, "invalid-query");

    let post = "POST /api/v1/swarm/costs";
    for headers in [
        &[("content-type", "text/plain")][..],
        &[("content-type", "multipart/form-data; boundary=x")],
        &[("content-type", "application/x-ndjson"), ("content-encoding", "gzip")],
    ] {
        let response = request(server.address, post, headers, update.as_bytes());
        assert_eq!(response.status, 415);
        assert_eq!(response.json()["type"], "/problems/unsupported-media-type");
    }

    let response = request(server.address, "GET /api/v1/swarm/costs", &[], b"");
    assert_eq!((response.status, response.header("allow")), (405, Some("POST")));
}

#[test]
fn each_array_element_and_ndjson_line_gets_its_own_result() {
    let server = TestServer::start();
    let path = "/api/v1/swarm/costs";
    let lines = [
        json!({"session_id": UNKNOWN_SESSION, "matrix_updates": [], "source_node": "a", "sequence": 7}),
        json!({"session_id": UNKNOWN_SESSION, "matrix_updates": 7}),
        json!(7),
    ];
    let response = post_json(server.address, path, &json!(lines).to_string());
    assert_eq!(response.status, 200);
    let response = response.json();
    assert_eq!(
        (&response["accepted"], &response["rejected"]),
        (&json!(0), &json!(3)),
        "{response}"
    );
    let problems: Vec<&Value> =
        response["results"].as_array().unwrap().iter().map(|result| &result["problem"]).collect();
    assert_eq!(problems[0]["type"], "/problems/unknown-session");
    assert_eq!(response["results"][0]["sequence"], 7);
    assert_eq!(pointers(problems[1]), ["/1/matrix_updates"]);
    assert_eq!(pointers(problems[2]), ["/2"]);

    let text = lines.map(|line| line.to_string()).join("\n");
    let headers = [("content-type", "application/x-ndjson")];
    let response = request(
        server.address,
        &format!("POST {path}"),
        &headers,
        format!("\n{text}\n{{").as_bytes(),
    );
    assert_eq!(response.status, 200);
    assert_eq!(response.header("content-type"), Some("application/x-ndjson"));
    let acks: Vec<Value> = response.frames().collect();
    let numbers: Vec<&Value> = acks.iter().map(|response| &response["line"]).collect();
    assert_eq!(numbers[..4], [&json!(2), &json!(3), &json!(4), &json!(5)]);
    let statuses: Vec<&Value> =
        acks.iter().map(|response| &response["problem"]["status"]).collect();
    assert_eq!(statuses[..4], [&json!(404), &json!(422), &json!(422), &json!(400)]);
    let end = json!({"type": "end", "accepted": 0, "duplicates": 0, "rejected": 4});
    assert_eq!(acks[4], end);
}

#[test]
fn oversized_lines_are_rejected_and_later_lines_are_read() {
    let server = TestServer::start();
    let headers = [("content-type", "application/x-ndjson")];
    let large = format!(
        r#"{{"session_id": "{UNKNOWN_SESSION}", "matrix_updates": [{}]}}"#,
        " ".repeat(200_000)
    );
    let body = format!("{}\n{large}\n7\n{}", "[".repeat(3 << 20), "x".repeat(2 << 20));
    let response = request(server.address, "POST /api/v1/swarm/costs", &headers, body.as_bytes());
    let acks: Vec<Value> = response.frames().collect();
    let found: Vec<(u64, u64)> = acks[..4]
        .iter()
        .map(|response| {
            (response["line"].as_u64().unwrap(), response["problem"]["status"].as_u64().unwrap())
        })
        .collect();
    assert_eq!(found, [(1, 413), (2, 404), (3, 422), (4, 413)]);
}

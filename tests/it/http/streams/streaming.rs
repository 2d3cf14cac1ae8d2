//! Tests the content, order and encoding of streamed frames.

use std::io::Write;
use std::net::TcpStream;
use std::time::Duration;

use serde_json::{Value, json};
use socket2::{Domain, Socket, Type};

use crate::support::http::client::{Response, get, post_json, request};
use crate::support::http::server::TestServer;
use crate::support::http::systems::{SPEC_EXAMPLE, poisson};
use crate::support::sweep::sample_or_full;

fn check_solution(x: &Value) {
    let x: Vec<f64> = serde_json::from_value(x.clone()).unwrap();
    assert_eq!(x.len(), 3);
    for (found, expected) in x.iter().zip([2.5, 4.0, 3.5]) {
        assert!((found - expected).abs() < 1e-7, "{x:?}");
    }
}

#[test]
fn spec_example_streams_to_its_solution() {
    let server = TestServer::start();
    let response = post_json(server.address, "/api/v1/solve-stream", SPEC_EXAMPLE);
    assert_eq!(response.status, 200);
    assert_eq!(response.header("content-type"), Some("application/x-ndjson"));
    assert_eq!(response.header("cache-control"), Some("no-store, no-transform"));
    assert_eq!(response.header("x-accel-buffering"), Some("no"));
    let session = response.header("weir-session-id").unwrap().to_owned();
    let frames: Vec<Value> = response.frames().collect();
    for (position, frame) in frames.iter().enumerate() {
        assert_eq!(frame["sequence"], position as u64 + 1, "{frame}");
        assert_eq!(frame["session_id"], session.as_str());
    }
    let kinds: Vec<&str> = frames.iter().map(|frame| frame["type"].as_str().unwrap()).collect();
    assert_eq!(kinds[0], "session_opened");
    assert!(kinds.contains(&"iteration_update"), "{kinds:?}");
    assert!(kinds.ends_with(&["convergence_signal", "solution", "end"]), "{kinds:?}");
    check_solution(&frames[frames.len() - 2]["x"]);
    let end = &frames[frames.len() - 1];
    assert_eq!(end["reason"], "converged", "{end}");
    assert!(end["residual_norm"].as_f64().unwrap() <= 1e-8 * 14f64.sqrt());
    let warnings = frames[0]["warnings"].as_array().unwrap();
    assert_eq!(warnings[0]["pointer"], "/matrix/format");
}

#[test]
fn replaced_initial_guess_is_reported() {
    let server = TestServer::start();
    let body = r#"{"matrix": [[4, 1], [1, 3]], "vector": [0, 0], "initial_guess": [1, 2]}"#;
    let text = post_json(server.address, "/api/v1/solve-stream", body).text();
    assert!(text.contains("the initial guess is replaced by zero"), "{text}");
}

#[test]
fn server_sent_events_carry_frames_with_event_ids() {
    let server = TestServer::start();
    let headers = [("content-type", "application/json"), ("accept", "text/event-stream")];
    let response =
        request(server.address, "POST /api/v1/solve-stream", &headers, SPEC_EXAMPLE.as_bytes());
    assert_eq!(response.header("content-type"), Some("text/event-stream"));
    let session = response.header("weir-session-id").unwrap().to_owned();
    let text = response.text();
    let mut events = text.split("\n\n").filter(|event| !event.is_empty());
    assert_eq!(events.next(), Some("retry: 2000"));
    let mut last = String::new();
    for (position, event) in events.enumerate() {
        let lines: Vec<&str> = event.lines().collect();
        let data: Value = serde_json::from_str(lines[2].strip_prefix("data: ").unwrap()).unwrap();
        last = data["type"].as_str().unwrap().to_owned();
        assert_eq!(lines[0], format!("event: {last}"));
        assert_eq!(lines[1], format!("id: {session}:{}", position + 1));
    }
    assert_eq!(last, "end");
}

#[test]
fn session_can_be_opened_streamed_read_and_deleted() {
    let server = TestServer::start();
    let created = post_json(server.address, "/api/v1/sessions", SPEC_EXAMPLE);
    assert_eq!(created.status, 201);
    let location = created.header("location").unwrap().to_owned();
    let status = created.json();
    assert_eq!(location, format!("/api/v1/sessions/{}", status["session_id"].as_str().unwrap()));

    let frames: Vec<Value> = get(server.address, &format!("{location}/stream")).frames().collect();
    assert_eq!(frames.first().unwrap()["type"], "session_opened");
    assert_eq!(frames.last().unwrap()["type"], "end");

    let status = get(server.address, &location).json();
    assert_eq!((&status["state"], &status["end_reason"]), (&"ended".into(), &"converged".into()));
    let listed = get(server.address, "/api/v1/status").json();
    assert_eq!(listed["sessions"][0]["session_id"], status["session_id"]);

    let solution = get(server.address, &format!("{location}/solution")).json();
    check_solution(&solution["x"]);
    assert_eq!(solution["converged"], true);
    let selected = get(server.address, &format!("{location}/solution?indices=2,0")).json();
    assert_eq!(selected["indices"], serde_json::json!([2, 0]));
    assert_eq!(selected["x"], serde_json::json!([solution["x"][2], solution["x"][0]]));
    check_binary(&server, &location, &solution);

    let deleted = request(server.address, &format!("DELETE {location}"), &[], b"");
    assert_eq!(deleted.status, 204);
    assert_eq!(get(server.address, &location).status, 404);
}

fn check_binary(server: &TestServer, location: &str, solution: &Value) {
    let line = format!("GET {location}/solution");
    let accept = [("accept", "application/octet-stream")];
    let response: Response = request(server.address, &line, &accept, b"");
    let residual: f64 = response.header("weir-residual-norm").unwrap().parse().unwrap();
    assert_eq!(Some(residual), solution["residual_norm"].as_f64());
    assert_eq!(response.header("weir-system-version"), Some("0"));
    let bytes = response.bytes();
    let x: Vec<f64> =
        bytes.chunks(8).map(|chunk| f64::from_le_bytes(chunk.try_into().unwrap())).collect();
    assert_eq!(serde_json::json!(x), solution["x"]);
}

#[test]
fn hundred_concurrent_streams_all_complete() {
    let server = TestServer::start();
    let iterations = sample_or_full(200, 2_000);
    let options = serde_json::json!({
        "tolerance": 1e-15, "max_iterations": iterations, "update_every": 1, "damping": 1e-4,
    });
    let body = poisson(4, "jacobi", options);
    std::thread::scope(|scope| {
        let streams: Vec<_> = (0..100)
            .map(|_| {
                scope.spawn(|| {
                    let response = post_json(server.address, "/api/v1/solve-stream", &body);
                    response.frames().last().unwrap()
                })
            })
            .collect();
        for stream in streams {
            let last = stream.join().unwrap();
            assert_eq!(last["reason"], "max_iterations", "{last}");
            assert_eq!(last["iterations"], iterations);
        }
    });
}

#[test]
fn pipelined_requests_are_served_in_order_to_a_slow_reader() {
    const STREAM: &str = "POST /api/v1/solve-stream";
    const HEALTH: &str = "GET /api/v1/health";

    let server = TestServer::start();
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    // Shrinking the buffer after the handshake would make the kernel drop and retransmit segments.
    socket.set_recv_buffer_size(4 << 10).unwrap();
    socket.connect(&server.address.into()).unwrap();
    let mut socket = TcpStream::from(socket);
    socket.set_read_timeout(Some(Duration::from_secs(20))).unwrap();

    let large = poisson(120, "hybrid", json!({}));
    let mut requests = String::new();
    for (line, body) in [(STREAM, &*large), (HEALTH, ""), (STREAM, SPEC_EXAMPLE), (HEALTH, "")] {
        let length = body.len();
        requests += &format!(
            "{line} HTTP/1.1\r\nhost: {}\r\ncontent-type: application/json\r\n\
             content-length: {length}\r\n\r\n{body}",
            server.address
        );
    }
    socket.write_all(requests.as_bytes()).unwrap();

    let (first, health) = Response::read_from(STREAM, socket).read_next(HEALTH);
    let (health_body, second) = health.read_next(STREAM);
    let (second, health) = second.read_next(HEALTH);
    assert!(String::from_utf8(health_body).unwrap().starts_with('{'));
    assert!(health.json().is_object());

    for (stream, order) in [(first, 14_400), (second, 3)] {
        let text = String::from_utf8(stream).unwrap();
        let frames: Vec<Value> =
            text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
        let [.., solution, end] = &*frames else { panic!("{text}") };
        assert_eq!(solution["x"].as_array().unwrap().len(), order);
        assert_eq!(end["reason"], "converged");
    }
}

#[test]
fn iteration_updates_have_every_field_with_null_for_the_unknown() {
    let server = TestServer::start();
    let options = json!({ "update_every": 1, "verification_enabled": false });
    let body = poisson(6, "cg", options);
    let mut frames = post_json(server.address, "/api/v1/solve-stream", &body).frames();
    let first = frames.find(|frame| frame["type"] == "iteration_update").unwrap();
    for unknown in [
        "/convergence_rate",
        "/verified",
        "/verification_score",
        "/swarm_consensus/participating_nodes",
        "/swarm_consensus/agreement_level",
    ] {
        assert_eq!(first.pointer(unknown), Some(&Value::Null), "{unknown}: {first}");
    }
    for known in [
        "/iteration",
        "/residual_norm",
        "/performance/iteration_time_ms",
        "/performance/memory_usage_mb",
        "/performance/flops",
    ] {
        assert!(first.pointer(known).is_some_and(Value::is_number), "{known}: {first}");
    }
}

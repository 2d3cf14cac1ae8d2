//! Tests that invalid or disallowed requests get the correct problem document.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use serde_json::Value;

use crate::support::http::client::{Response, get, post_json, request};
use crate::support::http::process::Process;
use crate::support::http::server::TestServer;
use crate::support::http::systems::SPEC_EXAMPLE;

/// Asserts that the response is a problem document with `status` and `code`, and returns the
/// document.
fn expect_problem(response: Response, status: u16, code: &str) -> Value {
    let found = response.status;
    assert_eq!(response.header("content-type"), Some("application/problem+json"), "{found}");
    let document = response.json();
    assert_eq!((found, &document["status"]), (status, &status.into()), "{document}");
    assert_eq!(document["type"], format!("/problems/{code}"), "{document}");
    document
}

fn pointers(document: &Value) -> Vec<&str> {
    let errors = document["errors"].as_array().unwrap();
    errors.iter().map(|error| error["pointer"].as_str().unwrap()).collect()
}

#[test]
fn invalid_bodies_report_the_invalid_field() {
    let server = TestServer::start();
    let spec_example = SPEC_EXAMPLE
        .replace("\"rows\": 3, \"cols\": 3", "\"rows\": 1000, \"cols\": 1000")
        .replace("[0, 1, 0, 1, 2, 1, 2]", "[0, 0, 1, 1, 1, 2, 2]");

    let cases: [(&str, u16, &str, &[&str]); 6] = [
        (&spec_example, 422, "invalid-system", &["/matrix/data/col_pointers", "/vector"]),
        ("{", 400, "malformed-body", &[""]),
        ("{}", 422, "invalid-request", &["/matrix", "/vector"]),
        (r#"{"matrix": [[1]], "vector": [NaN]}"#, 400, "malformed-body", &["/vector/0"]),
        (
            r#"{"matrix": [[1]], "vector": [1], "method": "magic"}"#,
            422,
            "invalid-request",
            &["/method"],
        ),
        (
            r#"{"matrix": [[2, 1], [0, 2]], "vector": [1, 1], "method": "cg"}"#,
            422,
            "unsuitable-method",
            &["/method"],
        ),
    ];

    for (body, status, code, expected) in cases {
        for path in ["/api/v1/solve-stream", "/api/v1/sessions"] {
            let document = expect_problem(post_json(server.address, path, body), status, code);
            assert_eq!(pointers(&document), expected, "{document}");
        }
    }
}

#[test]
fn unsupported_paths_methods_and_media_types_are_rejected() {
    let server = TestServer::start();
    let address = server.address;
    expect_problem(get(address, "/api/v2"), 404, "not-found");
    let response = request(address, "DELETE /api/v1/solve-stream", &[], b"");
    assert_eq!(response.header("allow"), Some("POST, GET"));
    expect_problem(response, 405, "method-not-allowed");
    let json = ("content-type", "application/json");
    let post = "POST /api/v1/solve-stream";
    expect_problem(
        request(address, post, &[json, ("accept", "text/html")], b"{}"),
        406,
        "not-acceptable",
    );
    expect_problem(request(address, post, &[], b"{}"), 415, "unsupported-media-type");
    let text = ("content-type", "text/plain");
    expect_problem(request(address, post, &[text], b"{}"), 415, "unsupported-media-type");
    let brotli = ("content-encoding", "br");
    expect_problem(request(address, post, &[json, brotli], b"{}"), 415, "unsupported-media-type");
    for path in ["status/uuid-session-123", "sessions/4dbb51a1-2f0c-4d33-9a3f-0d2f6f2a7a11/stream"]
    {
        expect_problem(get(address, &format!("/api/v1/{path}")), 404, "unknown-session");
    }
}

#[test]
fn invalid_queries_report_the_invalid_parameter() {
    let server = TestServer::start();
    let created = post_json(server.address, "/api/v1/sessions", SPEC_EXAMPLE);
    let location = created.header("location").unwrap().to_owned();
    let cases: [(&str, u16, &str, &[&str]); 4] = [
        ("solution?indices=0,3,9", 404, "unknown-index", &["?indices/1", "?indices/2"]),
        ("solution?indices=0,-1", 400, "invalid-query", &["?indices/1"]),
        ("solution?index=0", 400, "invalid-query", &["?index"]),
        ("stream?flush_interval_ms=0", 400, "invalid-query", &["?flush_interval_ms"]),
    ];
    for (rest, status, code, expected) in cases {
        let document =
            expect_problem(get(server.address, &format!("{location}/{rest}")), status, code);
        assert_eq!(pointers(&document), expected, "{document}");
    }
}

#[test]
fn every_problem_type_has_an_explanation_page() {
    let server = TestServer::start();
    for kind in weir_protocol::problem::ProblemKind::ALL {
        let text = get(server.address, &format!("/problems/{}", kind.code())).text();
        assert!(text.contains(kind.explanation()), "{text}");
    }
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::best());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

#[test]
fn body_limit_applies_to_raw_and_inflated_size() {
    let server = TestServer::with_config(|http, _| http.max_body_bytes = 10_000);
    let post = "POST /api/v1/solve-stream";
    let json = ("content-type", "application/json");
    let padded = |size: usize| format!("{SPEC_EXAMPLE}{}", " ".repeat(size - SPEC_EXAMPLE.len()));
    let send = |body: &[u8], headers: &[(&str, &str)]| request(server.address, post, headers, body);
    assert_eq!(send(padded(10_000).as_bytes(), &[json]).status, 200);
    expect_problem(send(padded(10_001).as_bytes(), &[json]), 413, "body-too-large");
    let gzip_encoding = ("content-encoding", "gzip");
    assert_eq!(send(&gzip(padded(10_000).as_bytes()), &[json, gzip_encoding]).status, 200);
    expect_problem(
        send(&gzip(padded(10_001).as_bytes()), &[json, gzip_encoding]),
        413,
        "body-too-large",
    );
    expect_problem(send(b"{}", &[json, gzip_encoding]), 400, "malformed-body");
}

#[test]
fn idle_connection_is_closed() {
    let server = TestServer::with_config(|http, _| http.keep_alive = Duration::from_millis(50));
    let mut socket = TcpStream::connect(server.address).unwrap();
    socket.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
    assert_eq!(socket.read(&mut [0]).unwrap(), 0);
}

#[test]
fn stalled_request_body_times_out() {
    let server = TestServer::with_config(|http, _| {
        http.body_idle_timeout = std::time::Duration::from_millis(100);
    });
    let mut socket = std::net::TcpStream::connect(server.address).unwrap();
    let head = "POST /api/v1/solve-stream HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json\r\n\
                content-length: 100\r\n\r\n{";
    socket.write_all(head.as_bytes()).unwrap();
    expect_problem(Response::read_from("POST /api/v1/solve-stream", socket), 408, "body-timeout");
}

#[test]
fn disallowed_origin_cannot_write_or_read() {
    let server =
        TestServer::with_config(|http, _| http.cors_origins = vec!["https://a.example".into()]);
    let post = "POST /api/v1/solve-stream";
    let send = |origin: &str| {
        let headers = [("content-type", "application/json"), ("origin", origin)];
        request(server.address, post, &headers, SPEC_EXAMPLE.as_bytes())
    };
    for origin in ["https://evil.example", "http://localhost:5173", "null"] {
        expect_problem(send(origin), 403, "origin-not-allowed");
    }
    for origin in ["https://a.example", &server.url("")] {
        let response = send(origin);
        assert_eq!(
            (response.status, response.header("access-control-allow-origin")),
            (200, Some(origin))
        );
    }
    let headers = [("origin", "https://evil.example")];
    let read = request(server.address, "GET /api/v1/status", &headers, b"");
    assert_eq!(read.header("access-control-allow-origin"), None);
}

/// Requests the health endpoint with the given `Host` headers.
fn get_health_with_hosts(address: std::net::SocketAddr, hosts: &[&str]) -> Response {
    let mut socket = std::net::TcpStream::connect(address).unwrap();
    let hosts: String = hosts.iter().map(|host| format!("host: {host}\r\n")).collect();
    socket.write_all(format!("GET /api/v1/health HTTP/1.1\r\n{hosts}\r\n").as_bytes()).unwrap();
    Response::read_from("GET /api/v1/health", socket)
}

#[test]
fn dns_rebinding_is_rejected() {
    let server = TestServer::start();
    let port = server.address.port();

    for host in ["evil.example".to_owned(), format!("evil.example:{port}"), "192.0.2.1".to_owned()]
    {
        let document = expect_problem(
            get_health_with_hosts(server.address, &[&host]),
            421,
            "host-not-allowed",
        );
        assert!(document["hint"].as_str().unwrap().contains("--allow-host"), "{document}");
    }
    for host in ["localhost".to_owned(), format!("weir.localhost:{port}"), format!("[::1]:{port}")]
    {
        assert_eq!(get_health_with_hosts(server.address, &[&host]).status, 200, "{host}");
    }

    // A page on the rebound host name would look same-origin, so a matching `Origin` must not get
    // the request accepted or earn a CORS header.
    let mut socket = std::net::TcpStream::connect(server.address).unwrap();
    let head = "DELETE /api/v1/sessions/x HTTP/1.1\r\nhost: evil.example\r\n\
                origin: http://evil.example\r\n\r\n";
    socket.write_all(head.as_bytes()).unwrap();
    let response = Response::read_from("DELETE /api/v1/sessions/x", socket);
    assert_eq!(response.header("access-control-allow-origin"), None);
    expect_problem(response, 421, "host-not-allowed");
}

#[test]
fn allowed_host_is_served_and_accepted_as_an_origin() {
    let server =
        TestServer::with_config(|http, _| http.allowed_hosts = vec!["weir.example".into()]);
    assert_eq!(get_health_with_hosts(server.address, &["weir.example"]).status, 200);
    assert_eq!(get_health_with_hosts(server.address, &["localhost"]).status, 200);
    expect_problem(
        get_health_with_hosts(server.address, &["other.example"]),
        421,
        "host-not-allowed",
    );
    let mut socket = std::net::TcpStream::connect(server.address).unwrap();
    let head = format!(
        "POST /api/v1/solve-stream HTTP/1.1\r\nhost: weir.example\r\norigin: https://weir.example\r\n\
         content-type: application/json\r\ncontent-length: {}\r\n\r\n{SPEC_EXAMPLE}",
        SPEC_EXAMPLE.len()
    );
    socket.write_all(head.as_bytes()).unwrap();
    let response = Response::read_from("POST /api/v1/solve-stream", socket);
    assert_eq!(response.header("access-control-allow-origin"), Some("https://weir.example"));
    assert_eq!(response.status, 200);
}

#[test]
fn non_loopback_server_checks_hosts_only_when_configured() {
    let any_address = "0.0.0.0:0".parse().unwrap();
    let local = |server: &TestServer| ([127, 0, 0, 1], server.address.port()).into();
    let unrestricted = TestServer::with_config(|http, _| http.bind = any_address);
    assert_eq!(get_health_with_hosts(local(&unrestricted), &["evil.example"]).status, 200);
    let restricted = TestServer::with_config(|http, _| {
        http.bind = any_address;
        http.allowed_hosts = vec!["weir.example".into()];
    });
    assert_eq!(get_health_with_hosts(local(&restricted), &["weir.example"]).status, 200);
    expect_problem(
        get_health_with_hosts(local(&restricted), &["evil.example"]),
        421,
        "host-not-allowed",
    );
}

#[test]
fn stream_error_links_to_its_explanation() {
    let server = TestServer::start();
    // The diagonal is positive but the eigenvalues are 3 and -1, so only the iteration detects that
    // the matrix is indefinite.
    let body = r#"{"matrix": [[1, 2], [2, 1]], "vector": [1, -1], "method": "cg"}"#;
    let frames: Vec<Value> =
        post_json(server.address, "/api/v1/solve-stream", body).frames().collect();
    let problem = &frames.iter().find(|frame| frame["type"] == "error").unwrap()["problem"];
    assert_eq!(frames.last().unwrap()["reason"], "indefinite");
    assert_eq!(
        (problem["type"].as_str(), problem["status"].as_u64()),
        (Some("/problems/indefinite"), Some(422))
    );
    assert!(problem["hint"].as_str().unwrap().contains("`hybrid`"), "{problem}");
    let hybrid_body = body.replace("cg", "hybrid");
    let frames = post_json(server.address, "/api/v1/solve-stream", &hybrid_body).frames();
    assert_eq!(frames.last().unwrap()["reason"], "converged");
    let page = get(server.address, problem["type"].as_str().unwrap());
    assert_eq!(page.status, 200);
    assert!(page.text().starts_with(problem["title"].as_str().unwrap()));
}

#[test]
fn page_of_an_allowed_origin_can_read_the_request_id() {
    let server = Process::start(&["--cors-origin", "https://site.example"]);
    let response =
        request(server.address, "GET /health", &[("origin", "https://site.example")], b"");
    let lists = response.headers.iter().filter(|(name, _)| name == "access-control-expose-headers");
    let exposed = Vec::from_iter(lists.flat_map(|(_, list)| list.split(',').map(str::trim)));
    assert!(exposed.contains(&"x-request-id") && exposed.contains(&"cache-control"), "{exposed:?}");
}

#[test]
fn head_returns_the_status_of_get_without_a_body() {
    let server = TestServer::start();
    assert_eq!(
        post_json(server.address, "/api/v1/sessions?session_id=s", SPEC_EXAMPLE).status,
        201
    );
    for (path, status) in [
        ("/livez", 200),
        ("/metrics", 200),
        ("/api/v1/sessions/s", 200),
        ("/api/v1/sessions/s/solution", 200),
        ("/api/v1/sessions/unknown", 404),
    ] {
        let mut socket = std::net::TcpStream::connect(server.address).unwrap();
        write!(socket, "HEAD {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n")
            .unwrap();
        let response = std::io::read_to_string(socket).unwrap();
        assert!(response.starts_with(&format!("HTTP/1.1 {status}")), "{path}: {response}");
        assert!(response.ends_with("\r\n\r\n"), "{path}: {response}");
    }
}

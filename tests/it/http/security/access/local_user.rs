//! Tests that a server without authentication serves neither proxies nor pages of other origins.

use serde_json::json;
use weir_http::access::AnonymousClients;
use weir_http::router::ALL_ROUTES_DOCUMENT;

use crate::support::http::access::{ApiKey, AuthServer, problem_code};
use crate::support::http::client::{get_undocumented, request};
use crate::support::http::server::TestServer;
use crate::support::http::websocket::client::upgrade;

const FORWARDED: [(&str, &str); 1] = [("x-forwarded-for", "203.0.113.9")];
const OTHER_PORT: [(&str, &str); 1] = [("origin", "http://localhost:8888")];

fn status(server: &TestServer, headers: &[(&str, &str)]) -> u16 {
    request(server.address, "GET /api/v1/status", headers, b"").status
}

/// Returns a request line for each operation that needs a key on a server with authentication.
fn protected_operations() -> Vec<String> {
    let mut lines = vec![];
    for (path, methods) in ALL_ROUTES_DOCUMENT["paths"].as_object().unwrap() {
        for (method, operation) in methods.as_object().unwrap() {
            let schemes = operation["security"].as_array();
            if schemes.is_some_and(|schemes| !schemes.contains(&json!({}))) {
                lines.push(format!("{} {}", method.to_uppercase(), path.replace(['{', '}'], "")));
            }
        }
    }
    lines
}

#[test]
fn every_protected_operation_rejects_proxies_and_other_origins() {
    let server = TestServer::start();
    let lines = protected_operations();
    assert!(lines.len() > 30, "{lines:?}");

    for line in lines {
        for (headers, code) in [(FORWARDED, "local-user-only"), (OTHER_PORT, "origin-not-allowed")]
        {
            let response = request(server.address, &line, &headers, b"");
            assert_eq!(response.status, 403, "{line}");
            if !line.starts_with("HEAD") {
                assert_eq!(problem_code(&response.json()), code, "{line}");
            }
        }
    }
}

#[test]
fn mcp_and_websockets_reject_proxies_and_other_origins() {
    let server = TestServer::start();
    for headers @ [(name, value)] in [FORWARDED, OTHER_PORT] {
        assert_eq!(request(server.address, "POST /mcp", &headers, b"").status, 403);

        let (response, _) = upgrade(server.address, "/ws/solver", &format!("{name}: {value}\r\n"));
        assert!(response.starts_with("HTTP/1.1 403 "), "{response}");
    }
}

#[test]
fn any_header_of_a_proxy_is_enough() {
    let server =
        TestServer::with_config(|http, _| http.proxies = vec!["127.0.0.1".parse().unwrap()]);
    assert_eq!(status(&server, &[]), 200);

    for header in [
        ("X-Forwarded-For", "127.0.0.1"),
        ("X-Forwarded-Host", "weir.example"),
        ("X-Forwarded-Proto", "https"),
        ("Forwarded", "for=203.0.113.9"),
        ("Via", "1.1 proxy"),
        ("X-Real-IP", "203.0.113.9"),
    ] {
        assert_eq!(status(&server, &[header]), 403, "{header:?}");
    }
}

#[test]
fn health_checks_stay_open_without_their_details() {
    let server = TestServer::start();
    assert!(request(server.address, "GET /health", &[], b"").json()["node"].is_object());

    for headers in [FORWARDED, OTHER_PORT] {
        assert_eq!(get_undocumented(server.address, "/livez", &headers).status, 200);
        for line in ["GET /health", "GET /api/v1/health"] {
            let health = request(server.address, line, &headers, b"").json();
            assert_eq!(health, json!({ "status": "ok" }), "{line}");
        }
    }
}

#[test]
fn other_pages_may_link_to_the_server_but_not_embed_it() {
    let server = TestServer::start();
    for (site, destination, expected) in [
        ("none", "document", 200),
        ("same-origin", "empty", 200),
        ("cross-site", "document", 200),
        ("cross-site", "image", 403),
        ("same-site", "script", 403),
        ("same-site", "iframe", 403),
    ] {
        let headers = [("sec-fetch-site", site), ("sec-fetch-dest", destination)];
        assert_eq!(status(&server, &headers), expected, "{headers:?}");
    }
}

#[test]
fn listed_origin_is_served() {
    let [(_, origin)] = OTHER_PORT;
    let server = TestServer::with_config(|http, _| http.cors_origins = vec![origin.into()]);
    assert_eq!(status(&server, &[("origin", origin), ("sec-fetch-site", "same-site")]), 200);
    assert_eq!(status(&server, &[("origin", "http://localhost:8889")]), 403);
}

#[test]
fn no_auth_admits_proxies_but_not_other_origins() {
    let server = TestServer::with_config(|http, _| http.anonymous_clients = AnonymousClients::All);
    assert_eq!([FORWARDED, OTHER_PORT].map(|headers| status(&server, &headers)), [200, 403]);
}

#[test]
fn key_works_through_a_proxy_and_from_a_page_on_localhost() {
    let key = ApiKey::new("a", "grid", "read");
    let server = AuthServer::start(&[&key], "");
    for [header] in [FORWARDED, OTHER_PORT] {
        assert_eq!(status(&server.inner, &[header, ("authorization", &key.header())]), 200);
    }
}

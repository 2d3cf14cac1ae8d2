//! Tests that an identity provider is never asked over an unencrypted network connection.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::sync::mpsc::{Receiver, channel};

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use serde_json::json;
use weir_protocol::access_file::{AccessFileError, AccessSettings};

use crate::support::http::access::{AuthServer, problem_code};

fn issuer_entry(url: &str) -> String {
    format!("issuers: [{{issuer: '{url}', audience: weir, permissions: [read]}}]")
}

#[test]
fn access_file_accepts_plain_http_only_for_loopback_hosts() {
    for (url, is_accepted) in [
        ("https://login.example", true),
        ("http://localhost", true),
        ("http://localhost:8080/realms/plant", true),
        ("http://127.0.0.1:8080", true),
        ("http://[::1]/", true),
        ("http://[::1]:8080", true),
        ("http://login.example", false),
        ("http://192.0.2.1:8080", false),
        ("http://localhost.example", false),
        ("http://127.0.0.1.example", false),
        ("http://localhost:80@login.example", false),
        ("http://login.example/localhost", false),
        ("http://login.example?@localhost", false),
    ] {
        let introspection = format!(
            "introspection: {{url: '{url}', client_id: a, client_secret: b, permissions: [read]}}"
        );
        for (text, field) in
            [(issuer_entry(url), "issuers[0].issuer"), (introspection, "introspection.url")]
        {
            match AccessSettings::from_yaml(&text) {
                Ok(_) => assert!(is_accepted, "{url}"),
                Err(AccessFileError::InvalidValue { path, .. }) => {
                    assert!(!is_accepted && path == field, "{url}: {path}");
                }
                Err(error) => panic!("{error}"),
            }
        }
    }
}

/// Starts an issuer whose `jwks_uri` is `path` on `host`, and whose `/moved/HOST` redirects to the
/// empty key set `/keys` on `HOST`. Returns its URL, and the paths that it is asked for.
#[expect(clippy::disallowed_methods, reason = "the issuer stands for another process")]
fn start_issuer(host: &str, path: &str) -> (String, Receiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    let url = format!("http://127.0.0.1:{port}");
    let discovery = json!({"issuer": url, "jwks_uri": format!("http://{host}:{port}{path}")});
    let (sender, paths) = channel();

    std::thread::spawn(move || {
        for mut socket in listener.incoming().map(Result::unwrap) {
            let lines = BufReader::new(&socket).lines().map(Result::unwrap);
            let head = Vec::from_iter(lines.take_while(|line| !line.is_empty()));
            let path = head[0].split(' ').nth(1).unwrap();
            sender.send(path.to_owned()).unwrap();

            let (status, body) = match path.strip_prefix("/moved/") {
                Some(host) => {
                    (format!("302 Found\r\nlocation: http://{host}:{port}/keys"), String::new())
                }
                None if path == "/keys" => ("200 OK".to_owned(), json!({"keys": []}).to_string()),
                None => ("200 OK".to_owned(), discovery.to_string()),
            };
            let headers = format!("connection: close\r\ncontent-length: {}", body.len());
            let response = format!("HTTP/1.1 {status}\r\n{headers}\r\n\r\n{body}");
            socket.write_all(response.as_bytes()).unwrap();
        }
    });
    (url, paths)
}

#[test]
fn keys_are_not_fetched_over_plain_http_after_discovery_or_a_redirect() {
    // 0.0.0.0 is not a loopback address, but a connection to it would reach the test's issuer.
    for (host, path, is_fetched) in [
        ("127.0.0.1", "/keys", true),
        ("127.0.0.1", "/moved/127.0.0.1", true),
        ("0.0.0.0", "/keys", false),
        ("127.0.0.1", "/moved/0.0.0.0", false),
    ] {
        let (issuer, paths) = start_issuer(host, path);
        let server = AuthServer::start(&[], &issuer_entry(&issuer));
        let parts = [json!({"alg": "RS256"}), json!({"iss": issuer}), json!("signature")];
        let token = parts.map(|part| BASE64_URL_SAFE_NO_PAD.encode(part.to_string())).join(".");

        let response = server.request("GET /api/v1/status", Some(&format!("Bearer {token}")), "");
        let expected = if is_fetched { "invalid-credentials" } else { "issuer-unavailable" };
        assert_eq!(problem_code(&response.json()), expected, "{host}{path}");
        assert_eq!(paths.try_iter().any(|path| path == "/keys"), is_fetched, "{host}{path}");
    }
}

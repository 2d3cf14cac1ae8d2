//! Tests the OpenAPI document and its examples.

use serde_json::Value;
use weir_http::router::OPENAPI_DOCUMENT;

use crate::support::http::client::{get, post_json, request};
use crate::support::http::openapi::without_security;
use crate::support::http::server::TestServer;

#[test]
fn openapi_document_is_served_with_valid_schemas() {
    let server = TestServer::start();
    let served = get(server.address, "/api/v1/openapi.json").json();
    // Authentication is disabled on this server, so its document has no security requirements.
    let expected = without_security(&OPENAPI_DOCUMENT);
    assert!(served == expected, "the served document differs from `OPENAPI_DOCUMENT`");
    for (name, schema) in served["components"]["schemas"].as_object().unwrap() {
        assert!(jsonschema::meta::is_valid(schema), "{name}: {schema}");
    }
}

#[test]
fn reference_lists_each_operation_once_and_no_pages() {
    let paths = &OPENAPI_DOCUMENT["paths"];
    for (path, methods) in paths.as_object().unwrap() {
        let is_api = path.starts_with("/api/v1/") && !path.starts_with("/api/v1/docs");
        assert!(is_api || ["/ws/solver", "/metrics", "/livez"].contains(&path.as_str()), "{path}");
        for (method, operation) in methods.as_object().unwrap() {
            assert!(method != "head" && operation["summary"].is_string(), "{method} {path}");
        }
    }
    for (path, alias) in [
        ("/ws/solver", "/api/v1/solve-stream"),
        ("/api/v1/health", "/health"),
        ("/api/v1/sessions/{id}", "/api/v1/status/{id}"),
    ] {
        assert!(paths[alias]["get"].is_null(), "{alias} is listed");
        let description = paths[path]["get"]["description"].as_str().unwrap();
        assert!(description.contains(&format!("`GET {alias}`")), "{description}");
    }
}

#[test]
fn openapi_examples_are_accepted() {
    let server = TestServer::start();
    let live = r#"{"matrix": [[4, -1, 0], [-1, 4, -1], [0, -1, 4]], "vector": [1, 2, 3],
                   "outputs": [{"name": "spread", "indices": [0, 1], "values": [1, -1]}],
                   "inputs": [{"name": "load"}, {"name": "breaker"}], "options": {"live": true}}"#;

    let mut tried = 0;
    for (path, methods) in OPENAPI_DOCUMENT["paths"].as_object().unwrap() {
        let content = methods["post"]["requestBody"]["content"].as_object();
        for (media_type, media) in content.into_iter().flatten() {
            let Some(example) = find_example(media) else { continue };
            // A replay replaces the system, so each example has its own session.
            let opened = post_json(server.address, "/api/v1/sessions", live).json();
            let session = opened["session_id"].as_str().unwrap();
            let path = match path.as_str() {
                "/api/v1/swarm/costs" => format!("{path}?session_id={session}"),
                _ => path.replace("{id}", session),
            };
            let (media_type, body) = encode_example(media_type, &example, session);
            let headers = [("content-type", media_type)];
            let response = request(server.address, &format!("POST {path}"), &headers, &body);
            // The stream of a live session does not end.
            let status = response.status;
            let is_endless = path.ends_with("/stream");
            let text = if is_endless { response.lines().next().unwrap() } else { response.text() };
            assert!([200, 201].contains(&status), "{path}, {media_type}: {status} {text}");
            assert!(!text.contains(r#""rejected""#) || text.contains(r#""rejected":0"#), "{text}");
            tried += 1;
        }
    }

    assert_eq!(tried, 21, "every media type of every request body has an example");
}

/// Returns the media type's example, or else the first example of its schema.
fn find_example(media: &Value) -> Option<Value> {
    let name = media["schema"]["$ref"].as_str().and_then(|reference| reference.rsplit('/').next());
    let schema = name.map(|name| &OPENAPI_DOCUMENT["components"]["schemas"][name]);
    media.get("example").or_else(|| schema?.get("examples")?.get(0)).cloned()
}

/// Returns the content type and request body for an example, with `session` as its session ID.
fn encode_example(media_type: &str, example: &Value, session: &str) -> (&'static str, Vec<u8>) {
    let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    match media_type {
        "multipart/form-data" => {
            let parts = example.as_object().unwrap().iter().map(|(name, part)| {
                let head = format!("content-disposition: form-data; name=\"{name}\"");
                format!("--part\r\n{head}\r\n\r\n{}\r\n", text(part))
            });
            let body = parts.collect::<String>() + "--part--\r\n";
            ("multipart/form-data; boundary=part", body.into_bytes())
        }
        "application/x-ndjson" => ("application/x-ndjson", text(example).into_bytes()),
        "text/x-matrix-market" => ("text/x-matrix-market", text(example).into_bytes()),
        _ => {
            let mut example = example.clone();
            if example.get("session_id").is_some() {
                example["session_id"] = session.into();
            }
            ("application/json", text(&example).into_bytes())
        }
    }
}

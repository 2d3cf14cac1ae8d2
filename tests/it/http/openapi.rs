//! The server's description of itself: the OpenAPI document, its examples and its page.

use serde_json::{Value, json};
use weir::http::router::OPENAPI_DOCUMENT;
use weir::protocol::problem::ProblemKind;

use crate::http::browser::run_in_browser;
use crate::http::client::{get, post_json, request};
use crate::http::server::TestServer;

#[test]
fn openapi_document_is_served_with_valid_schemas() {
    let server = TestServer::start();
    let served = get(server.address, "/api/v1/openapi.json").json();
    // This server lets everybody do everything, and its description asks for no key.
    let mut expected = OPENAPI_DOCUMENT.clone();
    for methods in expected["paths"].as_object_mut().unwrap().values_mut() {
        for operation in methods.as_object_mut().unwrap().values_mut() {
            operation.as_object_mut().unwrap().remove("security");
        }
    }
    assert!(served == expected, "the server serves another description");
    for (name, schema) in served["components"]["schemas"].as_object().unwrap() {
        assert!(jsonschema::meta::is_valid(schema), "{name}: {schema}");
    }
}

#[test]
fn openapi_examples_are_accepted() {
    let server = TestServer::start();
    let live = r#"{"matrix": [[4, -1, 0], [-1, 4, -1], [0, -1, 4]], "vector": [1, 2, 3],
                   "options": {"live": true}}"#;
    let live = post_json(server.address, "/api/v1/sessions", live).json();
    let session = live["session_id"].as_str().unwrap();
    let mut tried = 0;
    for (path, methods) in OPENAPI_DOCUMENT["paths"].as_object().unwrap() {
        let content = methods["post"]["requestBody"]["content"].as_object();
        for (media_type, media) in content.into_iter().flatten() {
            let Some(example) = find_example(media) else { continue };
            let path = match path.as_str() {
                "/api/v1/swarm/costs" => format!("{path}?session_id={session}"),
                _ => path.replace("{id}", session),
            };
            let (media_type, body) = encode_example(media_type, &example, session);
            let headers = [("content-type", media_type)];
            let response = request(server.address, &format!("POST {path}"), &headers, &body);
            let (status, text) = (response.status, response.text());
            assert!([200, 201].contains(&status), "{path}, {media_type}: {status} {text}");
            assert!(!text.contains(r#""rejected""#) || text.contains(r#""rejected":0"#), "{text}");
            tried += 1;
        }
    }
    assert_eq!(tried, 14, "every form of every body has an example");
}

/// The example of a form, or the first of its schema.
fn find_example(media: &Value) -> Option<Value> {
    let name = media["schema"]["$ref"].as_str().and_then(|reference| reference.rsplit('/').next());
    let schema = name.map(|name| &OPENAPI_DOCUMENT["components"]["schemas"][name]);
    media.get("example").or_else(|| schema?.get("examples")?.get(0)).cloned()
}

/// An example as it is sent, for the session that there is.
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

#[test]
fn api_docs_page_is_complete_and_works_offline() {
    let server = TestServer::start();
    let page = run_in_browser(&server, "docs_page.mjs");
    assert_eq!(page["errors"], json!([]));
    assert_eq!(page["violations"], json!([]), "everybody can read it, on a phone and in the dark");
    assert_eq!(page["foreign_requests"], json!([]), "the page works offline");
    let operations = OPENAPI_DOCUMENT["paths"].as_object().unwrap().values();
    let operations: usize = operations.map(|methods| methods.as_object().unwrap().len()).sum();
    assert_eq!(page["operations"], operations);
    let schemas = &OPENAPI_DOCUMENT["components"]["schemas"];
    assert_eq!(page["options"], schemas["Options"]["properties"].as_object().unwrap().len());
    assert_eq!(page["frames"], schemas["Frame"]["oneOf"].as_array().unwrap().len());
    assert_eq!(page["problems"], ProblemKind::ALL.len());
    assert_eq!(page["chapters"][0], "Solve a system");
    assert_eq!(page["dangling"], json!([]), "links lead to a place on the page");
    let commands = page["commands"].as_str().unwrap();
    assert!(commands.contains(&server.url("/api/v1/")), "they are for this server: {commands}");
    assert!(page["solved"].as_str().unwrap().contains(r#""reason":"converged""#), "{page}");
    assert!(page["changed"].as_str().unwrap().contains(r#""accepted""#), "{page}");
    assert!(page["answered"].as_str().unwrap().contains(r#""type":"pong""#), "{page}");
}

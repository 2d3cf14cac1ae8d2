//! Access control and request checks of `/mcp`.

use serde_json::{Value, json};

use super::Client;
use crate::http::openid_provider::OpenIdProvider;
use crate::support::http::access::{ApiKey, AuthServer, UNLIMITED};
use crate::support::http::client::get;
use crate::support::http::curl::curl;
use crate::support::http::mcp::{SOLVE, small_system};
use crate::support::http::server::TestServer;

const LIST: &str = r#"{"jsonrpc": "2.0", "id": 1, "method": "tools/list"}"#;

/// Posts a message with curl, and returns the head and body of the response.
fn post(url: &str, message: &str, arguments: &[&str]) -> String {
    let headers = [
        "-H",
        "content-type: application/json",
        "-H",
        "accept: application/json, text/event-stream",
    ];
    curl(
        &[&["-i", url, "-H", "expect:", "--data-binary", message], &headers[..], arguments]
            .concat(),
    )
}

#[test]
fn permissions_decide_the_tools_and_tenants_are_separate() {
    let keys = [
        ("a", "north", "solve, change"),
        ("b", "north", "read"),
        ("c", "north", "change"),
        ("d", "south", "solve, change"),
    ];
    let keys = keys.map(|(name, tenant, permissions)| ApiKey::new(name, tenant, permissions));
    let server = AuthServer::start(&keys.each_ref(), UNLIMITED);
    let [mut owner, mut reader, mut meter, mut stranger] =
        keys.each_ref().map(|key| Client::http(&server.inner.url("/mcp"), &key.secret));

    let names =
        |client: &Client| Value::from_iter(client.tools.iter().map(|tool| tool["name"].clone()));
    assert_eq!(
        names(&reader),
        json!([
            "solver_verification",
            "analyze_matrix",
            "read_entries",
            "what_if",
            "sensitivities",
            "list_alarms",
            "list_sessions"
        ])
    );
    assert_eq!(names(&meter), json!(["update_session"]));
    assert_eq!(owner.tools.len(), 10);
    assert!(!json!(owner.tools).to_string().contains("_file"));

    let solved = owner.ok(SOLVE, small_system(json!({ "session_id": "grid" })));
    let update =
        |name: &Value| json!({ "session_id": name, "b_updates": [{ "index": 0, "new_value": 1 }] });
    assert_eq!(
        meter.ok("update_session", update(&solved["session_id"])),
        json!({ "system_version": 1, "duplicate": false })
    );
    reader.fails("update_session", update(&solved["session_id"]), &["`change`"]);
    reader.fails("analyze_matrix", json!({ "matrix": [[1]] }), &["`solve`"]);
    assert!(meter.read_resource(&solved["resource"])["error"].is_object());
    owner.fails(SOLVE, json!({ "matrix_file": "Cargo.toml" }), &["cannot be read over HTTP"]);

    let status = server.request("GET /api/v1/sessions/grid", Some(&keys[0].header()), "").json();
    for name in [&status["session_id"], &status["internal_id"]] {
        for tool in [
            SOLVE,
            "solver_verification",
            "analyze_matrix",
            "read_entries",
            "what_if",
            "delete_session",
        ] {
            stranger.fails(tool, json!({ "session_id": name }), &["not found"]);
        }
        stranger.fails("update_session", update(name), &["not found"]);
        let uri = format!("weir://sessions/{}/x", name.as_str().unwrap());
        assert!(stranger.read_resource(&json!(uri))["error"].is_object());
    }
    assert_eq!(stranger.ok("list_sessions", json!({}))["sessions"], json!([]));
    assert_eq!(reader.ok("read_entries", json!({ "session_id": "grid" }))["system_version"], 1);
}

#[test]
fn limited_keys_have_no_tool_that_reaches_beyond_their_limits() {
    let keys = [
        ApiKey::new("owner", "north", "solve, change"),
        ApiKey::new("limited", "north", "solve, change").limited_to("own"),
        ApiKey::new("meter", "north", "report"),
    ];
    let server = AuthServer::start(&keys.each_ref(), UNLIMITED);
    let [mut owner, mut limited, mut meter] =
        keys.each_ref().map(|key| Client::http(&server.inner.url("/mcp"), &key.secret));
    let update =
        |name: &Value| json!({ "session_id": name, "b_updates": [{ "index": 0, "new_value": 1 }] });

    owner.ok(SOLVE, small_system(json!({ "session_id": "other" })));
    limited.ok(SOLVE, small_system(json!({ "session_id": "own" })));
    limited.ok("update_session", update(&json!("own")));
    limited.fails(SOLVE, small_system(json!({})), &["limited to given sessions"]);
    assert!(meter.tools.is_empty());
    meter.fails("update_session", update(&json!("own")), &["`change`"]);

    let status = server.request("GET /api/v1/sessions/other", Some(&keys[0].header()), "").json();
    for name in [&status["session_id"], &status["internal_id"]] {
        for tool in [SOLVE, "analyze_matrix", "read_entries", "what_if", "delete_session"] {
            limited.fails(tool, json!({ "session_id": name }), &["not found"]);
        }
        limited.fails("update_session", update(name), &["not found"]);
    }
    let listed = limited.ok("list_sessions", json!({})).to_string();
    assert!(listed.contains("\"own\"") && !listed.contains("\"other\""), "{listed}");
}

#[test]
fn tools_are_rate_limited_like_their_endpoints() {
    let key = ApiKey::new("agent", "north", "solve, change");
    let server = AuthServer::start(&[&key], "limits: {user: {requests: 1/1h}}");
    let mut client = Client::http(&server.inner.url("/mcp"), &key.secret);
    client.ok(SOLVE, small_system(json!({ "session_id": "grid" })));
    client.fails(SOLVE, small_system(json!({})), &["Retry in"]);
    client.ok(
        "update_session",
        json!({ "session_id": "grid", "b_updates": [{ "index": 0, "new_value": 1 }] }),
    );
    client.ok("read_entries", json!({ "session_id": "grid" }));
}

#[test]
fn challenge_leads_to_the_issuer_if_there_is_one() {
    const METADATA: &str = "/.well-known/oauth-protected-resource";
    let keys_only = AuthServer::start(&[&ApiKey::new("agent", "north", "read")], UNLIMITED);
    let response = post(&keys_only.inner.url("/mcp"), LIST, &[]);
    assert!(
        response.starts_with("HTTP/1.1 401") && !response.contains("resource_metadata"),
        "{response}"
    );
    assert_eq!(get(keys_only.inner.address, METADATA).status, 404);

    let provider = OpenIdProvider::start();
    let issuers = format!(
        "issuers: [{{issuer: \"{}\", audience: weir, permissions: [read]}}]",
        provider.issuer
    );
    let server = AuthServer::start(&[], &issuers);
    let url = server.inner.url("/mcp");
    let metadata_url = server.inner.url(&format!("{METADATA}/mcp"));
    let response = post(&url, LIST, &[]);
    assert!(
        response.contains(&format!(r#"realm="weir", resource_metadata="{metadata_url}""#)),
        "{response}"
    );
    let metadata: Value = serde_json::from_str(&curl(&[&metadata_url])).unwrap();
    assert_eq!(
        json!([metadata["resource"], metadata["authorization_servers"]]),
        json!([url, [provider.issuer]])
    );
    assert_eq!(
        get(server.inner.address, METADATA).json()["authorization_servers"][0],
        provider.issuer
    );
}

#[test]
fn host_origin_method_and_size_are_checked() {
    let server =
        TestServer::with_config(|http, _| http.allowed_hosts = vec!["weir.example".to_owned()]);
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, LIST.to_owned() + &" ".repeat(4 << 20)).unwrap();
    for (message, arguments, status) in [
        (LIST, ["-H", "host: weir.example"], "200"),
        (LIST, ["-H", "host: evil.example"], "421"),
        (LIST, ["-H", "origin: https://evil.example"], "403"),
        (LIST, ["-X", "GET"], "405"),
        (&format!("@{}", file.path().display()), ["-X", "POST"], "413"),
    ] {
        let response = post(&server.url("/mcp"), message, &arguments);
        assert!(response.starts_with(&format!("HTTP/1.1 {status}")), "{arguments:?}: {response}");
        assert!(!response.to_lowercase().contains("mcp-session-id"));
    }
}

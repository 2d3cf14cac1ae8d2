//! Tests that responses reveal no more than the caller's credential allows.

use serde_json::json;

use crate::http::access::{ApiKey, AuthServer, UNLIMITED, problem_code};
use crate::http::client::{get, request};
use crate::http::process::Process;
use crate::http::swarm::node::IDENTITY;
use crate::http::websocket::client::upgrade;
use crate::storage::Redis;

#[test]
fn rejected_update_reveals_current_values_only_with_the_read_permission() {
    let owner = ApiKey::new("owner", "grid", "solve, change");
    let meter = ApiKey::new("meter", "grid", "change");
    let server = AuthServer::start(&[&owner, &meter], UNLIMITED);
    let system = r#"{"matrix": [[31.4159]], "vector": [27.1828], "options": {"live": true}}"#;
    let opened = server.request("POST /api/v1/sessions", Some(&owner.header()), system).json();
    let update = json!({
        "type": "cost_update",
        "session_id": opened["session_id"],
        "b_updates": [{ "index": 0, "old_value": 1, "new_value": 2 }],
        "matrix_updates": [{ "row": 0, "col": 0, "old_value": 1, "new_value": 2 }],
    });
    for (key, is_revealed) in [(&owner, true), (&meter, false)] {
        let header = key.header();
        let over_http =
            server.request("POST /api/v1/swarm/costs", Some(&header), &update.to_string());
        let header = format!("authorization: {header}\r\n");
        let (_, mut socket) = upgrade(server.inner.address, "/ws/solver", &header);
        for response in [over_http.text(), socket.request(&update).to_string()] {
            assert!(response.contains("stale-costs"), "{response}");
            let found = ["31.4159", "27.1828"].map(|value| response.contains(value));
            assert_eq!(found, [is_revealed; 2], "{response}");
        }
    }
}

#[test]
fn rejected_update_suggests_names_only_with_the_read_permission() {
    let owner = ApiKey::new("owner", "grid", "solve, change");
    let meter = ApiKey::new("meter", "grid", "change");
    let server = AuthServer::start(&[&owner, &meter], UNLIMITED);
    let system = crate::http::networks::grid().to_string();
    let opened = server.request("POST /api/v1/sessions", Some(&owner.header()), &system).json();
    let costs = json!({ "indices": ["nort"], "values": [1] });
    let update = json!({ "session_id": opened["session_id"], "delta_costs": costs }).to_string();
    for (key, is_revealed) in [(&owner, true), (&meter, false)] {
        let response =
            server.request("POST /api/v1/swarm/costs", Some(&key.header()), &update).text();
        assert!(response.contains("unknown-name"), "{response}");
        assert_eq!(response.contains("north"), is_revealed, "{response}");
    }
}

#[test]
fn link_holder_sees_no_node_addresses() {
    const KEY: &str = "weir_key-of-the-operator";
    let redis = Redis::start();
    let prelude = format!("export WEIR_KEY={KEY}");
    let node = Process::start_with_shell_prelude(&prelude, &["--store", &redis.address()]);
    let header = format!("Bearer {KEY}");
    let headers = [("authorization", header.as_str()), ("content-type", "application/json")];
    let opened = request(node.address, "POST /api/v1/sessions", &headers, IDENTITY.as_bytes());
    let session = format!("/api/v1/sessions/{}", opened.json()["session_id"].as_str().unwrap());
    let with_key = |line: &str| request(node.address, line, &headers[..1], b"");
    let link = with_key(&format!("POST {session}/link")).json();
    let with_link =
        |path: &str| get(node.address, &format!("{path}?link={}", link["link"].as_str().unwrap()));
    let address = node.address.to_string();
    for path in ["/api/v1/swarm", &session] {
        assert!(with_key(&format!("GET {path}")).text().contains(&address), "{path}");
        assert!(!with_link(path).text().contains(&address), "{path}");
    }
    assert_eq!(with_link(&session).status, 200);
    assert_eq!(problem_code(&with_link("/api/v1/swarm").json()), "insufficient-permissions");
}

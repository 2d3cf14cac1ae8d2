//! Tests that responses reveal no more than the caller's credential allows.

use serde_json::json;

use crate::support::http::access::{ApiKey, AuthServer, UNLIMITED};
use crate::support::http::websocket::client::upgrade;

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
    let system = crate::support::http::networks::grid().to_string();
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

//! Tests the health check and every WebSocket message with every kind of credential. The table of
//! credentials and the test of every route are in `tests/tools/http/access/operations.rs`.

use serde_json::{Value, json};

use crate::support::http::access::{ApiKey, AuthServer, UNLIMITED, problem_code};
use crate::support::http::systems::poisson;
use crate::support::http::websocket::client::upgrade;

#[test]
fn health_check_needs_no_key_or_quota_and_has_details_only_with_a_key() {
    let key = ApiKey::new("monitor", "grid", "metrics");
    let server = AuthServer::start(&[&key], "limits: {address: {requests: 1/1h}}");
    assert_eq!([(); 2].map(|()| server.request("GET /api/v1/status", None, "").status), [401, 429]);
    for request_line in ["GET /health", "GET /api/v1/health"] {
        let anonymous = server.request(request_line, None, "");
        assert_eq!((anonymous.status, anonymous.json()), (200, json!({ "status": "ok" })));
        let detailed = server.request(request_line, Some(&key.header()), "").json();
        assert_eq!(detailed["node"]["running_sessions"], 0, "{detailed}");
    }
}

#[test]
fn every_websocket_message_enforces_the_credential_table() {
    let owner = ApiKey::new("owner", "grid", "solve, change");
    let [read, update] =
        ["read", "change"].map(|permission| ApiKey::new(permission, "grid", permission));
    let other = ApiKey::new("other", "heat", "solve, change");
    let server = AuthServer::start(&[&owner, &read, &update, &other], UNLIMITED);
    let session = server.open(&owner);

    let mut solve: Value = serde_json::from_str(&poisson(4, "cg", json!({}))).unwrap();
    solve["type"] = "solve_request".into();
    let session_message = |kind: &str| json!({ "type": kind, "session_id": session });
    let mut costs = session_message("cost_update");
    costs["delta_costs"] = json!({ "indices": [3], "values": [0.5] });
    let report =
        json!({ "type": "cost_report", "session_id": session, "node_id": "a", "withdraw": true });

    const FORBIDDEN: &str = "insufficient-permissions";
    const UNKNOWN: &str = "unknown-session";
    // Another tenant's session must be indistinguishable from a nonexistent session.
    for (message, for_read, for_change, for_other) in [
        (solve, FORBIDDEN, FORBIDDEN, ""),
        (costs, FORBIDDEN, "", UNKNOWN),
        (report, FORBIDDEN, "", UNKNOWN),
        (session_message("verify"), "", FORBIDDEN, UNKNOWN),
        (session_message("subscribe"), "", FORBIDDEN, UNKNOWN),
        (session_message("cancel"), FORBIDDEN, FORBIDDEN, UNKNOWN),
        (session_message("unsubscribe"), "", "invalid-request", "invalid-request"),
        (json!({ "type": "ping" }), "", "", ""),
        (
            json!({ "type": "authorize", "token": "x" }),
            "invalid-credentials",
            "invalid-credentials",
            "invalid-credentials",
        ),
    ] {
        for (key, expected) in [(&read, for_read), (&update, for_change), (&other, for_other)] {
            let header = format!("authorization: {}\r\n", key.header());
            let (head, mut socket) = upgrade(server.inner.address, "/ws/solver", &header);
            assert!(head.starts_with("HTTP/1.1 101 "), "{head}");
            if message["type"] == "unsubscribe" && expected.is_empty() {
                socket.request(&session_message("subscribe"));
            }
            let response = socket.request(&message);
            let code = problem_code(&response["problem"]);
            assert_eq!(code, expected, "{} with key {}: {response}", message["type"], key.secret);
        }
    }
}

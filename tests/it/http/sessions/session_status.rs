//! The verification state and the nodes in the status of a session.

use serde_json::{Value, json};

use crate::http::solves::drift::overrelaxed;
use crate::support::http::client::{get, post_json};
use crate::support::http::owner::is_relayed;
use crate::support::http::server::TestServer;
use crate::support::http::systems::IDENTITY;

#[test]
fn status_reports_the_latest_requested_check() {
    let server = TestServer::start();
    let address = server.address;
    post_json(address, "/api/v1/sessions?session_id=a&wait_ms=60000", IDENTITY);
    let state = || get(address, "/api/v1/sessions/a").json()["verification_state"].take();
    let before = state();
    assert_eq!(before["enabled"], true, "{before}");

    let update = json!({ "b_updates": [{ "index": 0, "new_value": 2 }] });
    post_json(address, "/api/v1/sessions/a/costs?wait_ms=60000", &update.to_string());
    let request = json!({ "session_id": "a", "exhaustive": true });
    let result = post_json(address, "/api/v1/verify", &request.to_string()).json();
    let after = state();
    assert!(after["checks"].as_u64() > before["checks"].as_u64(), "{after}");
    assert_eq!(after["failed_checks"], 0);
    assert_eq!(after["last_check"]["checked_version"], 1);
    for field in ["verified", "verification_score", "rows_probed", "faults"] {
        assert_eq!(after["last_check"][field], result[field], "{field}");
    }
    let listed = get(address, "/api/v1/sessions").json()["sessions"][0].take();
    assert_eq!(listed["verification_state"]["last_check"]["checked_version"], 1);
}

#[test]
fn status_counts_drift_and_corrections() {
    let server = TestServer::start();
    let response = post_json(server.address, "/api/v1/solve-stream", &overrelaxed(true));
    let path = format!("/api/v1/status/{}", response.header("weir-session-id").unwrap());
    let corrections =
        Vec::from_iter(response.frames().filter(|frame| frame["type"] == "correction"));
    let is_drift = |frame: &&Value| frame["cause"]["kind"] == "residual_trend";
    let corrected_drifts = corrections.iter().filter(is_drift).count() as u64;
    let state = get(server.address, &path).json()["verification_state"].take();
    assert_eq!(state["corrections"], corrections.len(), "{state}");
    assert!(state["drift_detections"].as_u64() >= Some(corrected_drifts), "{state}");
    assert_eq!(state["last_check"]["verified"], true, "{state}");
}

#[test]
fn session_without_validators_or_checks_lists_only_its_owner() {
    let server = TestServer::start();
    let path = "/api/v1/sessions?session_id=a&wait_ms=60000&verification_enabled=false";
    post_json(server.address, path, IDENTITY);
    let status = get(server.address, "/api/v1/sessions/a").json();
    let owner = if is_relayed() {
        let address = status["owner"].as_str().unwrap();
        json!({ "role": "owner", "name": address.strip_prefix("http://"), "address": address })
    } else {
        json!({ "role": "owner" })
    };
    assert_eq!(status["swarm_nodes"], json!([owner]));
    let unchecked = json!({
        "enabled": false, "checks": 0, "failed_checks": 0, "drift_detections": 0, "corrections": 0,
    });
    assert_eq!(status["verification_state"], unchecked);
}

#[test]
fn ended_sessions_are_listed_last_on_pages_of_any_size() {
    let server = TestServer::start();
    for name in ["a", "c", "e"] {
        let body = r#"{"matrix": [[1]], "vector": [1]}"#;
        post_json(server.address, &format!("/api/v1/solve-stream?session_id={name}"), body).text();
    }
    for name in ["b", "d"] {
        post_json(server.address, &format!("/api/v1/sessions?session_id={name}"), IDENTITY);
    }

    for limit in 1..=5 {
        let mut names = vec![];
        let mut after = Some(String::new());
        while let Some(cursor) = after {
            let page =
                get(server.address, &format!("/api/v1/sessions?limit={limit}{cursor}")).json();
            names.extend(
                page["sessions"]
                    .as_array()
                    .unwrap()
                    .iter()
                    .map(|status| status["session_id"].clone()),
            );
            after = page["next"].as_str().map(|next| format!("&after={next}"));
        }
        assert_eq!(names, ["b", "d", "a", "c", "e"], "pages of {limit}");
    }
}

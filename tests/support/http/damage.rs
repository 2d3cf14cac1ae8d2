//! The session `counter`, whose `x` is the number of its updates, for tests that damage its records.

use std::net::SocketAddr;

use crate::support::http::access::problem_code;
use crate::support::http::backup::{command, create, delete, read, run};
use crate::support::http::client::{get, post_json};

pub(crate) const COUNTER: &str =
    r#"{"session_id": "counter", "matrix": [[1]], "vector": [0], "options": {"live": true}}"#;
const INCREMENT: &str = r#"{"delta_costs": {"indices": [0], "values": [1]}}"#;

/// Creates the session, updates it `count` times, and returns its internal ID.
pub(crate) fn create_with_updates(server: SocketAddr, count: usize) -> String {
    let session = create(server, "", COUNTER);
    for _ in 0..count {
        let acknowledgement = post_json(server, "/api/v1/sessions/counter/costs", INCREMENT).json();
        assert_eq!(acknowledgement["durability"], "durable");
    }
    session
}

pub(crate) fn counter_value(server: SocketAddr) -> f64 {
    read(server, "/counter/solution?settled=1").json()["x"][0].as_f64().unwrap()
}

/// Asserts that reads, updates and a repeated creation all report the damage.
#[track_caller]
pub(crate) fn assert_counter_is_damaged(server: SocketAddr) {
    for response in [
        get(server, "/api/v1/sessions/counter"),
        get(server, "/api/v1/sessions/counter/solution"),
        get(server, "/api/v1/sessions/counter/export"),
        post_json(server, "/api/v1/sessions/counter/costs", INCREMENT),
        post_json(server, "/api/v1/sessions", COUNTER),
    ] {
        assert_eq!(response.status, 503);
        assert_eq!(problem_code(&response.json()), "session-damaged");
    }
}

/// Follows the runbook to restore the intact prefix, which must end at `version`.
pub(crate) fn salvage_counter(server: SocketAddr, version: u64) {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("salvaged.weir");
    run("backup", &file, server, 1);

    let output = command("backup", &file, server).arg("--salvage").output().unwrap();
    let report = String::from_utf8(output.stderr).unwrap();
    assert!(output.status.success(), "{report}");
    assert!(report.contains(&format!("up to version {version}\n")), "{report}");
    assert_counter_is_damaged(server);

    assert_eq!(delete(server, "counter"), 204);
    let mut restore = command("restore", &file, server);
    assert!(restore.args(["--only", "default/counter"]).output().unwrap().status.success());
}

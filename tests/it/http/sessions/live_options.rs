//! Tests of the options that can be changed while a session runs.

use serde_json::json;

use crate::support::http::access::problem_code;
use crate::support::http::alarms::{demand, open_lines};
use crate::support::http::process::Process;
use crate::support::http::server::TestServer;

#[test]
fn new_dead_band_applies_from_the_next_version_and_survives_a_crash() {
    let folder = tempfile::tempdir().unwrap();
    let flags = ["--store", folder.path().to_str().unwrap()];
    let mut server = Process::start(&flags);
    let mut session = open_lines(server.address, json!({}));
    session.apply_all([162.0, 158.0, 162.0].map(demand));
    assert_eq!(session.alarms().len(), 6);

    let options = session.change_options(json!({"alarm_dead_band": 5}));
    assert_eq!(options["alarm_dead_band"], 5.0, "{options}");
    server.kill();
    let server = Process::start(&flags);
    session.0 = server.address;
    assert_eq!(session.get("/options"), options);

    session.apply_all([158.0, 162.0].map(demand));
    assert_eq!(session.alarms().len(), 6);
    session.apply("/costs", demand(140.0));
    assert_eq!(session.alarms().len(), 8);
}

#[test]
fn removing_the_delay_raises_the_alarms_that_wait() {
    let server = TestServer::start();
    let session = open_lines(server.address, json!({"alarm_delay_ms": 3_600_000}));
    session.apply("/costs", demand(170.0));
    assert_eq!(session.alarms().len(), 0);

    session.change_options(json!({"alarm_delay_ms": 0}));
    assert_eq!(session.alarm_summaries(), ["1: L1 85.00 violated", "1: L2 85.00 violated"]);
}

#[test]
fn invalid_or_fixed_option_changes_nothing() {
    let server = TestServer::start();
    let session = open_lines(server.address, json!({}));
    let options = session.get("/options");
    for mut patch in
        [json!({"tolerance": 1e-3}), json!({"history": "a day"}), json!({"history": 24})]
    {
        patch["alarm_dead_band"] = json!(5);
        let problem = session.change_options(patch.clone());
        assert_eq!(problem_code(&problem), "invalid-request", "{patch}: {problem}");
        assert_eq!(session.get("/options"), options);
    }
}

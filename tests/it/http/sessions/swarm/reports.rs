//! Tests that agents and their reports in a folder store survive evictions and restarts.

use crate::support::http::client::{get, post_json};
use crate::support::http::process::Process;
use crate::support::http::reports::{Session, problem_summary, report};
use crate::support::http::systems::IDENTITY;
use crate::support::wait::eventually;

#[test]
fn reports_in_folder_store_survive_eviction_and_restart() {
    let dir = tempfile::tempdir().unwrap();
    let store = dir.path().to_str().unwrap();
    let mut server =
        Process::start(&["--store", store, "--max-sessions", "1", "--evictable-after", "100ms"]);
    let mut session = Session::open(server.address, Some("sum"));
    session.assert_accepted(&report("a", 5, 3.0));
    eventually("the session is evicted", || {
        (post_json(server.address, "/api/v1/sessions", IDENTITY).status == 201).then_some(())
    });
    assert_eq!(get(server.address, &session.path()).json()["state"], "evicted");
    server.kill();
    let server = Process::start(&["--store", store]);
    session.server = server.address;
    assert_eq!(
        problem_summary(&session.send(&report("a", 4, 9.0))),
        "409 update-too-old /timestamp"
    );
    session.assert_accepted(&report("b", 1, 4.0));
    session.assert_first_cost(7.0);
}
